//! The reserve, and the return of space to the file system (INV-VOL-1, INV-VOL-3, INV-ROT-1).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive::{
    BackgroundJob, DriveOptions,
    device::{Access, Disk, DiskErrorKind, sim::SimDisk},
    drive::run_jobs,
    volume::{VolumeSizes, read::ShardReader},
};
use holdfast_drive_api::{
    DriveReply, DriveRequest, DriveResult, ListPending, PendingKind, ShardSource,
};
use holdfast_types::{
    DriveState, Entry, EntryKind, ErrorClass, Geometry, OperationId, VersionId, limits,
    seam::{Clock, SeededRandom},
};

use crate::rig::*;

/// An upload writes every complete block at once, so it buffers less than a block while it waits
/// for its client. Forty uploads take turns, one of them with unaligned pieces, and all read back.
#[test]
fn uploads_that_wait_hold_less_than_a_block() {
    let disk = Arc::new(SimDisk::new(1 << 30));
    let mut rig = Rig::new(disk.clone());
    let shards: Vec<_> =
        (1..=40).map(|n| (n, shard_of(n, &body(n, 700_000 + n as usize)))).collect();
    let port = rig.drive.upload_port();
    let open =
        |(n, (geometry, _)): &(u64, (Geometry, Bytes))| port.begin(&target(*n, *geometry)).unwrap();
    let mut uploads: Vec<_> = shards.iter().map(open).collect();
    let block = limits::BLOCK_BYTES as usize;
    for at in (0..700_000).step_by(block) {
        for (upload, (n, (_, shard))) in uploads.iter_mut().zip(&shards) {
            let shift = if *n == 7 { 1_000 } else { 0 };
            let from = if at == 0 { 0 } else { at + shift };
            let to = if at + block < 700_000 { at + block + shift } else { shard.len() };
            let before = disk.io().written_bytes;
            upload.write(&shard[from..to]).unwrap();
            let whole = (to / block - from / block) * block;
            assert!(disk.io().written_bytes - before >= whole as u64, "{n} at {at}");
        }
    }
    for (upload, (n, (geometry, shard))) in uploads.into_iter().zip(shards) {
        let source = ShardSource::Upload(upload.finish().unwrap());
        let name = format!("k{n}");
        let request = accept(&name, entry(n, geometry), source);
        rig.call(DriveRequest::Accept(Box::new(request))).unwrap();
        assert_eq!(rig.read_shard(n, geometry).unwrap(), shard, "{n}");
    }
}

/// Runs enough ticks for all background work to finish.
pub fn tend(rig: &mut Rig) {
    for _ in 0..40 {
        rig.clock.advance_micros(1_100_000);
        run_jobs(&mut rig.drive);
        rig.look_up();
    }
}

