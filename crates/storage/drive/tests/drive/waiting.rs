//! Requests that wait for a lookup on the disk or for space in the log: their order, their
//! deadlines and their outcome.

use std::sync::{Arc, Mutex};

use holdfast_drive::{
    DriveOptions,
    device::sim::{InjectedFault, SimDisk},
    drive::run_jobs,
    log::commits::Completion,
};
use holdfast_drive_api::{
    Accept, DriveError, DriveReply, DriveRequest, DriveResult, Read, ShardSource,
};
use holdfast_register::{KeyExtent, Refusal};
use holdfast_types::{
    DriveState, Entry, ErrorClass, Geometry, OperationId, PartRef, VersionId, limits,
    seam::SeededRandom,
};

use crate::rig::*;

type Answers = Arc<Mutex<Vec<(&'static str, DriveResult)>>>;

fn slot(answers: &Answers, name: &'static str) -> Completion {
    let answers = answers.clone();
    Box::new(move |result| answers.lock().unwrap().push((name, result)))
}

fn names(answers: &Answers) -> Vec<&'static str> {
    answers.lock().unwrap().iter().map(|(name, _)| *name).collect()
}

fn read_of(name: &str) -> DriveRequest {
    DriveRequest::Read(Read {
        scope: scope(),
        key: key(name),
        extent: KeyExtent::Front,
        inline: true,
        known: None,
    })
}

/// A drive whose keys are in a run, on a disk with nothing in the page cache.
fn cold(options: DriveOptions, keys: &[&str]) -> (SimDisk, Rig) {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    for (n, name) in keys.iter().enumerate() {
        rig.put(name, n as u64 + 1, b"body").unwrap();
    }
    rig.drive.begin_checkpoint();
    rig.drive.flush();
    run_jobs(&mut rig.drive);
    rig.reopen();
    disk.set_cold(true);
    (disk, rig)
}

fn run_loads(rig: &mut Rig) -> usize {
    let loads = rig.drive.take_load_jobs();
    let count = loads.len();
    for load in loads {
        let outcome = load.run();
        rig.drive.on_loaded(outcome);
    }
    count
}

/// The thread that handles a request never waits for the disk in a lookup. Later requests for the
/// same key wait in order, and requests for other keys do not wait.
#[test]
fn look_ups_wait_in_the_order_of_their_key() {
    let (_, mut rig) = cold(options(), &["a"]);
    let answers = Answers::default();
    rig.drive.handle(read_of("a"), slot(&answers, "read"));
    let newer = DriveRequest::Accept(Box::new(inline_put("a", 9, b"newer")));
    rig.drive.handle(newer, slot(&answers, "newer"));
    let older = DriveRequest::Accept(Box::new(inline_put("a", 8, b"older")));
    rig.drive.handle(older, slot(&answers, "older"));
    assert_eq!(rig.drive.waiting(), 3);
    let other = DriveRequest::Accept(Box::new(inline_put("b", 5, b"other")));
    rig.drive.handle(other, slot(&answers, "other"));
    assert_eq!(rig.drive.waiting(), 3, "filters tell that the other key is not held");
    rig.drive.flush();
    assert_eq!(names(&answers), ["other"]);
    while rig.drive.waiting() > 0 {
        assert_eq!(run_loads(&mut rig), 1, "one of the key is at work");
    }
    for job in rig.drive.take_read_jobs() {
        job.run();
    }
    rig.drive.flush();
    assert_eq!(names(&answers), ["other", "read", "newer", "older"]);
    let answers = answers.lock().unwrap();
    let Ok(DriveReply::View { view, inline }) = &answers[1].1 else { panic!("{answers:?}") };
    let held = &view.registers[&VersionId::NULL].entries;
    assert_eq!((held.len(), held[0].entry.operation), (1, OperationId(1)));
    assert_eq!(inline.len(), 1);
    assert!(matches!(answers[2].1, Ok(DriveReply::Accepted(_))));
    let stale = Refusal::Stale { highest: ballot(9) };
    assert!(matches!(&answers[3].1, Err(DriveError::Refused { refusal, .. }) if *refusal == stale));
}

