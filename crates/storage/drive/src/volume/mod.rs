//! Volumes: large preallocated files that store the shards which are too large for the log
//! (docs/internals/format/volume.md).
//!
//! This module owns the files in `volumes/`, and the in-memory map of their blocks. In that map, a
//! *block* is a 4 KiB unit of a volume, not the checksummed block of a shard. A block is *taken* if
//! it is allocated. It is *recorded* if the drive's records assign it to a shard. The recorded
//! blocks are derived from the log and the manifest, never from the index. In this module, a *run*
//! is a range of consecutive blocks, not a sorted run. A volume is *closed* if nothing may be
//! allocated in it, because it is being emptied. It is *lost* if its file is gone or corrupt.
//!
//! - INV-VOL-1: blocks are reused only after the record that freed them is durable and no reader is
//!   using them.
//! - INV-VOL-2: an upload becomes a shard only through a log record. A crash before that record
//!   leaves its blocks free.
//!
//! Allocating and freeing blocks, and querying their totals, never scans all volumes.
//!
//! | Module | Content |
//! |---|---|
//! | [`leaf`] | The taken blocks among 65,536, as a list of runs or a bitmap |
//! | [`blocks`] | Copy-on-write maps of taken blocks, for one volume and for all |
//! | [`free_run_tree`] | A tree that finds the first free run of a given length |
//! | [`maps`] | The allocator |
//! | [`plan`] | How full the volumes are, and which one to remove or to empty |
//! | [`extent`] | The header at the start of each extent |
//! | `assembler` | Turning arriving bytes into verified, aligned blocks |
//! | [`upload`] | Writing shards: [`upload::UploadPort`] |
//! | `files`, `sync` | The files, and sharing one fdatasync among concurrent uploads |
//! | `holes` | Returning free blocks to the file system |
//! | `removal` | Space limits, and closing and removing volumes |
//! | [`read`] | Reading shards: [`read::ShardReader`] |

pub(crate) mod assembler;
pub mod blocks;
pub mod extent;
mod files;
pub(crate) mod free_run_tree;
mod holes;
pub(crate) mod leaf;
pub mod maps;
pub(crate) mod plan;
pub mod read;
mod removal;
mod sync;
#[cfg(test)]
mod tests;
pub(crate) mod upload;

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

use crate::{
    device::{BLOCK_U64, Disk, DiskError, DiskErrorKind, DiskFile},
    log::segment::{Zeros, create_zeroed},
    value::Extent,
};

use blocks::RecordedBlocks;
use files::VolumeFiles;
use maps::{USEFUL_RUN_BLOCKS, VolumeMaps};

/// The directory of the volumes.
pub(crate) const VOLUME_DIRECTORY: &str = "volumes";

/// The file name suffix of a volume.
const SUFFIX: &str = ".vol";

/// The path of a volume.
#[must_use]
pub fn volume_path(volume: u32) -> String {
    format!("{VOLUME_DIRECTORY}/{volume:08}{SUFFIX}")
}

/// The readers of an extent.
#[derive(Default)]
struct Readers {
    count: u32,
    /// The extent's length, if it was freed while being read. The last reader then frees its
    /// blocks.
    dropped: Option<u32>,
}

#[derive(Default)]
struct Inner {
    maps: VolumeMaps,
    /// The readers of each extent, by its volume and first block.
    readers: HashMap<(u32, u32), Readers>,
    /// The highest volume number ever used, including lost volumes.
    highest: u32,
}

/// Sizes of volumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VolumeSizes {
    /// Bytes of the first volume.
    pub first: u64,
    /// The size limit of a volume. Up to this limit, a new volume is twice as large as the largest
    /// existing one, if there is enough space. Larger volumes mean fewer files, but more data to
    /// move before one can be removed. The limit should be at most a few percent of the drive.
    pub max: u64,
    /// Bytes of the file system that new volumes for clients' data leave free (INV-SPACE-1).
    pub reserve: u64,
}

/// How much of the file system uploads may use right now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VolumeLimits {
    /// Bytes that a new volume leaves free.
    pub floor: u64,
    /// As `floor`, for a volume that is created to store a cluster document.
    pub document_floor: u64,
    /// Whether all uploads except those of documents are refused.
    pub is_full: bool,
    /// Whether another drive needs the free space too, so that volumes grow in smaller steps.
    pub shares_disk: bool,
}

