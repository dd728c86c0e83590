//! [`RotRanges`]: keys of which a rotten run block hid what the drive knew.
//!
//! A drive that meets rot in a run logs the range of keys between the block's fences. From then on the
//! block itself is not needed: nothing is answered for keys of the range, whatever other layers hold of
//! them (INV-RUN-1), merges leave the block out, and replay goes on over it. Then it is filled again:
//!
//! ```text
//!            Fill: floor, void below                Filled: nothing is missing      no run holds
//! (met) -> Hidden ----------------> Open ----------------------------> Filled ------------------> (gone)
//!     silent       accepts, says what it has,      counts, and still passes by   what is void
//!                  counts as unknown               what is void
//!            ^------- rot in what was written since --|---------------|
//! ```
//!
//! *Void* is every item of an open or filled range that runs or index took from below the log position
//! since which it is open: it may be outdated by what the rotten block held (INV-FILL-1).
//!
//! Ranges of places and pending items need no other drive: what they held follows from the registers (INV-FILL-2).
//! `Recount` opens them, they stay silent while every register is asked what it names there, and are filled
//! when all were.
//!
//! A drive voids only what is not newer than the corrupt block, after it has copied the older items
//! that are provably current (INV-FILL-3). Below cluster level 5, a drive of a larger set voids the
//! whole range with `Fill` or `Recount` instead, as the previous release does.

mod contested;

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_drive_api::{
    Gap,
    rot::{RANGES_MAX, REPAIR_SPACE},
};
use holdfast_types::{
    Lsn, SetEpoch,
    codec::{CodecError, Reader, Writer},
};

pub use contested::Contested;
pub use holdfast_drive_api::rot::{RotRange, RotStanding};

use crate::lsm::runs::{RottenRange, RunId};

/// Ranges that one more may come to: it is cut where kinds of records meet, and cuts one it meets in two.
const PIECES_MAX: usize = 4;

impl From<&RottenRange> for RotRange {
    fn from(met: &RottenRange) -> Self {
        let end = met.end.clone().unwrap_or_default();
        Self {
            start: met.start.clone(),
            end,
            upto: met.upto,
            highest: met.highest,
            epoch: SetEpoch(0),
            standing: RotStanding::Hidden,
        }
    }
}

impl From<&RotRange> for RottenRange {
    fn from(kept: &RotRange) -> Self {
        let (start, upto, highest) = (kept.start.clone(), kept.upto, kept.highest);
        Self { run: RunId(0), start, end: kept.behind(), highest, upto }
    }
}

/// The first log position that is newer than everything in the range's corrupt blocks.
pub(crate) const fn first_kept(range: &RotRange) -> Lsn {
    Lsn(range.upto.0.saturating_add(1))
}

/// The state of a hidden range once it is opened with its intact keys.
pub(crate) fn with_intact_keys(range: &RotRange) -> RotRange {
    let since = first_kept(range);
    let standing =
        if range.is_of_registers() { RotStanding::Open(since) } else { RotStanding::Filled(since) };
    RotRange { standing, ..range.clone() }
}

/// The part of an open or filled range that a newly corrupt block hides.
fn hidden_again(known: &RotRange, block: &RotRange) -> RotRange {
    let ends_first = !known.end.is_empty() && block.is_behind(&known.end);
    RotRange {
        start: known.start.clone().max(block.start.clone()),
        end: if ends_first { known.end.clone() } else { block.end.clone() },
        standing: RotStanding::Hidden,
        ..block.clone()
    }
}

/// All ranges of a drive, in key order; none meets another.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RotRanges {
    ranges: Vec<RotRange>,
    /// See [`Self::unproven_upto`]. By the first key of a hidden range.
    unproven: BTreeMap<Bytes, Lsn>,
}

impl RotRanges {
    /// The ranges, which do not meet, in any order.
    #[must_use]
    pub fn new(mut ranges: Vec<RotRange>) -> Self {
        ranges.sort_by(|a, b| a.start.cmp(&b.start));
        Self { ranges, unproven: BTreeMap::new() }
    }

    /// The ranges as an earlier release has recorded them, whose merges drop corrupt blocks.
    #[must_use]
    pub(crate) fn inherited(mut self) -> Self {
        let hidden = self.ranges.iter().filter(|range| range.is_hidden());
        self.unproven = hidden.map(|range| (range.start.clone(), range.upto)).collect();
        self
    }

