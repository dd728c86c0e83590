//! The crash test: after any crash, every acknowledged record is there, no unacknowledged one is
//! partly visible, and reads return the right bytes or an error.
//!
//! Random sequences of requests and background work run against a drive on a simulated disk, and
//! against a reference model of plain maps. At a random disk call, the power is cut or the call
//! fails. The log orders all records, so the recovered state must equal the model after some prefix
//! of the requests, and that prefix must contain every acknowledged request. Then counters, pending
//! items, references and blocks are audited, and the sequence continues.
//!
//! A failure prints its seed, and this command runs only that sequence:
//! `HOLDFAST_SEED=<seed> cargo test -p holdfast-drive --test crash`.
//! `HOLDFAST_SEQUENCES` sets the number of sequences, `HOLDFAST_BASE` the first seed, and
//! `HOLDFAST_EVERY` the number of sequences in which every crash point is tried. `HOLDFAST_TRACE=1`
//! prints every request and the reply that the model expects.

mod model;
mod recovery;
mod requests;
mod world;

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::atomic::{AtomicU64, Ordering},
};

use holdfast_drive::device::sim::InjectedFault;

use recovery::{MOVED, RECOUNTED, SCRUBS, SEGMENTS_GONE, VOLUMES_GONE, WITH_HOLES};
use world::{Plan, World, long_log};

/// The default number of sequences, which the tests that call [`run_all`] share.
const SEQUENCES: u64 = 20_000;

/// The number of sequences in which every crash point is tried. Each takes about fifty runs.
const EVERY_SEQUENCES: u64 = 40;

/// Sequences over a long log.
const LONG_SEQUENCES: u64 = 500;

/// Sequences that punch holes, and those of them whose every crash point is tried.
const HOLE_SEQUENCES: u64 = 400;
const EVERY_HOLE_SEQUENCES: u64 = 6;

/// More modifying disk calls than any sequence makes before its first crash.
const CALLS_MAX: u64 = 100_000;

fn from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// Runs `share` percent of the sequences.
fn run_all(share: u64, run: impl Fn(u64) + Sync) {
    run_each(from_env("HOLDFAST_SEQUENCES").unwrap_or(SEQUENCES) * share / 100, run);
}

/// Runs `count` seeds on two threads, or only `HOLDFAST_SEED` if it is set.
fn run_each(count: u64, run: impl Fn(u64) + Sync) {
    if let Some(seed) = from_env("HOLDFAST_SEED") {
        return run(seed);
    }
    let base = from_env("HOLDFAST_BASE").unwrap_or(1);
    let next = AtomicU64::new(base);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= base + count {
                return;
            }
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(seed))) {
                eprintln!("failed: replay with HOLDFAST_SEED={seed}");
                next.store(u64::MAX / 2, Ordering::Relaxed);
                resume_unwind(panic);
            }
        }
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..2).map(|_| scope.spawn(work)).collect();
        for thread in threads {
            if let Err(panic) = thread.join() {
                resume_unwind(panic);
            }
        }
    });
}

#[test]
fn acknowledged_records_survive_any_crash() {
    run_all(90, |seed| World::new(seed, Plan::Crashes).run());
    let counts = [&MOVED, &VOLUMES_GONE, &SEGMENTS_GONE, &SCRUBS];
    let counts = counts.map(|n| n.load(Ordering::Relaxed));
    println!("moved shards, volumes and segments given back, scrubs: {counts:?}");
    let many = from_env("HOLDFAST_SEED").is_none() && from_env("HOLDFAST_SEQUENCES").is_none();
    assert!(!many || counts.iter().all(|count| *count > 100), "sequences have to meet these");
}

/// The drive survives a power cut or a failure at every modifying disk call of a sequence's first
/// stretch. The requests up to that call are the same in each run.
#[test]
fn every_crash_point_of_a_sequence() {
    let points = AtomicU64::new(0);
    let run = |seed: u64| {
        for mishap in [InjectedFault::PowerOff, InjectedFault::Fail] {
            let reached = |call: &u64| World::new(seed, Plan::Crashes).run_to(*call, mishap);
            let count = (0..CALLS_MAX).take_while(reached).count() as u64;
            points.fetch_add(count, Ordering::Relaxed);
        }
    };
    run_each(from_env("HOLDFAST_EVERY").unwrap_or(EVERY_SEQUENCES), run);
    let points = points.load(Ordering::Relaxed);
    println!("crash points: {points}");
    let fewest = if from_env("HOLDFAST_SEED").is_some() { 0 } else { EVERY_SEQUENCES };
    assert!(points > fewest, "a sequence has calls that can crash");
}

/// The crash test on a log of over a thousand segments, whose table the manifests store in pages.
/// Every fifth sequence ends with corruption.
#[test]
#[ignore = "long"]
fn a_long_table_of_segments_survives_any_crash() {
    let disk = long_log();
    assert!(disk.files().iter().any(|path| path == "manifest/segments"), "the table is short");
    let plan = |seed: u64| if seed.is_multiple_of(5) { Plan::Corruption } else { Plan::Crashes };
    run_each(LONG_SEQUENCES, |seed| World::on(disk.fork(), seed, plan(seed)).run());
}

/// Punching and filling holes loses no shard at any crash, and no write goes into a hole
/// (INV-VOL-1, INV-VOL-5). The file system's capacity changes during the sequences.
#[test]
fn holes_survive_any_crash() {
    run_each(HOLE_SEQUENCES, |seed| World::new(seed, Plan::Holes).run());
    let with_holes = WITH_HOLES.load(Ordering::Relaxed);
    assert!(from_env("HOLDFAST_SEED").is_some() || with_holes > 50, "{with_holes} met holes");
    run_each(from_env("HOLDFAST_EVERY").unwrap_or(EVERY_HOLE_SEQUENCES), |seed| {
        for mishap in [InjectedFault::PowerOff, InjectedFault::Fail] {
            let reached = |call: &u64| World::new(seed, Plan::Holes).run_to(*call, mishap);
            assert!((0..CALLS_MAX).take_while(reached).count() > 0);
        }
    });
}

/// After corruption, an open drive returns the right bytes or an error, and never an older state. A
/// drive that may have lost accepted records does not open.
#[test]
#[ignore = "long"]
fn corruption_is_an_error_never_another_answer() {
    run_all(10, |seed| World::new(seed, Plan::Corruption).run());
    let recounted = RECOUNTED.load(Ordering::Relaxed);
    println!("audits after rot in a run: {recounted}");
    let many = from_env("HOLDFAST_SEED").is_none() && from_env("HOLDFAST_SEQUENCES").is_none();
    assert!(!many || recounted > 100, "sequences have to meet rot in runs");
}

/// A scrub pass during which a run is corrupted is not reported as complete. In the first seed, the
/// ledger still owes shards that the corruption took. In the second it owed too few, and the pass
/// was once reported as complete.
#[test]
fn no_pass_during_which_a_run_is_corrupted_is_complete() {
    for seed in [1_006_847, 1_091_983] {
        World::new(seed, Plan::Corruption).run();
    }
}
