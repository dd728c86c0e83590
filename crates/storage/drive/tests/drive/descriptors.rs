//! A lack of file descriptors is not treated as a device fault or as corruption, and has no lasting
//! effect.

use std::sync::Arc;

use holdfast_drive::{device::sim::SimDisk, drive::run_jobs};
use holdfast_types::{DriveState, ErrorClass, Geometry};

use crate::{
    rig::*,
    space::{body, put_large, small_volumes},
};

const LEN: usize = 90_000;

/// A sync that cannot reopen its volume for lack of descriptors fails only its upload. The drive is
/// not fenced, and the volume can be synced later.
///
/// One upload's sync covers the other uploads' writes, so the volume's file is idle. A read of
/// another volume then has it closed while no descriptor is available.
#[test]
fn a_sync_that_finds_no_descriptor_fences_nothing() {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), small_volumes());
    (1..=30).for_each(|n| drop(put_large(&mut rig, n, LEN).unwrap()));
    run_jobs(&mut rig.drive);
    rig.reopen();
    run_jobs(&mut rig.drive);
    let port = rig.drive.upload_port();
    // Exactly one block, so it is written at once. It is too long for the gaps in the full volumes.
    let geometry = Geometry { block_bytes: 16_384, ..Geometry::new(1, 1, 16_384 - 16) };
    let begin = |n: u64| (n, port.begin(&target(n, geometry)).unwrap());
    let mut uploads: Vec<_> = (100..103).map(begin).collect();
    for (n, upload) in &mut uploads {
        upload.write(&shard_of(*n, &body(*n, 16_384 - 16)).1).unwrap();
    }
    let mut uploads = uploads.into_iter().rev().map(|(_, upload)| upload);
    uploads.next().unwrap().finish().unwrap();
    disk.set_open_files_max(Some(0));
    let (other, _) = shard_of(1, &body(1, LEN));
    assert_eq!(rig.read_shard(1, other).unwrap_err().class(), ErrorClass::Unavailable);
    let refused = uploads.next().unwrap().finish().unwrap_err();
    assert!(refused.to_string().contains("too many open files"), "{refused}");
    assert_eq!(rig.drive.facts().state, DriveState::Healthy, "{}", rig.drive.facts().reason);
    disk.set_open_files_max(None);
    uploads.next().unwrap().finish().unwrap();
}