    /// The log position up to which an item of a hidden range may be outdated although no corrupt
    /// block hides it: that block may have been merged away, or the item was void before. It is 0
    /// if there is no such item.
    pub(crate) fn unproven_upto(&self, range: &RotRange) -> Lsn {
        self.unproven.get(&range.start).copied().unwrap_or(Lsn(0))
    }

    /// Appends the ranges. The last field of a hidden one is 1 more than [`Self::unproven_upto`].
    /// Earlier releases ignore that field, and write 0.
    pub(crate) fn encode(&self, out: &mut Writer) {
        out.varint(self.ranges.len() as u64);
        for range in &self.ranges {
            if range.is_hidden() {
                range.encode_met(out);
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
            let mut range = RotRange::decode_met(input)?;
            range.epoch = SetEpoch(input.varint()?);
            match (input.u8()?, input.varint()?) {
                (0, 0) => drop(unproven.insert(range.start.clone(), range.upto)),
                (0, 1) => {}
                (0, next) => drop(unproven.insert(range.start.clone(), Lsn(next - 1))),
                (1, since) => range.standing = RotStanding::Open(Lsn(since)),
                (2, since) => range.standing = RotStanding::Filled(Lsn(since)),
                _ => return Err(CodecError::Unknown("standing of a range")),
            }
            ranges.push(range);
        }
        Ok(Self { unproven, ..Self::new(ranges) })
    }

    /// The ranges, in key order.
    #[must_use]
    pub fn all(&self) -> &[RotRange] {
        &self.ranges
    }

    /// The ranges of registers and of shard locations. Pending items can always be recomputed.
    pub(crate) fn of_data(&self) -> impl Iterator<Item = &RotRange> {
        self.ranges.iter().filter(|range| range.start.first() < Some(&REPAIR_SPACE))
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Whether one more may be put on record.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.ranges.len() + PIECES_MAX <= RANGES_MAX
    }

    /// Whether `range` may be put on record. The ranges that it spans cut it into pieces.
    pub(crate) fn has_room_for(&self, range: &RotRange) -> bool {
        let mut after = self.clone();
        after.add(range.clone());
        self.has_room() && after.ranges.len() <= RANGES_MAX
    }

    /// Hides a range. What is hidden already is raised to what this one knew; what is open or filled stays
    /// so, if all that this block held of it is void.
    pub fn add(&mut self, range: RotRange) {
        let mut left = RotRange { standing: RotStanding::Hidden, ..range.clone() }.by_kind();
        let mut ranges = Vec::with_capacity(self.ranges.len() + PIECES_MAX);
        for mut known in std::mem::take(&mut self.ranges) {
            if !known.meets_range(&range) {
                ranges.push(known);
                continue;
            }
            if let Some(since) = known.standing.since().filter(|since| *since <= range.upto) {
                // It may have held what was written since.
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
            let outside = |piece: RotRange| match piece.meets_range(&known) {
                true => piece.without(&known),
                false => vec![piece],
            };
            left = left.into_iter().flat_map(outside).collect();
            ranges.push(known);
        }
        ranges.extend(left);
        self.ranges = Self::new(ranges).ranges;
    }

    /// Whether nothing new would come of adding a range: all its keys are hidden by what was as high and as
    /// late, or all it held is void.
    #[must_use]
    pub fn knows(&self, range: &RotRange) -> bool {
        let end = range.behind();
        self.are_all(&range.start, end.as_deref(), |known| match known.standing.since() {
            Some(since) => since > range.upto,
            None => known.highest >= range.highest && known.upto >= range.upto,
        })
    }

    /// The silent range of `key`.
    #[must_use]
    pub fn of(&self, key: &[u8]) -> Option<&RotRange> {
        self.ranges.iter().find(|range| range.is_silent() && range.holds(key))
    }

    /// Whether a range hides `key`, and it is not being counted anew either.
    #[must_use]
    pub fn hides(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|range| range.is_hidden() && range.holds(key))
    }

    /// Whether `key` lies in a range that is being counted anew.
    #[must_use]
    pub(crate) fn counts_anew(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|range| range.is_counted_anew() && range.holds(key))
    }

    /// The first silent range with keys from `start` (inclusive) to `end` (exclusive).
    #[must_use]
    pub(crate) fn first_in(&self, start: &[u8], end: Option<&[u8]>) -> Option<&RotRange> {
        self.ranges.iter().find(|range| range.is_silent() && range.meets(start, end))
    }