/// A lookup's result is discarded if a checkpoint has changed the base since. The test flushes a
/// newer entry to a run between a read's lookup and the delivery of its outcome.
#[test]
fn a_look_up_of_an_earlier_base_is_made_again() {
    // No block cache, because the lookups of replay would fill it.
    let (_, mut rig) = cold(DriveOptions { run_cache_bytes: 0, ..options() }, &["a"]);
    rig.put("a", 9, b"newer").unwrap();
    // Reopen, so that the drive forgets this Accept's lookups.
    rig.reopen();
    let answers = Answers::default();
    rig.drive.handle(read_of("a"), slot(&answers, "read"));
    let outcome = rig.drive.take_load_jobs().pop().unwrap().run();
    rig.drive.begin_checkpoint();
    rig.drive.flush();
    run_jobs(&mut rig.drive);
    assert_eq!(rig.drive.waiting(), 1);
    rig.drive.on_loaded(outcome);
    rig.look_up();
    for job in rig.drive.take_read_jobs() {
        job.run();
    }
    rig.drive.flush();
    let answers = answers.lock().unwrap();
    let [(_, Ok(DriveReply::View { view, .. }))] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!(view.highest, ballot(9));
}

/// A merge or the kernel may evict blocks after a record was found ready. The record must still be
/// applied, without fencing the drive. The test overwrites an object of 40 parts, and turns the
/// disk cold after each number of reads.
#[test]
fn memory_may_go_at_any_moment_of_a_decision() {
    const PARTS: u64 = 40;
    for warm_reads in 0..3 * PARTS {
        let disk = SimDisk::new(1 << 30);
        let mut rig =
            Rig::with(Arc::new(disk.clone()), DriveOptions { run_cache_bytes: 0, ..options() });
        let part = |number: u16| PartRef {
            number,
            operation: OperationId(100 + u128::from(number)),
            geometry: Geometry::new(1, 1, 3_000),
        };
        let parts = (1..=PARTS as u16).map(part).collect();
        let object = accept("a", Entry { parts, ..entry(1, Geometry::EMPTY) }, ShardSource::NoData);
        rig.call(DriveRequest::Accept(Box::new(object))).unwrap();
        rig.put("a", 2, b"newer").unwrap();
        rig.drive.begin_checkpoint();
        rig.drive.flush();
        run_jobs(&mut rig.drive);
        disk.set_cold_after(warm_reads);
        let settled = rig.settle("a", 2);
        assert!(settled.is_ok(), "cold after {warm_reads} reads: {settled:?}");
        assert_eq!(rig.read("a").0.registers[&VersionId::NULL].entries.len(), 1);
    }
}

/// A key with more versions than a request has lookup rounds is read with all its inline shards,
/// from a cold disk without a cache.
#[test]
fn the_locations_of_many_versions_come_in_one_wait() {
    let disk = SimDisk::new(1 << 30);
    let mut rig =
        Rig::with(Arc::new(disk.clone()), DriveOptions { run_cache_bytes: 0, ..options() });
    for n in 1..=100 {
        let version = Accept { version: VersionId(n.into()), ..inline_put("a", n, b"body") };
        rig.call(DriveRequest::Accept(Box::new(version))).unwrap();
    }
    rig.drive.begin_checkpoint();
    rig.drive.flush();
    run_jobs(&mut rig.drive);
    disk.set_cold(true);
    let (view, shards) = rig.read("a");
    assert_eq!((view.registers.len(), shards.len()), (100, 100));
}

/// A request whose deadline passes during its lookup gets one `TimedOut` reply, and is never
/// executed.
#[test]
fn whoever_waits_too_long_is_told_and_forgotten() {
    let (_, mut rig) = cold(options(), &["a"]);
    let answers = Answers::default();
    let newer = DriveRequest::Accept(Box::new(inline_put("a", 9, b"newer")));
    rig.drive.handle(newer, slot(&answers, "newer"));
    let outcome = rig.drive.take_load_jobs().pop().unwrap().run();
    rig.clock.advance_micros(limits::CALL_MICROS + 1);
    drop(rig.drive.tick());
    {
        let answers = answers.lock().unwrap();
        assert_eq!(answers[0].1.as_ref().unwrap_err().class(), ErrorClass::TimedOut);
    }
    assert_eq!(rig.drive.waiting(), 0);
    rig.drive.on_loaded(outcome);
    assert_eq!(rig.read("a").0.highest, ballot(1));
    assert_eq!(names(&answers), ["newer"], "answered once");
}

/// The number of waiting requests is limited, and the rest fail with `Overloaded`. Each key has
/// only one lookup in flight.
#[test]
fn what_waits_is_bounded() {
    let all: Vec<String> = (0..50).map(|n| format!("key {n}")).collect();
    let keys: Vec<&str> = all.iter().map(String::as_str).collect();
    let (_, mut rig) = cold(options(), &keys);
    let answers = Answers::default();
    for n in 0..5_000 {
        rig.drive.handle(read_of(keys[n % keys.len()]), slot(&answers, "read"));
    }
    let waiting = rig.drive.waiting();
    assert!(waiting < 5_000);
    let refused = std::mem::take(&mut *answers.lock().unwrap());
    assert_eq!(waiting + refused.len(), 5_000);
    let class = |(_, result): &(_, DriveResult)| result.as_ref().unwrap_err().class();
    assert!(refused.iter().all(|answer| class(answer) == ErrorClass::Overloaded));
    assert_eq!(rig.drive.take_load_jobs().len(), keys.len(), "one look-up a key");
}

