//! The cache's files and its lock. Every call here may block for as long as the disk does.
//!
//! ```text
//! DIR/holdfast-cache/lock                          locked by the process that uses the cache
//! DIR/holdfast-cache/3f/3f0123456789abcd.blocks    its mtime is the time of its last read
//! ```
//!
//! Only regular files with exactly such a `.blocks` path are counted and deleted.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use rustix::fs::OFlags;

use crate::{
    buffers::read_adjacent,
    layout::{CacheFileId, StripeBlocks},
};

/// A cache directory that this process has locked.
pub(crate) struct CacheDirectory {
    root: PathBuf,
    lock: File,
}

/// A file that a scan found.
pub(crate) struct ScannedFile {
    pub(crate) id: CacheFileId,
    pub(crate) bytes: u64,
    pub(crate) read_at_micros: u64,
}

impl CacheDirectory {
    /// Locks the cache in `parent`, which is created only if `may_create` is set.
    pub(crate) fn open(parent: &Path, may_create: bool) -> io::Result<Self> {
        if may_create {
            create_directory(parent)?;
        }
        let root = parent.join("holdfast-cache");
        create_directory(&root)?;
        let lock = open(&root.join("lock"), &mut writable())?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { root, lock }),
            Err(TryLockError::WouldBlock) => Err(io::Error::other("another process uses it")),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Whether the path still leads to the locked directory.
    pub(crate) fn is_in_place(&self) -> bool {
        let identity = |file: fs::Metadata| (file.dev(), file.ino());
        let locked = self.lock.metadata().map(identity);
        let found = fs::metadata(self.root.join("lock")).map(identity);
        matches!((locked, found), (Ok(locked), Ok(found)) if locked == found)
    }

    /// The number of bytes by which the cache may grow and still leave `free_percent` of the file
    /// system free. It is negative if the cache must shrink.
    pub(crate) fn spare_bytes(&self, free_percent: u8) -> io::Result<i64> {
        let space = rustix::fs::fstatvfs(&self.lock)?;
        // As in `df`, the blocks that only root may use do not count.
        let usable = space.f_blocks.saturating_sub(space.f_bfree) + space.f_bavail;
        let reserved = usable.saturating_mul(free_percent.into()) / 100;
        Ok((space.f_bavail as i64 - reserved as i64).saturating_mul(space.f_frsize as i64))
    }

    /// The files whose IDs begin with the byte `prefix`.
    pub(crate) fn scan(&self, prefix: u8) -> io::Result<Vec<ScannedFile>> {
        let mut found = Vec::new();
        for entry in if_present(fs::read_dir(self.subdirectory(prefix)))?.into_iter().flatten() {
            let entry = entry?;
            let Some(id) = self.id_of(&entry.path()) else { continue };
            let file = if_present(entry.metadata())?.filter(fs::Metadata::is_file);
            found.extend(file.map(|file| ScannedFile {
                id,
                bytes: file.blocks() * 512,
                read_at_micros: u64::try_from(file.mtime()).unwrap_or(0).saturating_mul(1_000_000),
            }));
        }
        Ok(found)
    }

    /// The slots of each of these stripes, which follow each other in one file. They are incomplete
    /// if the file is too short or missing.
    pub(crate) fn read(&self, stripes: &[StripeBlocks]) -> io::Result<Vec<Bytes>> {
        let path = self.path(stripes[0].file().id);
        let Some(file) = if_present(open_direct(&path, OpenOptions::new().read(true)))? else {
            return Ok(vec![Bytes::new(); stripes.len()]);
        };
        let lengths: Vec<_> = stripes.iter().map(|it| it.stored_bytes() as usize).collect();
        read_adjacent(&file, stripes[0].offset(), &lengths)
    }

    pub(crate) fn write(&self, id: CacheFileId, offset: u64, slots: &[u8]) -> io::Result<()> {
        let create = || open_direct(&self.path(id), &mut writable());
        let file = match if_present(create())? {
            Some(file) => file,
            None => {
                create_directory(&self.subdirectory(id.0.to_be_bytes()[0]))?;
                create()?
            }
        };
        file.write_all_at(slots, offset)
    }

    /// The length of a file, which is zero if it is missing.
    pub(crate) fn length(&self, id: CacheFileId) -> io::Result<u64> {
        Ok(if_present(fs::symlink_metadata(self.path(id)))?.map_or(0, |file| file.len()))
    }

    /// Stores when a file was last read.
    pub(crate) fn touch(&self, id: CacheFileId, wall_micros: u64) -> io::Result<()> {
        let time = UNIX_EPOCH + Duration::from_micros(wall_micros);
        let file = if_present(open(&self.path(id), OpenOptions::new().read(true)))?;
        file.map_or(Ok(()), |file| file.set_modified(time))
    }

    pub(crate) fn remove(&self, id: CacheFileId) -> io::Result<()> {
        if_present(fs::remove_file(self.path(id))).map(drop)
    }

    fn subdirectory(&self, prefix: u8) -> PathBuf {
        self.root.join(format!("{prefix:02x}"))
    }

    fn path(&self, id: CacheFileId) -> PathBuf {
        self.subdirectory(id.0.to_be_bytes()[0]).join(format!("{:016x}.blocks", id.0))
    }

    fn id_of(&self, path: &Path) -> Option<CacheFileId> {
        let id = CacheFileId(u64::from_str_radix(path.file_stem()?.to_str()?, 16).ok()?);
        (self.path(id) == path).then_some(id)
    }
}

/// Creates a directory, but not its parents. If the cache's disk is not mounted, creating the
/// parents would put the cache on the file system that contains the mount point.
fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

fn writable() -> OpenOptions {
    OpenOptions::new().write(true).create(true).truncate(false).clone()
}

fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.mode(0o600).custom_flags(OFlags::NOFOLLOW.bits() as i32).open(path)
}

/// Opens a file for direct I/O if the file system allows that. This bypasses the page cache, which
/// counts against a container's memory limit.
fn open_direct(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::DIRECT;
    match options.mode(0o600).custom_flags(flags.bits() as i32).open(path) {
        Err(error) if error.kind() == ErrorKind::InvalidInput => open(path, options),
        opened => opened,
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
