//! A full drive refuses clients' data and accepts what frees or repairs it (INV-SPACE-1).

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use holdfast_drive::{
    DriveOptions,
    device::{Disk, sim::SimDisk},
    drive::run_jobs,
    volume::VolumeSizes,
};
use holdfast_drive_api::{Accept, DriveRequest, Install, Scope, ShardSource, UploadTarget};
use holdfast_register::HolderMask;
use holdfast_types::{
    BucketStamp, Entry, EntryKind, ErrorClass, Geometry, OperationId, RegisterKey,
};

use crate::{
    rig::*,
    space::{body, delete, fresh, put_large, tend},
};

const CAPACITY: u64 = 1 << 30;
const RESERVE: u64 = 16 << 20;
const FULL: Result<(), ErrorClass> = Err(ErrorClass::Full);

fn drive_with_reserve() -> (SimDisk, Rig) {
    let disk = SimDisk::new(CAPACITY);
    let volumes = VolumeSizes { reserve: RESERVE, ..options().volumes };
    let mut rig = Rig::with(Arc::new(disk.clone()), DriveOptions { volumes, ..options() });
    tend(&mut rig);
    (disk, rig)
}

/// Shrinks the device until it has `bytes` free.
fn leave_free(disk: &SimDisk, rig: &mut Rig, bytes: u64) {
    let space = disk.space().unwrap();
    disk.set_capacity(space.capacity_bytes - space.free_bytes + bytes);
    tend(rig);
}

fn scope_of(key: &RegisterKey) -> Scope {
    if key.bucket == BUCKET.id {
        scope()
    } else {
        Scope { bucket: BucketStamp::REGISTRY, ..scope() }
    }
}

fn send(rig: &mut Rig, accept: Accept) -> Result<(), ErrorClass> {
    rig.call(DriveRequest::Accept(Box::new(accept))).map(drop).map_err(|error| error.class())
}

/// Writes an entry that has `bytes` of metadata and no data.
fn write_record(rig: &mut Rig, key: &RegisterKey, bytes: usize) -> Result<(), ErrorClass> {
    let mut entry = entry(fresh(rig), Geometry::EMPTY);
    entry.metadata = Bytes::from(vec![7; bytes]);
    let request = accept("", entry, ShardSource::NoData);
    send(rig, Accept { scope: scope_of(key), key: key.clone(), ..request })
}

/// As the reserve shrinks, each kind of write is refused at its own limit. A full store must still
/// be able to disable a user, delete a bucket and add a disk.
#[test]
fn each_kind_of_write_has_its_share_of_the_reserve() {
    let (disk, mut rig) = drive_with_reserve();
    let bucket = RegisterKey::bucket("old");
    let upload = RegisterKey::upload(BUCKET.id, b"k", OperationId(1));
    write_record(&mut rig, &bucket, 100).unwrap();
    write_record(&mut rig, &upload, 100).unwrap();
    for (sixteenths, repair, large_record) in
        [(6, Ok(()), Ok(())), (3, FULL, Ok(())), (1, FULL, FULL)]
    {
        leave_free(&disk, &mut rig, RESERVE / 16 * sixteenths);
        let name = format!("new{sixteenths}");
        let new_upload = RegisterKey::upload(BUCKET.id, name.as_bytes(), OperationId(1));
        assert_eq!(write_record(&mut rig, &key(&name), 100), FULL, "an empty object");
        assert_eq!(write_record(&mut rig, &new_upload, 100), FULL, "a new upload");
        for record in [&bucket, &upload, &RegisterKey::document(&name)] {
            assert_eq!(write_record(&mut rig, record, 100), Ok(()), "{record:?}");
        }
        let layout = RegisterKey::document("layout");
        assert_eq!(write_record(&mut rig, &layout, 70_000), large_record, "{sixteenths}");
        assert_eq!(write_record(&mut rig, &RegisterKey::bucket(&name), 100), repair, "{name}");

        let mut adopted = inline_put(&name, fresh(&rig), b"interrupted");
        adopted.entry = adopted.entry.adopted_under(ballot(fresh(&rig)));
        assert_eq!(send(&mut rig, adopted), repair, "adoption with {sixteenths}");
        let Accept { scope, key, version, entry, shard, source, .. } =
            inline_put(&name, fresh(&rig), b"healed");
        let holders = HolderMask::full(1);
        let install = Install { scope, key, version, entry, shard, source, holders, recheck: None };
        let installed = rig.call(DriveRequest::Install(Box::new(install)));
        assert_eq!(installed.map(drop).map_err(|error| error.class()), repair, "{sixteenths}");
    }
}

/// A listing may have to adopt a rejected PUT, and must not get 503 for that on a full drive.
#[test]
fn an_adoption_that_adds_no_shard_needs_no_free_space() {
    let (disk, mut rig) = drive_with_reserve();
    let held = inline_put("held", fresh(&rig), b"interrupted");
    send(&mut rig, held.clone()).unwrap();
    leave_free(&disk, &mut rig, RESERVE / 16);
    let missed = inline_put("missed", fresh(&rig), b"interrupted");
    assert_eq!(send(&mut rig, Accept { source: ShardSource::Missing, ..missed.clone() }), FULL);
    for (first, source, expected) in [
        (&held, ShardSource::Held, Ok(())),
        (&held, held.source.clone(), Ok(())),
        (&missed, ShardSource::Missing, Ok(())),
        (&missed, missed.source.clone(), FULL),
    ] {
        let entry = first.entry.adopted_under(ballot(fresh(&rig)));
        assert_eq!(send(&mut rig, Accept { entry, source, ..first.clone() }), expected);
    }
}

