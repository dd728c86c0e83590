//! Background workers of one node: they work off what its drives list.
//!
//! | worker | works off | until |
//! |---|---|---|
//! | resolver | what its drives have held unsettled for `resolve_after` | it is settled, or sealed |
//! | healer | registers whose settled entry not all drives hold | all do |
//! | purger | settled tombstones, old enough, that every drive holds | they are gone |
//!
//! Every node lists the same work from its own drives. The node of the first drive that can do it
//! takes it; the others come in when it is left lying, so two may meet and neither does harm.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingItem, PendingKind};
use holdfast_types::{
    BucketPhase, NodeIndex,
    sabotage::{Bug, planted},
};
use parking_lot::Mutex;
use serde::Serialize;

use crate::{
    drives::cork,
    error::StoreError,
    set::{Set, sets::Sets},
    task,
};

use super::{
    quarantine::Quarantine,
    stamps::Stamps,
    throttle::Throttle,
    work_item::{WorkItem, Worked},
};

/// Items asked for in one listing.
const PAGE: u32 = 256;

/// A node takes what lies this many times as long as it may before the responsible one has.
const SWEEP_AGE_FACTOR: u32 = 3;

/// Registers resolved or purged at once: their calls share messages.
const SMALL_AT_ONCE: usize = 128;

/// The longest wait after a pass in which nothing could be purged.
const PURGE_WAIT_MAX: Duration = Duration::from_secs(60);

/// Every so many passes a worker takes all work that was left lying, not only its own.
const SWEEP_EVERY: u64 = 4;

/// What a worker is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WorkerState {
    /// Working.
    Busy,
    /// There is work that cannot be done now: drives are away.
    Throttled,
    /// Nothing to do.
    Idle,
}

/// A worker as operators see it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct WorkerStatus {
    /// `resolver`, `healer` or `purger`.
    pub name: &'static str,
    /// What it is doing.
    pub state: WorkerState,
    /// Items worked off since the start.
    pub done: u64,
    /// Items left for later in the last pass.
    pub left: u64,
    /// The last error, empty when the last pass had none.
    pub error: String,
}

/// The workers of a node.
pub struct Workers {
    sets: Arc<Sets>,
    quarantine: Arc<Quarantine>,
    throttle: Arc<Throttle>,
    statuses: Mutex<BTreeMap<&'static str, WorkerStatus>>,
}

/// One worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WorkerKind {
    Resolve,
    Heal,
    Purge,
}

impl WorkerKind {
    const ALL: [Self; 3] = [Self::Resolve, Self::Heal, Self::Purge];

    const fn name(self) -> &'static str {
        match self {
            Self::Resolve => "resolver",
            Self::Heal => "healer",
            Self::Purge => "purger",
        }
    }

    const fn kind(self) -> PendingKind {
        match self {
            Self::Resolve => PendingKind::Unsettled,
            Self::Heal => PendingKind::Repairs,
            Self::Purge => PendingKind::Tombstones,
        }
    }
}

/// What one pass over a node's drives came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerPass {
    /// Items worked off.
    pub done: u64,
    /// Items left for later.
    pub left: u64,
    /// The last error.
    pub error: String,
}

impl Workers {
    pub(crate) fn new(
        sets: Arc<Sets>,
        quarantine: Arc<Quarantine>,
        throttle: Arc<Throttle>,
    ) -> Self {
        Self { sets, quarantine, throttle, statuses: Mutex::default() }
    }

    /// What they are doing.
    #[must_use]
    pub fn statuses(&self) -> Vec<WorkerStatus> {
        self.statuses.lock().values().cloned().collect()
    }

    /// Starts them for a node with drives. They end with the engine.
    pub(crate) fn start(self: &Arc<Self>, node: NodeIndex) {
        let every = self.sets.seams.knobs.pending_every;
        for job in WorkerKind::ALL {
            task::detach(work(Arc::downgrade(self), job, node, every));
        }
    }

