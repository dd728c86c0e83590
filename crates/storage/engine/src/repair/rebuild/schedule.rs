//! [`RebuildCheck`]: decides which drives this node rebuilds in one set, and owns the tasks that do
//! it. A rebuild is retried until its drives count towards read quorums. Each task reports every
//! attempt to the worker runner.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::TryFutureExt as _;
use holdfast_drive_api::Standing;
use holdfast_engine_api::StoreError;
use holdfast_jobs::WorkerError;
use holdfast_macros::dyn_async;
use holdfast_types::{Backoff, DriveId, NodeIndex, SetIndex};
use parking_lot::Mutex;

use crate::{
    background::{REBUILD, worker_error},
    set::{
        Set,
        actor::repairs::RepairJob,
        membership::{DriveStanding, Membership, SetMembership},
    },
    task::{self, TaskGroup},
};

use super::{
    Rebuild, RebuildState, Rebuilds, rebuilding_slots,
    sharing::{self, RangeWorker},
};

/// The wait before an incomplete rebuild is retried. When corrupt key ranges are refilled, the wait
/// doubles with each retry, because a refill often has to wait for other drives to come back.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));

/// The start of a rebuild is delayed by at most this many runs of [`RebuildCheck`], because other
/// new drives of the node may be about to join the set.
const JOIN_PASSES_MAX: u32 = 5;

/// Starts the rebuild of this node's drives in one set, or helps with another node's rebuild. Each
/// `TaskGroup` below has at most one task, which is cancelled when the group is dropped.
pub(super) struct RebuildCheck {
    rebuilds: Weak<Rebuilds>,
    node: NodeIndex,
    set: SetIndex,
    waited_passes: u32,
    /// The rebuild of this node's own drives.
    rebuilding: TaskGroup<()>,
    /// This node's help with the rebuild of another node.
    assisting: TaskGroup<()>,
    /// The refill of each drive's corrupt key ranges.
    filling: BTreeMap<DriveId, TaskGroup<()>>,
}

#[dyn_async]
impl RepairJob for RebuildCheck {
    fn name(&self) -> &'static str {
        REBUILD
    }

    async fn pass(&mut self, is_sweep: bool) -> Result<(), StoreError> {
        let Some(rebuilds) = self.rebuilds.upgrade() else { return Ok(()) };
        let set = &rebuilds.membership.sets.every()[self.set.get()];
        rebuilds.throttle.note_local_clients();
        rebuilds.forget_gone(set);
        if !set.drives.is_active() {
            return Ok(());
        }
        let slots = set.drives.members.now().of_node(self.node);
        let standings = Membership::standings(set, slots.clone()).await;
        // An idle node would otherwise learn of a new drive only much later.
        if let Some(epoch) = standings.iter().map(|drive| drive.epoch).max() {
            set.drives.refresh(epoch).await;
        }
        self.rebuilding.try_next();
        self.assisting.try_next();
        self.filling.retain(|_, task| task.try_next().is_none() && !task.is_empty());
        let mut outcome = Ok(());
        for drive in &standings {
            outcome = outcome.and(self.maintain_counting_drive(&rebuilds, set, drive).await);
        }
        let count = |wanted| standings.iter().filter(|it| it.standing == wanted).count();
        let rebuilding = count(Standing::Rebuilding);
        if rebuilding == 0 {
            self.waited_passes = 0;
            if slots.iter().any(|slot| !set.drives.slot(*slot).rebuilding) {
                self.assist(&rebuilds, set);
            }
            if is_sweep {
                SetMembership(set).learn_unissued().await;
            }
            return outcome;
        }
        self.assisting = TaskGroup::default();
        self.waited_passes = self.waited_passes.saturating_add(1);
        let has_all = rebuilding + count(Standing::Counting) == slots.len();
        if (has_all || self.waited_passes > JOIN_PASSES_MAX) && self.rebuilding.is_empty() {
            self.rebuilding.spawn(rebuild_drives(self.rebuilds.clone(), set.clone(), self.node));
        }
        outcome
    }
}

impl RebuildCheck {
    pub(super) fn new(rebuilds: Weak<Rebuilds>, node: NodeIndex, set: SetIndex) -> Self {
        Self {
            rebuilds,
            node,
            set,
            waited_passes: 0,
            rebuilding: TaskGroup::default(),
            assisting: TaskGroup::default(),
            filling: BTreeMap::new(),
        }
    }

