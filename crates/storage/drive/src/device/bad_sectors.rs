//! Turns unreadable sectors into corrupt bytes (INV-DISK-2).
//!
//! A damaged medium either returns wrong bytes or fails the read. Every reader of a drive's files
//! verifies checksums, and already handles wrong bytes by giving up a shard's block, a range of
//! keys or a batch. A [`Salvaged`] file turns the second kind of damage into the first, so that a
//! bad sector loses only its own data:
//!
//! ```text
//! a read fails as Unreadable: read the same range from the medium, block by block
//!   a block fails as Unreadable: can the device read anything else?
//!     no:  the device has failed; the read fails, and the drive is fenced
//!     yes: retry once; if that fails too, fill the block with LOST and record it in Sectors
//! ```
//!
//! If a file's inode is unreadable, the whole file is lost. If the device can read nothing else
//! either, the device has failed.
//!
//! Errors of writes and syncs are passed on unchanged, and never retried (INV-DRIVE-FENCE). A bad
//! block is removed from [`Sectors`] when it is rewritten, because the device then remaps it.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::device::{
    BLOCK, BLOCK_U64, DeviceHealth, DiskError, DiskErrorKind, DiskFile, traffic::Traffic,
};

/// The byte that fills unreadable blocks. A block of these matches none of our checksums. It is not
/// zero, because the log takes zeros for space that was never written.
pub(crate) const LOST: u8 = 0xbd;

/// After this many unreadable blocks, a read treats the rest of its range as lost without trying
/// it, because a hard disk spends seconds on each bad block. These 4 KiB blocks add up to 128 KiB,
/// which is one checksummed block of a shard.
const LOST_MAX: usize = 32;

/// Given the result of a read at `offset`, returns how many of its bytes were actually tried, and
/// how many blocks among those were unreadable. The rest was skipped after [`LOST_MAX`] such
/// blocks, so a caller that needs the skipped bytes has to read them separately.
#[must_use]
pub fn tried(offset: u64, read: &[u8]) -> (usize, usize) {
    let (mut at, mut lost) = (0, 0);
    while at < read.len() && lost < LOST_MAX {
        let end = (at + BLOCK - (offset + at as u64) as usize % BLOCK).min(read.len());
        lost += usize::from(read[at..end].iter().all(|byte| *byte == LOST));
        at = end;
    }
    (at, lost)
}

/// The most bad blocks that are recorded. Further bad blocks are also filled with [`LOST`], but are
/// not counted.
const NOTED_MAX: usize = 4096;

/// The known bad sectors and errors of a device. All its files share this.
#[derive(Debug, Default)]
pub struct Sectors {
    inner: Mutex<SalvageState>,
    /// The number of recorded bad blocks. While it is 0, a write does not need to take the lock.
    noted: AtomicUsize,
}

#[derive(Debug, Default)]
struct SalvageState {
    failure: Option<String>,
    errors: u64,
    found: u64,
    /// The bad blocks, as path and block number.
    lost: BTreeSet<(String, u64)>,
}

impl Sectors {
    /// A summary for the drive and its operator.
    #[must_use]
    pub fn health(&self) -> DeviceHealth {
        let inner = self.inner.lock();
        let (failure, bad_sectors) = (inner.failure.clone(), inner.lost.len());
        DeviceHealth { failure, bad_sectors, bad_sectors_found: inner.found, errors: inner.errors }
    }

    /// Counts a call that ended with `error`, if the device is to blame.
    fn count(&self, error: &DiskError) {
        if matches!(error.kind, DiskErrorKind::Unreadable | DiskErrorKind::Failed) {
            self.inner.lock().errors += 1;
        }
    }

    /// Marks the device as failed because none of it is readable. Returns the error to report.
    fn fail(&self, error: &DiskError) -> DiskError {
        let message = format!("{}, and nothing else on the device can be read", error.message);
        let failed = DiskError { kind: DiskErrorKind::Failed, message, ..error.clone() };
        self.give_up(failed.to_string());
        failed
    }

