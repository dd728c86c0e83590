//! [`CorruptRanges`]: the key ranges that a drive has lost to corrupt blocks of its sorted runs.
//!
//! An *item* is a key with its value, or with the record of its deletion. Its *log position* is the
//! number of a batch.
//!
//! A drive that finds a corrupt block logs the range of keys that the block covers, from its
//! separator (the lower bound of its keys) to that of the next block. From then on the drive does
//! not need the block: requests for keys of the range fail, whatever other layers contain
//! (INV-RUN-1), merges leave the block out, and replay continues past it. The range then goes
//! through three states:
//!
//! | State | Entered by | Behaviour of a range of registers |
//! |---|---|---|
//! | Hidden | A `Corruption` record | Serves nothing. |
//! | Open | A `Filled` record | Accepts writes and serves reads, but does not count in quorums. |
//! | Filled | Another `Filled` record | Counts again, and still skips void items. |
//!
//! Opening a range makes its items from earlier log positions *void*, because the corrupt block may
//! have replaced them (INV-FILL-1). A `Healed` record removes the range once no void item is left.
//! If a block with newer items becomes corrupt, its part of the range is hidden again.
//!
//! Ranges of shard locations and pending items need no other drive, because their content follows
//! from the registers (INV-FILL-2). A `Recount` record opens them, and they are filled once the
//! recount has visited every register. A range is *silent* while it serves nothing: when it is
//! hidden, and during its recount.
//!
//! A drive opens a range *with its intact keys*: items that are newer than the corrupt block stay
//! valid, and only the others become void (INV-FILL-3). To keep the older items that are provably
//! current, the drive copies them before it opens the range. The log of a release before 0.3 may
//! void a whole range with `Fill` or `Recount` instead.

mod contested;

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_drive_api::{
    Gap,
    corruption::{RANGES_MAX, REPAIR_SPACE},
};
use holdfast_types::{
    Lsn, SetEpoch,
    codec::{CodecError, Reader, Writer},
};

pub use contested::ContestedBlocks;
pub use holdfast_drive_api::corruption::{CorruptRange, RepairStage};

use crate::lsm::runs::{CorruptBlockRange, RunId};

/// The number of list entries that must be free before a range is recorded. One range can need
/// several, because it is cut at the borders between kinds of records, and may split an existing
/// range in two.
const PIECES_MAX: usize = 4;

impl From<&CorruptBlockRange> for CorruptRange {
    fn from(met: &CorruptBlockRange) -> Self {
        let end = met.end.clone().unwrap_or_default();
        Self {
            start: met.start.clone(),
            end,
            upto: met.upto,
            highest: met.highest,
            epoch: SetEpoch(0),
            standing: RepairStage::Hidden,
        }
    }
}

impl From<&CorruptRange> for CorruptBlockRange {
    fn from(kept: &CorruptRange) -> Self {
        let (start, upto, highest) = (kept.start.clone(), kept.upto, kept.highest);
        Self { run: RunId(0), start, end: kept.end_key(), highest, upto }
    }
}

/// The first log position that is newer than everything in the range's corrupt blocks.
pub(crate) const fn first_kept(range: &CorruptRange) -> Lsn {
    Lsn(range.upto.0.saturating_add(1))
}

/// The state of a hidden range once it is opened with its intact keys.
pub(crate) fn with_intact_keys(range: &CorruptRange) -> CorruptRange {
    let since = first_kept(range);
    let standing =
        if range.is_of_registers() { RepairStage::Open(since) } else { RepairStage::Filled(since) };
    CorruptRange { standing, ..range.clone() }
}

/// The part of an open or filled range that a newly corrupt block hides.
fn hidden_again(known: &CorruptRange, block: &CorruptRange) -> CorruptRange {
    let ends_first = !known.end.is_empty() && block.ends_after(&known.end);
    CorruptRange {
        start: known.start.clone().max(block.start.clone()),
        end: if ends_first { known.end.clone() } else { block.end.clone() },
        standing: RepairStage::Hidden,
        ..block.clone()
    }
}