    /// For a counting drive, starts to refill its corrupt key ranges, or updates the membership if
    /// a crash interrupted the end of its rebuild.
    async fn maintain_counting_drive(
        &mut self,
        rebuilds: &Rebuilds,
        set: &Set,
        drive: &DriveStanding,
    ) -> Result<(), StoreError> {
        let DriveStanding { slot, standing, unfilled, .. } = *drive;
        let member = set.drives.slot(slot);
        if standing != Standing::Counting {
            return Ok(());
        }
        if member.rebuilding {
            // Recording the finished rebuild raises the set epoch. While the node's other drives
            // are being rebuilt, a new epoch would invalidate the last pass of their rebuild.
            if self.rebuilding.is_empty() {
                rebuilds.finish_view(member.drive);
                let drive = member.drive;
                rebuilds.membership.note_rebuilt(set, drive).await.inspect_err(|error| {
                    tracing::warn!(%drive, %error, "cannot record a finished rebuild");
                })?;
            }
        } else if !self.filling.contains_key(&member.drive) {
            if unfilled > 0 && set.drives.n() > 1 {
                rebuilds.begin(set, slot);
                let filling = fill_drive(self.rebuilds.clone(), set.clone(), slot);
                self.filling.entry(member.drive).or_default().spawn(filling);
            } else {
                // Finish the drive's status here too, because the refill task may have
                // panicked just after its last step.
                rebuilds.finish_view(member.drive);
            }
        }
        Ok(())
    }

    fn assist(&mut self, rebuilds: &Arc<Rebuilds>, set: &Set) {
        if !self.assisting.is_empty()
            || set.drives.members.now().set.rebuilding().next().is_none()
            || !sharing::can_share(set)
        {
            return;
        }
        let rebuilds = rebuilds.clone();
        let set = set.clone();
        let node = self.node;
        self.assisting.spawn(async move {
            let helping = RangeWorker::assist(rebuilds, &set, node).map_err(worker_error);
            let _ = set.drives.runner.add_task(REBUILD).run(Box::pin(helping)).await;
        });
    }
}

/// Works until the node has no drive in the set that can be rebuilt.
async fn rebuild_drives(rebuilds: Weak<Rebuilds>, set: Set, node: NodeIndex) {
    let attempts = set.drives.runner.add_task(REBUILD);
    let mut state = RebuildState::default();
    while let Some(all) = rebuilds.upgrade() {
        let slots = rebuilding_slots(&set, node).await;
        if slots.is_empty() || !set.drives.is_active() {
            return;
        }
        let rebuild = Rebuild::of_drives(all, &set, slots, &mut state);
        let was_restored = state.is_restored;
        let begun = task::after(Duration::ZERO);
        let Err(error) = attempts.run(Box::pin(rebuild.rebuild(&mut state))).await else {
            continue;
        };
        if let WorkerError::Panicked(_) = error {
            state = RebuildState::default();
        }
        rebuild.note(|view| view.error = error.to_string());
        drop(rebuild);
        // After a failed proof, wait about as long as it took, to leave the drives to other work.
        let took = if was_restored { task::since(begun) } else { Duration::ZERO };
        tokio::time::sleep(took.clamp(BACKOFF.first, BACKOFF.max)).await;
    }
}

/// Works until the drive's corrupt key ranges are repaired, the drive is replaced, or its pool is
/// retired.
async fn fill_drive(rebuilds: Weak<Rebuilds>, set: Set, slot: usize) {
    let attempts = set.drives.runner.add_task(REBUILD);
    let drive = set.drives.slot(slot).drive;
    tracing::info!(set = %set.index(), %drive, "restoring corrupt key ranges");
    let progress = Arc::new(Mutex::default());
    let mut failures = 0;
    while let Some(all) = rebuilds.upgrade() {
        if set.drives.slot(slot).drive != drive || !set.drives.is_active() {
            return;
        }
        let rebuild = Rebuild::new(all, &set, vec![slot], progress.clone()).shown();
        let mut ranges_left = 0;
        match attempts.run(Box::pin(rebuild.fill().map_ok(|left| ranges_left = left))).await {
            Ok(()) if ranges_left == 0 => return,
            // More corruption was found meanwhile.
            Ok(()) => {}
            Err(error) => rebuild.note(|view| view.error = error.to_string()),
        }
        drop(rebuild);
        failures += 1;
        tokio::time::sleep(BACKOFF.pause(failures)).await;
    }
}
