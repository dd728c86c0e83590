//! Bucket jobs, as they are stored and shown.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The unfinished and the recent jobs of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobsView {
    /// Oldest first.
    pub jobs: Vec<JobView>,
    /// For each kind of job, the percentage of the time that it may spend working.
    pub paces: BTreeMap<String, u8>,
}

/// One pass over a bucket, or over all buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobView {
    /// Its ID: random hex digits.
    pub id: String,
    /// Its kind, such as `lifecycle` or `heal`.
    pub kind: String,
    /// Its bucket; empty for all buckets.
    pub bucket: String,
    /// Its arguments, whose meaning depends on the kind.
    pub arguments: BTreeMap<String, String>,
    /// Whether and how it has ended.
    pub state: JobState,
    /// The node that runs it, or ran it last.
    pub owner: String,
    /// When it started, in microseconds since the Unix epoch.
    pub started_micros: u64,
    /// When its owner last stored it.
    pub updated_micros: u64,
    /// Why it failed, or why it waits.
    pub error: String,
    /// Its position and results so far.
    pub progress: JobProgress,
}

/// The state of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobState {
    /// Its owner works on it.
    #[default]
    Running,
    /// It waits for its turn to run, or for a retry after an error.
    Waiting,
    /// It reached the end. Individual objects may have failed.
    Done,
    /// An error ended it.
    Failed,
    /// An operator ended it.
    Cancelled,
}

/// The position of a job, and its results up to there.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobProgress {
    /// The bucket that it works on.
    pub bucket: String,
    /// The last key in that bucket whose versions are all done.
    pub key: String,
    /// Counters by name. One that is absent is 0.
    pub counts: BTreeMap<String, u64>,
    /// Digests in hex, by name.
    pub digests: BTreeMap<String, String>,
    /// The first failures or differences.
    pub findings: Vec<String>,
}

impl JobView {
    /// The value of an argument; empty if it is absent.
    #[must_use]
    pub fn argument(&self, name: &str) -> &str {
        self.arguments.get(name).map_or("", String::as_str)
    }

    /// The value of a counter.
    #[must_use]
    pub fn count(&self, name: &str) -> u64 {
        self.progress.counts.get(name).copied().unwrap_or(0)
    }

    /// Whether it is done, has failed or was cancelled.
    #[must_use]
    pub const fn has_ended(&self) -> bool {
        !matches!(self.state, JobState::Running | JobState::Waiting)
    }
}

/// When lifecycle rules next read the objects of a bucket.
#[derive(Debug, Serialize, Deserialize)]
pub struct NextScan {
    /// The bucket.
    pub bucket: String,
    /// When the last complete scan began, if it still counts.
    pub last_scan_micros: Option<u64>,
    /// The bucket is skipped until this time. `None` if it waits only for its job to start, or its
    /// rules are paused.
    #[serde(rename = "skipped_until_micros")]
    pub micros: Option<u64>,
    /// The reason for that time.
    pub reason: String,
}
