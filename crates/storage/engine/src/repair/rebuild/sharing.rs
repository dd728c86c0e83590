//! How all nodes of a set share the first two passes of a rebuild.
//!
//! The node with the new drives, the *owner*, stores a *plan*, which divides the keys into ranges.
//! The plan and the state of each range are documents in the set (see `plan`). The other nodes take
//! the ranges, restore them and store their positions. The owner takes ranges only while no other
//! node does, because working on a range adds reads to the owner's network link, which already
//! receives every restored shard.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use holdfast_drive_api::{Gap, Standing};
use holdfast_engine_api::StoreError;
use holdfast_types::{DriveId, NodeIndex, error::limit_message};
use tokio::time::Instant;

use crate::{
    set::{Set, membership::Membership},
    task::{self, TaskGroup},
};

use super::{
    Rebuild, Rebuilds,
    plan::{RangeTally, RangeTask, RebuildPass, RebuildPlan, node_count},
    scan::RangeScan,
};

/// Ranges that a node works on at once, so that it keeps restoring while it takes the next one.
const RANGES_AT_ONCE: usize = 2;

/// How often a node reads the documents.
const POLL_EVERY: Duration = Duration::from_millis(500);

/// The wait after another node has taken a range first.
const TAKEN_WAIT: Duration = Duration::from_millis(50);

/// How often a worker stores its position. A restart repeats about this much work.
const SAVE_EVERY: Duration = Duration::from_secs(2);

/// The owner takes ranges after no other node has worked for this long.
const OWNER_WAIT: Duration = Duration::from_secs(5);

/// A range is taken over if its document has not changed for this long.
const STALL_TIME: Duration = Duration::from_secs(15);

/// If no document changes for this long, the owner assumes that the documents cannot be written,
/// and continues alone.
const GIVE_UP_TIME: Duration = Duration::from_secs(45);

/// An owner continues alone after this many plans. Two owners that cannot reach each other would
/// replace each other's plans forever.
const PLANS_MAX: u32 = 5;

/// Whether the nodes of a set can share a rebuild now.
pub(super) fn can_share(set: &Set) -> bool {
    let drives = &set.drives;
    let counts = |slot: &usize| !drives.health.is_down(*slot) && !drives.slot(*slot).rebuilding;
    let counting = (0..usize::from(drives.n())).filter(counts).count();
    counting >= usize::from(drives.quorum.write())
}

/// One node's view of the ranges of a plan, and its work on them.
pub(super) struct RangeWorker {
    all: Arc<Rebuilds>,
    set: Set,
    node: NodeIndex,
    plan: RebuildPlan,
    /// Each range as it was last read, and when a change of it was last seen.
    tasks: Vec<(RangeTask, Instant)>,
    running: TaskGroup<u32>,
    started: BTreeSet<u32>,
    /// The ranges on which this node has stopped working since the last read.
    finished: BTreeSet<u32>,
    /// When another node was last seen at work.
    helped_at: Instant,
}

impl RangeWorker {
    fn new(all: Arc<Rebuilds>, set: &Set, node: NodeIndex, plan: RebuildPlan) -> Self {
        let now = task::after(Duration::ZERO);
        let tasks = plan.tasks(&[]).into_iter().map(|task| (task, now)).collect();
        Self {
            all,
            set: set.clone(),
            node,
            plan,
            tasks,
            running: TaskGroup::default(),
            started: BTreeSet::new(),
            finished: BTreeSet::new(),
            helped_at: now,
        }
    }

    /// Works for the owner of the stored plan, until the plan is finished or replaced.
    pub(super) async fn assist(
        all: Arc<Rebuilds>,
        set: &Set,
        node: NodeIndex,
    ) -> Result<(), StoreError> {
        let Some(plan) = RebuildPlan::read(set).await? else { return Ok(()) };
        let mut worker = Self::new(all, set, node, plan);
        while !worker.started.is_empty() || worker.plan.ready_slots(set).is_some() {
            match worker.refresh().await {
                Ok(true) if worker.pass() < RebuildPass::Proof => worker.take_ranges(),
                Ok(_) => break,
                Err(error) if worker.started.is_empty() => return Err(error),
                Err(error) => tracing::debug!(%error, "cannot read the ranges of a rebuild"),
            }
            worker.wait().await;
        }
        Ok(())
    }

