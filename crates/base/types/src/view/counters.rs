//! What a node counted since its process began. Rates follow from two of these.

use serde::{Deserialize, Serialize};

/// The counters of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CountersView {
    /// The node's URL.
    pub node: String,
    /// When they were read, in microseconds since its process began.
    pub at_micros: u64,
    /// The bounds of [`OperationCounters::durations`], in microseconds. What takes longer than the last one comes behind it.
    pub duration_bounds: Vec<u64>,
    /// Every operation that its clients asked for.
    pub operations: Vec<OperationCounters>,
    /// Its traffic with each other node.
    pub peers: Vec<PeerCounters>,
    /// Why the node said nothing; empty when it did.
    pub error: String,
}

/// The requests for one operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationCounters {
    /// S3's name of the operation.
    pub operation: String,
    /// Requests under way.
    pub in_flight: u64,
    /// Requests that got a 4xx.
    pub client_errors: u64,
    /// Requests that got a 5xx.
    pub server_errors: u64,
    /// Bytes of the requests' bodies.
    pub received_bytes: u64,
    /// Bytes of the responses' bodies.
    pub sent_bytes: u64,
    /// Requests that have ended, by how long they took: as many as each bound allows and the one before it does not.
    pub durations: Vec<u64>,
}

/// The traffic with another node, on the connections that this one made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerCounters {
    /// The other node's URL.
    pub node: String,
    /// Bytes that came from there.
    pub received_bytes: u64,
    /// Bytes that went there.
    pub sent_bytes: u64,
}
