//! Data moves between pools, as operators see them.

use serde::{Deserialize, Serialize};

/// The state of the move towards the layout's newest map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveStatus {
    /// The map that the counters refer to.
    pub goal: u32,
    /// Whether an operator has paused the move.
    pub paused: bool,
    /// The limit for the whole cluster in bytes per second; 0 means no limit.
    pub rate_limit: u64,
    /// When the move began, in microseconds since the Unix epoch.
    pub started_micros: u64,
    /// When the move ended; 0 while it is in progress.
    pub finished_micros: u64,
    /// Object bytes copied, without parity.
    pub bytes_moved: u64,
    /// Object versions and parts copied.
    pub versions_moved: u64,
    /// Registers that were found equal in both pools before the new pool took over their keys.
    pub versions_compared: u64,
    /// Unreadable versions and parts that the move has given up as lost.
    pub versions_lost: u64,
    /// Object bytes copied per second, recently.
    pub bytes_per_second: u64,
    /// The number of buckets in the cluster. After the move, the number of buckets that the move
    /// has covered.
    pub buckets: u64,
    /// Buckets that have not reached the goal.
    pub buckets_left: u64,
    /// The buckets that nodes are moving now.
    pub active: Vec<ActiveMove>,
    /// The problems that block the move.
    pub blockers: Vec<MoveBlocker>,
    /// The result of the final scan of each pool that was emptied.
    pub proofs: Vec<PoolProof>,
}

impl MoveStatus {
    /// Whether every bucket has reached the goal.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.buckets_left == 0
    }
}

/// A bucket that a node is moving.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ActiveMove {
    /// The bucket's name.
    pub bucket: String,
    /// The node's name.
    pub node: String,
    /// The key that the move has reached.
    pub position: String,
}

/// A problem that blocks a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveBlocker {
    /// The bucket; empty for the registry.
    pub bucket: String,
    /// The key; empty if the cause is not a single key.
    pub key: String,
    /// The error, which names the drives involved.
    pub cause: String,
    /// Whether the key cannot be copied because its new pool is full.
    pub lacks_space: bool,
}

/// An unreadable version, or part of an open upload, that a move has given up.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct LostVersion {
    /// The bucket's name.
    pub bucket: String,
    /// The object's key.
    pub key: String,
    /// The version ID that clients knew; empty for a part.
    pub version_id: String,
    /// The number of a part.
    pub part: Option<u16>,
    /// The size in bytes.
    pub size: u64,
    /// The object's ETag; empty for a part.
    pub etag: String,
    /// When it was written, in microseconds since the Unix epoch.
    pub modified_micros: u64,
}

/// A page of the versions that moves have given up. A version may be on several pages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LostVersionPage {
    /// The versions. There may be none although another page follows.
    pub versions: Vec<LostVersion>,
    /// The marker of the next page, if there is one.
    pub next: Option<String>,
}

/// The result of scanning a drained pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolProof {
    /// The pool's index.
    pub pool: u16,
    /// When the scan ended, in microseconds since the Unix epoch.
    pub scanned_micros: u64,
    /// [`MoveStatus::versions_compared`] at that time.
    pub versions_compared: u64,
    /// Live keys that are still in the pool. The pool retires only if there are none.
    pub left: u64,
    /// The first few of them, as `bucket/key`.
    pub left_keys: Vec<String>,
}
