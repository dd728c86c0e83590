//! The usage of a bucket as a drive counts it (INV-USAGE-1).

use std::sync::Arc;

use holdfast_drive::{device::sim::SimDisk, drive::run_jobs};
use holdfast_drive_api::{DriveReply, DriveRequest, Scope};
use holdfast_types::{
    BucketEpoch, BucketPhase, BucketStamp, BucketUsage, EntryKind, seam::SeededRandom,
};

use crate::{rig::*, versions::Subject};

const PUT: (EntryKind, u64) = (EntryKind::Put, 10);
const TOMBSTONE: (EntryKind, u64) = (EntryKind::Tombstone, 0);

/// The usage that the drive reports, or `None` while it is counting.
fn reported(subject: &mut Subject) -> Option<BucketUsage> {
    match subject.rig.call(DriveRequest::Usage(vec![BUCKET.id])) {
        Ok(DriveReply::Usage(usage)) => usage.map(|usage| usage[0]),
        other => panic!("{other:?}"),
    }
}

/// Bytes, versions, delete markers and objects, from all registers of the model.
fn expected(subject: &Subject) -> [u64; 4] {
    let mut sum = [0; 4];
    for state in subject.keys.values() {
        let heads = state.registers.iter().map(|(version, register)| {
            let entry = &register.entries[0].entry;
            (version.rank(entry.order), entry.kind, entry.geometry.size)
        });
        let live: Vec<_> = heads.filter(|(_, kind, _)| *kind != EntryKind::Tombstone).collect();
        for (_, kind, size) in &live {
            sum[0] += size;
            sum[if *kind == EntryKind::Put { 1 } else { 2 }] += 1;
        }
        sum[3] += u64::from(live.iter().min().is_some_and(|(_, kind, _)| *kind == EntryKind::Put));
    }
    sum
}

fn totals(usage: Option<BucketUsage>) -> Option<[u64; 4]> {
    usage.map(|usage| [usage.bytes, usage.versions, usage.delete_markers, usage.objects])
}

/// The usage matches a model after every random change, crash and replay, without a new count.
#[test]
fn usage_is_exact_at_once_after_changes_and_crashes() {
    for seed in 0..8 {
        let random = SeededRandom::new(seed);
        let mut subject = Subject::new();
        for step in 0..600 {
            subject.step(&random);
            assert_eq!(totals(reported(&mut subject)), Some(expected(&subject)), "{seed} {step}");
        }
    }
}

/// A drive whose manifest has no counts, as those of the first release, counts its objects while
/// they change. The test's keys span several pages, and change after each page of the scan.
#[test]
fn usage_is_counted_beside_changes_when_the_manifest_has_none() {
    let random = SeededRandom::new(1);
    let disk = SimDisk::new(1 << 30);
    let mut subject = Subject::on(disk.clone(), Rig::new(Arc::new(disk)));
    for count in 0..4_000 {
        subject.write(["a", "b", "e"][count % 3], None, PUT, true);
        if count % 200 == 0 {
            run_jobs(&mut subject.rig.drive);
        }
    }
    for _ in 0..3 {
        subject.checkpoint();
        subject.rig.reopen_with(|manifest| (manifest.usage, manifest.footprints) = (None, None));
        assert_eq!(reported(&mut subject), None);
        let mut jobs = subject.rig.drive.tick();
        let mut pages = 0;
        while let Some(page) = subject.rig.drive.take_load_jobs().pop() {
            let outcome = page.run();
            (0..40).for_each(|_| subject.change(&random));
            subject.rig.drive.on_loaded(outcome);
            pages += 1;
        }
        jobs.drain(..).for_each(|job| subject.rig.drive.job_done(job.run()));
        assert!(pages >= 4, "{pages}");
        assert_eq!(totals(reported(&mut subject)), Some(expected(&subject)));
    }
}

/// Deleting thousands of versions from the newest down needs no new count, and a deleted bucket has
/// no usage.
#[test]
fn usage_follows_a_long_run_of_deleted_versions() {
    let mut subject = Subject::new();
    let marker = subject.write("k", None, (EntryKind::DeleteMarker, 0), true);
    let versions: Vec<_> = (0..1_500).map(|_| subject.write("k", None, PUT, true)).collect();
    for version in versions.into_iter().rev() {
        subject.write("k", Some(version), TOMBSTONE, true);
    }
    assert_eq!(totals(reported(&mut subject)), Some([0, 0, 1, 0]));
    subject.write("k", Some(marker), TOMBSTONE, true);
    for _ in 0..3 {
        let version = subject.write("k", None, PUT, true);
        assert_eq!(totals(reported(&mut subject)), Some([10, 1, 0, 1]));
        subject.write("k", Some(version), TOMBSTONE, true);
        assert_eq!(totals(reported(&mut subject)), Some([0; 4]));
    }
    subject.write("k", None, PUT, true);
    let bucket = BucketStamp { epoch: BucketEpoch(2), phase: BucketPhase::Deleted, ..BUCKET };
    subject.rig.call(DriveRequest::InstallBucket(Scope { bucket, ..scope() })).unwrap();
    run_jobs(&mut subject.rig.drive);
    assert_eq!(reported(&mut subject), Some(BucketUsage::default()));
}
