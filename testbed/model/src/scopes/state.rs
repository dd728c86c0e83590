//! What programs and the executor share: drives, messages, and what each program waits for.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
};

use holdfast_register::{Reply, Round, bucket::Ownership};
use holdfast_types::{BucketStamp, HybridTime, OperationId, Quorum};

use super::{
    super::{bugs::Bug, rng::Rng},
    drive::{Answered, Ask, Drive},
};

/// Where the clock starts: memories that began at 0 are complete from here on.
const START_MICROS: u64 = 100_000_000;

/// A call: which exchange of the task, which round of it, which drive.
pub type Call = (u32, Round, u8);

/// A message on its way.
#[derive(Clone, Debug)]
pub enum Message {
    /// To a drive; the answer goes to a task, when it waits for one.
    Request { drive: u8, stamp: BucketStamp, ask: Ask, from: Option<(u32, Call)> },
    /// Back.
    Reply { task: u32, call: Call, answered: Answered },
}

/// What comes for a program.
#[derive(Debug)]
pub(crate) enum Inbox {
    Answer(Call, Answered),
    Grace,
    Woken,
}

/// What a program waits for, beside answers.
#[derive(Debug, Default)]
pub struct Waiting {
    pub inbox: VecDeque<Inbox>,
    pub calls: Vec<Call>,
    pub grace: bool,
    pub asleep: bool,
    /// The time of its last ballot.
    pub last: HybridTime,
}

/// How often what may still happen.
#[derive(Debug)]
pub(crate) struct Budgets {
    pub timeouts: u64,
    pub drops: u64,
    pub crashes: u64,
    pub restarts: u64,
    pub outages: u64,
    pub leaps: u64,
    /// One in so many calls is slow; 0 for none.
    pub slow_every: u64,
    pub salt: u64,
}

/// The record of the bucket whose key is moved.
#[derive(Clone, Debug)]
pub struct MoveRecord {
    pub epoch: u64,
    pub ownership: Ownership,
}

/// All but the programs.
#[derive(Debug)]
pub struct State {
    pub rng: Rng,
    pub bug: Option<Bug>,
    pub quorum: Quorum,
    pub now: u64,
    pub drives: Vec<Drive>,
    pub net: Vec<Message>,
    pub budgets: Budgets,
    pub violation: Option<String>,
    pub trace: Option<Vec<String>>,
    pub waiting: BTreeMap<u32, Waiting>,
    pub next: u128,
    pub tasks: u32,
    /// Nothing goes wrong any more.
    pub quiet: bool,
    /// Whether uploads complete as new versions.
    pub is_versioned: bool,
    pub record: MoveRecord,
}

/// Shared by the programs and the executor, which never run at once.
pub type Shared = Rc<RefCell<State>>;

/// What may happen.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    Deliver(usize),
    Drop(usize),
    Timeout(u32, Call),
    Grace(u32),
    Wake(u32),
    Crash(u32),
    Restart(u8),
    Down(u8),
    Up(u8),
    Leap,
}

impl State {
    pub fn new(quorum: Quorum, bug: Option<Bug>, mut rng: Rng, traced: bool) -> Self {
        let mut few = |most: u64| rng.below(most + 1);
        let budgets = Budgets {
            timeouts: few(8),
            drops: few(8),
            crashes: few(2),
            restarts: few(2),
            outages: few(1),
            leaps: few(6),
            slow_every: [0, 2, 3, 5][few(3) as usize],
            salt: few(100),
        };
        Self {
            rng,
            bug,
            quorum,
            now: START_MICROS,
            drives: (0..quorum.n()).map(|_| Drive::default()).collect(),
            net: Vec::new(),
            budgets,
            violation: None,
            trace: traced.then(Vec::new),
            waiting: BTreeMap::new(),
            next: 0,
            tasks: 0,
            quiet: false,
            is_versioned: false,
            record: MoveRecord { epoch: 1, ownership: Ownership::uniform(1) },
        }
    }

