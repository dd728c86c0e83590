//! [`Traffic`]: how much is read from a device and written to it. Counting costs a read or write some nanoseconds.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use holdfast_types::DriveIo;

/// Counters that all files of a device share.
#[derive(Debug, Default)]
pub struct Traffic {
    reads: AtomicU64,
    read_bytes: AtomicU64,
    writes: AtomicU64,
    written_bytes: AtomicU64,
}

impl Traffic {
    /// Counts a read that was asked for.
    pub(crate) fn read(&self, bytes: usize) {
        self.reads.fetch_add(1, Relaxed);
        self.read_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Counts a write that was asked for.
    pub(crate) fn write(&self, bytes: u64) {
        self.writes.fetch_add(1, Relaxed);
        self.written_bytes.fetch_add(bytes, Relaxed);
    }

    /// What was counted. Calls and their times are not known here.
    #[must_use]
    pub fn counted(&self) -> DriveIo {
        DriveIo {
            reads: self.reads.load(Relaxed),
            read_bytes: self.read_bytes.load(Relaxed),
            writes: self.writes.load(Relaxed),
            written_bytes: self.written_bytes.load(Relaxed),
            ..DriveIo::default()
        }
    }
}
