//! Measures the time and memory that the block maps of a full drive cost, without any data. It
//! allocates and frees shards of mixed sizes, and then clones, stores and opens the map.
//!
//! ```text
//! cargo run --release -p holdfast-drive --example full_maps -- [TB = 15] [GiB a volume = 64] \
//!   [mixed | small] [directory]
//! ```

use std::{sync::Arc, time::Instant};

use holdfast_drive::{
    device::real::RealDisk,
    lsm::{
        checkpoint::{Checkpoint, DurableFacts, LogPosition},
        manifest::ManifestStore,
    },
    value::Extent,
    volume::{blocks::RecordedBlocks, maps::VolumeMaps},
};
use holdfast_types::{
    DriveId,
    seam::{Random, SeededRandom},
};

/// The length in blocks of the longest extent that an upload requests.
const EXTENT_BLOCKS_MAX: u32 = 16_384;

/// The number of shards that are deleted or added between two checkpoints in a burst.
const CHANGES: usize = 100_000;

struct Drive {
    maps: VolumeMaps,
    recorded: RecordedBlocks,
    shards: Vec<Vec<Extent>>,
    random: SeededRandom,
    is_small: bool,
}

impl Drive {
    fn below(&self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    /// A random shard length in blocks, from 72 KiB up. Every power of two is equally likely.
    fn draw(&self) -> u32 {
        let doublings = if self.is_small { 2 } else { 10 };
        let least = 18_u32 << self.below(doublings);
        least + self.below(least.into()) as u32
    }

    /// Adds shards, as uploads do, until `percent` of the blocks are taken. Returns the number of
    /// new shards and the number of their extents.
    fn fill(&mut self, percent: u64) -> (usize, usize) {
        let (before, mut extents) = (self.shards.len(), 0);
        let total = self.maps.fullness().blocks();
        while (total - self.maps.fullness().free()) * 100 < total * percent {
            let (mut left, mut shard) = (self.draw(), Vec::with_capacity(1));
            while left > 0 {
                let wanted = left.min(EXTENT_BLOCKS_MAX);
                let Some(extent) = self.maps.allocate(wanted, wanted.min(64)) else { break };
                assert!(self.recorded.take(extent), "INV-VOL-1: {extent:?}");
                left -= extent.blocks;
                shard.push(extent);
            }
            extents += shard.len();
            self.shards.push(shard);
        }
        (self.shards.len() - before, extents)
    }

    fn delete(&mut self, count: usize) {
        for _ in 0..count {
            let at = self.below(self.shards.len() as u64) as usize;
            for extent in self.shards.swap_remove(at) {
                self.recorded.give(extent);
                self.maps.free(extent);
            }
        }
    }
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, usual: u64| args.get(at).map_or(usual, |arg| arg.parse().unwrap());
    let (blocks, volume) = (number(0, 15) * 1_000_000_000_000 / 4096, number(1, 64) << 18);
    let lengths: Vec<(u32, u32)> =
        (1..=(blocks / volume) as u32).map(|id| (id, volume as u32)).collect();
    println!("{} volumes, {} blocks", lengths.len(), lengths.len() as u64 * volume);
    let recorded = RecordedBlocks::default();
    let mut drive = Drive {
        maps: VolumeMaps::new(&lengths, &recorded),
        recorded,
        shards: Vec::new(),
        random: SeededRandom::new(1),
        is_small: args.get(2).is_some_and(|arg| arg == "small"),
    };
    for round in 0..4 {
        let begun = Instant::now();
        let (shards, extents) = drive.fill(95);
        let each = begun.elapsed().as_nanos() as usize / shards;
        println!(
            "fill {round}: {shards} shards in {extents} extents, {each} ns each; {}",
            memory()
        );
        let half = drive.shards.len() / 2;
        timed("  delete half of them, each", half, || drive.delete(half));
    }
    drive.fill(80);
    store(&mut drive, &lengths, args.get(3).map_or("/tmp", String::as_str));
}

/// Times the work that checkpoints and the opening of a drive do with the maps.
fn store(drive: &mut Drive, lengths: &[(u32, u32)], directory: &str) {
    let directory = tempfile::tempdir_in(directory).unwrap();
    let disk = Arc::new(RealDisk::new(directory.path()).unwrap());
    let mut store = ManifestStore::create(disk.clone()).unwrap();
    let mut frozen = timed("set the map aside", 1, || drive.recorded.clone());
    timed("store the first manifest", 1, || store.store(&checkpoint(1, &frozen)).unwrap());
    for sequence in 2..=40 {
        drive.delete(CHANGES / 2);
        drive.fill(80);
        frozen = drive.recorded.clone();
        let begun = Instant::now();
        store.store(&checkpoint(sequence, &frozen)).unwrap();
        if sequence % 13 == 1 {
            println!("store manifest {sequence}, {CHANGES} changes on: {:?}", begun.elapsed());
        }
    }
    let found = timed("open the manifest", 1, || ManifestStore::open(disk.clone(), DriveId(1)));
    let found = found.unwrap().1.volumes;
    assert!(found == frozen, "what is stored comes back");
    let maps = timed("take what it names", 1, || VolumeMaps::new(lengths, &found));
    println!("{} free blocks; {}", maps.fullness().free(), memory());
}

fn timed<T>(what: &str, count: usize, work: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let done = work();
    println!("{what}: {:?}", begun.elapsed() / count.max(1) as u32);
    done
}

/// Resident memory of this process.
fn memory() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status.lines().find(|line| line.starts_with("VmRSS")).unwrap_or("").replace(['\t', ' '], "")
}

fn checkpoint(sequence: u64, volumes: &RecordedBlocks) -> Checkpoint {
    Checkpoint {
        drive: DriveId(1),
        sequence,
        log: LogPosition::default(),
        facts: DurableFacts::default(),
        membership: bytes::Bytes::new(),
        buckets: Vec::new(),
        volumes: volumes.clone(),
        segments: holdfast_drive::log::inventory::SegmentMap::default(),
        runs: Vec::new(),
        corruption: holdfast_drive::lsm::corruption::CorruptRanges::default(),
        scrub: holdfast_drive::value::scrub_state::ScrubState::default(),
        usage: None,
        footprints: None,
    }
}