    /// Makes the drive stop using the device until it is opened again.
    pub(crate) fn give_up(&self, reason: String) {
        self.inner.lock().failure.get_or_insert(reason);
    }

    /// Records an unreadable block of the file that `error` names.
    pub(crate) fn lose(&self, error: &DiskError, block: u64) {
        let mut inner = self.inner.lock();
        if inner.lost.len() < NOTED_MAX && inner.lost.insert((error.path.clone(), block)) {
            inner.found += 1;
            self.noted.store(inner.lost.len(), Ordering::Relaxed);
            drop(inner);
            tracing::warn!(%error, block, "a sector cannot be read and is treated as corrupt");
        }
    }

    /// Handles an error from opening a file or reading its metadata, and returns the error to
    /// report. A lost file is recorded as its block 0.
    pub(crate) fn not_opened(
        &self,
        error: DiskError,
        is_device_readable: impl FnOnce() -> bool,
    ) -> DiskError {
        self.count(&error);
        if error.kind != DiskErrorKind::Unreadable {
            return error;
        }
        if !is_device_readable() {
            return self.fail(&error);
        }
        self.lose(&error, 0);
        error
    }

    /// Forgets the bad blocks that a write has completely overwritten.
    fn written(&self, path: &str, offset: u64, len: u64) {
        if self.noted.load(Ordering::Relaxed) == 0 {
            return;
        }
        let blocks = offset.div_ceil(BLOCK_U64)..(offset + len) / BLOCK_U64;
        self.forget(|(lost, block)| lost == path && blocks.contains(block));
    }

    /// Forgets the bad blocks of a file that was removed or renamed.
    pub fn removed(&self, path: &str) {
        if self.noted.load(Ordering::Relaxed) > 0 {
            self.forget(|(lost, _)| lost == path);
        }
    }

    fn forget(&self, is_gone: impl Fn(&(String, u64)) -> bool) {
        let mut inner = self.inner.lock();
        inner.lost.retain(|sector| !is_gone(sector));
        self.noted.store(inner.lost.len(), Ordering::Relaxed);
    }

    /// Forgets all bad blocks and errors, as if the device had just been opened.
    #[cfg(any(debug_assertions, feature = "testing"))]
    pub fn reset(&self) {
        *self.inner.lock() = SalvageState::default();
        self.noted.store(0, Ordering::Relaxed);
    }
}

/// A file without the [`Salvaged`] wrapper, whose reads may fail with
/// [`DiskErrorKind::Unreadable`].
pub(crate) trait RawFile: DiskFile {
    /// Its path, relative to the drive's root.
    fn path(&self) -> &str;

    /// The known bad sectors of its device.
    fn sectors(&self) -> &Sectors;

    /// The counters of its device.
    fn traffic(&self) -> &Traffic;

    /// Whether the device can read anything at all. This probes other data, so the call may block.
    fn is_device_readable(&self) -> bool;
}

/// A file that returns bad sectors as corrupt bytes instead of errors.
pub(crate) struct Salvaged<F>(pub F);

impl<F: RawFile> Salvaged<F> {
    /// Fills `buf` with what can be read, after a read of all of it failed with `error`.
    fn salvage(&self, offset: u64, buf: &mut [u8], error: DiskError) -> Result<(), DiskError> {
        self.0.sectors().count(&error);
        if error.kind != DiskErrorKind::Unreadable {
            return Err(error);
        }
        let (mut at, mut rest, mut lost) = (offset, buf, 0);
        while !rest.is_empty() {
            if lost == LOST_MAX {
                rest.fill(LOST);
                break;
            }
            let step = (BLOCK - (at % BLOCK_U64) as usize).min(rest.len());
            let (block, behind) = rest.split_at_mut(step);
            if !self.read_block(at, block)? {
                block.fill(LOST);
                lost += 1;
            }
            at += step as u64;
            rest = behind;
        }
        Ok(())
    }

