//! [`SetSpaceView`]: the space that a set keeps for re-encoding and moves (INV-SPACE-2).

use serde::{Deserialize, Serialize};

/// How the free space of a set is divided between clients and the work that frees space. All sizes
/// are bytes of objects, without parity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetSpaceView {
    /// What clients may still write. `None` if only the drives limit them.
    pub writable_bytes: Option<u64>,
    /// The space that clients may not use, because re-encoding or a move needs it.
    pub reserved_bytes: u64,
    /// The size of the objects that have extra parity, and wait for re-encoding.
    pub reencode_bytes: u64,
}
