//! The reuse of log segments (INV-LOG-1, INV-LOG-5).

use std::sync::Arc;

use holdfast_drive::{
    DriveOptions,
    device::{
        Disk,
        sim::{InjectedFault, SimDisk},
    },
    drive::run_jobs,
    lsm::{
        checkpoint::{Checkpoint, LogPosition},
        manifest::ManifestStore,
    },
};
use holdfast_drive_api::{DriveRequest, ShardSource};
use holdfast_types::{Geometry, VersionId, seam::SeededRandom};

use crate::{rig::*, space::body};

/// Writes an entry without data, so that no inline shard keeps its segment in use.
fn put(rig: &mut Rig, n: u64) {
    let put = accept(&format!("k{n}"), entry(n, Geometry::EMPTY), ShardSource::NoData);
    rig.call(DriveRequest::Accept(Box::new(put))).unwrap();
}

/// The segment that the log is writing to is never treated as free, even without inline shards.
///
/// A merge stores a second manifest at the log position of the previous checkpoint. That once made
/// the current segment look free, and its reuse overwrote batches that replay needed. The test
/// checkpoints until runs merge, writes enough to reuse all free segments, and crashes.
#[test]
fn the_segment_that_the_log_goes_on_in_is_not_free() {
    let disk = SimDisk::new(1 << 30);
    let options = DriveOptions { segment_bytes: 256 << 10, ..options() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    let mut written = 0;
    for round in 0..4 {
        for _ in 0..6 {
            (0..3).for_each(|n| put(&mut rig, written + n + 1));
            written += 3;
            rig.drive.begin_checkpoint();
            rig.drive.flush();
            run_jobs(&mut rig.drive);
        }
        (0..300).for_each(|n| put(&mut rig, written + n + 1));
        written += 300;
        disk.crash(&SeededRandom::new(round));
        rig.reopen();
        for n in 1..=written {
            let (view, _) = rig.read(&format!("k{n}"));
            assert!(view.registers.contains_key(&VersionId::NULL), "k{n} in round {round}");
        }
    }
    rig.drive.audit().unwrap();
}

/// Compaction moves the shards of a segment in several jobs, so that requests are not held up, and
/// loses none. The test overwrites two thirds of 2,000 small objects.
#[test]
fn shards_are_moved_a_part_at_a_time() {
    let disk = SimDisk::new(1 << 30);
    let options = DriveOptions { segment_bytes: 4 << 20, segments_soft_max: 2, ..options() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    let body = |n: u64| format!("body {n}").repeat(20).into_bytes();
    let put = |rig: &mut Rig, name: u64, n: u64| {
        rig.put(&format!("k{name}"), n, &body(n)).unwrap();
        rig.settle(&format!("k{name}"), n).unwrap();
    };
    (1..=2_000).for_each(|n| put(&mut rig, n, n));
    (1..=2_000).filter(|n| n % 3 > 0).for_each(|n| put(&mut rig, n, 10_000 + n));
    let mut parts = 0;
    for n in 1..=3 {
        put(&mut rig, 5_000, 20_000 + n);
        rig.drive.begin_checkpoint();
        rig.drive.flush();
        for _ in 0..40 {
            let log = rig.drive.urgent_job_for_log();
            for job in rig.drive.tick().into_iter().chain(log) {
                parts += usize::from(job.name == "move shards");
                let outcome = job.run();
                rig.drive.job_done(outcome);
                rig.look_up();
            }
        }
    }
    let segments = disk.files().iter().filter(|path| path.ends_with(".seg")).count();
    assert!(parts >= 3 && segments <= 5, "{parts} parts, {segments} segments are left");
    for n in 1..=2_000 {
        let last = if n % 3 > 0 { 10_000 + n } else { n };
        let (_, shards) = rig.read(&format!("k{n}"));
        assert!(shards.iter().any(|shard| shard.starts_with(&body(last))), "k{n}");
    }
    rig.drive.audit().unwrap();
}

/// Regression: each start began a segment, and a few small objects kept the previous one in use.
/// A drive's actor also asked for the next segment before any had been freed.
#[test]
fn restarts_do_not_grow_the_log() {
    let disk = SimDisk::new(1 << 30);
    let options = DriveOptions { segment_bytes: 256 << 10, ..options() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    for n in 1..=12 {
        rig.put(&format!("k{n}"), n, b"a small object").unwrap();
        while let Some(job) = rig.drive.urgent_job_for_log() {
            rig.drive.job_done(job.run());
        }
        rig.settle(&format!("k{n}"), n).unwrap();
        for _ in 0..3 {
            rig.drive.begin_checkpoint();
            rig.drive.flush();
            run_jobs(&mut rig.drive);
        }
        rig.reopen();
    }
    let segments = disk.files().iter().filter(|path| path.ends_with(".seg")).count();
    assert!(segments <= 8, "{segments} segments");
    assert!((1..=12).all(|n| rig.read(&format!("k{n}")).1[0].starts_with(b"a small object")));
    rig.drive.audit().unwrap();
}

/// A free segment keeps its old number if its rename fails for lack of space. Otherwise, the drive
/// would look for a file that does not exist, and be fenced. Every second rename fails in the test.
#[test]
fn a_segment_that_keeps_its_number_is_used_again() {
    let disk = SimDisk::new(1 << 30);
    let options = DriveOptions { segment_bytes: 256 << 10, ..options() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    let mut renamed = 0;
    for n in 1..=3_000 {
        put(&mut rig, n);
        if n % 50 == 0 {
            rig.drive.begin_checkpoint();
            rig.drive.flush();
        }
        for job in rig.drive.tick() {
            if job.name == "ready log segment" {
                renamed += 1;
                if renamed % 2 == 1 {
                    disk.plan(0, InjectedFault::Full);
                }
            }
            let outcome = job.run();
            rig.drive.job_done(outcome);
        }
        assert!(rig.drive.facts().state.serves(), "{}", rig.drive.facts().reason);
    }
    assert!(renamed > 4, "{renamed}");
    rig.reopen();
}

/// A full drive from an older release, which reused segments under their old numbers, still opens.
/// No segment is ready, there is no space for a new one, and the free ones are shorter than the
/// configured length.
#[test]
fn a_full_drive_of_before_opens() {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), options());
    (1..=20).for_each(|n| put(&mut rig, n));
    rig.drive.begin_checkpoint();
    run_jobs(&mut rig.drive);
    let (mut store, checkpoint) = ManifestStore::open(rig.disk.clone(), DRIVE).unwrap();
    for _ in 0..2 {
        let log = LogPosition { is_ordered: false, ..checkpoint.log };
        let sequence = store.next_sequence();
        store.store(&Checkpoint { log, sequence, ..checkpoint.clone() }).unwrap();
    }
    let free = disk.space().unwrap().free_bytes;
    disk.set_capacity((1 << 30) - free);
    rig.options.segment_bytes = 4 << 20;
    rig.reopen();
    put(&mut rig, 21);
    rig.reopen();
    for n in 1..=21 {
        assert!(rig.read(&format!("k{n}")).0.registers.contains_key(&VersionId::NULL), "k{n}");
    }
}

/// A drive in which two thirds of 100 inline shards have been overwritten.
fn sparse(options: DriveOptions) -> (SimDisk, Rig) {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    for n in 1..=100 {
        put_body(&mut rig, n, n);
    }
    (1..=100).filter(|n| n % 3 > 0).for_each(|n| put_body(&mut rig, n, 1_000 + n));
    (disk, rig)
}

fn put_body(rig: &mut Rig, name: u64, n: u64) {
    rig.put(&format!("k{name}"), n, &body(n, 9_000)).unwrap();
    rig.settle(&format!("k{name}"), n).unwrap();
}

fn check_bodies(rig: &mut Rig) {
    for n in 1..=100 {
        let last = if n % 3 > 0 { 1_000 + n } else { n };
        let (_, shards) = rig.read(&format!("k{n}"));
        assert!(shards.contains(&shard_of(last, &body(last, 9_000)).1), "k{n}");
    }
}

/// INV-VOL-4 for inline shards: a shard stays in its segment until its copy has been read back. The
/// test silently garbles the log writes of the first moves, and reads every shard after each
/// checkpoint and after a restart.
#[test]
fn a_moved_shard_that_does_not_read_back_is_moved_again() {
    let options = DriveOptions { segment_bytes: 256 << 10, segments_soft_max: 1, ..options() };
    let (disk, mut rig) = sparse(options);
    let mut moves = 0;
    for n in 1..=6 {
        put_body(&mut rig, 5_000, 20_000 + n);
        rig.drive.begin_checkpoint();
        rig.drive.flush();
        for _ in 0..40 {
            let log = rig.drive.urgent_job_for_log();
            for job in rig.drive.tick().into_iter().chain(log) {
                let is_move = ["read sparse segment", "move shards"].contains(&job.name);
                let outcome = job.run();
                moves += u32::from(is_move);
                disk.garble((is_move && moves < 3).then_some("log/"));
                rig.drive.job_done(outcome);
                rig.look_up();
                rig.drive.flush();
                disk.garble(None);
            }
        }
        check_bodies(&mut rig);
    }
    assert!(moves > 3, "{moves}");
    rig.drive.audit().unwrap();
    rig.reopen();
    check_bodies(&mut rig);
}

/// While moved shards wait for space in the log, compaction reads nothing more. Otherwise, they
/// would pile up in memory on a full drive. The test holds back new segments for 50 ticks.
#[test]
fn nothing_is_read_while_moves_wait_for_room() {
    let options = DriveOptions { segment_bytes: 256 << 10, segments_soft_max: 1, ..options() };
    let (_, mut rig) = sparse(options);
    let (mut held, mut seen) = (Vec::new(), 0);
    for tick in 0..200 {
        rig.clock.advance_micros(200_000);
        rig.drive.flush();
        rig.drive.begin_checkpoint();
        let log = rig.drive.urgent_job_for_log();
        let waits = rig.drive.waiting() > 0;
        seen += u32::from(waits);
        for job in rig.drive.tick().into_iter().chain(log) {
            if job.name.ends_with("log segment") && seen < 50 {
                held.push(job);
                continue;
            }
            assert!(!waits || job.name != "read sparse segment", "in tick {tick}");
            let outcome = job.run();
            rig.drive.job_done(outcome);
            rig.drive.take_load_jobs().into_iter().for_each(|job| rig.drive.on_loaded(job.run()));
        }
        if seen >= 50 {
            held.drain(..).for_each(|job| rig.drive.job_done(job.run()));
        }
    }
    assert!(seen >= 50, "moves waited for {seen} ticks");
    run_jobs(&mut rig.drive);
    assert_eq!(rig.drive.waiting(), 0);
    check_bodies(&mut rig);
    rig.drive.audit().unwrap();
}
