//! [`VolumeMaps`]: the allocator for the blocks of volumes. It does no I/O.
//!
//! Here, a *block* is a 4 KiB unit of a volume, and is *taken* if it is allocated. A *run* is a
//! range of consecutive blocks, not a sorted run. A *leaf* is the part of a volume's allocation map
//! that covers 65,536 blocks.
//!
//! Allocation is first fit: [`FreeRunTree`] finds the first leaf with a free run that is long
//! enough, and that leaf finds its first such run. Blocks are therefore taken from the front, the
//! last volumes tend to empty, and no allocation scans the whole drive. An allocated extent never
//! crosses from one leaf to the next. A leaf is four times as long as the longest extent.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    blocks::{RecordedBlocks, VolumeBlocks, by_leaf},
    free_run_tree::FreeRunTree,
    leaf::{LEAF_BLOCKS, Leaf},
    plan::{Fill, Fullness},
};
use crate::value::Extent;

/// The shortest run, 256 KiB, that is worth an extent header and a seek. Only a shard's last extent
/// may be shorter.
pub(super) const USEFUL_RUN_BLOCKS: u32 = 64;

/// One volume.
#[derive(Debug)]
struct Map {
    blocks: u32,
    /// The volume's taken blocks. Holes count as taken.
    taken: VolumeBlocks,
    /// Blocks that were returned to the file system.
    holes: VolumeBlocks,
    /// The longest free run of each leaf.
    rooms: Vec<u32>,
    /// Whether the volume is being emptied, so that nothing may be allocated in it.
    closed: bool,
}

impl Map {
    fn new(blocks: u32, taken: &VolumeBlocks) -> Self {
        let mut leaves = taken.leaves().to_vec();
        leaves.resize(blocks.div_ceil(LEAF_BLOCKS) as usize, Arc::default());
        let taken = VolumeBlocks::new(leaves);
        let mut map = Self {
            blocks,
            taken,
            holes: VolumeBlocks::default(),
            rooms: Vec::new(),
            closed: false,
        };
        map.rooms = (0..map.taken.leaves().len()).map(|leaf| map.longest(leaf)).collect();
        map
    }

    /// The number of the volume's blocks in a leaf. Only the last leaf can be partial.
    fn len(&self, leaf: usize) -> u32 {
        (self.blocks - leaf as u32 * LEAF_BLOCKS).min(LEAF_BLOCKS)
    }

    fn longest(&self, leaf: usize) -> u32 {
        self.taken.leaves()[leaf].longest_free(self.len(leaf))
    }

    /// The longest run that can be allocated in each leaf, which is 0 if the volume is closed.
    fn open_rooms(&self) -> Vec<u32> {
        if self.closed { vec![0; self.rooms.len()] } else { self.rooms.clone() }
    }
}

/// The block maps of all usable volumes.
#[derive(Debug, Default)]
pub struct VolumeMaps {
    maps: BTreeMap<u32, Map>,
    rooms: FreeRunTree,
    fullness: Fullness,
    /// The volumes and leaves that may have a hole of [`USEFUL_RUN_BLOCKS`].
    long_holes: BTreeSet<(u32, usize)>,
    /// For each volume whose holes may still occupy space, the block at which punching continues.
    assumed_holes: BTreeMap<u32, u32>,
}

impl VolumeMaps {
    /// Creates the maps for volumes with these `lengths` in blocks, in which the *recorded* blocks
    /// (those that the drive's records assign to shards) are taken. A volume that is too short for
    /// its recorded blocks is left out.
    #[must_use]
    pub fn new(lengths: &[(u32, u32)], recorded: &RecordedBlocks) -> Self {
        let mut all = Self::default();
        let nothing = VolumeBlocks::default();
        for (volume, blocks) in lengths {
            let taken = recorded.volume(*volume).map_or(&nothing, |taken| taken);
            if taken.next_run(*blocks).is_none() {
                all.maps.insert(*volume, Map::new(*blocks, taken));
                all.update_fullness(*volume);
            }
        }
        all.make_rooms();
        all
    }