    /// Notes a line of the trace, when one is kept.
    pub fn say(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(line());
        }
    }

    /// A property does not hold.
    pub(crate) fn violate(&mut self, what: String) {
        self.say(|| format!("VIOLATION: {what}"));
        self.violation.get_or_insert(what);
    }

    /// A fresh operation id.
    pub fn operation(&mut self) -> OperationId {
        self.next += 1;
        OperationId(self.next)
    }

    /// Drives that are up and have an operation's bytes.
    pub fn holders(&self, operation: OperationId) -> u8 {
        self.drives.iter().filter(|d| !d.down && d.bytes.contains(&operation)).count() as u8
    }

    pub fn answer(&mut self, task: u32, call: Call, answered: Answered) -> bool {
        let Some(waiting) = self.waiting.get_mut(&task) else { return false };
        let Some(at) = waiting.calls.iter().position(|known| *known == call) else { return false };
        waiting.calls.swap_remove(at);
        waiting.inbox.push_back(Inbox::Answer(call, answered));
        true
    }

    pub fn events(&self, out: &mut Vec<(u64, Event)>) {
        out.clear();
        let budgets = &self.budgets;
        for (at, message) in self.net.iter().enumerate() {
            let (task, drive) = match message {
                Message::Request { drive, from, .. } => (from.map_or(0, |f| f.0), *drive),
                Message::Reply { task, call, .. } => (*task, call.2),
            };
            let mixed = (u64::from(task) * 31 + u64::from(drive) * 17 + budgets.salt) * 0x9e37_79b9;
            let slow = budgets.slow_every > 0 && (mixed >> 7).is_multiple_of(budgets.slow_every);
            out.push((if slow { 3 } else { 100 }, Event::Deliver(at)));
            if budgets.drops > 0 {
                out.push((4, Event::Drop(at)));
            }
        }
        for (task, waiting) in &self.waiting {
            for call in &waiting.calls {
                let alive = self.is_alive(*task, *call);
                let weight = if alive { 8 * u64::from(budgets.timeouts > 0) } else { 60 };
                out.push((weight, Event::Timeout(*task, *call)));
            }
            if waiting.grace {
                out.push((80, Event::Grace(*task)));
            }
            if waiting.asleep {
                out.push((25, Event::Wake(*task)));
            }
            if budgets.crashes > 0 {
                out.push((2, Event::Crash(*task)));
            }
        }
        let down = self.drives.iter().any(|drive| drive.down);
        for (at, drive) in self.drives.iter().enumerate() {
            if drive.down {
                out.push((10, Event::Up(at as u8)));
            } else if !down && self.quorum.away() > 0 && budgets.outages > 0 {
                out.push((4, Event::Down(at as u8)));
            }
            if !drive.down && budgets.restarts > 0 {
                out.push((3, Event::Restart(at as u8)));
            }
        }
        if budgets.leaps > 0 {
            out.push((12, Event::Leap));
        }
    }

    pub(crate) fn is_alive(&self, task: u32, call: Call) -> bool {
        self.net.iter().any(|message| match message {
            Message::Request { from, .. } => *from == Some((task, call)),
            Message::Reply { task: to, call: of, .. } => (*to, *of) == (task, call),
        })
    }

    pub fn deliver(&mut self, at: usize) -> Option<u32> {
        match self.net.swap_remove(at) {
            Message::Reply { task, call, answered } => {
                self.answer(task, call, answered).then_some(task)
            }
            Message::Request { drive, stamp, ask, from } => {
                let (now, quorum, bug) = (HybridTime::from_micros(self.now), self.quorum, self.bug);
                let target = &mut self.drives[usize::from(drive)];
                if target.down {
                    return None;
                }
                let asked = self.trace.is_some().then(|| format!("{stamp:?} {ask:?}"));
                let answered = target.handle(stamp, ask, now, quorum, bug);
                if let Some(asked) = asked {
                    let text = format!("{answered:?}");
                    let short: String = text.chars().take(160).collect();
                    self.say(|| format!("drive {drive} <- {from:?} {asked} -> {short}"));
                }
                if let Some((task, call)) = from {
                    self.net.push(Message::Reply { task, call, answered });
                }
                None
            }
        }
    }

    /// Lets an event happen; the task that has something to go on with.
    pub fn apply(&mut self, event: Event) -> Option<u32> {
        self.now += 1_000;
        if !matches!(event, Event::Deliver(_)) {
            self.say(|| format!("{event:?}"));
        }
        let now = HybridTime::from_micros(self.now);
        match event {
            Event::Deliver(at) => return self.deliver(at),
            Event::Drop(at) => {
                self.budgets.drops -= 1;
                self.net.swap_remove(at);
            }
            Event::Timeout(task, call) => {
                self.budgets.timeouts = self.budgets.timeouts.saturating_sub(1);
                return self.answer(task, call, Answered::Reply(Reply::Silent)).then_some(task);
            }
            Event::Grace(task) | Event::Wake(task) => {
                let waiting = self.waiting.get_mut(&task)?;
                (waiting.grace, waiting.asleep) = (false, false);
                let woken = matches!(event, Event::Wake(_));
                waiting.inbox.push_back(if woken { Inbox::Woken } else { Inbox::Grace });
                return Some(task);
            }
            Event::Crash(_) => self.budgets.crashes -= 1,
            Event::Restart(drive) => {
                self.budgets.restarts -= 1;
                self.drives[usize::from(drive)].restart(now);
            }
            Event::Down(drive) => {
                self.budgets.outages -= 1;
                self.drives[usize::from(drive)].down = true;
            }
            Event::Up(drive) => {
                self.drives[usize::from(drive)].down = false;
                self.drives[usize::from(drive)].restart(now);
            }
            Event::Leap => {
                self.budgets.leaps -= 1;
                let most = if self.rng.chance(30) { 60_000_000 } else { 25_000_000 };
                self.now += 1_000_000 + self.rng.below(most);
            }
        }
        None
    }
}
