//! Re-encodes the versions that were stored with fewer data shards while drives were offline
//! (`docs/internals/protocol/healing.md`, "Re-encoding").
//!
//! Each drive keeps a count of these *narrow* versions, so a node that has nothing to re-encode
//! only has to read the counts of its own drives. In a *round*, a node goes over its share of a
//! set's narrow versions once. A version is in the share of the node that has the drive for its
//! first shard.
//!
//! | module | holds |
//! |---|---|
//! | this one | when a node works on a set, and what it reports |
//! | `shortcut` | re-encoding a version instead of healing it |
//! | `version` | replacing the bytes of one version |

mod shortcut;
mod version;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingItem, PendingKind};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{Backoff, BucketId, DriveState, NodeIndex, SetIndex, view::ReencodingView};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    background::{isolate, keep_worst},
    bucket::backup,
    drives::spread::{self, ItemConcurrency},
    multipart::Uploads,
    set::{
        Set,
        actor::repairs::RepairJob,
        headroom::{Headroom, ReservedSpace},
        key_locks::KeyLocks,
        space::SetSpace,
    },
    task,
};

pub(super) use self::shortcut::ReencodeShortcut;
use self::version::NarrowVersion;

use super::throttle::Throttle;

/// The number of versions in one page. The set's health and free space are checked before each
/// page.
const PAGE: u32 = 128;

/// Versions that a node works on at once: few enough that clients hardly notice.
const VERSIONS_AT_ONCE: usize = 16;

/// The number of large bodies that a node re-encodes at once. Each takes several stripes of memory.
const LARGE_BODIES_AT_ONCE: usize = 4;

/// A round starts only after all drives have been online for this many runs of [`ReencodeJob`].
/// This keeps rounds from starting between the steps of a quick rolling restart.
const HEALTHY_PASSES_MIN: u32 = 3;

/// The pause after a round that achieved nothing doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// The longest such pause while space is lacking, because clients may be waiting for the space that
/// re-encoding frees.
const NO_SPACE_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// From the second such round in a row, the pause is at least this many times as long as the round,
/// even if that exceeds [`BACKOFF_MAX`].
const BACKOFF_ROUND_FACTOR: u32 = 10;

const WORKER: &str = "re-encoding";

/// The re-encoding of one node.
pub(crate) struct Reencoder {
    uploads: Arc<Uploads>,
    throttle: Arc<Throttle>,
    versions: Semaphore,
    large_bodies: Semaphore,
    /// Keeps the healer and a round of this node from re-encoding the same version twice.
    keys: KeyLocks,
    headroom: Headroom,
    views: Mutex<BTreeMap<SetIndex, ReencodingView>>,
    /// The cached answer to whether a backup is in progress, and the time at which it expires.
    backup: Mutex<Option<(bool, Instant)>>,
}

/// What the drives of this node have counted in a set.
#[derive(Clone, Copy, Default)]
struct NarrowCount {
    /// The drive with the most narrow versions.
    slot: usize,
    versions: u64,
    repairs: u64,
}

impl Reencoder {
    pub(crate) fn new(uploads: Arc<Uploads>, throttle: Arc<Throttle>) -> Self {
        Self {
            uploads,
            throttle,
            versions: Semaphore::new(VERSIONS_AT_ONCE),
            large_bodies: Semaphore::new(LARGE_BODIES_AT_ONCE),
            keys: KeyLocks::default(),
            headroom: Headroom::new(WORKER),
            views: Mutex::default(),
            backup: Mutex::default(),
        }
    }

    /// Starts a job in every set, including those that are added later.
    pub(crate) fn start(self: &Arc<Self>, node: NodeIndex) {
        let reencoder = Arc::downgrade(self);
        self.uploads.sets.start_in_every_set(move |set| {
            set.schedule_repair(Box::new(ReencodeJob {
                reencoder: reencoder.clone(),
                node,
                set: set.index(),
                healthy_passes: 0,
                last: NarrowCount::default(),
                backoff: None,
                no_space_until: None,
                last_round: Ok(()),
            }));
        });
    }

    /// The state of each set in which this node has drives.
    pub(crate) fn views(&self) -> Vec<ReencodingView> {
        self.views.lock().values().cloned().collect()
    }

    fn report(&self, set: &Set, edit: impl FnOnce(&mut ReencodingView)) {
        let empty = || ReencodingView { set: set.index().0.into(), ..ReencodingView::default() };
        edit(self.views.lock().entry(set.index()).or_insert_with(empty));
    }

