//! Starts the lifecycle jobs of this node's buckets four times a day.
//!
//! Each such pass over the buckets is a *round*. (`Worker::round` runs much more often, and checks
//! whether a round must start.) A round also starts soon after the node starts, so that a machine
//! that runs only a few hours a day still expires objects. Each round assigns a bucket to the next
//! node in rotation, so an offline node delays a bucket's expiration by only one round. If an
//! expiry is configured for abandoned uploads, the jobs that abort them run in separate rounds.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_jobs::{JobError, Jobs, Worker, WorkerError, bucket_names};
use holdfast_macros::dyn_async;
use holdfast_services::events::Notifier;
use holdfast_types::view::{JobState, JobView};
use tokio::task::JoinHandle;

use super::{
    calendar,
    deletion::{DUE_AT, ExpiryKind, ExpiryWork, FAILED, active_rules},
};
use crate::activity::Activity;

/// Expiry times are rounded up to midnight UTC, so the first round after midnight finds nearly
/// everything that is due that day.
const ROUNDS_A_DAY: u32 = 4;

/// The scheduler reads the clock at least this often, because the clock may be set to another time
/// while the scheduler sleeps.
const CHECK_MAX: Duration = Duration::from_secs(60);

/// However short the expiry of uploads is, rounds are at least this far apart.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// The job argument that identifies the job's round and the version of the bucket's settings.
const ROUND: &str = "round";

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
pub fn start_lifecycle_worker(
    jobs: &Arc<Jobs>,
    activity: Arc<Activity>,
    day: Duration,
    turns: BucketAssignment,
    notifier: &Arc<Notifier>,
) {
    let notifier = Some(notifier.clone());
    let kind = ExpiryKind::Rules;
    start(jobs, turns, ExpiryWork { store: jobs.store.clone(), activity, notifier, day, kind });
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
    let store = jobs.store.clone();
    let kind = ExpiryKind::IdleUploads(expiry);
    start(jobs, turns, ExpiryWork { store, activity, notifier: None, day, kind });
}

fn start(jobs: &Arc<Jobs>, turns: BucketAssignment, work: ExpiryWork) {
    let ExpiryWork { day, kind, .. } = work;
    jobs.register(kind.job_kind(), Arc::new(work));
    jobs.workers.start_after_pause(ExpiryScheduler {
        jobs: jobs.clone(),
        day,
        turns,
        kind,
        checked: None,
        next: None,
        running: None,
        scan_error: None,
    });
}

struct ExpiryScheduler {
    jobs: Arc<Jobs>,
    day: Duration,
    turns: BucketAssignment,
    kind: ExpiryKind,
    /// The last round for which the *calendar* was checked. The calendar is the cluster document
    /// that the `calendar` module uses to detect a jump of the clock.
    checked: Option<u64>,
    /// The round that is waiting to start, and the time that the calendar confirmed for it.
    next: Option<(u64, u64)>,
    running: Option<JoinHandle<Result<(), StoreError>>>,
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
        if let Some((round, now)) = self.next.take_if(|_| self.running.is_none()) {
            let jobs = self.jobs.clone();
            let new = ExpiryRound { jobs, turns: self.turns.clone(), kind: self.kind, round, now };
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

    async fn check_calendar(&mut self) -> Result<(), StoreError> {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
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
    turns: BucketAssignment,
    kind: ExpiryKind,
    round: u64,
    /// The time at which the round began. Anything that becomes due later is left to the next
    /// round, even if the clock jumps.
    now: u64,
}

impl ExpiryRound {
    /// Runs the job of each assigned bucket. Most errors of a job are only logged. If the store is
    /// full, the round fails and is therefore retried soon, because its deletions would free space.
    async fn run(&self) -> Result<(), StoreError> {
        let mut outcome = Ok(());
        let buckets = bucket_names(&*self.jobs.store).await?;
        for bucket in buckets.iter().filter(|bucket| self.turns.is_mine(bucket, self.round)) {
            match self.run_job(bucket).await {
                Ok(()) | Err(JobError::Store(StoreError::NoSuchBucket { .. })) => {}
                Err(JobError::Store(error @ StoreError::Full { .. })) => outcome = Err(error),
                Err(error) => tracing::warn!(bucket, "cannot apply {}: {error}", self.kind.name()),
            }
        }
        outcome
    }

    async fn run_job(&self, bucket: &str) -> Result<(), JobError> {
        let settings = self.jobs.store.known_settings(bucket).await?;
        if matches!(self.kind, ExpiryKind::Rules) && active_rules(&settings).is_none() {
            return Ok(());
        }
        let kind = self.kind.job_kind();
        let round = format!("{}/{}", self.round, settings.id);
        let has_the_work = |job: &JobView| {
            let is_complete = job.state == JobState::Done && job.count(FAILED) == 0;
            job.kind == kind
                && job.bucket == bucket
                && (!job.has_ended() || (is_complete && job.argument(ROUND) == round))
        };
        if self.jobs.list().await.is_ok_and(|list| list.jobs.iter().any(has_the_work)) {
            return Ok(());
        }
        let due_at = self.now.to_string();
        self.jobs.run(self.jobs.draft(kind, bucket, &[(ROUND, &round), (DUE_AT, &due_at)])).await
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
