//! Rebuilds new drives (`docs/internals/protocol/healing.md`, "Rebuilding").
//!
//! A node's new drives in one set are rebuilt together, in three passes over the indexes
//! (`RebuildPass`). The last pass is the *proof*. The drives count towards read quorums once the
//! proof has found nothing missing under one set epoch (INV-MEMBER-2).
//!
//! | module | holds |
//! |---|---|
//! | this one | the order of the passes, and the proof |
//! | `schedule` | which drives are rebuilt, and the retries |
//! | `plan` | the key ranges and their stored positions |
//! | `sharing` | how all nodes work on those ranges |
//! | `scan`, `key_repair` | one pass over one range, and the repair of one register |
//! | `rebuild_progress` | counters and the time to completion |
//! | `fill` | a rebuild of only the corrupt key ranges of a counting drive |
//! | `old_copy` | whether the set needs the files of a replaced drive |

mod fill;
#[cfg(test)]
mod in_tests;
mod key_repair;
mod old_copy;
pub(crate) mod plan;
mod rebuild_progress;
mod scan;
mod schedule;
mod sharing;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_drive_api::{DriveReply, DriveRequest, Gap, MemberRequest, Standing};
use holdfast_engine_api::StoreError;
use holdfast_jobs::WorkerError;
use holdfast_types::{DriveId, NodeIndex, RegisterKey, SetEpoch, view::RebuildView};
use parking_lot::Mutex;

use crate::{
    background::worker_error,
    drives::{describe, messages::outdated},
    multipart::Uploads,
    set::{Set, membership::Membership},
    task::TaskGroup,
};

use self::{
    plan::{RangeTally, RebuildPass, RebuildPlan},
    rebuild_progress::RebuildProgress,
    scan::{RangeScan, ScanFailures},
    schedule::RebuildCheck,
    sharing::PlanOwner,
};

use super::{quarantine::Quarantine, stamps::StampCache, throttle::Throttle};

/// `Knobs::rebuilt_at_once` divided by this is the number of ranges that a node scans at once. That
/// gives one scan for each core, but at least 2 and at most 64.
const REGISTERS_PER_SCAN: usize = 8;

/// The rebuilds of a node's drives, and the operator's control of their speed.
pub struct Rebuilds {
    membership: Arc<Membership>,
    uploads: Arc<Uploads>,
    quarantine: Arc<Quarantine>,
    throttle: Arc<Throttle>,
    views: Mutex<BTreeMap<DriveId, RebuildView>>,
}

/// A rebuild of some drives of one set, or this node's part of it.
struct Rebuild {
    all: Arc<Rebuilds>,
    set: Set,
    slots: Vec<usize>,
    /// The drives that were in those slots at the start.
    drives: Vec<DriveId>,
    stamps: StampCache,
    progress: Arc<Mutex<RebuildProgress>>,
    /// Whether this progress is published in the drives' views. False for the work on a shared
    /// range, which is only a part of the rebuild.
    is_shown: bool,
}

/// What a rebuild has finished, so that a retry does not repeat it.
#[derive(Default)]
struct RebuildState {
    drives: Vec<DriveId>,
    progress: Arc<Mutex<RebuildProgress>>,
    plan: Option<RebuildPlan>,
    /// Whether only the proof is left.
    is_restored: bool,
    /// The epoch of the last proof, and the registers that failed in it. All others are proven.
    unproven: Option<(SetEpoch, Vec<Bytes>)>,
}

impl Rebuilds {
    pub(crate) fn new(
        membership: &Arc<Membership>,
        uploads: &Arc<Uploads>,
        quarantine: &Arc<Quarantine>,
        throttle: &Arc<Throttle>,
    ) -> Self {
        Self {
            membership: membership.clone(),
            uploads: uploads.clone(),
            quarantine: quarantine.clone(),
            throttle: throttle.clone(),
            views: Mutex::default(),
        }
    }

