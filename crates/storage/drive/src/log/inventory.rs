//! [`SegmentInventory`]: the live shards in each written segment of the log, and the free segments.
//!
//! A segment's *share* is the fraction of it that compaction would have to move. A segment is
//! *sparse* if that share is small, and *empty* if it has no live shard.
//!
//! ```text
//! being written -> full -> empty -> free -> reused under a new number, or removed
//!                   `-> sparse -^ (compaction moves its shards elsewhere)
//! ```
//!
//! A drive may have a million segments, so queries use sorted sets that each change updates. Only
//! `restore` and `retain` visit all segments.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

/// Segment numbers in one group of a [`SegmentMap`].
const GROUP: u32 = 1024;

/// Bytes that the log record of a moved shard takes in addition to the shard.
const MOVE_BYTES: u64 = 40;

/// The share of a completely live segment. Shares are in units of 1/1024.
pub(crate) const WHOLE: u16 = 1024;

/// The share above which a segment is *dense*. If the log started a dense segment after the drive
/// was opened, compaction skips that segment until one of its shards is dropped. Otherwise a drive
/// that has just filled up would rewrite its whole log only to reclaim the padding of its batches.
const DENSE: u16 = WHOLE / 10 * 9;

/// The usage of one segment, as a manifest stores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SegmentUse {
    /// The segment's length; 0 if it is not known yet.
    pub bytes: u64,
    /// The number of live shards in the segment.
    pub live_shards: u64,
    /// The total length of those shards.
    pub live_bytes: u64,
}

impl SegmentUse {
    /// The bytes that compaction would gain. This is 0 for an empty segment, which is freed without
    /// compaction.
    const fn dead_bytes(&self) -> u64 {
        let moved = self.live_bytes + self.live_shards * MOVE_BYTES;
        if self.live_shards == 0 { 0 } else { self.bytes.saturating_sub(moved) }
    }

    /// The fraction that compaction would have to move, where [`WHOLE`] is all of it.
    fn share(&self) -> u16 {
        let moved = self.live_bytes + self.live_shards * MOVE_BYTES;
        let parts = (moved * u64::from(WHOLE)).checked_div(self.bytes);
        parts.map_or(WHOLE, |parts| parts.min(WHOLE.into()) as u16)
    }
}

/// A group of segments, by number.
pub type SegmentGroup = BTreeMap<u32, SegmentUse>;

/// The usage of segments by number. They are stored in copy-on-write groups of 1,024, so a clone
/// costs one step for each group, and shares the groups that do not change afterwards.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SegmentMap {
    groups: BTreeMap<u32, Arc<SegmentGroup>>,
}

impl SegmentMap {
    /// The usage of a segment.
    #[must_use]
    pub fn get(&self, id: u32) -> Option<&SegmentUse> {
        self.groups.get(&(id / GROUP))?.get(&id)
    }

    fn get_mut(&mut self, id: u32) -> Option<&mut SegmentUse> {
        Arc::make_mut(self.groups.get_mut(&(id / GROUP))?).get_mut(&id)
    }

    /// Adds a segment, or replaces its usage.
    pub fn set(&mut self, id: u32, used: SegmentUse) {
        Arc::make_mut(self.groups.entry(id / GROUP).or_default()).insert(id, used);
    }

    /// Removes a segment and returns its usage.
    pub fn remove(&mut self, id: u32) -> Option<SegmentUse> {
        let group = self.groups.get_mut(&(id / GROUP))?;
        let gone = Arc::make_mut(group).remove(&id);
        if group.is_empty() {
            self.groups.remove(&(id / GROUP));
        }
        gone
    }

    /// The groups, keyed by segment number divided by 1,024.
    #[must_use]
    pub const fn groups(&self) -> &BTreeMap<u32, Arc<SegmentGroup>> {
        &self.groups
    }

    /// Whether this map shares `group` with a clone, which means that neither has changed it.
    #[must_use]
    pub fn shares(&self, number: u32, group: &Arc<SegmentGroup>) -> bool {
        self.groups.get(&number).is_some_and(|known| Arc::ptr_eq(known, group))
    }

    /// All segments in ascending order.
    pub fn entries(&self) -> impl Iterator<Item = (&u32, &SegmentUse)> {
        self.groups.values().flat_map(|group| group.iter())
    }

