//! The step that writes all entries.

use std::{
    sync::{Arc, Mutex},
    time::Instant,
};

use anyhow::{Result, bail};
use holdfast_drive_api::{Accept, DriveRequest, DriveResult, Settle, ShardSource};
use holdfast_register::HolderMask;
use holdfast_types::{Entry, ErrorClass, HybridTime, OperationId, ShardIndex, VersionId};
use indicatif::{ProgressBar, ProgressStyle};

use super::{
    Args,
    entries::{self, Names},
    meter::{Timer, disk_bytes, memory_mib, process_cpu_nanos, thread_cpu_nanos},
    report::{Bytes, Grown, Stall},
    subject::Subject,
};

/// Objects of one log batch: what a busy drive groups.
const GROUP: u64 = 1_024;

/// Drives of the set: with all of these a settled entry is everywhere.
pub const SET_SIZE: u8 = 2;

/// One in this many recorded repairs is left.
pub(crate) const REPAIRS_LEFT: u64 = 100;

/// Waits that the report has: the longest.
const STALLS: usize = 8;

/// Waits that are told at once, in seconds.
const STALL_SECONDS: f64 = 0.5;

type Slot = Arc<Mutex<Option<DriveResult>>>;

/// An Accept of the entry.
pub fn accept(names: Names, n: u64, entry: Entry, source: ShardSource) -> DriveRequest {
    DriveRequest::Accept(Box::new(Accept {
        scope: entries::scope(),
        key: names.key(n),
        version: VersionId::NULL,
        entry,
        shard: ShardIndex(0),
        source,
        guard: None,
    }))
}

/// A Settle that names `holders` drives.
fn settle(names: Names, n: u64, operation: OperationId, holders: u8) -> DriveRequest {
    DriveRequest::Settle(Settle {
        scope: entries::scope(),
        key: names.key(n),
        version: VersionId::NULL,
        operation,
        holders: HolderMask::full(holders),
        set_size: SET_SIZE,
    })
}

/// Fails when one of these was not carried out.
pub fn check(slots: Vec<Slot>) -> Result<()> {
    for slot in slots {
        match slot.lock().expect("nobody panics with it").take() {
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(error.into()),
            None => bail!("a write was not answered"),
        }
    }
    Ok(())
}

/// Formats the folder and writes the entries.
pub fn run(args: &Args) -> Result<Grown> {
    Subject::format(args)?;
    let mut subject = Subject::open(args)?;
    // The index is opened, and made, before anything is written.
    subject.settle();
    let mut grown = insert(args, &mut subject)?;
    let began = Instant::now();
    subject.checkpoint();
    grown.settled_seconds = began.elapsed().as_secs_f64();
    grown.jobs = subject.jobs();
    (grown.resident_mib, grown.peak_mib) = memory_mib();
    queue(args, &mut subject, grown.entries)?;
    subject.checkpoint();
    grown.registers = subject.facts().registers;
    grown.repairs = subject.facts().repairs;
    grown.syncs = subject.facts().syncs;
    drop(subject);
    grown.bytes = files(args);
    Ok(grown)
}

/// What the drive's files take.
pub fn files(args: &Args) -> Bytes {
    let of = |folder: &str| disk_bytes(&args.dir.join(folder));
    Bytes { runs: of("runs"), index: of("index"), log: of("log") }
}

