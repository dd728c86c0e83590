//! Copy-on-write maps of taken blocks: [`VolumeBlocks`] for one volume, and [`RecordedBlocks`] for
//! all.
//!
//! Here, a *block* is a 4 KiB unit of a volume, and is *taken* if it is allocated. A *run* is a
//! range of consecutive blocks, not a sorted run.
//!
//! ```text
//! RecordedBlocks -> groups of 64 volumes -> VolumeBlocks -> leaves of 65,536 blocks
//!                   shared                   shared          shared
//! ```
//!
//! A clone shares every part until that part changes. A snapshot for a checkpoint is therefore
//! cheap even on a full drive, and the changes between two snapshots are in the parts that they do
//! not share.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::leaf::{LEAF_BLOCKS, Leaf};
use crate::value::Extent;

/// The number of volumes in a group.
const GROUP_VOLUMES: u32 = 64;

/// Splits a range of blocks into the number of each leaf that it touches and the range within it.
pub(crate) fn by_leaf(range: Range<u32>) -> impl Iterator<Item = (usize, Range<u32>)> {
    let mut at = range.start;
    std::iter::from_fn(move || {
        let (leaf, first) = (at / LEAF_BLOCKS, at % LEAF_BLOCKS);
        let end = (range.end - at).min(LEAF_BLOCKS - first) + first;
        at += end - first;
        (first < end).then_some((leaf as usize, first..end))
    })
}

/// Which blocks of one volume are taken.
#[derive(Clone, Debug, Default)]
pub struct VolumeBlocks {
    leaves: Vec<Arc<Leaf>>,
    taken: u32,
}

/// Two maps are equal if the same blocks are taken, even if one has additional empty leaves.
impl PartialEq for VolumeBlocks {
    fn eq(&self, other: &Self) -> bool {
        self.taken == other.taken && self.leaves.iter().zip(&other.leaves).all(|(a, b)| a == b)
    }
}

impl Eq for VolumeBlocks {}

impl VolumeBlocks {
    /// Creates the map from its leaves, in order.
    #[must_use]
    pub fn new(leaves: Vec<Arc<Leaf>>) -> Self {
        let taken = leaves.iter().map(|leaf| leaf.taken()).sum();
        Self { leaves, taken }
    }

    /// Its leaves. All blocks after the last leaf are free.
    #[must_use]
    pub fn leaves(&self) -> &[Arc<Leaf>] {
        &self.leaves
    }

    /// Blocks that are taken.
    #[must_use]
    pub const fn taken(&self) -> u32 {
        self.taken
    }

    /// Whether a range is free.
    #[must_use]
    pub fn is_free(&self, range: Range<u32>) -> bool {
        by_leaf(range)
            .all(|(leaf, part)| self.leaves.get(leaf).is_none_or(|leaf| leaf.taken_in(part) == 0))
    }

    /// Marks a range as taken. Returns how many of its blocks were free.
    pub fn take(&mut self, range: Range<u32>) -> u32 {
        let mut came = 0;
        for (leaf, part) in by_leaf(range) {
            if leaf >= self.leaves.len() {
                self.leaves.resize(leaf + 1, Arc::default());
            }
            came += Arc::make_mut(&mut self.leaves[leaf]).take(part);
        }
        self.taken += came;
        came
    }

    /// Frees a range. Returns how many of its blocks were taken.
    pub fn give(&mut self, range: Range<u32>) -> u32 {
        let mut went = 0;
        for (leaf, part) in by_leaf(range) {
            let Some(leaf) = self.leaves.get_mut(leaf) else { break };
            went += Arc::make_mut(leaf).give(part);
        }
        self.taken -= went;
        went
    }

    /// The first run of taken blocks at or after `from`.
    #[must_use]
    pub(crate) fn next_run(&self, from: u32) -> Option<Range<u32>> {
        let first = self.next(from, Leaf::next_taken)?;
        let end = self.next(first, Leaf::next_free);
        Some(first..end.unwrap_or((self.leaves.len() as u32).saturating_mul(LEAF_BLOCKS)))
    }

    fn next(&self, from: u32, find: fn(&Leaf, u32) -> u32) -> Option<u32> {
        let mut within = from % LEAF_BLOCKS;
        let first = (from / LEAF_BLOCKS) as usize;
        for (number, leaf) in self.leaves.iter().enumerate().skip(first) {
            let found = find(leaf, within);
            if found < LEAF_BLOCKS {
                return Some(number as u32 * LEAF_BLOCKS + found);
            }
            within = 0;
        }
        None
    }

