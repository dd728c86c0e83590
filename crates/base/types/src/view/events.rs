//! The targets of bucket notifications.

use serde::{Deserialize, Serialize};

/// One target, as one node or the whole cluster sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventTargetView {
    /// `ID:KIND`, such as `jobs:webhook`.
    pub name: String,
    /// The ARN by which rules name it.
    pub arn: String,
    /// Its host and port, without a path or credentials.
    pub address: String,
    /// `environment` or `cluster`; empty if it has waiting events but is not configured.
    pub source: String,
    /// Why the last delivery failed, or why the target is unusable; empty if it works.
    pub error: String,
    /// Events that it accepted since the nodes started.
    pub delivered: u64,
    /// Delivery attempts that have failed since the nodes started.
    pub failed: u64,
    /// Events about reads that were discarded since the nodes started.
    pub skipped: u64,
    /// Stored events that it has not accepted yet.
    pub waiting: u64,
    /// Whether more events wait than were counted.
    pub has_more_waiting: bool,
    /// The age of the oldest waiting event.
    pub oldest_seconds: u64,
}
