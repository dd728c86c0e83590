//! What a node takes on at a time, and how large it makes things.

use serde::{Deserialize, Serialize};

/// The sizes of a node, and what they follow from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SizesView {
    /// The node's URL.
    pub node: String,
    /// Memory that it may use.
    pub memory_bytes: u64,
    /// Where that number comes from: the machine, its container, or the setting.
    pub memory_of: String,
    /// Processors that it may use.
    pub processors: u64,
    /// Files and connections that it may have open.
    pub open_files_max: u64,
    /// What the sizes of its drives are divided by; 1 but for tests.
    pub scale: u64,
    /// S3 requests worked on at a time; more wait for their turn.
    pub requests: u64,
    /// Bytes of bodies in memory at a time.
    pub body_bytes: u64,
    /// Bytes of shards in memory that are being restored.
    pub restored_bytes: u64,
    /// Bytes on their way into the logs of all drives.
    pub log_bytes: u64,
    /// Bytes on their way into the volumes of all drives.
    pub stream_bytes: u64,
    /// Bytes of other nodes' calls in memory.
    pub peer_bytes: u64,
    /// Bytes in memory of requests that are read whole before anything can be done.
    pub held_bytes: u64,
    /// Registers that a rebuild works on at a time when clients ask for nothing.
    pub rebuilt_at_once: u64,
    /// Memory that all of these bounds, and those of the drives, come to.
    pub bounded_bytes: u64,
    /// The drives.
    pub drives: Vec<DriveSizesView>,
    /// Why the node said nothing; empty when it did.
    pub error: String,
}

/// The sizes of a drive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DriveSizesView {
    /// Its path.
    pub path: String,
    /// Its share of its file system.
    pub capacity_bytes: u64,
    /// Bytes of a log segment.
    pub segment_bytes: u64,
    /// Bytes of its largest volumes.
    pub volume_bytes: u64,
    /// Records in memory at which a run is written, at the latest.
    pub overlay_bytes: u64,
    /// Blocks of runs kept in memory.
    pub cache_bytes: u64,
    /// Volumes, and as many log segments, that are open at a time.
    pub open_files_max: u64,
    /// Bytes that Puts leave free.
    pub reserve_bytes: u64,
    /// Seconds from the begin of a scrub to that of the next.
    pub scrub_every_seconds: u64,
}
