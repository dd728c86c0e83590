//! [`ChangeSweeper`]: sends this node's share of the records that their writers did not send.
//!
//! A *record* is a register of the feed with changes for one *target*, which is one queue of a
//! replication destination. A *sweep* starts a pass over the records of each target.
//!
//! A record's ID picks its owner among the set's live nodes. Ownership rotates in *turns*, so a
//! node that cannot reach a destination delays nothing for long. During a long transfer, the sender
//! stores a *claim* on the record, which keeps the next owner from sending it too. A node that
//! cannot reach the destination is *cut off*, and its turns pass to the next node.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::TryFutureExt as _;
use holdfast_engine_api::{StoreError, replication::ChangeQueue};
use holdfast_jobs::WorkerTask;
use holdfast_macros::dyn_async;
use holdfast_types::{NodeIndex, SetIndex};

use crate::{
    background::{REPLICATION_DELIVERY, worker_error},
    feed::{
        claims::{CLAIMED_MICROS, cut_off_node, read_claims},
        courier::DUE_MICROS,
        records::{RecordRange, oldest_of_each_target},
        sweeper::live_nodes_of,
    },
    set::{Set, actor::repairs::RepairJob, sets::Sets},
    task,
};

use super::{
    held::RecordHold,
    lane::{ChangeLane, ChangeLanes, ChangeRecord},
    undated::undate_future,
};

/// How long a record has one owner. All nodes must use the same length.
const TURN_MICROS: u64 = 15_000_000;

/// A record younger than this may still be being written. A pass sends such records only after a
/// *repair* (the job that compares a bucket with its destination) has announced that it queued
/// changes.
const WRITTEN_MICROS: u64 = 1_000_000;

/// A node that is cut off keeps its claim for this long, which outlasts the next sweep and probe.
const CUT_OFF_CLAIM: Duration = Duration::from_secs(10);

/// Without destinations, only one sweep in this many looks for the records of removed ones.
const IDLE_SWEEPS: u64 = 64;

pub(super) struct ChangeSweeper {
    lanes: Arc<ChangeLanes>,
    set: SetIndex,
    sweeps: u64,
    /// Set when this node substitutes for one that is cut off. That node's new writes are then sent
    /// only by sweeps, so the next call of `pass` sweeps even if no regular sweep is due.
    is_urgent: Arc<AtomicBool>,
    last_sweep: Result<(), StoreError>,
    /// For each target that has records, the task through which its passes report their outcomes.
    tasks: BTreeMap<String, Arc<WorkerTask>>,
}

impl ChangeSweeper {
    pub(super) fn new(lanes: Arc<ChangeLanes>, set: SetIndex) -> Self {
        Self {
            lanes,
            set,
            sweeps: 0,
            is_urgent: Arc::default(),
            last_sweep: Ok(()),
            tasks: BTreeMap::new(),
        }
    }

    /// Starts a task for each target that has records or claims, unless its task is still running.
    pub(super) async fn sweep(
        &mut self,
        sets: &Arc<Sets>,
        has_new_repair: bool,
    ) -> Result<(), StoreError> {
        let set = &sets.every()[self.set.get()];
        if set.drives.is_active()
            && set.drives.local.is_some_and(|node| live_nodes_of(set).contains(&node))
        {
            return self.start_passes(sets, set, has_new_repair).await;
        }
        self.tasks.clear();
        Ok(())
    }

    async fn start_passes(
        &mut self,
        sets: &Arc<Sets>,
        set: &Set,
        has_new_repair: bool,
    ) -> Result<(), StoreError> {
        let targets = oldest_of_each_target(set).await?;
        self.tasks.retain(|known, _| targets.iter().any(|oldest| oldest.target == *known));
        for oldest in targets {
            let Some(lane) = self.lanes.of(&oldest.target, sets.now_micros()) else { continue };
            if oldest.stored_micros < sets.now_micros().saturating_sub(WRITTEN_MICROS) {
                task::detach(report_if_cut_off(sets.clone(), lane.clone(), self.set));
            }
            let share = lane.share(self.set);
            share.has_new_repair.fetch_or(has_new_repair && !lane.has_outage(), Relaxed);
            let Ok(mut position) = share.position.try_lock_owned() else { continue };
            let is_urgent = self.is_urgent.clone();
            let pass = BacklogPass { sets: sets.clone(), set: set.clone(), lane, is_urgent };
            let new_task = || Arc::new(sets.seams.runner.add_task(REPLICATION_DELIVERY));
            let task = self.tasks.entry(oldest.target).or_insert_with(new_task).clone();
            task::detach(async move {
                loop {
                    let reads_young = share.has_new_repair.swap(false, Relaxed);
                    let sending = pass.run(&mut position, reads_young).map_err(worker_error);
                    let _ = task.run(Box::pin(sending)).await;
                    if !share.has_new_repair.load(Relaxed) {
                        break;
                    }
                }
            });
        }
        Ok(())
    }
}

#[dyn_async]
impl RepairJob for ChangeSweeper {
    fn name(&self) -> &'static str {
        REPLICATION_DELIVERY
    }

    async fn pass(&mut self, is_sweep: bool) -> Result<(), StoreError> {
        let Some(sets) = self.lanes.sets.upgrade() else { return Ok(()) };
        self.sweeps += u64::from(is_sweep);
        if (self.is_urgent.swap(false, Relaxed) || is_sweep)
            && (self.lanes.sink.has_destinations() || self.sweeps.is_multiple_of(IDLE_SWEEPS))
        {
            self.last_sweep = self.sweep(&sets, false).await;
        }
        self.last_sweep.clone()
    }
}

