//! What a device does not give back is rot, like wrong bytes (INV-DISK-2).
//!
//! A medium rots in two ways: a read returns other bytes than were written, or an error. Whoever reads a drive's files
//! verifies what comes, and knows what wrong bytes cost: a block of a shard, a range of keys, a batch. [`Salvaged`] files
//! make the second way the first. So a bad sector costs what it held, for every reader alike:
//!
//! ```text
//! read --Unreadable--> the same range, block by block, from the medium
//!   block --Unreadable--> does the device read anywhere else?
//!     no:  it has failed: the read fails, and the drive is fenced
//!     yes: once more --Unreadable--> wrong bytes ([`LOST`]), noted in [`Sectors`]
//! ```
//!
//! A file that cannot be opened, or does not tell its length, is lost whole, unless the device reads nothing else either.
//!
//! Writes and syncs pass: a failed one is final (INV-DRIVE-FENCE). A block that is written anew is off the record, for
//! devices put it elsewhere.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;

use crate::device::{
    BLOCK, BLOCK_U64, DeviceHealth, DiskError, DiskErrorKind, DiskFile, traffic::Traffic,
};

/// What stands where the medium gives nothing back. No checksum of ours fits a block of these, and it is not zero: the log
/// takes zeros for room that was never written.
pub(crate) const LOST: u8 = 0xbd;

/// Blocks that one read loses before it gives up the rest of its range, too: as many as a shard's block has. A hard disk
/// tries each for seconds.
const LOST_MAX: usize = 32;

/// How many bytes of a read from `offset` the medium was asked for, and how many blocks of them it did not give back: behind
/// [`LOST_MAX`] of these the rest of a range counts as lost, unread. Who looks for something that may lie there goes on from here.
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

/// Blocks on record; what is beyond is lost all the same.
const NOTED_MAX: usize = 4096;

/// What is known of a device's bad sectors. Shared by all its files.
#[derive(Debug, Default)]
pub struct Sectors {
    inner: Mutex<SalvageState>,
    /// How many are on record: without any a write has nothing to look up.
    noted: AtomicUsize,
}

#[derive(Debug, Default)]
struct SalvageState {
    failure: Option<String>,
    errors: u64,
    /// File and block.
    lost: BTreeSet<(String, u64)>,
}

impl Sectors {
    /// What an operator, and the drive, are to know.
    #[must_use]
    pub fn health(&self) -> DeviceHealth {
        let inner = self.inner.lock();
        let (failure, bad_sectors) = (inner.failure.clone(), inner.lost.len());
        DeviceHealth { failure, bad_sectors, errors: inner.errors }
    }

    /// Counts a call that ended with `error`, if the device is to blame.
    fn count(&self, error: &DiskError) {
        if matches!(error.kind, DiskErrorKind::Unreadable | DiskErrorKind::Failed) {
            self.inner.lock().errors += 1;
        }
    }

    /// Nothing of the device can be read any more.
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

    /// A block of the file that `error` names is not given back.
    pub(crate) fn lose(&self, error: &DiskError, block: u64) {
        let mut inner = self.inner.lock();
        if inner.lost.len() < NOTED_MAX && inner.lost.insert((error.path.clone(), block)) {
            self.noted.store(inner.lost.len(), Ordering::Relaxed);
            drop(inner);
            tracing::warn!(%error, block, "a sector cannot be read and is treated as corrupt");
        }
    }

    /// Why a file was not opened, or did not tell its length: a lost one is on record by its first block.
    pub(crate) fn not_opened(
        &self,
        error: DiskError,
        device_reads: impl FnOnce() -> bool,
    ) -> DiskError {
        self.count(&error);
        if error.kind != DiskErrorKind::Unreadable {
            return error;
        }
        if !device_reads() {
            return self.fail(&error);
        }
        self.lose(&error, 0);
        error
    }

    /// These blocks of a file hold something new.
    fn written(&self, path: &str, offset: u64, len: u64) {
        if self.noted.load(Ordering::Relaxed) == 0 {
            return;
        }
        let blocks = offset.div_ceil(BLOCK_U64)..(offset + len) / BLOCK_U64;
        self.forget(|(lost, block)| lost == path && blocks.contains(block));
    }

    /// A file is gone from this name, and its blocks with it.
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

    /// Another medium, or the same one after its power came back.
    pub fn reset(&self) {
        *self.inner.lock() = SalvageState::default();
        self.noted.store(0, Ordering::Relaxed);
    }
}

/// A file as the device gives it: its reads may fail with [`DiskErrorKind::Unreadable`].
pub(crate) trait RawFile: DiskFile {
    /// Its path, relative to the drive's root.
    fn path(&self) -> &str;

    /// What is known of its device.
    fn sectors(&self) -> &Sectors;

    /// The counters of its device.
    fn traffic(&self) -> &Traffic;

    /// Whether the device gives back anything that lies elsewhere. Blocks.
    fn device_reads(&self) -> bool;
}