    /// As [`Self::entries`], with the numbers by value.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &SegmentUse)> {
        self.entries().map(|(id, used)| (*id, used))
    }

    /// The segment numbers above `id`, in ascending order.
    pub fn above(&self, id: u32) -> impl Iterator<Item = u32> {
        let groups = self.groups.range(id / GROUP..).map(|(_, group)| group);
        groups.flat_map(|group| group.keys().copied()).skip_while(move |other| *other <= id)
    }

    /// The number of segments.
    #[must_use]
    pub fn len(&self) -> usize {
        self.groups.values().map(|group| group.len()).sum()
    }

    /// Whether there are no segments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

impl FromIterator<(u32, SegmentUse)> for SegmentMap {
    fn from_iter<T: IntoIterator<Item = (u32, SegmentUse)>>(segments: T) -> Self {
        let mut map = Self::default();
        segments.into_iter().for_each(|(id, used)| map.set(id, used));
        map
    }
}

/// The written segments of a drive.
#[derive(Default)]
pub(crate) struct SegmentInventory {
    map: SegmentMap,
    count: usize,
    /// Empty segments that are not free yet, each with the batch that dropped its last shard. The
    /// batch is 0 if the segment was already empty in the manifest, or has never had a shard.
    empty: BTreeMap<u32, u64>,
    /// Share and number of the segments with live shards, except those in `compacted`.
    live: BTreeSet<(u16, u32)>,
    /// Segments that were started since the drive was opened, and in which no shard was dropped.
    intact: BTreeSet<u32>,
    /// Segments that compaction has already read. Any shard left in them is corrupt, or its
    /// location is in a corrupt range, so reading them again would gain nothing.
    compacted: BTreeSet<u32>,
    /// Segments with live shards whose files are gone. They are never read, compacted or reused.
    missing: BTreeSet<u32>,
    /// Length and number of the free segments.
    free: BTreeSet<(u64, u32)>,
    free_bytes: u64,
    dead_bytes: u64,
}

impl SegmentInventory {
    /// Builds the inventory from a manifest's table.
    #[must_use]
    pub fn restore(map: &SegmentMap) -> Self {
        let mut inventory = Self { map: map.clone(), count: map.len(), ..Self::default() };
        for (id, used) in map.iter() {
            inventory.classify(id, used, 0);
            inventory.dead_bytes += used.dead_bytes();
        }
        inventory
    }

    /// The table to store in a manifest.
    #[must_use]
    pub const fn map(&self) -> &SegmentMap {
        &self.map
    }