    /// One pass of every worker over this node's drives, now.
    pub async fn heal_now(&self) {
        if let Some(node) = self.sets.seams.local {
            self.work_off(node).await;
        }
    }

    /// One pass of all workers over the drives of `node`: for tests, and for an operator in a hurry.
    pub(crate) async fn work_off(&self, node: NodeIndex) -> WorkerPass {
        let mut sum = WorkerPass::default();
        for job in WorkerKind::ALL {
            let pass = self.pass(job, node, true).await;
            sum.done += pass.done;
            sum.left += pass.left;
            if !pass.error.is_empty() {
                sum.error = pass.error;
            }
        }
        self.quarantine.retry_all().await;
        sum
    }

    async fn pass(&self, job: WorkerKind, node: NodeIndex, sweep: bool) -> WorkerPass {
        let mut pass = WorkerPass::default();
        let mut seen = HashSet::new();
        let stamps = Stamps::default();
        for set in self.sets.all() {
            let set = &set.for_repair();
            if job == WorkerKind::Purge && set.drives.health.down_count() > 0 {
                // It takes the word of every drive.
                continue;
            }
            for slot in set.drives.members.now().of_node(node) {
                let mut after = None;
                while let Some(page) = self.list(job, set, slot, after.take(), sweep).await {
                    after = page.last().map(|item| item.cursor.clone());
                    let full = page.len() == PAGE as usize;
                    let is_due = |item: &PendingItem| {
                        let mine =
                            || is_of_slot(job, set, item, slot) || is_of_node(job, set, item, node);
                        seen.insert((item.key.clone(), item.version)) && (sweep || mine())
                    };
                    let due = page.into_iter().filter(is_due).collect();
                    let begun = set.drives.clock.monotonic_micros();
                    self.do_all(job, set, due, &stamps, &mut pass).await;
                    if job == WorkerKind::Purge {
                        // Nobody waits for it: others have the drives for as long.
                        let took = set.drives.clock.monotonic_micros().saturating_sub(begun);
                        tokio::time::sleep(Duration::from_micros(took)).await;
                    }
                    if !full {
                        break;
                    }
                }
            }
        }
        pass
    }

    async fn list(
        &self,
        job: WorkerKind,
        set: &Set,
        slot: usize,
        after: Option<Bytes>,
        sweep: bool,
    ) -> Option<Vec<PendingItem>> {
        if job == WorkerKind::Heal && planted(Bug::RepairsDropped) {
            return None;
        }
        let knobs = &self.sets.seams.knobs;
        let age = match job {
            WorkerKind::Resolve if sweep => knobs.resolve_after * SWEEP_AGE_FACTOR,
            WorkerKind::Resolve => knobs.resolve_after,
            WorkerKind::Heal => Duration::ZERO,
            WorkerKind::Purge => knobs.tombstone_age,
        };
        let age_micros = age.as_micros() as u64;
        let list = ListPending { kind: job.kind(), age_micros, after, limit: PAGE };
        let answers = set.drives.ask_slots(vec![(slot, DriveRequest::ListPending(list))]).await;
        match answers.into_iter().next() {
            Some((_, Ok(DriveReply::Pending(items)))) if !items.is_empty() => Some(items),
            _ => None,
        }
    }

    /// Several at once, their calls gathered into one message a node wherever they are made at the same time.
    async fn do_all(
        &self,
        job: WorkerKind,
        set: &Set,
        items: Vec<PendingItem>,
        stamps: &Stamps,
        pass: &mut WorkerPass,
    ) {
        let at_once = if job == WorkerKind::Heal { self.throttle.width() } else { SMALL_AT_ONCE };
        assert!(at_once > 0, "somebody works off what is due");
        let work = stream::iter(items)
            .map(|item| async move { self.do_one(job, set, &item, stamps).await });
        let outcomes: Vec<_> = cork::gathered(work.buffer_unordered(at_once).collect()).await;
        for outcome in outcomes {
            match outcome {
                Ok(Worked::Done) => pass.done += 1,
                Ok(Worked::Later) => pass.left += 1,
                Err(error) => {
                    pass.left += 1;
                    pass.error = error.to_string();
                }
            }
        }
    }

