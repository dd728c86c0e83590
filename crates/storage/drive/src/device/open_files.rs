//! [`OpenFiles`]: a cache of open files, so that the number of descriptors does not grow with the
//! amount of data.
//!
//! Callers get a *handle*, which is a [`DiskFile`] that opens its file when a call needs it. If the
//! cache is full, opening a file closes another file that was not used recently. A changed file
//! stays open until it is synced, because the kernel reports a failed writeback only to descriptors
//! that were open at the time (INV-DRIVE-FENCE).
//!
//! Handles are cheap, so they can be kept or created where they are needed. If the file cannot be
//! opened, the call that needed it fails. If the cause is a lack of descriptors, the error is
//! [`DiskErrorKind::Exhausted`], and the call had no effect.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::device::{Access, Disk, DiskError, DiskErrorKind, DiskFile};

/// The lowest limit on a drive's open files of one kind (log segments or volumes).
///
/// It applies however low the process's descriptor limit is, and exceeds the number of files that
/// the drive's threads read at once.
pub const OPEN_FILES_MAX: usize = 256;

/// The number of files of one kind that a drive may keep open under this process's descriptor
/// limit. The result is 1/64 of the limit, but at least [`OPEN_FILES_MAX`] and at most 16,384. At
/// 1/64, the log segments of sixteen drives use half of the limit, because each segment has two
/// descriptors. Keeping more files open is better, because a small object in an open segment can be
/// read without an I/O thread.
#[must_use]
pub fn open_files_max() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    let files = limit.current.and_then(|files| usize::try_from(files / 64).ok());
    files.unwrap_or(usize::MAX).clamp(OPEN_FILES_MAX, 16 * 1024)
}

/// The currently open files of one kind on a drive.
pub(crate) struct OpenFiles {
    disk: Arc<dyn Disk>,
    open_max: usize,
    inner: Mutex<OpenFilesState>,
}

#[derive(Default)]
struct OpenFilesState {
    open: HashMap<Arc<str>, Arc<Open>>,
    /// The names in `open`, each once, in the order in which they are considered for closing.
    eviction_queue: VecDeque<Arc<str>>,
    /// Counts the calls of `close_file`. If it changed while a file was being opened, the name may
    /// refer to another file by now.
    close_count: u64,
}

/// An open file.
struct Open {
    file: Arc<dyn DiskFile>,
    was_used: AtomicBool,
    /// The number of changes that have begun.
    changes: AtomicU64,
    /// The number of changes that have ended. A sync covers only those.
    finished: AtomicU64,
    /// The highest value that `finished` had at the start of a successful sync.
    synced: AtomicU64,
}

impl Open {
    fn is_synced(&self) -> bool {
        self.changes.load(Ordering::Acquire) == self.synced.load(Ordering::Acquire)
    }
}