    /// The number of segments, including free ones.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.count
    }

    /// The bytes that compacting all segments would gain.
    #[must_use]
    pub(crate) const fn dead_bytes(&self) -> u64 {
        self.dead_bytes
    }

    /// Whether the segment is known and its file is not missing.
    #[must_use]
    pub fn has(&self, id: u32) -> bool {
        self.map.get(id).is_some() && !self.missing.contains(&id)
    }

    /// Whether the file of a segment with live shards is missing.
    #[must_use]
    pub(crate) fn has_missing_segments(&self) -> bool {
        !self.missing.is_empty()
    }

    /// Whether the segment exists and its length is known.
    #[must_use]
    pub(crate) fn knows_length(&self, id: u32) -> bool {
        self.has(id) && self.map.get(id).is_some_and(|used| used.bytes > 0)
    }

    fn classify(&mut self, id: u32, used: &SegmentUse, dropped_at: u64) {
        if used.live_shards == 0 {
            self.empty.insert(id, dropped_at);
        } else if !self.compacted.contains(&id) {
            self.live.insert((self.rank(id, used), id));
        }
    }

    /// The sort key for compaction, which is the segment's share of live bytes. An `intact` segment
    /// above [`DENSE`] ranks as completely live.
    fn rank(&self, id: u32, used: &SegmentUse) -> u16 {
        match used.share() {
            share if share > DENSE && self.intact.contains(&id) => WHOLE,
            share => share,
        }
    }

    /// Notes that a shard in the segment was dropped, which may change the segment's rank.
    fn end_intact(&mut self, id: u32) {
        if !self.intact.contains(&id) {
            return;
        }
        let Some(used) = self.map.get(id).copied() else { return };
        let rank = self.rank(id, &used);
        if self.intact.remove(&id) && self.live.remove(&(rank, id)) {
            self.live.insert((used.share(), id));
        }
    }

    /// Changes a segment's usage as of `batch`, and updates the sorted sets.
    fn change(&mut self, id: u32, batch: u64, change: impl FnOnce(&mut SegmentUse)) {
        let stored = self.map.get_mut(id);
        let known = stored.as_deref().copied();
        let mut used = known.unwrap_or_default();
        self.dead_bytes -= used.dead_bytes();
        change(&mut used);
        self.dead_bytes += used.dead_bytes();
        match stored {
            Some(stored) => *stored = used,
            None => self.map.set(id, used),
        }
        self.count += usize::from(known.is_none());
        let place = |used: &SegmentUse| (used.live_shards == 0, used.share());
        if known.is_some_and(|known| place(&known) == place(&used)) {
            return;
        }
        if let Some(known) = known {
            // If the segment stays empty, it keeps its recorded batch unless `batch` is later.
            let dropped_at = self.empty.remove(&id).unwrap_or(0);
            self.live.remove(&(self.rank(id, &known), id));
            return self.classify(id, &used, dropped_at.max(batch));
        }
        self.classify(id, &used, batch);
    }

    /// Records that the log has started to write a segment of `bytes`.
    pub fn begin(&mut self, id: u32, bytes: u64) {
        if self.map.get(id).is_none() {
            self.intact.insert(id);
        }
        self.change(id, 0, |used| used.bytes = bytes);
    }

    /// Records that `batch` added (`is_added`) or dropped a live shard of `len` bytes in a segment.
    pub fn count(&mut self, id: u32, len: u64, is_added: bool, batch: u64) {
        if !is_added {
            self.end_intact(id);
        }
        self.change(id, batch, |used| {
            if is_added {
                used.live_shards += 1;
                used.live_bytes += len;
            } else {
                used.live_shards -= 1;
                used.live_bytes -= len;
            }
        });
    }

    /// Corrects the usage of the next 1,024 segments after number `above`. `live` has the shards
    /// and bytes of each segment as of `batch`, as `state::table::tally` has counted them. Returns
    /// the last segment that was visited, or `None` if none was left.
    pub(crate) fn recount(
        &mut self,
        live: &BTreeMap<u32, (u64, u64)>,
        above: u32,
        batch: u64,
    ) -> Option<u32> {
        let known: Vec<u32> = self.map.above(above).take(GROUP as usize).collect();
        for id in &known {
            let (shards, bytes) = live.get(id).copied().unwrap_or_default();
            let is_right =
                |used: &SegmentUse| (used.live_shards, used.live_bytes) == (shards, bytes);
            if !self.map.get(*id).is_some_and(is_right) {
                let set = |used: &mut SegmentUse| {
                    (used.live_shards, used.live_bytes) = (shards, bytes);
                };
                self.change(*id, batch, set);
            }
        }
        known.last().copied()
    }

    /// The empty segments below `id`, each with the batch that dropped its last shard.
    pub(crate) fn empty_below(&self, id: u32) -> impl Iterator<Item = (u32, u64)> {
        self.empty.range(..id).map(|(id, dropped_at)| (*id, *dropped_at))
    }

    /// Marks an empty segment as free. The caller must ensure INV-LOG-5.
    pub(crate) fn recycle(&mut self, id: u32) {
        let was_empty = self.empty.remove(&id);
        debug_assert!(was_empty.is_some(), "only an empty segment is recycled");
        self.compacted.remove(&id);
        if self.missing.remove(&id) {
            return self.forget(id);
        }
        let bytes = self.map.get(id).map_or(0, |used| used.bytes);
        self.free.insert((bytes, id));
        self.free_bytes += bytes;
    }

    /// The number of free segments.
    #[must_use]
    pub fn free(&self) -> usize {
        self.free.len()
    }

    /// The total length of the free segments.
    #[must_use]
    pub const fn free_bytes(&self) -> u64 {
        self.free_bytes
    }

    /// Removes the shortest free segment of at least `bytes`, and returns its number and length.
    pub(crate) fn take_free(&mut self, bytes: u64) -> Option<(u32, u64)> {
        let (bytes, id) = self.free.range((bytes, 0)..).next().copied()?;
        self.free.remove(&(bytes, id));
        self.free_bytes -= bytes;
        self.forget(id);
        Some((id, bytes))
    }

    fn forget(&mut self, id: u32) {
        self.intact.remove(&id);
        self.count -= usize::from(self.map.remove(id).is_some());
    }

    /// Length of the shortest free segment.
    #[must_use]
    pub(crate) fn shortest_free(&self) -> Option<u64> {
        self.free.first().map(|(bytes, _)| *bytes)
    }

    /// The sparsest segment that is eligible for compaction. Its number must be below `id`, its
    /// [`Self::rank`] at most `share_max`, and its live bytes at most `live_bytes_max`.
    #[must_use]
    pub(crate) fn sparsest_below(
        &self,
        id: u32,
        share_max: u16,
        live_bytes_max: u64,
    ) -> Option<u32> {
        let sparse = self.live.range(..=(share_max, u32::MAX));
        let fits = |id: u32| self.map.get(id).is_some_and(|used| used.live_bytes <= live_bytes_max);
        sparse.map(|(_, other)| *other).find(|other| *other < id && fits(*other))
    }

    /// Whether one of the segments `ids` is empty and not yet free, or is eligible for compaction
    /// with a [`Self::rank`] of at most `share_max`.
    #[must_use]
    pub(crate) fn has_sparse_in(&self, ids: Range<u32>, share_max: u16) -> bool {
        let is_sparse = |id: u32| {
            let rank = self.map.get(id).map_or(WHOLE, |used| self.rank(id, used));
            self.empty.contains_key(&id) || (rank <= share_max && self.live.contains(&(rank, id)))
        };
        let from_start = self.map.above(ids.start.saturating_sub(1));
        from_start.take_while(|id| *id < ids.end).any(is_sparse)
    }

    /// Excludes a segment from compaction because all its readable shards are being moved. If the
    /// move is given up, a call with `is_read_out` unset makes the segment eligible again.
    pub(crate) fn set_compacted(&mut self, id: u32, is_read_out: bool) {
        let Some(used) = self.map.get(id).copied() else { return };
        if is_read_out {
            self.compacted.insert(id);
            self.live.remove(&(self.rank(id, &used), id));
        } else if self.compacted.remove(&id) && used.live_shards > 0 {
            self.live.insert((self.rank(id, &used), id));
        }
    }

    /// Drops the segments whose files are gone, because they were removed or renumbered while free.
    /// If such a segment still seems to have live shards, for example because corruption hid the
    /// record that dropped a shard, it is marked as missing instead.
    pub fn retain(&mut self, is_there: impl Fn(u32) -> bool) {
        let gone = self.map.iter().filter(|(id, _)| !is_there(*id));
        let gone: Vec<(u32, bool)> = gone.map(|(id, used)| (id, used.live_shards == 0)).collect();
        for (id, is_empty) in gone {
            if is_empty {
                self.empty.remove(&id);
                self.forget(id);
            } else {
                self.set_compacted(id, true);
                self.missing.insert(id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sorted sets always agree with a search of all segments, and a clone of the map does not
    /// see later changes. The test adds and drops shards at random, and compares the inventory with
    /// plain counts after each step.
    #[test]
    fn the_order_is_that_of_a_walk() {
        let mut inventory = SegmentInventory::default();
        let mut plain: BTreeMap<u32, (u64, u64, u64)> = BTreeMap::new();
        let mut shards: Vec<(u32, u64)> = Vec::new();
        let mut seed = 7_u64;
        let mut random = |below: u64| {
            seed = seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % below
        };
        for batch in 1..4_000 {
            let id = 1000 + random(60) as u32;
            if random(2) == 0 && !plain.contains_key(&id) {
                inventory.begin(id, 4096);
                plain.insert(id, (0, 0, 0));
            } else if random(5) < 2 && !shards.is_empty() {
                let (id, len) = shards.swap_remove(random(shards.len() as u64) as usize);
                inventory.count(id, len, false, batch);
                let used = plain.get_mut(&id).unwrap();
                *used = (used.0 - 1, used.1 - len, batch);
            } else if let Some(used) = plain.get_mut(&id).filter(|used| used.1 < 3_000) {
                let len = random(500);
                inventory.count(id, len, true, batch);
                *used = (used.0 + 1, used.1 + len, batch);
                shards.push((id, len));
            }
            let below = 1000 + random(70) as u32;
            let empty = plain.iter().filter(|(id, used)| **id < below && used.0 == 0);
            let empty: Vec<_> = empty.map(|(id, used)| (*id, used.2)).collect();
            assert_eq!(inventory.empty_below(below).collect::<Vec<_>>(), empty);
            let share = |used: &(u64, u64, u64)| (used.1 + used.0 * MOVE_BYTES) * 1024 / 4096;
            let live = plain.iter().filter(|(id, used)| **id < below && used.0 > 0);
            let sparsest = live.map(|(id, used)| (share(used).min(1024), *id)).min();
            let expected = sparsest.filter(|(share, _)| *share <= 512).map(|(_, id)| id);
            assert_eq!(inventory.sparsest_below(below, WHOLE / 2, u64::MAX), expected);
            assert_eq!((inventory.len(), inventory.map().len()), (plain.len(), plain.len()));
        }
        let (copy, restored) =
            (inventory.map().clone(), SegmentInventory::restore(inventory.map()));
        assert_eq!(
            restored.sparsest_below(2000, WHOLE, u64::MAX),
            inventory.sparsest_below(2000, WHOLE, u64::MAX)
        );
        inventory.begin(3000, 1);
        assert!(copy.get(3000).is_none() && copy.iter().count() == plain.len());
        assert_eq!(inventory.map().above(1058).collect::<Vec<_>>(), [1059, 3000]);
    }

    /// Padding alone does not get a dense segment compacted, but one deleted shard does. The
    /// segment is 95 % live.
    #[test]
    fn dense_segment_is_offered_only_after_a_delete() {
        let mut inventory = SegmentInventory::default();
        inventory.begin(1, 1_000_000);
        inventory.count(1, 950_000, true, 1);
        inventory.count(1, 10, true, 1);
        assert_eq!(inventory.sparsest_below(9, WHOLE - 1, u64::MAX), None);
        assert!(!inventory.has_sparse_in(1..2, WHOLE - 1));
        inventory.count(1, 10, false, 2);
        assert_eq!(inventory.sparsest_below(9, WHOLE - 1, u64::MAX), Some(1));
        assert_eq!(inventory.sparsest_below(9, WHOLE - 1, 900_000), None, "too much to move");
        assert!(inventory.has_sparse_in(1..2, WHOLE - 1));
        assert!(!inventory.has_sparse_in(1..1, WHOLE - 1));
        assert!(!inventory.has_sparse_in(1..2, DENSE));
    }

    /// Free segments are counted, and the shortest one that is long enough is taken.
    #[test]
    fn free_segments_are_taken_by_length() {
        let mut inventory = SegmentInventory::default();
        for (id, bytes) in [(1, 30), (2, 10), (3, 20)] {
            inventory.begin(id, bytes);
            inventory.recycle(id);
        }
        assert_eq!((inventory.free(), inventory.free_bytes()), (3, 60));
        assert_eq!(inventory.take_free(25), Some((1, 30)));
        assert_eq!(inventory.take_free(25), None);
        assert_eq!(inventory.shortest_free(), Some(10));
        assert_eq!(inventory.take_free(0), Some((2, 10)));
        assert_eq!((inventory.free(), inventory.free_bytes(), inventory.len()), (1, 20, 1));
    }

    /// A segment whose file is gone is never read, compacted or reused. The shards that it still
    /// seems to hold can be dropped.
    #[test]
    fn what_is_gone_is_never_free() {
        let mut inventory = SegmentInventory::default();
        (1..4).for_each(|id| inventory.begin(id, 1 << 20));
        inventory.count(2, 100, true, 1);
        inventory.retain(|id| id == 3);
        assert_eq!((inventory.has(1), inventory.has(2), inventory.len()), (false, false, 2));
        assert_eq!(inventory.sparsest_below(9, WHOLE, u64::MAX), None);
        inventory.count(2, 100, false, 2);
        let empty: Vec<u32> = inventory.empty_below(9).map(|(id, _)| id).collect();
        empty.into_iter().for_each(|id| inventory.recycle(id));
        assert_eq!((inventory.take_free(0), inventory.take_free(0)), (Some((3, 1 << 20)), None));
        assert_eq!(inventory.len(), 0);
    }

    /// A segment that is marked as compacted is not offered for compaction again until that flag is
    /// cleared.
    #[test]
    fn what_was_read_out_is_left_alone() {
        let mut inventory = SegmentInventory::default();
        inventory.begin(1, 1 << 20);
        inventory.count(1, 100, true, 1);
        inventory.count(1, 200, true, 1);
        inventory.set_compacted(1, true);
        inventory.count(1, 200, false, 2);
        assert_eq!(inventory.sparsest_below(9, WHOLE, u64::MAX), None);
        inventory.set_compacted(1, false);
        assert_eq!(inventory.sparsest_below(9, WHOLE, u64::MAX), Some(1));
        inventory.set_compacted(1, true);
        inventory.count(1, 100, false, 3);
        assert_eq!(inventory.empty_below(9).collect::<Vec<_>>(), [(1, 3)]);
    }
}
