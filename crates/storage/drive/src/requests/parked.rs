//! [`Parked`]: requests that cannot be decided yet, for what they look at is not in memory, or the log has no room.
//!
//! ```text
//! handle -> decide --Ok/Err------------------------------> answer (once it is durable)
//!             |  ^
//!       Waits |  | decided anew, from the beginning, on a view checked anew
//!             v  |
//!          parked -- LoadJob on an I/O thread --> loaded
//!             |  ^
//!      NoRoom |  | a segment came
//!             v  |
//!          parked
//! ```
//!
//! INV-WAIT-1: a decision that lacks something has recorded nothing but what repeats harmlessly (a bucket's newer
//! stamp, a raised ceiling), so deciding again is sound; what it looks at then is the memtable as it is
//! *then* over the base as it is then. Requests for one key keep their order: while one waits, those
//! behind it wait, too.
//!
//! Bounds: the requests and bytes that the options say in all, [`ROUNDS_MAX`] rounds and a deadline
//! each. Who is over them is told `Overloaded`, or `TimedOut`.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
};

use holdfast_drive_api::{DriveError, DriveRequest, ShardRead, ShardSource};
use holdfast_types::{ErrorClass, RegisterKey};

use crate::{
    log::commits::Completion,
    lsm::{
        layers::{Base, BaseError, Missing},
        prefetched::Prefetched,
    },
    state::{
        core::Core,
        decision::{BasisBatch, Rejection},
    },
    volume::read::ShardReader,
};

/// Times that one request asks for more: the pages of the longest scan many times over. Each round
/// brings it further, unless checkpoints end between its rounds.
const ROUNDS_MAX: u32 = 64;

/// What a request hears whose deadline passed while it waited: it was not carried out.
const LATE: &str = "the metadata could not be read within the deadline; the device may be hanging";

/// Called with a shard's reader.
pub type ShardDone = Box<dyn FnOnce(Result<ShardReader, DriveError>) + Send>;

/// Background work of `D` that looks things up; called again when they are there.
pub(crate) type Work<D> = Box<dyn FnMut(&mut D) -> Result<(), Rejection> + Send>;

/// Who decides what is parked.
pub(crate) trait Decider {
    /// What decisions rest on.
    fn core(&mut self) -> &mut Core;

    /// Decides a request and answers it; gives `done` back when it cannot be decided yet.
    fn request(
        &mut self,
        request: &DriveRequest,
        done: Completion,
    ) -> Option<(Completion, Rejection)>;

    /// Opens a shard; gives `done` back when that has to wait.
    fn shard(&mut self, read: &ShardRead, done: ShardDone) -> Option<(ShardDone, Rejection)>;
}

/// What waits.
pub(crate) enum Task<D> {
    Request(Box<DriveRequest>, Completion),
    Shard(Box<ShardRead>, ShardDone),
    Work(Work<D>),
}

/// A task, and what was brought up for it.
struct ParkedTask<D> {
    task: Task<D>,
    deadline: u64,
    prefetched: Prefetched,
    rounds: u32,
}

/// All that wait.
pub(crate) struct Parked<D> {
    next: u64,
    /// By number, and so in the order they came.
    waiting: BTreeMap<u64, ParkedTask<D>>,
    bytes: usize,
    /// Tasks for each key, by number; the first is at work, the others wait behind it.
    lines: HashMap<Vec<u8>, VecDeque<u64>>,
    /// Look-ups for I/O threads.
    jobs: Vec<LoadJob>,
    /// Tasks that wait for room in the log.
    for_room: VecDeque<u64>,
    /// Tasks whose turn has come.
    due: Vec<u64>,
    is_advancing: bool,
}

/// A look-up below the memtable, for an I/O thread; its outcome goes to [`crate::Drive::prefetched`].
pub struct LoadJob {
    number: u64,
    generation: u64,
    base: Arc<dyn Base>,
    missing: Missing,
}

/// What became of a look-up.
pub struct LoadOutcome {
    number: u64,
    result: Result<Prefetched, BaseError>,
}

