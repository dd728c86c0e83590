//! A cache of the verified blocks of sorted runs, with one byte budget for all runs of a drive.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;

use super::RunId;

/// The memory of a block's map and queue entries.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// The cache is split into *parts*. This is their minimum size, so that each holds many blocks of
/// any usual length.
const PART_BYTES_MIN: usize = 4 << 20;

/// The most parts. Each has its own lock, because many threads use a large cache at once.
const PARTS_MAX: usize = 64;

/// A FIFO cache with a second chance: a block that was read since it was queued is queued again
/// instead of being evicted.
#[derive(Debug)]
pub struct BlockCache {
    parts: Vec<Mutex<CacheShard>>,
    part_bytes_max: usize,
}

#[derive(Debug, Default)]
struct CacheShard {
    /// Grouped by run, so that all blocks of a removed run can be dropped in one step.
    runs: HashMap<RunId, CachedBlocks>,
    /// The eviction order. Entries of removed runs stay here, and are skipped.
    queue: VecDeque<(RunId, u64)>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct CachedBlocks {
    held: HashMap<u64, CachedBlock>,
    bytes: usize,
}

#[derive(Debug)]
struct CachedBlock {
    block: Bytes,
    asked: bool,
}

impl BlockCache {
    /// A cache of at most `budget_bytes`.
    #[must_use]
    pub fn new(budget_bytes: usize) -> Self {
        let count = (budget_bytes / PART_BYTES_MIN).clamp(1, PARTS_MAX);
        let parts = (0..count).map(|_| Mutex::default()).collect();
        Self { parts, part_bytes_max: budget_bytes / count }
    }

    /// Consecutive blocks go to different parts.
    fn part(&self, run: RunId, block: u64) -> &Mutex<CacheShard> {
        &self.parts[(run.0.wrapping_add(block) % self.parts.len() as u64) as usize]
    }

    /// The block, if it is cached.
    #[must_use]
    pub fn get(&self, run: RunId, block: u64) -> Option<Bytes> {
        let mut part = self.part(run, block).lock();
        let slot = part.runs.get_mut(&run)?.held.get_mut(&block)?;
        slot.asked = true;
        Some(slot.block.clone())
    }

    /// Adds a verified block, and evicts others as needed. A very large block is not cached.
    pub fn put(&self, run: RunId, block: u64, bytes: Bytes) {
        let cost = bytes.len() + ENTRY_OVERHEAD_BYTES;
        if cost > self.part_bytes_max / 2 {
            return;
        }
        let mut part = self.part(run, block).lock();
        let is_held = |blocks: &CachedBlocks| blocks.held.contains_key(&block);
        if part.runs.get(&run).is_some_and(is_held) {
            return;
        }
        part.make_room(self.part_bytes_max.saturating_sub(cost));
        part.bytes += cost;
        part.queue.push_back((run, block));
        let blocks = part.runs.entry(run).or_default();
        blocks.bytes += cost;
        blocks.held.insert(block, CachedBlock { block: bytes, asked: false });
    }

    /// Drops the blocks of a removed run.
    pub fn forget(&self, run: RunId) {
        for part in &self.parts {
            let gone = {
                let mut part = part.lock();
                let gone = part.runs.remove(&run);
                part.bytes -= gone.as_ref().map_or(0, |blocks| blocks.bytes);
                gone
            };
            // Freeing a gigabyte of blocks is slow, so it happens outside the lock.
            drop(gone);
        }
    }

    /// Bytes held, overhead included.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.lock().bytes).sum()
    }
}

impl CacheShard {
    fn make_room(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max {
            let Some((run, block)) = self.queue.pop_front() else { return };
            let Some(blocks) = self.runs.get_mut(&run) else { continue };
            let Some(slot) = blocks.held.get_mut(&block) else { continue };
            if std::mem::take(&mut slot.asked) {
                self.queue.push_back((run, block));
                continue;
            }
            let cost = slot.block.len() + ENTRY_OVERHEAD_BYTES;
            blocks.held.remove(&block);
            blocks.bytes -= cost;
            self.bytes -= cost;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cache stays within its budget and keeps a block that is in use. The test adds ten times
    /// the budget, and reads the first block before each addition.
    #[test]
    fn the_budget_holds_and_used_blocks_stay() {
        let cache = BlockCache::new(100_000);
        let block = Bytes::from(vec![0; 10_000]);
        cache.put(RunId(1), 0, block.clone());
        for n in 1..100 {
            assert!(cache.get(RunId(1), 0).is_some(), "after {n}");
            cache.put(RunId(1), n, block.clone());
            assert!(cache.bytes() <= 100_000);
        }
        assert!(cache.get(RunId(1), 50).is_none());
        cache.forget(RunId(1));
        assert_eq!(cache.bytes(), 0);
        cache.put(RunId(2), 0, Bytes::from(vec![0; 50_000]));
        assert!(cache.get(RunId(2), 0).is_none(), "one block must not drive all others out");
    }

    /// A large cache uses all its parts and stays within its budget while runs are added and
    /// removed, although removed runs leave entries in the queue. The test adds 128 MiB from each
    /// of ten runs to a cache of 64 MiB.
    #[test]
    fn a_large_cache_is_used_whole() {
        let budget = 64 << 20;
        let cache = BlockCache::new(budget);
        assert!(cache.parts.len() > 8);
        let block = Bytes::from(vec![0; 64 << 10]);
        for run in (1..=10).map(RunId) {
            (0..2_048).for_each(|n| cache.put(run, n, block.clone()));
            assert!(cache.bytes() <= budget && cache.bytes() > budget / 10 * 9);
            let held = (0..2_048).filter(|n| cache.get(run, *n).is_some()).count();
            assert!(held > 900, "{held}");
            if run.0 % 2 == 0 {
                cache.forget(run);
                assert!(cache.bytes() < budget / 10);
            }
        }
        let queued: usize = cache.parts.iter().map(|part| part.lock().queue.len()).sum();
        assert!(queued < 4 * 1_024, "{queued}");
    }
}
