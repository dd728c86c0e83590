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

fn first_level() -> (SimDisk, SharedLevel, Rig) {
    let disk = SimDisk::new(1 << 30);
    let level = SharedLevel::default();
    let rig = Rig::with(Arc::new(disk.clone()), DriveOptions { level: level.clone(), ..options() });
    (disk, level, rig)
}

#[test]
fn an_open_drive_reports_a_raised_level_only_once_it_is_durable() {
    let (disk, level, mut rig) = first_level();
    run_jobs(&mut rig.drive);
    assert_eq!(marks(&disk), [1, 1]);
    level.raise(ClusterLevel::VERSIONS);
    let jobs = rig.drive.tick();
    assert_eq!(rig.drive.metrics().level, ClusterLevel::FIRST);
    for job in jobs {
        rig.drive.job_done(job.run());
    }
    assert_eq!(rig.drive.metrics().level, ClusterLevel::VERSIONS);
    disk.crash(&SeededRandom::new(1));
    assert_eq!(marks(&disk), [2, 2]);
}

#[test]
fn a_drive_is_marked_when_it_opens_and_keeps_the_mark() {
    let (disk, level, mut rig) = first_level();
    level.raise(ClusterLevel::VERSIONS);
    rig.reopen();
    assert_eq!(marks(&disk), [2, 2]);
    rig.options.level = SharedLevel::default();
    rig.reopen();
    assert_eq!((marks(&disk), rig.drive.metrics().level), ([2, 2], ClusterLevel::VERSIONS));
}