    /// Reads the documents. Returns false if the plan was replaced or removed.
    async fn refresh(&mut self) -> Result<bool, StoreError> {
        let (plan, stored) = tokio::join!(RebuildPlan::read(&self.set), RangeTask::list(&self.set));
        if plan?.is_none_or(|plan| plan.id != self.plan.id) {
            return Ok(false);
        }
        let now = task::after(Duration::ZERO);
        for (known, task) in self.tasks.iter_mut().zip(self.plan.tasks(&stored?)) {
            if known.0 == task {
                continue;
            }
            if !self.started.contains(&task.index) && !self.finished.contains(&task.index) {
                self.helped_at = now;
                if task.has_clients {
                    self.all.throttle.note_remote_clients();
                }
            }
            *known = (task, now);
        }
        self.finished.clear();
        Ok(true)
    }

    /// The first pass that some range has not finished.
    fn pass(&self) -> RebuildPass {
        self.tasks.iter().map(|(task, _)| task.pass()).min().unwrap_or(RebuildPass::Proof)
    }

    /// Starts on ranges that are free or stalled, in random order so that nodes rarely compete.
    fn take_ranges(&mut self) {
        let Some(slots) = self.plan.ready_slots(&self.set) else { return };
        if self.all.throttle.pause_and_limit().0 {
            return;
        }
        let pass = self.pass();
        let me = u32::from(self.node.0);
        let is_free = |(task, since): &&(RangeTask, Instant)| {
            task.pass() == pass
                && !self.started.contains(&task.index)
                && (task.worker.is_none_or(|node| node == me) || task::since(*since) > STALL_TIME)
        };
        let mut free: Vec<_> = self.tasks.iter().filter(is_free).map(|it| it.0.clone()).collect();
        free.sort_by_cached_key(|_| self.set.drives.random.next_u64());
        let ranges = self.plan.ranges();
        for task in free.into_iter().take(RANGES_AT_ONCE - self.started.len()) {
            let index = task.index;
            let range = ranges[index as usize].clone();
            let rebuild = Rebuild::new(self.all.clone(), &self.set, slots.clone(), Arc::default());
            self.started.insert(index);
            self.running.spawn(async move {
                let worked = Box::pin(work_on(Arc::new(rebuild), task, range, me)).await;
                if let Err(error) = worked {
                    tracing::debug!(%error, "a range of a rebuild is left for later");
                    // Pause, or a node that cannot restore anything would take and block one range
                    // after another.
                    tokio::time::sleep(SAVE_EVERY).await;
                }
                index
            });
        }
    }

    /// Waits until a range is finished, or the documents should be read again.
    async fn wait(&mut self) {
        let is_full = self.started.len() == RANGES_AT_ONCE;
        let mut finished = tokio::select! {
            biased;
            Some(finished) = self.running.next() => Some(finished),
            () = tokio::time::sleep(if is_full { SAVE_EVERY } else { POLL_EVERY }) => None,
        };
        while let Some(index) = finished {
            self.started.remove(&index);
            self.finished.insert(index);
            finished = self.running.try_next();
        }
    }

    /// The counters of all ranges.
    fn tally(&self) -> RangeTally {
        let pass = self.pass();
        let mut sum = RangeTally::default();
        for (task, _) in &self.tasks {
            let is_begun = task.pass() > pass || !task.position.is_empty();
            sum.add(RangeTally { seen: if is_begun { task.tally.seen } else { 0 }, ..task.tally });
        }
        sum
    }
}