/// A segment's name is made durable before it is used, even if another process created it. Seed
/// 2518 of the crash test found this. The directory sync of a new segment fails, the next process
/// writes into that segment, and then the power is cut.
#[test]
fn the_names_of_segments_are_durable_before_they_are_used() {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), small_log());
    let files = disk.files().len();
    let job = loop {
        // Run no background job, and stop at the one that creates a segment.
        if let Some(job) = rig.drive.urgent_job_for_log() {
            break job;
        }
        rig.put("fill", rig.syncs() + 10, &[7; 9_000]).unwrap();
    };
    // The calls are: remove an unfinished file, create, write zeros, fdatasync, rename, and sync
    // the directory. The last one fails.
    disk.plan(5, InjectedFault::Fail);
    drop(job.run());
    assert_eq!(disk.files().len(), files + 1, "the segment is there, its name is not durable");
    assert!(!disk.files().iter().any(|path| path.ends_with(".tmp")));
    rig.reopen();
    let mut last = 0;
    for n in 1_000..1_020 {
        rig.put("key", n, &[8; 9_000]).unwrap();
        last = n;
    }
    disk.crash(&SeededRandom::new(1));
    rig.reopen();
    assert_eq!(rig.read("key").0.highest, ballot(last));
}

fn small_log() -> DriveOptions {
    DriveOptions {
        segment_bytes: 64 << 10,
        segments_first: 2,
        segments_spare: 1,
        batch_bytes_max: 16 << 10,
        ..options()
    }
}

/// Sends Accepts until three of them wait for the next log segment. Returns how many were sent.
fn accept_until_three_wait(rig: &mut Rig, answers: &Answers, body: &[u8]) -> u64 {
    let mut sent = 0;
    while rig.drive.waiting() < 3 {
        sent += 1;
        let accept = DriveRequest::Accept(Box::new(inline_put(&format!("{sent}"), sent, body)));
        rig.drive.handle(accept, slot(answers, "accept"));
        assert!(sent < 40, "two segments hold no more");
    }
    sent
}

/// The thread that handles requests never creates a log segment. Requests wait for the job that
/// does, and are refused if the disk is full.
#[test]
fn a_full_log_waits_for_its_next_segment() {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), small_log());
    let answers = Answers::default();
    let body = vec![7; 10_000];
    let calls = disk.calls();
    let mut sent = accept_until_three_wait(&mut rig, &answers, &body);
    assert_eq!(disk.calls(), calls, "nothing was written where they were handled");
    rig.drive.flush();
    assert_eq!(answers.lock().unwrap().len() as u64, sent - 3);
    let job = rig.drive.urgent_job_for_log().expect("a segment is wanted at once");
    assert!(rig.drive.urgent_job_for_log().is_none(), "one at a time");
    rig.clock.advance_micros(3_000);
    assert_eq!(rig.drive.facts().device.stalled_micros, Some(3_000), "the job may hang");
    let outcome = job.run();
    rig.drive.job_done(outcome);
    assert_eq!(rig.drive.facts().device.stalled_micros, Some(0));
    rig.drive.flush();
    assert_eq!(answers.lock().unwrap().len() as u64, sent);
    assert!(answers.lock().unwrap().iter().all(|(_, result)| result.is_ok()));
    // The disk is full now.
    disk.set_capacity(0);
    loop {
        sent += 1;
        let accept = DriveRequest::Accept(Box::new(inline_put(&format!("{sent}"), sent, &body)));
        rig.drive.handle(accept, slot(&answers, "full"));
        rig.look_up();
        rig.drive.flush();
        if let Some((_, Err(error))) = answers.lock().unwrap().last() {
            assert_eq!(error.class(), ErrorClass::Full);
            break;
        }
        assert!(sent < 80, "it should be full");
    }
}