/// Probes the destination, and reports to the other nodes if this node is cut off. Only a claim can
/// carry that report. To get a claim stored, this holds a random record ID that no record has.
async fn report_if_cut_off(sets: Arc<Sets>, lane: Arc<ChangeLane>, set: SetIndex) {
    lane.reach.clone().probe(sets.clone()).await;
    if lane.reach.is_cut_off() {
        let _hold = lane.share(set).held.hold(&sets, sets.seams.random.next_u64());
        tokio::time::sleep(CUT_OFF_CLAIM).await;
    }
}

/// One pass over the records of a set and target, oldest first.
struct BacklogPass {
    sets: Arc<Sets>,
    set: Set,
    lane: Arc<ChangeLane>,
    is_urgent: Arc<AtomicBool>,
}

impl BacklogPass {
    /// Sends this node's due records. During an outage, a pass sends one record as a probe. The
    /// next pass continues after that record, because the record itself may be the reason why the
    /// destination seems to be down.
    async fn run(&self, position: &mut Bytes, reads_young: bool) -> Result<(), StoreError> {
        let Self { sets, set, lane, .. } = self;
        // Only one node moves the records that are dated in the future, because several nodes would
        // store duplicates.
        if live_nodes_of(set).first() == set.drives.local.as_ref() {
            Box::pin(undate_future(sets, set, &lane.target())).await?;
        }
        let now = sets.now_micros();
        lane.end_waits(now);
        // After a repair, the range ends slightly in the future, because the clock of the repair's
        // node may be a little ahead.
        let end =
            if reads_young { now + WRITTEN_MICROS } else { now.saturating_sub(WRITTEN_MICROS) };
        let all = RecordRange::of(&lane.target(), end);
        let (front, back) = all.split_at(std::mem::take(position));
        let mut ranges = vec![front, back];
        while let Some(range) = ranges.pop() {
            let (records, rest) = self.hold_page(range, reads_young).await?;
            ranges.extend(rest);
            for (record, hold) in records {
                if let Some(micros) = record.deleted_micros()
                    && lane.barrier.blocks(sets, micros).await
                {
                    continue;
                }
                let permits = record.permits(&lane.backlog_window).await;
                let name = record.stored.name.key().name;
                let delivery = lane.clone().deliver(sets.clone(), record, hold, permits);
                if !lane.has_outage() {
                    task::detach(delivery);
                    continue;
                }
                delivery.await;
                if lane.has_outage() {
                    *position = [&name[..], &[0]].concat().into();
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Holds (see `held`) this node's due records in the first page of a range. Returns them and
    /// the rest of the range.
    async fn hold_page(
        &self,
        range: RecordRange,
        reads_young: bool,
    ) -> Result<(Vec<(ChangeRecord, RecordHold)>, Option<RecordRange>), StoreError> {
        let Self { sets, set, lane, is_urgent } = self;
        // This node's holds (see `held`) and the stored claims end after their records are deleted.
        // Read them first, so that a delivered record cannot appear to be free.
        let held = lane.share(set.index()).held;
        let start = sets.now_micros();
        let mut busy = held.ids();
        let mut cut_off = Vec::new();
        for claim in read_claims(sets, set, &lane.target()).await? {
            match cut_off_node(&claim).filter(|_| lane.reach.is_steady()) {
                Some(node) => cut_off.push(node),
                None => busy.extend(claim),
            }
        }
        let is_short = lane.queue == ChangeQueue::Large || lane.has_outage();
        let limit = if is_short { 16 } else { 256 };
        let (records, rest) = match reads_young {
            // Resolving a record that is being written would disturb its writer.
            true => range.peek(set, limit).await?,
            false => range.records(set, limit).await?,
        };
        is_urgent.fetch_or(!cut_off.is_empty() && !records.is_empty(), Relaxed);
        let nodes = with_substitutes(&live_nodes_of(set), &cut_off);
        let claimed = sets.now_micros() + CLAIMED_MICROS;
        let mut taken = Vec::new();
        for record in records.into_iter().filter_map(|stored| lane.read(stored)) {
            let stored = record.stored.name.stored_micros;
            // A node takes no record in the last `CLAIMED_MICROS` of its turn, so that its claim is
            // stored before the next owner reads the claims. If a record was stored during that
            // time, the next owner may take it at once.
            let turn = [start.max(stored + CLAIMED_MICROS), claimed];
            if (record.is_repair() || stored + DUE_MICROS <= start)
                && turn.iter().all(|at| owner(&nodes, record.id, *at) == set.drives.local)
                && !busy.contains(&record.id)
                && !lane.retries.lock().contains_key(&record.id)
            {
                taken.extend(held.hold(sets, record.id).map(|hold| (record, hold)));
            }
        }
        Ok((taken, rest))
    }
}

/// Replaces each node that is cut off by the next one that is not. Other turns stay as they are.
fn with_substitutes(nodes: &[NodeIndex], cut_off: &[NodeIndex]) -> Vec<NodeIndex> {
    let substitute = |at: usize| nodes[at..].iter().chain(nodes).find(|it| !cut_off.contains(it));
    (0..nodes.len()).map(|at| *substitute(at).unwrap_or(&nodes[at])).collect()
}

/// The owner of a record at a time. The ID offsets the turns, so that records change owners at
/// different times and a backlog never pauses as a whole.
fn owner(nodes: &[NodeIndex], id: u64, micros: u64) -> Option<NodeIndex> {
    let turn = micros.wrapping_add(id) / TURN_MICROS;
    Some(nodes[turn.checked_rem(nodes.len() as u64)? as usize])
}
