//! The part of [`Layers`] that applies corrupt ranges to lookups, and collects newly found ones.
//! `lsm::corruption` defines their states.

use bytes::Bytes;
use holdfast_drive_api::{CorruptRange, corruption::RANGES_MAX};
use holdfast_types::{Lsn, SetEpoch};

use crate::lsm::{corruption::CorruptRanges, runs::CorruptBlockRange};

use super::{BaseError, Layers};

impl Layers {
    /// The recorded corrupt ranges.
    #[must_use]
    pub const fn corruption(&self) -> &CorruptRanges {
        &self.corruption
    }

    /// Hides a range that has been recorded in the log.
    pub fn hide(&mut self, range: CorruptRange) {
        self.corruption.add(range);
        self.corruption_changed();
    }

    /// Sets the corrupt ranges, as read from a manifest.
    pub(crate) fn restore_corruption(&mut self, corruption: CorruptRanges) {
        self.corruption = corruption;
        self.corruption_changed();
    }

    /// Opens the hidden ranges of registers that were recorded before `epoch`. Their items from
    /// before `since` become void in the memtable, the runs and the index.
    ///
    /// # Panics
    /// If a memtable is being flushed. Its items would be void, but lookups in a memtable do not
    /// check log positions.
    pub fn open(&mut self, epoch: SetEpoch, since: Lsn) {
        let opened = self.corruption.open(epoch, since);
        self.opened(&opened);
    }

    /// Starts the recount of the silent ranges of shard locations and pending items, and of all
    /// pending items if `pending` is set. Their items from before `since` become void.
    ///
    /// # Panics
    /// As [`Self::open`].
    pub(crate) fn recount(&mut self, since: Lsn, pending: bool) {
        if pending {
            self.corruption.add(CorruptRange::of_all_pending(Lsn(since.0 - 1)));
        }
        let opened = self.corruption.recount(since);
        self.opened(&opened);
    }

    fn opened(&mut self, ranges: &[CorruptRange]) {
        assert!(self.flushing.is_none(), "no flush runs while a corrupt range is opened");
        for range in ranges {
            self.memtable.drop_range(&range.start, range.end_key().as_deref());
        }
        self.corruption_changed();
    }

    /// Applies a `Filled` record: see [`CorruptRanges::fill`].
    pub fn fill(&mut self, ranges: &[CorruptRange]) {
        self.corruption.fill(ranges);
        self.corruption_changed();
    }

    /// Removes filled ranges that have no void item left.
    pub(crate) fn forget_corruption(&mut self, ranges: &[CorruptRange]) {
        self.corruption.forget(ranges);
        self.corruption_changed();
    }

    pub(crate) fn corruption_changed(&mut self) {
        self.deleted.clear();
        self.marked.clear();
        self.base.set_corrupt_ranges(&self.corruption);
        self.base_changed();
    }

    /// Whether `key` is in a silent range or, during replay, in a corrupt block that was just
    /// found.
    #[must_use]
    pub fn is_hidden(&self, key: &[u8]) -> bool {
        self.corruption.of(key).is_some() || (self.replaying && self.is_met(key))
    }

    fn is_met(&self, key: &[u8]) -> bool {
        let hides = |met: &CorruptBlockRange| {
            CorruptRange::from(met).holds(key) && !self.corruption.voids(key, met.upto)
        };
        self.met.lock().iter().any(hides)
    }

    /// Notes a corrupt range that a read has found. Does nothing if the range is already known, or
    /// if [`RANGES_MAX`] ranges are waiting to be recorded.
    pub(crate) fn note_corrupt_range(&self, met: CorruptBlockRange) {
        let mut all = self.met.lock();
        if all.len() < RANGES_MAX && !all.contains(&met) && !self.corruption.knows(&(&met).into()) {
            all.push(met);
        }
    }

    /// Whether any corrupt range is recorded or has been found.
    #[must_use]
    pub(crate) fn is_corrupt(&self) -> bool {
        !self.corruption.is_empty() || !self.met.lock().is_empty()
    }

    /// Takes the corrupt ranges that were found but are not recorded yet.
    pub(crate) fn take_found_corruption(&mut self) -> Vec<CorruptBlockRange> {
        std::mem::take(self.met.get_mut())
    }

    /// Fails if a silent range has keys from `start` to `end`, except during replay.
    pub(crate) fn check_shown(&self, start: &[u8], end: Option<&[u8]>) -> Result<(), BaseError> {
        match self.corruption.first_in(start, end) {
            Some(range) if !self.replaying => Err(BaseError::Corrupt(range.into())),
            _ => Ok(()),
        }
    }

    /// A lookup during replay, which treats a key in a corrupt range as absent in order to
    /// continue. No reply depends on the result, and `Table::refer` does not free a shard on the
    /// grounds that such a key seems absent.
    pub(crate) fn replayed_get(&self, key: &[u8]) -> Result<Option<Bytes>, BaseError> {
        // Ranges that are being recounted stay readable, because only the recount looks them up.
        if self.corruption.hides(key) {
            return Ok(None);
        }
        // Keys that need no corrupt block are looked up normally. Their replay is then exact, so
        // the drive can keep them when their range is opened (INV-FILL-3).
        match self.note_if_corrupt(self.base.get(key)) {
            Err(BaseError::Corrupt(_)) if self.is_met(key) => Ok(None),
            other => other,
        }
    }

    pub(crate) fn note_if_corrupt<T>(&self, answer: Result<T, BaseError>) -> Result<T, BaseError> {
        if let Err(BaseError::Corrupt(met)) = &answer {
            self.note_corrupt_range(met.clone());
        }
        answer
    }
}
