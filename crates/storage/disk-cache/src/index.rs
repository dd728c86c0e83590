//! Which files the cache has, and which of them is evicted next.
//!
//! B-trees are used because they never stall a request to rehash, and never double their memory.

use std::collections::{BTreeMap, BTreeSet};

use crate::layout::CacheFileId;

/// The cache keeps at most one file for this much of its size, which limits its memory however
/// small the objects are. A file costs about 160 bytes here and in `uncached_reads` together.
const BYTES_PER_FILE: u64 = 2 << 20;

/// Even a small cache can keep this many files.
const FILES_MIN: u64 = 1 << 16;

/// What is known about one file.
#[derive(Clone, Copy, Default)]
pub(crate) struct IndexedFile {
    /// A bit for each block that the file may have. A scan sets all, and misses clear them.
    pub(crate) blocks: u64,
    /// The disk space that it takes, at most.
    pub(crate) bytes: u64,
    pub(crate) read_at_micros: u64,
}

#[derive(Default)]
pub(crate) struct CacheIndex {
    files: BTreeMap<CacheFileId, IndexedFile>,
    /// The candidates for eviction and expiry, by the time of their last read.
    by_age: BTreeSet<(u64, CacheFileId)>,
    pub(crate) used_bytes: u64,
    /// The cache's size, or less if the disk has no space for that.
    pub(crate) limit_bytes: u64,
    pub(crate) files_max: usize,
}

impl CacheIndex {
    pub(crate) fn new(capacity_bytes: u64) -> Self {
        let files_max = (capacity_bytes / BYTES_PER_FILE).max(FILES_MIN) as usize;
        Self { limit_bytes: capacity_bytes, files_max, ..Self::default() }
    }

    pub(crate) fn file_count(&self) -> usize {
        self.files.len()
    }

    pub(crate) fn get(&self, id: CacheFileId) -> Option<IndexedFile> {
        self.files.get(&id).copied()
    }

    /// Adds a file, or replaces what is known about it.
    pub(crate) fn insert(&mut self, id: CacheFileId, file: IndexedFile) {
        self.remove(id);
        self.files.insert(id, file);
        self.by_age.insert((file.read_at_micros, id));
        self.used_bytes += file.bytes;
    }

    pub(crate) fn remove(&mut self, id: CacheFileId) -> Option<IndexedFile> {
        let file = self.files.remove(&id)?;
        self.by_age.remove(&(file.read_at_micros, id));
        self.used_bytes -= file.bytes;
        Some(file)
    }

    pub(crate) fn forget_blocks(&mut self, id: CacheFileId, blocks: u64) {
        if let Some(file) = self.files.get_mut(&id) {
            file.blocks &= !blocks;
        }
    }

    /// The file that was not read for the longest time, and the time of that read.
    pub(crate) fn oldest(&self) -> Option<(u64, CacheFileId)> {
        self.by_age.first().copied()
    }

    /// Whether the file `id` can grow by `bytes` without an eviction.
    pub(crate) fn has_space(&self, id: CacheFileId, bytes: u64) -> bool {
        (bytes == 0 || self.used_bytes + bytes <= self.limit_bytes)
            && (self.files.len() < self.files_max || self.files.contains_key(&id))
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.used_bytes > self.limit_bytes || self.files.len() > self.files_max
    }
}
