//! The faults that a node remembers of its disks and of itself, and the speed of its drives.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The health of a node's hardware; empty from gateways.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareView {
    /// The disks with recent faults.
    pub failing_disks: Vec<FailingDiskView>,
    /// How often the node has ended without shutting down; 0 unless that keeps happening.
    pub crashes: u64,
    /// The seconds since the node started after the last of those crashes.
    pub seconds_since_crash: u64,
    /// The recent median time of a log write with its flush, by drive ID. Drives with few recent
    /// writes are left out.
    pub log_write_micros: BTreeMap<String, u64>,
}

/// A disk with recent faults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingDiskView {
    /// Its path in the node's volumes.
    pub path: String,
    /// The IDs of the drives that have been on it since its first fault.
    pub drives: Vec<String>,
    /// The unreadable sectors that were found.
    pub bad_sectors: u64,
    /// The corrupt shards that were found.
    pub corrupt_shards: u64,
    /// How often its drive has failed and come back; 0 unless that keeps happening.
    pub flaps: u64,
    /// The seconds since its last fault.
    pub seconds_since_fault: u64,
}
