//! The background workers of a node. A *round* is one run of a worker's repeated task.

use serde::{Deserialize, Serialize};

/// One worker on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeWorkerView {
    /// Its name, which is the same on all nodes and in all releases.
    pub name: String,
    /// False while this node leaves the work to another one.
    pub is_active: bool,
    /// Whether the next node should do the work too, because the worker keeps failing on this node.
    pub needs_failover: bool,
    /// For how long its rounds have been failing, if the last one failed.
    pub failing_seconds: Option<u64>,
    /// For how long it has had work that makes no progress, although it does not fail.
    pub waiting_seconds: Option<u64>,
    /// The reason for that wait; empty if it does not wait.
    pub waiting_for: String,
    /// When a round last succeeded, in microseconds since the Unix epoch; `None` if no round has
    /// succeeded since the worker became active.
    pub last_success_micros: Option<u64>,
    /// The error of the last round that failed, even if later ones succeeded.
    pub last_error: String,
    /// The cause of that error, if it is one that `adminctl status` treats specially.
    pub cause: Option<WorkerCause>,
    /// Rounds that failed since the node started.
    pub failures: u64,
    /// Those of them that ended in a panic.
    pub panics: u64,
}

/// Why a round has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkerCause {
    /// Too few drives of a set are reachable, or have free space.
    LacksDrives,
    /// See [`super::WarningKind::Demoted`].
    Demoted,
    /// See [`super::WarningKind::TwoPrimaries`].
    TwoPrimaries,
    /// A cause that only a newer release knows.
    #[serde(other)]
    Other,
}

impl NodeWorkerView {
    /// Whether it is active, and its last round succeeded.
    #[must_use]
    pub const fn is_working(&self) -> bool {
        self.is_active && self.failing_seconds.is_none() && self.last_success_micros.is_some()
    }
}
