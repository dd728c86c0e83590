//! Which files the cache has, which are pinned, and which of the others is evicted next.
//!
//! A *pin* is a named group of files that are safe from eviction and expiry while they fit the
//! disk.
//!
//! B-trees are used because they never stall a request to rehash, and never double their memory.

use std::collections::{BTreeMap, BTreeSet};

use crate::layout::CacheFileId;

/// The limit on the number of files is the cache's size divided by this, but at least
/// [`FILES_MIN`]. That limits the cache's memory use however small the objects are. A file takes
/// about 180 bytes of memory, in this index, `uncached_reads` and `past_files` together.
const BYTES_PER_FILE: u64 = 2 << 20;

/// Even a small cache can keep this many files.
const FILES_MIN: u64 = 1 << 16;

/// A file is *idle* if it was not read for this long. A first read of other data may evict it.
pub(crate) const IDLE_MICROS: u64 = 600_000_000;

/// A reused file is idle only after a day, so that a long scan does not evict a model that is
/// loaded every few hours.
const REUSED_IDLE_MICROS: u64 = 86_400_000_000;

/// What is known about one file.
#[derive(Clone, Copy, Default)]
pub(crate) struct IndexedFile {
    /// A bit for each block that the file may have. The scan of the directory sets all bits, and a
    /// read that misses clears those of its blocks.
    pub(crate) blocks: u64,
    /// The disk space that it takes, at most.
    pub(crate) bytes: u64,
    pub(crate) read_at_micros: u64,
    /// Whether it was warmed, or read again after [`IDLE_MICROS`]. A restart forgets that.
    pub(crate) is_reused: bool,
}

/// The files of a pin, each with its *full size*: its size once it has all its blocks. The files
/// need not exist yet.
pub(crate) type PinnedFiles = BTreeMap<CacheFileId, u64>;

#[derive(Default)]
pub(crate) struct PinnedFileSets {
    by_name: BTreeMap<String, PinnedFiles>,
    /// The full size of each pinned file, and the number of its pins.
    files: BTreeMap<CacheFileId, (u64, u32)>,
    /// The sum of those sizes.
    pub(crate) bytes: u64,
}

/// The bodies that are kept as plain files, outside the cache but within its limit.
#[derive(Default)]
pub(crate) struct WholeFileSet {
    /// The cache's files that they replace.
    pub(crate) ids: BTreeSet<CacheFileId>,
    pub(crate) bytes: u64,
    /// Set when blocks lack space: those that were last used before this wall time should go.
    pub(crate) unwanted_before_micros: Option<u64>,
    /// Set while warming waits for space: the bytes that it needs beside the pins.
    pub(crate) wanted_bytes: Option<u64>,
    /// The last repair of a corrupt one, and its monotonic time.
    pub(crate) repair: Option<(String, u64)>,
}

#[derive(Default)]
pub(crate) struct CacheIndex {
    pub(crate) whole: WholeFileSet,
    pub(crate) pins: PinnedFileSets,
    files: BTreeMap<CacheFileId, IndexedFile>,
    /// The files that are not pinned, by the time of their last read.
    by_age: FilesByAge,
    pub(crate) used_bytes: u64,
    /// The cache's size, or less if the disk has no space for that.
    pub(crate) limit_bytes: u64,
    pub(crate) files_max: usize,
}

/// The files that are not reused, and those that are.
#[derive(Default)]
struct FilesByAge([BTreeSet<(u64, CacheFileId)>; 2]);

impl FilesByAge {
    fn insert(&mut self, id: CacheFileId, file: &IndexedFile) {
        self.0[usize::from(file.is_reused)].insert((file.read_at_micros, id));
    }