pub fn body(n: u64, len: usize) -> Vec<u8> {
    let mix = |at: usize| {
        let x = (at as u64 + (n << 20)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((x ^ x >> 31).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 40) as u8
    };
    (0..len).map(mix).collect()
}

/// Puts and settles an object whose shard is stored in volumes.
pub fn put_large(rig: &mut Rig, n: u64, len: usize) -> DriveResult {
    let name = format!("k{n}");
    let (geometry, shard) = shard_of(n, &body(n, len));
    let mut upload = rig.drive.upload_port().begin(&target(n, geometry))?;
    upload.write(&shard)?;
    let source = ShardSource::Upload(upload.finish()?);
    let done =
        rig.call(DriveRequest::Accept(Box::new(accept(&name, entry(n, geometry), source))))?;
    rig.settle(&name, n)?;
    Ok(done)
}

/// A new number for an operation and its ballot, taken from the clock.
pub fn fresh(rig: &Rig) -> u64 {
    rig.clock.advance_micros(1000);
    rig.clock.wall_micros() - START_MICROS
}

/// Deletes the key `k<n>`, and settles and purges its tombstone.
pub fn delete(rig: &mut Rig, n: u64) -> DriveResult {
    let (name, grave) = (format!("k{n}"), fresh(rig));
    let tombstone = Entry { kind: EntryKind::Tombstone, ..entry(grave, Geometry::EMPTY) };
    rig.call(DriveRequest::Accept(Box::new(accept(&name, tombstone, ShardSource::NoData))))?;
    rig.settle(&name, grave)?;
    rig.call(purge(&name, grave))
}

/// Puts and settles an object whose shard is inline.
fn put_small(rig: &mut Rig, n: u64) -> DriveResult {
    let name = format!("k{n}");
    rig.put(&name, n, &body(n, 30_000))?;
    rig.settle(&name, n)
}

fn open(rig: &mut Rig, n: u64, len: usize) -> ShardReader {
    let (geometry, _) = shard_of(n, &body(n, len));
    let slot = rig.open_shard(n, geometry);
    rig.drive.flush();
    let reader = slot.lock().unwrap().take();
    reader.expect("what it rests on is durable").unwrap()
}

fn shard_of_reader(reader: &ShardReader) -> Bytes {
    reader.read(0, reader.block_count()).unwrap()
}

fn volume_bytes(disk: &SimDisk) -> u64 {
    let files = disk.files();
    let volumes = files.iter().filter(|path| path.ends_with(".vol"));
    volumes.map(|path| disk.len_of(path).unwrap()).sum()
}

fn repairs(rig: &mut Rig) -> Vec<OperationId> {
    let list = ListPending { kind: PendingKind::Repairs, age_micros: 0, after: None, limit: 10 };
    let Ok(DriveReply::Pending(pending)) = rig.call(DriveRequest::ListPending(list)) else {
        panic!("no pending items")
    };
    pending.into_iter().map(|item| item.operation).collect()
}

const LEN: usize = 90_000;

pub fn small_volumes() -> DriveOptions {
    let volumes = VolumeSizes { first: 1 << 20, max: 1 << 20, reserve: 0 };
    DriveOptions { segment_bytes: 256 << 10, volumes, ..options() }
}

/// A drive with sixty shards in about seven volumes, of which every second one is deleted.
fn fragmented() -> (SimDisk, Rig) {
    fragmented_by(60)
}

/// Like [`fragmented`], with `count` shards.
pub fn fragmented_by(count: u64) -> (SimDisk, Rig) {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), small_volumes());
    for n in 1..=count {
        put_large(&mut rig, n, LEN).unwrap();
        run_jobs(&mut rig.drive);
    }
    for n in (1..=count).step_by(2) {
        delete(&mut rig, n).unwrap();
    }
    rig.drive.flush();
    (disk, rig)
}

fn check_survivors(rig: &mut Rig) {
    for n in (2..=60).step_by(2) {
        let reader = open(rig, n, LEN);
        assert_eq!(shard_of_reader(&reader), shard_of(n, &body(n, LEN)).1, "{n}");
    }
    rig.drive.audit().unwrap();
    rig.drive.audit_blocks().unwrap();
}

/// An idle drive flushes its memtable after a minute, unless it has only a few keys.
#[test]
fn what_a_burst_leaves_is_written_out() {
    for (count, expected) in [(30, 1), (3, 0)] {
        let disk = SimDisk::new(1 << 30);
        let options = DriveOptions { memtable_bytes_max: 64 << 10, ..small_volumes() };
        let mut rig = Rig::with(Arc::new(disk.clone()), options);
        let runs = || disk.files().iter().filter(|path| path.starts_with("runs/")).count();
        // Start with a checkpoint, so that the minute counts from here.
        rig.drive.begin_checkpoint();
        run_jobs(&mut rig.drive);
        let before = runs();
        (1..=count).for_each(|n| drop(rig.put(&format!("k{n}"), n, b"body").unwrap()));
        rig.clock.advance_micros(50_000_000);
        run_jobs(&mut rig.drive);
        assert_eq!(runs(), before, "too early");
        rig.clock.advance_micros(11_000_000);
        run_jobs(&mut rig.drive);
        assert_eq!(runs(), before + expected, "{count} keys");
    }
}

