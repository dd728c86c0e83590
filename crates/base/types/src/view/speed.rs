//! The limits and results of speed tests.

use serde::{Deserialize, Serialize};

/// The limits of a speed test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpeedTestLimits {
    /// Bytes of the test file, or of each test object.
    pub bytes: u64,
    /// The time limit of each step, in milliseconds.
    pub millis: u64,
}

impl SpeedTestLimits {
    /// The largest test file or object. It exceeds the caches of drives.
    pub const BYTES_MAX: u64 = 64 << 30;

    /// The longest step: ten minutes, which is enough for any drive to warm up.
    pub const MILLIS_MAX: u64 = 600_000;
}

/// The measured speed of a drive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DriveSpeedView {
    /// The URL of its node.
    pub node: String,
    /// Its path.
    pub path: String,
    /// Bytes written and read.
    pub bytes: u64,
    /// The sequential write speed in bytes per second, including the final flush.
    pub write_rate: u64,
    /// The sequential read speed in bytes per second.
    pub read_rate: u64,
    /// Why it was not tested; empty when it was.
    pub error: String,
}

/// The measured speed at which one node writes and reads objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectSpeedView {
    /// The node's URL.
    pub node: String,
    /// The size of each test object.
    pub object_bytes: u64,
    /// The speed of the writes.
    pub put: RequestSpeed,
    /// The speed of the reads.
    pub get: RequestSpeed,
    /// Why the test did not finish; empty if it did.
    pub error: String,
}

/// The measured speed of one kind of request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestSpeed {
    /// The number of requests.
    pub requests: u64,
    /// The throughput in bytes per second while they were in flight.
    pub rate: u64,
    /// The median latency.
    pub median_micros: u64,
    /// The highest latency.
    pub longest_micros: u64,
}
