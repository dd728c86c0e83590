//! [`Parked`]: the requests and background work that cannot be decided yet.
//!
//! A *decision* is one attempt to process a request under the drive's lock.
//!
//! | The decision returns | The task is parked until |
//! |---|---|
//! | `Rejection::Waits` | A [`LoadJob`] on an I/O thread has loaded the missing data |
//! | `Rejection::WaitsForLogSegment` | The attempt to prepare another log segment has ended |
//!
//! The task is then decided again from the start, against the state at that time. Each such attempt
//! is a *round*. This is safe because a decision that has to wait has logged only changes that can
//! be repeated, such as a newer bucket stamp or a higher limit on promises (INV-WAIT-1). Requests
//! for the same key stay in order: while one is parked, the later ones wait in the key's *line*.
//!
//! A request fails with `Overloaded` if the drive's limit on parked requests or their bytes is
//! reached, or after [`ROUNDS_MAX`] rounds. It fails with `TimedOut` at its deadline.
//!
//! Background work is *abandoned* after [`ROUNDS_MAX`] rounds, or if its lookup fails or is
//! refused. Abandoned work is not called again, and its [`Cleanup`] runs instead.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_drive_api::{DriveError, DriveRequest, ShardRead, ShardSource};
use holdfast_types::ErrorClass;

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

use super::prepared::PreparedRequest;

/// The most times that one task is parked, which is several times what the longest scan needs.
/// Every round makes progress, unless a checkpoint invalidates the loaded data.
const ROUNDS_MAX: u32 = 64;

/// The error text for a request that reached its deadline while parked, and was not carried out.
const LATE: &str = "the metadata could not be read within the deadline; the device may be hanging";

/// Called with a shard's reader.
pub type ShardDone = Box<dyn FnOnce(Result<ShardReader, DriveError>) + Send>;

/// Background work on `D` that needs lookups. If it has to wait, it is called again later.
pub(crate) type Work<D> = Box<dyn FnMut(&mut D) -> Result<(), Rejection> + Send>;

/// Releases what abandoned background work has left in `D`. It gets the cause.
pub(crate) type Cleanup<D> = Box<dyn FnOnce(&mut D, Rejection) + Send>;

/// The state that decides the tasks.
pub(crate) trait Decider {
    /// The drive's core.
    fn core(&mut self) -> &mut Core;

    /// Decides a request and replies to it. Returns `done` if the request cannot be decided yet.
    fn request(
        &mut self,
        request: &PreparedRequest,
        done: Completion,
    ) -> Option<(Completion, Rejection)>;

    /// Opens a shard for reading. Returns `done` if that has to wait.
    fn shard(&mut self, read: &ShardRead, done: ShardDone) -> Option<(ShardDone, Rejection)>;
}

/// Work that can be parked.
pub(crate) enum Task<D> {
    Request(Box<PreparedRequest>, Completion),
    Shard(Box<ShardRead>, ShardDone),
    Work(Work<D>, Cleanup<D>),
}

/// A task, and the data that has been loaded for it.
struct ParkedTask<D> {
    task: Task<D>,
    deadline: u64,
    prefetched: Prefetched,
    rounds: u32,
}

/// The parked tasks of one drive.
pub(crate) struct Parked<D> {
    next: u64,
    /// The tasks by number. Numbers are assigned in the order of arrival.
    waiting: BTreeMap<u64, ParkedTask<D>>,
    bytes: usize,
    /// The numbers of each key's tasks. Only the first task of a key is attempted.
    lines: HashMap<Bytes, VecDeque<u64>>,
    /// The lookups that have not been handed to an I/O thread yet.
    jobs: Vec<LoadJob>,
    /// The tasks that wait for a log segment.
    waiting_for_log: VecDeque<u64>,
    /// The tasks that have become the first of their line, and are to be attempted now.
    due: Vec<u64>,
    is_advancing: bool,
}

