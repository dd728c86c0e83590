//! Scaled-down tests of large drives: replay time and open files do not grow with the stored data,
//! and the space of deleted objects is reused.

use std::{collections::VecDeque, sync::Arc};

use holdfast_drive::{
    Drive, DriveOptions,
    device::{open_files::OPEN_FILES_MAX, sim::SimDisk},
    drive::run_jobs,
    volume::VolumeSizes,
};
use holdfast_types::{
    ErrorClass, VersionId,
    seam::{Random, SeededRandom},
};

use crate::{
    rig::*,
    space::{body, delete, fragmented_by, fresh, put_large, tend},
};

fn segments(disk: &SimDisk) -> usize {
    disk.files().iter().filter(|path| path.ends_with(".seg")).count()
}

fn put(rig: &mut Rig, n: u64, len: usize) -> Result<(), ErrorClass> {
    let name = format!("k{n}");
    rig.put(&name, n, &body(n, len)).map_err(|error| error.class())?;
    rig.settle(&name, n).map(|_| ()).map_err(|error| error.class())
}

fn check(rig: &mut Rig, n: u64, len: usize) {
    let (view, shards) = rig.read(&format!("k{n}"));
    assert!(view.registers.contains_key(&VersionId::NULL), "{n}");
    assert_eq!(shards, [shard_of(n, &body(n, len)).1], "{n}");
}

/// Checkpoints are triggered by the estimated replay time, and come sooner if replay would have to
/// read runs or shards. The memtable's size is not enough: short-lived objects never fill it, and
/// once left a 15 TB drive with 1 GiB of log and half a minute of replay.
#[test]
fn what_a_replay_costs_is_bounded() {
    let options = DriveOptions { segment_bytes: 48 << 20, replay_micros_max: 10_000, ..options() };
    let mut rig = Rig::with(Arc::new(SimDisk::new(1 << 30)), options);
    let mut checkpoints = |work: &dyn Fn(&mut Rig, u64)| {
        let mut count = 0;
        for n in 1..=1_500 {
            work(&mut rig, n);
            for job in rig.drive.tick() {
                count += u32::from(job.name == Drive::CHECKPOINT_JOB);
                let outcome = job.run();
                rig.drive.job_done(outcome);
            }
        }
        count
    };
    let write_of = |rig: &mut Rig, name: &str, body: &[u8]| {
        let operation = fresh(rig);
        rig.put(name, operation, body).unwrap();
        rig.settle(name, operation).unwrap();
    };
    let write = |rig: &mut Rig, name: &str| write_of(rig, name, b"body");
    let same_key = checkpoints(&|rig, _| write(rig, "latest"));
    let new_keys = checkpoints(&|rig, n| write(rig, &format!("k{n}")));
    let old_keys = checkpoints(&|rig, n| write(rig, &format!("k{n}")));
    assert!(same_key >= 2 && new_keys >= 2, "{same_key} and {new_keys}");
    assert!(old_keys >= 2 * new_keys, "{old_keys} beside {new_keys}");
    let shards = checkpoints(&|rig, n| write_of(rig, &format!("s{n}"), &[7; 40_000]));
    assert!(shards >= 2 * new_keys, "{shards} beside {new_keys}");
}

