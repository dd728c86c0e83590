//! [`Scrub`]: re-reads every live byte of the drive at a set rate, from the medium, behind all other work.
//! Rot it finds goes the way of rot that a reader meets (docs/internals/drive.md).
//!
//! ```text
//! tick -> a page of places, in the order of their operations, from the drive's own table; the ledger's step
//!      -> job, once their records are durable: reads every block --rotten--> `owners`: whose, then `verification`
//!      -> step done: taken off what is owed; the next step when the rate allows
//! places at their end -> runs that were there then, block by block --rotten--> a range on record (`rot`)
//!      -> what the manifests name --rotten--> two manifests that name none of it
//!      -> Pass: complete when nothing is owed (INV-SCRUB-1)
//! ```
//!
//! One step is out at a time. What it reads is held against reuse, like a client's read. Its book is logged
//! every few seconds, and with every checkpoint: a restart reads the steps since then again.

pub(crate) mod owners;
mod pace;
mod read;

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_drive_api::{
    DriveReply,
    scrub::{ScrubPhase, ScrubStatus, ShardCount},
};
use holdfast_types::{OperationId, ScrubOrder};

use crate::{
    device::{DiskError, io_pool::Priority},
    log::record::Record,
    lsm::{
        layers::{BaseError, Page},
        manifest::look::{Looked, Spot},
        runs::RottenRange,
    },
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
    },
    value::{
        Value,
        scrub_book::{PLACES_END, RATE_MAX, rate_set},
    },
};

use self::{
    owners::Owners,
    pace::{rate, step_budget},
    read::{Item, ScrubQueue, block_guess, plain, read_run, read_shards},
};
use super::{
    job::{Job, Turn, TurnToken},
    pace::Pace,
};

/// A shard costs no less than this against the rate, for a small one costs a seek: at the default rate 256
/// a second, of which a hard disk can do about as many.
const SHARD_BYTES_MIN: u64 = 64 << 10;

/// Places looked at for one step.
const PAGE: usize = 512;

/// How long the next step waits when a shard could not be read, which need not be rotten: for want of descriptors perhaps.
const AGAIN_MICROS: u64 = 1_000_000;

/// Bytes of what manifests name that are read at once: no manifest is stored meanwhile.
const LOOK_BYTES: u64 = 4 << 20;

/// How often the book is logged while a pass is under way: what a restart reads again.
const KEEP_MICROS: u64 = 10_000_000;

/// What is under way.
#[derive(Default)]
pub(crate) struct Scrub {
    /// One step is under way at a time, wherever it waits.
    turn: Turn,
    /// The step's shards, between two jobs.
    ready: Option<Box<ScrubQueue>>,
    run: RunAt,
    /// Where it is in what the manifests name,
    named_from: Spot,
    /// and whether that is behind it.
    named_read: bool,
    pace: Pace,
    /// What could not be read is not tried again before this time on the monotonic clock.
    not_before: u64,
    /// The book differs from what the log says.
    is_dirty: bool,
    kept_at: u64,
    /// Whose the rotten shards are.
    pub owners: Owners,
}

/// Where it is in a run.
#[derive(Default)]
struct RunAt {
    block: usize,
    bytes: u64,
}

/// What a step did.
pub(crate) enum ScrubStep {
    Shards {
        begun: u64,
        cost: u64,
        queue: Box<ScrubQueue>,
        rotten: Vec<OperationId>,
        token: TurnToken,
    },
    Run {
        begun: u64,
        at: usize,
        bytes: u64,
        met: Vec<RottenRange>,
        end: Option<u64>,
        token: TurnToken,
    },
    Named {
        begun: u64,
        looked: Result<Looked, DiskError>,
        token: TurnToken,
    },
}

/// What comes next.
pub(crate) enum ScrubNext {
    /// A step of it.
    Step(Job<ScrubStep>),
    /// Places are to be taken into a step, by [`Scrub::plan`].
    Plan(TurnToken),
}

