//! [`Scrub`]: rereads every live byte of the drive from the medium, at a limited rate and at the
//! lowest priority (docs/internals/drive.md). A *pass* has three stages:
//!
//! | It reads | If that is corrupt |
//! |---|---|
//! | The shards, by operation ID | `owners` finds the registers, and `verification` checks again |
//! | The runs that exist once the shards are read | The key range is recorded as corrupt |
//! | The manifests and their pages | Both manifests are rewritten |
//!
//! The *book* (`value::scrub_state`) stores the pass's progress. Its *ledger* counts the shards
//! that are still to be read, and a pass is complete only if none remain (INV-SCRUB-1). The book is
//! logged every ten seconds and stored in every checkpoint. After a restart, the steps since the
//! book was last saved are repeated.
//!
//! One step runs at a time, and the next follows at once if the rate allows it. Otherwise the scrub
//! waits for a tick. As with a client's read, the space that a step reads cannot be reused until
//! the step has ended.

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
        manifest::scrub::{ManifestScrubPosition, ManifestScrubStep},
        runs::CorruptBlockRange,
    },
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
    },
    value::{
        Value,
        scrub_state::{LOCATIONS_END, RATE_MAX, rate_set},
    },
};

use self::{
    owners::Owners,
    pace::{rate, step_budget},
    read::{Item, ScrubQueue, TRIES_MAX, block_guess, plain, read_run, read_shards},
};
use super::{
    job::{Job, Turn, TurnToken},
    pace::Pace,
};

/// The most shard locations that are looked up for one step. Requests wait for that lookup.
const PAGE: usize = 128;

/// The pause after a read failed without showing corruption, for example for lack of a descriptor.
const AGAIN_MICROS: u64 = 1_000_000;

/// The most bytes of manifests and their pages in one step. No manifest can be stored meanwhile.
const LOOK_BYTES: u64 = 4 << 20;

/// The interval at which the book is logged, which limits the work that a restart repeats.
const KEEP_MICROS: u64 = 10_000_000;

/// The scrub's state in memory. Its durable state is the book, which is in the drive's `Table`.
#[derive(Default)]
pub(crate) struct Scrub {
    /// Taken while a step is being planned or read.
    turn: Turn,
    /// The shards of the current step, while no job is reading them.
    ready: Option<Box<ScrubQueue>>,
    /// Whether the scrub has made progress since [`Self::take_progress`] was last called.
    has_progressed: bool,
    run: RunAt,
    /// The position in the manifests and their pages.
    named_from: ManifestScrubPosition,
    /// Whether this pass has read the manifests and their pages.
    named_read: bool,
    /// How many times in a row reading the manifests and their pages has failed without showing
    /// corruption.
    named_tries: u32,
    pace: Pace,
    /// The time on the monotonic clock before which a failed read is not retried.
    not_before: u64,
    /// Whether the book has changed since it was last logged.
    is_dirty: bool,
    kept_at: u64,
    /// Finds the registers of the corrupt shards.
    pub owners: Owners,
}

/// The position within the run that is being read.
#[derive(Default)]
struct RunAt {
    block: usize,
    bytes: u64,
}

/// The outcome of a job. `Named` comes from the job that reads the manifests and their pages.
pub(crate) enum ScrubStep {
    Shards {
        begun: u64,
        cost: u64,
        queue: Box<ScrubQueue>,
        corrupt: Vec<OperationId>,
        token: TurnToken,
    },
    Run {
        begun: u64,
        at: usize,
        bytes: u64,
        met: Vec<CorruptBlockRange>,
        end: Option<u64>,
        token: TurnToken,
    },
    Named {
        begun: u64,
        looked: Result<ManifestScrubStep, DiskError>,
        token: TurnToken,
    },
}

/// The scrub's next action.
pub(crate) enum ScrubNext {
    /// Run this job.
    Step(Job<ScrubStep>),
    /// Call [`Scrub::plan`] to choose the shards of the next step.
    Plan(TurnToken),
}

impl Scrub {
    /// Carries out an operator's command, and replies with the scrub's status.
    ///
    /// # Errors
    /// If the rate is out of range, or if the book cannot be logged now.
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
            // An acknowledged command must survive a crash.
            let book = Box::new(core.table.usage.scrub.at_restart());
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