    fn make_rooms(&mut self) {
        let open: Vec<(u32, Vec<u32>)> =
            self.maps.iter().map(|(id, map)| (*id, map.open_rooms())).collect();
        self.rooms = FreeRunTree::new(open.iter().map(|(id, rooms)| (*id, &rooms[..])));
    }

    /// Adds an empty volume, whose number must be higher than any used before.
    pub fn add(&mut self, volume: u32, blocks: u32) {
        let last = self.fullness.last();
        assert!(
            last.is_none_or(|last| volume > last),
            "volume numbers are never reused (INV-VOL-3)"
        );
        let map = Map::new(blocks, &VolumeBlocks::default());
        let has_place = self.rooms.add(volume, &map.rooms);
        self.maps.insert(volume, map);
        self.update_fullness(volume);
        if !has_place {
            self.make_rooms();
        }
    }

    /// Forgets a volume that was removed or lost.
    pub fn remove(&mut self, volume: u32) {
        self.close(volume, true);
        self.maps.remove(&volume);
        self.fullness.remove(volume);
    }

    /// The number of each volume, and its length in blocks.
    #[must_use]
    pub fn lengths(&self) -> Vec<(u32, u32)> {
        self.maps.iter().map(|(id, map)| (*id, map.blocks)).collect()
    }

    /// How full the volumes are.
    #[must_use]
    pub const fn fullness(&self) -> &Fullness {
        &self.fullness
    }

    /// Allocates `wanted` blocks from the first free run that is long enough. If there is none, it
    /// takes the longest run. Returns `None` if that would give fewer than `least` blocks.
    pub fn allocate(&mut self, wanted: u32, least: u32) -> Option<Extent> {
        let blocks = wanted.min(self.rooms.longest());
        if blocks < least.max(1) {
            return None;
        }
        let (volume, leaf) = self.rooms.find(blocks)?;
        let map = self.maps.get_mut(&volume)?;
        let len = map.len(leaf);
        let run = map.taken.leaves()[leaf].free_runs(len).find(|run| run.end - run.start >= blocks);
        let run = run.expect("the leaf has the free run that the tree reports");
        let block = leaf as u32 * LEAF_BLOCKS + run.start;
        assert!(block + blocks <= map.blocks, "an extent lies within its volume");
        assert!(!map.closed, "nothing is put into a volume that is being emptied");
        map.taken.take(block..block + blocks);
        // The leaf's longest run can have changed only if the blocks came from a run of that
        // length.
        if run.end - run.start == map.rooms[leaf] {
            let room = map.longest(leaf);
            map.rooms[leaf] = room;
            self.rooms.set(volume, leaf, room);
        }
        self.update_fullness(volume);
        Some(Extent { volume, block, blocks })
    }

    /// Frees the blocks of an extent.
    pub fn free(&mut self, extent: Extent) {
        let Some(map) = self.maps.get_mut(&extent.volume) else { return };
        let end = extent.block.saturating_add(extent.blocks).min(map.blocks);
        map.taken.give(extent.block..end);
        for (leaf, part) in by_leaf(extent.block..end) {
            let run = map.taken.leaves()[leaf].free_around(part.start, map.len(leaf));
            let room = run.end - run.start;
            if room > map.rooms[leaf] {
                map.rooms[leaf] = room;
                self.rooms.set(extent.volume, leaf, if map.closed { 0 } else { room });
            }
        }
        self.update_fullness(extent.volume);
    }

    /// Closes a volume to allocations so that it can be emptied, or reopens it.
    pub fn close(&mut self, volume: u32, closed: bool) {
        let Some(map) = self.maps.get_mut(&volume) else { return };
        map.closed = closed;
        for (leaf, room) in map.open_rooms().into_iter().enumerate() {
            self.rooms.set(volume, leaf, room);
        }
        self.update_fullness(volume);
    }

    /// Updates `fullness` after a volume has changed.
    fn update_fullness(&mut self, volume: u32) {
        let Some(map) = self.maps.get(&volume) else { return };
        let blocks = map.blocks - map.holes.taken();
        let taken = map.taken.taken() - map.holes.taken();
        self.fullness.set(Fill { volume, blocks, taken, closed: map.closed });
    }

    /// Blocks of the longest run that can be allocated.
    pub(super) fn longest_run(&self) -> u32 {
        self.rooms.longest()
    }