/// Takes a range unless another node has taken it first, and works on it until its current pass is
/// finished.
async fn work_on(
    rebuild: Arc<Rebuild>,
    offered: RangeTask,
    range: Gap,
    me: u32,
) -> Result<(), StoreError> {
    let Rebuild { all, set, progress, .. } = &*rebuild;
    let revision = offered.revision + 1;
    let has_clients = all.throttle.has_local_clients();
    let mut task = RangeTask { worker: Some(me), revision, has_clients, ..offered.clone() };
    task.error.clear();
    let is_offered = |stored: Option<&RangeTask>| {
        stored.filter(|it| it.plan == offered.plan).is_none_or(|it| *it == offered)
    };
    if !offered.write(set, Some(&task), is_offered).await? {
        tokio::time::sleep(TAKEN_WAIT).await;
        return Ok(());
    }
    let seen = if task.position.is_empty() { 0 } else { task.tally.seen };
    progress.lock().tally = RangeTally { seen, ..task.tally };
    let first = range.first.clone().max(task.position.clone());
    let scan = RangeScan::new(rebuild.clone(), task.pass(), Gap { first, ..range });
    let mut running = TaskGroup::default();
    running.spread(&set.drives.runner, scan.clone().run());
    loop {
        let scanned = tokio::time::timeout(SAVE_EVERY, running.next()).await.ok().flatten();
        task.revision += 1;
        task.position = scan.position();
        task.tally = progress.lock().tally;
        task.has_clients = all.throttle.has_local_clients();
        // A paused node releases its range for the nodes that are not paused.
        task.worker.take_if(|_| scanned.is_some() || all.throttle.pause_and_limit().0);
        match &scanned {
            // Registers that have failed are left to the *proof*, the rebuild's last pass.
            Some(Ok(_)) => {
                task.pass += 1;
                task.position.clear();
            }
            Some(Err(error)) => task.error = limit_message(error.to_string()),
            None => {}
        }
        let is_mine = |stored: Option<&RangeTask>| {
            stored.is_some_and(|it| it.plan == task.plan && it.worker == Some(me))
        };
        match task.write(set, Some(&task), is_mine).await {
            Ok(false) => return Ok(()),
            saved if task.worker.is_none() => return scanned.transpose().and(saved).map(drop),
            Ok(true) => {}
            Err(error) => tracing::debug!(%error, "cannot store the position of a rebuild"),
        }
    }
}

/// The owner's side of a shared rebuild.
pub(super) struct PlanOwner<'a>(pub(super) &'a Rebuild);

