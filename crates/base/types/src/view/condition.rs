//! The state that only a node itself knows, which complements the view of the cluster.

use serde::{Deserialize, Serialize};

use super::{
    BackupView, DestinationView, HardwareView, HealView, NodeWarning, NodeWorkerView,
    QuarantineView, RefusalSeries, ReplicationPause, ReplyTimes, SizesView,
};

/// A node's own condition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeConditionView {
    /// Its URL.
    pub node: String,
    /// The release that it runs.
    pub release: String,
    /// The commit of that build; empty if it is unknown.
    pub commit: String,
    /// Its rebuilds and healing.
    pub heal: HealView,
    /// The versions that it has found to be beyond repair.
    pub quarantine: QuarantineView,
    /// Its background workers.
    pub workers: Vec<NodeWorkerView>,
    /// Its resource limits.
    pub sizes: SizesView,
    /// The number of its recent requests that failed with a 5xx status other than 501.
    pub failed_requests: u64,
    /// The requests that it keeps refusing.
    pub refusals: Vec<RefusalSeries>,
    /// How quickly its peers reply. Links that have not been up for long are left out.
    pub reply_times: Vec<ReplyTimes>,
    /// The health of its hardware.
    pub hardware: HardwareView,
    /// Its warnings.
    pub warnings: Vec<NodeWarning>,
    /// Whether it is not ready because it lacks a key that the cluster uses. A warning has the fix.
    pub lacks_key: bool,
    /// The abandoned uploads of the whole cluster, if this node is the one that counts them.
    pub abandoned_uploads: Option<AbandonedUploads>,
    /// The cluster's replication destinations, if this node is the one that watches them.
    pub destinations: Vec<DestinationView>,
    /// The cluster's unfinished backup, if there is one.
    pub backup: Option<BackupView>,
    /// Why this node does not replicate although the cluster has destinations.
    pub replication_pause: Option<ReplicationPause>,
    /// Why the node sent no report; empty if it sent one.
    pub error: String,
}

impl NodeConditionView {
    /// The version and commit as `--version` prints them, or `None` if the node did not respond.
    #[must_use]
    pub fn build(&self) -> Option<String> {
        match (self.release.as_str(), self.commit.as_str()) {
            ("", _) => None,
            (release, "") => Some(release.to_owned()),
            (release, commit) => Some(format!("{release} ({commit})")),
        }
    }
}

/// Multipart uploads that have received no part for a day.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AbandonedUploads {
    /// How many there are.
    pub uploads: u64,
    /// The size of their parts.
    pub bytes: u64,
    /// The bucket with the most of these bytes; empty when there is no upload.
    pub largest_bucket: String,
}

/// The last lines of a node's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogView {
    /// The node's URL.
    pub node: String,
    /// The lines, oldest first.
    pub lines: Vec<String>,
    /// Why the node sent no report; empty if it sent one.
    pub error: String,
}