    /// Turns an allocated run into a hole.
    pub(super) fn add_hole(&mut self, run: Extent) {
        let Some(map) = self.maps.get_mut(&run.volume) else { return };
        map.holes.take(run.block..run.block + run.blocks);
        self.long_holes.insert((run.volume, (run.block / LEAF_BLOCKS) as usize));
        self.update_fullness(run.volume);
    }

    /// Turns a hole into free blocks.
    pub(super) fn fill_hole(&mut self, hole: Extent) {
        let Some(map) = self.maps.get_mut(&hole.volume) else { return };
        let filled = map.holes.give(hole.block..hole.block + hole.blocks);
        assert_eq!(filled, hole.blocks, "only holes are filled");
        self.free(hole);
    }

    /// The first hole that gives a run of at least [`USEFUL_RUN_BLOCKS`] when it is filled.
    pub(super) fn find_long_hole(&mut self) -> Option<Extent> {
        while let Some(&(volume, leaf)) = self.long_holes.first() {
            let holes = self.maps.get(&volume).and_then(|map| map.holes.leaves().get(leaf));
            let mut at = 0;
            while let Some(holes) = holes.filter(|_| at < LEAF_BLOCKS) {
                let start = holes.next_taken(at);
                at = if start < LEAF_BLOCKS { holes.next_free(start) } else { start };
                if at - start >= USEFUL_RUN_BLOCKS {
                    let block = leaf as u32 * LEAF_BLOCKS + start;
                    return Some(Extent { volume, block, blocks: at - start });
                }
            }
            self.long_holes.pop_first();
        }
        None
    }

    /// Turns all free blocks of a volume into holes that may still occupy space.
    pub(super) fn assume_holes(&mut self, volume: u32) {
        let Some(map) = self.maps.get_mut(&volume) else { return };
        for leaf in 0..map.rooms.len() {
            let first = leaf as u32 * LEAF_BLOCKS;
            for run in map.taken.leaves()[leaf].free_runs(map.len(leaf)) {
                map.holes.take(first + run.start..first + run.end);
            }
            if std::mem::take(&mut map.rooms[leaf]) >= USEFUL_RUN_BLOCKS {
                self.long_holes.insert((volume, leaf));
            }
            self.rooms.set(volume, leaf, 0);
        }
        map.taken.take(0..map.blocks);
        self.assumed_holes.insert(volume, 0);
        self.update_fullness(volume);
    }

    /// Notes that a hole may occupy space.
    pub(super) fn mark_hole_unpunched(&mut self, hole: Extent) {
        let first = self.assumed_holes.entry(hole.volume).or_insert(hole.block);
        *first = hole.block.min(*first);
    }

    /// Whether some holes may occupy space.
    pub(super) fn has_assumed_holes(&self) -> bool {
        !self.assumed_holes.is_empty()
    }

    /// The next hole that may occupy space. The caller punches it.
    pub(super) fn next_assumed_hole(&mut self) -> Option<Extent> {
        while let Some((volume, from)) = self.assumed_holes.pop_first() {
            if let Some(run) = self.maps.get(&volume).and_then(|map| map.holes.next_run(from)) {
                self.assumed_holes.insert(volume, run.end);
                return Some(Extent { volume, block: run.start, blocks: run.end - run.start });
            }
        }
        None
    }

    /// The leaves of a volume that may equal those of `blocks`, but are separate copies. Only their
    /// numbers of taken blocks are compared, so the caller has to compare their content.
    #[must_use]
    pub(crate) fn unshared(&self, volume: u32, blocks: &VolumeBlocks) -> Vec<(usize, Arc<Leaf>)> {
        let leaves = self.maps.get(&volume).map_or(&[][..], |map| map.taken.leaves());
        let pairs = leaves.iter().zip(blocks.leaves()).enumerate();
        let beside = pairs.filter(|(_, (ours, theirs))| {
            !Arc::ptr_eq(ours, theirs) && ours.taken() == theirs.taken()
        });
        beside.map(|(leaf, (ours, _))| (leaf, ours.clone())).collect()
    }

