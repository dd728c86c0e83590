//! Merges and checkpoints: writes never wait for a merge, and a failure of either loses nothing.

use std::sync::Arc;

use holdfast_drive::{
    BackgroundJob, DriveOptions, JobOutcome, device::sim::SimDisk, drive::run_jobs,
    lsm::runs::RunSizes,
};
use holdfast_types::DriveState;

use super::rig::*;

/// A drive with a small memtable, runs of many blocks, and merges of many steps.
fn tiny() -> (SimDisk, Rig) {
    let disk = SimDisk::new(1 << 30);
    let runs = RunSizes {
        block_bytes: 256,
        io_bytes: 1 << 10,
        step_bytes: 64 << 10,
        fan_in: 4,
        has_spares: false,
    };
    let options = DriveOptions { memtable_bytes_max: 32 << 10, runs, ..options() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    run_jobs(&mut rig.drive);
    (disk, rig)
}

fn run(rig: &mut Rig, job: BackgroundJob) {
    let outcome: JobOutcome = job.run();
    rig.drive.job_done(outcome);
}

fn runs_of(disk: &SimDisk) -> usize {
    disk.files().iter().filter(|path| path.ends_with(".run")).count()
}

fn put(rig: &mut Rig, n: u64) {
    let name = format!("k{n}");
    rig.put(&name, n, b"body").unwrap_or_else(|error| panic!("write {n} is refused: {error}"));
    rig.settle(&name, n).unwrap();
}

fn check_all(rig: &mut Rig, count: u64) {
    for n in 1..=count {
        let (view, bodies) = rig.read(&format!("k{n}"));
        assert_eq!((view.registers.len(), bodies.len()), (1, 1), "{n}");
    }
}

/// Writes, checkpoints and small merges continue however long a large merge takes. One merge hangs
/// after ten steps, while many times the memtable's size is written.
#[test]
fn writes_go_on_beside_a_merge_that_hangs() {
    let (disk, mut rig) = tiny();
    let mut hung: Option<BackgroundJob> = None;
    let (mut merges, mut steps, mut most) = (0, 0, 0);
    for n in 1..=6_000 {
        put(&mut rig, n);
        if n % 10 > 0 {
            continue;
        }
        for job in rig.drive.tick() {
            let is_merge = job.name == "merge runs";
            merges += usize::from(is_merge);
            // The steps since a merge last finished. A small merge takes only a few.
            steps = if job.name == "name merged run" { 0 } else { steps + usize::from(is_merge) };
            if steps > 10 && is_merge && hung.is_none() {
                hung = Some(job);
            } else {
                run(&mut rig, job);
            }
        }
        rig.drive.flush();
        most = most.max(runs_of(&disk));
    }
    let hung = hung.expect("there are large merges");
    assert!(merges > 100, "others go on: {merges}");
    assert!(most < 40, "look-ups pass {most} runs");
    run(&mut rig, hung);
    run_jobs(&mut rig.drive);
    check_all(&mut rig, 6_000);
    let before = runs_of(&disk);
    rig.reopen();
    check_all(&mut rig, 6_000);
    assert!(runs_of(&disk) <= before && before < 16, "{before}");
}

/// A merge whose output fails its read-back loses nothing. The drive keeps the inputs, reports the
/// failure, backs off and merges them later. The test garbles all runs for an hour.
#[test]
fn a_merge_that_fails_is_tried_again_later() {
    let (disk, mut rig) = tiny();
    let mut n = 0;
    let mut fill = |rig: &mut Rig, runs: usize| {
        while runs_of(&disk) < runs {
            n += 1;
            put(rig, n);
            let jobs = rig.drive.tick();
            jobs.into_iter().filter(|job| job.name != "merge runs").for_each(|job| run(rig, job));
            rig.drive.flush();
        }
        n
    };
    // The fourth run makes a merge due. Its first step is dropped, and the drive is reopened.
    let written = fill(&mut rig, 4);
    rig.reopen();
    disk.garble(Some("runs/"));
    let mut tries = 0;
    for _ in 0..60 {
        for _ in 0..100 {
            for job in rig.drive.tick() {
                tries += u32::from(job.name == "merge runs");
                run(&mut rig, job);
            }
        }
        rig.clock.advance_micros(60_000_000);
    }
    assert_eq!(runs_of(&disk), 4, "nothing went, and nothing is left of what failed");
    let facts = rig.drive.facts();
    assert!(facts.reason.contains("a merge of its runs failed"), "{}", facts.reason);
    assert_eq!(facts.state, DriveState::Healthy);
    assert!((2..200).contains(&tries), "{tries} steps in an hour");
    check_all(&mut rig, written);
    disk.garble(None);
    rig.clock.advance_micros(3_600_000_000);
    run_jobs(&mut rig.drive);
    assert!(runs_of(&disk) < 4 && rig.drive.facts().reason.is_empty());
    check_all(&mut rig, written);
    rig.reopen();
    check_all(&mut rig, written);
}

/// If a checkpoint's run fails its read-back, the memtable and the log are kept, also across a
/// restart, until a checkpoint succeeds.
#[test]
fn a_checkpoint_that_fails_is_tried_again() {
    let (disk, mut rig) = tiny();
    (1..=50).for_each(|n| put(&mut rig, n));
    disk.garble(Some("runs/"));
    rig.drive.flush();
    rig.drive.begin_checkpoint();
    for _ in 0..20 {
        run_jobs(&mut rig.drive);
        rig.clock.advance_micros(1_000_000);
    }
    assert_eq!(runs_of(&disk), 0);
    assert!(rig.drive.facts().reason.contains("writing a checkpoint failed"));
    check_all(&mut rig, 50);
    rig.reopen();
    check_all(&mut rig, 50);
    disk.garble(None);
    rig.drive.begin_checkpoint();
    run_jobs(&mut rig.drive);
    assert_eq!(runs_of(&disk), 1);
    assert!(rig.drive.facts().reason.is_empty());
    rig.reopen();
    check_all(&mut rig, 50);
}

/// INV-MANIFEST-3: an older manifest and its files stay until a newer one has been read back. The
/// test garbles the manifests of ten checkpoints, and then reopens the drive.
#[test]
fn a_manifest_that_does_not_read_back_is_not_used() {
    let (disk, mut rig) = tiny();
    let manifests = || -> Vec<String> {
        disk.files().into_iter().filter(|path| path.ends_with(".manifest")).collect()
    };
    let before = manifests();
    disk.garble(Some("manifest/new.tmp"));
    for round in 0..10 {
        (round * 10 + 1..=round * 10 + 10).for_each(|n| put(&mut rig, n));
        rig.drive.flush();
        rig.drive.begin_checkpoint();
        run_jobs(&mut rig.drive);
        rig.clock.advance_micros(3_600_000_000);
    }
    assert_eq!(manifests(), before);
    assert!(rig.drive.facts().reason.contains("writing a checkpoint failed"));
    check_all(&mut rig, 100);
    rig.reopen();
    check_all(&mut rig, 100);
    disk.garble(None);
    rig.drive.begin_checkpoint();
    run_jobs(&mut rig.drive);
    assert!(manifests() != before && rig.drive.facts().reason.is_empty());
    rig.reopen();
    check_all(&mut rig, 100);
}

/// A device that is too full to remove a merged run does no harm. The manifest is already stored by
/// then, so the checkpoint must not be retried, which would list its run twice.
#[test]
fn a_full_device_lets_no_run_go() {
    let (disk, mut rig) = tiny();
    for n in 1..=2_000 {
        put(&mut rig, n);
        disk.keep((n % 200 < 150).then_some("runs/"));
        for job in rig.drive.tick() {
            run(&mut rig, job);
        }
        rig.drive.flush();
        assert!(rig.drive.facts().state.serves(), "{n}: {}", rig.drive.facts().reason);
    }
    run_jobs(&mut rig.drive);
    check_all(&mut rig, 2_000);
    disk.keep(None);
    rig.reopen();
    check_all(&mut rig, 2_000);
    assert!(runs_of(&disk) < 16, "what stayed is swept: {}", runs_of(&disk));
}