impl OpenFiles {
    /// A cache that keeps at most `open_max` files of `disk` open. Files with unsynced changes may
    /// exceed that.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, open_max: usize) -> Arc<Self> {
        Arc::new(Self { disk, open_max: open_max.max(1), inner: Mutex::default() })
    }

    /// A handle for `path`. A missing file is noticed only when the handle is used.
    #[must_use]
    pub fn file(self: &Arc<Self>, path: &str, access: Access) -> Arc<dyn DiskFile> {
        Arc::new(Handle { files: self.clone(), path: path.into(), access })
    }

    /// Closes a file, if it is open, because its name is being removed or given to another file.
    /// The file must not be in use.
    pub(crate) fn close_file(&self, path: &str) {
        let mut inner = self.inner.lock();
        inner.close_count += 1;
        let closed = inner.open.remove(path);
        inner.eviction_queue.retain(|name| **name != *path);
        debug_assert_eq!(
            inner.eviction_queue.len(),
            inner.open.len(),
            "a closed file leaves the queue"
        );
        drop(inner);
        // Outside the lock, because closing may wait for the device.
        drop(closed);
    }

    /// Returns the file, and opens it if necessary. `changes` is added to the file's counter under
    /// the lock, so that the file cannot be closed before the change is counted.
    fn open(&self, path: &Arc<str>, access: Access, changes: u64) -> Result<Arc<Open>, DiskError> {
        loop {
            let close_count = {
                let inner = self.inner.lock();
                if let Some(open) = inner.open.get(path) {
                    open.changes.fetch_add(changes, Ordering::AcqRel);
                    open.was_used.store(true, Ordering::Relaxed);
                    return Ok(open.clone());
                }
                inner.close_count
            };
            let file = self.open_now(path, access)?;
            let mut closed = Vec::new();
            let mut inner = self.inner.lock();
            if inner.close_count != close_count || inner.open.contains_key(path) {
                // The name may refer to another file by now, or another thread has opened it first.
                continue;
            }
            inner.close_some(self.open_max - 1, &mut closed);
            let open = Arc::new(Open {
                file,
                was_used: AtomicBool::new(true),
                changes: AtomicU64::new(changes),
                finished: AtomicU64::new(0),
                synced: AtomicU64::new(0),
            });
            inner.open.insert(path.clone(), open.clone());
            inner.eviction_queue.push_back(path.clone());
            debug_assert_eq!(
                inner.eviction_queue.len(),
                inner.open.len(),
                "an open file is queued once"
            );
            return Ok(open);
        }
    }

    /// Opens a file on the disk. If the process has no descriptor left, it closes the synced files
    /// of this cache and tries once more.
    fn open_now(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        let opened = self.disk.open(path, access);
        if !opened.as_ref().is_err_and(|error| error.kind == DiskErrorKind::Exhausted) {
            return opened;
        }
        let mut closed = Vec::new();
        self.inner.lock().close_some(0, &mut closed);
        if closed.is_empty() {
            return opened;
        }
        drop(closed);
        self.disk.open(path, access)
    }

    /// The file if it is already open, for callers that must not block.
    fn if_open(&self, path: &str) -> Option<Arc<Open>> {
        let inner = self.inner.lock();
        let open = inner.open.get(path)?;
        open.was_used.store(true, Ordering::Relaxed);
        Some(open.clone())
    }
}

impl OpenFilesState {
    /// Moves files to `closed` until at most `open_max` are open. A file that was used since the
    /// last check gets a second chance, and one with unsynced changes always stays.
    fn close_some(&mut self, open_max: usize, closed: &mut Vec<Arc<Open>>) {
        for _ in 0..2 * self.eviction_queue.len() {
            if self.open.len() <= open_max {
                return;
            }
            let Some(path) = self.eviction_queue.pop_front() else { return };
            let stays = self.open.get(&path).is_some_and(|open| {
                open.was_used.swap(false, Ordering::Relaxed) || !open.is_synced()
            });
            if stays {
                self.eviction_queue.push_back(path);
            } else {
                closed.extend(self.open.remove(&path));
            }
        }
    }
}

/// A file that is opened on demand.
struct Handle {
    files: Arc<OpenFiles>,
    path: Arc<str>,
    access: Access,
}

impl Handle {
    fn open(&self) -> Result<Arc<Open>, DiskError> {
        self.files.open(&self.path, self.access, 0)
    }

    fn change<T>(
        &self,
        call: impl FnOnce(&dyn DiskFile) -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        let open = self.files.open(&self.path, self.access, 1)?;
        let outcome = call(&*open.file);
        open.finished.fetch_add(1, Ordering::AcqRel);
        outcome
    }
}

impl DiskFile for Handle {
    fn len(&self) -> Result<u64, DiskError> {
        self.open()?.file.len()
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.open()?.file.read_at(offset, buf)
    }

    fn read_new(&self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.open()?.file.read_new(offset, len)
    }

    fn read_medium(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.open()?.file.read_medium(offset, buf)
    }

    fn read_medium_new(&self, offset: u64, len: usize) -> Result<Bytes, DiskError> {
        self.open()?.file.read_medium_new(offset, len)
    }

    /// Reads only if the file is already open, because opening may wait for the device.
    fn try_read_new(&self, offset: u64, len: usize) -> Result<Option<Vec<u8>>, DiskError> {
        let open = self.files.if_open(&self.path);
        open.map_or(Ok(None), |open| open.file.try_read_new(offset, len))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.change(|file| file.write_at(offset, bytes))
    }

    fn write_pieces_at(&self, offset: u64, pieces: &[&[u8]]) -> Result<(), DiskError> {
        self.change(|file| file.write_pieces_at(offset, pieces))
    }

    fn write_zeros(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.change(|file| file.write_zeros(offset, len))
    }