/// The reserve is kept for deletes and the log. Puts are refused as `Full` well before the device
/// is full, while deletes, checkpoints, merges and compaction continue. After the deletes, puts
/// work again.
#[test]
fn a_full_drive_refuses_puts_and_goes_on() {
    let disk = SimDisk::new(24 << 20);
    let options = DriveOptions {
        volumes: VolumeSizes { reserve: 8 << 20, ..small_volumes().volumes },
        memtable_bytes_max: 64 << 10,
        ..small_volumes()
    };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    for _ in 0..2 {
        let mut put = Vec::new();
        let mut full = 0;
        while full < 20 {
            let n = fresh(&rig);
            let is_large = (put.len() + full).is_multiple_of(2);
            match if is_large { put_large(&mut rig, n, LEN) } else { put_small(&mut rig, n) } {
                Ok(_) => {
                    full = 0;
                    put.push(n);
                }
                Err(error) => {
                    assert_eq!(error.class(), ErrorClass::Full, "{error}");
                    full += 1;
                }
            }
            rig.clock.advance_micros(300_000);
            run_jobs(&mut rig.drive);
            assert!(put.len() < 1_000, "it is never full");
        }
        let free = disk.space().unwrap().free_bytes;
        assert!(
            free > 3 << 20,
            "{free} bytes are left: half of the reserve, less a segment or two"
        );
        assert!(put.len() > 80, "it took {} puts", put.len());
        let reported = rig.drive.facts();
        assert!(reported.free_bytes == 0 && reported.reason.contains("full"), "{reported:?}");
        for (count, n) in put.into_iter().enumerate() {
            delete(&mut rig, n).unwrap();
            rig.clock.advance_micros(100_000);
            if count.is_multiple_of(40) {
                rig.drive.begin_checkpoint();
            }
            run_jobs(&mut rig.drive);
        }
        tend(&mut rig);
        let reported = rig.drive.facts();
        assert!(reported.state == DriveState::Healthy && reported.free_bytes > 0, "{reported:?}");
        assert_eq!(disk.refusals(), 0, "the device itself was never full");
        rig.drive.audit().unwrap();
        assert!(rig.drive.reclaimed().segments > 0 && rig.drive.reclaimed().volumes > 0);
    }
}

/// Puts are refused when less than half of the reserve is left, even if spare log segments are
/// ready. Deletes still work.
#[test]
fn spare_segments_are_for_deletes() {
    let disk = SimDisk::new(1 << 30);
    let volumes = VolumeSizes { reserve: 16 << 20, ..options().volumes };
    let mut rig = Rig::with(Arc::new(disk.clone()), DriveOptions { volumes, ..options() });
    rig.put("k1", 1, &body(1, 1000)).unwrap();
    tend(&mut rig);
    let used = (1 << 30) - disk.space().unwrap().free_bytes;
    disk.set_capacity(used + (7 << 20));
    tend(&mut rig);
    let refused = rig.put("k2", 2, &body(2, 1000)).unwrap_err();
    assert_eq!(refused.class(), ErrorClass::Full, "{refused}");
    assert_eq!(put_large(&mut rig, 3, LEN).unwrap_err().class(), ErrorClass::Full);
    delete(&mut rig, 1).unwrap();
    disk.set_capacity(1 << 30);
    tend(&mut rig);
    let n = fresh(&rig);
    rig.put("k2", n, &body(n, 1000)).unwrap();
}

