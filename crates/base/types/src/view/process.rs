//! The process of a node.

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
    /// When that was, in microseconds since 1970: each start has another time.
    pub began_at: u64,
    /// Whether the node takes requests.
    pub is_ready: bool,
}

/// What an operator wants a node's process to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProcessOrder {
    /// Say whether it could restart.
    CheckRestart,
    /// End in order, and begin anew.
    Restart,
    /// End in order, until somebody starts it.
    Stop,
}