/// If the next segment cannot be created for lack of file descriptors, the waiting requests fail.
/// The drive is not fenced, and continues once descriptors are available.
#[test]
fn a_process_without_descriptors_fences_nothing() {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), small_log());
    let answers = Answers::default();
    let body = vec![7; 10_000];
    let mut sent = accept_until_three_wait(&mut rig, &answers, &body);
    rig.drive.flush();
    // Call 0 removes any unfinished file, and call 1 creates the segment.
    disk.plan(1, InjectedFault::Exhausted);
    let outcome = rig.drive.urgent_job_for_log().expect("a segment is wanted at once").run();
    rig.drive.job_done(outcome);
    assert_eq!(rig.drive.facts().state, DriveState::Healthy, "{}", rig.drive.facts().reason);
    rig.drive.tick().into_iter().for_each(|job| {
        let outcome = job.run();
        rig.drive.job_done(outcome);
    });
    sent += 1;
    let accept = DriveRequest::Accept(Box::new(inline_put(&format!("{sent}"), sent, &body)));
    rig.drive.handle(accept, slot(&answers, "accept"));
    rig.drive.flush();
    let heard = answers.lock().unwrap();
    assert!(heard.last().is_some_and(|(_, result)| result.is_ok()), "{:?}", heard.last());
    let refused: Vec<_> = heard.iter().filter_map(|(_, result)| result.as_ref().err()).collect();
    assert_eq!(refused.len(), 3, "those that waited for the segment");
    let names_it = |error: &&DriveError| {
        error.class() == ErrorClass::Unavailable && error.to_string().contains("file descriptors")
    };
    assert!(refused.iter().all(names_it), "{refused:?}");
}

/// An inline shard that is not durable yet is read from memory, and the reply waits for its batch.
/// Once it is durable, an I/O thread reads it from the cold disk.
#[test]
fn what_is_not_durable_yet_is_read_from_memory() {
    let disk = SimDisk::new(1 << 30);
    let mut rig = Rig::with(Arc::new(disk.clone()), options());
    disk.set_cold(true);
    let answers = Answers::default();
    let accept = inline_put("a", 1, b"body");
    rig.drive.handle(DriveRequest::Accept(Box::new(accept)), slot(&answers, "accept"));
    rig.drive.handle(read_of("a"), slot(&answers, "read"));
    assert!(rig.drive.take_read_jobs().is_empty());
    assert!(names(&answers).is_empty());
    rig.drive.flush();
    assert_eq!(names(&answers), ["accept", "read"]);
    let expected = shard_of(1, b"body").1;
    {
        let answers = answers.lock().unwrap();
        let Ok(DriveReply::View { inline, .. }) = &answers[1].1 else { panic!("{answers:?}") };
        assert_eq!(inline[0].bytes, expected);
    }
    rig.drive.handle(read_of("a"), slot(&answers, "again"));
    let jobs = rig.drive.take_read_jobs();
    assert_eq!((jobs.len(), names(&answers).len()), (1, 2));
    jobs.into_iter().for_each(holdfast_drive::ReadJob::run);
    let answers = answers.lock().unwrap();
    let Ok(DriveReply::View { inline, .. }) = &answers[2].1 else { panic!("{answers:?}") };
    assert_eq!(inline[0].bytes, expected);
}

/// A batch of Settles waits once for its registers and once for the locations that it frees,
/// however many it has, and survives a restart. The test settles 100 overwritten keys in a cold
/// run.
#[test]
fn a_batch_of_settles_shares_its_lookups() {
    use holdfast_drive_api::{SettleBatch, SettleItem};

    let disk = SimDisk::new(1 << 30);
    let mut rig =
        Rig::with(Arc::new(disk.clone()), DriveOptions { run_cache_bytes: 0, ..options() });
    for n in 1..=200 {
        rig.put(&(n % 100).to_string(), n, b"body").unwrap();
    }
    rig.drive.begin_checkpoint();
    rig.drive.flush();
    run_jobs(&mut rig.drive);
    disk.set_cold(true);
    let item = |n: u64| SettleItem {
        register: key(&(n % 100).to_string()).encode_register(VersionId::NULL).into(),
        operation: OperationId(n.into()),
        holders: holdfast_register::HolderMask::full(1),
    };
    // The last operation is one that the drive does not have.
    let batch = SettleBatch { scope: scope(), set_size: 1, items: (101..=201).map(item).collect() };
    let answers = Answers::default();
    rig.drive.handle(DriveRequest::SettleBatch(batch), slot(&answers, "settles"));
    let mut lookups = 0;
    while rig.drive.waiting() > 0 {
        lookups += run_loads(&mut rig);
    }
    assert!((1..=2).contains(&lookups), "{lookups}");
    assert_eq!(answers.lock().unwrap()[0].1, Ok(DriveReply::Done));
    rig.drive.flush();
    rig.reopen();
    rig.drive.audit().unwrap();
    for n in 101..=200_u64 {
        let (view, _) = rig.read(&(n % 100).to_string());
        let [held] = &view.registers[&VersionId::NULL].entries[..] else { panic!("{view:?}") };
        assert!(held.settled && held.entry.operation == OperationId(n.into()));
    }
}
