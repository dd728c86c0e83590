//! The destinations of replication, and how far behind they are.

use serde::{Deserialize, Serialize};

/// One destination, as the whole cluster sees it. A node's own report has only the ID, the counters
/// and the errors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DestinationView {
    /// Its ID.
    pub id: String,
    /// The ARN by which rules name it.
    pub arn: String,
    /// `holdfast`, `minio`, `mirror` or `site`.
    pub kind: String,
    /// The source bucket; empty for a site.
    pub bucket: String,
    /// The first endpoint, followed by the remote bucket.
    pub url: String,
    /// All endpoints.
    pub endpoints: Vec<String>,
    /// The access key that signs requests to it.
    pub access_key: String,
    /// The limit in bytes per second; 0 for none.
    pub bandwidth: u64,
    /// When it was added, in microseconds since the Unix epoch.
    pub created_micros: u64,
    /// Whether new writes are sent to it. That requires an enabled rule, a mirror or a site.
    pub is_used: bool,
    /// Changes that it does not have yet.
    pub waiting: u64,
    /// Whether more changes wait than were counted.
    pub has_more_waiting: bool,
    /// The age of the oldest waiting change.
    pub oldest_seconds: u64,
    /// Every write that was acknowledged before this time has arrived.
    pub recovery_point_micros: Option<u64>,
    /// The age of the recovery point.
    pub lag_seconds: Option<u64>,
    /// Why there is no recovery point; empty if there is one.
    pub unknown_reason: String,
    /// The progress of a running resync; empty if none runs.
    pub resync: String,
    /// Changes that it accepted since the nodes started.
    pub sent: u64,
    /// The bytes of their bodies.
    pub sent_bytes: u64,
    /// Attempts that failed since the nodes started.
    pub failed: u64,
    /// Why the last attempt failed; empty if the destination works.
    pub error: String,
    /// Some keys whose last attempt failed.
    pub failing_keys: Vec<FailingKeyView>,
    /// The failing or slow write that later deletes wait for, with the fix; empty if there is none.
    pub blocking_write: String,
}

/// A key that could not be sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingKeyView {
    /// The source bucket.
    pub bucket: String,
    /// The object's key.
    pub key: String,
    /// The version's ID; empty without versioning.
    pub version: String,
    /// The cause.
    pub error: String,
    /// The time of the attempt, in microseconds since the Unix epoch.
    pub time_micros: u64,
}