impl LoadJob {
    /// Who waits for it: for [`crate::Drive::load_refused`] when no thread takes it.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Looks up. Blocks.
    #[must_use]
    pub fn run(self) -> LoadOutcome {
        let result = Prefetched::load(&*self.base, self.generation, self.missing);
        LoadOutcome { number: self.number, result }
    }
}

impl<D> Task<D> {
    /// Bytes it holds: the shard that came with it.
    fn bytes(&self) -> usize {
        let source = match self {
            Self::Request(request, _) => match &**request {
                DriveRequest::Accept(accept) => &accept.source,
                DriveRequest::Install(install) => &install.source,
                _ => return 0,
            },
            _ => return 0,
        };
        if let ShardSource::Inline(bytes) = source { bytes.len() } else { 0 }
    }

    /// The key whose order it keeps.
    fn line(&self) -> Option<Vec<u8>> {
        let Self::Request(request, _) = self else { return None };
        request.key().map(RegisterKey::encode)
    }

    /// Tells whoever waits for it that it was not carried out.
    fn fail(self, core: &Core, stop: Rejection) {
        match self {
            Self::Request(_, done) => core.answer(BasisBatch::default(), Err(stop), done),
            Self::Shard(_, done) => done(core.named(Err(stop))),
            Self::Work(_) => tracing::warn!(drive = %core.id(), "background work was abandoned"),
        }
    }

    fn give_up(self, core: &Core, class: ErrorClass, message: &str) {
        self.fail(core, Rejection::Failed(class, message.to_owned()));
    }
}

impl<D: Decider> ParkedTask<D> {
    const fn new(task: Task<D>, deadline: u64, prefetched: Prefetched) -> Self {
        Self { task, deadline, prefetched, rounds: 0 }
    }

    /// Decides it; gives it back when it lacks something.
    fn decide(self, decider: &mut D) -> Option<(Self, Rejection)> {
        let Self { task, deadline, prefetched, rounds } = self;
        let (task, stop) = match task {
            Task::Request(request, done) => {
                let (done, stop) = decider.request(&request, done)?;
                (Task::Request(request, done), stop)
            }
            Task::Shard(read, done) => {
                let (done, stop) = decider.shard(&read, done)?;
                (Task::Shard(read, done), stop)
            }
            Task::Work(mut work) => {
                let stop = work(decider).err().filter(Rejection::is_for_now)?;
                (Task::Work(work), stop)
            }
        };
        Some((Self { task, deadline, prefetched, rounds }, stop))
    }
}

impl<D: Decider> Parked<D> {
    /// Nobody waits.
    pub fn new() -> Self {
        Self {
            next: 0,
            waiting: BTreeMap::new(),
            bytes: 0,
            lines: HashMap::new(),
            jobs: Vec::new(),
            for_room: VecDeque::new(),
            due: Vec::new(),
            is_advancing: false,
        }
    }

    /// How many wait for a look-up or for room.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Look-ups to be run on I/O threads.
    pub(crate) fn take_jobs(&mut self) -> Vec<LoadJob> {
        std::mem::take(&mut self.jobs)
    }

    /// As [`Self::begin`], with what the caller has found in the runs. Nearly always nobody waits
    /// and everything is in memory: then the request never becomes a task.
    pub fn request(
        &mut self,
        decider: &mut D,
        request: DriveRequest,
        prefetched: Prefetched,
        done: Completion,
        deadline: u64,
    ) {
        if !self.waiting.is_empty() {
            let task = Task::Request(Box::new(request), done);
            return self.begin_in_order(decider, ParkedTask::new(task, deadline, prefetched));
        }
        let before = decider.core().table.layers.lend(prefetched);
        let undecided = decider.request(&request, done);
        let prefetched = decider.core().table.layers.lend(before);
        let Some((done, stop)) = undecided else { return };
        let waiting = ParkedTask::new(Task::Request(Box::new(request), done), deadline, prefetched);
        self.wait(decider, None, waiting, stop);
    }

