//! [`RecentReads`]: decides whether a shard is read with direct I/O or through the page cache.
//!
//! Most large objects are read once. Copying them through the page cache costs several times the
//! CPU of a direct read, and evicts the index and the small objects. So the first read of a range
//! goes to the device, and only a repeated one fills the page cache.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use holdfast_drive_api::ShardRead;

use crate::volume::read::Medium;

/// Reads that a drive remembers. With shards of 1 MiB that is more than its share of a page cache.
const SLOTS: usize = 1 << 16;

/// Shorter reads always use the page cache, because neighbouring ranges share their blocks.
const DIRECT_BYTES_MIN: u64 = 512 << 10;

/// Fingerprints of one drive's last reads. A collision only costs a read in the other way.
pub(crate) struct RecentReads(Box<[AtomicU32]>);

impl Default for RecentReads {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU32::new(0)).collect())
    }
}

impl RecentReads {
    /// Records a read, and returns where its bytes should come from.
    pub(crate) fn choose_medium(&self, read: &ShardRead) -> Medium {
        if read.block_count.saturating_mul(read.geometry.block_bytes.into()) < DIRECT_BYTES_MIN {
            return Medium::Cache;
        }
        let mut hasher = DefaultHasher::new();
        (read.operation, read.first_block).hash(&mut hasher);
        let hash = hasher.finish();
        let fingerprint = (hash >> 32) as u32;
        let is_repeated = self.0[hash as usize % SLOTS].swap(fingerprint, Relaxed) == fingerprint;
        if is_repeated { Medium::Cache } else { Medium::Device }
    }
}
