//! Volumes: a few large pre-written files that hold the larger shards
//! (docs/internals/format/volume.md).
//!
//! Owns what is in `volumes/` and which blocks are taken in memory. What is durably taken follows
//! from the log and the manifests; free space never comes from an index.
//!
//! INV-VOL-1: blocks are handed out again only after the record that dropped them is durable and no
//! reader holds them. INV-VOL-2: an upload's blocks become a shard only by a log record; until then a
//! crash leaves nothing of it.
//!
//! Nothing that a request or the drive's owner asks grows with the volumes there are.
//!
//! | module | holds |
//! |---|---|
//! | [`leaf`] | which of 65,536 blocks are taken, as runs or as bits |
//! | [`blocks`] | the same of a volume and of all, in copies that share what stays |
//! | [`rooms`] | where the first long enough run of free blocks is |
//! | [`maps`] | what is taken now; hands blocks out |
//! | [`plan`] | how full the volumes are; which one goes back to the file system, and which is emptied for it |
//! | [`extent`] | the header an extent begins with |
//! | `assembler` | arriving bytes as verified, aligned blocks |
//! | [`upload`] | [`upload::UploadPort`], how shards come in |
//! | `files`, `sync` | the files, and one fdatasync for all who wait |
//! | `holes` | free blocks that go back to the file system |
//! | `room` | volumes that take no more, and volumes that go |
//! | [`read`] | [`read::ShardReader`], how they go out |
//! | `read_buffer` | reused memory for reads |

pub(crate) mod assembler;
pub mod blocks;
pub mod extent;
mod files;
mod holes;
pub(crate) mod leaf;
pub mod maps;
pub(crate) mod plan;
pub mod read;
mod read_buffer;
mod room;
pub(crate) mod rooms;
mod sync;
#[cfg(test)]
mod tests;
pub(crate) mod upload;

use std::{
    collections::HashMap,
    sync::{
        Arc,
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

/// The folder of the volumes.
pub(crate) const VOLUME_FOLDER: &str = "volumes";

/// Ends the name of a volume.
const SUFFIX: &str = ".vol";

/// The path of a volume.
#[must_use]
pub fn volume_path(volume: u32) -> String {
    format!("{VOLUME_FOLDER}/{volume:08}{SUFFIX}")
}

/// Who reads an extent.
#[derive(Default)]
struct Readers {
    count: u32,
    /// Its blocks, when it was dropped meanwhile.
    dropped: Option<u32>,
}

#[derive(Default)]
struct Inner {
    maps: VolumeMaps,
    /// Readers of each extent, by its first block.
    readers: HashMap<(u32, u32), Readers>,
    /// The highest number of a volume there was, be it lost.
    highest: u32,
}

/// Sizes of volumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VolumeSizes {
    /// Bytes of the first volume.
    pub first: u64,
    /// Each volume is twice as large as the one before, up to this. The larger, the fewer files there are; and the more is
    /// moved before one can go back to the file system: some hundredths of a drive at most.
    pub max: u64,
    /// Bytes of the file system that stay free (INV-SPACE-1).
    pub reserve: u64,
}

/// How much of the file system uploads may use right now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct VolumeLimits {
    /// Bytes that a new volume leaves free.
    pub floor: u64,
    /// The same for a volume that a document of the cluster needs.
    pub document_floor: u64,
    /// Whether all uploads except those of documents are refused.
    pub is_full: bool,
    /// Whether the cluster level allows holes in volumes.
    pub allows_holes: bool,
}

/// No volume is made that is smaller than this part of the largest: what is left of a nearly full file system would become
/// ever more files.
const SMALLEST_SHARE: u64 = 64;

/// The volumes of a drive; shared by its owner and by the threads that move bytes.
pub(crate) struct VolumeSet {
    disk: Arc<dyn Disk>,
    sizes: VolumeSizes,
    inner: Mutex<Inner>,
    files: VolumeFiles,
    /// Held while a volume is created, and while holes are punched or filled.
    resizing: Mutex<()>,
    /// See [`VolumeLimits::allows_holes`].
    allows_holes: AtomicBool,
    /// The file system cannot punch holes.
    lacks_holes: AtomicBool,
    /// What new volumes leave free.
    reserve: AtomicU64,
    /// What a new volume for a document of the cluster leaves free.
    document_reserve: AtomicU64,
    /// Uploads are refused.
    full: AtomicBool,
    /// An upload found no room, and nothing was freed since.
    cramped: AtomicBool,
    /// The manifest whose map is shared.
    shared: AtomicU64,
    syncs: Arc<AtomicU64>,
}

