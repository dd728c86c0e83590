//! Volumes that take no more, and volumes that go.

use std::sync::atomic::Ordering;

use crate::device::{DiskError, DiskErrorKind, discard};

use super::{VOLUME_FOLDER, VolumeLimits, VolumeSet, plan::Fill, volume_path};

impl VolumeSet {
    /// What new volumes leave free, and whether uploads are refused.
    pub(crate) fn set_limits(&self, limits: VolumeLimits) {
        self.reserve.store(limits.floor, Ordering::Relaxed);
        self.document_reserve.store(limits.document_floor, Ordering::Relaxed);
        self.full.store(limits.is_full, Ordering::Relaxed);
        self.allows_holes.store(limits.allows_holes, Ordering::Relaxed);
    }

    /// Whether uploads are refused: their Accepts would be.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// An upload found no run of blocks, and no volume could be added.
    pub(super) fn refused(&self, error: &DiskError) {
        if error.kind == DiskErrorKind::Full {
            self.cramped.store(true, Ordering::Relaxed);
        }
    }

    /// Whether an upload found no room, and nothing was freed since: blocks may be free, too scattered to be used.
    #[must_use]
    pub(crate) fn is_cramped(&self) -> bool {
        self.cramped.load(Ordering::Relaxed)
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

    /// Whether another volume is due.
    #[must_use]
    pub(crate) fn wants_more(&self) -> bool {
        self.inner.lock().maps.fullness().wants_more()
    }

    /// A volume that holds nothing and is not missed; `tight` when the file system is short of space.
    #[must_use]
    pub(crate) fn surplus(&self, tight: bool) -> Option<u32> {
        self.inner.lock().maps.fullness().surplus(tight)
    }

    /// Closes the volume that is to be emptied, if there is one: nothing is put there any more.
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

    /// Puts shards into closed volumes again. Whether there were any.
    pub(crate) fn open_closed(&self) -> bool {
        let mut inner = self.inner.lock();
        let closed: Vec<u32> = inner.maps.fullness().closed().collect();
        closed.iter().for_each(|volume| inner.maps.close(*volume, false));
        !closed.is_empty()
    }

    /// Forgets a volume that holds nothing, unless it is the last one, whose number the next one's
    /// follows. Whether it is forgotten: then its file is to be removed.
    ///
    /// Nothing durable names a block of it: its blocks are free, so the records that dropped what lay
    /// there are durable (INV-VOL-1), and whichever manifest a replay starts from, it ends behind them.
    pub fn take_out(&self, volume: u32) -> bool {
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

    /// The file of a volume cannot be opened any more: nothing is put there, and what lies there is rot.
    pub(super) fn lose(&self, volume: u32) {
        self.inner.lock().maps.remove(volume);
    }

    /// Removes the file of a volume that was taken out. A crash before the folder is synced may leave
    /// it: then it is a volume without a taken block again.
    ///
    /// # Errors
    /// When the device fails.
    pub fn remove_file(&self, volume: u32) -> Result<(), DiskError> {
        self.files.close(volume);
        discard(&*self.disk, &volume_path(volume))?;
        self.disk.sync_dir(VOLUME_FOLDER)
    }
}