/// A lookup in the runs or the index, to be run on an I/O thread. Pass its outcome to
/// [`crate::Drive::on_loaded`].
pub struct LoadJob {
    number: u64,
    generation: u64,
    base: Arc<dyn Base>,
    missing: Missing,
}

/// The outcome of a [`LoadJob`].
pub struct LoadOutcome {
    number: u64,
    result: Result<Prefetched, BaseError>,
}

impl LoadJob {
    /// The number of the waiting task. If no thread takes the job, pass this number to
    /// `Drive::load_refused`.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Performs the lookup. Blocks.
    #[must_use]
    pub fn run(self) -> LoadOutcome {
        let result = Prefetched::load(&*self.base, self.generation, self.missing);
        LoadOutcome { number: self.number, result }
    }
}

impl<D: Decider> Task<D> {
    /// The size of the inline shard that the task keeps in memory.
    fn bytes(&self) -> usize {
        let source = match self {
            Self::Request(request, _) => match &request.request {
                DriveRequest::Accept(accept) => &accept.source,
                DriveRequest::Install(install) => &install.source,
                _ => return 0,
            },
            _ => return 0,
        };
        if let ShardSource::Inline(bytes) = source { bytes.len() } else { 0 }
    }

    /// The encoded key in whose line the task must wait, if it has one.
    fn line(&self) -> Option<Bytes> {
        let Self::Request(request, _) = self else { return None };
        request.key().cloned()
    }

    /// Reports to the caller that the task was not carried out. For background work, it logs a
    /// warning and runs the [`Cleanup`].
    fn fail(self, decider: &mut D, stop: Rejection) {
        let core = decider.core();
        match self {
            Self::Request(_, done) => core.answer(BasisBatch::default(), Err(stop), done),
            Self::Shard(_, done) => done(core.named(Err(stop))),
            Self::Work(_, cleanup) => {
                tracing::warn!(drive = %core.id(), "background work was abandoned");
                cleanup(decider, stop);
            }
        }
    }

    fn give_up(self, decider: &mut D, class: ErrorClass, message: &str) {
        self.fail(decider, Rejection::Failed(class, message.to_owned()));
    }
}

impl<D: Decider> ParkedTask<D> {
    const fn new(task: Task<D>, deadline: u64, prefetched: Prefetched) -> Self {
        Self { task, deadline, prefetched, rounds: 0 }
    }

    /// Moves a request, and the data that was loaded for it, into a task.
    fn of_request(request: &mut PreparedRequest, done: Completion, deadline: u64) -> Self {
        let prefetched = std::mem::take(&mut request.prefetched);
        Self::new(Task::Request(Box::new(request.take()), done), deadline, prefetched)
    }

    /// Decides the task. Returns it if it has to wait.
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
            Task::Work(mut work, cleanup) => {
                let stop = work(decider).err().filter(Rejection::must_retry)?;
                (Task::Work(work, cleanup), stop)
            }
        };
        Some((Self { task, deadline, prefetched, rounds }, stop))
    }
}

