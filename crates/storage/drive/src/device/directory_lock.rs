//! Ensures that only one process uses a drive's directory (INV-DISK-1). Two processes that append
//! to one log would destroy each other's records.
//!
//! The lock is an flock on the directory itself. It therefore leaves no file behind, survives the
//! removal of the directory's content, and is released however the process ends.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use rustix::fs::FlockOperation;

/// This process's exclusive lock on a directory. A `RealDisk` and its open files hold it.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    directory: File,
}

/// This process's locks, by device and inode. Sharing them lets a drive be reopened while threads
/// of its previous opening are still ending.
static HELD: Mutex<BTreeMap<(u64, u64), Weak<DirectoryLock>>> = Mutex::new(BTreeMap::new());

impl DirectoryLock {
    /// Locks a directory, or shares the lock that this process already has on it.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] if another process has the lock, or any other system error.
    pub(crate) fn of(directory: &Path) -> io::Result<Arc<Self>> {
        let mut held = HELD.lock();
        let file = File::open(directory)?;
        let found = file.metadata()?;
        let id = (found.dev(), found.ino());
        if let Some(claim) = held.get(&id).and_then(Weak::upgrade) {
            return Ok(claim);
        }
        if let Err(error) = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            return Err(match error {
                rustix::io::Errno::WOULDBLOCK => io::Error::from(io::ErrorKind::ResourceBusy),
                error => error.into(),
            });
        }
        let claim = Arc::new(Self { directory: file });
        held.retain(|_, claim| claim.strong_count() > 0);
        held.insert(id, Arc::downgrade(&claim));
        Ok(claim)
    }

    /// A path to the directory through its file descriptor. It still leads to the same directory if
    /// the file system is detached, or another is mounted over it. `None` if there is no `/proc`.
    pub(crate) fn path(&self) -> Option<PathBuf> {
        let path = PathBuf::from(format!("/proc/self/fd/{}", self.directory.as_raw_fd()));
        path.exists().then_some(path)
    }

    /// Syncs the directory's whole file system. This needs no new file descriptor.
    pub(crate) fn sync_file_system(&self) -> io::Result<()> {
        rustix::fs::syncfs(&self.directory).map_err(io::Error::from)
    }
}

/// Whether another process has locked the directory.
#[must_use]
pub fn is_taken(directory: &str) -> bool {
    DirectoryLock::of(Path::new(directory)).is_err_and(|e| e.kind() == io::ErrorKind::ResourceBusy)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only one process can lock a directory, but it can do so repeatedly. The lock is released
    /// with its last holder. A lock on a separate descriptor stands for the other process.
    #[test]
    fn a_directory_belongs_to_one_process() {
        let directory = tempfile::tempdir().expect("a folder");
        let one = DirectoryLock::of(directory.path()).expect("free");
        let two = DirectoryLock::of(directory.path()).expect("ours");
        let other = File::open(directory.path()).expect("a folder");
        let lock = || rustix::fs::flock(&other, FlockOperation::NonBlockingLockExclusive);
        drop(one);
        lock().expect_err("held");
        drop(two);
        lock().expect("free again");
        let path = directory.path().display().to_string();
        assert!(is_taken(&path));
        drop(other);
        assert!(!is_taken(&path) && !is_taken("/no/such/folder"));
    }
}