/// Writes entries in scattered order until all are there or the time is over.
fn insert(args: &Args, subject: &mut Subject) -> Result<Grown> {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {per_sec} {eta}");
    let bar = ProgressBar::new(args.count()).with_style(style.expect("well formed"));
    let (began, cpu_began) = (Instant::now(), process_cpu_nanos());
    let (mut done, mut decide, mut log, mut refused) = (0, 0, 0, 0);
    let mut writes = Timer::start();
    let mut stalls = Vec::new();
    loop {
        let group = done..(done + GROUP).min(args.count());
        done = group.end;
        let mut left: Vec<u64> = group.collect();
        // From when the first is asked for until all are durable: none of them waits longer.
        let mut stall = Stall { entries: done, ..Stall::default() };
        writes.time(|| {
            while !left.is_empty() {
                let (before, asked) = (thread_cpu_nanos(), Instant::now());
                let slots: Vec<_> = left.iter().map(|n| put(subject, *n, SET_SIZE)).collect();
                let (between, decided) = (thread_cpu_nanos(), Instant::now());
                subject.flush();
                decide += between - before;
                log += thread_cpu_nanos() - between;
                let logged = Instant::now();
                subject.tend();
                stall.deciding_seconds += (decided - asked).as_secs_f64();
                stall.log_seconds += (logged - decided).as_secs_f64();
                stall.tending_seconds += logged.elapsed().as_secs_f64();
                left = refused_of(left.iter().copied().zip(slots))?;
                refused += left.len() as u64;
            }
            anyhow::Ok(())
        })?;
        note(&mut stalls, stall, subject);
        bar.set_position(done);
        if done == args.count() || began.elapsed() >= args.time {
            break;
        }
    }
    bar.finish_and_clear();
    let per = |nanos: u64| nanos as f64 / 1e3 / done as f64;
    Ok(Grown {
        asked: args.count(),
        entries: done,
        seconds: began.elapsed().as_secs_f64(),
        writes: writes.end(1),
        stalls,
        refused,
        cpu_us: per(process_cpu_nanos() - cpu_began),
        decide_cpu_us: per(decide),
        log_cpu_us: per(log),
        ..Grown::default()
    })
}

/// Keeps a wait that is among the longest, longest first.
fn note(stalls: &mut Vec<Stall>, mut stall: Stall, subject: &Subject) {
    stall.seconds = stall.deciding_seconds + stall.log_seconds + stall.tending_seconds;
    let place = stalls.partition_point(|other| other.seconds >= stall.seconds);
    if place < STALLS {
        stall.jobs = subject.in_flight();
        if stall.seconds >= STALL_SECONDS {
            eprintln!("testbed: a group of writes {stall}");
        }
        stalls.insert(place, stall);
        stalls.truncate(STALLS);
    }
}

/// Those that are to be asked for again, for too much waited.
fn refused_of(slots: impl Iterator<Item = (u64, Slot)>) -> Result<Vec<u64>> {
    let mut refused = Vec::new();
    for (n, slot) in slots {
        match slot.lock().expect("nobody panics with it").take() {
            Some(Ok(_)) => {}
            Some(Err(error)) if error.class() == ErrorClass::Overloaded => refused.push(n),
            Some(Err(error)) => return Err(error.into()),
            None => bail!("a write was not answered"),
        }
    }
    Ok(refused)
}

/// Has an entry of object `n` accepted with its shard, then settled by so many holders.
pub fn write(
    subject: &mut Subject,
    n: u64,
    (entry, shard): (Entry, ShardSource),
    holders: u8,
) -> Slot {
    let (names, operation) = (subject.names, entry.operation);
    let (slot, _) = subject.ask(accept(names, n, entry, shard));
    subject.ask(settle(names, n, operation, holders));
    slot
}

/// Writes a new object.
fn put(subject: &mut Subject, n: u64, holders: u8) -> Slot {
    let time = HybridTime::from_micros(subject.wall_micros());
    write(subject, n, (entries::entry(n, time), ShardSource::NoData), holders)
}

/// A queue of repairs comes and is worked off: a drive of the set is away while these objects are written,
/// and is filled then. What is left lies between what is done.
fn queue(args: &Args, subject: &mut Subject, entries: u64) -> Result<()> {
    let mut slots = Vec::new();
    let all = entries..entries + args.repairs.min(entries / 20);
    for n in all.clone() {
        slots.push(put(subject, n, SET_SIZE - 1));
        if slots.len() as u64 == GROUP || n + 1 == all.end {
            subject.flush();
            check(std::mem::take(&mut slots))?;
            subject.tend();
        }
    }
    subject.checkpoint();
    for n in all.filter(|n| !n.is_multiple_of(REPAIRS_LEFT)) {
        subject.ask(settle(subject.names, n, entries::operation(n), SET_SIZE));
        if n.is_multiple_of(GROUP) {
            subject.flush();
            subject.tend();
        }
    }
    Ok(())
}
