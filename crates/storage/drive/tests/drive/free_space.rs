//! The space of deleted objects serves objects of any other size (INV-VOL-5).

use std::sync::Arc;

use holdfast_drive::{
    DriveOptions,
    device::sim::{InjectedFault, SimDisk},
    drive::run_jobs,
    volume::VolumeSizes,
};
use holdfast_drive_api::{Accept, DriveRequest, Install, ShardSource};
use holdfast_register::HolderMask;
use holdfast_types::{DriveState, ErrorClass, seam::SeededRandom};

use crate::{
    rig::*,
    space::{delete, fresh, tend},
};

const MIB: u64 = 1 << 20;
const SMALL: usize = 40_000;
const MEDIUM: usize = 90_000;
const LARGE: usize = 2_000_000;

/// An object's number and length.
type Object = (u64, usize);

/// Volumes are never emptied, so only holes can return their space.
fn without_moves() -> DriveOptions {
    let volumes = VolumeSizes { first: 4 * MIB, max: 8 * MIB, reserve: 8 * MIB };
    DriveOptions { volumes, move_bytes_per_second: 0, ..options() }
}

fn drive(capacity: u64, options: DriveOptions) -> (SimDisk, Rig) {
    let disk = SimDisk::new(capacity);
    let rig = Rig::with(Arc::new(disk.clone()), options);
    (disk, rig)
}

fn body((n, len): Object) -> Vec<u8> {
    vec![(n / 1000 % 255) as u8 + 1; len]
}

fn put(rig: &mut Rig, len: usize) -> Result<Object, ErrorClass> {
    let n = fresh(rig);
    let name = format!("k{n}");
    let stored = if len <= SMALL {
        rig.put(&name, n, &body((n, len)))
    } else {
        let (geometry, shard) = shard_of(n, &body((n, len)));
        let upload = rig.drive.upload_port().begin(&target(n, geometry));
        let handle =
            upload.and_then(|mut upload| upload.write(&shard).and_then(|()| upload.finish()));
        handle.and_then(|handle| {
            let request = accept(&name, entry(n, geometry), ShardSource::Upload(handle));
            rig.call(DriveRequest::Accept(Box::new(request)))
        })
    };
    stored.map_err(|error| error.class())?;
    rig.settle(&name, n).unwrap();
    rig.clock.advance_micros(100_000);
    run_jobs(&mut rig.drive);
    Ok((n, len))
}

/// Puts objects up to the first refusal.
fn fill(rig: &mut Rig, len: usize) -> Vec<Object> {
    std::iter::from_fn(|| put(rig, len).ok()).collect()
}

/// Deletes every `step`th object, and returns the others.
fn thin_out(rig: &mut Rig, objects: &[Object], step: usize) -> Vec<Object> {
    let mut kept = Vec::new();
    for (at, object) in objects.iter().enumerate() {
        if at % step == 0 {
            delete(rig, object.0).unwrap();
        } else {
            kept.push(*object);
        }
    }
    rig.drive.flush();
    tend(rig);
    kept
}

/// Checks that at least `least` bytes are reported free, and that objects of `len` bytes can use
/// 85 % of those without a refusal. The rest allows for records and the last object.
fn use_free_space(rig: &mut Rig, len: usize, least: u64) -> Vec<Object> {
    let free = rig.drive.facts().free_bytes;
    let stored = fill(rig, len);
    let bytes = (stored.len() * len) as u64;
    assert!(free >= least, "{free} bytes are free, not {least}");
    assert!(bytes >= free / 100 * 85, "{bytes} of {free} free bytes were used");
    stored
}

fn check(disk: &SimDisk, rig: &mut Rig, objects: &[Object]) {
    for object in objects {
        let (geometry, shard) = shard_of(object.0, &body(*object));
        assert!(rig.read_shard(object.0, geometry).unwrap() == shard, "{object:?}");
    }
    rig.drive.audit().unwrap();
    rig.drive.audit_blocks().unwrap();
    assert_eq!(disk.written_holes(), 0, "a hole is allocated before it is written");
    assert_eq!(disk.refusals(), 0, "the device itself is never full");
}

/// The space of deleted large objects serves small ones and then large ones again, across a power
/// cut. A half-empty drive must accept writes even if none of its volumes can be emptied.
#[test]
fn space_of_large_objects_serves_small_ones_and_returns() {
    let (disk, mut rig) = drive(64 * MIB, without_moves());
    let large = fill(&mut rig, LARGE);
    let kept = thin_out(&mut rig, &large, 2);
    let mut small: Vec<Object> = (0..100).map(|_| put(&mut rig, SMALL).unwrap()).collect();
    assert!(disk.hole_bytes() > 0);
    tend(&mut rig);
    let free = rig.drive.facts().free_bytes;
    disk.crash(&SeededRandom::new(1));
    rig.reopen();
    tend(&mut rig);
    // Opening begins a new segment.
    small.extend(use_free_space(&mut rig, SMALL, free.max(22 * MIB) - 2 * MIB));
    check(&disk, &mut rig, &kept);
    thin_out(&mut rig, &small, 1);
    let again = use_free_space(&mut rig, LARGE, 16 * MIB);
    check(&disk, &mut rig, &[kept, again].concat());
}

/// Gaps below 256 KiB count as free space, so large shards must be able to use them.
#[test]
fn short_gaps_serve_large_objects() {
    let (disk, mut rig) = drive(64 * MIB, without_moves());
    let medium = fill(&mut rig, MEDIUM);
    let kept = thin_out(&mut rig, &medium, 2);
    let large = use_free_space(&mut rig, LARGE, 20 * MIB);
    check(&disk, &mut rig, &[kept, large].concat());
}

