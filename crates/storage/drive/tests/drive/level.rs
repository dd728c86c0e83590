//! The cluster level in a drive's identity file (INV-LEVEL-1).

use std::sync::Arc;

use holdfast_drive::{
    DriveOptions,
    device::{read_file, sim::SimDisk},
    drive::run_jobs,
};
use holdfast_types::{ClusterLevel, SharedLevel, seam::SeededRandom};

use crate::rig::*;

/// The version bytes of the identity file and its copy, which an older build looks at.
fn marks(disk: &SimDisk) -> [u8; 2] {
    ["identity", "manifest/identity"].map(|path| {
        let bytes = read_file(disk, path, 66).unwrap();
        bytes[7]
    })
}

#[test]
fn an_open_drive_reports_a_raised_level_only_once_it_is_durable() {
    let disk = SimDisk::new(1 << 30);
    let level = SharedLevel::new(ClusterLevel::FLOOR);
    let options = DriveOptions { level: level.clone(), ..options() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    run_jobs(&mut rig.drive);
    assert_eq!(marks(&disk), [ClusterLevel::FLOOR.0; 2]);
    let next = ClusterLevel(ClusterLevel::FLOOR.0 + 1);
    level.raise(next);
    let jobs = rig.drive.tick();
    assert_eq!(rig.drive.metrics().level, ClusterLevel::FLOOR);
    for job in jobs {
        rig.drive.job_done(job.run());
    }
    assert_eq!(rig.drive.metrics().level, next);
    disk.crash(&SeededRandom::new(1));
    assert_eq!(marks(&disk), [next.0; 2]);
}

#[test]
fn a_drive_of_any_earlier_level_is_raised_to_the_floor_when_it_opens() {
    let (disk, mut rig) = Rig::sim();
    rig.options.level = SharedLevel::default();
    for level in (1..=ClusterLevel::NEWEST.0).map(ClusterLevel) {
        identity().store(&disk, level).unwrap();
        rig.reopen();
        let expected = level.max(ClusterLevel::FLOOR);
        assert_eq!((marks(&disk), rig.drive.metrics().level), ([expected.0; 2], expected));
    }
}
