//! [`Fullness`]: tracks how full the volumes are, and chooses the volume to remove or to empty. It
//! does no I/O, and is updated at each change, so that no query has to scan all volumes.
//!
//! Here, a *block* is a 4 KiB unit of a volume, and is *taken* if it is allocated. The parameter
//! `tight` means that the file system has no space for another volume.
//!
//! INV-VOL-3: the volume with the highest number is never chosen. The next volume's number is
//! derived from that number, so no number is used twice. That volume also serves as the
//! preallocated spare, because blocks are taken from the lowest volume first.

use std::collections::{BTreeMap, BTreeSet};

/// How full a volume is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fill {
    /// The volume.
    pub volume: u32,
    /// Its blocks, without holes.
    pub blocks: u32,
    /// The number of those blocks that are taken.
    pub taken: u32,
    /// Whether the volume is being emptied, so that nothing may be allocated in it.
    pub closed: bool,
}

impl Fill {
    /// Blocks that are not taken.
    #[must_use]
    pub const fn free(&self) -> u32 {
        self.blocks - self.taken
    }

    /// Blocks that can be allocated.
    const fn open(&self) -> u64 {
        if self.closed { 0 } else { self.free() as u64 }
    }

    /// The percentage of taken blocks, rounded up, so that only an empty volume has 0.
    fn percent(&self) -> u8 {
        (u64::from(self.taken) * 100).div_ceil(u64::from(self.blocks.max(1))) as u8
    }
}

/// A volume is worth emptying if at most this percentage of it is taken. The data to be moved is
/// then much smaller than the space that the file system gets back.
const SPARSE_PERCENT: u8 = 60;

/// As [`SPARSE_PERCENT`], when the file system has no space for another volume.
const SPARSE_PERCENT_TIGHT: u8 = 90;

/// As [`SPARSE_PERCENT`], on a full drive. Such a drive cannot use its free blocks until the log
/// has space again, and removing a volume provides that space.
const SPARSE_PERCENT_FULL: u8 = 97;

/// The most blocks (4 GiB) that are moved to empty one volume while the file system has space, so a
/// large volume is emptied only when it is nearly empty. This limit is divided by the drive's
/// `scale` option.
const MOVED_BLOCKS_MAX: u32 = 1 << 20;

/// Only this many of the sparsest volumes are considered for emptying. If none of them qualifies, a
/// denser one hardly will.
const LOOKED_AT_MAX: usize = 256;

/// How full the volumes of a drive are.
#[derive(Clone, Debug, Default)]
pub struct Fullness {
    fills: BTreeMap<u32, Fill>,
    /// The volumes, ordered by their percentage of taken blocks.
    by_percent: BTreeSet<(u8, u32)>,
    /// The volumes that are being emptied.
    closed: BTreeSet<u32>,
    /// The number of volumes of each size in blocks.
    sizes: BTreeMap<u32, u32>,
    blocks: u64,
    free: u64,
    /// The free blocks of volumes that are not closed.
    open: u64,
}

impl Fullness {
    /// Adds or updates a volume.
    pub fn set(&mut self, fill: Fill) {
        debug_assert!(fill.taken <= fill.blocks, "{fill:?}");
        let old = self.fills.insert(fill.volume, fill);
        if old.is_none_or(|old| old.blocks != fill.blocks) {
            old.iter().for_each(|old| self.count_size(old.blocks, false));
            self.count_size(fill.blocks, true);
        }
        if old.map(|old| old.percent()) != Some(fill.percent()) {
            old.iter().for_each(|old| {
                self.by_percent.remove(&(old.percent(), old.volume));
            });
            self.by_percent.insert((fill.percent(), fill.volume));
        }
        if fill.closed {
            self.closed.insert(fill.volume);
        } else if old.is_some_and(|old| old.closed) {
            self.closed.remove(&fill.volume);
        }
        old.iter().for_each(|old| self.count(old, false));
        self.count(&fill, true);
        debug_assert_eq!(
            self.by_percent.len(),
            self.fills.len(),
            "each volume is ranked exactly once"
        );
        debug_assert!(
            self.open <= self.free && self.free <= self.blocks,
            "open blocks <= free blocks <= all blocks"
        );
    }

    /// Forgets a volume.
    pub fn remove(&mut self, volume: u32) {
        let Some(old) = self.fills.remove(&volume) else { return };
        self.count_size(old.blocks, false);
        self.by_percent.remove(&(old.percent(), volume));
        self.closed.remove(&volume);
        self.count(&old, false);
        debug_assert_eq!(
            self.by_percent.len(),
            self.fills.len(),
            "a removed volume is no longer ranked"
        );
    }