    /// As [`Self::first_in`], of those that are open, too.
    #[must_use]
    pub(crate) fn first_unfilled_in(&self, start: &[u8], end: Option<&[u8]>) -> Option<&RotRange> {
        self.ranges.iter().find(|range| range.is_unfilled() && range.meets(start, end))
    }

    /// The open ranges with keys from `start` to `end`, as gaps.
    pub(crate) fn open_in<'a>(
        &'a self,
        start: &'a [u8],
        end: &'a [u8],
    ) -> impl Iterator<Item = Gap> + 'a {
        let is_open = |range: &&RotRange| matches!(range.standing, RotStanding::Open(_));
        let open = self.ranges.iter().filter(is_open);
        let met = open.filter(move |range| range.meets(start, Some(end)));
        met.map(|range| Gap { first: range.start.clone(), end: range.behind() })
    }

    /// Whether any range, however it stands, has keys from `start` (inclusive) to `end` (exclusive).
    #[must_use]
    pub fn touches(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        self.ranges.iter().any(|range| range.meets(start, end))
    }

    /// Whether what was known of a key up to a log position is void.
    #[must_use]
    pub fn voids(&self, key: &[u8], upto: Lsn) -> bool {
        self.ranges
            .iter()
            .any(|range| range.standing.since().is_some_and(|s| s > upto) && range.holds(key))
    }

    /// Whether what was known up to a log position of all keys from `start` (inclusive) to `end`
    /// (exclusive) is void.
    #[must_use]
    pub(crate) fn voids_all(&self, start: &[u8], end: Option<&[u8]>, upto: Lsn) -> bool {
        self.are_all(start, end, |range| range.standing.since().is_some_and(|s| s > upto))
    }

    /// Whether all keys from `start` (inclusive) to `end` (exclusive) lie in ranges that are `right`.
    fn are_all(&self, start: &[u8], end: Option<&[u8]>, right: impl Fn(&RotRange) -> bool) -> bool {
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

    /// The hidden ranges of registers that were recorded under an older epoch: what `Fill` opens.
    pub(crate) fn to_open(&self, epoch: SetEpoch) -> impl Iterator<Item = &RotRange> {
        let opens = move |range: &&RotRange| {
            range.is_hidden() && range.is_of_registers() && range.epoch < epoch
        };
        self.ranges.iter().filter(opens)
    }

    /// Opens what [`Self::to_open`] names; returns it as it is now.
    pub fn open(&mut self, epoch: SetEpoch, since: Lsn) -> Vec<RotRange> {
        let names: Vec<Bytes> = self.to_open(epoch).map(|range| range.start.clone()).collect();
        self.open_named(&names, since)
    }

    /// The ranges of places and pending items that are hidden, or whose count was begun and not ended.
    pub(crate) fn to_recount(&self) -> impl Iterator<Item = &RotRange> {
        self.ranges.iter().filter(|range| range.is_silent() && !range.is_of_registers())
    }

    /// Begins to count what [`Self::to_recount`] names; returns it as it is now.
    pub(crate) fn recount(&mut self, since: Lsn) -> Vec<RotRange> {
        let names: Vec<Bytes> = self.to_recount().map(|range| range.start.clone()).collect();
        self.open_named(&names, since)
    }

    fn open_named(&mut self, names: &[Bytes], since: Lsn) -> Vec<RotRange> {
        self.unproven.retain(|start, _| !names.contains(start));
        let opened = self.ranges.iter_mut().filter(|range| names.contains(&range.start));
        opened
            .map(|range| {
                range.standing = RotStanding::Open(since);
                range.clone()
            })
            .collect()
    }

    /// The open ranges that lie in those named, and stand as these do, are filled. A hidden range
    /// is opened with its intact keys if it is named in exactly that state.
    pub fn fill(&mut self, named: &[RotRange]) {
        for range in &mut self.ranges {
            let kept = with_intact_keys(range);
            if range.is_hidden() && named.contains(&kept) {
                self.unproven.remove(&kept.start);
                *range = kept;
                continue;
            }
            let RotStanding::Open(since) = range.standing else { continue };
            if named.iter().any(|n| n.standing == range.standing && range.is_within(n)) {
                range.standing = RotStanding::Filled(since);
            }
        }
    }

    /// Filled ranges that are named go: nothing of them is left that is void.
    pub fn forget(&mut self, named: &[RotRange]) {
        let is_named = |range: &RotRange| {
            named.iter().any(|n| n.standing == range.standing && range.is_within(n))
        };
        self.ranges.retain(|range| range.is_unfilled() || !is_named(range));
    }
}

#[cfg(test)]
mod tests;