impl Scrub {
    /// Carries out an order; answers how the scrub stands.
    ///
    /// # Errors
    /// When the order makes no sense.
    pub fn order(
        &mut self,
        core: &mut Core,
        order: ScrubOrder,
        basis: &mut BasisBatch,
    ) -> DriveDecision {
        match order {
            ScrubOrder::Status => {}
            ScrubOrder::Start => {
                core.table.usage.scrub.paused = false;
                if core.table.usage.scrub.phase == ScrubPhase::Idle {
                    self.begin(core);
                }
            }
            ScrubOrder::Pause => core.table.usage.scrub.paused = true,
            ScrubOrder::Resume => core.table.usage.scrub.paused = false,
            ScrubOrder::Rate(rate) if (1..=RATE_MAX).contains(&rate) => {
                core.table.usage.scrub.rate = rate_set(rate);
                self.pace = Pace::default();
            }
            ScrubOrder::Rate(_) => {
                return Err(Rejection::invalid(format!(
                    "scrub: the rate must be from 1 to {RATE_MAX} bytes per second"
                )));
            }
        }
        if order != ScrubOrder::Status {
            (self.is_dirty, self.kept_at) = (true, 0);
            // An order that was acknowledged holds after a crash, too.
            let book = Box::new(core.table.usage.scrub.settled());
            basis.add(core.record(&Record::Scrub(book), true)?.batch);
        }
        Ok(DriveReply::Scrub(Box::new(status(core))))
    }

    fn begin(&mut self, core: &mut Core) {
        let live =
            ShardCount { shards: core.table.facts.shards, bytes: core.table.facts.used_bytes };
        core.table.usage.scrub.begin(live, core.clock.wall_micros());
        (self.pace, self.run) = (Pace::default(), RunAt::default());
        self.is_dirty = true;
    }

    /// What comes next, if it is time.
    pub fn next(&mut self, core: &mut Core) -> Option<ScrubNext> {
        self.begin_when_due(core);
        let now = core.micros();
        let book = &core.table.usage.scrub;
        let waits = now < self.not_before || self.pace.is_ahead(now);
        if self.turn.is_taken() || book.phase == ScrubPhase::Idle || waits {
            return None;
        }
        if book.paused {
            // What it holds is not held for as long as an operator likes.
            self.ready = None;
            core.table.usage.scrub.ledger.reopen();
            return None;
        }
        if self.owners.is_full() {
            return None;
        }
        if book.phase == ScrubPhase::Runs {
            return self.read_runs(core, now).map(ScrubNext::Step);
        }
        if self.ready.is_none() {
            return Some(ScrubNext::Plan(self.turn.token()));
        }
        self.read_planned(core).map(ScrubNext::Step)
    }

    /// Reads what was planned, once it is durable.
    pub(crate) fn read_planned(&mut self, core: &Core) -> Option<Job<ScrubStep>> {
        let ready = self.ready.take()?;
        if ready.batch > core.commits.durable() {
            self.ready = Some(ready);
            return None;
        }
        let (now, token, budget) = (core.micros(), self.turn.token(), step_budget(core));
        Some(Job::behind(Priority::Scrub, "scrub shards", move || {
            read_shards(now, budget, ready, token)
        }))
    }