/// Segments that are over 75 % live are compacted as soon as large objects are refused. Otherwise,
/// a drive could refuse large objects with a fifth of its space unused.
#[test]
fn space_of_small_objects_serves_large_ones() {
    let (disk, mut rig) =
        drive(96 * MIB, DriveOptions { segment_bytes: 2 * MIB, ..without_moves() });
    let small: Vec<Object> = (0..1_750).map(|_| put(&mut rig, SMALL).unwrap()).collect();
    fill(&mut rig, LARGE);
    let kept = thin_out(&mut rig, &small, 6);
    let mut stored = 0;
    for _ in 0..6 {
        stored += fill(&mut rig, LARGE).len();
        tend(&mut rig);
    }
    assert!(stored >= 4, "{stored} large objects fit into the 11 MB of the deleted ones");
    check(&disk, &mut rig, &kept);
}

/// A restored shard that the drive already has, or whose object was overwritten, frees its blocks
/// at once. Keeping them for ten minutes once filled up a new drive during its rebuild.
#[test]
fn a_restored_shard_that_is_not_needed_frees_its_blocks() {
    let (disk, mut rig) = drive(64 * MIB, without_moves());
    let overwritten = (fresh(&rig), MEDIUM);
    let restored = put(&mut rig, MEDIUM).unwrap();
    let name = format!("k{}", restored.0);
    for object in [restored, overwritten] {
        let (geometry, shard) = shard_of(object.0, &body(object));
        let source = rig.upload(&name, object.0, &shard, geometry);
        let Accept { scope, key, version, entry, shard, source, .. } =
            accept(&name, entry(object.0, geometry), source);
        let holders = HolderMask::full(1);
        let install = Install { scope, key, version, entry, shard, source, holders, recheck: None };
        let installed = rig.call(DriveRequest::Install(Box::new(install)));
        assert_eq!(installed.is_ok(), object == restored);
        check(&disk, &mut rig, &[restored]);
    }
}

#[test]
fn a_drive_that_refused_an_upload_notices_free_space_without_another_one() {
    let (disk, mut rig) = drive(64 * MIB, without_moves());
    tend(&mut rig);
    disk.set_capacity(8 * MIB);
    assert_eq!(put(&mut rig, LARGE), Err(ErrorClass::Full));
    disk.set_capacity(64 * MIB);
    tend(&mut rig);
    assert_eq!(rig.drive.facts().reason, "");
}

/// Re-encoding sends a copy only if it fits, so it would never try again.
#[test]
fn a_refused_upload_does_not_hide_the_free_blocks_from_background_work() {
    let (_disk, mut rig) = drive(32 * MIB, without_moves());
    assert_eq!(put(&mut rig, 16 * LARGE), Err(ErrorClass::Full));
    let free = rig.drive.facts().device.volume_free_bytes.unwrap();
    assert!(free > 4 * LARGE as u64, "{free}");
    put(&mut rig, 4 * LARGE).unwrap();
}

/// A hole that cannot be allocated again fences nothing, and is filled later.
#[test]
fn a_hole_that_cannot_be_filled_does_no_harm() {
    let (disk, mut rig) = drive(64 * MIB, without_moves());
    let first = put(&mut rig, MEDIUM).unwrap();
    disk.set_capacity(10 * MIB);
    tend(&mut rig);
    assert!(disk.hole_bytes() > 0);
    disk.set_capacity(64 * MIB);
    let (geometry, shard) = shard_of(1, &body((1, LARGE)));
    rig.reopen();
    disk.plan(0, InjectedFault::Full);
    let mut upload = rig.drive.upload_port().begin(&target(1, geometry)).unwrap();
    if let Err(error) = upload.write(&shard) {
        assert_eq!(error.class(), ErrorClass::Full);
    }
    drop(upload);
    tend(&mut rig);
    let second = put(&mut rig, LARGE).unwrap();
    assert_eq!(rig.drive.facts().state, DriveState::Healthy);
    check(&disk, &mut rig, &[first, second]);
}

/// A shard above 64 MiB is moved too, so its volume can be removed. The file system has no holes,
/// and the power is cut between two steps of the first copy.
#[test]
fn without_holes_a_long_shard_is_moved_in_steps() {
    let volumes = VolumeSizes { first: 128 * MIB, max: 128 * MIB, reserve: 8 * MIB };
    let (disk, mut rig) = drive(272 * MIB, DriveOptions { volumes, ..options() });
    disk.refuse_holes();
    let long = put(&mut rig, 65 << 20).unwrap();
    let spare = put(&mut rig, 40 << 20).unwrap();
    thin_out(&mut rig, &[spare], 1);
    // The log needs space, so the drive tries to punch a hole.
    disk.set_capacity(266 * MIB);
    let mut has_begun = false;
    for _ in 0..20 {
        rig.clock.advance_micros(1_100_000);
        for job in rig.drive.tick() {
            has_begun |= job.name == "move shard";
            let outcome = job.run();
            rig.drive.job_done(outcome);
        }
        if has_begun {
            break;
        }
        rig.look_up();
    }
    assert!(has_begun && rig.drive.reclaimed().shards == 0);
    disk.crash(&SeededRandom::new(1));
    rig.reopen();
    tend(&mut rig);
    let reclaimed = rig.drive.reclaimed();
    assert_eq!((reclaimed.shards, reclaimed.volumes), (1, 1));
    put(&mut rig, SMALL).unwrap();
    check(&disk, &mut rig, &[long]);
}
