//! Returns free blocks to the file system by punching holes, and *fills* holes again with
//! `fallocate`.
//!
//! Here, a *block* is a 4 KiB unit of a volume, and is *taken* if the drive's allocator may not
//! hand it out. A *run* is a range of consecutive blocks, not a sorted run.
//!
//! ```text
//! free --taken, then punched--> hole --fallocate--> free
//! ```
//!
//! Only free blocks are punched, so a hole destroys no data that INV-VOL-1 protects. A hole counts
//! as taken until it is filled, so no write needs new file system space (INV-VOL-5).
//!
//! Holes are not recorded. When a drive opens, all free blocks of a sparse volume count as holes.
//! These *assumed holes* may still occupy space, and are punched again in the background. A crash
//! at any step therefore loses no space.

use std::{collections::BTreeSet, sync::atomic::Ordering};

use crate::{
    device::{BLOCK_U64, DiskError},
    value::Extent,
};

use super::{VolumeSet, leaf::LEAF_BLOCKS, maps::USEFUL_RUN_BLOCKS};

/// The most ranges that one step punches or fills, because uploads may be waiting for it.
const RANGES_PER_STEP: usize = 256;

/// A run of at least this size is long enough for every upload.
const USEFUL_RUN_BYTES: u64 = USEFUL_RUN_BLOCKS as u64 * BLOCK_U64;

impl VolumeSet {
    /// Treats the free blocks of sparse volumes as holes. Called once, after [`Self::adopt`].
    pub(crate) fn assume_holes(&self) {
        let mut inner = self.inner.lock();
        self.files.sparse_at_open().iter().for_each(|volume| inner.maps.assume_holes(*volume));
    }

    /// Whether the file system has not refused a hole.
    pub(crate) fn can_punch(&self) -> bool {
        !self.lacks_holes.load(Ordering::Relaxed)
    }

    /// Whether some holes may still occupy space.
    pub(crate) fn has_assumed_holes(&self) -> bool {
        self.inner.lock().maps.has_assumed_holes()
    }

    /// Punches a limited number of holes, to bring the file system's free bytes up to `floor`.
    /// Returns the free bytes afterwards. This call blocks.
    ///
    /// # Errors
    /// When the device fails.
    pub(crate) fn release(&self, floor: u64) -> Result<u64, DiskError> {
        let _resizing = self.resizing.lock();
        self.punch_assumed_holes()?;
        let free = self.disk.space()?.free_bytes;
        let wanted = floor.saturating_sub(free).next_multiple_of(USEFUL_RUN_BYTES);
        // Some file systems count a hole as free only after a few seconds.
        Ok(free + self.punch_free_runs(wanted, RANGES_PER_STEP)?)
    }

    /// Frees file system space for an upload that found neither free blocks nor space for a new
    /// volume. Free runs that are too short for the upload are punched out, so that a new volume
    /// can be created from their space. The caller holds `resizing`.
    pub(super) fn make_space_for_volume(&self, floor: u64) -> Result<(), DiskError> {
        let least = self.least_bytes().max(USEFUL_RUN_BYTES);
        loop {
            let lacking = (floor + least).saturating_sub(self.disk.space()?.free_bytes);
            if lacking == 0 || self.has_useful_run() {
                return Ok(());
            }
            if !self.has_assumed_holes() {
                if self.free_blocks() * BLOCK_U64 >= lacking {
                    // The file system needs some of the space to record the holes.
                    self.punch_free_runs(lacking + least / 2, usize::MAX)?;
                }
                return Ok(());
            }
            self.punch_assumed_holes()?;
        }
    }

    /// Fills up to `bytes` of the holes that are long enough for every upload. Returns whether it
    /// filled any. The caller holds `resizing`.
    pub(super) fn fill_holes(&self, bytes: u64) -> Result<bool, DiskError> {
        let mut left = bytes / BLOCK_U64;
        let mut volumes = BTreeSet::new();
        for _ in 0..RANGES_PER_STEP {
            if left < u64::from(USEFUL_RUN_BLOCKS) {
                break;
            }
            let Some(mut hole) = self.inner.lock().maps.find_long_hole() else { break };
            hole.blocks = u64::from(hole.blocks).min(left) as u32;
            let (offset, len) = byte_range(hole);
            match self.file(hole.volume).and_then(|file| file.preallocate(offset, len)) {
                Ok(()) => {
                    self.inner.lock().maps.fill_hole(hole);
                    left -= u64::from(hole.blocks);
                    volumes.insert(hole.volume);
                }
                Err(error) => self.note_failed_hole(hole, error)?,
            }
        }
        self.sync_all(volumes).map(|()| left < bytes / BLOCK_U64)
    }

    /// Punches up to `bytes` in up to `runs_max` free runs, preferring long ones. Returns the bytes
    /// punched.
    fn punch_free_runs(&self, bytes: u64, runs_max: usize) -> Result<u64, DiskError> {
        let mut punched = 0;
        let mut volumes = BTreeSet::new();
        for _ in 0..runs_max {
            if punched >= bytes || !self.can_punch() {
                break;
            }
            let wanted = (bytes - punched).div_ceil(BLOCK_U64).min(LEAF_BLOCKS.into()) as u32;
            let Some(run) = self.allocate(wanted, 1) else {
                if self.reopen_closed_volumes() {
                    continue;
                }
                break;
            };
            self.inner.lock().maps.add_hole(run);
            if self.punch(run)? {
                punched += byte_range(run).1;
                volumes.insert(run.volume);
            }
        }
        self.sync_all(volumes).map(|()| punched)
    }

    /// Punches some of the assumed holes.
    fn punch_assumed_holes(&self) -> Result<(), DiskError> {
        let mut volumes = BTreeSet::new();
        for _ in 0..RANGES_PER_STEP {
            let Some(hole) = self.inner.lock().maps.next_assumed_hole() else { break };
            self.punch(hole)?;
            volumes.insert(hole.volume);
        }
        self.sync_all(volumes)
    }

    /// Syncs volumes whose holes have changed. Some file systems free a hole's space only when
    /// their journal commits, and a changed file stays open until it is synced.
    fn sync_all(&self, volumes: BTreeSet<u32>) -> Result<(), DiskError> {
        for volume in volumes {
            match self.sync(volume) {
                Err(error) if !error.did_nothing() => return Err(error.of_sync()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Punches a range that the allocator already counts as a hole. Returns whether it was punched.
    fn punch(&self, hole: Extent) -> Result<bool, DiskError> {
        let (offset, len) = byte_range(hole);
        match self.file(hole.volume).and_then(|file| file.punch_hole(offset, len)) {
            Ok(true) => Ok(true),
            Ok(false) => {
                self.lacks_holes.store(true, Ordering::Relaxed);
                self.inner.lock().maps.fill_hole(hole);
                Ok(false)
            }
            Err(error) => self.note_failed_hole(hole, error).map(|()| false),
        }
    }

    /// Handles a failure to punch or fill a hole. The call may have been done in part, so the range
    /// is punched again later. If the volume's file is corrupt or gone, allocations in it stop
    /// instead, and no error is returned.
    fn note_failed_hole(&self, hole: Extent, error: DiskError) -> Result<(), DiskError> {
        if error.means_corruption() {
            self.lose(hole.volume);
            return Ok(());
        }
        self.inner.lock().maps.mark_hole_unpunched(hole);
        Err(error)
    }
}

/// The offset and length of an extent in its volume.
fn byte_range(extent: Extent) -> (u64, u64) {
    (u64::from(extent.block) * BLOCK_U64, u64::from(extent.blocks) * BLOCK_U64)
}
