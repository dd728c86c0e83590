//! [`RecentReads`]: decides whether a shard is read with direct I/O or through the page cache.
//!
//! Most large objects are read once. Copying them through the page cache costs several times the
//! CPU of a direct read, and evicts the index and the small objects. So the first read of a long
//! range goes to the device, and only a repeated one fills the page cache.
//!
//! From a fast device, a direct read costs no more CPU than a hit in the page cache, and less than
//! a miss. On such a device, repeated reads are therefore direct too. Speed is measured, because
//! cloud volumes and local drives both appear as NVMe devices.

use std::{
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::atomic::{AtomicU8, AtomicU32, Ordering::Relaxed},
};

use holdfast_drive_api::ShardRead;

use crate::volume::read::Medium;

/// The number of reads that a drive remembers. With shards of 1 MiB, they cover more data than the
/// drive's share of a page cache.
const SLOTS: usize = 1 << 16;

/// Reads shorter than this always use the page cache, because reads of neighbouring small ranges
/// often need the same blocks.
const DIRECT_BYTES_MIN: u64 = 512 << 10;

/// A direct read is fast from 1 GB/s on. Local NVMe drives exceed that, and SATA cannot.
const FAST_BYTES_PER_MICROSECOND: u64 = 1_000;

/// Reads shorter than this do not affect the speed score, because they measure a device's latency
/// rather than its speed.
const MEASURED_BYTES_MIN: u64 = 128 << 10;

/// The maximum of a device's speed score. A fast read raises the score by 1, and a slow one lowers
/// it by 1. The device counts as fast while its score is above half of this maximum.
const SPEED_SCORE_MAX: u8 = 32;

/// The last reads of one drive.
pub(crate) struct RecentReads {
    /// A hash table with the fingerprints of recent reads. A collision only makes one read use the
    /// less suitable method.
    fingerprints: Box<[AtomicU32]>,
    speed_score: AtomicU8,
}

impl Default for RecentReads {
    fn default() -> Self {
        let fingerprints = (0..SLOTS).map(|_| AtomicU32::new(0)).collect();
        Self { fingerprints, speed_score: AtomicU8::new(0) }
    }
}

impl RecentReads {
    /// Records a read, and returns where its bytes should come from.
    pub(crate) fn choose_medium(&self, read: &ShardRead) -> Medium {
        let bytes = read.block_count.saturating_mul(read.geometry.block_bytes.into());
        self.choose(&(read.operation, read.first_block), bytes)
    }

    fn choose(&self, range: &impl Hash, bytes: u64) -> Medium {
        if bytes < DIRECT_BYTES_MIN {
            return Medium::Cache;
        }
        let mut hasher = DefaultHasher::new();
        range.hash(&mut hasher);
        let hash = hasher.finish();
        let fingerprint = (hash >> 32) as u32;
        let slot = &self.fingerprints[hash as usize % SLOTS];
        let is_repeated = slot.swap(fingerprint, Relaxed) == fingerprint;
        let is_fast = self.speed_score.load(Relaxed) > SPEED_SCORE_MAX / 2;
        if is_repeated && !is_fast { Medium::Cache } else { Medium::Device }
    }

    /// Records how long a direct read took.
    pub(crate) fn record_direct_read(&self, bytes: u64, micros: u64) {
        if bytes < MEASURED_BYTES_MIN {
            return;
        }
        // Concurrent reads may overwrite each other's update of the score. That only delays the
        // moment at which the device starts or stops counting as fast.
        let score = self.speed_score.load(Relaxed);
        let score = if micros <= bytes / FAST_BYTES_PER_MICROSECOND {
            SPEED_SCORE_MAX.min(score + 1)
        } else {
            score.saturating_sub(1)
        };
        self.speed_score.store(score, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn first_and_second_read(reads: &RecentReads, range: &str) -> [Medium; 2] {
        [reads.choose(&range, MIB), reads.choose(&range, MIB)]
    }

    #[test]
    fn only_a_slow_device_uses_the_page_cache_for_long_reads() {
        let reads = RecentReads::default();
        assert_eq!(first_and_second_read(&reads, "unmeasured"), [Medium::Device, Medium::Cache]);
        // NVMe, with every fourth read delayed by a queue.
        for micros in [300, 300, 300, 5_000].repeat(20) {
            reads.record_direct_read(MIB, micros);
        }
        assert_eq!(first_and_second_read(&reads, "fast"), [Medium::Device; 2]);
        assert_eq!(reads.choose(&"short", 64 << 10), Medium::Cache);
        // SATA, or a cloud volume that has used up its burst.
        for _ in 0..20 {
            reads.record_direct_read(MIB, 2_000);
        }
        assert_eq!(first_and_second_read(&reads, "slow"), [Medium::Device, Medium::Cache]);
    }
}