/// A new volume has at least 1/`SMALLEST_SHARE` of the size of the largest one. Otherwise the last
/// space of a nearly full file system would be split into more and more small files.
const SMALLEST_SHARE: u64 = 64;

/// The volumes of a drive. The drive shares them with the I/O threads that read and write shards.
pub(crate) struct VolumeSet {
    disk: Arc<dyn Disk>,
    sizes: VolumeSizes,
    inner: Mutex<Inner>,
    files: VolumeFiles,
    /// Held while a volume is created, and while holes are punched or filled.
    resizing: Mutex<()>,
    /// The device failure after which no blocks are added any more. It is kept because other
    /// uploads may run before the drive is fenced, and must not repeat a failed sync
    /// (INV-DRIVE-FENCE).
    growth_failure: OnceLock<DiskError>,
    /// See [`VolumeLimits::shares_disk`].
    shares_disk: AtomicBool,
    /// The file system cannot punch holes.
    lacks_holes: AtomicBool,
    /// See [`VolumeLimits::floor`].
    reserve: AtomicU64,
    /// See [`VolumeLimits::document_floor`].
    document_reserve: AtomicU64,
    /// See [`VolumeLimits::is_full`].
    full: AtomicBool,
    /// See [`Self::has_refused_upload`].
    upload_refused: AtomicBool,
    /// The sequence number of the last manifest passed to [`Self::is_shared`].
    shared: AtomicU64,
    syncs: Arc<AtomicU64>,
}

impl VolumeSet {
    /// Finds the existing volumes, with all blocks free until [`Self::adopt`], and removes
    /// unfinished ones. `open_files_max` limits the files that are open at a time.
    ///
    /// # Errors
    /// When the device fails.
    pub fn open(
        disk: Arc<dyn Disk>,
        (sizes, open_files_max): (VolumeSizes, usize),
        syncs: Arc<AtomicU64>,
    ) -> Result<Self, DiskError> {
        let (files, lengths) = VolumeFiles::open(disk.clone(), open_files_max)?;
        let maps = VolumeMaps::new(&lengths, &RecordedBlocks::default());
        let highest = files.last().unwrap_or(0);
        Ok(Self {
            disk,
            sizes,
            inner: Mutex::new(Inner { maps, highest, ..Inner::default() }),
            files,
            resizing: Mutex::new(()),
            growth_failure: OnceLock::new(),
            shares_disk: AtomicBool::new(false),
            lacks_holes: AtomicBool::new(false),
            reserve: AtomicU64::new(sizes.reserve),
            document_reserve: AtomicU64::new(sizes.reserve),
            full: AtomicBool::new(false),
            upload_refused: AtomicBool::new(false),
            shared: AtomicU64::new(0),
            syncs,
        })
    }

    /// During recovery, marks exactly the recorded blocks as taken. Returns the volumes that are
    /// lost, or too short for their recorded blocks. Their remains can still be read, but nothing
    /// is allocated in them.
    pub fn adopt(&self, recorded: &RecordedBlocks) -> Vec<u32> {
        let maps = VolumeMaps::new(&self.lengths(), recorded);
        let mut named: Vec<u32> = recorded.volumes().map(|(volume, _)| volume).collect();
        let mut inner = self.inner.lock();
        inner.highest = inner.highest.max(named.last().copied().unwrap_or(0));
        named.retain(|volume| maps.fullness().fill(*volume).is_none());
        inner.maps = maps;
        named
    }

    /// Allocates one run of at least `least` and at most `wanted` blocks.
    pub fn allocate(&self, wanted: u32, least: u32) -> Option<Extent> {
        self.inner.lock().maps.allocate(wanted, least)
    }

    /// Whether a volume has no file although a higher number has been used. The volume was then
    /// removed, or its file was lost. The volume with the highest number is never removed
    /// (INV-VOL-3).
    #[must_use]
    pub(crate) fn was_removed(&self, volume: u32) -> bool {
        !self.files.has(volume) && volume < self.inner.lock().highest
    }

    /// Frees an extent, at once or when its last reader is done. The caller must ensure that the
    /// record that dropped it is durable (INV-VOL-1).
    pub fn free(&self, extent: Extent) {
        self.upload_refused.store(false, Ordering::Relaxed);
        let mut inner = self.inner.lock();
        match inner.readers.get_mut(&(extent.volume, extent.block)) {
            Some(readers) => readers.dropped = Some(extent.blocks),
            None => inner.maps.free(extent),
        }
    }