    /// Reads and reports the counters of the node's drives. `None` if there is no known work.
    async fn count(&self, set: &Set, node: NodeIndex) -> Option<NarrowCount> {
        let slots = set.drives.members.now().of_node(node);
        if slots.is_empty() || !set.drives.is_active() {
            self.views.lock().remove(&set.index());
            return None;
        }
        let drives = SetSpace::of_slots(set, slots).await.0;
        let complete = drives.iter().filter(|(_, facts)| facts.state != DriveState::Rebuilding);
        let counted = complete.filter_map(|(slot, facts)| Some((*slot, facts.device.footprint?)));
        let most = counted.max_by_key(|(_, footprint)| footprint.narrow_versions);
        self.report(set, |view| {
            view.pending_versions = most.map(|(_, footprint)| footprint.narrow_versions);
            view.pending_bytes = most.map(|(_, footprint)| footprint.narrow_bytes);
            if view.pending_versions == Some(0) {
                view.obstacle.clear();
                view.lacks_space = false;
            }
        });
        let (slot, footprint) = most.filter(|(_, footprint)| footprint.narrow_versions > 0)?;
        let repairs = drives.iter().map(|(_, facts)| facts.repairs).sum();
        Some(NarrowCount { slot, versions: footprint.narrow_versions, repairs })
    }

    /// The reason why nothing can be re-encoded in a set now, if there is one.
    fn obstacle(&self, set: &Set) -> Option<&'static str> {
        if set.drives.health.down_count() > 0 {
            return Some("drives are offline; `adminctl drive list` shows them");
        }
        if set.drives.members.now().set.rebuilding().next().is_some() {
            return Some("a drive is being rebuilt");
        }
        if self.backup.lock().is_some_and(|(is_backing_up, _)| is_backing_up) {
            return Some(backup::OBSTACLE);
        }
        self.throttle.pause_and_limit().0.then_some("healing is paused; run `adminctl heal resume`")
    }

    /// Whether a backup is in progress, as of at most [`backup::CHECK_EVERY`] ago.
    async fn is_backing_up(&self) -> Result<bool, StoreError> {
        let known = self.backup.lock().filter(|(_, expiry)| !task::until(*expiry).is_zero());
        if let Some((is_backing_up, _)) = known {
            return Ok(is_backing_up);
        }
        let expiry = task::after(backup::CHECK_EVERY);
        let is_backing_up = backup::is_in_progress(&self.uploads.buckets).await?;
        *self.backup.lock() = Some((is_backing_up, expiry));
        Ok(is_backing_up)
    }

    async fn bucket_names(&self) -> Result<HashMap<BucketId, String>, StoreError> {
        let records = self.uploads.buckets.records().await?;
        Ok(records.into_iter().map(|(name, record)| (record.stamp().id, name)).collect())
    }

    /// Reserves the space for a second encoding of `size` bytes (INV-SPACE-2).
    async fn reserve_space(&self, set: &Set, size: u64) -> Result<ReservedSpace, StoreError> {
        self.headroom.reserve(&self.uploads.sets, set, size).await
    }

    /// Goes over the node's share of a set's narrow versions once.
    async fn run_round(self: &Arc<Self>, set: &Set, node: NodeIndex) -> RoundOutcome {
        let outcome = RoundOutcome::default();
        let mut round = ReencodeRound { reencoder: self, set, node, failure: None, outcome };
        let error = round.run().await.err();
        let failure = error.clone().map(cause).or(round.failure);
        error.into_iter().for_each(|error| round.outcome.add_error(error));
        self.report(set, |view| view.obstacle = failure.unwrap_or_default());
        self.count(set, node).await;
        round.outcome
    }

    /// Runs one round immediately. Returns how many versions it re-encoded.
    #[cfg(test)]
    pub(crate) async fn round(self: &Arc<Self>, set: &Set, node: NodeIndex) -> u64 {
        self.run_round(set, node).await.done
    }
}

/// One round of one node over a set.
struct ReencodeRound<'a> {
    reencoder: &'a Arc<Reencoder>,
    set: &'a Set,
    node: NodeIndex,
    /// The last version that was left for a later round, and why.
    failure: Option<String>,
    outcome: RoundOutcome,
}