    /// Replaces the leaf `ours` with the equal leaf `same`, unless the leaf has changed meanwhile.
    pub fn share(&mut self, volume: u32, leaf: usize, ours: &Arc<Leaf>, same: &Arc<Leaf>) {
        if let Some(map) = self.maps.get_mut(&volume)
            && map.taken.leaves().get(leaf).is_some_and(|held| Arc::ptr_eq(held, ours))
        {
            map.taken.share(leaf, same);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn extent(volume: u32, block: u32, blocks: u32) -> Extent {
        Extent { volume, block, blocks }
    }

    /// Blocks come from the first run that is long enough, or else from the longest run. No block
    /// comes from a closed volume or is allocated twice. The volumes' last leaves are partial.
    #[test]
    fn the_first_run_that_fits_is_taken() {
        let mut recorded = RecordedBlocks::default();
        recorded.take(extent(3, 10, 80));
        let lengths = [(3, 100), (5, LEAF_BLOCKS + 50)];
        let mut maps = VolumeMaps::new(&lengths, &recorded);
        assert_eq!(maps.allocate(8, 8), Some(extent(3, 0, 8)));
        assert_eq!(maps.allocate(8, 8), Some(extent(3, 90, 8)));
        assert_eq!(maps.allocate(8, 8), Some(extent(5, 0, 8)));
        assert_eq!(maps.allocate(LEAF_BLOCKS, 60), Some(extent(5, 8, LEAF_BLOCKS - 8)));
        assert_eq!(maps.allocate(LEAF_BLOCKS, 60), None);
        maps.close(5, true);
        assert_eq!(maps.allocate(2, 1), Some(extent(3, 8, 2)), "the first of the longest");
        maps.free(extent(5, 4, 10));
        assert_eq!(maps.allocate(50, 1), Some(extent(3, 98, 2)));
        assert_eq!(maps.allocate(1, 1), None);
        maps.close(5, false);
        maps.free(extent(3, 50, 9));
        maps.free(extent(3, 60, 2));
        maps.free(extent(3, 59, 1));
        assert_eq!(maps.allocate(12, 12), Some(extent(3, 50, 12)), "free runs that meet are one");
        assert_eq!(maps.allocate(60, 1), Some(extent(5, LEAF_BLOCKS, 50)));
        maps.add(6, 20);
        assert_eq!(maps.allocate(11, 11), Some(extent(6, 0, 11)));
        maps.remove(6);
        assert_eq!(maps.allocate(11, 1), Some(extent(5, 4, 10)));
        assert_eq!(maps.fullness().free(), 0);
    }

    /// Nothing is allocated in a volume that is even one block shorter than its recorded blocks.
    #[test]
    fn a_volume_that_was_cut_takes_nothing() {
        let mut recorded = RecordedBlocks::default();
        recorded.take(extent(3, 10, 80));
        assert_eq!(VolumeMaps::new(&[(3, 90)], &recorded).allocate(5, 5), Some(extent(3, 0, 5)));
        let mut cut = VolumeMaps::new(&[(3, 89), (4, 20)], &recorded);
        assert_eq!(cut.allocate(5, 5), Some(extent(4, 0, 5)));
        assert_eq!(cut.fullness().blocks(), 20);
    }

    /// A leaf that is equal in the allocator and in a checkpoint's map is in memory only once. In
    /// the test, all allocations but one are recorded.
    #[test]
    fn maps_share_what_they_say_the_same_of() {
        let mut recorded = RecordedBlocks::default();
        let mut maps = VolumeMaps::new(&[(1, 3 * LEAF_BLOCKS)], &recorded);
        for _ in 0..3 {
            recorded.take(maps.allocate(LEAF_BLOCKS - 5, 1).unwrap());
        }
        maps.allocate(5, 5).unwrap();
        let blocks = recorded.volume(1).unwrap().clone();
        let beside = maps.unshared(1, &blocks);
        assert_eq!(beside.len(), 2, "an upload under way is in the first");
        for (leaf, ours) in beside {
            assert_eq!(ours, blocks.leaves()[leaf]);
            maps.share(1, leaf, &ours, &blocks.leaves()[leaf]);
        }
        assert!(maps.unshared(1, &blocks).is_empty());
    }
}
