//! [`Sweeper`]: delivers the feed's records (batches of events) in one set that their writers did
//! not deliver, oldest first.
//!
//! The set's nodes take turns by the clock, so a node that cannot reach a target holds nothing up
//! for long. Records that another task is still delivering are claimed (see `claims`), and skipped.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use futures::TryFutureExt as _;
use holdfast_engine_api::{StoreError, events::EventSink, replication::ChangeQueue};
use holdfast_jobs::WorkerTask;
use holdfast_macros::dyn_async;
use holdfast_types::{NodeIndex, SetIndex};
use tokio::sync::Mutex;

use crate::{
    background::{EVENT_DELIVERY, worker_error},
    set::{Set, actor::repairs::RepairJob, sets::Sets},
    task,
};

use super::{
    claims::{CLAIMED_MICROS, read_claims},
    courier::{DUE_MICROS, deliver},
    format::{CLAIM_TIME_BASE, RecordName},
    records::{RecordRange, oldest_of_each_target},
};

/// How long one node sweeps a set.
const TURN_MICROS: u64 = 30_000_000;

/// The number of records in the first page of a pass, and in the first probe (see [`drain`]).
const FIRST_PAGE_RECORDS: usize = 4;

/// The size of a pass's first page if the target accepted events at the end of the previous pass. A
/// slow webhook gets only a few pages in each turn, so each page must fill its connections.
const RESUMED_PAGE_RECORDS: usize = 32;

/// Pages double up to this size while the target takes events. Drives end a page at 1 MiB.
const PAGE_RECORDS_MAX: usize = 512;

/// The next probe of a target's backlog.
#[derive(Default)]
struct BacklogProbe {
    start: Bytes,
    /// The size of the last probe. It doubles, so that a long run of rejected events is soon
    /// passed.
    records: usize,
    /// Whether the target accepted any event in the last page, so that no probe is needed.
    is_accepting: bool,
}

pub(super) struct Sweeper {
    sets: Weak<Sets>,
    set: SetIndex,
    sink: Arc<dyn EventSink>,
    /// The probe and task of each target. An entry is locked while that target's records are
    /// delivered.
    probes: HashMap<String, Arc<Mutex<(BacklogProbe, WorkerTask)>>>,
    last_sweep: Result<(), StoreError>,
}

impl Sweeper {
    pub(super) fn new(sets: Weak<Sets>, set: SetIndex, sink: Arc<dyn EventSink>) -> Self {
        Self { sets, set, sink, probes: HashMap::new(), last_sweep: Ok(()) }
    }

    /// Starts a task for each target that has due records, unless its task is still running.
    async fn sweep(&mut self, sets: &Arc<Sets>, set: &Set) -> Result<(), StoreError> {
        let mut due = oldest_events(set).await?;
        // A target that has only claims gets a task too, which deletes the expired ones.
        due.retain(|oldest| !(due_before(sets)..CLAIM_TIME_BASE).contains(&oldest.stored_micros));
        self.probes.retain(|target, _| due.iter().any(|oldest| oldest.target == *target));
        for target in due.into_iter().map(|oldest| oldest.target) {
            let state = self.probes.entry(target.clone()).or_insert_with(|| {
                let task = sets.seams.runner.add_task(EVENT_DELIVERY);
                Arc::new(Mutex::new((BacklogProbe::default(), task)))
            });
            let Ok(mut state) = state.clone().try_lock_owned() else { continue };
            let sets = sets.clone();
            let set = set.clone();
            let sink = self.sink.clone();
            task::detach(async move {
                let (probe, task) = &mut *state;
                let draining = drain(&sets, &set, &*sink, &target, probe).map_err(worker_error);
                let _ = task.run(Box::pin(draining)).await;
            });
        }
        Ok(())
    }
}