impl PlanOwner<'_> {
    /// The stored plan if it includes all drives of this rebuild, and otherwise a new one.
    pub(super) async fn find_plan(&self) -> Result<RebuildPlan, StoreError> {
        if can_share(&self.0.set)
            && let Ok(Some(stored)) = RebuildPlan::read(&self.0.set).await
            && self.0.drives.iter().all(|drive| stored.includes(*drive))
        {
            return Ok(stored);
        }
        self.new_plan().await
    }

    /// Creates a plan that also includes the new drives of other nodes, so that a body is read only
    /// once to restore its shards on all of them.
    async fn new_plan(&self) -> Result<RebuildPlan, StoreError> {
        let slots = self.0.set.membership().rebuilding().collect();
        let mut drives: BTreeSet<DriveId> = self.0.drives.iter().copied().collect();
        for drive in Membership::standings(&self.0.set, slots).await {
            if drive.standing == Standing::Rebuilding {
                drives.insert(self.0.set.drives.slot(drive.slot).drive);
            }
        }
        RebuildPlan::create(&self.0.set, &Vec::from_iter(drives), &self.0.all.throttle).await
    }

    /// Shares the work of `plan`, or of a plan that replaces it, among all nodes, and waits for it.
    /// Returns false if the work cannot be shared.
    pub(super) async fn share(&self, mut plan: RebuildPlan) -> Result<bool, StoreError> {
        if plan.ranges().len() == 1 {
            return Ok(false);
        }
        let mut failed_since = None;
        let mut plans = 0;
        while plans < PLANS_MAX && can_share(&self.0.set) {
            let followed = Box::pin(self.store_and_follow(&plan)).await;
            self.0.check_drives().await?;
            plans += u32::from(followed.is_ok());
            match followed {
                Ok(PlanEnd::Finished) => return Ok(true),
                Ok(PlanEnd::Stuck) => break,
                Ok(PlanEnd::Replaced) => plan = self.find_plan().await?,
                Ok(PlanEnd::Outdated) => plan = self.new_plan().await?,
                Err(error) => {
                    tracing::debug!(%error, "cannot store the plan of a rebuild");
                    let since = *failed_since.get_or_insert(task::after(Duration::ZERO));
                    if task::since(since) > STALL_TIME {
                        break;
                    }
                    tokio::time::sleep(POLL_EVERY).await;
                }
            }
        }
        Ok(false)
    }

    async fn store_and_follow(&self, plan: &RebuildPlan) -> Result<PlanEnd, StoreError> {
        let stored = RebuildPlan::read(&self.0.set).await?;
        if stored.as_ref() != Some(plan) {
            plan.store(&self.0.set, stored.as_ref()).await?;
        }
        let node = self.0.set.drives.slot(self.0.slots[0]).node;
        Ok(self.follow(RangeWorker::new(self.0.all.clone(), &self.0.set, node, plan.clone())).await)
    }

    /// Reports the progress of all nodes, and takes ranges while no other node does.
    async fn follow(&self, mut worker: RangeWorker) -> PlanEnd {
        let mut is_first = true;
        let mut ready_at = task::after(Duration::ZERO);
        let mut paused_at = ready_at;
        loop {
            if self.0.check_drives().await.is_err() {
                return PlanEnd::Replaced;
            }
            match worker.refresh().await {
                Ok(true) => self.report(&worker, std::mem::take(&mut is_first)),
                Ok(false) => return PlanEnd::Replaced,
                Err(error) => tracing::debug!(%error, "cannot read the ranges of a rebuild"),
            }
            if worker.pass() == RebuildPass::Proof {
                return PlanEnd::Finished;
            }
            let now = task::after(Duration::ZERO);
            if self.0.all.throttle.pause_and_limit().0 {
                paused_at = now;
            }
            if worker.plan.ready_slots(&self.0.set).is_some() {
                ready_at = now;
            }
            // A new drive of another node has gone offline, or its rebuild has finished.
            if now - ready_at > STALL_TIME {
                return PlanEnd::Outdated;
            }
            let changed_at = worker.tasks.iter().map(|it| it.1).fold(paused_at, Instant::max);
            if now - changed_at > GIVE_UP_TIME {
                return PlanEnd::Stuck;
            }
            if node_count(&self.0.set) == 1 || now - worker.helped_at > OWNER_WAIT {
                worker.take_ranges();
            }
            worker.wait().await;
        }
    }

    fn report(&self, worker: &RangeWorker, is_first: bool) {
        {
            let mut progress = self.0.progress.lock();
            if is_first {
                let now = self.0.set.drives.clock.monotonic_micros();
                progress.start(&worker.plan, worker.tally(), now);
            }
            progress.begin_pass(worker.pass().min(RebuildPass::All));
            progress.tally = worker.tally();
        }
        let error = worker.tasks.iter().map(|(task, _)| &task.error).max();
        self.0.note(|view| view.error = error.cloned().unwrap_or_default());
        self.0.publish();
    }
}

/// Why an owner has stopped following a plan.
enum PlanEnd {
    /// All ranges are ready for the proof.
    Finished,
    /// Another plan was stored, or the owner's drives have changed.
    Replaced,
    /// The plan includes a drive that cannot be rebuilt now.
    Outdated,
    /// The documents cannot be written.
    Stuck,
}