/// Compaction reads a sparse segment with a corrupt batch once, and not again at every tick.
#[test]
fn a_corrupt_batch_is_not_read_again_and_again() {
    let disk = SimDisk::new(1 << 30);
    let options = DriveOptions { segments_soft_max: 2, ..small_volumes() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    for n in 1..=30 {
        rig.put(&format!("k{n}"), n, &body(n, 30_000)).unwrap();
        rig.settle(&format!("k{n}"), n).unwrap();
    }
    let (_, shard) = shard_of(1, &body(1, 30_000));
    let log: Vec<String> = disk.files().into_iter().filter(|f| f.ends_with(".seg")).collect();
    let (path, at) =
        log.iter().find_map(|path| find(&disk, path, &shard[..1024]).map(|at| (path, at))).unwrap();
    disk.flip_bits(path, at + 100, 0x10);
    (2..=30).for_each(|n| drop(delete(&mut rig, n).unwrap()));
    for _ in 0..3 {
        let n = fresh(&rig);
        rig.drive.begin_checkpoint();
        rig.drive.flush();
        tend(&mut rig);
        rig.put(&format!("k{n}"), n, b"filler").unwrap();
    }
    rig.drive.begin_checkpoint();
    tend(&mut rig);
    let before = disk.reads();
    tend(&mut rig);
    assert_eq!(disk.reads() - before, 0, "nothing has changed since it was read");
}

/// The offset of `sample` in a file.
fn find(disk: &SimDisk, path: &str, sample: &[u8]) -> Option<u64> {
    let file = disk.open(path, Access::Cached).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(0, &mut bytes).unwrap();
    bytes.windows(sample.len()).position(|window| window == sample).map(|at| at as u64)
}

/// Empty volumes are removed, except for the last one, which keeps numbers from being reused after
/// a restart.
#[test]
fn empty_volumes_go() {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), small_volumes());
    for n in 1..=60 {
        put_large(&mut rig, n, LEN).unwrap();
    }
    let (full, highest) = (volume_bytes(&disk), volumes(&disk).pop().unwrap());
    (1..=60).for_each(|n| drop(delete(&mut rig, n).unwrap()));
    rig.drive.flush();
    tend(&mut rig);
    assert_eq!((full >= 6 << 20, volume_bytes(&disk)), (true, 1 << 20), "{full}");
    assert_eq!(volumes(&disk), std::slice::from_ref(&highest));
    rig.reopen();
    let put: Vec<u64> = (0..30).map(|_| fresh(&rig)).collect();
    for n in &put {
        put_large(&mut rig, *n, LEN).unwrap();
    }
    assert_eq!(volumes(&disk)[0], highest, "no number comes twice");
    disk.crash(&SeededRandom::new(1));
    rig.reopen();
    for n in put {
        assert_eq!(shard_of_reader(&open(&mut rig, n, LEN)), shard_of(n, &body(n, LEN)).1);
    }
    rig.drive.audit_blocks().unwrap();
}

fn volumes(disk: &SimDisk) -> Vec<String> {
    let mut files = disk.files();
    files.retain(|path| path.ends_with(".vol"));
    files.sort();
    files
}

/// On a fragmented drive, shards are moved together and the emptied volumes are removed. All live
/// shards are intact, before and after a crash.
#[test]
fn fragmented_volumes_are_emptied_and_go() {
    let (disk, mut rig) = fragmented();
    let before = volume_bytes(&disk);
    let live: u64 = 30 * (LEN as u64 + 8192);
    tend(&mut rig);
    let after = volume_bytes(&disk);
    assert!(before >= 6 << 20 && after <= live + (2 << 20), "{before} -> {after}, live {live}");
    let reclaimed = rig.drive.reclaimed();
    assert!(reclaimed.shards >= 5 && reclaimed.volumes >= 2, "{reclaimed:?}");
    check_survivors(&mut rig);
    disk.crash(&SeededRandom::new(3));
    rig.reopen();
    check_survivors(&mut rig);
    println!("{before} bytes of volumes became {after}, {live} of them live; {reclaimed:?}");
}

/// Moves do not exceed their rate, here one shard a second. `volumes_are_emptied_at_their_rate`
/// checks that they reach it.
#[test]
fn moves_keep_their_rate() {
    let (_, mut rig) = fragmented();
    rig.options.move_bytes_per_second = LEN as u64;
    rig.reopen();
    for _ in 0..100 {
        rig.clock.advance_micros(100_000);
        run_jobs(&mut rig.drive);
    }
    let moved = rig.drive.reclaimed().shards;
    assert!((5..=11).contains(&moved), "{moved} in ten seconds");
}

