//! [`Traffic`]: counts the reads and writes of a device, at a cost of a few nanoseconds each.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use holdfast_trace::Counter;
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
    /// Counts a read, whether or not it succeeds.
    pub(crate) fn read(&self, bytes: usize) {
        self.reads.fetch_add(1, Relaxed);
        self.read_bytes.fetch_add(bytes as u64, Relaxed);
        Counter::BytesRead.count(bytes);
    }

    /// Counts a write, whether or not it succeeds.
    pub(crate) fn write(&self, bytes: u64) {
        self.writes.fetch_add(1, Relaxed);
        self.written_bytes.fetch_add(bytes, Relaxed);
        Counter::BytesWritten.count(bytes as usize);
    }

    /// The counts so far. The fields for calls and their durations are left at 0, for the drive's
    /// `Meter` to fill in.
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