/// The users' document is stored even if it is too large for the log, and clients cannot use the
/// volume that it takes from the reserve.
#[test]
fn large_document_gets_a_volume_on_a_full_drive() {
    let (disk, mut rig) = drive_with_reserve();
    leave_free(&disk, &mut rig, RESERVE / 16 * 7);
    let key = RegisterKey::document("users");
    let n = fresh(&rig);
    let (geometry, shard) = shard_of(n, &body(n, 1_500_000));
    let scope = scope_of(&key);
    let target = UploadTarget { scope, key: key.clone(), ..target(n, geometry) };
    let mut upload = rig.drive.upload_port().begin(&target).unwrap();
    upload.write(&shard).unwrap();
    let source = ShardSource::Upload(upload.finish().unwrap());
    send(&mut rig, Accept { scope, key, ..accept("", entry(n, geometry), source) }).unwrap();
    let opened = rig.open_shard(n, geometry);
    rig.drive.flush();
    let reader = opened.lock().unwrap().take().unwrap().unwrap();
    assert_eq!(reader.read(0, reader.block_count()).unwrap(), shard);
    let n = fresh(&rig);
    assert_eq!(put_large(&mut rig, n, 70_000).unwrap_err().class(), ErrorClass::Full);
}

const OBJECT_BYTES: usize = 40_000;

/// Puts objects until the drive has refused them for a while; returns their numbers.
fn fill(rig: &mut Rig) -> Vec<u64> {
    let mut stored = Vec::new();
    let mut refused = 0;
    let bytes = body(0, OBJECT_BYTES);
    while refused < 10 {
        let n = fresh(rig);
        let name = format!("k{n}");
        if rig.put(&name, n, &bytes).is_ok() {
            rig.settle(&name, n).unwrap();
            stored.push(n);
            refused = 0;
        } else {
            refused += 1;
        }
        rig.clock.advance_micros(300_000);
        run_jobs(&mut rig.drive);
    }
    stored
}

/// Deleting every 14th small object of a full drive makes space for at least half as many new ones,
/// and then compaction stops. That needs compaction of segments over 90 % live, of a log with few
/// segments, and of its tail.
#[test]
fn deleting_a_small_share_of_a_full_drive_frees_space() {
    for segments_soft_max in [2, 100] {
        let disk = SimDisk::new(64 << 20);
        let options = DriveOptions {
            segment_bytes: 4 << 20,
            segments_soft_max,
            tail_segments_max: segments_soft_max,
            volumes: VolumeSizes { reserve: RESERVE, ..options().volumes },
            ..options()
        };
        let mut rig = Rig::with(Arc::new(disk.clone()), options);
        let stored = fill(&mut rig);
        let deleted = stored.iter().step_by(14).map(|n| delete(&mut rig, *n).unwrap()).count();
        let again = fill(&mut rig).len();
        assert!(deleted > 50 && 2 * again >= deleted, "{again} fit in place of {deleted}");
        tend(&mut rig);
        let written = rig.drive.facts().device.io.written_bytes;
        tend(&mut rig);
        assert_eq!(
            rig.drive.facts().device.io.written_bytes,
            written,
            "compaction comes to an end"
        );
        assert_eq!(disk.refusals(), 0, "the device itself is never full");
        let bytes = body(0, OBJECT_BYTES);
        for n in stored.into_iter().skip(1).step_by(14) {
            assert_eq!(rig.read(&format!("k{n}")).1, [shard_of(n, &bytes).1]);
        }
        rig.drive.audit().unwrap();
    }
}

/// Sends a delete and runs only the log. Returns whether it was answered.
fn delete_without_upkeep(rig: &mut Rig, n: u64) -> bool {
    let name = format!("k{n}");
    let operation = fresh(rig);
    let tombstone = Entry { kind: EntryKind::Tombstone, ..entry(operation, Geometry::EMPTY) };
    let request = DriveRequest::Accept(Box::new(accept(&name, tombstone, ShardSource::NoData)));
    let answer = Arc::new(Mutex::new(None));
    let slot = answer.clone();
    rig.drive.handle(request, Box::new(move |result| *slot.lock().unwrap() = Some(result)));
    for job in rig.drive.take_load_jobs() {
        let outcome = job.run();
        rig.drive.on_loaded(outcome);
    }
    rig.drive.flush();
    let answer = answer.lock().unwrap().take();
    answer.map(|result| result.expect("a delete is not refused")).is_some()
}

/// Deletes must not use up the last log segments, or nothing could be moved or deleted any more. In
/// the test, the device has no space for another segment, and compaction is held in its first step
/// while deletes keep coming.
#[test]
fn deletes_leave_the_last_segments_to_compaction() {
    let disk = SimDisk::new(24 << 20);
    let volumes = VolumeSizes { reserve: RESERVE, ..options().volumes };
    let mut rig = Rig::with(Arc::new(disk.clone()), DriveOptions { volumes, ..options() });
    let stored = fill(&mut rig);
    leave_free(&disk, &mut rig, 512 << 10);
    stored.iter().step_by(2).take(30).for_each(|n| drop(delete(&mut rig, *n).unwrap()));
    let held = rig.drive.tick();
    assert!(held.iter().any(|job| job.name == "read sparse segment"));
    let answered = (1..1_000).take_while(|n| delete_without_upkeep(&mut rig, *n)).count();
    assert!(answered < 999 && rig.drive.waiting() == 1, "{answered} deletes were answered");
    for job in held {
        let outcome = job.run();
        rig.drive.job_done(outcome);
    }
    (0..10).for_each(|_| run_jobs(&mut rig.drive));
    assert_eq!(rig.drive.waiting(), 0, "the delete goes on once a segment is free");
    rig.drive.audit().unwrap();
}
