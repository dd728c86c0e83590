//! Tests of volumes that are filled, emptied or lost.

use holdfast_types::seam::{Random, SeededRandom};

use super::{leaf::LEAF_BLOCKS, maps::VolumeMaps, *};
use crate::device::real::RealDisk;

/// A drive of 15 TB at a scale of 1/1024, in volumes of 1 GiB.
const VOLUMES: u32 = 14;
const VOLUME_BLOCKS: u32 = 1 << 18;

/// Allocates shards of mixed sizes, as uploads do, until 95 % of the blocks are taken. Returns the
/// number of extents per 100 new shards.
fn fill(maps: &mut VolumeMaps, shards: &mut Vec<Vec<Extent>>, random: &SeededRandom) -> usize {
    let (before, mut extents) = (shards.len(), 0);
    let total = maps.fullness().blocks();
    while maps.fullness().free() * 20 > total {
        let least = 18_u32 << (random.next_u64() % 8);
        let mut left = least + random.next_u64() as u32 % least;
        let mut shard = Vec::new();
        while left > 0 {
            let extent = maps.allocate(left, left.min(64)).expect("a twentieth is free");
            left -= extent.blocks;
            shard.push(extent);
        }
        extents += shard.len();
        shards.push(shard);
    }
    extents * 100 / (shards.len() - before)
}

/// A drive that is repeatedly half emptied and refilled needs at most 25 % more extents per shard
/// than an empty one. Once all shards are deleted, every leaf is completely free again.
#[test]
fn a_drive_filled_again_takes_shards_as_an_empty_one() {
    let random = SeededRandom::new(1);
    let lengths: Vec<_> = (1..=VOLUMES).map(|volume| (volume, VOLUME_BLOCKS)).collect();
    let mut maps = VolumeMaps::new(&lengths, &RecordedBlocks::default());
    let mut shards = Vec::new();
    let first = fill(&mut maps, &mut shards, &random);
    let mut later = Vec::new();
    for _ in 0..3 {
        for _ in 0..shards.len() / 2 {
            let at = random.next_u64() as usize % shards.len();
            shards.swap_remove(at).into_iter().for_each(|extent| maps.free(extent));
        }
        later.push(fill(&mut maps, &mut shards, &random));
    }
    assert!(later.iter().all(|extents| *extents * 4 <= first * 5), "{first}, then {later:?}");
    shards.into_iter().flatten().for_each(|extent| maps.free(extent));
    assert_eq!(maps.fullness().free(), u64::from(VOLUMES * VOLUME_BLOCKS));
    for _ in 0..VOLUMES * VOLUME_BLOCKS / LEAF_BLOCKS {
        assert!(maps.allocate(LEAF_BLOCKS, LEAF_BLOCKS).is_some(), "nothing is left of the shards");
    }
}

/// A drive whose volume directory is gone, as may happen in a file system repair, creates new
/// volumes. It does not reuse the number of a volume in which shards are still recorded.
#[test]
fn volumes_come_back_where_all_are_gone() {
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk::new(directory.path()).unwrap());
    let sizes = VolumeSizes { first: 1 << 20, max: 1 << 20, reserve: 0 };
    let volumes = VolumeSet::open(disk, (sizes, 8), Arc::default()).unwrap();
    let (mut recorded, lost) =
        (RecordedBlocks::default(), Extent { volume: 3, block: 0, blocks: 9 });
    assert!(recorded.take(lost));
    assert_eq!(volumes.adopt(&recorded), [3]);
    volumes.grow().unwrap();
    assert_eq!(volumes.allocate(5, 5), Some(Extent { volume: 4, block: 0, blocks: 5 }));
    volumes.free(lost);
    assert_eq!(volumes.free_blocks(), 256 - 5);
}
