//! How much each bucket contains.

use serde::{Deserialize, Serialize};

/// The usage and quota of one bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketUsageView {
    /// The bucket's name.
    pub bucket: String,
    /// Keys whose latest version is not a delete marker.
    pub objects: u64,
    /// Current and noncurrent versions, without delete markers.
    pub versions: u64,
    /// Delete markers.
    pub delete_markers: u64,
    /// Bytes of all versions, without parity.
    pub bytes: u64,
    /// The limit on `bytes`, if there is one.
    pub quota_bytes: Option<u64>,
    /// Whether the quota deletes the oldest objects instead of refusing new ones.
    pub quota_evicts: bool,
}