/// The corrupt ranges of a drive, in key order. They do not overlap.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CorruptRanges {
    ranges: Vec<CorruptRange>,
    /// The values of [`Self::unproven_upto`], keyed by the first key of their hidden range.
    unproven: BTreeMap<Bytes, Lsn>,
}

impl CorruptRanges {
    /// The ranges may be in any order, but must not overlap.
    #[must_use]
    pub fn new(mut ranges: Vec<CorruptRange>) -> Self {
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        Self { ranges, unproven: BTreeMap::new() }
    }

    /// Marks the hidden ranges as recorded by an earlier release, whose merges drop corrupt blocks.
    #[must_use]
    pub(crate) fn inherited(mut self) -> Self {
        let hidden = self.ranges.iter().filter(|range| range.is_hidden());
        self.unproven = hidden.map(|range| (range.start.clone(), range.upto)).collect();
        self
    }

    /// The log position up to which the readable items of a hidden range cannot be proven current.
    /// Such an item may be outdated even if no corrupt block in the runs covers its key. That
    /// happens if a merge has dropped the corrupt block, or if the item was void before the range
    /// was hidden again. Returns 0 if neither applies to the range.
    pub(crate) fn unproven_upto(&self, range: &CorruptRange) -> Lsn {
        self.unproven.get(&range.start).copied().unwrap_or(Lsn(0))
    }

    /// Appends the ranges. The last field of a hidden one is 1 more than [`Self::unproven_upto`].
    /// Earlier releases ignore that field, and write 0.
    pub(crate) fn encode(&self, out: &mut Writer) {
        out.varint(self.ranges.len() as u64);
        for range in &self.ranges {
            if range.is_hidden() {
                range.encode_finding(out);
                out.varint(range.epoch.0);
                out.u8(0);
                out.varint(self.unproven_upto(range).0.saturating_add(1));
            } else {
                range.encode(out);
            }
        }
    }