    fn count(&mut self, fill: &Fill, is_added: bool) {
        let step = |sum: &mut u64, by: u64| *sum = if is_added { *sum + by } else { *sum - by };
        step(&mut self.blocks, fill.blocks.into());
        step(&mut self.free, fill.free().into());
        step(&mut self.open, fill.open());
    }

    fn count_size(&mut self, blocks: u32, is_added: bool) {
        let count = self.sizes.entry(blocks).or_default();
        *count = if is_added { *count + 1 } else { *count - 1 };
        if *count == 0 {
            self.sizes.remove(&blocks);
        }
    }

    /// How full one volume is.
    #[must_use]
    pub fn fill(&self, volume: u32) -> Option<Fill> {
        self.fills.get(&volume).copied()
    }

    /// The volumes that are being emptied.
    pub fn closed(&self) -> impl Iterator<Item = u32> {
        self.closed.iter().copied()
    }

    /// The highest volume number.
    #[must_use]
    pub fn last(&self) -> Option<u32> {
        self.fills.last_key_value().map(|(id, _)| *id)
    }

    /// Blocks of all volumes.
    #[must_use]
    pub const fn blocks(&self) -> u64 {
        self.blocks
    }

    /// The free blocks of all volumes.
    #[must_use]
    pub const fn free(&self) -> u64 {
        self.free
    }

    /// The free blocks of volumes that are not being emptied.
    #[must_use]
    pub const fn open(&self) -> u64 {
        self.open
    }

    /// Blocks of the largest volume.
    #[must_use]
    pub fn largest(&self) -> u64 {
        self.sizes.last_key_value().map_or(0, |(blocks, _)| u64::from(*blocks))
    }

    /// The blocks that must stay free after a volume is removed: the size of the largest volume,
    /// which is four times the threshold of [`Self::wants_more`]. If `tight`, a quarter of that
    /// size is enough.
    fn kept_free(&self, tight: bool) -> u64 {
        if tight { self.largest() / 4 } else { self.largest() }
    }

    /// Whether another volume is due: the free blocks of all volumes add up to less than a quarter
    /// of the largest volume's size.
    #[must_use]
    pub(crate) fn wants_more(&self) -> bool {
        self.free * 4 < self.largest()
    }

    /// The volumes with `from` to `to` percent taken, sparsest first, except the highest-numbered
    /// one.
    fn taken(&self, from: u8, to: u8) -> impl Iterator<Item = &Fill> {
        let last = self.last();
        let volumes = self.by_percent.range((from, 0)..=(to, u32::MAX));
        volumes.filter_map(|(_, id)| self.fills.get(id)).filter(move |f| Some(f.volume) != last)
    }

    /// An empty volume that can be removed while enough blocks stay free. The search is short,
    /// because if many volumes are empty, the first of them already qualifies.
    #[must_use]
    pub(crate) fn surplus(&self, tight: bool) -> Option<u32> {
        let enough = |fill: &&Fill| self.open - fill.open() >= self.kept_free(tight);
        self.taken(0, 0).find(enough).map(|fill| fill.volume)
    }

    /// The volume to empty: the sparsest one whose shards fit into the others with enough blocks to
    /// spare, and that is not `barred`.
    #[must_use]
    pub fn victim(&self, tight: bool, scale: u32, barred: impl Fn(u32) -> bool) -> Option<u32> {
        let (percent, moved) = match tight {
            true => (SPARSE_PERCENT_TIGHT, u32::MAX),
            false => (SPARSE_PERCENT, MOVED_BLOCKS_MAX / scale.max(1)),
        };
        self.sparsest_that_fits(percent, moved, tight, barred)
    }

    /// Like [`Self::victim`], on a drive that refuses all of its clients' data.
    #[must_use]
    pub(crate) fn victim_when_full(&self, barred: impl Fn(u32) -> bool) -> Option<u32> {
        self.sparsest_that_fits(SPARSE_PERCENT_FULL, u32::MAX, true, barred)
    }

