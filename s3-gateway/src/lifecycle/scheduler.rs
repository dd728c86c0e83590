//! Starts the lifecycle jobs of this node's buckets.
//!
//! Four times a day, a *round* looks at the buckets, and starts a job for each one whose next
//! [scan](super::scans) is due. (`Worker::round` runs much more often, and checks whether a round
//! must start.) A round also starts soon after the node starts, so that a machine that runs only a
//! few hours a day still expires objects. Each round assigns a bucket to the next node in rotation,
//! so an offline node delays a bucket's expiration by only one round. If an expiry is configured
//! for abandoned uploads, the jobs that abort them run in separate rounds.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream};
use holdfast_engine_api::{StoreError, settings::BucketSettings};
use holdfast_jobs::{JobError, Jobs, Worker, WorkerError, bucket_names};
use holdfast_macros::dyn_async;
use holdfast_services::Services;
use holdfast_types::view::{JobState, JobView};
use tokio::{sync::Semaphore, task::JoinHandle};

use super::{
    calendar,
    deletion::{BATCHES_MAX, DUE_AT, ExpiryKind, ExpiryWork, FAILED, ROUND, UPLOADS_ONLY},
    scans::{LifecycleScans, active_rules, read_rules},
    transition::TransitionContext,
};
use crate::{activity::Activity, hub_bucket::HubBuckets};

/// Expiry times are rounded up to midnight UTC, so the first round after midnight finds nearly
/// everything that is due that day. The others are for changed rules, and for scans that failed.
const ROUNDS_A_DAY: u32 = 4;

/// The scheduler reads the clock at least this often, because the clock may be set to another time
/// while the scheduler sleeps.
const CHECK_MAX: Duration = Duration::from_secs(60);

/// However short the expiry of uploads is, rounds are at least this far apart.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// The number of buckets that a round works on at once.
const BUCKETS_AT_ONCE: usize = 4;

/// The next round replaces an unfinished one only after this time, by which the jobs that hold it
/// up are in the list of jobs.
const REPLACE_AFTER_MICROS: u64 = 10_000_000;

/// Assigns each bucket to one node in each round.
#[derive(Clone)]
pub struct BucketAssignment {
    here: String,
    others: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
}

impl BucketAssignment {
    /// The assignment for node `here` in a cluster with `others`. All nodes must use the same node
    /// names.
    #[must_use]
    pub fn new(here: &str, others: &[String]) -> Self {
        let others = others.to_vec();
        Self::following(here, Arc::new(move || others.clone()))
    }

    /// Like [`Self::new`], for a cluster that gains and loses nodes while this one runs.
    #[must_use]
    pub fn following(here: &str, others: Arc<dyn Fn() -> Vec<String> + Send + Sync>) -> Self {
        Self { here: here.to_owned(), others }
    }

    fn is_mine(&self, bucket: &str, round: u64) -> bool {
        let others = (self.others)();
        let before = others.iter().filter(|other| **other < self.here).count();
        let sum: u64 = bucket.bytes().map(u64::from).sum();
        (sum + round) % (others.len() as u64 + 1) == before as u64
    }
}

/// Starts the worker that applies the buckets' lifecycle rules. Must be called within a tokio
/// runtime.
pub fn start_lifecycle(
    services: &Services,
    activity: Arc<Activity>,
    day: Duration,
    turns: BucketAssignment,
    hub_buckets: Option<Arc<HubBuckets>>,
) {
    start(&services.jobs, activity, day, turns, Some(services), hub_buckets, ExpiryKind::Rules);
}

/// Starts the worker that aborts uploads that have received no part for `expiry`. Must be called
/// within a tokio runtime.
pub fn expire_uploads(
    jobs: &Arc<Jobs>,
    activity: Arc<Activity>,
    day: Duration,
    turns: BucketAssignment,
    expiry: Duration,
) {
    start(jobs, activity, day, turns, None, None, ExpiryKind::IdleUploads(expiry));
}