    /// Whether to call [`Self::next`] without waiting for a tick. This is true only after a step
    /// was planned or read, so that a failing lookup is not repeated at once, and a client's
    /// request does not have to start the scrub after a rest.
    pub(crate) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progressed)
    }

    /// The next action, if one is due.
    pub fn next(&mut self, core: &mut Core) -> Option<ScrubNext> {
        self.begin_when_due(core);
        let now = core.micros();
        let book = &core.table.usage.scrub;
        let waits = now < self.not_before || self.pace.is_ahead(now);
        if self.turn.is_taken() || book.phase == ScrubPhase::Idle || waits {
            return None;
        }
        if book.paused {
            // A pause can be long, so release the step's readers, which keep space from being
            // reused.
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

    /// The job that reads the planned shards, once their records are durable.
    pub(crate) fn read_planned(&mut self, core: &Core) -> Option<Job<ScrubStep>> {
        let ready = self.ready.take()?;
        if ready.batch > core.commits.durable() {
            self.ready = Some(ready);
            // Continue as soon as the batch is written, which takes far less than a tick.
            self.has_progressed = true;
            return None;
        }
        let (now, token, budget) = (core.micros(), self.turn.token(), step_budget(core));
        Some(Job::behind(Priority::Scrub, "scrub shards", move || {
            read_shards(now, budget, ready, token)
        }))
    }

    /// Chooses the shards of the next step.
    ///
    /// # Errors
    /// If the scan fails or has to wait. In the second case, it is called again.
    pub fn plan(&mut self, core: &mut Core) -> Result<(), Rejection> {
        let from = core.table.usage.scrub.ledger.from().clone();
        if from[..] >= LOCATIONS_END[..] {
            self.end_of_shards(core);
            return Ok(());
        }
        match core.table.layers.scan(&from, Some(&LOCATIONS_END), PAGE) {
            Ok(page) => self.take_step(core, &page),
            Err(BaseError::Corrupt(met)) => self.pass_hidden(core, &from, &met),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    fn take_step(&mut self, core: &mut Core, page: &Page) {
        let budget = step_budget(core);
        let mut to = page.next.clone().unwrap_or_else(|| Bytes::from_static(&LOCATIONS_END));
        let (mut taken, mut read) = (ShardCount::default(), ShardCount::default());
        let mut cost = 0;
        let mut items = VecDeque::new();
        for (key, value) in &page.items {
            if cost >= budget {
                to = key.clone();
                break;
            }
            let (Value::Location(record), Some(operation)) = (&**value, operation_of(key)) else {
                continue;
            };
            let len = record.location.len();
            if record.location.is_none() {
                continue;
            }
            taken.add(ShardCount::one(len));
            if record.corrupt {
                // The shard is already flagged as corrupt, but a register that refers to it may
                // still show it as present.
                read.add(ShardCount::one(len));
                self.owners.want(operation);
                continue;
            }
            cost += ShardCount::one(len).cost();
            if let Some(reader) = core.reader(operation, record, plain(len, block_guess(record))) {
                items.push_back(Item { operation, len, reader });
            }
        }
        core.table.usage.scrub.ledger.step(to, taken);
        self.has_progressed = true;
        self.ready = Some(Box::new(ScrubQueue {
            batch: page.basis,
            items,
            block: 0,
            tries: 0,
            taken,
            read,
        }));
    }

    /// Skips a corrupt range of locations. Its shards cannot be found, so the ledger keeps counting
    /// them as unread.
    fn pass_hidden(&mut self, core: &mut Core, from: &Bytes, met: &CorruptBlockRange) {
        core.table.layers.note_corrupt_range(met.clone());
        let corruption = core.table.layers.corruption();
        let is_known = corruption.knows(&met.into()) || !corruption.has_room();
        let starts_here = met.start <= *from;
        if !(is_known && starts_here) {
            // The next tick of the drive's maintenance timer records the range, and the scan then
            // stops before it.
            return;
        }
        let end = met.end.clone().filter(|end| end[..] < LOCATIONS_END[..] && end > from);
        let end = end.unwrap_or_else(|| Bytes::from_static(&LOCATIONS_END));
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

    /// The job for the next blocks of the runs that existed when the last shard was read. After the
    /// runs, it reads the manifests, and then it ends the pass.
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

    /// The job that reads the next part of the manifests and their pages.
    fn read_named(&self, core: &Core, now: u64) -> Job<ScrubStep> {
        let (store, drive, from) = (core.saved.store.clone(), core.id(), self.named_from);
        let (token, budget) = (self.turn.token(), step_budget(core).min(LOOK_BYTES));
        Job::behind(Priority::Scrub, "scrub manifests", move || {
            let looked = store.manifests.lock().scrub_step(drive, from, budget);
            ScrubStep::Named { begun: now, looked, token }
        })
    }

    /// Handles the outcome of [`Self::read_named`], and returns the bytes that it read. If anything
    /// was corrupt, this requests new manifests. A step that fails is retried, and if it keeps
    /// failing, the pass is incomplete (INV-SCRUB-1).
    fn named_read(&mut self, core: &mut Core, looked: Result<ManifestScrubStep, DiskError>) -> u64 {
        let looked = match looked {
            Ok(looked) => looked,
            Err(_) if self.named_tries < TRIES_MAX => {
                self.named_tries += 1;
                return 0;
            }
            Err(error) => {
                tracing::warn!(drive = %core.id(), %error, "the scrub cannot read the manifests \
                     or their pages");
                // The number of unread bytes is unknown. Count one, to mark the pass as incomplete.
                core.table.usage.scrub.pass.run_missed += 1;
                ManifestScrubStep::default()
            }
        };
        self.named_tries = 0;
        if looked.unread > 0 {
            core.saved.renew();
        }
        self.named_read = looked.next.is_none();
        self.named_from = looked.next.unwrap_or_default();
        looked.bytes
    }

    /// Handles the outcome of a job.
    pub fn done(&mut self, core: &mut Core, step: ScrubStep) {
        let (begun, cost, pause) = match step {
            ScrubStep::Shards { begun, cost, queue, corrupt, token } => {
                drop(token);
                corrupt.into_iter().for_each(|operation| self.owners.want(operation));
                let pause = if queue.tries > 0 { AGAIN_MICROS } else { 0 };
                self.shards_read(core, queue);
                (begun, cost, pause)
            }
            ScrubStep::Run { begun, at, bytes, met, end, token } => {
                drop(token);
                met.into_iter().for_each(|met| core.table.layers.note_corrupt_range(met));
                self.run_read(core, at, bytes, end);
                (begun, bytes, 0)
            }
            ScrubStep::Named { begun, looked, token } => {
                drop(token);
                let bytes = self.named_read(core, looked);
                (begun, bytes, if self.named_tries > 0 { AGAIN_MICROS } else { 0 })
            }
        };
        self.pace.note(begun, cost, rate(core));
        core.scrub_speed.note(cost, core.clock.monotonic_micros().saturating_sub(begun));
        self.not_before = begun + pause;
        self.has_progressed = true;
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

    /// Ends the pass, unless corrupt shards that it found are still being handled.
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

    /// Logs the book if it has changed, at most once in [`KEEP_MICROS`]. The record is not urgent,
    /// so it usually shares a batch with others.
    pub(crate) fn save_state(&mut self, core: &mut Core) {
        let now = core.micros();
        let since = now.saturating_sub(self.kept_at);
        if !self.is_dirty || (self.kept_at > 0 && since < KEEP_MICROS) {
            return;
        }
        let book = Box::new(core.table.usage.scrub.at_restart());
        // If the log cannot take the record now, the next tick retries.
        if core.record(&Record::Scrub(book), false).is_ok() {
            (self.is_dirty, self.kept_at) = (false, now.max(1));
        }
    }
}

/// The scrub's current status.
pub(crate) fn status(core: &Core) -> ScrubStatus {
    let book = &core.table.usage.scrub;
    let set = core.saved.store.runs.set();
    let left = set.runs().iter().map(|run| run.meta()).filter(|meta| match book.phase {
        ScrubPhase::Runs => meta.id.0 >= book.next_run && meta.id.0 <= book.last_run,
        _ => true,
    });
    let status = book.status(left.map(|meta| meta.bytes).sum());
    ScrubStatus { rate: rate(core), speed: core.scrub_speed.per_second(), ..status }
}

/// The operation ID in the key of a shard location.
fn operation_of(key: &[u8]) -> Option<OperationId> {
    Some(OperationId::from_bytes(key.get(1..)?.try_into().ok()?))
}