    /// Frees a run of leaked blocks, which no record refers to. The run may span several former
    /// extents. If any of them is still being read, the whole run stays taken until the drive is
    /// opened again.
    pub(crate) fn reclaim(&self, run: Extent) {
        let mut inner = self.inner.lock();
        let inside = |(volume, block): &(u32, u32)| {
            *volume == run.volume && (run.block..run.block + run.blocks).contains(block)
        };
        let is_read = inner.readers.keys().any(inside);
        if !is_read {
            inner.maps.free(run);
        }
    }

    /// Shortens an extent to `blocks`, and frees the rest. The extent must have no readers yet.
    pub fn trim(&self, extent: &mut Extent, blocks: u32) {
        debug_assert!(blocks >= 1 && blocks <= extent.blocks);
        let (block, rest) = (extent.block + blocks, extent.blocks - blocks);
        if rest > 0 {
            self.inner.lock().maps.free(Extent { block, blocks: rest, ..*extent });
            extent.blocks = blocks;
        }
    }

    /// Adds a reader to each extent.
    pub fn hold(&self, extents: &[Extent]) {
        let mut inner = self.inner.lock();
        for extent in extents {
            inner.readers.entry((extent.volume, extent.block)).or_default().count += 1;
        }
    }

    /// Removes a reader from each extent, and completes any free that was waiting for it.
    pub(crate) fn unhold(&self, extents: &[Extent]) {
        let mut inner = self.inner.lock();
        for extent in extents {
            let key = (extent.volume, extent.block);
            let Some(readers) = inner.readers.get_mut(&key) else { continue };
            assert!(readers.count > 0, "only a registered reader is released");
            readers.count -= 1;
            if readers.count == 0 {
                let dropped = readers.dropped;
                inner.readers.remove(&key);
                if let Some(blocks) = dropped {
                    inner.maps.free(Extent { blocks, ..*extent });
                }
            }
        }
    }

    /// Whether the previous call was for the same manifest. If not, the caller should now pass that
    /// manifest's map to [`Self::share`].
    pub(crate) fn is_shared(&self, manifest: u64) -> bool {
        self.shared.swap(manifest, Ordering::Relaxed) == manifest
    }

    /// Saves memory by replacing each leaf of the allocator with the equal leaf of a checkpoint's
    /// map, if there is one. This takes a while, but holds the lock only briefly at a time.
    pub fn share(&self, recorded: &RecordedBlocks) {
        for (volume, blocks) in recorded.volumes() {
            let beside = self.inner.lock().maps.unshared(volume, blocks);
            for (leaf, ours) in beside {
                let theirs = &blocks.leaves()[leaf];
                if ours == *theirs {
                    self.inner.lock().maps.share(volume, leaf, &ours, theirs);
                }
            }
        }
    }