impl VolumeSet {
    /// Opens the volumes there are, all blocks free, and removes unfinished ones. So many files are open at a time.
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
            allows_holes: AtomicBool::new(false),
            lacks_holes: AtomicBool::new(false),
            reserve: AtomicU64::new(sizes.reserve),
            document_reserve: AtomicU64::new(sizes.reserve),
            full: AtomicBool::new(false),
            cramped: AtomicBool::new(false),
            shared: AtomicU64::new(0),
            syncs,
        })
    }

    /// Takes the blocks that records name, and no others (recovery). Returns the volumes that do not hold them: what is left
    /// of these is read, and nothing is put there any more.
    pub fn adopt(&self, recorded: &RecordedBlocks) -> Vec<u32> {
        let maps = VolumeMaps::new(&self.lengths(), recorded);
        let mut named: Vec<u32> = recorded.volumes().map(|(volume, _)| volume).collect();
        let mut inner = self.inner.lock();
        inner.highest = inner.highest.max(named.last().copied().unwrap_or(0));
        named.retain(|volume| maps.fullness().fill(*volume).is_none());
        inner.maps = maps;
        named
    }

    /// Takes up to `wanted` blocks in one run, at least `least`.
    pub fn allocate(&self, wanted: u32, least: u32) -> Option<Extent> {
        self.inner.lock().maps.allocate(wanted, least)
    }

    /// Whether a volume was there once and was given back: the highest one never is (INV-VOL-3).
    #[must_use]
    pub(crate) fn gave_back(&self, volume: u32) -> bool {
        !self.files.has(volume) && volume < self.inner.lock().highest
    }

    /// Gives an extent's blocks back: at once, or when its last reader is gone (INV-VOL-1; the caller
    /// has seen to it that the record that dropped it is durable).
    pub fn free(&self, extent: Extent) {
        self.cramped.store(false, Ordering::Relaxed);
        let mut inner = self.inner.lock();
        match inner.readers.get_mut(&(extent.volume, extent.block)) {
            Some(readers) => readers.dropped = Some(extent.blocks),
            None => inner.maps.free(extent),
        }
    }

    /// Gives back blocks that no record names, unless somebody still reads there: these are free at the next
    /// open. Runs of them may be several extents that were.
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

    /// Gives back the end of an extent that turned out too long; nobody reads it yet.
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

    /// Takes a reader off each extent.
    pub(crate) fn unhold(&self, extents: &[Extent]) {
        let mut inner = self.inner.lock();
        for extent in extents {
            let key = (extent.volume, extent.block);
            let Some(readers) = inner.readers.get_mut(&key) else { continue };
            assert!(readers.count > 0, "who lets go has held");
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

    /// Whether the map of this manifest is shared, or being shared from now on.
    pub(crate) fn is_shared(&self, manifest: u64) -> bool {
        self.shared.swap(manifest, Ordering::Relaxed) == manifest
    }

    /// Holds what a checkpoint's map says the same of once, not beside it. Takes a while; blocks nobody for long.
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

    /// fdatasync of a volume, one for all who wait.
    ///
    /// # Errors
    /// When the device fails: the drive is to be fenced.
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

    /// The length of each volume in blocks.
    #[must_use]
    pub fn lengths(&self) -> Vec<(u32, u32)> {
        self.inner.lock().maps.lengths()
    }

    /// Adds free blocks: those of a volume that was being emptied, or holes, or a new volume twice
    /// as large as the largest. Blocks. Of several callers, one does it and the others wait.
    ///
    /// # Errors
    /// [`DiskErrorKind::Full`] when the reserve would be touched; when the device fails.
    pub fn grow(&self) -> Result<(), DiskError> {
        self.grow_within(self.reserve.load(Ordering::Relaxed), u64::MAX)
    }

    /// Like [`Self::grow`], for a document of the cluster such as the users' directory. On a full
    /// drive it takes the smallest possible volume from the reserve.
    pub(crate) fn grow_for_document(&self) -> Result<(), DiskError> {
        match self.grow() {
            Err(error) if error.kind == DiskErrorKind::Full => {
                let floor = self.document_reserve.load(Ordering::Relaxed);
                self.grow_within(floor, self.least_bytes().next_multiple_of(BLOCK_U64))
            }
            grown => grown,
        }
    }

    /// Like [`Self::grow`], before an upload needs it: it uses only space that is free already.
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

    /// Calls `add`, unless a closed volume or another thread may supply the blocks.
    fn grow_by(&self, add: impl FnOnce() -> Result<(), DiskError>) -> Result<(), DiskError> {
        if self.open_closed() {
            return Ok(());
        }
        let Some(_resizing) = self.resizing.try_lock() else {
            drop(self.resizing.lock());
            return Ok(());
        };
        add()
    }

    /// Whether any upload can allocate an extent.
    fn has_useful_run(&self) -> bool {
        self.inner.lock().maps.longest_run() >= USEFUL_RUN_BLOCKS
    }

    /// Fills holes, or else creates a volume. The caller holds `resizing`.
    fn add_blocks(&self, floor: u64, bytes_max: u64) -> Result<(), DiskError> {
        let id = self.inner.lock().highest + 1;
        let largest = self.inner.lock().maps.fullness().largest() * BLOCK_U64;
        let spare = self.disk.space()?.free_bytes.saturating_sub(floor);
        let (wanted, least) = self.next_bytes(largest);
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
        self.cramped.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Bytes of the next volume beside ones of up to `largest` bytes, and the fewest that it may have.
    fn next_bytes(&self, largest: u64) -> (u64, u64) {
        let wanted = (largest * 2).max(self.sizes.first).min(self.sizes.max);
        let least = (self.sizes.first / 4).max(largest / SMALLEST_SHARE).max(BLOCK_U64);
        (wanted, least.min(wanted))
    }

    /// What the file system has to have beyond the reserve for another volume.
    #[must_use]
    pub(crate) fn least_bytes(&self) -> u64 {
        let largest = self.inner.lock().maps.fullness().largest();
        self.next_bytes(largest * BLOCK_U64).1
    }
}