    /// The inverse of `encode`.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not a list of ranges.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut ranges = Vec::new();
        let mut unproven = BTreeMap::new();
        for _ in 0..input.varint()? {
            let mut range = CorruptRange::decode_finding(input)?;
            range.epoch = SetEpoch(input.varint()?);
            match (input.u8()?, input.varint()?) {
                (0, 0) => drop(unproven.insert(range.start.clone(), range.upto)),
                (0, 1) => {}
                (0, next) => drop(unproven.insert(range.start.clone(), Lsn(next - 1))),
                (1, since) => range.standing = RepairStage::Open(Lsn(since)),
                (2, since) => range.standing = RepairStage::Filled(Lsn(since)),
                _ => return Err(CodecError::Unknown("standing of a range")),
            }
            ranges.push(range);
        }
        Ok(Self { unproven, ..Self::new(ranges) })
    }

    /// The ranges, in key order.
    #[must_use]
    pub fn all(&self) -> &[CorruptRange] {
        &self.ranges
    }

    /// The ranges of registers and of shard locations. Ranges of pending items are left out,
    /// because those items can always be recomputed.
    pub(crate) fn of_data(&self) -> impl Iterator<Item = &CorruptRange> {
        self.ranges.iter().filter(|range| range.start.first() < Some(&REPAIR_SPACE))
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Whether there is capacity to record one more range.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.ranges.len() + PIECES_MAX <= RANGES_MAX
    }

    /// Whether there is capacity to record `range`, counting the pieces into which the existing
    /// ranges cut it.
    pub(crate) fn has_room_for(&self, range: &CorruptRange) -> bool {
        let mut after = self.clone();
        after.add(range.clone());
        self.has_room() && after.ranges.len() <= RANGES_MAX
    }

    /// Hides a range. An overlapping hidden range takes on the higher log position, ballot and
    /// epoch. An overlapping open or filled range keeps its state if all items that the corrupt
    /// block held for it are void. Otherwise, the overlap is hidden again.
    pub fn add(&mut self, range: CorruptRange) {
        let mut left = CorruptRange { standing: RepairStage::Hidden, ..range.clone() }.by_kind();
        let mut ranges = Vec::with_capacity(self.ranges.len() + PIECES_MAX);
        for mut known in std::mem::take(&mut self.ranges) {
            if !known.overlaps_range(&range) {
                ranges.push(known);
                continue;
            }
            if let Some(since) = known.standing.since().filter(|since| *since <= range.upto) {
                // The block may have held items that were written after the range was opened.
                ranges.extend(known.without(&range));
                if known.start.first() >= Some(&REPAIR_SPACE) {
                    continue;
                }
                known = hidden_again(&known, &range);
                self.unproven.insert(known.start.clone(), Lsn(since.0.saturating_sub(1)));
            }
            if known.is_hidden() {
                known.upto = known.upto.max(range.upto);
                known.highest = known.highest.max(range.highest);
                known.epoch = known.epoch.max(range.epoch);
            }
            let outside = |piece: CorruptRange| match piece.overlaps_range(&known) {
                true => piece.without(&known),
                false => vec![piece],
            };
            left = left.into_iter().flat_map(outside).collect();
            ranges.push(known);
        }
        ranges.extend(left);
        self.ranges = Self::new(ranges).ranges;
    }

    /// Whether adding `range` would change nothing. For that, each of its keys must meet one of
    /// these conditions:
    ///
    /// - It is in a hidden range whose ballot and log position are at least those of `range`.
    /// - Its items are void up to the log position of `range`.
    #[must_use]
    pub fn knows(&self, range: &CorruptRange) -> bool {
        let end = range.end_key();
        self.are_all(&range.start, end.as_deref(), |known| match known.standing.since() {
            Some(since) => since > range.upto,
            None => known.highest >= range.highest && known.upto >= range.upto,
        })
    }

    /// The silent range that contains `key`, if any.
    #[must_use]
    pub fn of(&self, key: &[u8]) -> Option<&CorruptRange> {
        self.ranges.iter().find(|range| range.is_silent() && range.holds(key))
    }

    /// Whether `key` is in a hidden range. A range that is being recounted is not hidden.
    #[must_use]
    pub fn hides(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|range| range.is_hidden() && range.holds(key))
    }

    /// Whether `key` is in a range that is being recounted.
    #[must_use]
    pub(crate) fn is_being_recounted(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|range| range.is_recounting() && range.holds(key))
    }

    /// The first silent range with keys from `start` (inclusive) to `end` (exclusive).
    #[must_use]
    pub(crate) fn first_in(&self, start: &[u8], end: Option<&[u8]>) -> Option<&CorruptRange> {
        self.ranges.iter().find(|range| range.is_silent() && range.overlaps(start, end))
    }

    /// As [`Self::first_in`], but also considers open ranges of registers.
    #[must_use]
    pub(crate) fn first_unfilled_in(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Option<&CorruptRange> {
        self.ranges.iter().find(|range| range.is_unfilled() && range.overlaps(start, end))
    }

    /// The open ranges with keys from `start` to `end`, as gaps.
    pub(crate) fn open_in<'a>(
        &'a self,
        start: &'a [u8],
        end: &'a [u8],
    ) -> impl Iterator<Item = Gap> + 'a {
        let is_open = |range: &&CorruptRange| matches!(range.standing, RepairStage::Open(_));
        let open = self.ranges.iter().filter(is_open);
        let met = open.filter(move |range| range.overlaps(start, Some(end)));
        met.map(|range| Gap { first: range.start.clone(), end: range.end_key() })
    }

    /// Whether a range in any state has keys from `start` (inclusive) to `end` (exclusive).
    #[must_use]
    pub fn touches(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        self.ranges.iter().any(|range| range.overlaps(start, end))
    }

    /// Whether the items of `key` up to log position `upto` are void.
    #[must_use]
    pub fn voids(&self, key: &[u8], upto: Lsn) -> bool {
        self.ranges
            .iter()
            .any(|range| range.standing.since().is_some_and(|s| s > upto) && range.holds(key))
    }

    /// As [`Self::voids`], for all keys from `start` (inclusive) to `end` (exclusive).
    #[must_use]
    pub(crate) fn voids_all(&self, start: &[u8], end: Option<&[u8]>, upto: Lsn) -> bool {
        self.are_all(start, end, |range| range.standing.since().is_some_and(|s| s > upto))
    }

    /// Whether ranges that satisfy `right` cover all keys from `start` up to, not including, `end`.
    fn are_all(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        right: impl Fn(&CorruptRange) -> bool,
    ) -> bool {
        let mut at = start;
        for range in &self.ranges {
            if end.is_some_and(|end| at >= end) {
                return true;
            }
            if range.holds(at) {
                if !right(range) {
                    return false;
                }
                if range.end.is_empty() {
                    return true;
                }
                at = &range.end;
            }
        }
        end.is_some_and(|end| at >= end)
    }

    /// The ranges that `Fill` opens: hidden ranges of registers, recorded under an older epoch.
    pub(crate) fn to_open(&self, epoch: SetEpoch) -> impl Iterator<Item = &CorruptRange> {
        let opens = move |range: &&CorruptRange| {
            range.is_hidden() && range.is_of_registers() && range.epoch < epoch
        };
        self.ranges.iter().filter(opens)
    }

    /// Opens the ranges of [`Self::to_open`], and returns them in their new state.
    pub fn open(&mut self, epoch: SetEpoch, since: Lsn) -> Vec<CorruptRange> {
        let names: Vec<Bytes> = self.to_open(epoch).map(|range| range.start.clone()).collect();
        self.open_named(&names, since)
    }

    /// The ranges of shard locations and pending items that are hidden or not yet fully recounted.
    pub(crate) fn to_recount(&self) -> impl Iterator<Item = &CorruptRange> {
        self.ranges.iter().filter(|range| range.is_silent() && !range.is_of_registers())
    }

    /// Opens the ranges of [`Self::to_recount`], and returns them in their new state.
    pub(crate) fn recount(&mut self, since: Lsn) -> Vec<CorruptRange> {
        let names: Vec<Bytes> = self.to_recount().map(|range| range.start.clone()).collect();
        self.open_named(&names, since)
    }

    fn open_named(&mut self, names: &[Bytes], since: Lsn) -> Vec<CorruptRange> {
        self.unproven.retain(|start, _| !names.contains(start));
        let opened = self.ranges.iter_mut().filter(|range| names.contains(&range.start));
        opened
            .map(|range| {
                range.standing = RepairStage::Open(since);
                range.clone()
            })
            .collect()
    }

    /// Marks an open range as filled if it is within a `named` range that was opened at the same
    /// position. Opens a hidden range with its intact keys if `named` contains the result of
    /// [`with_intact_keys`] for that range.
    pub fn fill(&mut self, named: &[CorruptRange]) {
        for range in &mut self.ranges {
            let kept = with_intact_keys(range);
            if range.is_hidden() && named.contains(&kept) {
                self.unproven.remove(&kept.start);
                *range = kept;
                continue;
            }
            let RepairStage::Open(since) = range.standing else { continue };
            if named.iter().any(|n| n.standing == range.standing && range.is_within(n)) {
                range.standing = RepairStage::Filled(since);
            }
        }
    }

    /// Removes the filled ranges within the `named` ones. Call it only when no void item of those
    /// ranges is left.
    pub fn forget(&mut self, named: &[CorruptRange]) {
        let is_named = |range: &CorruptRange| {
            named.iter().any(|n| n.standing == range.standing && range.is_within(n))
        };
        self.ranges.retain(|range| range.is_unfilled() || !is_named(range));
    }
}

#[cfg(test)]
mod tests;