    /// Takes the next places into a step.
    ///
    /// # Errors
    /// When it has to wait: it is called again then.
    pub fn plan(&mut self, core: &mut Core) -> Result<(), Rejection> {
        let from = core.table.usage.scrub.ledger.from().clone();
        if from[..] >= PLACES_END[..] {
            self.end_of_shards(core);
            return Ok(());
        }
        match core.table.layers.scan(&from, Some(&PLACES_END), PAGE) {
            Ok(page) => self.take_step(core, &page),
            Err(BaseError::Rotten(met)) => self.pass_hidden(core, &from, &met),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn take_step(&mut self, core: &mut Core, page: &Page) {
        let budget = step_budget(core);
        let mut to = page.next.clone().unwrap_or_else(|| Bytes::from_static(&PLACES_END));
        let (mut taken, mut read) = (ShardCount::default(), ShardCount::default());
        let mut cost = 0;
        let mut items = VecDeque::new();
        for (key, value) in &page.items {
            if cost >= budget {
                to = key.clone();
                break;
            }
            let (Value::Place(record), Some(operation)) = (&**value, operation_of(key)) else {
                continue;
            };
            let len = record.place.len();
            if record.place.is_none() {
                continue;
            }
            taken.add(ShardCount::one(len));
            if record.rotten {
                // On record; an object that names it may not have been told.
                read.add(ShardCount::one(len));
                self.owners.want(operation);
                continue;
            }
            cost += len.max(SHARD_BYTES_MIN);
            if let Some(reader) = core.reader(operation, record, plain(len, block_guess(record))) {
                items.push_back(Item { operation, len, reader });
            }
        }
        core.table.usage.scrub.ledger.step(to, taken);
        self.ready = Some(Box::new(ScrubQueue {
            batch: page.basis,
            items,
            block: 0,
            tries: 0,
            taken,
            read,
        }));
    }

    /// Passes what rot hides: it stays owed, for nobody knows where it lies.
    fn pass_hidden(&mut self, core: &mut Core, from: &Bytes, met: &RottenRange) {
        core.table.layers.meet(met.clone());
        let rot = core.table.layers.rot();
        let is_known = rot.knows(&met.into()) || !rot.has_room();
        let starts_here = met.start <= *from;
        if !(is_known && starts_here) {
            // The next tick puts it on record, and the scan then ends before it.
            return;
        }
        let end = met.end.clone().filter(|end| end[..] < PLACES_END[..] && end > from);
        let end = end.unwrap_or_else(|| Bytes::from_static(&PLACES_END));
        core.table.usage.scrub.ledger.step(end, ShardCount::default());
        core.table.usage.scrub.ledger.close();
        self.is_dirty = true;
    }

    fn end_of_shards(&mut self, core: &mut Core) {
        let set = core.saved.store.runs.set();
        let last = set.runs().iter().map(|run| run.meta().id.0).max();
        core.table.usage.scrub.begin_runs(last.unwrap_or(0));
        self.run = RunAt::default();
        self.is_dirty = true;
    }

    /// The next blocks of the runs that were there when the shards were behind it.
    fn read_runs(&mut self, core: &mut Core, now: u64) -> Option<Job<ScrubStep>> {
        let book = &core.table.usage.scrub;
        let set = core.saved.store.runs.set();
        let left = set.runs().iter().filter(|run| {
            let id = run.meta().id.0;
            id >= book.next_run && id <= book.last_run
        });
        let Some(run) = left.min_by_key(|run| run.meta().id.0).cloned() else {
            if !self.named_read {
                return Some(self.read_named(core, now));
            }
            self.end_of_pass(core);
            return None;
        };
        if run.meta().id.0 != book.next_run {
            core.table.usage.scrub.next_run = run.meta().id.0;
            self.run = RunAt::default();
        }
        let (token, at, budget) = (self.turn.token(), self.run.block, step_budget(core));
        Some(Job::behind(Priority::Scrub, "scrub a run", move || {
            read_run(now, budget, at, &run, token)
        }))
    }

    /// The next of what the manifests name.
    fn read_named(&self, core: &Core, now: u64) -> Job<ScrubStep> {
        let (store, drive, from) = (core.saved.store.clone(), core.id(), self.named_from);
        let (token, budget) = (self.turn.token(), step_budget(core).min(LOOK_BYTES));
        Job::behind(Priority::Scrub, "scrub manifests", move || {
            let looked = store.manifests.lock().look(drive, from, budget);
            ScrubStep::Named { begun: now, looked, token }
        })
    }

    /// What did not read is named by none of the next manifests: they are due.
    fn named_read(&mut self, core: &mut Core, looked: Result<Looked, DiskError>) -> u64 {
        let looked = looked.unwrap_or_else(|error| {
            tracing::warn!(drive = %core.id(), %error, "the scrub cannot read data referenced by \
                 the manifests");
            Looked::default()
        });
        if looked.unread > 0 {
            core.saved.renew();
        }
        self.named_read = looked.next.is_none();
        self.named_from = looked.next.unwrap_or_default();
        looked.bytes
    }

    /// Takes note of a step.
    pub fn done(&mut self, core: &mut Core, step: ScrubStep) {
        let (begun, cost, pause) = match step {
            ScrubStep::Shards { begun, cost, queue, rotten, token } => {
                drop(token);
                rotten.into_iter().for_each(|operation| self.owners.want(operation));
                let pause = if queue.tries > 0 { AGAIN_MICROS } else { 0 };
                self.shards_read(core, queue);
                (begun, cost, pause)
            }
            ScrubStep::Run { begun, at, bytes, met, end, token } => {
                drop(token);
                met.into_iter().for_each(|met| core.table.layers.meet(met));
                self.run_read(core, at, bytes, end);
                (begun, bytes, 0)
            }
            ScrubStep::Named { begun, looked, token } => {
                drop(token);
                (begun, self.named_read(core, looked), 0)
            }
        };
        self.pace.note(begun, cost, rate(core));
        self.not_before = begun + pause;
        self.is_dirty = true;
    }

    fn shards_read(&mut self, core: &mut Core, queue: Box<ScrubQueue>) {
        if core.table.usage.scrub.phase != ScrubPhase::Shards {
            return;
        }
        if !queue.items.is_empty() {
            self.ready = Some(queue);
            return;
        }
        let book = &mut core.table.usage.scrub;
        let mut missed = queue.taken;
        missed.take(queue.read);
        book.pass.read.add(queue.read);
        book.pass.missed.add(missed);
        book.ledger.close();
    }

    fn run_read(&mut self, core: &mut Core, at: usize, bytes: u64, end: Option<u64>) {
        (self.run.block, self.run.bytes) = (at, self.run.bytes + bytes);
        let Some(whole) = end else { return };
        let book = &mut core.table.usage.scrub;
        book.pass.run_bytes += self.run.bytes;
        book.pass.run_missed += whole.saturating_sub(self.run.bytes);
        book.next_run += 1;
        self.run = RunAt::default();
    }

    /// The pass is over once all that it found is dealt with.
    fn end_of_pass(&mut self, core: &mut Core) {
        if !self.owners.is_idle() {
            return;
        }
        let pass = core.table.usage.scrub.finish(core.clock.wall_micros());
        self.named_read = false;
        (self.is_dirty, self.kept_at) = (true, 0);
        if pass.is_complete() {
            tracing::info!(drive = %core.id(), ?pass, "the scrub has read every live byte");
        } else {
            tracing::error!(
                drive = %core.id(), ?pass,
                "the scrub pass ended without reading every live byte"
            );
        }
    }

    /// Logs the book, now and then. It rides a batch of others, and when there is none it is one.
    pub(crate) fn keep_book(&mut self, core: &mut Core) {
        let now = core.micros();
        let since = now.saturating_sub(self.kept_at);
        if !self.is_dirty || (self.kept_at > 0 && since < KEEP_MICROS) {
            return;
        }
        let book = Box::new(core.table.usage.scrub.settled());
        // Without room in the log it is tried again with the next tick.
        if core.record(&Record::Scrub(book), false).is_ok() {
            (self.is_dirty, self.kept_at) = (false, now.max(1));
        }
    }
}

/// How the scrub stands.
pub(crate) fn status(core: &Core) -> ScrubStatus {
    let book = &core.table.usage.scrub;
    let set = core.saved.store.runs.set();
    let left = set.runs().iter().map(|run| run.meta()).filter(|meta| match book.phase {
        ScrubPhase::Runs => meta.id.0 >= book.next_run && meta.id.0 <= book.last_run,
        _ => true,
    });
    let status = book.status(left.map(|meta| meta.bytes).sum());
    ScrubStatus { rate: rate(core), ..status }
}

/// The operation that a place's key names.
fn operation_of(key: &[u8]) -> Option<OperationId> {
    Some(OperationId::from_bytes(key.get(1..)?.try_into().ok()?))
}
