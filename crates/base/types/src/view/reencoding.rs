//! The re-encoding of objects that were stored with fewer data shards during an outage.

use serde::{Deserialize, Serialize};

/// The re-encoding in one erasure set, as one of its nodes sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReencodingView {
    /// The set.
    pub set: u32,
    /// Versions that wait in the whole set; `None` until a drive of this node has counted them.
    pub pending_versions: Option<u64>,
    /// Their bytes that wait, without parity.
    pub pending_bytes: Option<u64>,
    /// Versions that this node has re-encoded since its start.
    pub done: u64,
    /// Why versions wait, and what to do about it; empty if nothing is in the way.
    pub obstacle: String,
}
