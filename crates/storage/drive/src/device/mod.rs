//! The interface to a drive's storage: the [`Disk`] and [`DiskFile`] traits.
//!
//! [`crate::device::real::RealDisk`] implements them on a directory.
//! [`crate::device::sim::SimDisk`] implements them in memory, and can crash, tear writes, corrupt
//! data, fail, fill up and hang. The *medium* is the persistent storage, as opposed to any cache. A
//! file is *lost* if it is missing or its inode cannot be read.
//!
//! The traits guarantee no more than POSIX does:
//!
//! - Bytes written by [`DiskFile::write_at`] are durable once a later [`DiskFile::sync`] has
//!   returned `Ok`. Until then, a crash may leave each aligned [`BLOCK`] of them old, new or torn.
//! - A created, renamed or removed name is durable once [`Disk::sync_dir`] of its directory has
//!   returned `Ok`.
//! - After a failed sync the content of the medium is unknown, even if a later sync succeeds. The
//!   caller must fence the drive (INV-DRIVE-FENCE).
//! - A read may return corrupt bytes, so every reader verifies checksums. An unreadable sector is
//!   also returned as corrupt bytes ([`crate::device::bad_sectors`], INV-DISK-2).
//!
//! Paths are relative to the drive's root, and use `/` as the separator. Calls block, so they
//! belong on I/O threads.

pub(crate) mod bad_sectors;
pub mod delay;
pub mod directory_lock;
pub(crate) mod identity;
pub mod io_pool;
pub mod open_files;
pub mod real;
#[cfg(any(debug_assertions, feature = "testing"))]
pub mod sim;
pub(crate) mod suspect;
pub mod traffic;

use std::{
    ops::{Deref, DerefMut},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use holdfast_types::DriveIo;
use parking_lot::Mutex;

/// The unit of alignment, in bytes: one page, and one sector of a modern disk. A crash can tear a
/// block that has not been synced.
pub const BLOCK: usize = 4096;

/// [`BLOCK`] for offsets.
pub const BLOCK_U64: u64 = BLOCK as u64;

/// Why a call to a disk failed. The kinds differ in how the caller has to react.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskErrorKind {
    /// There is no such file.
    NotFound,
    /// The file exists already.
    Exists,
    /// No space left.
    Full,
    /// The requested bytes are beyond the end of the file.
    Short,
    /// The medium cannot read the data. For reads, only [`crate::device::bad_sectors`] sees this
    /// error, and turns it into corrupt bytes. When a file is opened, it means that the file is
    /// lost.
    Unreadable,
    /// The process has no file descriptor left to open or create the file. The call had no effect,
    /// and the device is not at fault.
    Exhausted,
    /// The device failed, or the simulated one is switched off.
    Failed,
}

/// A failed call to a disk.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{call} {path}: {message}")]
pub struct DiskError {
    /// The kind of failure.
    pub kind: DiskErrorKind,
    /// The name of the call that failed.
    pub call: &'static str,
    /// The file or directory, relative to the drive's root.
    pub path: String,
    /// The operating system's error message.
    pub message: String,
}

impl DiskError {
    /// An error of `kind` in `call` on `path`.
    pub fn new(
        kind: DiskErrorKind,
        call: &'static str,
        path: &str,
        message: impl Into<String>,
    ) -> Self {
        Self { kind, call, path: path.to_owned(), message: message.into() }
    }

    /// Whether the file or directory does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.kind == DiskErrorKind::NotFound
    }

    /// Whether the error means corruption: a file or a part of it is lost, but the device still
    /// works.
    #[must_use]
    pub(crate) const fn means_corruption(&self) -> bool {
        matches!(
            self.kind,
            DiskErrorKind::NotFound | DiskErrorKind::Short | DiskErrorKind::Unreadable
        )
    }

    /// Whether a failed write or sync had no effect, because its file could not be opened. Any
    /// other failure leaves the content of the medium unknown.
    #[must_use]
    pub(crate) const fn did_nothing(&self) -> bool {
        matches!(self.kind, DiskErrorKind::Exhausted) || self.means_corruption()
    }

    /// Converts the error of a sync to `Failed`, which fences the drive, unless the sync never ran.
    /// Even a lack of space is converted, because a second sync could succeed without storing the
    /// data (INV-DRIVE-FENCE).
    #[must_use]
    pub(crate) fn of_sync(self) -> Self {
        if self.did_nothing() { self } else { Self { kind: DiskErrorKind::Failed, ..self } }
    }
}

/// The problems that calls have found on a device since it was opened.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeviceHealth {
    /// Why the device must not be used any more: none of it is readable, or another program has
    /// deleted one of the drive's files.
    pub failure: Option<String>,
    /// Sectors that could not be read, and have not been rewritten since.
    pub bad_sectors: usize,
    /// Sectors that could not be read, including those that have been rewritten.
    pub bad_sectors_found: u64,
    /// The number of reads, writes and flushes that the device failed.
    pub errors: u64,
}