    /// Schedules a regular check of the drives of `node` with the actor of each set. The checks run
    /// until the engine is dropped.
    pub(crate) fn start(self: &Arc<Self>, node: NodeIndex) {
        let rebuilds = Arc::downgrade(self);
        self.membership.sets.start_in_every_set(move |set| {
            set.schedule_repair(Box::new(RebuildCheck::new(rebuilds.clone(), node, set.index())));
        });
    }

    /// The progress of the latest rebuild of each of this node's drives, including rebuilds that
    /// have finished since the node was started.
    #[must_use]
    pub fn views(&self) -> Vec<RebuildView> {
        self.views.lock().values().cloned().collect()
    }

    /// Pauses or resumes all repair work of this node.
    pub fn pause(&self, paused: bool) {
        self.throttle.pause(paused);
    }

    /// Limits the bytes per second that this node restores. 0 removes the limit.
    pub fn limit(&self, bytes_per_second: u64) {
        self.throttle.limit(bytes_per_second);
    }

    /// Whether repair work is paused, and its limit in bytes per second.
    #[must_use]
    pub fn pause_and_limit(&self) -> (bool, u64) {
        self.throttle.pause_and_limit()
    }

    /// Creates the `RebuildView` that shows operators the progress of the drive in `slot`. Returns
    /// false if the drive already has an unfinished view.
    fn begin(&self, set: &Set, slot: usize) -> bool {
        let member = set.drives.slot(slot);
        let mut views = self.views.lock();
        if views.get(&member.drive).is_some_and(|view| view.phase != "done") {
            return false;
        }
        let view = RebuildView {
            set: set.index().0.into(),
            drive: member.drive.to_string(),
            node: set.drives.node_of(slot).name().to_owned(),
            path: member.path.to_string(),
            phase: "starting".to_owned(),
            ..RebuildView::default()
        };
        views.insert(member.drive, view);
        true
    }

    fn finish_view(&self, drive: DriveId) {
        let mut views = self.views.lock();
        let Some(view) = views.get_mut(&drive) else { return };
        "done".clone_into(&mut view.phase);
        view.seconds_left = Some(0);
        view.error.clear();
    }

    /// Removes the unfinished views of drives that were replaced or whose pool is retired.
    fn forget_gone(&self, set: &Set) {
        let members = set.drives.members.now();
        self.views.lock().retain(|drive, view| {
            view.set != u32::from(set.index().0)
                || view.phase == "done"
                || (set.drives.is_active() && members.set.slot_of(*drive).is_some())
        });
    }
}

/// The slots of the drives of `node` that report that they are being rebuilt.
async fn rebuilding_slots(set: &Set, node: NodeIndex) -> Vec<usize> {
    let standings = Membership::standings(set, set.drives.members.now().of_node(node)).await;
    let rebuilding = standings.iter().filter(|drive| drive.standing == Standing::Rebuilding);
    rebuilding.map(|drive| drive.slot).collect()
}

impl Rebuild {
    fn new(
        all: Arc<Rebuilds>,
        set: &Set,
        slots: Vec<usize>,
        progress: Arc<Mutex<RebuildProgress>>,
    ) -> Self {
        let drives = slots.iter().map(|slot| set.drives.slot(*slot).drive).collect();
        let stamps = StampCache::default();
        Self { all, set: set.for_repair(), slots, drives, stamps, progress, is_shown: false }
    }

    fn shown(self) -> Arc<Self> {
        Arc::new(Self { is_shown: true, ..self })
    }

    /// Creates the rebuild of a node's own drives. The rebuild continues from `state` if `state`
    /// was recorded for the same drives. Otherwise `state` is reset.
    fn of_drives(
        all: Arc<Rebuilds>,
        set: &Set,
        slots: Vec<usize>,
        state: &mut RebuildState,
    ) -> Arc<Self> {
        let rebuild = Self::new(all, set, slots, Arc::default());
        if state.drives != rebuild.drives {
            *state = RebuildState { drives: rebuild.drives.clone(), ..RebuildState::default() };
        }
        for (slot, drive) in rebuild.slots.iter().zip(&rebuild.drives) {
            if rebuild.all.begin(set, *slot) {
                tracing::info!(set = %set.index(), %drive, "rebuilding a drive");
            }
        }
        Self { progress: state.progress.clone(), ..rebuild }.shown()
    }