#[derive(Default)]
struct RoundOutcome {
    /// The number of versions that were re-encoded.
    done: u64,
    worst: Option<StoreError>,
    /// Whether any version did not fit. That is a wait, and not a failure.
    lacks_space: bool,
}

impl RoundOutcome {
    fn add_error(&mut self, error: StoreError) {
        match error {
            StoreError::Full { .. } => self.lacks_space = true,
            error => keep_worst(&mut self.worst, error),
        }
    }
}

impl ReencodeRound<'_> {
    async fn run(&mut self) -> Result<(), StoreError> {
        let Self { reencoder, set, node, .. } = *self;
        let Some(NarrowCount { slot, .. }) = reencoder.count(set, node).await else {
            return Ok(());
        };
        let mut names = HashMap::new();
        let mut next = Some(Bytes::new());
        while let Some(start) = next.take().filter(|_| reencoder.obstacle(set).is_none()) {
            let mut page = self.list(slot, start).await?;
            next = page.pop_if(|last| !last.cursor.is_empty()).map(|last| last.cursor);
            page.retain(|item| {
                let route = set.drives.route(&item.key);
                route.is_ok_and(|route| set.drives.slot(route.slot_of(0)).node == node)
            });
            if page.is_empty() {
                continue;
            }
            if names.is_empty() {
                names = reencoder.bucket_names().await?;
            }
            reencoder.reserve_space(set, 0).await?;
            self.reencode_page(page, &names).await;
        }
        Ok(())
    }

    /// Lists a page, and then sleeps for as long as the listing took, to leave the drive to other
    /// work.
    async fn list(&self, slot: usize, start: Bytes) -> Result<Vec<PendingItem>, StoreError> {
        let drives = &self.set.drives;
        let began = task::after(Duration::ZERO);
        let kind = PendingKind::Narrow;
        let list = ListPending { kind, age_micros: 0, after: Some(start), limit: PAGE };
        let reply = drives.ask_slots(vec![(slot, DriveRequest::ListPending(list))]).await.pop();
        tokio::time::sleep(task::after(Duration::ZERO) - began).await;
        match reply {
            Some((_, Ok(DriveReply::Pending(items)))) => Ok(items),
            _ => Err(drives.below_quorum(1, 0, &[(slot, "cannot list its versions".to_owned())])),
        }
    }

    async fn reencode_page(&mut self, page: Vec<PendingItem>, names: &HashMap<BucketId, String>) {
        let Self { reencoder, set, .. } = *self;
        let named = |item: PendingItem| Some((names.get(&item.key.bucket)?.clone(), item));
        let page: Vec<_> = page.into_iter().filter_map(named).collect();
        let shared = Arc::new((reencoder.clone(), set.clone()));
        let work = move |(bucket, item): (String, PendingItem)| {
            let shared = shared.clone();
            let reencode = async move {
                let (reencoder, set) = &*shared;
                let key = &item.key;
                let narrow =
                    NarrowVersion { reencoder, set, bucket: &bucket, key, version: item.version };
                let name = || format!("{bucket}/{}", String::from_utf8_lossy(&key.name));
                let outcome = isolate(&set.drives.runner, WORKER, Box::pin(narrow.reencode()));
                outcome.await.map_err(|error| (name(), error))
            };
            reencode.boxed()
        };
        let concurrency =
            ItemConcurrency { total: VERSIONS_AT_ONCE, per_task_min: VERSIONS_AT_ONCE };
        let mut outcomes = spread::items(&reencoder.uploads.sets.seams, page, concurrency, work);
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(false) => {}
                Ok(true) => {
                    self.outcome.done += 1;
                    reencoder.report(set, |view| view.done += 1);
                }
                Err((name, error)) => {
                    let failure = format!("{name}: {}", cause(error.clone()));
                    self.outcome.add_error(error);
                    tracing::debug!(failure, "re-encoding is deferred");
                    self.failure = Some(failure);
                }
            }
        }
    }
}

/// An error without the prefix that is meant for S3 clients.
fn cause(error: StoreError) -> String {
    match error {
        StoreError::Overloaded { message } | StoreError::Full { message } => message,
        other => other.to_string(),
    }
}

/// The schedule of one node's rounds in one set.
struct ReencodeJob {
    reencoder: Weak<Reencoder>,
    node: NodeIndex,
    set: SetIndex,
    healthy_passes: u32,
    last: NarrowCount,
    /// The number of rounds in a row that achieved nothing, and the end of the pause after them.
    backoff: Option<(u32, Instant)>,
    /// Set while rounds achieve nothing for lack of space. Until this time, space may still come
    /// from old encodings whose pins expire.
    no_space_until: Option<Instant>,
    last_round: Result<(), StoreError>,
}

