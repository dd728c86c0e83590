//! A temporary copy that keeps an object at the destination while keys swap objects (INV-FEED-8).
//!
//! When keys `a` and `b` swap objects, sending `a` overwrites the destination's only copy of the
//! object that moves to `b`, and vice versa. The newer object is therefore first sent under a
//! temporary key. The delete of that key is queued before the copy is sent, and like any delete it
//! waits for the earlier writes (INV-FEED-5).

use bytes::Bytes;
use holdfast_engine_api::replication::{ChangeKind, LocalVersion, VersionChange};
use holdfast_services::destinations::RemoteDestination;
use holdfast_types::{HybridTime, limits::KEY_BYTES_MAX};

/// The longest segment of a key that MinIO stores.
const SEGMENT_BYTES_MAX: usize = 255;

/// An object of the source, and the temporary key for it.
#[derive(Debug)]
pub(super) struct SwapCopy {
    /// The write of the object under its own key.
    pub(super) original: VersionChange,
    pub(super) key: Bytes,
}

impl SwapCopy {
    /// `write` names the bucket and key that have `state`.
    pub(super) fn new(
        destination: &RemoteDestination,
        write: &VersionChange,
        state: &LocalVersion,
    ) -> Self {
        let name = String::from_utf8_lossy(&write.key);
        let key = temporary_key(&name, state.order, destination.remote_prefix.len()).into();
        let original = VersionChange {
            kind: ChangeKind::Written,
            size: state.meta.size,
            order: state.order,
            ..write.clone()
        };
        Self { original, key }
    }

    /// The change that deletes the copy.
    pub(super) fn removal(&self, now_micros: u64) -> VersionChange {
        VersionChange {
            key: self.key.clone(),
            kind: ChangeKind::Removed,
            size: 0,
            order: HybridTime(self.original.order.0 + 1),
            time_micros: now_micros,
            ..self.original.clone()
        }
    }
}

/// Starts with the object's own key, so that policies and a mirror's prefix apply to it too.
fn temporary_key(key: &str, order: HybridTime, prefix_bytes: usize) -> String {
    let suffix = format!(".holdfast-swap-{:016x}", order.0);
    let segment_start = key.rfind('/').map_or(0, |at| at + 1);
    let limit = (segment_start + SEGMENT_BYTES_MAX).min(KEY_BYTES_MAX.saturating_sub(prefix_bytes));
    let kept = key.floor_char_boundary(limit.saturating_sub(suffix.len()));
    format!("{}{suffix}", &key[..kept])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_key_is_one_that_destinations_can_store() {
        let name = |key: &str| temporary_key(key, HybridTime(0xab), 10);
        assert_eq!(name("dir/b"), "dir/b.holdfast-swap-00000000000000ab");
        assert_eq!(name(&"x".repeat(255)).len(), SEGMENT_BYTES_MAX);
        assert!(name(&"ä/".repeat(338)).len() + 10 <= KEY_BYTES_MAX);
    }
}
