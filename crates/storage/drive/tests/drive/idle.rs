//! Corruption of the last records of an idle log is detected (docs/internals/drive.md).

use std::sync::Arc;

use holdfast_drive::{
    Drive, DriveFault, DriveOptions,
    device::{
        Access, Disk,
        sim::{InjectedFault, SimDisk},
    },
};
use holdfast_types::seam::{ManualClock, SeededRandom};

use crate::rig::*;

/// The size of a batch's header (docs/internals/format/log.md).
const HEADER_BYTES: u64 = 96;

/// The file, offset and number of each batch in the log.
fn batches(disk: &SimDisk) -> Vec<(String, u64, u64)> {
    let mut found = Vec::new();
    for path in disk.files().into_iter().filter(|path| path.starts_with("log/")) {
        let file = disk.open(&path, Access::Direct).unwrap();
        let mut block = [0; 48];
        for offset in (0..file.len().unwrap()).step_by(4096) {
            file.read_at(offset, &mut block).unwrap();
            if block.starts_with(b"HFBATCH") {
                let number = u64::from_be_bytes(block[32..40].try_into().unwrap());
                found.push((path.clone(), offset, number));
            }
        }
    }
    found.sort_by_key(|(.., number)| *number);
    found
}

/// Advances the clock by `micros`, runs a tick, and writes the batches that are due.
fn idle(rig: &mut Rig, micros: u64) {
    rig.clock.advance_micros(micros);
    drop(rig.drive.tick());
    while let Some(job) = rig.drive.take_batch() {
        let outcome = job.run();
        rig.drive.batch_done(outcome);
    }
}

/// An idle log gets exactly one empty batch. After that, corruption of the last acknowledged batch
/// makes the drive amnesic, instead of looking like the end of the log.
#[test]
fn corruption_of_the_last_records_is_lost_memory() {
    let (disk, mut rig) = Rig::sim();
    rig.put("a", 1, b"body").unwrap();
    let written = batches(&disk).len();
    idle(&mut rig, 500_000);
    assert_eq!(batches(&disk).len(), written, "it is not idle yet");
    idle(&mut rig, 600_000);
    assert_eq!(batches(&disk).len(), written + 1, "one batch without records");
    for _ in 0..5 {
        idle(&mut rig, 10_000_000);
    }
    let all = batches(&disk);
    assert_eq!(all.len(), written + 1, "one is enough");
    let open = |disk: &SimDisk| {
        let (options, clock) = (rig.options.clone(), Arc::new(rig.clock.clone()));
        Drive::open(Arc::new(disk.clone()), options, clock).map(|_| ())
    };
    let (path, offset, _) = &all[written - 1];
    // One offset in the header, and one in the records.
    for at in [20, HEADER_BYTES + 1] {
        let corrupt = disk.fork();
        corrupt.flip_bits(path, offset + at, 1);
        assert!(matches!(open(&corrupt), Err(DriveFault::Amnesic { .. })), "byte {at}");
    }
    let (path, offset, _) = &all[written];
    let corrupt = disk.fork();
    corrupt.flip_bits(path, offset + 20, 1);
    assert_eq!(open(&corrupt), Ok(()), "a batch without records loses nothing");
}

/// INV-LOG-4 for every batch but the last, including the first one of each segment.
#[test]
fn corruption_of_any_batch_is_lost_memory() {
    let (disk, mut rig) = Rig::sim();
    rig.put("a", 1, b"body").unwrap();
    rig.reopen();
    rig.put("b", 2, b"body").unwrap();
    rig.put("c", 3, b"body").unwrap();
    let all = batches(&disk);
    for (path, offset, number) in &all[..all.len() - 1] {
        for at in [20, HEADER_BYTES + 1] {
            let corrupt = disk.fork();
            corrupt.flip_bits(path, offset + at, 1);
            let opened = Drive::open(Arc::new(corrupt), options(), Arc::new(rig.clock.clone()));
            assert!(matches!(opened, Err(DriveFault::Amnesic { .. })), "batch {number}, byte {at}");
        }
    }
}

/// A drive that lost power while its loss was accepted stays closed, or refuses old ballots.
#[test]
fn an_accepted_loss_raises_the_floor_with_the_open_count() {
    for call in 0.. {
        let (disk, mut rig) = Rig::sim();
        rig.clock.advance_micros(1_000);
        let open = |accepts_loss| {
            let options = DriveOptions { opened_before: 2, accepts_loss, ..options() };
            Drive::open(Arc::new(disk.clone()), options, Arc::new(rig.clock.clone()))
        };
        disk.plan(call, InjectedFault::PowerOff);
        drop(open(true));
        if !disk.is_off() {
            assert!(call > 0, "the opening writes");
            return;
        }
        disk.crash(&SeededRandom::new(call));
        if let Ok(drive) = open(false) {
            rig.drive = drive;
            assert!(rig.put("a", 1, b"body").is_err(), "power cut at call {call}");
        }
    }
}

/// INV-MEMBER-3: a drive whose open count is below the one that other nodes remember is refused. A
/// refused opening does not raise the count, so later attempts fail too.
#[test]
fn a_drive_that_is_older_than_it_was_is_refused() {
    let (disk, rig) = Rig::sim();
    let opens = rig.drive.facts().open_count;
    drop(rig);
    let open = |opened_before| {
        let options = DriveOptions { opened_before, ..options() };
        let clock = Arc::new(ManualClock::at(START_MICROS));
        Drive::open(Arc::new(disk.clone()), options, clock)
    };
    for _ in 0..3 {
        assert!(matches!(open(opens + 1), Err(DriveFault::Amnesic { .. })));
    }
    let drive = open(opens).expect("nobody knows of a later opening");
    assert_eq!(drive.facts().open_count, opens + 1);
}