impl<D: Decider> Parked<D> {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self {
            next: 0,
            waiting: BTreeMap::new(),
            bytes: 0,
            lines: HashMap::new(),
            jobs: Vec::new(),
            waiting_for_log: VecDeque::new(),
            due: Vec::new(),
            is_advancing: false,
        }
    }

    /// The number of parked tasks.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether [`Self::take_jobs`] would return any.
    pub(crate) const fn has_jobs(&self) -> bool {
        !self.jobs.is_empty()
    }

    /// Takes the lookups that have to be run on I/O threads.
    pub(crate) fn take_jobs(&mut self) -> Vec<LoadJob> {
        std::mem::take(&mut self.jobs)
    }

    /// Like [`Self::begin`], for a request. The request stays with the caller unless it is parked,
    /// either because it has to wait or because an earlier request for its key is parked.
    pub fn request(
        &mut self,
        decider: &mut D,
        request: &mut PreparedRequest,
        done: Completion,
        deadline: u64,
    ) {
        if let Some(line) = request.key().filter(|key| self.lines.contains_key(*key)).cloned() {
            let waiting = ParkedTask::of_request(request, done, deadline);
            if let Some(number) = self.park(decider, waiting) {
                self.lines.entry(line).or_default().push_back(number);
            }
            return;
        }
        decider.core().table.layers.begin_decision(&mut request.prefetched);
        let undecided = decider.request(request, done);
        decider.core().table.layers.end_decision(&mut request.prefetched);
        if let Some((done, stop)) = undecided {
            self.wait(decider, None, ParkedTask::of_request(request, done, deadline), stop);
        }
    }

    /// Decides a task that does not have to wait in a key's line, now or as soon as it can be
    /// decided. A task that is still parked at `deadline` on the monotonic clock is not carried
    /// out.
    pub fn begin(&mut self, decider: &mut D, task: Task<D>, deadline: u64) {
        debug_assert!(
            task.line().is_none(),
            "a task that must queue for its key does not start here"
        );
        self.attempt(decider, None, ParkedTask::new(task, deadline, Prefetched::default()));
    }

    /// Like [`Self::begin`], for background work, which has no deadline. `cleanup` runs if the work
    /// is abandoned.
    pub fn work(
        &mut self,
        decider: &mut D,
        work: impl FnMut(&mut D) -> Result<(), Rejection> + Send + 'static,
        cleanup: impl FnOnce(&mut D, Rejection) + Send + 'static,
    ) {
        self.begin(decider, Task::Work(Box::new(work), Box::new(cleanup)), u64::MAX);
    }

    /// Decides a task, and parks it if it has to wait. `number` is set if it was parked before.
    /// Returns `true` if the task has ended.
    fn attempt(
        &mut self,
        decider: &mut D,
        number: Option<u64>,
        mut waiting: ParkedTask<D>,
    ) -> bool {
        let mut prefetched = std::mem::take(&mut waiting.prefetched);
        decider.core().table.layers.begin_decision(&mut prefetched);
        let undecided = waiting.decide(decider);
        decider.core().table.layers.end_decision(&mut prefetched);
        let Some((mut waiting, stop)) = undecided else { return true };
        waiting.prefetched = prefetched;
        self.wait(decider, number, waiting, stop)
    }

    /// Parks a task until the cause of `stop` is resolved. Returns `true` if it exceeded a limit
    /// and failed instead.
    fn wait(
        &mut self,
        decider: &mut D,
        number: Option<u64>,
        mut waiting: ParkedTask<D>,
        stop: Rejection,
    ) -> bool {
        assert!(stop.must_retry(), "only a task that must be retried is parked");
        waiting.rounds += 1;
        if waiting.rounds > ROUNDS_MAX {
            let message = "the drive's state changed too often";
            waiting.task.give_up(decider, ErrorClass::Overloaded, message);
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
                self.waiting_for_log.push_back(number);
            }
        }
        false
    }

    /// Parks a task ahead of all other parked tasks of its key.
    fn park_first(&mut self, decider: &mut D, waiting: ParkedTask<D>) -> Option<u64> {
        let line = waiting.task.line();
        let number = self.park(decider, waiting)?;
        if let Some(line) = line {
            self.lines.entry(line).or_default().push_front(number);
        }
        Some(number)
    }

    /// Parks a task and returns its number. If too many are parked, it fails the task and returns
    /// `None`.
    fn park(&mut self, decider: &mut D, waiting: ParkedTask<D>) -> Option<u64> {
        let (core, bytes) = (decider.core(), waiting.task.bytes());
        let is_full = self.waiting.len() >= core.options.waiting_max
            || self.bytes + bytes > core.options.pending_bytes_max;
        // Background work is exempt, because each maintenance component limits its own tasks.
        if is_full && !matches!(waiting.task, Task::Work(..)) {
            waiting.task.give_up(decider, ErrorClass::Overloaded, "the device's I/O queue is full");
            return None;
        }
        let number = self.next;
        self.next += 1;
        self.bytes += bytes;
        self.waiting.insert(number, waiting);
        Some(number)
    }

    /// Handles the outcome of a lookup. Decides its task again, and then the later tasks in the
    /// same key's line.
    pub fn on_loaded(&mut self, decider: &mut D, outcome: LoadOutcome) {
        let LoadOutcome { number, result } = outcome;
        let Some(mut waiting) = self.waiting.remove(&number) else { return };
        match result {
            Ok(prefetched) => {
                waiting.prefetched.extend(prefetched);
                self.resume(decider, number, waiting);
            }
            Err(error) => {
                if let BaseError::Corrupt(met) = &error {
                    decider.core().table.layers.note_corrupt_range(met.clone());
                }
                self.forget(number, &waiting);
                waiting.task.fail(decider, Rejection::from(error));
                self.decide_due_tasks(decider);
            }
        }
    }

    /// Fails the task of a lookup that no I/O thread took, because the device's queue is full.
    pub(crate) fn load_refused(&mut self, decider: &mut D, number: u64) {
        let class = ErrorClass::Overloaded;
        self.end(decider, number, class, "the device's I/O queue is full");
    }

    /// Retries the tasks that wait for a log segment, in order. Call this when one has become
    /// available, or could not be prepared.
    pub(crate) fn retry_waiting_for_log(&mut self, decider: &mut D) {
        for _ in 0..self.waiting_for_log.len() {
            let Some(number) = self.waiting_for_log.pop_front() else { break };
            if let Some(waiting) = self.waiting.remove(&number) {
                self.resume(decider, number, waiting);
            }
        }
        decider.core().log_blocked_since.take_if(|_| self.waiting_for_log.is_empty());
    }

    /// Retries a task that the caller has removed from `waiting`, unless its deadline has passed.
    fn resume(&mut self, decider: &mut D, number: u64, waiting: ParkedTask<D>) {
        let (line, bytes) = (waiting.task.line(), waiting.task.bytes());
        if waiting.deadline < decider.core().micros() {
            self.forget(number, &waiting);
            waiting.task.give_up(decider, ErrorClass::TimedOut, LATE);
        } else if self.attempt(decider, Some(number), waiting) {
            self.leave(number, bytes, line);
        }
        self.decide_due_tasks(decider);
    }

    /// Releases the bytes and the position in line of a task that was removed from `waiting`.
    fn forget(&mut self, number: u64, waiting: &ParkedTask<D>) {
        self.leave(number, waiting.task.bytes(), waiting.task.line());
    }

    fn leave(&mut self, number: u64, bytes: usize, line: Option<Bytes>) {
        assert!(!self.waiting.contains_key(&number), "the task was removed from `waiting`");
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

    /// Decides the tasks in `due`. It loops instead of recursing, because a line can be long.
    fn decide_due_tasks(&mut self, decider: &mut D) {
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

    /// Fails one parked task.
    fn end(&mut self, decider: &mut D, number: u64, class: ErrorClass, message: &str) {
        let Some(waiting) = self.waiting.remove(&number) else { return };
        self.forget(number, &waiting);
        waiting.task.give_up(decider, class, message);
        self.decide_due_tasks(decider);
    }

    /// Fails the tasks whose deadline has passed.
    pub fn expire(&mut self, decider: &mut D) {
        let now = decider.core().micros();
        let late = self.waiting.iter().filter(|(_, waiting)| waiting.deadline < now);
        let late: Vec<u64> = late.map(|(number, _)| *number).collect();
        for number in late {
            self.end(decider, number, ErrorClass::TimedOut, LATE);
        }
        let Self { waiting_for_log, waiting, .. } = self;
        waiting_for_log.retain(|number| waiting.contains_key(number));
        decider.core().log_blocked_since.take_if(|_| waiting_for_log.is_empty());
    }
}