    /// The file of a volume.
    ///
    /// # Errors
    /// When there is no such volume.
    pub fn file(&self, volume: u32) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.files.file(volume)
    }

    /// Syncs a volume. Concurrent callers share one fdatasync.
    ///
    /// # Errors
    /// If the device fails or the file cannot be opened. The caller must then fence the drive,
    /// unless the call had no effect (`DiskError::did_nothing`).
    pub fn sync(&self, volume: u32) -> Result<(), DiskError> {
        self.files.sync(volume, &self.syncs)
    }

    /// Blocks that are not taken.
    #[must_use]
    pub(crate) fn free_blocks(&self) -> u64 {
        self.inner.lock().maps.fullness().free()
    }

    /// Bytes of all volumes, without holes.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.inner.lock().maps.fullness().blocks() * BLOCK_U64
    }

    /// The number of each volume, and its length in blocks.
    #[must_use]
    pub fn lengths(&self) -> Vec<(u32, u32)> {
        self.inner.lock().maps.lengths()
    }

    /// Adds free blocks by reopening a closed volume, filling holes, or creating a volume. This
    /// call blocks. If several threads call it, one does the work and the others wait.
    ///
    /// # Errors
    /// [`DiskErrorKind::Full`] if it would need the reserve. After any other error, the caller must
    /// fence the drive, unless the call had no effect (`DiskError::did_nothing`).
    pub fn grow(&self) -> Result<(), DiskError> {
        self.grow_within(self.reserve.load(Ordering::Relaxed), u64::MAX)
    }

    /// Like [`Self::grow`], for a cluster document such as the users. On a full drive it takes the
    /// smallest possible volume from the reserve.
    pub(crate) fn grow_for_document(&self) -> Result<(), DiskError> {
        match self.grow() {
            Err(error) if error.kind == DiskErrorKind::Full => {
                let floor = self.document_reserve.load(Ordering::Relaxed);
                self.grow_within(floor, self.least_bytes().next_multiple_of(BLOCK_U64))
            }
            grown => grown,
        }
    }

    /// Like [`Self::grow`], but called before an upload needs the blocks. It uses only space that
    /// is already free in the file system, and punches no holes.
    pub(crate) fn grow_ahead(&self) -> Result<(), DiskError> {
        self.grow_by(|| self.add_blocks(self.reserve.load(Ordering::Relaxed), u64::MAX))
    }

    /// Adds up to `bytes_max` of free blocks, and leaves `floor` bytes of the file system free.
    fn grow_within(&self, floor: u64, bytes_max: u64) -> Result<(), DiskError> {
        self.grow_by(|| match self.add_blocks(floor, bytes_max) {
            Err(error) if error.kind == DiskErrorKind::Full => {
                self.make_space_for_volume(floor)?;
                if self.has_useful_run() { Ok(()) } else { self.add_blocks(floor, bytes_max) }
            }
            added => added,
        })
    }

    /// Calls `add` to get more free blocks. If a volume is closed, this reopens it instead. If
    /// another thread is resizing the volumes, this only waits for that thread.
    fn grow_by(&self, add: impl FnOnce() -> Result<(), DiskError>) -> Result<(), DiskError> {
        if self.reopen_closed_volumes() {
            return Ok(());
        }
        let Some(_resizing) = self.resizing.try_lock() else {
            drop(self.resizing.lock());
            return Ok(());
        };
        if let Some(failure) = self.growth_failure.get() {
            return Err(failure.clone());
        }
        add().inspect_err(|error| {
            if error.kind == DiskErrorKind::Failed {
                self.growth_failure.get_or_init(|| error.clone());
            }
        })
    }

    /// Whether there is a free run that is long enough for every upload.
    fn has_useful_run(&self) -> bool {
        self.inner.lock().maps.longest_run() >= USEFUL_RUN_BLOCKS
    }

    /// Fills holes, or else creates a volume. The caller holds `resizing`.
    fn add_blocks(&self, floor: u64, bytes_max: u64) -> Result<(), DiskError> {
        let id = self.inner.lock().highest + 1;
        let largest = self.inner.lock().maps.fullness().largest() * BLOCK_U64;
        let spare = self.disk.space()?.free_bytes.saturating_sub(floor);
        let (mut wanted, least) = self.next_bytes(largest);
        if self.shares_disk.load(Ordering::Relaxed) {
            wanted = wanted.min((spare / 4).max(least.next_multiple_of(BLOCK_U64)));
        }
        let bytes = wanted.min(spare).min(bytes_max) / BLOCK_U64 * BLOCK_U64;
        if !self.fill_holes(bytes)? {
            let path = volume_path(id);
            if bytes < least {
                let message = "only the reserve is left";
                return Err(DiskError::new(DiskErrorKind::Full, "create", &path, message));
            }
            create_zeroed(&*self.disk, &path, bytes, Zeros::SetAside)?;
            self.syncs.fetch_add(1, Ordering::Relaxed);
            let mut inner = self.inner.lock();
            self.files.add(id);
            inner.maps.add(id, (bytes / BLOCK_U64) as u32);
            inner.highest = id;
        }
        self.upload_refused.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// The desired and the minimum size of the next volume, if the largest has `largest` bytes.
    fn next_bytes(&self, largest: u64) -> (u64, u64) {
        let wanted = (largest * 2).max(self.sizes.first).min(self.sizes.max);
        let least = (self.sizes.first / 4).max(largest / SMALLEST_SHARE).max(BLOCK_U64);
        (wanted, least.min(wanted))
    }

    /// The minimum size of the next volume in bytes. A volume can be created only if the file
    /// system has this much free space beyond the reserve.
    #[must_use]
    pub(crate) fn least_bytes(&self) -> u64 {
        let largest = self.inner.lock().maps.fullness().largest();
        self.next_bytes(largest * BLOCK_U64).1
    }
}
