//! Deletes the oldest objects of buckets whose [quota evicts](holdfast_engine_api::eviction).
//!
//! ```text
//! a write finds its bucket crowded --> the worker of the same process starts a task
//!   --> claim the bucket --> cutoff from the last pass's marks --> pass --> store the new marks
//!   --> again, while the bucket is crowded
//! ```
//!
//! A pass lists the whole bucket and frees about a tenth of it or more, so each deleted object
//! costs about ten listed ones, whatever the size of the bucket.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `claims` | Letting one process at a time work on a bucket |
//! | `pass` | Listing and deleting |
//! | `ages` | Finding the time up to which objects are deleted |

mod ages;
pub(crate) mod claims;
mod pass;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use holdfast_engine_api::{
    ObjectStore, StoreError, eviction::EvictingQuota, settings::BucketSettings,
};
use holdfast_jobs::{Jobs, Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_services::events::Notifier;
use holdfast_types::{Backoff, seam::Clock, view::RefusalCause};
use tokio::{
    sync::Semaphore,
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use self::{
    ages::AgeMarks,
    claims::{EvictionClaims, WatchedClaim},
    pass::EvictionPass,
};
use crate::activity::Activity;

const WORKER: &str = "eviction";

/// The worker takes the reports of writes at most this often.
const REPORT_PAUSE: Duration = Duration::from_millis(10);

/// The pause of the worker while no bucket is reported. Such a round does nothing.
const IDLE_PAUSE: Duration = Duration::from_secs(3600);

/// The pauses of a process while another one has the claim.
const CLAIM_POLL: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// After a failure, a task pauses for as long as the attempt took, within these limits. A large
/// bucket that is stuck is thus not listed without a break.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The most buckets that one process lists at once. A pass holds up to 4,000 keys.
const PASSES_MAX: usize = 8;

/// What eviction has done in this process.
#[derive(Default)]
pub struct EvictionCounters {
    /// The objects that it has deleted.
    pub objects: AtomicU64,
    /// Their size.
    pub bytes: AtomicU64,
    /// The writes that have had to wait for it.
    pub delayed_writes: AtomicU64,
}

/// Starts the worker that evicts from the buckets to which this process writes. Must be called
/// within a tokio runtime.
pub fn start_eviction_worker(
    jobs: &Jobs,
    node: &str,
    activity: Arc<Activity>,
    notifier: Option<Arc<Notifier>>,
) -> Arc<EvictionCounters> {
    let evictor = Evictor::new(jobs, node, activity, notifier);
    let counters = evictor.counters.clone();
    let (reported, running, tasks) = Default::default();
    jobs.workers.start(EvictionWorker { evictor, reported, running, tasks });
    counters
}

/// The quota of a bucket that evicts at present. A standby follows its primary's deletions instead.
fn active_quota(settings: &BucketSettings) -> Option<EvictingQuota> {
    EvictingQuota::of(&settings.texts).filter(|_| !settings.is_paused())
}

/// Starts a task for each reported bucket.
struct EvictionWorker {
    evictor: Arc<Evictor>,
    /// A bucket stays here while its task runs, because that task may have seen an older usage.
    reported: BTreeSet<String>,
    running: BTreeMap<String, AbortHandle>,
    tasks: JoinSet<()>,
}

#[dyn_async]
impl Worker for EvictionWorker {
    fn name(&self) -> &'static str {
        WORKER
    }

    fn pause(&self) -> Duration {
        IDLE_PAUSE
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        while self.tasks.try_join_next().is_some() {}
        self.running.retain(|_, task| !task.is_finished());
        for bucket in self
            .reported
            .extract_if(.., |bucket| !self.running.contains_key(bucket))
            .collect::<Vec<_>>()
        {
            let task = self.tasks.spawn(self.evictor.clone().run_task(bucket.clone()));
            self.running.insert(bucket, task);
        }
        Ok(())
    }

    async fn wait_for_trigger(&mut self) {
        sleep(REPORT_PAUSE).await;
        let Evictor { store, activity, counters, .. } = &*self.evictor;
        let crowded = tokio::select! {
            biased;
            crowded = store.take_crowded_buckets() => crowded,
            Some(_) = self.tasks.join_next() => return,
        };
        for (bucket, delayed) in crowded {
            counters.delayed_writes.fetch_add(delayed.count, Relaxed);
            for _ in 0..delayed.long_count {
                activity.count_refusal(RefusalCause::Eviction, &bucket);
            }
            self.reported.insert(bucket);
        }
    }
}

/// What the tasks of one process share.
struct Evictor {
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    workers: Arc<WorkerRunner>,
    activity: Arc<Activity>,
    notifier: Option<Arc<Notifier>>,
    counters: Arc<EvictionCounters>,
    claims: EvictionClaims,
    /// Has [`PASSES_MAX`] permits.
    passes: Semaphore,
}

impl Evictor {
    fn new(
        jobs: &Jobs,
        node: &str,
        activity: Arc<Activity>,
        notifier: Option<Arc<Notifier>>,
    ) -> Arc<Self> {
        let Jobs { store, clock, workers, .. } = jobs;
        // Gateways have the same name, and a restarted node has none of its earlier claims.
        let owner = format!("{node} {}", clock.wall_micros());
        Arc::new(Self {
            claims: EvictionClaims::new(store.clone(), clock.clone(), owner),
            store: store.clone(),
            clock: clock.clone(),
            workers: workers.clone(),
            activity,
            notifier,
            counters: Arc::default(),
            passes: Semaphore::new(PASSES_MAX),
        })
    }

    /// Evicts until the bucket is no longer crowded. Lasting failures show in `adminctl status`.
    async fn run_task(self: Arc<Self>, bucket: String) {
        let task = self.workers.add_task(WORKER);
        let mut is_done = false;
        while !is_done {
            let began = self.clock.monotonic_micros();
            let round = async {
                is_done = match self.evict_if_crowded(&bucket).await {
                    Ok(was_crowded) => !was_crowded,
                    Err(WorkerError::Store(StoreError::NoSuchBucket { .. })) => true,
                    // The quota has changed, and the next round reads it again.
                    Err(WorkerError::Store(StoreError::AccessDenied { .. })) => false,
                    Err(error) => {
                        let message = format!("cannot evict from bucket {bucket}: {error}");
                        return Err(WorkerError::Failed(message));
                    }
                };
                Ok(())
            };
            if task.run(Box::pin(round)).await.is_err() {
                let took = Duration::from_micros(self.clock.monotonic_micros() - began);
                sleep(took.clamp(RETRY_MIN, RETRY_MAX)).await;
            }
        }
    }

    /// Waits for the bucket's claim, and evicts. Returns `false` if that is not needed.
    async fn evict_if_crowded(self: &Arc<Self>, bucket: &str) -> Result<bool, WorkerError> {
        let mut watched = WatchedClaim::default();
        let mut attempts = 0;
        while self.find_excess(bucket).await?.is_some() {
            let permit = self.passes.acquire().await;
            if let Some(mut marks) = self.claims.claim(bucket, &mut watched).await {
                let outcome = tokio::select! {
                    biased;
                    outcome = self.evict(bucket, &mut marks) => outcome,
                    never = self.claims.keep(bucket) => match never {},
                };
                self.claims.release(bucket, &marks).await;
                return outcome.map(|()| true);
            }
            drop(permit);
            attempts += 1;
            sleep(CLAIM_POLL.pause(attempts)).await;
        }
        Ok(false)
    }

    /// The quota of a crowded bucket, and the number of bytes that it must free.
    async fn find_excess(&self, bucket: &str) -> Result<Option<(EvictingQuota, u64)>, StoreError> {
        let settings = self.store.newest_settings(bucket).await?;
        let Some(quota) = active_quota(&settings) else { return Ok(None) };
        let used = self.store.quota_usage(bucket, quota.target_bytes()).await?;
        Ok(quota.is_crowded(used).then(|| (quota, used - quota.target_bytes())))
    }

    /// Runs a pass that deletes something, and updates the marks. If they are missing or outdated,
    /// the first pass deletes nothing, and a second one uses its marks.
    async fn evict(
        self: &Arc<Self>,
        bucket: &str,
        marks: &mut AgeMarks,
    ) -> Result<(), WorkerError> {
        let mut failure = None;
        for _ in 0..2 {
            let Some((quota, excess)) = self.find_excess(bucket).await? else { return Ok(()) };
            let pass = EvictionPass::new(self.clone(), bucket, quota);
            let outcome = pass.run(marks.cutoff(excess)).await?;
            tracing::debug!(bucket, excess, bytes = outcome.deleted_bytes, "eviction pass ended");
            *marks = outcome.marks;
            if outcome.deleted_bytes > 0 {
                return Ok(());
            }
            failure = outcome.failure;
        }
        if self.find_excess(bucket).await?.is_none() {
            return Ok(());
        }
        let kept = "its usage stays high, but its listing has no old object that can be deleted";
        Err(WorkerError::Failed(failure.unwrap_or_else(|| kept.to_owned())))
    }
}