/// Space of the file system a drive is on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    /// The total size.
    pub capacity_bytes: u64,
    /// The bytes that can still be allocated.
    pub free_bytes: u64,
    /// The number of files that can still be created; `None` if only space limits them.
    pub free_inodes: Option<u64>,
    /// Identifies the file system among those of all machines; 0 when unknown.
    pub file_system: u64,
}

/// How a file is going to be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// For log segments and volumes. Aligned writes bypass the page cache where the file system
    /// allows it, and the kernel's read-ahead is off.
    Direct,
    /// Through the page cache: runs, manifests, identity.
    Cached,
}

/// One open file. Shared between threads; calls on disjoint ranges may overlap.
///
/// No operation here or in [`Disk`] has a default implementation, except `is_empty`, so that a
/// wrapper cannot forget to forward one.
pub trait DiskFile: Send + Sync {
    /// Its length in bytes.
    ///
    /// # Errors
    /// [`DiskErrorKind::Unreadable`] if the file is lost, or another kind if the device fails.
    fn len(&self) -> Result<u64, DiskError>;

    /// Whether it has no bytes.
    ///
    /// # Errors
    /// As [`Self::len`].
    fn is_empty(&self) -> Result<bool, DiskError> {
        Ok(self.len()? == 0)
    }

    /// Fills `buf` from `offset`.
    ///
    /// # Errors
    /// [`DiskErrorKind::Short`] if the file ends before `buf` is full; [`DiskErrorKind::Failed`].
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError>;

