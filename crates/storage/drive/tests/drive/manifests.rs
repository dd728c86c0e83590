//! Manifests that are partly or completely unreadable (INV-MANIFEST-1, INV-MANIFEST-2).

use std::sync::Arc;

use holdfast_drive::{
    Drive, DriveFault, DriveOptions,
    device::{BLOCK, Disk, sim::SimDisk},
    drive::run_jobs,
    lsm::manifest::ManifestStore,
};

use crate::{
    rig::*,
    space::{body, delete, fresh, put_large, small_volumes},
};

const LEN: usize = 90_000;

/// Makes every sector of a file unreadable.
fn spoil(disk: &SimDisk, path: &str) {
    let len = disk.len_of(path).expect("it is there");
    (0..len).step_by(BLOCK).for_each(|at| disk.make_sector_unreadable(path, at));
}

/// A drive with shards in volumes, and so many segments that their table is stored in pages. Some
/// shards of both kinds are deleted, and some of those deletes are only in the log.
fn long_log() -> (SimDisk, Rig) {
    let disk = SimDisk::new(1 << 30);
    let options = DriveOptions { segment_bytes: 16 << 10, ..small_volumes() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    (1..=45).for_each(|n| drop(put_large(&mut rig, n, LEN).unwrap()));
    for n in 1_001..=2_300 {
        rig.put(&format!("k{n}"), n, &body(n, 9_000)).unwrap();
        if n % 4 == 0 {
            run_jobs(&mut rig.drive);
        }
    }
    (1..=10).for_each(|n| drop(delete(&mut rig, n).unwrap()));
    rig.drive.begin_checkpoint();
    run_jobs(&mut rig.drive);
    (11..=20).chain(1_001..=1_050).for_each(|n| drop(delete(&mut rig, n).unwrap()));
    (disk, rig)
}

fn check(rig: &mut Rig) {
    rig.drive.audit().unwrap();
    rig.drive.audit_blocks().unwrap();
    for n in 21..=45 {
        let (geometry, shard) = shard_of(n, &body(n, LEN));
        assert_eq!(rig.read_shard(n, geometry).unwrap(), shard, "{n}");
    }
    for n in 1_051..=2_300 {
        let (geometry, shard) = shard_of(n, &body(n, 9_000));
        assert_eq!(rig.read_shard(n, geometry).unwrap(), shard, "{n}");
    }
}

/// Bad sectors in the pages that both manifests reference do not make the drive amnesic. Their
/// contents are rebuilt from the locations, and stored with the next manifests. The test damages
/// the pages of the block maps, those of the segment table, and both.
#[test]
fn pages_shared_by_both_manifests_may_be_corrupt() {
    let (disk, rig) = long_log();
    let (options, clock) = (rig.options.clone(), rig.clock.clone());
    drop(rig);
    for spoilt in
        [&["manifest/pages"][..], &["manifest/segments"], &["manifest/pages", "manifest/segments"]]
    {
        let disk = disk.fork();
        spoilt.iter().for_each(|path| spoil(&disk, path));
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let drive = Drive::open(shared.clone(), options.clone(), Arc::new(clock.clone())).unwrap();
        let (options, clock) = (options.clone(), clock.clone());
        let mut rig = Rig { disk: shared.clone(), clock, options, drive };
        check(&mut rig);
        run_jobs(&mut rig.drive);
        let (store, _) = ManifestStore::open(shared, DRIVE).unwrap();
        assert!(!store.lacks_blocks() && !store.lacks_segments(), "{store:?}");
        for _ in 0..20 {
            let n = fresh(&rig);
            put_large(&mut rig, n, LEN).unwrap();
        }
        check(&mut rig);
        rig.reopen();
        check(&mut rig);
    }
}

/// If neither manifest is readable, the drive does not open, and leaves its files for an operator.
#[test]
fn a_drive_without_a_readable_manifest_is_left_as_it_is() {
    let (disk, mut rig) = Rig::sim();
    rig.put("a", 1, b"body").unwrap();
    rig.drive.begin_checkpoint();
    run_jobs(&mut rig.drive);
    let files = disk.files();
    let manifests = files.iter().filter(|path| path.ends_with(".manifest"));
    assert_eq!(manifests.map(|path| disk.make_sector_unreadable(path, 0)).count(), 2);
    let opened = Drive::open(rig.disk.clone(), rig.options.clone(), Arc::new(rig.clock.clone()));
    let fault = opened.map(|_| ()).unwrap_err();
    assert!(matches!(fault, DriveFault::Unread { .. }), "{fault}");
    assert_eq!(disk.files(), files);
}
