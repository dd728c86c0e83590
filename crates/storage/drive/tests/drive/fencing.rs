//! Which failures on the path of an upload fence the drive (INV-DRIVE-FENCE).

use holdfast_drive::device::sim::InjectedFault;
use holdfast_types::{DriveState, ErrorClass};

use crate::{
    rig::*,
    space::{body, put_large},
};

const LEN: usize = 300_000;

/// The positions of the two syncs among the calls that create a volume.
const FILE_SYNC: u64 = 3;
const DIRECTORY_SYNC: u64 = 5;

/// If an upload creates a volume and a sync fails, the drive is fenced. A second upload, which is
/// already open, must not retry that sync.
#[test]
fn a_failed_sync_of_a_new_volume_fences_the_drive_and_is_not_retried() {
    for (call, name, mishap) in [
        (FILE_SYNC, "fdatasync", InjectedFault::Fail),
        (DIRECTORY_SYNC, "sync directory", InjectedFault::Fail),
        (DIRECTORY_SYNC, "sync directory", InjectedFault::Full),
    ] {
        let (disk, mut rig) = Rig::sim();
        let (geometry, shard) = shard_of(2, &body(2, LEN));
        let mut second = rig.drive.upload_port().begin(&target(2, geometry)).unwrap();
        disk.plan(call, mishap);
        let error = put_large(&mut rig, 1, LEN).unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
        assert_eq!(rig.drive.facts().state, DriveState::Faulty, "{error}");
        let calls = disk.calls();
        assert!(second.write(&shard).is_err(), "{error}");
        assert_eq!(disk.calls(), calls, "{error}");
    }
}

/// A lack of space or of descriptors for a new volume fails only the upload.
#[test]
fn a_volume_that_lacks_space_or_a_descriptor_fences_nothing() {
    for (call, mishap, class) in [
        (1, InjectedFault::Exhausted, ErrorClass::Unavailable),
        (2, InjectedFault::Full, ErrorClass::Full),
        (FILE_SYNC, InjectedFault::Full, ErrorClass::Full),
    ] {
        let (disk, mut rig) = Rig::sim();
        disk.plan(call, mishap);
        // After a lack of space, the upload makes a second attempt by itself.
        if let Err(error) = put_large(&mut rig, 1, LEN) {
            assert_eq!(error.class(), class, "{error}");
        }
        assert_eq!(rig.drive.facts().state, DriveState::Healthy, "{mishap:?} at {call}");
        put_large(&mut rig, 2, LEN).unwrap();
    }
}

/// A failed write of an upload's bytes fails only that upload, and frees its blocks.
#[test]
fn a_failed_write_of_an_upload_fences_nothing() {
    let (disk, mut rig) = Rig::sim();
    put_large(&mut rig, 1, LEN).unwrap();
    disk.plan(0, InjectedFault::Fail);
    let error = put_large(&mut rig, 2, LEN).unwrap_err();
    assert!(error.to_string().contains("write volumes/"), "{error}");
    assert_eq!(rig.drive.facts().state, DriveState::Healthy);
    put_large(&mut rig, 3, LEN).unwrap();
    for n in [1, 3] {
        let (geometry, shard) = shard_of(n, &body(n, LEN));
        assert!(rig.read_shard(n, geometry).unwrap() == shard, "{n}");
    }
    rig.drive.audit_blocks().unwrap();
}