    /// Reads `len` bytes at `offset` into a new buffer. Where possible the buffer is not zeroed
    /// first, because zeroing it costs as much as verifying the checksums of the data.
    ///
    /// # Errors
    /// As [`Self::read_at`].
    fn read_new(&self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError>;

    /// As [`Self::read_at`], but bypasses the page cache where the system allows it, so that a
    /// cached copy cannot hide corruption on the medium.
    ///
    /// # Errors
    /// As [`Self::read_at`].
    fn read_medium(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError>;

    /// As [`Self::read_medium`], into a new buffer that is neither zeroed first nor copied.
    ///
    /// # Errors
    /// As [`Self::read_at`].
    fn read_medium_new(&self, offset: u64, len: usize) -> Result<Bytes, DiskError>;

    /// As [`Self::read_new`], or `None` if that would have to wait for the device.
    ///
    /// # Errors
    /// As [`Self::read_at`].
    fn try_read_new(&self, offset: u64, len: usize) -> Result<Option<Vec<u8>>, DiskError>;

    /// Writes all of `bytes` at `offset`, extending the file when needed. An [`Access::Direct`]
    /// file bypasses the page cache when address, offset and length are multiples of [`BLOCK`].
    ///
    /// # Errors
    /// [`DiskErrorKind::Full`], [`DiskErrorKind::Failed`]; part of the bytes may have been written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// As [`Self::write_at`], for consecutive `pieces` in one system call. The write bypasses the
    /// page cache only if every piece is aligned.
    ///
    /// # Errors
    /// As [`Self::write_at`].
    fn write_pieces_at(&self, offset: u64, pieces: &[&[u8]]) -> Result<(), DiskError>;

    /// Writes zeros over a range of whole blocks, so that later writes into it are overwrites of
    /// allocated, written blocks (docs/internals/drive.md). Durable after [`Self::sync`].
    ///
    /// # Errors
    /// As [`Self::write_at`].
    fn write_zeros(&self, offset: u64, len: u64) -> Result<(), DiskError>;

    /// Preallocates a range of whole blocks, so that later writes to it cannot run out of space.
    /// The range reads as zeros, and is durable after [`Self::sync`].
    ///
    /// Unless the device can zero blocks by itself, the blocks are only reserved, which avoids
    /// writing each block twice. The cost is that the sync after a block's first write also waits
    /// for the file system's journal.
    ///
    /// # Errors
    /// As [`Self::write_at`].
    fn preallocate(&self, offset: u64, len: u64) -> Result<(), DiskError>;

    /// Returns a range of whole blocks to the file system. It then reads as zeros, and the length
    /// stays. Returns `false`, and changes nothing, if the file system does not support holes.
    ///
    /// # Errors
    /// As [`Self::write_at`].
    fn punch_hole(&self, offset: u64, len: u64) -> Result<bool, DiskError>;

    /// The bytes that it occupies in the file system.
    ///
    /// # Errors
    /// As [`Self::len`].
    fn allocated_bytes(&self) -> Result<u64, DiskError>;

    /// Calls fdatasync, which makes all earlier writes durable, with the file length needed to read
    /// them.
    ///
    /// # Errors
    /// After an error, the caller must fence the drive and never retry (INV-DRIVE-FENCE). The
    /// exception is a sync that never ran, because the file could not be reopened
    /// (`DiskError::did_nothing`).
    fn sync(&self) -> Result<(), DiskError>;
}

/// The directory of one drive on one device.
pub trait Disk: Send + Sync + 'static {
    /// The disk's name in messages and logs.
    fn name(&self) -> &str;

    /// The directory's path, for sled, which opens its files itself; `None` if sled cannot use this
    /// disk.
    fn local_path(&self) -> Option<&Path>;

    /// The latency that jobs wait for in a simulation, where calls cannot block.
    fn delay(&self) -> delay::Delay;

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// [`DiskErrorKind::NotFound`], [`DiskErrorKind::Unreadable`], [`DiskErrorKind::Exhausted`],
    /// [`DiskErrorKind::Failed`].
    fn open(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError>;

    /// Creates a file that must not exist. Its name is durable after [`Self::sync_dir`].
    ///
    /// # Errors
    /// [`DiskErrorKind::NotFound`] if its directory is missing, [`DiskErrorKind::Exists`],
    /// [`DiskErrorKind::Full`], [`DiskErrorKind::Exhausted`], [`DiskErrorKind::Failed`].
    fn create(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError>;

    /// Renames a file, replacing any file that has the new name.
    ///
    /// # Errors
    /// [`DiskErrorKind::NotFound`], [`DiskErrorKind::Full`], [`DiskErrorKind::Failed`].
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;

    /// Removes a file.
    ///
    /// # Errors
    /// [`DiskErrorKind::NotFound`]; [`DiskErrorKind::Unreadable`] if its inode cannot be read, in
    /// which case the name stays; [`DiskErrorKind::Full`]; [`DiskErrorKind::Failed`].
    fn remove(&self, path: &str) -> Result<(), DiskError>;

    /// The sorted names of the files and subdirectories in a directory. `""` is the root.
    ///
    /// # Errors
    /// [`DiskErrorKind::NotFound`], [`DiskErrorKind::Failed`].
    fn list(&self, directory: &str) -> Result<Vec<String>, DiskError>;

    /// Creates a directory and its parents. It is not an error if they exist.
    ///
    /// # Errors
    /// [`DiskErrorKind::Full`], [`DiskErrorKind::Failed`].
    fn create_dir(&self, directory: &str) -> Result<(), DiskError>;

    /// Calls fsync on a directory, which makes the names in it durable.
    ///
    /// # Errors
    /// After an error, it is unknown which names survive a crash, and the drive must be fenced
    /// (INV-DRIVE-FENCE). The exception is a lack of space while a file is created or removed,
    /// which fails only that operation.
    fn sync_dir(&self, directory: &str) -> Result<(), DiskError>;

    /// Space of the file system.
    ///
    /// # Errors
    /// [`DiskErrorKind::Failed`].
    fn space(&self) -> Result<Space, DiskError>;

    /// The problems found on the device so far. Never waits for the device.
    fn health(&self) -> DeviceHealth;

    /// How much was read and written since the directory was opened. Never waits for the device.
    fn io(&self) -> DriveIo;
}

/// Reads a whole file of at most `limit` bytes.
///
/// # Errors
/// As [`Disk::open`] and [`DiskFile::read_at`]; [`DiskErrorKind::Failed`] when it is longer.
pub fn read_file(disk: &dyn Disk, path: &str, limit: u64) -> Result<Vec<u8>, DiskError> {
    let file = disk.open(path, Access::Cached)?;
    let len = file.len()?;
    if len > limit {
        let message = format!("{len} bytes where at most {limit} are expected");
        return Err(DiskError::new(DiskErrorKind::Failed, "read", path, message));
    }
    let mut bytes = vec![0; usize::try_from(len).expect("bounded by the limit above")];
    file.read_at(0, &mut bytes)?;
    Ok(bytes)
}

/// Removes a file that is not needed any more. A file with an unreadable inode cannot be removed,
/// but it only wastes space, so that is not an error.
///
/// # Errors
/// As [`Disk::remove`], except if the file is lost or does not exist.
pub(crate) fn discard(disk: &dyn Disk, path: &str) -> Result<(), DiskError> {
    match disk.remove(path) {
        Err(error) if error.means_corruption() => Ok(()),
        removed => removed,
    }
}

/// Replaces a small file atomically and durably.
///
/// 1. Writes a temporary file beside it. If a crash leaves that file, the next call removes it.
/// 2. Syncs the temporary file, so that its bytes are durable before they get the real name.
/// 3. Renames it. After a crash, the name has either all the old bytes or all the new ones.
/// 4. Syncs the directory, which makes the rename durable.
///
/// # Errors
/// If any step fails. The old file is unchanged unless step 3 was reached.
pub fn replace_file(disk: &dyn Disk, path: &str, bytes: &[u8]) -> Result<(), DiskError> {
    let temporary = format!("{path}.tmp");
    discard(disk, &temporary)?;
    let file = disk.create(&temporary, Access::Cached)?;
    file.write_at(0, bytes)?;
    file.sync()?;
    disk.rename(&temporary, path)?;
    disk.sync_dir(directory_of(path))
}

/// The directory that contains `path`; `""` for the root.
#[must_use]
pub fn directory_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// `len` rounded up to whole blocks.
#[must_use]
pub(crate) const fn whole_blocks(len: u64) -> u64 {
    len.next_multiple_of(BLOCK_U64)
}

/// A buffer whose address is a multiple of [`BLOCK`], as direct I/O requires.
///
/// It needs no unsafe code: the allocation is one block longer than needed, and the buffer begins
/// at the first aligned address in it. The allocation is never resized, so it never moves.
pub struct AlignedBuf {
    store: Vec<u8>,
    start: usize,
    len: usize,
}

impl AlignedBuf {
    /// `len` zero bytes.
    #[must_use]
    pub fn zeroed(len: usize) -> Self {
        let store = vec![0; len + BLOCK];
        let start = store.as_ptr().align_offset(BLOCK);
        // `align_offset` is allowed to return `usize::MAX`. Writes then fall back to the page
        // cache.
        let start = if start > BLOCK { 0 } else { start };
        Self { store, start, len }
    }

    /// Sets the buffer's length, without changing its bytes.
    ///
    /// # Panics
    /// When `len` exceeds [`Self::capacity`].
    pub fn set_len(&mut self, len: usize) {
        assert!(len <= self.capacity());
        self.len = len;
    }

    /// The maximum length.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.store.len() - BLOCK
    }
}

impl AsRef<[u8]> for AlignedBuf {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.store[self.start..self.start + self.len]
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.store[self.start..self.start + self.len]
    }
}

impl std::fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AlignedBuf({} of {} bytes)", self.len, self.capacity())
    }
}