/// A file in which a bad sector is wrong bytes.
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

    /// Reads bytes of one block; false when the medium does not give them back.
    fn read_block(&self, at: u64, buf: &mut [u8]) -> Result<bool, DiskError> {
        let file = &self.0;
        let Some(error) = refused(file.read_medium(at, buf))? else { return Ok(true) };
        if !file.device_reads() {
            return Err(file.sectors().fail(&error));
        }
        // By way of the cache: a system that reads more at once than it is asked for fails the good neighbours of a bad
        // sector, too, and has them in memory then.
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

/// The error by which the medium refuses bytes, if it does.
fn refused(read: Result<(), DiskError>) -> Result<Option<DiskError>, DiskError> {
    match read {
        Ok(()) => Ok(None),
        Err(error) if error.kind == DiskErrorKind::Unreadable => Ok(Some(error)),
        Err(error) => Err(error),
    }
}

impl<F: RawFile> DiskFile for Salvaged<F> {
    fn len(&self) -> Result<u64, DiskError> {
        let unreadable = |error| self.0.sectors().not_opened(error, || self.0.device_reads());
        self.0.len().map_err(unreadable)
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.0.traffic().read(buf.len());
        self.0.read_at(offset, buf).or_else(|error| self.salvage(offset, buf, error))
    }

    fn read_new(&self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.0.traffic().read(len);
        self.0.read_new(offset, len).or_else(|error| {
            let mut bytes = vec![0; len];
            self.salvage(offset, &mut bytes, error).map(|()| bytes)
        })
    }

    fn read_medium(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.0.traffic().read(buf.len());
        self.0.read_medium(offset, buf).or_else(|error| self.salvage(offset, buf, error))
    }

    fn try_read_at(&self, offset: u64, buf: &mut [u8]) -> Result<bool, DiskError> {
        match self.0.try_read_at(offset, buf) {
            // To find out takes a while: that is for a read that may wait.
            Err(error) if error.kind == DiskErrorKind::Unreadable => Ok(false),
            Ok(true) => {
                self.0.traffic().read(buf.len());
                Ok(true)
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

    fn set_aside(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.noted(offset, len, self.0.set_aside(offset, len))
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<bool, DiskError> {
        self.0.punch_hole(offset, len).inspect_err(|error| self.0.sectors().count(error))
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        let unreadable = |error| self.0.sectors().not_opened(error, || self.0.device_reads());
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

    /// Goal: one bad sector costs one block of whatever range is read over it, until it is written anew; a device that reads
    /// nothing fails instead, and says so. Method: a file of 64 blocks, one of which is bad, read in every way; many bad ones; all.
    #[test]
    fn a_bad_sector_costs_one_block() {
        let disk = SimDisk::new(1 << 20);
        let file = disk.create("f", Access::Cached).unwrap();
        let right = vec![7; 64 * BLOCK];
        file.write_at(0, &right).unwrap();
        disk.spoil("f", 5 * BLOCK_U64 + 100);
        let mut read = vec![0; 64 * BLOCK - 200];
        let lost = |bytes: &[u8]| bytes.iter().filter(|byte| **byte == LOST).count();
        file.read_at(100, &mut read).unwrap();
        assert_eq!((lost(&read), read[5 * BLOCK - 101], read[6 * BLOCK - 100]), (BLOCK, 7, 7));
        file.read_medium(5 * BLOCK_U64 + 1, &mut read[..10]).unwrap();
        assert_eq!(read[..10], [LOST; 10]);
        assert_eq!(lost(&file.read_new(0, right.len()).unwrap()), BLOCK);
        assert_eq!(file.try_read_at(5 * BLOCK_U64, &mut read[..10]), Ok(false));
        assert_eq!(disk.health(), DeviceHealth { failure: None, bad_sectors: 1, errors: 3 });
        let partly = file.write_at(5 * BLOCK_U64 + 1, &[7]).unwrap_err();
        assert_eq!(partly.kind, DiskErrorKind::Failed, "the rest of it would have to be read");
        file.write_at(5 * BLOCK_U64, &right[..BLOCK]).unwrap();
        assert_eq!(file.read_new(0, right.len()).unwrap(), right);
        assert_eq!(
            disk.health(),
            DeviceHealth { errors: 4, ..DeviceHealth::default() },
            "errors stay counted"
        );
        (0..40).for_each(|block| disk.spoil("f", block * BLOCK_U64));
        assert_eq!(lost(&file.read_new(0, right.len()).unwrap()), 64 * BLOCK, "given up");
        assert_eq!(disk.health().bad_sectors, LOST_MAX);
        disk.refuse_reads(true);
        let failed = file.read_at(50 * BLOCK_U64, &mut read[..BLOCK]).unwrap_err();
        assert_eq!(failed.kind, DiskErrorKind::Failed);
        assert_eq!(disk.health().failure, Some(failed.to_string()));
    }

    /// Goal: a file whose inode cannot be read is lost, and no other; what its device does then tells the two apart, too. Method: it
    /// is opened, looked at, moved and removed; then nothing can be read.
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
