//! Counts the instructions that one drive runs for small requests, under its lock and in all
//! (docs/internals/testbed.md). It needs valgrind.
//!
//! ```text
//! cargo run --release -p holdfast-drive --example lock_cost -- NEW_DIRECTORY
//! ```
//!
//! The program fills a drive, and then runs itself under callgrind. The drive's threads are tasks
//! of one thread there, and its clock is manual, so the work is the same in every run. The
//! profiles stay in the directory, for `callgrind_annotate`.

mod allocator;
mod workload;

use std::{error::Error, fs, hint::black_box, path::Path, process::Command};

use workload::{Workload, keys_of};

/// The keys in sorted runs, and in the memtable, when the measurement starts.
const KEYS_IN_RUNS: u64 = 60_000;
const KEYS_IN_MEMTABLE: u64 = 10_000;

/// The number of keys in each phase.
const KEYS: u64 = 6_400;

const PHASES: [&str; 5] = ["PUT", "GET", "STAT", "DELETE", "purge"];

/// The function that every holder of a drive's lock goes through.
const UNDER_LOCK: &str = "cell::under_lock";

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    holdfast_blocking::simulate();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    match &arguments[..] {
        [directory] => report(Path::new(directory)),
        [directory, flag] if flag == "--measure" => runtime.block_on(measure(Path::new(directory))),
        _ => Err("usage: lock_cost NEW_DIRECTORY".into()),
    }
}

fn report(directory: &Path) -> Result<(), Box<dyn Error>> {
    fs::create_dir(directory)?;
    workload::fill(&directory.join("drive"), KEYS_IN_RUNS)?;
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--compress-strings=no", "--compress-pos=no"])
        .args(["--zero-before=*start_phase", "--dump-before=*end_phase"])
        .arg(format!("--callgrind-out-file={}/profile", directory.display()))
        .arg(std::env::current_exe()?)
        .args([directory.as_os_str(), "--measure".as_ref()])
        .status()
        .map_err(|error| format!("cannot start valgrind: {error}"))?;
    if !status.success() {
        return Err(format!("the run under valgrind failed: {status}").into());
    }
    fs::remove_dir_all(directory.join("drive"))?;
    println!("{:<8}{:>16}{:>10}", "per key", "under the lock", "in all");
    for (number, phase) in (1..).zip(PHASES) {
        let profile = fs::read_to_string(directory.join(format!("profile.{number}")))?;
        let (locked, total) = instructions(&profile).ok_or("the profile has no counts")?;
        println!("{phase:<8}{:>16}{:>10}", locked / KEYS, total / KEYS);
    }
    Ok(())
}

/// The instructions in [`UNDER_LOCK`] with everything that it calls, and those of the whole
/// profile. Below a function, each line that starts with a digit has its own cost or a call's.
fn instructions(profile: &str) -> Option<(u64, u64)> {
    let mut function = "";
    let mut locked = 0;
    for line in profile.lines() {
        if let Some(name) = line.strip_prefix("fn=") {
            function = name;
        } else if function.contains(UNDER_LOCK) && line.starts_with(|c: char| c.is_ascii_digit()) {
            locked += line.split(' ').nth(1)?.parse::<u64>().ok()?;
        }
    }
    let total = profile.lines().find_map(|line| line.strip_prefix("totals: "))?.parse().ok()?;
    (locked > 0).then_some((locked, total))
}

async fn measure(directory: &Path) -> Result<(), Box<dyn Error>> {
    let mut workload = Workload::open(&directory.join("drive"))?;
    let first_new = KEYS_IN_RUNS + KEYS_IN_MEMTABLE;
    let warm_up = workload.puts(KEYS_IN_RUNS..first_new);
    workload.run(warm_up).await;
    // Half of these keys are in the runs, and half are in the memtable.
    let old = keys_of(0..KEYS / 2).zip(keys_of(first_new..first_new + KEYS / 2));
    let old: Vec<_> = old.flat_map(<[_; 2]>::from).collect();

    let steps = workload.puts(first_new..first_new + KEYS);
    count(workload.run(steps)).await;
    for inline in [true, false] {
        count(workload.run(workload::reads(&old, inline))).await;
    }
    let steps = workload.deletes(&old);
    count(workload.run(steps)).await;
    workload.age_tombstones().await;
    let purged = count(workload.purge()).await;
    assert_eq!(purged, KEYS, "every tombstone is purged");
    Ok(())
}

/// Runs one phase, which gets a profile of its own.
async fn count<T>(phase: impl Future<Output = T>) -> T {
    start_phase();
    let outcome = phase.await;
    end_phase();
    outcome
}

/// Callgrind resets its counts here. The body differs from that of [`end_phase`], so that the
/// compiler does not merge them.
#[inline(never)]
fn start_phase() {
    black_box(0);
}

/// Callgrind writes a profile here.
#[inline(never)]
fn end_phase() {
    black_box(1);
}