impl ReencodeJob {
    async fn is_due(&mut self, reencoder: &Reencoder, set: &Set) -> bool {
        let count = reencoder.count(set, self.node).await.unwrap_or_default();
        let last = std::mem::replace(&mut self.last, count);
        if count.versions > 0 && set.drives.health.down_count() == 0 {
            // The error can be ignored: if this read fails, `NarrowVersion::commit` fails too and
            // reports the cause.
            let _ = reencoder.is_backing_up().await;
        }
        let obstacle = reencoder.obstacle(set);
        self.healthy_passes = obstacle.map_or(self.healthy_passes.saturating_add(1), |_| 0);
        // Wait for the healer only while it makes progress, because some repairs may never succeed.
        let healing = (count.repairs < last.repairs).then_some("missing shards are healed first");
        if count.versions > last.versions {
            self.backoff = None;
        }
        if count.versions == 0 || count.versions < last.versions || obstacle.is_some() {
            self.no_space_until = None;
        }
        if count.versions == 0 {
            return false;
        }
        let lacks_space = self.no_space_until.is_some_and(|end| task::until(end).is_zero());
        reencoder.report(set, |view| view.lacks_space = lacks_space);
        if let Some(why) = obstacle.or(healing) {
            reencoder.report(set, |view| why.clone_into(&mut view.obstacle));
            self.backoff = None;
            return false;
        }
        if self.backoff.is_none() {
            reencoder.report(set, |view| view.obstacle.clear());
        }
        self.healthy_passes >= HEALTHY_PASSES_MIN
            && self.backoff.is_none_or(|(_, end)| task::until(end).is_zero())
    }
}

#[dyn_async]
impl RepairJob for ReencodeJob {
    fn name(&self) -> &'static str {
        WORKER
    }

    async fn pass(&mut self, _is_sweep: bool) -> Result<(), StoreError> {
        let Some(reencoder) = self.reencoder.upgrade() else { return Ok(()) };
        let set = &reencoder.uploads.sets.every()[self.set.get()];
        if !self.is_due(&reencoder, set).await {
            if self.backoff.is_none() || self.last.versions == 0 {
                self.last_round = Ok(());
            }
            return self.last_round.clone();
        }
        let every = set.drives.knobs.pending_every;
        let began = task::after(Duration::ZERO);
        // A round can take days, and operators watch the counters meanwhile.
        let keep_counting = async {
            loop {
                tokio::time::sleep(every).await;
                reencoder.count(set, self.node).await;
                let why = reencoder.obstacle(set).unwrap_or_default();
                if self.backoff.is_none() {
                    reencoder.report(set, |view| why.clone_into(&mut view.obstacle));
                }
            }
        };
        let RoundOutcome { done, worst, lacks_space } = tokio::select! {
            ended = reencoder.run_round(set, self.node) => ended,
            never = keep_counting => never,
        };
        let took = task::after(Duration::ZERO) - began;
        let rounds = self.backoff.map_or(1, |(rounds, _)| rounds + 1);
        let lacks_space = done == 0 && lacks_space;
        let pins_expired = task::after(2 * set.drives.knobs.pin_lease);
        self.no_space_until = lacks_space.then(|| self.no_space_until.unwrap_or(pins_expired));
        let pause = Backoff::new(every, BACKOFF_MAX).pause(rounds);
        let pause = if lacks_space { pause.min(NO_SPACE_BACKOFF_MAX) } else { pause };
        // The pause depends on the round's duration only if the previous round also achieved
        // nothing. A single round may have been long only because of a timeout.
        let least = self.backoff.map_or(Duration::ZERO, |_| took * BACKOFF_ROUND_FACTOR);
        self.backoff = (done == 0).then(|| (rounds, task::after(pause.max(least))));
        self.last_round = worst.map_or(Ok(()), Err);
        self.last_round.clone()
    }

    fn stall(&self) -> Option<String> {
        let reencoder = self.reencoder.upgrade()?;
        let obstacle = reencoder.views.lock().get(&self.set)?.obstacle.clone();
        Some(obstacle).filter(|obstacle| self.last.versions > 0 && !obstacle.is_empty())
    }
}