    /// The sparsest volume that is not empty or `barred`, and whose shards fit into the others. The
    /// volume must be at most `percent` percent full, and have at most `moved` taken blocks.
    fn sparsest_that_fits(
        &self,
        percent: u8,
        moved: u32,
        tight: bool,
        barred: impl Fn(u32) -> bool,
    ) -> Option<u32> {
        let fits = |fill: &&Fill| {
            let open = self.open - fill.open();
            open >= u64::from(fill.taken) + self.kept_free(tight)
        };
        let may_go = |fill: &&Fill| fill.taken <= moved && fits(fill) && !barred(fill.volume);
        self.taken(1, percent).take(LOOKED_AT_MAX).find(may_go).map(|fill| fill.volume)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fullness(taken: &[u32]) -> Fullness {
        let mut fullness = Fullness::default();
        for (volume, taken) in (1..).zip(taken) {
            // As on a real drive, a volume is added empty and filled later.
            fullness.set(Fill { volume, blocks: 100, taken: 0, closed: false });
            fullness.set(Fill { volume, blocks: 100, taken: *taken, closed: false });
        }
        fullness
    }

    /// A volume is removed only if it is empty, is not the last, and a whole volume's worth of
    /// blocks stays free. A volume is emptied only if it is sparse and its shards fit into the
    /// others.
    #[test]
    fn volumes_go_when_they_are_not_missed() {
        assert_eq!(fullness(&[0, 0, 0]).surplus(false), Some(1));
        assert_eq!(fullness(&[100, 0, 0]).surplus(false), Some(2));
        assert_eq!(fullness(&[100, 0, 1]).surplus(false), None, "99 of 100 blocks would stay free");
        assert_eq!(fullness(&[100, 0, 1]).surplus(true), Some(2));
        assert_eq!(fullness(&[100, 100, 0]).surplus(false), None, "the last one stays");
        assert_eq!(fullness(&[]).surplus(false), None);

        let none = |_| false;
        assert_eq!(fullness(&[50, 40, 50, 0]).victim(false, 1, none), Some(2));
        assert_eq!(fullness(&[50, 40, 50, 0]).victim(false, 1, |v| v == 2), Some(1));
        assert_eq!(fullness(&[50, 50, 50]).victim(false, 1, none), None, "100 have to stay free");
        assert_eq!(fullness(&[50, 50, 50]).victim(true, 1, none), Some(1));
        assert_eq!(fullness(&[80, 80, 80, 0]).victim(false, 1, none), None, "too much to move");
        assert_eq!(fullness(&[80, 80, 80, 0]).victim(true, 1, none), Some(1));
        let mut closed = fullness(&[50, 40, 50, 0]);
        closed.set(Fill { volume: 4, blocks: 100, taken: 0, closed: true });
        assert_eq!(closed.victim(false, 1, none), None, "nothing is put into a closed one");

        assert!(fullness(&[100, 76]).wants_more());
        assert!(!fullness(&[100, 75]).wants_more());
        assert!(!fullness(&[]).wants_more(), "the first volume comes with the first upload");
    }

    /// Emptying a volume of 64 GiB moves at most 4 GiB while the file system has space, and has no
    /// such limit when it has none.
    #[test]
    fn what_is_moved_is_bounded() {
        let blocks = 16 << 20;
        let mut fullness = Fullness::default();
        for (volume, taken) in [(1, MOVED_BLOCKS_MAX + 1), (2, blocks), (3, 0), (4, 0)] {
            fullness.set(Fill { volume, blocks, taken, closed: false });
        }
        assert_eq!(fullness.victim(false, 1, |_| false), None);
        assert_eq!(fullness.victim(true, 1, |_| false), Some(1));
        fullness.set(Fill { volume: 1, blocks, taken: MOVED_BLOCKS_MAX, closed: false });
        assert_eq!(fullness.victim(false, 1, |_| false), Some(1));
        assert_eq!(fullness.victim(false, 2, |_| false), None);
    }

    /// Deleting 5 % of a full drive's large objects gives a volume back.
    #[test]
    fn full_drive_empties_a_dense_volume() {
        assert_eq!(fullness(&[95; 30]).victim(true, 1, |_| false), None);
        assert_eq!(fullness(&[95; 30]).victim_when_full(|_| false), Some(1));
        assert_eq!(fullness(&[95; 20]).victim_when_full(|_| false), None, "it does not fit");
        assert_eq!(fullness(&[99; 200]).victim_when_full(|_| false), None, "too little to gain");
    }

    /// The totals stay correct as volumes are added, changed and removed.
    #[test]
    fn totals_follow_each_change() {
        let mut fullness = fullness(&[10, 20, 30]);
        assert_eq!((fullness.blocks(), fullness.free(), fullness.last()), (300, 240, Some(3)));
        fullness.set(Fill { volume: 4, blocks: 50, taken: 0, closed: true });
        assert_eq!((fullness.free(), fullness.open), (290, 240));
        (1..=3).for_each(|volume| fullness.remove(volume));
        assert_eq!((fullness.blocks(), fullness.free(), fullness.open), (50, 50, 0));
        assert_eq!((fullness.largest(), fullness.by_percent.len()), (50, 1));
    }
}
