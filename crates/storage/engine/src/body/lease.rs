//! A writer's claim on the shards that it uploaded. Dropping the claim frees the shards that no
//! entry refers to. A *pin* makes a drive keep a shard even if its entry is replaced.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use holdfast_drive_api::{DriveRequest, Pin};
use holdfast_types::{OperationId, limits};

use crate::{drives::SetDrives, task};

/// How long a pin lasts unless its writer ends it. Drives keep an upload that no entry refers to
/// for the same time.
const PIN_MICROS: u64 = 10 * limits::REQUEST_MICROS_MAX;

/// The uploaded shards of one operation.
pub(crate) struct UploadLease {
    drives: Arc<SetDrives>,
    operation: OperationId,
    is_pinned: AtomicBool,
    is_stored: AtomicBool,
    pub(super) is_spent: AtomicBool,
}

impl UploadLease {
    pub(super) const fn new(drives: Arc<SetDrives>, operation: OperationId) -> Self {
        Self {
            drives,
            operation,
            is_pinned: AtomicBool::new(false),
            is_stored: AtomicBool::new(false),
            is_spent: AtomicBool::new(false),
        }
    }

    /// Keeps the shards readable even if drives accept their entry and another write replaces it.
    /// The writer may have to upload the body again, and has no other copy.
    pub(super) fn pin(&self) {
        self.is_pinned.store(true, Relaxed);
        self.send(PIN_MICROS, false);
    }

    /// Records that the entry was chosen and that no drive refused it because of a higher ballot,
    /// so no upload is left to free.
    pub(crate) fn mark_stored(&self) {
        self.is_stored.store(true, Relaxed);
    }

    /// Sends a Pin request to all online drives, and does not wait for the replies. On a drive that
    /// misses the message, pins and uploads expire by themselves.
    fn send(&self, ttl_micros: u64, discards_uploads: bool) {
        let operations = vec![self.operation];
        let pin = Pin { operations, lease: self.operation, ttl_micros, discards_uploads };
        let drives = self.drives.clone();
        let up = (0..usize::from(drives.n())).filter(|slot| !drives.health.is_down(*slot));
        let requests = up.map(|slot| (slot, DriveRequest::Pin(pin.clone()))).collect();
        task::detach(async move {
            drives.ask_slots(requests).await;
        });
    }
}

impl Drop for UploadLease {
    fn drop(&mut self) {
        let is_stored = *self.is_stored.get_mut();
        if (*self.is_pinned.get_mut() || !is_stored) && task::has_runtime() {
            self.send(0, !is_stored);
        }
    }
}

impl std::fmt::Debug for UploadLease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "UploadLease({})", self.operation)
    }
}