    /// Decides a task, now or when what it looks at is in memory. One that still waits at `deadline` on the monotonic clock is
    /// not carried out.
    pub fn begin(&mut self, decider: &mut D, task: Task<D>, deadline: u64) {
        self.begin_in_order(decider, ParkedTask::new(task, deadline, Prefetched::default()));
    }

    /// Attempts a task, or parks it behind those that wait for its key.
    fn begin_in_order(&mut self, decider: &mut D, waiting: ParkedTask<D>) {
        let line = if self.waiting.is_empty() { None } else { waiting.task.line() };
        if let Some(line) = line.filter(|line| self.lines.contains_key(line)) {
            if let Some(number) = self.park(decider, waiting) {
                self.lines.entry(line).or_default().push_back(number);
            }
            return;
        }
        self.attempt(decider, None, waiting);
    }

    /// Does background work that may have to look things up, now or when they are there.
    pub fn work(
        &mut self,
        decider: &mut D,
        work: impl FnMut(&mut D) -> Result<(), Rejection> + Send + 'static,
    ) {
        self.begin(decider, Task::Work(Box::new(work)), u64::MAX);
    }

    /// Decides a task; parks it (again) when something is lacking. `true` when it is done with.
    fn attempt(
        &mut self,
        decider: &mut D,
        number: Option<u64>,
        mut waiting: ParkedTask<D>,
    ) -> bool {
        let before = decider.core().table.layers.lend(std::mem::take(&mut waiting.prefetched));
        let undecided = waiting.decide(decider);
        let prefetched = decider.core().table.layers.lend(before);
        let Some((mut waiting, stop)) = undecided else { return true };
        waiting.prefetched = prefetched;
        self.wait(decider, number, waiting, stop)
    }

    /// Parks a task (again) until what it lacks is there. `true` when it was given up instead.
    fn wait(
        &mut self,
        decider: &mut D,
        number: Option<u64>,
        mut waiting: ParkedTask<D>,
        stop: Rejection,
    ) -> bool {
        assert!(stop.is_for_now(), "what is decided is not parked");
        waiting.rounds += 1;
        if waiting.rounds > ROUNDS_MAX {
            let message = "the drive's state changed too often";
            waiting.task.give_up(decider.core(), ErrorClass::Overloaded, message);
            return true;
        }
        let number = match number {
            Some(number) => {
                self.waiting.insert(number, waiting);
                number
            }
            None => match self.park_first(decider, waiting) {
                Some(number) => number,
                None => return true,
            },
        };
        match stop {
            Rejection::Waits(missing) => {
                let (base, generation) = decider.core().table.layers.base();
                self.jobs.push(LoadJob { number, generation, base, missing });
            }
            _ => {
                let core = decider.core();
                core.log_blocked_since = core.log_blocked_since.or(Some(core.micros()));
                self.for_room.push_back(number);
            }
        }
        false
    }

    /// Parks a task that is the first of its key.
    fn park_first(&mut self, decider: &mut D, waiting: ParkedTask<D>) -> Option<u64> {
        let line = waiting.task.line();
        let number = self.park(decider, waiting)?;
        if let Some(line) = line {
            self.lines.entry(line).or_default().push_front(number);
        }
        Some(number)
    }

    /// Parks a task; `None` when there are too many, and it has been told so.
    fn park(&mut self, decider: &mut D, waiting: ParkedTask<D>) -> Option<u64> {
        let (core, bytes) = (decider.core(), waiting.task.bytes());
        let is_full = self.waiting.len() >= core.options.waiting_max
            || self.bytes + bytes > core.options.pending_bytes_max;
        // Background work is bounded by itself.
        if is_full && !matches!(waiting.task, Task::Work(_)) {
            waiting.task.give_up(core, ErrorClass::Overloaded, "the device's I/O queue is full");
            return None;
        }
        let number = self.next;
        self.next += 1;
        self.bytes += bytes;
        self.waiting.insert(number, waiting);
        Some(number)
    }