    /// Replaces a leaf with the equal leaf `other`, so that the two share their memory.
    pub(super) fn share(&mut self, leaf: usize, other: &Arc<Leaf>) {
        debug_assert_eq!(self.leaves[leaf], *other, "only equal leaves share memory");
        self.leaves[leaf] = other.clone();
    }
}

type VolumeGroup = BTreeMap<u32, Arc<VolumeBlocks>>;

/// The blocks that the drive's records assign to shards, by volume. Only the drive's `Table`
/// changes it, so a checkpoint never includes the blocks of an upload that no record refers to.
/// Volumes without such blocks have no entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecordedBlocks {
    groups: BTreeMap<u32, Arc<VolumeGroup>>,
}

impl RecordedBlocks {
    /// The recorded blocks of a volume.
    #[must_use]
    pub fn volume(&self, volume: u32) -> Option<&Arc<VolumeBlocks>> {
        self.groups.get(&(volume / GROUP_VOLUMES))?.get(&volume)
    }

    /// The volumes that have recorded blocks, in ascending order.
    pub fn volumes(&self) -> impl Iterator<Item = (u32, &Arc<VolumeBlocks>)> {
        self.groups.values().flat_map(|group| group.iter().map(|(id, blocks)| (*id, blocks)))
    }

    /// Replaces the recorded blocks of a volume.
    pub fn put(&mut self, volume: u32, blocks: VolumeBlocks) {
        if blocks.taken() == 0 {
            return self.forget(volume);
        }
        let group = self.groups.entry(volume / GROUP_VOLUMES).or_default();
        Arc::make_mut(group).insert(volume, Arc::new(blocks));
    }

    /// Records an extent. Returns `false` if one of its blocks was already taken, or is beyond the
    /// largest possible volume.
    pub fn take(&mut self, extent: Extent) -> bool {
        let Some(range) = range_of(&extent) else { return false };
        let group = self.groups.entry(extent.volume / GROUP_VOLUMES).or_default();
        let blocks = Arc::make_mut(group).entry(extent.volume).or_default();
        Arc::make_mut(blocks).take(range) == extent.blocks
    }

    /// Whether no block of the extent is taken.
    #[must_use]
    pub fn is_free(&self, extent: &Extent) -> bool {
        let range = extent.block..extent.block.saturating_add(extent.blocks);
        self.volume(extent.volume).is_none_or(|blocks| blocks.is_free(range))
    }

    /// Removes an extent that no record refers to any more.
    pub fn give(&mut self, extent: Extent) {
        let (Some(range), Some(_)) = (range_of(&extent), self.volume(extent.volume)) else {
            return;
        };
        let group = self.groups.entry(extent.volume / GROUP_VOLUMES).or_default();
        let blocks = Arc::make_mut(group).entry(extent.volume).or_default();
        Arc::make_mut(blocks).give(range);
        if blocks.taken() == 0 {
            self.forget(extent.volume);
        }
    }

    /// The first run of taken blocks of a volume at or after `from`.
    #[must_use]
    pub(crate) fn next_run(&self, volume: u32, from: u32) -> Option<Extent> {
        let run = self.volume(volume)?.next_run(from)?;
        Some(Extent { volume, block: run.start, blocks: run.end - run.start })
    }

    /// Whether a record refers to a block.
    #[must_use]
    pub fn is_taken(&self, volume: u32, block: u32) -> bool {
        !self.is_free(&Extent { volume, block, blocks: 1 })
    }

    /// Removes all recorded blocks of a volume.
    pub fn forget(&mut self, volume: u32) {
        let number = volume / GROUP_VOLUMES;
        let Some(group) = self.groups.get_mut(&number) else { return };
        Arc::make_mut(group).remove(&volume);
        if group.is_empty() {
            self.groups.remove(&number);
        }
    }

