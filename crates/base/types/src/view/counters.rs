//! A node's counters since its process started. A reader computes rates from two samples.

use serde::{Deserialize, Serialize};

/// The counters of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CountersView {
    /// The node's URL.
    pub node: String,
    /// When they were read, in microseconds since its process started.
    pub at_micros: u64,
    /// The upper bounds of the histogram [`OperationCounters::durations`], in microseconds. The
    /// histogram has one more entry, for longer requests.
    pub duration_bounds: Vec<u64>,
    /// Each operation that its clients have requested.
    pub operations: Vec<OperationCounters>,
    /// Its traffic with each other node.
    pub peers: Vec<PeerCounters>,
    /// Why the node sent no report; empty if it sent one.
    pub error: String,
}

/// The requests for one operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperationCounters {
    /// S3's name of the operation.
    pub operation: String,
    /// Requests in flight.
    pub in_flight: u64,
    /// Requests that got a 4xx.
    pub client_errors: u64,
    /// Requests that got a 5xx.
    pub server_errors: u64,
    /// Bytes of the requests' bodies.
    pub received_bytes: u64,
    /// Bytes of the responses' bodies.
    pub sent_bytes: u64,
    /// A histogram of the durations of finished requests, by [`CountersView::duration_bounds`]. It
    /// is not cumulative: each request counts in one entry.
    pub durations: Vec<u64>,
}

/// The traffic with another node, on the connections that this node opened.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerCounters {
    /// The other node's URL.
    pub node: String,
    /// Bytes received from that node.
    pub received_bytes: u64,
    /// Bytes sent to that node.
    pub sent_bytes: u64,
}