    fn salvage_new(&self, offset: u64, len: usize, error: DiskError) -> Result<Vec<u8>, DiskError> {
        let mut bytes = vec![0; len];
        self.salvage(offset, &mut bytes, error).map(|()| bytes)
    }

    /// Reads bytes within one block. Returns false if the block is unreadable.
    fn read_block(&self, at: u64, buf: &mut [u8]) -> Result<bool, DiskError> {
        let file = &self.0;
        let Some(error) = refused(file.read_medium(at, buf))? else { return Ok(true) };
        if !file.is_device_readable() {
            return Err(file.sectors().fail(&error));
        }
        // Retry through the cache. If the system reads more than was requested, a read of an intact
        // block can fail because of a bad sector next to it. The intact block is then in the cache.
        let Some(error) = refused(file.read_at(at, buf))? else { return Ok(true) };
        file.sectors().lose(&error, at / BLOCK_U64);
        Ok(false)
    }

    fn noted<T>(
        &self,
        offset: u64,
        len: u64,
        written: Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        match &written {
            Ok(_) => self.0.sectors().written(self.0.path(), offset, len),
            Err(error) => self.0.sectors().count(error),
        }
        written
    }
}

/// Separates an `Unreadable` error, which is returned as `Ok(Some(_))`, from all other errors.
fn refused(read: Result<(), DiskError>) -> Result<Option<DiskError>, DiskError> {
    match read {
        Ok(()) => Ok(None),
        Err(error) if error.kind == DiskErrorKind::Unreadable => Ok(Some(error)),
        Err(error) => Err(error),
    }
}

impl<F: RawFile> DiskFile for Salvaged<F> {
    fn len(&self) -> Result<u64, DiskError> {
        let unreadable = |error| self.0.sectors().not_opened(error, || self.0.is_device_readable());
        self.0.len().map_err(unreadable)
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.0.traffic().read(buf.len());
        self.0.read_at(offset, buf).or_else(|error| self.salvage(offset, buf, error))
    }

    fn read_new(&self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.0.traffic().read(len);
        self.0.read_new(offset, len).or_else(|error| self.salvage_new(offset, len, error))
    }

    fn read_medium(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.0.traffic().read(buf.len());
        self.0.read_medium(offset, buf).or_else(|error| self.salvage(offset, buf, error))
    }

    fn read_medium_new(&self, offset: u64, len: usize) -> Result<Bytes, DiskError> {
        self.0.traffic().read(len);
        let salvage = |error| self.salvage_new(offset, len, error).map(Bytes::from);
        self.0.read_medium_new(offset, len).or_else(salvage)
    }

    fn try_read_new(&self, offset: u64, len: usize) -> Result<Option<Vec<u8>>, DiskError> {
        match self.0.try_read_new(offset, len) {
            // Finding the bad sectors is slow, so leave that to a read that may block.
            Err(error) if error.kind == DiskErrorKind::Unreadable => Ok(None),
            Ok(Some(bytes)) => {
                self.0.traffic().read(len);
                Ok(Some(bytes))
            }
            other => other,
        }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.0.traffic().write(bytes.len() as u64);
        self.noted(offset, bytes.len() as u64, self.0.write_at(offset, bytes))
    }

    fn write_pieces_at(&self, offset: u64, pieces: &[&[u8]]) -> Result<(), DiskError> {
        let len = pieces.iter().map(|piece| piece.len() as u64).sum();
        self.0.traffic().write(len);
        self.noted(offset, len, self.0.write_pieces_at(offset, pieces))
    }

    fn write_zeros(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.noted(offset, len, self.0.write_zeros(offset, len))
    }

    fn preallocate(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.noted(offset, len, self.0.preallocate(offset, len))
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<bool, DiskError> {
        self.0.punch_hole(offset, len).inspect_err(|error| self.0.sectors().count(error))
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        let unreadable = |error| self.0.sectors().not_opened(error, || self.0.is_device_readable());
        self.0.allocated_bytes().map_err(unreadable)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.0.sync().inspect_err(|error| self.0.sectors().count(error))
    }
}

#[cfg(test)]
mod tests {
    use crate::device::{
        Access, BLOCK, BLOCK_U64, DeviceHealth, Disk, DiskError, DiskErrorKind, discard,
        sim::SimDisk,
    };

