//! A running bucket job, as its [`JobWork`] sees it. The job's *position* is the key up to which it
//! is done. Its *pace* is the percentage of the time in which it works, and it *rests* for the
//! remainder.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_engine_api::{StoreError, documents::JsonDocument};
use holdfast_macros::dyn_async;
use holdfast_types::{
    seam::Clock,
    view::{JobView, JobsView},
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::records;

/// The most findings (descriptions of problems) that a job keeps. They are limited because they are
/// written each time that the job's position is stored.
const FINDINGS_MAX: usize = 50;
const FINDINGS_BYTES_MAX: usize = 8 << 10;

/// A resting job checks this often whether its pace has changed.
const REST_MICROS_MAX: u64 = 1_000_000;

/// Why a job ended early.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    /// This cluster's object store returned an error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Any other cause, such as another server's error.
    #[error("{0}")]
    Other(String),
}

/// What the jobs of one kind do. Every step must be safe to repeat.
#[dyn_async]
pub trait JobWork: Send + Sync + 'static {
    /// The percentage of the time in which a job of this kind works, unless an operator has set
    /// another pace.
    fn default_pace(&self) -> u8 {
        100
    }

    /// Works on the keys of `bucket` that follow the job's position.
    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError>;

    /// Called after the last bucket.
    async fn finish(&self, _run: &mut JobRun) -> Result<(), JobError> {
        Ok(())
    }
}

/// A job that this node runs.
pub struct JobRun {
    /// The job, including the results since its last position.
    pub job: JobView,
    /// The job as of its last position, which is what gets stored.
    pub(crate) checkpoint: Arc<Mutex<JobView>>,
    pub(crate) list: Arc<JsonDocument<JobsView>>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Makes this node look for waiting jobs at once.
    pub(crate) new_parts: Arc<Notify>,
    pub(crate) default_pace: u8,
    /// The monotonic time of the end of the last rest.
    pub(crate) rested_micros: u64,
}

impl JobRun {
    /// Adds to a counter.
    pub fn add(&mut self, counter: &str, amount: u64) {
        if amount > 0 {
            let count = self.job.progress.counts.entry(counter.to_owned()).or_default();
            *count = count.saturating_add(amount);
        }
    }

    /// Counts a problem in `counter`. Keeps its description, `finding`, unless the job's findings
    /// have reached their limit.
    pub fn report(&mut self, counter: &str, finding: String) {
        self.add(counter, 1);
        let findings = &mut self.job.progress.findings;
        let bytes: usize = findings.iter().map(String::len).sum();
        if findings.len() < FINDINGS_MAX && bytes < FINDINGS_BYTES_MAX {
            findings.push(finding);
        }
    }

    /// Records that all keys up to `key` are done, and sleeps for as long as the job's pace
    /// requires.
    #[dyn_async]
    pub async fn advance(&mut self, key: &str) {
        key.clone_into(&mut self.job.progress.key);
        self.checkpoint.lock().clone_from(&self.job);
        self.rest().await;
    }

    /// Hands the work after the job's position to one part for each element of `arguments`. Each
    /// part also has this job's arguments. Returns `false` if this job must do the work itself,
    /// because the parts cannot be stored or too many jobs are unfinished.
    #[dyn_async]
    pub async fn start_parts(&mut self, arguments: &[BTreeMap<String, String>]) -> bool {
        let now = self.clock.wall_micros();
        let add = |list: &mut JobsView| records::add_parts(list, &self.job, arguments, now);
        let stored = self.list.change(&add).await;
        self.new_parts.notify_one();
        stored.is_ok_and(|list| records::has_parts(&list, &self.job))
    }

    pub(crate) async fn rest(&mut self) {
        let worked = self.clock.monotonic_micros().saturating_sub(self.rested_micros);
        let mut rested = 0;
        loop {
            let set = self.list.last_read().and_then(|it| it.paces.get(&self.job.kind).copied());
            let due = rest_micros(worked, set.unwrap_or(self.default_pace));
            let step = due.saturating_sub(rested).min(REST_MICROS_MAX);
            if step == 0 {
                break;
            }
            tokio::time::sleep(Duration::from_micros(step)).await;
            rested += step;
        }
        self.rested_micros = self.clock.monotonic_micros();
    }
}

fn rest_micros(worked: u64, pace: u8) -> u64 {
    let idle = worked.saturating_mul(100_u8.saturating_sub(pace).into());
    idle.checked_div(pace.into()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_is_the_share_of_work_and_zero_pauses() {
        assert_eq!([100, 50, 10, 0].map(|pace| rest_micros(7, pace)), [0, 7, 63, u64::MAX]);
    }
}
