//! Tells a busy drive from a stuck one.
//!
//! A drive with a long queue keeps completing requests, all of them late. A drive whose device
//! hangs replies at once from memory, or not at all. So only late, successful replies count as
//! progress. A slow network also makes replies from memory late, so only a completed write shows
//! that writes progress.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use holdfast_drive_api::DriveRequest;
use holdfast_types::quorum::DRIVES_MAX;

/// What a message needs of its drives.
#[derive(Clone, Copy)]
pub(super) enum DriveWork {
    /// Every reply waits for a sync of the log.
    Write = 0,
    /// Replies may come from memory.
    Any = 1,
}

impl DriveWork {
    pub(super) fn of<'a>(mut requests: impl Iterator<Item = &'a DriveRequest>) -> Self {
        use DriveRequest::{Accept, Install, Prepare};
        let all_write = requests.all(|it| matches!(it, Accept(_) | Install(_) | Prepare(_)));
        if all_write { Self::Write } else { Self::Any }
    }
}

/// By slot and [`DriveWork`]: when the drive last completed a late request, on the monotonic clock.
#[derive(Default)]
pub(super) struct LateReplies([[AtomicU64; 2]; DRIVES_MAX as usize]);

impl LateReplies {
    pub(super) fn record(&self, slot: usize, work: DriveWork, now_micros: u64) {
        for shown in [work, DriveWork::Any] {
            self.0[slot][shown as usize].fetch_max(now_micros, Relaxed);
        }
    }

    /// Zero if there was none.
    pub(super) fn last_micros(&self, slot: usize, work: DriveWork) -> u64 {
        self.0[slot][work as usize].load(Relaxed)
    }
}