    fn preallocate(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.change(|file| file.preallocate(offset, len))
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<bool, DiskError> {
        self.change(|file| file.punch_hole(offset, len))
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        self.open()?.file.allocated_bytes()
    }

    fn sync(&self) -> Result<(), DiskError> {
        let open = self.open()?;
        let finished = open.finished.load(Ordering::Acquire);
        open.file.sync()?;
        open.synced.fetch_max(finished, Ordering::AcqRel);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::{BLOCK, sim::SimDisk};

    fn disk_with(files: usize) -> SimDisk {
        let disk = SimDisk::new(1 << 30);
        for n in 0..files {
            let file = disk.create(&format!("f{n}"), Access::Direct).unwrap();
            file.write_at(0, &[n as u8; BLOCK]).unwrap();
            file.sync().unwrap();
        }
        disk
    }

    fn first_byte(file: &dyn DiskFile) -> Result<u8, DiskError> {
        let mut byte = [0];
        file.read_at(0, &mut byte).map(|()| byte[0])
    }

    /// Only eight of a hundred files are open at a time. A file that is used constantly stays open,
    /// and so does a file with unsynced changes.
    #[test]
    fn few_files_are_open() {
        let disk = disk_with(100);
        let files = OpenFiles::new(Arc::new(disk.clone()), 8);
        let all: Vec<_> = (0..100).map(|n| files.file(&format!("f{n}"), Access::Direct)).collect();
        assert_eq!(disk.open_files(), 0, "a handle opens nothing");
        let changed = &all[50];
        changed.write_at(0, &[200; BLOCK]).unwrap();
        for n in (0..100).filter(|n| *n != 50) {
            assert_eq!(first_byte(&*all[n]), Ok(n as u8));
            assert_eq!(first_byte(&*all[1]), Ok(1));
            assert!(disk.open_files() <= 8, "{} are open", disk.open_files());
            assert!(n < 1 || files.if_open("f1").is_some(), "it is used all the time");
            assert!(files.if_open("f50").is_some(), "its change is not synced");
        }
        changed.sync().unwrap();
        // A non-blocking read does not open a closed file.
        assert_eq!(all[2].try_read_new(0, 1), Ok(None));
        assert!(all[99].try_read_new(0, 1).unwrap().is_some());
        (0..40).for_each(|n| assert_eq!(first_byte(&*all[n]), Ok(n as u8)));
        assert!(files.if_open("f50").is_none());
        assert_eq!(first_byte(&**changed), Ok(200));
    }

    /// INV-DRIVE-FENCE. A sync that ran during a write may not cover that write.
    #[test]
    fn a_file_stays_open_if_it_is_synced_during_a_write() {
        let files = OpenFiles::new(Arc::new(disk_with(3)), 1);
        let handle = Handle { files: files.clone(), path: "f0".into(), access: Access::Direct };
        let read = |path| first_byte(&*files.file(path, Access::Direct));
        handle.change(|_| handle.sync().and_then(|()| read("f1"))).unwrap();
        assert!(files.if_open("f0").is_some());
        handle.sync().unwrap();
        read("f2").unwrap();
        assert!(files.if_open("f0").is_none());
    }

    /// After `close_file`, a handle opens the file that has its name now.
    #[test]
    fn a_name_that_is_let_go_is_opened_anew() {
        let disk = disk_with(2);
        let files = OpenFiles::new(Arc::new(disk.clone()), 8);
        let file = files.file("f0", Access::Direct);
        assert_eq!(first_byte(&*file), Ok(0));
        disk.rename("f1", "f0").unwrap();
        files.close_file("f0");
        assert_eq!(first_byte(&*file), Ok(1));
        files.close_file("f0");
        disk.remove("f0").unwrap();
        assert!(first_byte(&*file).unwrap_err().is_not_found());
    }

    /// When the process has no descriptor left, idle files are closed to free some. If no file is
    /// idle, the call fails as `Exhausted`, which does not blame the device. The disk allows three
    /// open files.
    #[test]
    fn idle_files_give_their_descriptors() {
        let disk = disk_with(5);
        let files = OpenFiles::new(Arc::new(disk.clone()), 8);
        disk.set_open_files_max(Some(3));
        let all: Vec<_> = (0..5).map(|n| files.file(&format!("f{n}"), Access::Direct)).collect();
        (0..5).for_each(|n| assert_eq!(first_byte(&*all[n]), Ok(n as u8)));
        (0..3).for_each(|n| all[n].write_at(0, &[9; BLOCK]).unwrap());
        assert_eq!(first_byte(&*all[4]).unwrap_err().kind, DiskErrorKind::Exhausted);
        all[0].sync().unwrap();
        assert_eq!(first_byte(&*all[4]), Ok(4));
    }
}