    async fn do_one(
        &self,
        job: WorkerKind,
        set: &Set,
        item: &PendingItem,
        stamps: &Stamps,
    ) -> Result<Worked, StoreError> {
        let mut outcome = Ok(Worked::Later);
        // The second round is under the stamp that the drives named in the first.
        for _ in 0..2 {
            let stamp = stamps.of(&item.key);
            if stamp.phase != BucketPhase::Live {
                // Nothing is written under a bucket that is going, or gone with all that was in it.
                return Ok(Worked::Done);
            }
            let work = WorkItem { set, scope: stamp, item };
            outcome = match job {
                WorkerKind::Resolve => work.roll_forward().await,
                WorkerKind::Heal => work.heal().await,
                WorkerKind::Purge => work.purge().await,
            };
            match &outcome {
                Err(StoreError::SetChanged { .. }) => {}
                Err(StoreError::BucketChanged { current }) => stamps.learn(*current),
                _ => break,
            }
        }
        if let (WorkerKind::Heal, Err(error @ StoreError::BelowQuorum { .. })) = (job, &outcome) {
            let (stamp, place) = (stamps.of(&item.key), (&item.key, item.version));
            self.quarantine.suspect(set, stamp, place, item.operation, error).await;
        }
        if let Err(error) = &outcome {
            tracing::debug!(job = job.name(), key = ?item.key, %error, "heal item deferred");
        }
        outcome
    }
}

/// Whether the first drive that can do the work is on `node`.
fn is_of_node(job: WorkerKind, set: &Set, item: &PendingItem, node: NodeIndex) -> bool {
    let Ok(route) = set.drives.route(&item.key) else { return false };
    let up = set.drives.up(&route).into_iter();
    let mut able = up.filter(|shard| job != WorkerKind::Heal || !item.missing.has(*shard));
    able.next().is_some_and(|first| set.drives.slot(route.slot_of(first)).node == node)
}

/// Whether the item is about the shard of the very drive that lists it: it found that it lacks it, and
/// no other drive may know.
fn is_of_slot(job: WorkerKind, set: &Set, item: &PendingItem, slot: usize) -> bool {
    let route = (job == WorkerKind::Heal).then(|| set.drives.route(&item.key)).and_then(Result::ok);
    route.is_some_and(|route| item.missing.has(route.shard_of(slot)))
}

async fn work(workers: Weak<Workers>, job: WorkerKind, node: NodeIndex, every: Duration) {
    let mut passes = 0_u64;
    let mut done = 0;
    let mut wait = every;
    loop {
        tokio::time::sleep(wait).await;
        let Some(workers) = workers.upgrade() else { return };
        passes += 1;
        let sweep = passes.is_multiple_of(SWEEP_EVERY);
        let report = |state, pass: &WorkerPass, done| {
            let (left, error) = (pass.left, pass.error.clone());
            let status = WorkerStatus { name: job.name(), state, done, left, error };
            workers.statuses.lock().insert(job.name(), status);
        };
        report(WorkerState::Busy, &WorkerPass::default(), done);
        let pass = workers.pass(job, node, sweep).await;
        if job == WorkerKind::Heal && sweep {
            workers.quarantine.retry_all().await;
        }
        done += pass.done;
        // What cannot be purged yet costs a question to every drive each time.
        let in_vain = job == WorkerKind::Purge && pass.done == 0 && pass.left > 0;
        wait = if in_vain { (wait * 2).min(PURGE_WAIT_MAX) } else { every };
        let state = if pass.left > 0 { WorkerState::Throttled } else { WorkerState::Idle };
        report(state, &pass, done);
    }
}
