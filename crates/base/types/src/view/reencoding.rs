//! The re-encoding of objects that were stored with fewer data shards during an outage.

use serde::{Deserialize, Serialize};

/// The re-encoding in one erasure set, as one of its nodes sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReencodingView {
    /// The set.
    pub set: u32,
    /// Versions in the whole set that wait for re-encoding; `None` until a drive of this node has
    /// counted them.
    pub pending_versions: Option<u64>,
    /// The bytes to re-encode in those versions, without parity.
    pub pending_bytes: Option<u64>,
    /// Versions that this node has re-encoded since its start.
    pub done: u64,
    /// Why re-encoding is blocked, with the fix; empty if it is not.
    pub obstacle: String,
    /// Whether it has found no space for so long that it needs an operator to free some.
    pub lacks_space: bool,
}