    /// The runs of blocks that are taken here but not in `other`. It examines at most `most` runs
    /// of this map, starting at `from`, a volume and block. If more remain, it also returns where
    /// to continue.
    #[must_use]
    pub fn without(
        &self,
        other: &Self,
        from: (u32, u32),
        most: usize,
    ) -> (Vec<Extent>, Option<(u32, u32)>) {
        let mut left = Vec::new();
        for (count, run) in self.runs_from(from).enumerate() {
            if count == most {
                return (left, Some((run.volume, run.block)));
            }
            let (mut at, end) = (run.block, run.block + run.blocks);
            while at < end {
                let taken = other.next_run(run.volume, at).filter(|taken| taken.block < end);
                let until = taken.map_or(end, |taken| taken.block);
                if until > at {
                    left.push(Extent { volume: run.volume, block: at, blocks: until - at });
                }
                at = taken.map_or(end, |taken| taken.block + taken.blocks);
            }
        }
        (left, None)
    }

    /// Every run of taken blocks.
    pub fn runs(&self) -> impl Iterator<Item = Extent> + '_ {
        self.runs_from((0, 0))
    }

    fn runs_from(&self, (first, block): (u32, u32)) -> impl Iterator<Item = Extent> + '_ {
        let groups = self.groups.range(first / GROUP_VOLUMES..).map(|(_, group)| group);
        let volumes = groups.flat_map(move |group| group.range(first..).map(|(id, _)| *id));
        volumes.flat_map(move |volume| {
            let from = if volume == first { block } else { 0 };
            let behind = move |run: &Extent| self.next_run(volume, run.block + run.blocks);
            std::iter::successors(self.next_run(volume, from), behind)
        })
    }
}

/// An extent's range of blocks; `None` if its end overflows.
fn range_of(extent: &Extent) -> Option<Range<u32>> {
    Some(extent.block..extent.block.checked_add(extent.blocks)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn extent(volume: u32, block: u32, blocks: u32) -> Extent {
        Extent { volume, block, blocks }
    }

    /// An extent that spans several leaves is taken and freed completely, and a volume without
    /// taken blocks has no entry.
    #[test]
    fn extents_cross_leaves() {
        let mut blocks = RecordedBlocks::default();
        let long = extent(7, LEAF_BLOCKS - 10, 2 * LEAF_BLOCKS);
        assert!(blocks.take(long));
        assert!(!blocks.take(extent(7, LEAF_BLOCKS, 1)), "taken already");
        assert!(!blocks.take(extent(7, u32::MAX, 2)), "beyond all volumes");
        assert!(blocks.take(extent(700, 3, 4)));
        assert!(blocks.runs().eq([long, extent(700, 3, 4)]));
        blocks.give(extent(7, 2 * LEAF_BLOCKS - 1, 2));
        let (one, two) = (long.block, 2 * LEAF_BLOCKS + 1);
        let halves = [extent(7, one, LEAF_BLOCKS + 9), extent(7, two, LEAF_BLOCKS - 11)];
        assert!(blocks.runs().take(2).eq(halves));
        assert!(!blocks.is_taken(7, two - 1) && blocks.is_taken(7, two));
        blocks.give(long);
        blocks.give(extent(8, 0, 1));
        assert!(blocks.volumes().map(|(id, _)| id).eq([700]));
    }

    /// A clone is unaffected by later changes, and shares all parts that have not changed.
    #[test]
    fn copies_share_what_stays() {
        let mut blocks = RecordedBlocks::default();
        for volume in 0..300 {
            assert!(
                blocks.take(extent(volume, 0, 5)) && blocks.take(extent(volume, LEAF_BLOCKS, 5))
            );
        }
        let before = blocks.clone();
        assert!(blocks.take(extent(100, 9, 1)));
        assert!(!before.is_taken(100, 9));
        let other = |(id, blocks): &(u32, &Arc<VolumeBlocks>)| {
            !Arc::ptr_eq(blocks, before.volume(*id).expect("it was there"))
        };
        assert!(blocks.volumes().filter(other).map(|(id, _)| id).eq([100]));
        let leaves = |map: &RecordedBlocks| map.volume(100).expect("it is there").leaves().to_vec();
        let (now, then) = (leaves(&blocks), leaves(&before));
        assert!(!Arc::ptr_eq(&now[0], &then[0]) && Arc::ptr_eq(&now[1], &then[1]));
        assert_eq!(blocks.without(&before, (0, 0), 1_000), (vec![extent(100, 9, 1)], None));
        assert_eq!(blocks.without(&before, (100, 1), 1).1, Some((100, 9)));
    }
}