    /// Takes note of a look-up; whoever waited for it is decided anew, and those behind it.
    pub fn on_loaded(&mut self, decider: &mut D, outcome: LoadOutcome) {
        let LoadOutcome { number, result } = outcome;
        let Some(mut waiting) = self.waiting.remove(&number) else { return };
        match result {
            Ok(prefetched) => {
                waiting.prefetched.extend(prefetched);
                self.resume(decider, number, waiting);
            }
            Err(error) => {
                if let BaseError::Rotten(met) = &error {
                    decider.core().table.layers.meet(met.clone());
                }
                self.forget(number, &waiting);
                waiting.task.fail(decider.core(), Rejection::from(error));
                self.next_in_line(decider);
            }
        }
    }

    /// No thread took a look-up: too much waits for the device.
    pub(crate) fn load_refused(&mut self, decider: &mut D, number: u64) {
        let class = ErrorClass::Overloaded;
        self.end(decider, number, class, "the device's I/O queue is full");
    }

    /// A segment came, or none will: who waits for room is decided anew, in order.
    pub(crate) fn room_may_be(&mut self, decider: &mut D) {
        for _ in 0..self.for_room.len() {
            let Some(number) = self.for_room.pop_front() else { break };
            if let Some(waiting) = self.waiting.remove(&number) {
                self.resume(decider, number, waiting);
            }
        }
        decider.core().log_blocked_since.take_if(|_| self.for_room.is_empty());
    }

    /// Decides a parked task anew, which was taken out.
    fn resume(&mut self, decider: &mut D, number: u64, waiting: ParkedTask<D>) {
        let (line, bytes) = (waiting.task.line(), waiting.task.bytes());
        if waiting.deadline < decider.core().micros() {
            self.forget(number, &waiting);
            waiting.task.give_up(decider.core(), ErrorClass::TimedOut, LATE);
        } else if self.attempt(decider, Some(number), waiting) {
            self.leave(number, bytes, line);
        }
        self.next_in_line(decider);
    }

    /// A parked task that was taken out will not come back.
    fn forget(&mut self, number: u64, waiting: &ParkedTask<D>) {
        self.leave(number, waiting.task.bytes(), waiting.task.line());
    }

    fn leave(&mut self, number: u64, bytes: usize, line: Option<Vec<u8>>) {
        assert!(!self.waiting.contains_key(&number), "who leaves does not wait any more");
        self.bytes -= bytes;
        let Some(line) = line else { return };
        let Some(queue) = self.lines.get_mut(&line) else { return };
        let was_first = queue.front() == Some(&number);
        queue.retain(|other| *other != number);
        match queue.front().copied() {
            None => {
                self.lines.remove(&line);
            }
            Some(next) if was_first => self.due.push(next),
            Some(_) => {}
        }
    }

    /// Decides those whose turn has come. A loop, for a line may be long and each be decided at once.
    fn next_in_line(&mut self, decider: &mut D) {
        if std::mem::replace(&mut self.is_advancing, true) {
            return;
        }
        while let Some(number) = self.due.pop() {
            if let Some(waiting) = self.waiting.remove(&number) {
                self.resume(decider, number, waiting);
            }
        }
        self.is_advancing = false;
    }

    /// Ends the wait of one task.
    fn end(&mut self, decider: &mut D, number: u64, class: ErrorClass, message: &str) {
        let Some(waiting) = self.waiting.remove(&number) else { return };
        self.forget(number, &waiting);
        waiting.task.give_up(decider.core(), class, message);
        self.next_in_line(decider);
    }

    /// Ends the wait of tasks whose deadline is over.
    pub fn expire(&mut self, decider: &mut D) {
        let now = decider.core().micros();
        let late = self.waiting.iter().filter(|(_, waiting)| waiting.deadline < now);
        let late: Vec<u64> = late.map(|(number, _)| *number).collect();
        for number in late {
            self.end(decider, number, ErrorClass::TimedOut, LATE);
        }
        let Self { for_room, waiting, .. } = self;
        for_room.retain(|number| waiting.contains_key(number));
        decider.core().log_blocked_since.take_if(|_| for_room.is_empty());
    }
}
