//! Moves between pools: every bucket is brought to the layout's newest map, the *goal*
//! (`docs/internals/protocol/moves.md`).
//!
//! A bucket's *mover* is the node that holds its lease. It works on one *window*, a range of keys,
//! at a time. It *opens* the window by storing it in the bucket's record, and copies it from the
//! source sets to the targets. Other nodes may help as *workers*, each copying one *task* at a
//! time. The mover *freezes* the window to copy the last changes while requests wait. It then
//! *hands* the keys *over* to the targets, *clears* the source, and closes the window. A freeze
//! that takes too long is *thawed*, which returns the window to copying. A key that is not copied
//! in time or at all is *left behind* in the source. A *blocker* is a stored reason why a key or a
//! bucket cannot be moved.
//!
//! | module | holds |
//! |---|---|
//! | this one | the operator's commands, and each node's rounds over the buckets |
//! | `workers` | the background worker that runs those rounds |
//! | `backup` | starting a backup, and deciding whether its copies are of one moment |
//! | `void_backup` | the worker that ends a backup whose copies cannot be accepted |
//! | `restore` | ending the backup in a restored cluster, and pausing its replication |
//! | `claim` | a mover's lease and counters, and the commands that it receives |
//! | `subject` | what is moved: a bucket, or the registry |
//! | `mover` | the steps of a window |
//! | `plan` | how many keys the next window gets |
//! | `pass` | comparing a window's registers in both sets; copying and clearing them |
//! | `copy` | one version with its body, written and verified |
//! | `window_stamp` | the stamp under which a window is worked on |
//! | `ledger` | the verified copies of a window |
//! | `behind` | the ranges that a hand-over leaves in the source |
//! | `loss` | giving up unreadable versions, and their stored list |
//! | `sharing` | how all nodes copy one window |
//! | `tasks` | the documents through which they divide that work |
//! | `empty` | the shortcut for empty buckets |
//! | `pace` | the rate limit |
//! | `space` | the space that clients have to leave to a move |
//! | `large_keys` | finding the largest key of a widening |
//! | `window_space` | the keys that fit in a window's targets |
//! | `proof` | the scan of a drained pool |
//! | `lost_sets` | giving up sets that are permanently lost |

mod backup;
mod behind;
mod claim;
mod copy;
mod empty;
pub(crate) mod large_keys;
mod ledger;
mod loss;
pub(crate) mod lost_sets;
mod mover;
mod pace;
mod pass;
mod plan;
mod proof;
pub(crate) mod restore;
mod sharing;
pub(crate) mod space;
mod subject;
pub(crate) mod tasks;
pub(crate) mod void_backup;
mod window_space;
mod window_stamp;
pub(crate) mod workers;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
};

use futures::{FutureExt, StreamExt, stream};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, MapId, PoolState};
use holdfast_register::bucket::Ownership;
use holdfast_types::{
    BucketId, SetIndex,
    moves::{ActiveMove, LostVersionPage, MoveBlocker, MoveStatus},
};
use tokio::sync::{Mutex, Semaphore};

use crate::{
    background::isolate,
    bucket::{
        Buckets,
        backup::OBSTACLE,
        move_document::{Blocker, MoveDocument, MoverLease, edit_progress, read_progress},
    },
    drives::spread,
    multipart::Uploads,
    repair::throttle::Throttle,
    set::{headroom::Headroom, sets::Sets},
};

pub use self::backup::BackupRequest;
use self::{
    claim::MoveLease, mover::Mover, pace::MovePace, space::MoveNeeds, subject::MoveSubject,
};

/// Buckets that one node moves at once.
const BUCKETS_AT_ONCE: usize = 4;

/// The fewest and the most large bodies that one node copies at once.
const LARGE_BODIES_MIN: usize = 4;
const LARGE_BODIES_MAX: usize = 32;

/// A node's memory for bodies, divided by this, limits the large bodies that it copies at once.
/// Each copy takes a few stripes of memory.
const BUFFER_BYTES_PER_BODY: usize = 64 << 20;

/// This process' part in moving data between pools.
pub struct Moves {
    me: Weak<Self>,
    sets: Arc<Sets>,
    buckets: Arc<Buckets>,
    uploads: Arc<Uploads>,
    /// Limits the registers that are copied at once while clients are busy. Rebuilds use another
    /// throttle, because a paused rebuild keeps its permits.
    turns: Throttle,
    pace: MovePace,
    headroom: Headroom,
    needs: parking_lot::Mutex<Option<MoveNeeds>>,
    large_bodies: Semaphore,
    /// Separate permits for frozen windows, which must not wait for the copies of other buckets.
    frozen_bodies: Semaphore,
    /// Whether a set is so full that the rate limit is ignored.
    is_urgent: AtomicBool,
    /// The newest goal that is known to be reached.
    reached: AtomicU32,
    moving_registry: Mutex<()>,
    checking_key: Mutex<()>,
    /// The wall time at which this process started.
    started_micros: u64,
}