    fn remove(&mut self, id: CacheFileId, file: &IndexedFile) {
        self.0[usize::from(file.is_reused)].remove(&(file.read_at_micros, id));
    }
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
        if !self.pins.files.contains_key(&id) {
            self.by_age.insert(id, &file);
        }
        self.used_bytes += file.bytes;
    }

    pub(crate) fn remove(&mut self, id: CacheFileId) -> Option<IndexedFile> {
        let file = self.files.remove(&id)?;
        self.by_age.remove(id, &file);
        self.used_bytes -= file.bytes;
        Some(file)
    }

    pub(crate) fn forget_blocks(&mut self, id: CacheFileId, blocks: u64) {
        if let Some(file) = self.files.get_mut(&id) {
            file.blocks &= !blocks;
        }
    }

    /// The unpinned file that was not read for the longest time, and the time of that read.
    pub(crate) fn oldest(&self) -> Option<(u64, CacheFileId)> {
        self.by_age.0.iter().filter_map(BTreeSet::first).min().copied()
    }

    /// The unpinned file that has been idle for the longest time.
    pub(crate) fn idlest(&self, wall_micros: u64) -> Option<CacheFileId> {
        let oldest = self.by_age.0.iter().zip([IDLE_MICROS, REUSED_IDLE_MICROS]);
        let idle = oldest.filter_map(|(files, after)| files.first().map(|it| (it.0 + after, it.1)));
        idle.min().filter(|(since, _)| *since <= wall_micros).map(|(_, id)| id)
    }

    /// The file to evict while the cache is over its limit. That is a pinned file only if the disk
    /// has no space for the pins, because a full disk would stop the machine's other programs.
    pub(crate) fn surplus(&self, may_be_pinned: bool) -> Option<CacheFileId> {
        let pinned = self.files.keys().next();
        let pinned = pinned.filter(|_| may_be_pinned && self.pins.bytes > self.limit_bytes);
        self.oldest().map(|(_, id)| id).or(pinned.copied())
    }

    /// Whether the file `id` can grow by `bytes` without an eviction.
    pub(crate) fn has_space(&self, id: CacheFileId, bytes: u64) -> bool {
        (bytes == 0 || self.total_bytes() + bytes <= self.limit_bytes)
            && (self.files.len() < self.files_max || self.files.contains_key(&id))
    }

    /// Checks that `files` fit beside the pins. The error is the number of bytes that `files` and
    /// the pins would take together.
    pub(crate) fn check_fit(&self, files: &PinnedFiles) -> Result<(), u64> {
        let added = files.iter().filter(|(id, _)| !self.pins.files.contains_key(id));
        let pinned = (self.pins.files.len(), self.pins.bytes);
        let (count, bytes) = added.fold(pinned, |sum, (_, bytes)| (sum.0 + 1, sum.1 + bytes));
        if bytes <= self.limit_bytes && count <= self.files_max { Ok(()) } else { Err(bytes) }
    }

    /// Replaces the files of a pin. If the new files do not fit, the pin keeps only those of
    /// `files` that it had already.
    pub(crate) fn set_pin(&mut self, name: &str, mut files: PinnedFiles) -> Result<(), u64> {
        let old = self.pins.by_name.remove(name).unwrap_or_default();
        if old == files {
            self.pins.by_name.insert(name.to_owned(), old);
            return self.check_fit(&PinnedFiles::new());
        }
        old.keys().filter(|id| !files.contains_key(id)).for_each(|id| self.release(*id));
        let fit = self.check_fit(&files);
        files.retain(|id, _| fit.is_ok() || old.contains_key(id));
        for (id, bytes) in files.iter().filter(|(id, _)| !old.contains_key(id)) {
            let (_, count) = self.pins.files.entry(*id).or_insert((*bytes, 0));
            *count += 1;
            self.pins.bytes += if *count == 1 { *bytes } else { 0 };
            if let Some(file) = self.files.get(id) {
                self.by_age.remove(*id, file);
            }
        }
        self.pins.by_name.insert(name.to_owned(), files);
        fit
    }

    pub(crate) fn retain_pins(&mut self, is_wanted: impl Fn(&str) -> bool) {
        let names = self.pins.by_name.keys().filter(|name| !is_wanted(name));
        for name in names.cloned().collect::<Vec<_>>() {
            let files = self.pins.by_name.remove(&name).unwrap_or_default();
            files.into_keys().for_each(|id| self.release(id));
        }
    }

    fn release(&mut self, id: CacheFileId) {
        let (bytes, count) = self.pins.files.get_mut(&id).expect("a pin's files are counted");
        *count -= 1;
        if *count == 0 {
            self.pins.bytes -= *bytes;
            self.pins.files.remove(&id);
            if let Some(file) = self.files.get(&id) {
                self.by_age.insert(id, file);
            }
        }
    }

    /// The pinned files from `first` on, with their full sizes.
    pub(crate) fn pinned(&self, first: CacheFileId) -> impl Iterator<Item = (CacheFileId, u64)> {
        self.pins.files.range(first..).map(|(id, (bytes, _))| (*id, *bytes))
    }

    pub(crate) fn is_pinned(&self, id: CacheFileId) -> bool {
        self.pins.files.contains_key(&id)
    }

    /// The full size of the pinned files that neither a whole file nor one of `coming` replaces.
    pub(crate) fn pinned_block_bytes(&self, coming: &BTreeSet<CacheFileId>) -> u64 {
        let is_replaced = |id: &CacheFileId| self.whole.ids.contains(id) || coming.contains(id);
        self.pins.files.iter().filter(|(id, _)| !is_replaced(id)).map(|(_, (bytes, _))| bytes).sum()
    }

    /// Asks the whole files for space, by the same rules that blocks are evicted by.
    pub(crate) fn record_shortage(&mut self, wall_micros: u64, is_urgent: bool) {
        let idle_micros = if is_urgent { 0 } else { REUSED_IDLE_MICROS };
        let oldest = self.oldest().map_or(u64::MAX, |(read_at_micros, _)| read_at_micros);
        let before = oldest.min(wall_micros.saturating_sub(idle_micros));
        self.whole.unwanted_before_micros = self.whole.unwanted_before_micros.max(Some(before));
    }

    /// The space of the blocks and of the whole files.
    pub(crate) const fn total_bytes(&self) -> u64 {
        self.used_bytes + self.whole.bytes
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.total_bytes() > self.limit_bytes || self.files.len() > self.files_max
    }
}
