//! Tests of speed: how they are bounded, and what came of them.

use serde::{Deserialize, Serialize};

/// The bounds of a test of speed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestBounds {
    /// Bytes of the test file, or of each test object.
    pub bytes: u64,
    /// How long each step takes at most, in milliseconds.
    pub millis: u64,
}

impl TestBounds {
    /// The largest test file or object. It exceeds the caches of drives.
    pub const BYTES_MAX: u64 = 64 << 30;

    /// The longest step: ten minutes, after which the warmest drive is warm.
    pub const MILLIS_MAX: u64 = 600_000;
}

/// How fast a drive is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DriveSpeedView {
    /// The URL of its node.
    pub node: String,
    /// Its path.
    pub path: String,
    /// Bytes written and read.
    pub bytes: u64,
    /// Bytes a second written in order, flushed at the end.
    pub write_rate: u64,
    /// Bytes a second read in order.
    pub read_rate: u64,
    /// Why it was not tested; empty when it was.
    pub error: String,
}

/// How fast objects are written and read at one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectSpeedView {
    /// The node's URL.
    pub node: String,
    /// Bytes of an object.
    pub object_bytes: u64,
    /// Writing them.
    pub put: RequestSpeed,
    /// Reading them.
    pub get: RequestSpeed,
    /// Why it was not tested to the end; empty when it was.
    pub error: String,
}

/// How fast requests of one kind were.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestSpeed {
    /// How many there were.
    pub requests: u64,
    /// Bytes a second while they were under way.
    pub rate: u64,
    /// Half of them took no longer.
    pub median_micros: u64,
    /// The slowest.
    pub longest_micros: u64,
}