    use super::{LOST, LOST_MAX};

    /// A read that covers a bad sector loses only that block, until the block is rewritten. A
    /// device that can read nothing fails instead, and reports its failure. The test reads a file
    /// of 64 blocks with one bad block, then with many, and then with all reads failing.
    #[test]
    fn a_bad_sector_costs_one_block() {
        let disk = SimDisk::new(1 << 20);
        let file = disk.create("f", Access::Cached).unwrap();
        let right = vec![7; 64 * BLOCK];
        file.write_at(0, &right).unwrap();
        disk.make_sector_unreadable("f", 5 * BLOCK_U64 + 100);
        let mut read = vec![0; 64 * BLOCK - 200];
        let lost = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == LOST).count();
        file.read_at(100, &mut read).unwrap();
        assert_eq!((lost(&read), read[5 * BLOCK - 101], read[6 * BLOCK - 100]), (BLOCK, 7, 7));
        assert_eq!(file.read_medium_new(5 * BLOCK_U64 + 1, 10).unwrap()[..], [LOST; 10]);
        assert_eq!(lost(&file.read_new(0, right.len()).unwrap()), BLOCK);
        assert_eq!(file.try_read_new(5 * BLOCK_U64, 10), Ok(None));
        let health =
            DeviceHealth { failure: None, bad_sectors: 1, bad_sectors_found: 1, errors: 3 };
        assert_eq!(disk.health(), health);
        let partly = file.write_at(5 * BLOCK_U64 + 1, &[7]).unwrap_err();
        assert_eq!(partly.kind, DiskErrorKind::Failed, "the rest of it would have to be read");
        file.write_at(5 * BLOCK_U64, &right[..BLOCK]).unwrap();
        assert_eq!(file.read_new(0, right.len()).unwrap(), right);
        assert_eq!(
            disk.health(),
            DeviceHealth { bad_sectors: 0, errors: 4, ..health },
            "errors stay counted"
        );
        (0..40).for_each(|block| disk.make_sector_unreadable("f", block * BLOCK_U64));
        assert_eq!(lost(&file.read_new(0, right.len()).unwrap()), 64 * BLOCK, "given up");
        assert_eq!(disk.health().bad_sectors, LOST_MAX);
        disk.refuse_reads(true);
        let failed = file.read_at(50 * BLOCK_U64, &mut read[..BLOCK]).unwrap_err();
        assert_eq!(failed.kind, DiskErrorKind::Failed);
        assert_eq!(disk.health().failure, Some(failed.to_string()));
    }

    /// A file whose inode is unreadable is lost, and other files still work. If the device can read
    /// nothing else either, the same error means that the device has failed.
    #[test]
    fn a_lost_file_costs_itself() {
        let disk = SimDisk::new(1 << 20);
        let file = disk.create("f", Access::Cached).unwrap();
        disk.create("g", Access::Cached).unwrap();
        disk.lose("f");
        let kind = |outcome: Result<(), DiskError>| outcome.unwrap_err().kind;
        let open = || disk.open("f", Access::Cached).map(|_| ());
        assert_eq!(kind(open()), DiskErrorKind::Unreadable);
        assert_eq!(kind(file.len().map(|_| ())), DiskErrorKind::Unreadable);
        assert_eq!(kind(disk.remove("f")), DiskErrorKind::Unreadable);
        assert_eq!(kind(disk.rename("f", "h")), DiskErrorKind::Failed);
        discard(&disk, "f").unwrap();
        disk.open("g", Access::Cached).unwrap();
        assert_eq!((disk.health().bad_sectors, disk.health().failure), (1, None));
        disk.refuse_reads(true);
        assert_eq!(kind(open()), DiskErrorKind::Failed);
        assert!(disk.health().failure.is_some());
    }
}
