//! A node's limits on concurrency and memory, and the sizes of its drives' files and caches.

use serde::{Deserialize, Serialize};

/// The limits of a node, and the resources from which they are derived.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SizesView {
    /// The node's URL.
    pub node: String,
    /// Memory that it may use.
    pub memory_bytes: u64,
    /// The source of that number: `machine`, `container` or `setting`.
    pub memory_of: String,
    /// Processors that it may use.
    pub processors: u64,
    /// Files and connections that it may have open.
    pub open_files_max: u64,
    /// The factor by which its drives' size settings are scaled down; 1 except in tests.
    pub scale: u64,
    /// The limit on concurrent S3 requests. Further requests wait in a queue.
    pub requests: u64,
    /// The memory for object bodies.
    pub body_bytes: u64,
    /// The memory for restoring shards.
    pub restored_bytes: u64,
    /// The memory for data that waits to be written to the logs of all drives.
    pub log_bytes: u64,
    /// The memory for data that waits to be written to the volumes of all drives.
    pub stream_bytes: u64,
    /// The memory for calls from other nodes.
    pub peer_bytes: u64,
    /// The memory for bodies that are buffered before their request is processed, such as XML.
    pub held_bytes: u64,
    /// The number of registers that a rebuild works on at a time while clients are idle.
    pub rebuilt_at_once: u64,
    /// The sum of all memory limits, including those of the drives.
    pub bounded_bytes: u64,
    /// The drives.
    pub drives: Vec<DriveSizesView>,
    /// Why the node sent no report; empty if it sent one.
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
    /// The largest size that the memtable reaches before it is written as a sorted run.
    pub overlay_bytes: u64,
    /// The size of the cache for blocks of sorted runs.
    pub cache_bytes: u64,
    /// The limit on open volumes, which also applies to open log segments.
    pub open_files_max: u64,
    /// The free space that writes of new data may not use.
    pub reserve_bytes: u64,
    /// Seconds from the start of one scrub pass to the start of the next.
    pub scrub_every_seconds: u64,
}
