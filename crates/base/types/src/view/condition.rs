//! The state that only a node itself knows, which complements the view of the cluster.

use serde::{Deserialize, Serialize};

use super::{
    BackupView, DestinationView, HardwareView, HealView, NodeWarning, NodeWorkerView,
    QuarantineView, ReplicationPause, SizesView, WarningKind,
};

/// A node's own condition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeConditionView {
    /// Its URL.
    pub node: String,
    /// The release that it runs.
    pub release: String,
    /// The commit of that build; empty if it is unknown, as in 0.1.0.
    pub commit: String,
    /// Its rebuilds and healing.
    pub heal: HealView,
    /// The versions that it has found to be beyond repair.
    pub quarantine: QuarantineView,
    /// Its background workers; none for an older release.
    pub workers: Vec<NodeWorkerView>,
    /// Its resource limits.
    pub sizes: SizesView,
    /// The number of its recent requests that failed with a 5xx status other than 501.
    pub failed_requests: u64,
    /// The health of its hardware.
    pub hardware: HardwareView,
    /// Its warnings; none from older releases. Use [`Self::all_warnings`]. The four lists of
    /// warnings below repeat their texts for those releases.
    pub warnings: Vec<NodeWarning>,
    /// Problems of its certificates, each with its fix.
    pub certificate_warnings: Vec<String>,
    /// Its problems with the key ring, each with its fix.
    pub key_warnings: Vec<String>,
    /// Whether it is not ready because it lacks a key that the cluster uses. The first of
    /// `key_warnings` then has the fix.
    pub lacks_key: bool,
    /// Its problems with notification targets, each with its fix.
    pub event_warnings: Vec<String>,
    /// The differences between its volumes and the cluster, each with its fix.
    pub volume_warnings: Vec<String>,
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
    /// Sets the warnings, and adds each text to the list in which older releases expect it.
    #[must_use]
    pub fn with_warnings(mut self, warnings: Vec<NodeWarning>) -> Self {
        use WarningKind as Kind;
        for NodeWarning { kind, text } in &warnings {
            let list = match kind {
                Kind::KeyUnavailable | Kind::OldRootKey | Kind::NoRootKey => &mut self.key_warnings,
                Kind::Certificate => &mut self.certificate_warnings,
                Kind::Events | Kind::Demoted | Kind::TwoPrimaries | Kind::Site => {
                    &mut self.event_warnings
                }
                Kind::Volumes | Kind::UnfinishedAccept | Kind::Other => &mut self.volume_warnings,
            };
            list.push(text.clone());
        }
        Self { warnings, ..self }
    }

    /// Its warnings. Those of an older release have the kind [`WarningKind::Other`].
    #[must_use]
    pub fn all_warnings(&self) -> Vec<NodeWarning> {
        if !self.warnings.is_empty() {
            return self.warnings.clone();
        }
        let texts = self.key_warnings.iter().chain(&self.certificate_warnings);
        let texts = texts.chain(&self.event_warnings).chain(&self.volume_warnings);
        texts.map(|text| NodeWarning::new(WarningKind::Other, text)).collect()
    }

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
