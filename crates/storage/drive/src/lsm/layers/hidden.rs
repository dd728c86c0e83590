//! The part of [`Layers`] that applies corrupt ranges to lookups, and collects newly found ones.
//! `lsm::rot` defines their states.

use bytes::Bytes;
use holdfast_drive_api::{RotRange, rot::RANGES_MAX};
use holdfast_types::{Lsn, SetEpoch};

use crate::lsm::{rot::RotRanges, runs::RottenRange};

use super::{BaseError, Layers};

impl Layers {
    /// The recorded corrupt ranges.
    #[must_use]
    pub const fn rot(&self) -> &RotRanges {
        &self.rot
    }

    /// Hides a range that has been recorded in the log.
    pub fn hide(&mut self, range: RotRange) {
        self.rot.add(range);
        self.rot_changed();
    }

    /// Sets the corrupt ranges, as read from a manifest.
    pub(crate) fn restore_rot(&mut self, rot: RotRanges) {
        self.rot = rot;
        self.rot_changed();
    }

    /// Opens the hidden ranges of registers that were recorded before `epoch`. Their items from
    /// before `since` become void in the memtable, the runs and the index.
    ///
    /// # Panics
    /// If a memtable is being flushed. Its items would be void, but lookups in a memtable do not
    /// check log positions.
    pub fn open(&mut self, epoch: SetEpoch, since: Lsn) {
        let opened = self.rot.open(epoch, since);
        self.opened(&opened);
    }

    /// Starts the recount of the silent ranges of shard locations and pending items, and of all
    /// pending items if `pending` is set. Their items from before `since` become void.
    ///
    /// # Panics
    /// As [`Self::open`].
    pub(crate) fn recount(&mut self, since: Lsn, pending: bool) {
        if pending {
            self.rot.add(RotRange::of_all_pending(Lsn(since.0 - 1)));
        }
        let opened = self.rot.recount(since);
        self.opened(&opened);
    }

    fn opened(&mut self, ranges: &[RotRange]) {
        assert!(self.flushing.is_none(), "a range is opened while no memtable is written");
        for range in ranges {
            self.memtable.drop_range(&range.start, range.behind().as_deref());
        }
        self.rot_changed();
    }

    /// Applies a `Filled` record: see [`RotRanges::fill`].
    pub fn fill(&mut self, ranges: &[RotRange]) {
        self.rot.fill(ranges);
        self.rot_changed();
    }

    /// Removes filled ranges that have no void item left.
    pub(crate) fn forget_rot(&mut self, ranges: &[RotRange]) {
        self.rot.forget(ranges);
        self.rot_changed();
    }

    pub(crate) fn rot_changed(&mut self) {
        self.deleted.clear();
        self.marked.clear();
        self.base.pass_by(&self.rot);
        self.base_changed();
    }

    /// Whether `key` is in a silent range or, during replay, in a corrupt block that was just
    /// found.
    #[must_use]
    pub fn is_hidden(&self, key: &[u8]) -> bool {
        self.rot.of(key).is_some() || (self.replaying && self.is_met(key))
    }

    fn is_met(&self, key: &[u8]) -> bool {
        let hides =
            |met: &RottenRange| RotRange::from(met).holds(key) && !self.rot.voids(key, met.upto);
        self.met.lock().iter().any(hides)
    }

    /// Notes a corrupt range that a read has found, unless it is already known.
    pub fn meet(&self, met: RottenRange) {
        let mut all = self.met.lock();
        if all.len() < RANGES_MAX && !all.contains(&met) && !self.rot.knows(&(&met).into()) {
            all.push(met);
        }
    }

    /// Whether any corrupt range is recorded or has been found.
    #[must_use]
    pub(crate) fn is_rotten(&self) -> bool {
        !self.rot.is_empty() || !self.met.lock().is_empty()
    }

    /// Takes the corrupt ranges that were found but are not recorded yet.
    pub(crate) fn take_met(&mut self) -> Vec<RottenRange> {
        std::mem::take(self.met.get_mut())
    }

    /// Fails if a silent range has keys from `start` to `end`, except during replay.
    pub(crate) fn check_shown(&self, start: &[u8], end: Option<&[u8]>) -> Result<(), BaseError> {
        match self.rot.first_in(start, end) {
            Some(range) if !self.replaying => Err(BaseError::Rotten(range.into())),
            _ => Ok(()),
        }
    }

    /// A lookup during replay, which treats a key in a corrupt range as absent in order to
    /// continue. No reply depends on the result, and `Table::refer` frees no shard because of it.
    pub(crate) fn replayed_get(&self, key: &[u8]) -> Result<Option<Bytes>, BaseError> {
        // Ranges that are being recounted stay readable, because only the recount looks them up.
        if self.rot.hides(key) {
            return Ok(None);
        }
        // A key that needs no corrupt block is replayed exactly, so it can be kept (INV-FILL-3).
        match self.met_in(self.base.get(key)) {
            Err(BaseError::Rotten(_)) if self.is_met(key) => Ok(None),
            other => other,
        }
    }

    pub(crate) fn met_in<T>(&self, answer: Result<T, BaseError>) -> Result<T, BaseError> {
        if let Err(BaseError::Rotten(met)) = &answer {
            self.meet(met.clone());
        }
        answer
    }
}