/// Starts a job that applies a bucket's lifecycle rules now, even if its next scan is not due.
///
/// # Errors
/// When the bucket has no active rules, such a job is unfinished, or expiration is paused.
#[dyn_async]
pub async fn start_lifecycle_job(
    jobs: &Arc<Jobs>,
    day: Duration,
    bucket: &str,
) -> Result<JobView, StoreError> {
    let refuse = |message| Err(StoreError::InvalidArgument { message });
    if active_rules(&*jobs.store.newest_settings(bucket).await?).is_none() {
        return refuse(format!(
            "bucket {bucket} has no lifecycle rules, or they are paused; see `adminctl jobs \
             lifecycle`"
        ));
    }
    let kind = ExpiryKind::Rules.job_kind();
    let is_same = |job: &JobView| job.kind == kind && job.bucket == bucket && !job.has_ended();
    if let Some(JobView { id, .. }) = jobs.list().await?.jobs.into_iter().find(is_same) {
        return refuse(format!(
            "lifecycle job {id} is working on bucket {bucket}; wait for it, or run `adminctl jobs \
             cancel {id}`"
        ));
    }
    let Some(now) = calendar::check_clock(&jobs.store, &*jobs.clock, micros(day)).await? else {
        let message = "expiration is paused for a day, because the cluster was down or its clock \
                       jumped ahead; check the clocks, and retry tomorrow";
        return refuse(message.to_owned());
    };
    jobs.start(jobs.draft(kind, bucket, &[(DUE_AT, &now.to_string())])).await
}

pub(super) fn start(
    jobs: &Arc<Jobs>,
    activity: Arc<Activity>,
    day: Duration,
    turns: BucketAssignment,
    services: Option<&Services>,
    hub_buckets: Option<Arc<HubBuckets>>,
    kind: ExpiryKind,
) {
    let scans = LifecycleScans::new(jobs.store.clone(), jobs.clock.clone(), day);
    let others = turns.others.clone();
    let work = ExpiryWork {
        store: jobs.store.clone(),
        activity,
        notifier: services.map(|services| services.notifier.clone()),
        transitions: services.and_then(|services| TransitionContext::new(services, day)),
        hub_buckets,
        day,
        kind,
        scans: scans.clone(),
        workers: jobs.workers.clone(),
        nodes: Arc::new(move || others().len() + 1),
        batches: Arc::new(Semaphore::new(BATCHES_MAX)),
    };
    jobs.register(kind.job_kind(), Arc::new(work));
    jobs.workers.start_after_pause(ExpiryScheduler {
        jobs: jobs.clone(),
        scans,
        day,
        turns,
        kind,
        checked: None,
        next: None,
        running: None,
        began_micros: 0,
        scan_error: None,
    });
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

struct ExpiryScheduler {
    jobs: Arc<Jobs>,
    scans: Arc<LifecycleScans>,
    day: Duration,
    turns: BucketAssignment,
    kind: ExpiryKind,
    /// The last round for which the *calendar* was checked. The calendar is the cluster document
    /// that the `calendar` module uses to detect a jump of the clock.
    checked: Option<u64>,
    /// The round that is waiting to start, and the time that the calendar confirmed for it.
    next: Option<(u64, u64)>,
    running: Option<JoinHandle<Result<(), StoreError>>>,
    /// The monotonic time at which the running round began.
    began_micros: u64,
    /// The error of the last finished scan, if it failed.
    scan_error: Option<String>,
}

#[dyn_async]
impl Worker for ExpiryScheduler {
    fn name(&self) -> &'static str {
        self.kind.job_kind()
    }

    fn pause(&self) -> Duration {
        CHECK_MAX.min(self.day / 100).min(self.period() / 4)
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        if let Some(ended) = self.running.take_if(|running| running.is_finished()) {
            self.scan_error = match ended.await {
                Ok(outcome) => outcome.err().map(|error| error.to_string()),
                Err(panic) => Some(panic.to_string()),
            };
            self.checked.take_if(|_| self.scan_error.is_some());
        }
        // Check the calendar even while a long round is running. Otherwise the gap between two
        // checks would look like a clock jump.
        let calendar = self.check_calendar().await;
        self.scans.store_noted().await;
        self.end_overdue_round().await;
        if let Some((round, now)) = self.next.take_if(|_| self.running.is_none()) {
            let new = ExpiryRound {
                jobs: self.jobs.clone(),
                scans: self.scans.clone(),
                day: self.day,
                turns: self.turns.clone(),
                kind: self.kind,
                round,
                now,
            };
            self.began_micros = self.jobs.clock.monotonic_micros();
            self.running = Some(tokio::spawn(async move { new.run().await }));
        }
        let problem = match (calendar, &self.scan_error) {
            (Err(error), _) => format!("lifecycle expiration is delayed: {error}; will retry"),
            (Ok(()), Some(error)) => format!("the lifecycle scan failed: {error}; will retry"),
            (Ok(()), None) => return Ok(()),
        };
        Err(WorkerError::Failed(problem))
    }
}