    fn note(&self, change: impl Fn(&mut RebuildView)) {
        let mut views = self.all.views.lock();
        let own = views.iter_mut().filter(|it| self.drives.contains(it.0) && it.1.phase != "done");
        own.for_each(|it| change(it.1));
    }

    fn publish(&self) {
        if self.is_shown {
            let now = self.set.drives.clock.monotonic_micros();
            let progress = self.progress.lock();
            self.note(|view| progress.show(view, now));
        }
    }

    /// Fails unless this rebuild covers exactly the drives that the node has to rebuild.
    async fn check_drives(&self) -> Result<(), StoreError> {
        let slots = rebuilding_slots(&self.set, self.set.drives.slot(self.slots[0]).node).await;
        let drives = slots.into_iter().map(|slot| self.set.drives.slot(slot).drive);
        if self.set.drives.is_active() && drives.eq(self.drives.iter().copied()) {
            return Ok(());
        }
        Err(StoreError::SetChanged { current: self.set.drives.members.epoch() })
    }

    /// Runs the passes that `state` does not show as finished. On success, the drives count.
    async fn rebuild(self: &Arc<Self>, state: &mut RebuildState) -> Result<(), WorkerError> {
        if !state.is_restored {
            self.note(|view| view.error.clear());
            self.restore(state).await.map_err(worker_error)?;
            state.is_restored = true;
        }
        let ranges = state.plan.iter().flat_map(RebuildPlan::ranges).collect();
        let (epoch, failures) =
            self.prove(ranges, &mut state.unproven).await.map_err(worker_error)?;
        // Finish the rebuild of the complete drives, even if other drives still lack entries.
        self.conclude(epoch, &failures.slots).await.map_err(worker_error)?;
        failures.check()
    }

    /// Runs the passes before the proof, shared among all nodes if possible.
    async fn restore(self: &Arc<Self>, state: &mut RebuildState) -> Result<(), StoreError> {
        let owner = PlanOwner(self);
        let plan = owner.find_plan().await?;
        state.plan = Some(plan.clone());
        if owner.share(plan.clone()).await? {
            return Ok(());
        }
        let now = self.set.drives.clock.monotonic_micros();
        {
            let mut progress = self.progress.lock();
            let tally = RangeTally { work: 0, ..progress.tally };
            progress.start(&plan, tally, now);
        }
        for pass in [RebuildPass::Urgent, RebuildPass::All] {
            self.progress.lock().begin_pass(pass);
            self.scan(pass, plan.ranges()).await?;
        }
        Ok(())
    }

    /// Runs the proof over `ranges`. Returns the set epoch under which it ran, and the registers
    /// that are still missing (INV-MEMBER-2). A retry under the same epoch checks only the
    /// `unproven` registers.
    async fn prove(
        self: &Arc<Self>,
        mut ranges: Vec<Gap>,
        unproven: &mut Option<(SetEpoch, Vec<Bytes>)>,
    ) -> Result<(SetEpoch, ScanFailures), StoreError> {
        let epoch = self.set.drives.members.epoch();
        if let Some((_, registers)) = unproven.take().filter(|(begun, _)| *begun == epoch) {
            let only = |first: Bytes| Gap { end: Some([&first[..], &[0]].concat().into()), first };
            ranges = registers.into_iter().map(only).collect();
        } else {
            self.progress.lock().begin_pass(RebuildPass::Proof);
        }
        let failures = self.scan(RebuildPass::Proof, ranges).await?;
        let ScanFailures { count, registers, .. } = &failures;
        *unproven = (*count > 0 && *count == registers.len()).then(|| (epoch, registers.clone()));
        Ok((epoch, failures))
    }

