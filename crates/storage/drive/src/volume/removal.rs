//! The space limits of a [`VolumeSet`], and the closing and removal of its volumes. A volume is
//! *closed* if nothing may be allocated in it, because it is being emptied.

use std::sync::atomic::Ordering;

use crate::device::{DiskError, DiskErrorKind, discard};

use super::{VOLUME_DIRECTORY, VolumeLimits, VolumeSet, plan::Fill, volume_path};

impl VolumeSet {
    /// Sets how much of the file system uploads may use.
    pub(crate) fn set_limits(&self, limits: VolumeLimits) {
        self.reserve.store(limits.floor, Ordering::Relaxed);
        self.document_reserve.store(limits.document_floor, Ordering::Relaxed);
        self.full.store(limits.is_full, Ordering::Relaxed);
        self.shares_disk.store(limits.shares_disk, Ordering::Relaxed);
    }

    /// Whether the drive is so full that it refuses uploads, because it would refuse their Accepts
    /// too. Uploads of cluster documents are exempt.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Call this when an upload found no range of free blocks that is long enough, and growing the
    /// volumes failed with `error`. If the error is a lack of space, [`Self::has_refused_upload`]
    /// becomes true.
    pub(super) fn refused(&self, error: &DiskError) {
        if error.kind == DiskErrorKind::Full {
            self.upload_refused.store(true, Ordering::Relaxed);
        }
    }

    /// Whether an upload was refused for lack of space, and nothing was freed or added since. There
    /// may still be free blocks that are too scattered to use.
    #[must_use]
    pub(crate) fn has_refused_upload(&self) -> bool {
        self.upload_refused.load(Ordering::Relaxed)
    }

    /// The free blocks that an upload could get. If all runs are short, it gets only one of them.
    pub(crate) fn usable_blocks(&self) -> u64 {
        if self.has_useful_run() {
            return self.free_blocks();
        }
        self.inner.lock().maps.longest_run().into()
    }

    /// How full a volume is; `None` when it is not there.
    #[must_use]
    pub fn fill(&self, volume: u32) -> Option<Fill> {
        self.inner.lock().maps.fullness().fill(volume)
    }

    /// Free blocks outside the volume that is being emptied.
    #[must_use]
    pub(crate) fn open_blocks(&self) -> u64 {
        self.inner.lock().maps.fullness().open()
    }

    /// Whether the volumes are so full that another one should be created.
    #[must_use]
    pub(crate) fn wants_more(&self) -> bool {
        self.inner.lock().maps.fullness().wants_more()
    }

    /// An empty volume that can be removed, if any. `tight` means that the file system is short of
    /// space.
    #[must_use]
    pub(crate) fn surplus(&self, tight: bool) -> Option<u32> {
        self.inner.lock().maps.fullness().surplus(tight)
    }

    /// Chooses a volume to empty, if one qualifies, and closes it to allocations.
    pub(crate) fn close_victim(
        &self,
        tight: bool,
        scale: u32,
        barred: impl Fn(u32) -> bool,
    ) -> Option<u32> {
        let mut inner = self.inner.lock();
        let fullness = inner.maps.fullness();
        let volume = if tight && self.is_full() {
            fullness.victim_when_full(barred)?
        } else {
            fullness.victim(tight, scale, barred)?
        };
        inner.maps.close(volume, true);
        Some(volume)
    }

    /// Reopens all closed volumes for allocations. Returns whether there were any.
    pub(crate) fn reopen_closed_volumes(&self) -> bool {
        let mut inner = self.inner.lock();
        let closed: Vec<u32> = inner.maps.fullness().closed().collect();
        closed.iter().for_each(|volume| inner.maps.close(*volume, false));
        !closed.is_empty()
    }

    /// Forgets an empty volume, and returns whether it did. The caller must then remove the file.
    /// The volume stays if a resize is in progress, or if it has the highest number (INV-VOL-3).
    ///
    /// This is safe in a crash. The volume's blocks are free, so the records that dropped its
    /// shards are durable (INV-VOL-1). Recovery sees those records, whichever of the drive's
    /// manifests it starts from.
    pub(crate) fn take_out(&self, volume: u32) -> bool {
        let mut inner = self.inner.lock();
        let fullness = inner.maps.fullness();
        let is_last = fullness.last() == Some(volume);
        let is_empty = fullness.fill(volume).is_some_and(|fill| fill.taken == 0);
        let goes = is_empty && !is_last && !self.resizing.is_locked();
        if goes {
            inner.maps.remove(volume);
            self.files.remove(volume);
        }
        goes
    }

    /// Stops allocations in a volume whose file is gone or corrupt. Its shards count as corrupt
    /// when they are read.
    pub(super) fn lose(&self, volume: u32) {
        self.inner.lock().maps.remove(volume);
    }

    /// Removes the file of a volume after [`Self::take_out`]. A crash before the directory is
    /// synced may leave the file, which the next opening finds as an empty volume.
    ///
    /// # Errors
    /// When the device fails.
    pub fn remove_file(&self, volume: u32) -> Result<(), DiskError> {
        self.files.close(volume);
        discard(&*self.disk, &volume_path(volume))?;
        self.disk.sync_dir(VOLUME_DIRECTORY)
    }
}