impl ExpiryScheduler {
    fn period(&self) -> Duration {
        let day = self.day;
        match self.kind {
            ExpiryKind::Rules => day / ROUNDS_A_DAY,
            ExpiryKind::IdleUploads(expiry) => (expiry.min(day) / ROUNDS_A_DAY).max(PERIOD_MIN),
        }
    }

    /// Ends the running round if the next one is waiting. The jobs that it has started continue,
    /// and the next round takes its remaining buckets.
    async fn end_overdue_round(&mut self) {
        let is_old = self.jobs.clock.monotonic_micros() > self.began_micros + REPLACE_AFTER_MICROS;
        if self.next.is_none() || self.running.is_none() || !is_old {
            return;
        }
        // While the jobs are paused, each new round would only add more of them.
        let list = self.jobs.list().await;
        let is_working = list.is_ok_and(|it| it.paces.get(self.kind.job_kind()) != Some(&0));
        if let Some(overdue) = self.running.take_if(|_| is_working) {
            overdue.abort();
        }
    }

    async fn check_calendar(&mut self) -> Result<(), StoreError> {
        let Jobs { store, clock, .. } = &*self.jobs;
        let round = clock.wall_micros() / micros(self.period());
        if self.checked != Some(round) {
            let open = calendar::check_clock(store, &**clock, micros(self.day)).await?;
            self.checked = Some(round);
            self.next = open.map(|now| (round, now));
        }
        Ok(())
    }
}

/// This node's part of one round.
struct ExpiryRound {
    jobs: Arc<Jobs>,
    scans: Arc<LifecycleScans>,
    day: Duration,
    turns: BucketAssignment,
    kind: ExpiryKind,
    round: u64,
    /// The time at which the round began. Anything that becomes due later is left to the next
    /// round, even if the clock jumps.
    now: u64,
}

impl ExpiryRound {
    /// Runs the jobs of the assigned buckets. Most errors of a job are only logged. If the store is
    /// full, the round fails and is therefore retried soon, because its deletions would free space.
    async fn run(&self) -> Result<(), StoreError> {
        let mut runs = Vec::new();
        for draft in self.drafts().await? {
            runs.push(self.run_job(draft));
        }
        let outcomes: Vec<_> = stream::iter(runs).buffer_unordered(BUCKETS_AT_ONCE).collect().await;
        self.scans.store_noted().await;
        outcomes.into_iter().collect()
    }