    /// Runs one pass over `ranges` on this node alone, several ranges at once. A failed range does
    /// not stop the others.
    async fn scan(
        self: &Arc<Self>,
        pass: RebuildPass,
        ranges: Vec<Gap>,
    ) -> Result<ScanFailures, StoreError> {
        let at_once = self.set.drives.knobs.rebuilt_at_once.div_ceil(REGISTERS_PER_SCAN);
        let mut scans = ranges.into_iter().map(|range| RangeScan::new(self.clone(), pass, range));
        let runner = &self.set.drives.runner;
        let mut running = TaskGroup::default();
        scans.by_ref().take(at_once).for_each(|scan| running.spread(runner, scan.run()));
        let mut failures = ScanFailures::default();
        let mut outcome = Ok(());
        self.publish();
        while let Some(scanned) = running.next().await {
            let (failed, shown) = scanned.unwrap_or_else(|error| (Default::default(), Err(error)));
            failures.add(failed);
            outcome = outcome.and(shown);
            scans.by_ref().take(1).for_each(|scan| running.spread(runner, scan.run()));
        }
        self.publish();
        outcome.map(|()| failures)
    }

    /// Makes the drives count, except those in the `unproven` slots. All proven drives are notified
    /// before the membership is changed, because the change raises the epoch and so invalidates the
    /// proof.
    async fn conclude(
        &self,
        epoch: SetEpoch,
        unproven: &BTreeSet<usize>,
    ) -> Result<(), StoreError> {
        let mut outcome = Ok(());
        let mut counting = Vec::new();
        for (slot, drive) in
            self.slots.iter().zip(&self.drives).filter(|it| !unproven.contains(it.0))
        {
            let asked = self.ask(*slot, MemberRequest::Rebuilt(epoch)).await;
            outcome = outcome.and(asked.map(|_| counting.push(*drive)));
        }
        for drive in &counting {
            self.all.finish_view(*drive);
            if let Some(view) = self.all.views.lock().get(drive) {
                tracing::info!(
                    set = view.set,
                    drive = view.drive,
                    versions = view.versions,
                    whole = view.whole,
                    short = view.short_count,
                    bytes = view.bytes,
                    seconds = view.seconds,
                    "a drive is rebuilt"
                );
            }
        }
        for drive in counting {
            self.all.membership.note_rebuilt(&self.set, drive).await?;
        }
        if unproven.is_empty()
            && let Err(error) = RebuildPlan::remove_finished(&self.set).await
        {
            tracing::debug!(%error, "the next rebuild replaces the documents of this one");
        }
        outcome
    }

    /// Sends a request to one of the drives that are being rebuilt.
    async fn ask(&self, slot: usize, request: MemberRequest) -> Result<DriveReply, StoreError> {
        let drives = &self.set.drives;
        let asked = vec![(slot, DriveRequest::Member(request))];
        let silent = || drives.below_quorum(1, 0, &[(slot, "no response".to_owned())]);
        let (slot, result) = drives.ask_slots(asked).await.into_iter().next().ok_or_else(silent)?;
        if let Some(current) = outdated(&result) {
            drives.refresh(current).await;
            return Err(StoreError::SetChanged { current });
        }
        result.map_err(|error| drives.below_quorum(1, 0, &[(slot, describe(&error))]))
    }
}

/// The name of a register in messages for operators.
pub(super) fn display_name(key: &RegisterKey) -> String {
    match key.upload_parts() {
        Ok((name, _, Some(part))) => {
            format!("{}, part {part} of an upload", String::from_utf8_lossy(&name))
        }
        Ok((name, _, None)) => format!("{}, an upload", String::from_utf8_lossy(&name)),
        Err(_) => String::from_utf8_lossy(&key.name).into_owned(),
    }
}
