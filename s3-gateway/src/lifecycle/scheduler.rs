//! Starts the lifecycle jobs of this node's buckets four times a day.
//!
//! A round also starts soon after the node does, so that a machine that runs only a few hours a day
//! has one. A bucket goes to another node in each round, so a node that is offline delays its
//! expiration by one round. If abandoned uploads expire, their jobs have rounds of their own.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use holdfast_engine::StoreError;
use holdfast_jobs::{JobError, Jobs, bucket_names};
use holdfast_types::view::{JobState, JobView};
use tokio::task::JoinHandle;

use super::{
    calendar,
    deletion::{DUE_AT, ExpiryKind, ExpiryWork, FAILED, active_rules},
};
use crate::{activity::Activity, events::Notifier};

/// The first round after midnight finds nearly everything.
const ROUNDS_A_DAY: u32 = 4;

/// The clock is checked at least this often, because it may be set.
const CHECK_MAX: Duration = Duration::from_secs(60);

/// However short the expiry of uploads is, rounds are at least this far apart.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// The argument of a job that names its round and the bucket's settings.
const ROUND: &str = "round";

/// Which buckets are this node's.
#[derive(Clone)]
pub struct Turns {
    here: String,
    others: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
}

impl Turns {
    /// Those of node `here` beside `others`, by names that all nodes have for each other.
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

/// Applies the rules of buckets, as long as `jobs` exists. Must be called within a tokio runtime.
pub fn keep(
    jobs: &Arc<Jobs>,
    activity: Arc<Activity>,
    day: Duration,
    turns: Turns,
    notifier: &Arc<Notifier>,
) {
    let notifier = Some(notifier.clone());
    let kind = ExpiryKind::Rules;
    start(jobs, turns, ExpiryWork { store: jobs.store.clone(), activity, notifier, day, kind });
}

/// Aborts uploads that have received no part for `expiry`, as long as `jobs` exists. Must be
/// called within a tokio runtime.
pub fn expire_uploads(
    jobs: &Arc<Jobs>,
    activity: Arc<Activity>,
    day: Duration,
    turns: Turns,
    expiry: Duration,
) {
    let store = jobs.store.clone();
    let kind = ExpiryKind::IdleUploads(expiry);
    start(jobs, turns, ExpiryWork { store, activity, notifier: None, day, kind });
}

fn start(jobs: &Arc<Jobs>, turns: Turns, work: ExpiryWork) {
    let rounds = run_rounds(Arc::downgrade(jobs), work.day, turns, work.kind);
    jobs.register(work.kind.job_kind(), Arc::new(work));
    tokio::spawn(rounds);
}

async fn run_rounds(jobs: Weak<Jobs>, day: Duration, turns: Turns, kind: ExpiryKind) {
    let day_micros = u64::try_from(day.as_micros()).unwrap_or(u64::MAX);
    let period = match kind {
        ExpiryKind::Rules => day / ROUNDS_A_DAY,
        ExpiryKind::IdleUploads(expiry) => (expiry.min(day) / ROUNDS_A_DAY).max(PERIOD_MIN),
    };
    let period_micros = u64::try_from(period.as_micros()).unwrap_or(u64::MAX);
    let mut looked = None;
    // The last round whose delay was logged.
    let mut warned = None;
    // The round that comes next, and the time that it goes by.
    let mut next: Option<(u64, u64)> = None;
    let mut running: Option<JoinHandle<Result<(), StoreError>>> = None;
    loop {
        tokio::time::sleep(CHECK_MAX.min(day / 100).min(period / 4)).await;
        let Some(jobs) = jobs.upgrade() else { return };
        if let Some(ended) = running.take_if(|running| running.is_finished())
            && let Ok(Err(error)) = ended.await
        {
            tracing::warn!("the lifecycle scan failed: {error}; retrying in a minute");
            looked = None;
        }
        let round = jobs.clock.wall_micros() / period_micros;
        if looked != Some(round) {
            // Also while a long round is running: the calendar is about clocks, not about work.
            match calendar::is_open(&jobs.store, &*jobs.clock, day_micros).await {
                Ok(open) => (looked, next) = (Some(round), open.map(|now| (round, now))),
                Err(error) if warned.replace(round) != Some(round) => {
                    tracing::warn!("lifecycle expiration is delayed: {error}; will retry");
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot check the lifecycle schedule; will retry");
                }
            }
        }
        if let Some((round, now)) = next.take_if(|_| running.is_none()) {
            let new = ExpiryRound { jobs, turns: turns.clone(), kind, round, now };
            running = Some(tokio::spawn(async move { new.run().await }));
        }
    }
}

/// This node's part of one round.
struct ExpiryRound {
    jobs: Arc<Jobs>,
    turns: Turns,
    kind: ExpiryKind,
    round: u64,
    /// When it began. What becomes due later is for the next one, even if the clock jumps.
    now: u64,
}

impl ExpiryRound {
    /// A full store makes it fail. The space is needed, so the round is then repeated soon.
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

    /// Goal: in each round, each bucket has one node, and another than before.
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
            Turns::new(&names[at], &others)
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