/// A pool of aligned buffers. Reusing them saves the page faults of a new allocation for each log
/// batch.
#[derive(Debug)]
pub(crate) struct BufPool {
    capacity: usize,
    kept_max: usize,
    free: Mutex<Vec<AlignedBuf>>,
    lent: AtomicUsize,
}

impl BufPool {
    /// A pool of buffers of `capacity` bytes that keeps at most `kept_max` when it is idle.
    #[must_use]
    pub const fn new(capacity: usize, kept_max: usize) -> Self {
        Self { capacity, kept_max, free: Mutex::new(Vec::new()), lent: AtomicUsize::new(0) }
    }

    /// A buffer of `len` bytes with unspecified content. If `len` exceeds the pool's capacity, the
    /// buffer is allocated with exactly that size.
    #[must_use]
    pub fn take(&self, len: usize) -> AlignedBuf {
        self.lent.fetch_add(1, Relaxed);
        if len > self.capacity {
            return AlignedBuf::zeroed(len);
        }
        let mut buf = self.free.lock().pop().unwrap_or_else(|| AlignedBuf::zeroed(self.capacity));
        buf.set_len(len);
        buf
    }

    /// Returns a buffer to the pool. The pool keeps up to `kept_max` unused buffers, plus one for
    /// each buffer that is in use. It therefore absorbs fluctuations at any load, and shrinks when
    /// the load ends.
    pub fn give(&self, buf: AlignedBuf) {
        let lent = self.lent.fetch_sub(1, Relaxed) - 1;
        let mut free = self.free.lock();
        if buf.capacity() == self.capacity {
            free.push(buf);
        }
        free.truncate(self.kept_max + lent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_grows_and_shrinks_with_its_load() {
        let pool = BufPool::new(BLOCK, 2);
        let mut lent: Vec<_> = (0..100).map(|_| pool.take(BLOCK)).collect();
        for buf in lent.split_off(60) {
            pool.give(buf);
        }
        assert_eq!(pool.free.lock().len(), 40);
        for buf in lent {
            pool.give(buf);
        }
        assert_eq!(pool.free.lock().len(), 2);
    }

    #[test]
    fn buffers_are_aligned_and_pooled() {
        let pool = BufPool::new(3 * BLOCK, 1);
        let mut buf = pool.take(BLOCK);
        assert_eq!(buf.as_ptr() as usize % BLOCK, 0);
        assert_eq!(buf.len(), BLOCK);
        buf[0] = 7;
        let address = buf.as_ptr();
        pool.give(buf);
        let again = pool.take(2 * BLOCK);
        assert_eq!((again.as_ptr(), again[0]), (address, 7));
        assert_eq!(pool.take(4 * BLOCK).len(), 4 * BLOCK);
    }
}