    /// The jobs that this node must run. Small buckets come first, so that they wait for no large
    /// one.
    async fn drafts(&self) -> Result<Vec<JobView>, StoreError> {
        let store = &self.jobs.store;
        let has_rules = matches!(self.kind, ExpiryKind::Rules);
        let mut buckets = Vec::new();
        for bucket in bucket_names(&**store).await? {
            if !self.turns.is_mine(&bucket, self.round) {
                continue;
            }
            match store.recent_settings(&bucket).await {
                Ok(settings) if has_rules && active_rules(&settings).is_none() => {}
                Ok(settings) => buckets.push((bucket, settings)),
                Err(StoreError::NoSuchBucket { .. }) => {}
                Err(error) => tracing::warn!(bucket, "cannot apply {}: {error}", self.kind.name()),
            }
        }
        if buckets.is_empty() || !has_rules {
            return Ok(buckets.iter().map(|(name, settings)| self.draft(name, settings)).collect());
        }
        // Without the stored scans, every bucket is read.
        let known = self.scans.known().await.unwrap_or_default();
        buckets.sort_by_key(|(name, _)| known.size(name));
        let mut drafts = Vec::new();
        for (name, settings) in &buckets {
            let mut draft = self.draft(name, settings);
            if self.scans.next(&known, name, settings).micros > Some(self.now) {
                let rules = active_rules(settings)
                    .and_then(|text| read_rules(text, settings, self.day).ok());
                if rules.is_some_and(|rules| rules.prefixes_of_uploads().is_empty()) {
                    continue;
                }
                draft.arguments.insert(UPLOADS_ONLY.to_owned(), true.to_string());
            }
            drafts.push(draft);
        }
        Ok(drafts)
    }

    fn draft(&self, bucket: &str, settings: &BucketSettings) -> JobView {
        let round = format!("{}/{}", self.round, settings.id);
        let due_at = self.now.to_string();
        self.jobs.draft(self.kind.job_kind(), bucket, &[(ROUND, &round), (DUE_AT, &due_at)])
    }

    async fn run_job(&self, draft: JobView) -> Result<(), StoreError> {
        let has_the_work = |job: &JobView| {
            let is_complete = job.state == JobState::Done && job.count(FAILED) == 0;
            let is_same_round = job.argument(ROUND) == draft.argument(ROUND);
            job.kind == draft.kind
                && job.bucket == draft.bucket
                && (!job.has_ended() || (is_complete && is_same_round))
        };
        if self.jobs.list().await.is_ok_and(|list| list.jobs.iter().any(has_the_work)) {
            return Ok(());
        }
        let jobs = self.jobs.clone();
        let name = self.kind.name();
        // The job has a task of its own, so that it can outlive its round.
        let job = tokio::spawn(async move {
            let bucket = draft.bucket.clone();
            let now = jobs.clock.wall_micros();
            match jobs.run(JobView { started_micros: now, updated_micros: now, ..draft }).await {
                Ok(()) | Err(JobError::Store(StoreError::NoSuchBucket { .. })) => {}
                Err(JobError::Store(error @ StoreError::Full { .. })) => return Err(error),
                Err(error) => tracing::warn!(bucket, "cannot apply {name}: {error}"),
            }
            Ok(())
        });
        job.await.unwrap_or_else(|panic| Err(StoreError::Internal { message: panic.to_string() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In each round, each bucket is assigned to exactly one node, and not to the same node as in
    /// the previous round.
    #[test]
    fn nodes_take_turns() {
        let names = ["c:9000", "a:9000", "b:9000"].map(str::to_owned);
        let turns = [0, 1, 2].map(|at| {
            let others: Vec<String> = names
                .iter()
                .enumerate()
                .filter(|(n, _)| *n != at)
                .map(|(_, n)| n.clone())
                .collect();
            BucketAssignment::new(&names[at], &others)
        });
        for bucket in ["tmp", "a", "z-9"] {
            let whose = |round| turns.iter().position(|turns| turns.is_mine(bucket, round));
            let mut seen = [100, 101, 102].map(|round| whose(round).expect("it is somebody's"));
            seen.sort_unstable();
            assert_eq!(seen, [0, 1, 2], "{bucket}");
            for round in 0..9 {
                let mine = turns.iter().filter(|turns| turns.is_mine(bucket, round)).count();
                assert_eq!(mine, 1, "one node at a time");
            }
        }
    }
}
