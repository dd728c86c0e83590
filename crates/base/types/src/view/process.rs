//! The state of a node's process, and the commands that restart or stop it.

use serde::{Deserialize, Serialize};

/// A node's process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessView {
    /// The node's URL.
    pub node: String,
    /// The version of the software.
    pub version: String,
    /// The commit of that build; empty if it is unknown, as in 0.1.0.
    pub commit: String,
    /// Seconds since it was started.
    pub uptime_seconds: u64,
    /// When it started, in microseconds since 1970. A changed value shows that it has restarted.
    pub began_at: u64,
    /// Whether the node accepts requests.
    pub is_ready: bool,
}

/// An operator's command to a node's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProcessCommand {
    /// Only check that the process could restart.
    CheckRestart,
    /// Shut down gracefully and start again.
    Restart,
    /// Shut down gracefully and stay stopped.
    Stop,
}
