//! The step that makes a full drive in minutes, where [`super::grow`] would take hours and all its terabytes: for what an opening
//! costs, and look-ups.
//!
//! Entries go straight into runs, by the drive's own writer. They have no metadata, and their blocks are smaller by as much: the
//! runs have the fences and filters of usual entries in 240 bytes an entry. Volumes are sparse files. Their maps say that small
//! shards lie scattered over four fifths of them, under as many patches as manifests ever keep.

use std::{sync::Arc, time::Instant};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use holdfast_drive::{
    device::{Access, BLOCK, BLOCK_U64, Disk},
    lsm::{
        checkpoint::Checkpoint,
        manifest::ManifestStore,
        runs::{BlockCache, RunContent, RunEnv, RunId, RunItem, RunMeta, RunSizes, RunWriter},
    },
    value::{EntryLocalData, Extent, LocationRecord, RegisterRecord, Value},
    volume::{blocks::RecordedBlocks, volume_path},
};
use holdfast_register::{Held, HolderMask, ShardStatus};
use holdfast_types::{
    Entry, HybridTime, Lsn, VersionId,
    seam::{Clock as _, Random, SeededRandom},
};

use crate::clock::RealClock;

use super::{
    Args, entries,
    grow::{SET_SIZE, files},
    report::Grown,
    subject::{DRIVE, Subject, disk},
};

/// A block of a run holds as many entries without metadata as the product's holds with it.
const BLOCK_BYTES: usize = 5_900;

/// Entries of the newest run, at most: what a checkpoint writes.
const NEWEST_ENTRIES: u64 = 100_000;

/// Blocks of a volume of a large drive: 32 GiB.
const VOLUME_BLOCKS: u64 = 8 << 20;

/// Manifests whose patches a page can need.
const PATCHES: u32 = 64;

/// Shards that come or go, anywhere, from one manifest to the next: as many as a checkpoint waits for at most.
const CHANGES: u64 = 40_000;

/// Formats the folder, and writes runs and maps of a drive with `capacity` bytes of volumes.
pub fn run(args: &Args, capacity: u64) -> Result<Grown> {
    let began = Instant::now();
    Subject::format(args)?;
    let mut subject = Subject::open(args)?;
    // Any request makes the bucket known.
    subject.ask(entries::read(args.names().key(0)));
    subject.flush();
    subject.checkpoint();
    drop(subject);
    let disk = disk(&args.dir)?;
    let (mut manifests, mut checkpoint) = ManifestStore::open(disk.clone(), DRIVE)?;
    checkpoint.runs = runs(args, disk.clone(), Lsn(checkpoint.log.batch - 1))?;
    checkpoint.facts.registers = args.count();
    volumes(&*disk, capacity, &mut manifests, checkpoint)?;
    let (entries, seconds) = (args.count(), began.elapsed().as_secs_f64());
    let (asked, registers, bytes) = (entries, entries, files(args));
    Ok(Grown { asked, entries, seconds, registers, bytes, ..Grown::default() })
}

/// Writes runs that no merge is due for, each with three quarters of the entries that are left. Returns them newest first.
fn runs(args: &Args, disk: Arc<dyn Disk>, lsn: Lsn) -> Result<Vec<RunMeta>> {
    let sizes = RunSizes { block_bytes: BLOCK_BYTES, ..RunSizes::default() };
    let env = Arc::new(RunEnv { disk, drive: DRIVE, cache: BlockCache::new(0), sizes });
    let (mut metas, mut first, at) = (Vec::new(), 0, RealClock::new().wall_micros());
    while first < args.count() {
        let left = args.count() - first;
        let objects = first..first + if left > NEWEST_ENTRIES { left / 4 * 3 } else { left };
        first = objects.end;
        let (id, items) = (RunId(metas.len() as u64 + 1), 2 * (objects.end - objects.start));
        let mut writer = RunWriter::create(env.clone(), id, items)?;
        let mut add = |key: Vec<u8>, value: Value| {
            let content = RunContent::Value { highest: value.highest(), bytes: value.encode() };
            writer.add(&RunItem { key: key.into(), lsn, content })
        };
        let mut order: Vec<(u64, u64)> = objects.map(|n| (entries::scattered(n), n)).collect();
        order.sort_unstable();
        for (key, n) in &mut order {
            add(args.names().key(*n).encode_register(VersionId::NULL), register(*n, at))?;
            *key = (entries::body(*n).0 >> 64) as u64;
        }
        let whole = |n: u64| entries::body(n).0;
        order.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| whole(a.1).cmp(&whole(b.1))));
        for (_, n) in order {
            let place = LocationRecord { references: 1, ..LocationRecord::default() };
            add(LocationRecord::key(entries::body(n)).to_vec(), Value::Location(place))?;
        }
        metas.insert(0, writer.finish()?.context("a run of no entries")?);
    }
    Ok(metas)
}

/// What a drive keeps of object `n`, once it is settled on all drives.
fn register(n: u64, at: u64) -> Value {
    let entry = Entry { metadata: Bytes::new(), ..entries::entry(n, HybridTime::from_micros(at)) };
    let holders = HolderMask::full(SET_SIZE);
    let mut record = RegisterRecord::default();
    record.state.entries.push(Held { entry, shard: ShardStatus::NoData, settled: true, holders });
    record.notes.push(EntryLocalData { set_size: SET_SIZE, at, ..EntryLocalData::default() });
    Value::Register(record)
}

/// Makes the volumes, and stores the manifests that say what is taken of them.
fn volumes(
    disk: &dyn Disk,
    capacity: u64,
    manifests: &mut ManifestStore,
    mut checkpoint: Checkpoint,
) -> Result<()> {
    let count = capacity.div_ceil(VOLUME_BLOCKS * BLOCK_U64).max(1);
    let blocks = (capacity / count / BLOCK_U64).max(1);
    let random = SeededRandom::new(capacity);
    for volume in 1..=u32::try_from(count)? {
        let file = disk.create(&volume_path(volume), Access::Cached)?;
        file.write_at((blocks - 1) * BLOCK_U64, &[0; BLOCK])?;
        scatter(&mut checkpoint.volumes, (volume, blocks as u32), &random);
    }
    for _ in 0..PATCHES {
        for change in 0..CHANGES.min(count * blocks / 10_000) {
            let (volume, block) = (1 + random.next_u64() % count, random.next_u64() % blocks);
            let length = shard_blocks(&random).min((blocks - block) as u32);
            let extent = Extent { volume: volume as u32, block: block as u32, blocks: length };
            match change % 5 {
                0 => checkpoint.volumes.give(extent),
                _ => _ = checkpoint.volumes.take(extent),
            }
        }
        checkpoint.sequence = manifests.next_sequence();
        manifests.store(&checkpoint)?;
    }
    Ok(())
}

/// Takes four of five shards that would fill a volume.
fn scatter(taken: &mut RecordedBlocks, (volume, blocks): (u32, u32), random: &SeededRandom) {
    let (mut first, mut end) = (0, 0);
    while end < blocks {
        let behind = (end + shard_blocks(random)).min(blocks);
        if behind == blocks || random.next_u64().is_multiple_of(5) {
            if first < end {
                taken.take(Extent { volume, block: first, blocks: end - first });
            }
            first = behind;
        }
        end = behind;
    }
}

/// Blocks of one of the smallest shards that lie in volumes, 72 to 288 KiB: with these, maps have the most to say.
fn shard_blocks(random: &SeededRandom) -> u32 {
    18 + (random.next_u64() % 54) as u32
}