/// Neither a drive's open files nor the reads of its opening grow with the number of log segments.
/// The test opens it with hundreds of segments and with twice as many, and reads every shard.
#[test]
fn neither_open_files_nor_openings_grow_with_the_log() {
    const LEN: usize = 25_000;
    let disk = SimDisk::new(1 << 30);
    disk.set_open_files_max(Some(OPEN_FILES_MAX + 50));
    let options = DriveOptions { segment_bytes: 64 << 10, ..options() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    let mut opening = Vec::new();
    for half in 0..2 {
        for n in 1..=350 {
            put(&mut rig, half * 350 + n, LEN).unwrap();
            if n % 8 == 0 {
                run_jobs(&mut rig.drive);
            }
        }
        rig.drive.begin_checkpoint();
        run_jobs(&mut rig.drive);
        let before = disk.reads();
        rig.reopen();
        opening.push((segments(&disk), disk.reads() - before));
        assert!(disk.open_files() < 40, "{} files are open at first", disk.open_files());
    }
    let ((few, reads_of_few), (many, reads_of_many)) = (opening[0], opening[1]);
    assert!(many >= few + 150 && few >= 150, "{opening:?}");
    assert!(reads_of_many < reads_of_few + 50, "segments and reads: {opening:?}");
    (1..=700).for_each(|n| check(&mut rig, n, LEN));
    assert!(disk.open_files() <= OPEN_FILES_MAX + 50);
    rig.drive.audit().unwrap();
    // With a higher limit, the drive keeps more files open.
    disk.set_open_files_max(None);
    rig.options.open_files_max = 1_000;
    rig.reopen();
    (1..=700).for_each(|n| check(&mut rig, n, LEN));
    assert!(disk.open_files() > OPEN_FILES_MAX, "{} are open", disk.open_files());
}

/// Puts small objects until the drive refuses them, and returns how many it accepted.
fn fill(rig: &mut Rig, live: &mut Vec<u64>, len: usize) -> usize {
    let (before, mut refused) = (live.len(), 0);
    while refused < 20 {
        let n = fresh(rig);
        match put(rig, n, len) {
            Ok(()) => live.push(n),
            Err(class) => {
                assert_eq!(class, ErrorClass::Full);
                refused += 1;
            }
        }
        rig.clock.advance_micros(50_000);
        if live.len().is_multiple_of(4) || refused > 0 {
            run_jobs(&mut rig.drive);
        }
    }
    live.len() - before
}

/// The space of deleted small objects is reused, although every segment still has live ones. The
/// test repeatedly fills the drive and deletes every second object. The device itself never becomes
/// full.
#[test]
fn small_objects_give_their_space_back() {
    const LEN: usize = 10_000;
    let disk = SimDisk::new(24 << 20);
    let options = DriveOptions {
        segment_bytes: 256 << 10,
        memtable_bytes_max: 128 << 10,
        segments_soft_max: 4,
        volumes: VolumeSizes { first: 1 << 20, max: 1 << 20, reserve: 8 << 20 },
        ..options()
    };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    let (mut live, mut fitted) = (Vec::new(), Vec::new());
    for _ in 0..4 {
        fitted.push(fill(&mut rig, &mut live, LEN));
        let mut kept = Vec::new();
        for (at, n) in std::mem::take(&mut live).into_iter().enumerate() {
            if at % 2 == 0 {
                kept.push(n);
                continue;
            }
            delete(&mut rig, n).unwrap();
            rig.clock.advance_micros(50_000);
            if at % 16 == 1 {
                run_jobs(&mut rig.drive);
            }
        }
        live = kept;
        tend(&mut rig);
        assert_eq!(disk.refusals(), 0, "the device itself is never full");
    }
    println!("puts that fitted: {fitted:?}, {} segments", segments(&disk));
    let again = fitted[0] * 2 / 5;
    assert!(fitted[0] > 600 && fitted.iter().all(|count| *count >= again), "{fitted:?}");
    live.iter().for_each(|n| check(&mut rig, *n, LEN));
    rig.drive.audit().unwrap();
}

/// Advances the clock by 200 ms, and runs one tick with all the work that follows from it.
fn pass_a_tick(rig: &mut Rig) {
    rig.clock.advance_micros(200_000);
    let mut jobs: VecDeque<_> = rig.drive.tick().into();
    loop {
        rig.drive.flush();
        rig.look_up();
        jobs.extend(rig.drive.urgent_job_for_log());
        let Some(job) = jobs.pop_front() else { return };
        let outcome = job.run();
        rig.drive.job_done(outcome);
    }
}

/// Shards are moved at the configured rate, here ten a second, plus at most a second's worth in
/// advance. Waiting two ticks for each shard once made a volume take hours.
#[test]
fn volumes_are_emptied_at_their_rate() {
    let (_, mut rig) = fragmented_by(300);
    rig.options.move_bytes_per_second = 900_000;
    rig.reopen();
    (0..5).for_each(|_| pass_a_tick(&mut rig));
    let moved = rig.drive.reclaimed().shards;
    assert!((10..=22).contains(&moved), "{moved} in a second");
}

/// A drive that is repeatedly half emptied and refilled holds as much as a new one, with at most 25
/// % more I/O per stored byte. The test uses sizes at a scale of 1/1024, and objects of 4 KB to 1
/// MB.
#[test]
fn a_drive_filled_again_is_as_good_as_new() {
    const CAPACITY: u64 = 128 << 20;
    let options = DriveOptions {
        segment_bytes: 256 << 10,
        memtable_bytes_max: 128 << 10,
        volumes: VolumeSizes { first: 1 << 20, max: 4 << 20, reserve: 2 << 20 },
        scale: 1024,
        ..options()
    };
    let mut rig = Rig::with(Arc::new(SimDisk::new(CAPACITY)), options);
    let (mut live, mut fills, random) = (Vec::new(), Vec::new(), SeededRandom::new(1));
    for _ in 0..4 {
        let before = rig.drive.facts().used_bytes;
        let io = rig.drive.facts().device.io;
        let mut refused = 0;
        while refused < 10 {
            let n = fresh(&rig);
            let len = (4_000 << (random.next_u64() % 9)) + n as usize % 4_000;
            let taken = if len > 60_000 {
                put_large(&mut rig, n, len).map(|_| ()).map_err(|error| error.class())
            } else {
                put(&mut rig, n, len)
            };
            match taken {
                Ok(()) => live.push((n, len)),
                Err(class) => {
                    assert_eq!(class, ErrorClass::Full);
                    refused += 1;
                }
            }
            pass_a_tick(&mut rig);
        }
        let after = rig.drive.facts().used_bytes;
        let now = rig.drive.facts().device.io;
        let work = now.read_bytes + now.written_bytes - io.read_bytes - io.written_bytes;
        fills.push((after * 100 / CAPACITY, work * 100 / (after - before)));
        let mut at = 0;
        live.retain(|(n, _)| {
            at += 1;
            at % 2 == 0 || delete(&mut rig, *n).is_err()
        });
        tend(&mut rig);
    }
    println!("percent that were live, and bytes moved for a hundred that came: {fills:?}");
    let (first, work) = fills[0];
    assert!(first >= 90 && fills.iter().all(|(live, _)| live + 3 >= first), "{fills:?}");
    assert!(fills.iter().all(|(_, again)| again * 4 <= work * 5), "{fills:?}");
    for (n, len) in live {
        let (geometry, shard) = shard_of(n, &body(n, len));
        assert_eq!(rig.read_shard(n, geometry).unwrap(), shard, "{n}");
    }
    rig.drive.audit().unwrap();
    rig.drive.audit_blocks().unwrap();
}