/// INV-VOL-1: a moved shard's old blocks are not reused while a reader has them. The test opens
/// readers before the moves, writes many shards afterwards, and then reads.
#[test]
fn readers_stay_on_the_old_location() {
    let (_, mut rig) = fragmented();
    let readers: Vec<(u64, ShardReader)> =
        (2..=60).step_by(2).map(|n| (n, open(&mut rig, n, LEN))).collect();
    tend(&mut rig);
    assert!(rig.drive.reclaimed().shards > 0);
    for _ in 0..40 {
        let n = fresh(&rig);
        put_large(&mut rig, n, LEN).unwrap();
    }
    tend(&mut rig);
    for (n, reader) in &readers {
        assert_eq!(shard_of_reader(reader), shard_of(*n, &body(*n, LEN)).1, "{n}");
    }
    assert!(rig.drive.audit_blocks().is_err(), "the old places are still taken");
    drop(readers);
    check_survivors(&mut rig);
}

/// INV-ROT-1: a shard that is found corrupt during a move is not copied. It stays in place, and is
/// recorded as missing.
#[test]
fn a_corrupt_shard_is_recorded_not_moved() {
    let (disk, mut rig) = fragmented();
    let mut corrupt = Vec::new();
    for n in (2..=60).step_by(2) {
        let (_, shard) = shard_of(n, &body(n, LEN));
        let sample = &shard[70_000..71_000];
        let (path, at) = volumes(&disk)
            .into_iter()
            .find_map(|path| find(&disk, &path, sample).map(|at| (path, at)))
            .unwrap();
        disk.flip_bits(&path, at + 1, 0x40);
        corrupt.push(OperationId(n.into()));
    }
    tend(&mut rig);
    assert_eq!(rig.drive.reclaimed().shards, 0);
    let found = repairs(&mut rig);
    assert!(!found.is_empty() && found.iter().all(|operation| corrupt.contains(operation)));
    rig.drive.audit().unwrap();
    rig.reopen();
    assert_eq!(repairs(&mut rig), found, "it is durable");
    let name = format!("k{}", found[0].0);
    let (view, _) = rig.read(&name);
    let register = &view.registers[&VersionId::NULL];
    let held = register.of_operation(found[0]).unwrap();
    assert_eq!(held.shard, holdfast_register::ShardStatus::Missing);
}

/// INV-VOL-4: a shard is not moved if its copy fails the read-back. The device silently garbles
/// writes to volumes for a while.
#[test]
fn a_copy_that_does_not_read_back_moves_nothing() {
    let (disk, mut rig) = fragmented();
    disk.garble(Some("volumes/"));
    tend(&mut rig);
    assert_eq!(rig.drive.reclaimed().shards, 0);
    check_survivors(&mut rig);
    disk.garble(None);
    // Volumes that could not be emptied are left alone for an hour.
    rig.clock.advance_micros(3_600_000_000);
    tend(&mut rig);
    assert!(rig.drive.reclaimed().shards > 0);
    check_survivors(&mut rig);
}

/// A shard that is deleted between its copy job and that job's outcome stays deleted, and the copy
/// is freed.
#[test]
fn what_is_deleted_while_it_moves_stays_deleted() {
    let (disk, mut rig) = fragmented();
    let mut copy = None;
    while copy.is_none() {
        rig.clock.advance_micros(1_100_000);
        let jobs: Vec<BackgroundJob> = rig.drive.tick();
        rig.drive.flush();
        for job in jobs {
            let is_copy = job.name == "move shard";
            let outcome = job.run();
            if is_copy {
                copy = Some(outcome);
            } else {
                rig.drive.job_done(outcome);
                rig.look_up();
            }
        }
    }
    (2..=60).step_by(2).for_each(|n| drop(delete(&mut rig, n).unwrap()));
    rig.drive.job_done(copy.unwrap());
    tend(&mut rig);
    assert_eq!(rig.drive.reclaimed().shards, 0);
    rig.drive.audit().unwrap();
    rig.drive.audit_blocks().unwrap();
    assert_eq!(volume_bytes(&disk), 1 << 20);
}

/// The simulated disk counts the calls that fail with `Full`, which the tests above rely on.
#[test]
fn the_simulated_device_counts_refusals() {
    let disk = SimDisk::new(1 << 20);
    let file = disk.create("f", Access::Direct).unwrap();
    assert_eq!(file.write_zeros(0, 2 << 20).unwrap_err().kind, DiskErrorKind::Full);
    assert_eq!(disk.refusals(), 1);
}
