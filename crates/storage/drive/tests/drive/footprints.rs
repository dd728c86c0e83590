//! How a drive counts and finds the versions that have fewer data shards than their set uses.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive::{device::sim::SimDisk, drive::run_jobs};
use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingKind, Scope, ShardSource};
use holdfast_types::{BucketEpoch, BucketPhase, BucketStamp, Geometry};

use crate::rig::*;

fn write(rig: &mut Rig, name: &str, ballot: u64, data_shards: u8) {
    let entry = entry(ballot, Geometry::new(data_shards, 16, 100_000));
    rig.call(DriveRequest::Accept(Box::new(accept(name, entry, ShardSource::Missing)))).unwrap();
}

/// A drive with 2,500 objects in its runs, of which the first and the last five are narrow.
fn filled() -> Rig {
    let mut rig = Rig::new(Arc::new(SimDisk::new(1 << 30)));
    for at in 0..2_500 {
        write(&mut rig, &format!("{at:04}"), at + 1, if (5..2_495).contains(&at) { 12 } else { 8 });
        if at % 50 == 0 {
            run_jobs(&mut rig.drive);
        }
    }
    rig.drive.begin_checkpoint();
    run_jobs(&mut rig.drive);
    rig
}

fn counted(rig: &Rig) -> Option<(u64, u64)> {
    rig.drive.facts().device.footprint.map(|it| (it.narrow_versions, it.narrow_bytes))
}

/// The number of narrow versions that the drive lists, and of the pages that it takes.
fn listed(rig: &mut Rig, limit: u32) -> (usize, usize) {
    let mut pages = Vec::new();
    let mut after = Some(Bytes::new());
    while after.is_some() {
        let list = ListPending { kind: PendingKind::Narrow, age_micros: 0, after, limit };
        let reply = rig.call(DriveRequest::ListPending(list));
        let Ok(DriveReply::Pending(mut page)) = reply else { panic!("{reply:?}") };
        after = page.pop_if(|last| !last.cursor.is_empty()).map(|last| last.cursor);
        pages.push(page.len());
    }
    (pages.iter().sum(), pages.len())
}

#[test]
fn counts_survive_a_restart_and_one_scan_finds_the_versions() {
    let mut rig = filled();
    rig.reopen();
    assert_eq!(counted(&rig), Some((10, 1_000_000)));
    assert_eq!(listed(&mut rig, 3).0, 10);
    assert_eq!(listed(&mut rig, 100), (10, 1), "the second listing needs no scan");
    write(&mut rig, "0000", 3_000, 12);
    assert_eq!(counted(&rig), Some((9, 900_000)));
    assert_eq!(listed(&mut rig, 4), (9, 3));
    let bucket = BucketStamp { epoch: BucketEpoch(2), phase: BucketPhase::Deleted, ..BUCKET };
    rig.call(DriveRequest::InstallBucket(Scope { bucket, ..scope() })).unwrap();
    run_jobs(&mut rig.drive);
    assert_eq!((counted(&rig), listed(&mut rig, 4)), (Some((0, 0)), (0, 1)));
}

#[test]
fn a_manifest_without_footprints_is_counted_in_the_background_and_keeps_its_usage() {
    let mut rig = filled();
    rig.reopen_with(|manifest| manifest.footprints = None);
    assert_eq!(counted(&rig), None);
    let usage = rig.call(DriveRequest::Usage(vec![BUCKET.id]));
    assert!(matches!(usage, Ok(DriveReply::Usage(Some(_)))), "{usage:?}");
    write(&mut rig, "1000", 3_000, 9);
    run_jobs(&mut rig.drive);
    assert_eq!(counted(&rig), Some((11, 1_100_000)));
    assert_eq!(listed(&mut rig, 100), (11, 1));
    rig.drive.audit().unwrap();
}