impl Moves {
    pub(crate) fn new(uploads: Arc<Uploads>, turns: Throttle) -> Arc<Self> {
        let knobs = &uploads.sets.seams.knobs;
        let bodies = (knobs.body_bytes_max / BUFFER_BYTES_PER_BODY).min(knobs.rebuilt_at_once / 2);
        let bodies = bodies.clamp(LARGE_BODIES_MIN, LARGE_BODIES_MAX);
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            started_micros: uploads.sets.now_micros(),
            sets: uploads.sets.clone(),
            buckets: uploads.buckets.clone(),
            pace: MovePace::new(uploads.sets.seams.clock.clone()),
            uploads,
            turns,
            headroom: Headroom::after_reencoding("the move"),
            needs: parking_lot::Mutex::default(),
            large_bodies: Semaphore::new(bodies),
            frozen_bodies: Semaphore::new(bodies),
            is_urgent: AtomicBool::new(false),
            reached: AtomicU32::new(MapId::FIRST.0),
            moving_registry: Mutex::default(),
            checking_key: Mutex::default(),
        })
    }

    /// A handle for work that runs in another task.
    fn shared(&self) -> Arc<Self> {
        self.me.upgrade().expect("`self` is borrowed from its `Arc`")
    }

    /// Moves the buckets that no other node is moving. Returns whether all have reached the goal.
    pub(crate) async fn round(&self) -> Result<bool, StoreError> {
        let goal = self.sets.layout().goal().0;
        let Some(progress) = self.unfinished(goal).await? else { return Ok(true) };
        loss::forget_returned_drives(self, &progress).await?;
        if progress.is_paused(self.sets.now_micros()) && progress.leases.is_empty() {
            return Ok(false);
        }
        let mut left = self.finish_if_done(goal).await?;
        if left.is_empty() {
            return Ok(true);
        }
        // Each node shuffles the buckets, so that nodes rarely compete for the same one.
        left.sort_by_cached_key(|_| self.sets.seams.random.next_u64());
        let node = self.sets.local_name();
        let now = self.sets.now_micros();
        left.retain(|(name, _)| claim::is_available(&progress, name, &node, goal, now));
        if left.is_empty() {
            return Ok(false);
        }
        let move_bucket = |(name, id): (String, BucketId)| async move {
            let moves = self.shared();
            let bucket = name.clone();
            let moving = async move { moves.move_bucket(&bucket, id, goal).await }.boxed();
            let moving = spread::switch_runtime(&self.sets.seams.runner, moving);
            if let Err(error) = isolate(&self.sets.seams.runner, workers::MOVER, moving).await {
                tracing::warn!(bucket = name, %error, "cannot move the bucket now");
            }
        };
        stream::iter(left).for_each_concurrent(BUCKETS_AT_ONCE, move_bucket).await;
        Ok(self.finish_if_done(goal).await?.is_empty())
    }

    /// The result of the last [`Self::read_needs`].
    pub(crate) fn needs(&self) -> Option<MoveNeeds> {
        *self.needs.lock()
    }

    /// Reads the state of the move; `None` if there is none. If the read fails, the last state
    /// still applies, so that clients do not take the reserve meanwhile.
    pub(crate) async fn read_needs(&self) -> Option<MoveNeeds> {
        let layout = self.sets.layout();
        let progress = match self.unfinished(layout.goal().0).await {
            // A widening can be cancelled until its old pool is retired.
            Ok(None) if layout.widening().is_some() => read_progress(&self.buckets).await.map(Some),
            progress => progress,
        };
        if let Ok(progress) = progress {
            *self.needs.lock() = progress.map(|progress| MoveNeeds {
                is_paused: progress.is_paused(self.sets.now_micros()),
                largest_key_bytes: progress.largest_key_bytes,
                since: self.reached.load(Relaxed),
            });
        }
        self.needs()
    }

    /// While a move is urgent, it ignores its rate limit.
    pub(crate) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Relaxed);
    }

    /// Copies keys for another node's mover, for as long as that mover offers tasks.
    pub(crate) async fn assist(&self) -> Result<(), StoreError> {
        sharing::assist(self).await
    }

    /// Moves a bucket unless another node has done so since the round began. Its record is checked
    /// first, because a lease costs two writes to the one document that holds all leases.
    async fn move_bucket(&self, name: &str, id: BucketId, goal: u32) -> Result<(), StoreError> {
        let subject = MoveSubject::Bucket { name: name.to_owned(), id };
        let placed = subject.read(self).await?.filter(|it| !it.ownership.has_reached(goal));
        let Some(placed) = placed.filter(|_| goal == self.sets.layout().goal().0) else {
            return Ok(());
        };
        // An error of the shortcut is ignored, because the regular mover finds and reports its
        // cause.
        if Box::pin(empty::try_move(self, &subject, &placed, goal)).await != Ok(true) {
            self.carry(subject, goal).await?;
        }
        Ok(())
    }

    /// The number of nodes with drives in service.
    fn node_count(&self) -> u64 {
        let mut nodes = BTreeSet::new();
        for set in self.sets.all() {
            nodes.extend(set.drives.members.now().slots.iter().map(|slot| slot.node));
        }
        nodes.len().max(1) as u64
    }

    /// Returns the buckets that have not reached `goal`. If there are none, it records that the
    /// move has finished.
    async fn finish_if_done(&self, goal: u32) -> Result<Vec<(String, BucketId)>, StoreError> {
        let (buckets, left) = self.buckets_left(goal).await?;
        let now = self.sets.now_micros();
        let finish = |progress: &mut MoveDocument| {
            progress.aim_at(goal, now);
            if progress.goal == goal && progress.finished_micros == 0 {
                progress.finished_micros = now;
                progress.buckets = buckets;
                progress.blockers.clear();
                progress.workers.retain(|it| it.until_micros > now);
                progress.leases.retain(|it| it.bucket.is_empty() || it.until_micros > now);
            }
        };
        if left.is_empty() {
            tasks::remove_all(self, None).await?;
            edit_progress(&self.buckets, finish).await?;
        }
        Ok(left)
    }

    /// The move's stored progress, or `None` if `goal` has been reached.
    async fn unfinished(&self, goal: u32) -> Result<Option<MoveDocument>, StoreError> {
        if goal <= self.reached.load(Relaxed) {
            return Ok(None);
        }
        let progress = read_progress(&self.buckets).await?;
        if progress.has_finished(goal) {
            self.reached.fetch_max(goal, Relaxed);
            return Ok(None);
        }
        Ok(Some(progress))
    }

    /// The number of buckets, and those that have not reached `goal`.
    async fn buckets_left(&self, goal: u32) -> Result<(u64, Vec<(String, BucketId)>), StoreError> {
        let records = self.buckets.records().await?;
        let count = records.len() as u64;
        let left = records.into_iter().filter(|(_, record)| !record.ownership().has_reached(goal));
        Ok((count, left.map(|(name, record)| (name, record.stamp().id)).collect()))
    }

    /// Takes the lease of `subject` and moves it. Returns whether the lease was available.
    async fn carry(&self, subject: MoveSubject, goal: u32) -> Result<bool, StoreError> {
        let Some(claim) = MoveLease::take(self, &subject, goal).await? else { return Ok(false) };
        let moving = Box::pin(async { Mover::new(self, &subject, &claim, goal).run().await });
        let outcome = tokio::select! {
            // A panic is stored with the lease like any error, so that `pool status` shows it.
            outcome = isolate(&self.sets.seams.runner, workers::MOVER, moving) => outcome,
            lost = claim.keep() => Err(lost),
        };
        claim.release(outcome.as_ref().err()).await?;
        outcome.map(|()| true)
    }

    /// The progress towards the stored layout's newest map.
    ///
    /// # Errors
    /// When the registry's set has no read quorum.
    #[dyn_async]
    pub async fn status(&self) -> Result<MoveStatus, StoreError> {
        let goal = self.sets.read_layout().await?.goal().0;
        let mut progress = read_progress(&self.buckets).await?;
        let now = self.sets.now_micros();
        progress.aim_at(goal, now);
        // Every bucket has reached the first map.
        let (buckets, left) = match goal == MapId::FIRST.0 || progress.has_finished(goal) {
            true => (progress.buckets, Vec::new()),
            false => self.buckets_left(goal).await?,
        };
        if !left.is_empty() {
            progress.leases.append(&mut progress.workers);
        }
        progress.leases.retain(|lease| lease.until_micros > now && !lease.is_idle);
        let bytes_per_second = progress.leases.iter().map(|lease| lease.bytes_per_second).sum();
        let active =
            |MoverLease { bucket, node, position, .. }| ActiveMove { bucket, node, position };
        if progress.is_backing_up(now) && !left.is_empty() {
            let bucket = left[0].0.clone();
            let cause = OBSTACLE.to_owned();
            progress.blockers.insert(0, Blocker { bucket, cause, ..Blocker::default() });
        }
        let blocker = |Blocker { bucket, key, cause, is_about_space, .. }| MoveBlocker {
            bucket,
            key,
            cause,
            lacks_space: is_about_space == Some(true),
        };
        Ok(MoveStatus {
            goal,
            paused: progress.paused,
            rate_limit: progress.rate_limit,
            started_micros: progress.started_micros,
            finished_micros: progress.finished_micros,
            bytes_moved: progress.counts.bytes,
            versions_moved: progress.counts.versions,
            versions_compared: progress.counts.compared,
            versions_lost: progress.counts.lost,
            bytes_per_second,
            buckets,
            buckets_left: left.len() as u64,
            active: progress.leases.into_iter().map(active).collect(),
            blockers: progress.blockers.into_iter().map(blocker).collect(),
            proofs: progress.proofs.into_iter().map(proof::shown).collect(),
        })
    }

    /// Pauses or resumes the move. After a few seconds, no node begins to copy another body.
    ///
    /// # Errors
    /// When the registry's set has no write quorum.
    #[dyn_async]
    pub async fn set_paused(&self, paused: bool) -> Result<(), StoreError> {
        edit_progress(&self.buckets, |progress| progress.paused = paused).await.map(drop)
    }

    /// Limits the object bytes that the whole cluster copies per second; 0 removes the limit.
    ///
    /// # Errors
    /// When the registry's set has no write quorum.
    #[dyn_async]
    pub async fn set_rate(&self, rate_limit: u64) -> Result<(), StoreError> {
        edit_progress(&self.buckets, |progress| progress.rate_limit = rate_limit).await.map(drop)
    }

    /// Lets the move to the present goal delete the versions that cannot be restored without the
    /// drives that are offline now. Returns one line that tells the operator what will happen.
    ///
    /// # Errors
    /// When no version would be given up, moves are paused, the goal changes meanwhile, or the
    /// registry's set has no write quorum.
    #[dyn_async]
    pub async fn accept_loss(&self) -> Result<String, StoreError> {
        loss::accept_loss(self).await
    }

    /// A page of the versions that moves have given up. Pass an empty `marker` for the first page.
    ///
    /// # Errors
    /// When `marker` is invalid, or the registry's set has no read quorum.
    #[dyn_async]
    pub async fn lost_versions(&self, marker: &str) -> Result<LostVersionPage, StoreError> {
        loss::lost_versions(self, marker).await
    }

    /// Moves the records of buckets and the cluster's documents to the set `to`, and stores that in
    /// the layout. It can be repeated, and it finishes what an earlier call left undone.
    ///
    /// # Errors
    /// When a set lacks drives, the pool of `to` is not active or is being decommissioned, or
    /// another node is moving the registry.
    #[dyn_async]
    pub async fn move_registry(&self, to: SetIndex) -> Result<(), StoreError> {
        let _only = self.moving_registry.lock().await;
        check_stays(self.sets.read_layout().await?, to)?;
        let arrived = Ownership::uniform(to.0.into());
        while MoveSubject::Registry.read(self).await?.is_some_and(|it| it.ownership != arrived) {
            if !self.carry(MoveSubject::Registry, to.0.into()).await? {
                let message = "another node is moving the cluster's records; retry".to_owned();
                return Err(StoreError::Overloaded { message });
            }
        }
        let name_set = |layout: &Layout| {
            check_stays(layout, to)?;
            Ok(if layout.registry == to { layout.clone() } else { layout.with_registry(to) })
        };
        self.sets.change_layout(&name_set).await.map(drop)
    }
}

/// Fails unless the pool of `set` is active and not being decommissioned. A caller with an outdated
/// layout must not bring the registry back to a pool that was just proved empty.
fn check_stays(layout: &Layout, set: SetIndex) -> Result<(), StoreError> {
    let retiring = layout.goal_map().retiring;
    let is_retiring = layout.pool_of(set).is_some_and(|pool| retiring.contains(&pool));
    if layout.state_of(set) == Some(PoolState::Active) && !is_retiring {
        return Ok(());
    }
    let message = format!("the pool of set {set} is not active, or is being decommissioned");
    Err(StoreError::InvalidArgument { message })
}