#[dyn_async]
impl RepairJob for Sweeper {
    fn name(&self) -> &'static str {
        EVENT_DELIVERY
    }

    async fn pass(&mut self, is_sweep: bool) -> Result<(), StoreError> {
        let Some(sets) = self.sets.upgrade() else { return Ok(()) };
        let set = &sets.every()[self.set.get()];
        if !is_own_turn(set) {
            self.last_sweep = Ok(());
        } else if is_sweep {
            self.last_sweep = self.sweep(&sets, set).await;
        }
        self.last_sweep.clone()
    }
}

/// Delivers a target's due records, which are those older than `DUE_MICROS`. Stops early if this
/// node's turn ends, or the target has rejected two whole pages.
///
/// The page after the first rejected one is a *probe*, whose position moves through the backlog
/// from pass to pass. Events that the target always rejects therefore do not block those behind
/// them.
async fn drain(
    sets: &Sets,
    set: &Set,
    sink: &dyn EventSink,
    target: &str,
    probe: &mut BacklogProbe,
) -> Result<(), StoreError> {
    let mut next = Some(RecordRange::of(target, due_before(sets)));
    let mut limit = if probe.is_accepting { RESUMED_PAGE_RECORDS } else { FIRST_PAGE_RECORDS };
    let mut has_failed = false;
    while let Some(range) = next.filter(|_| is_own_turn(set)) {
        // Read the claims first. A claim is deleted after its records, so reading the records first
        // could show a delivered record as unclaimed.
        let claimed: BTreeSet<u64> =
            read_claims(sets, set, target).await?.into_iter().flatten().collect();
        let (mut records, rest) = range.records(set, limit).await?;
        records.retain(|record| !claimed.contains(&record.name.nonce));
        next = rest;
        if records.is_empty() {
            limit = limit.max(claimed.len()).min(PAGE_RECORDS_MAX);
            continue;
        }
        probe.is_accepting = deliver(sets, sink, target, &records, None).await;
        if probe.is_accepting {
            limit = (2 * limit).clamp(RESUMED_PAGE_RECORDS, PAGE_RECORDS_MAX);
        } else if has_failed {
            probe.start = next.map(|range| range.start).unwrap_or_default();
            return Ok(());
        } else if let Some(range) = &mut next {
            has_failed = true;
            probe.records = (2 * probe.records).clamp(FIRST_PAGE_RECORDS, PAGE_RECORDS_MAX);
            limit = probe.records;
            range.start = std::mem::take(&mut probe.start).max(range.start.clone());
        }
    }
    Ok(())
}

/// The name of the oldest record of each notification target in a set.
pub(super) async fn oldest_events(set: &Set) -> Result<Vec<RecordName>, StoreError> {
    let mut oldest = oldest_of_each_target(set).await?;
    oldest.retain(|name| ChangeQueue::of_target(&name.target).is_none());
    Ok(oldest)
}

/// The nodes on which at least one of the set's drives is up, sorted by index.
pub(super) fn live_nodes_of(set: &Set) -> Vec<NodeIndex> {
    let membership = set.drives.members.now();
    let up =
        membership.slots.iter().enumerate().filter(|(slot, _)| !set.drives.health.is_down(*slot));
    let mut nodes: Vec<NodeIndex> = up.map(|(_, slot)| slot.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

fn due_before(sets: &Sets) -> u64 {
    sets.now_micros().saturating_sub(DUE_MICROS)
}

/// Whether it is this node's turn among the nodes that [`live_nodes_of`] returns. A turn ends early
/// enough for its last delivery to be claimed before the next node begins.
fn is_own_turn(set: &Set) -> bool {
    let drives = &set.drives;
    let nodes = live_nodes_of(set);
    let is_owner_at = |micros: u64| {
        let turn = (micros / TURN_MICROS) as usize + set.index().get();
        turn.checked_rem(nodes.len()).is_some_and(|at| Some(nodes[at]) == drives.local)
    };
    let now = drives.clock.wall_micros();
    drives.is_active() && is_owner_at(now) && is_owner_at(now + CLAIMED_MICROS)
}
