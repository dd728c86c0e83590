//! Which thread decides a request to a running drive: a caller that finds it idle, or its actor.

use std::{
    sync::{Arc, mpsc},
    thread::ThreadId,
    time::Duration,
};

use holdfast_drive::host::actor::{DriveHandle, DriveParts, Requests};

use super::*;

const SOON: Duration = Duration::from_secs(20);

fn read(name: &str) -> DriveRequest {
    DriveRequest::Read(Read {
        scope: scope(),
        key: key(name),
        extent: holdfast_register::KeyExtent::Front,
        inline: false,
        known: None,
    })
}

/// A request whose reply is sent to a channel, with the ID of the thread that replied.
fn heard(
    request: DriveRequest,
) -> (
    (DriveRequest, holdfast_drive::log::commits::Completion),
    mpsc::Receiver<(DriveResult, ThreadId)>,
) {
    let (reported, answer) = mpsc::channel();
    let done = move |result| reported.send((result, std::thread::current().id())).unwrap();
    ((request, Box::new(done)), answer)
}

/// A running drive without background work. A thread that delivers the outcome of a job or batch
/// holds the drive's lock, which would make `try_handle` return the requests.
fn at_work() -> DriveHandle {
    let (_, mut rig) = Rig::sim();
    rig.put("a", 1, b"body").unwrap();
    holdfast_drive::drive::run_jobs(&mut rig.drive);
    assert!(rig.drive.urgent_job_for_log().is_none() && !rig.drive.is_batch_due());
    let clock = Arc::new(rig.clock.clone());
    DriveHandle::new(
        DriveParts::start(rig.drive, clock, Default::default(), 1, 8, Arc::new(|_| ())).unwrap(),
    )
}

/// A caller that finds the drive idle gets its reply on its own thread, unless it must wait for the
/// log. The log thread writes one batch after another by itself: this drive has no actor.
#[test]
fn an_idle_drive_decides_on_the_callers_thread() {
    let drive = at_work();
    let (reading, answer) = heard(read("a"));
    assert!(drive.try_handle(vec![reading], u64::MAX).is_ok());
    let (result, thread) = answer.try_recv().expect("answered before the call returned");
    assert!(matches!(result, Ok(DriveReply::View { .. })), "{result:?}");
    assert_eq!(thread, std::thread::current().id());
    for n in 2..6 {
        let (put, answer) =
            heard(DriveRequest::Accept(Box::new(inline_put(&format!("k{n}"), n, b"body"))));
        // The log thread may still hold the lock to report the previous batch.
        if let Err(queued) = drive.try_handle(vec![put], u64::MAX) {
            drive.handle(queued, u64::MAX);
        }
        let (result, thread) = answer.recv_timeout(SOON).expect("written");
        assert_eq!(result, Ok(DriveReply::Accepted(ShardStatus::Present)));
        assert_ne!(thread, std::thread::current().id());
    }
}

/// `try_handle` returns requests for the actor if the drive is locked, or if they could take long,
/// as a request for facts, a scan or a large batch can.
#[test]
fn what_would_hold_a_caller_up_comes_back() {
    let drive = at_work();
    let (reported, refused) = mpsc::channel();
    let busy = drive.clone();
    let done = move |_| {
        let came_back = busy.try_handle(vec![heard(read("a")).0], u64::MAX);
        reported.send(came_back.is_err()).unwrap();
    };
    let facts = drive.try_handle::<Requests>(vec![(DriveRequest::Facts, Box::new(done))], u64::MAX);
    drive.handle(facts.expect_err("it names no key"), u64::MAX);
    assert_eq!(refused.try_recv(), Ok(true));
    let scan = Scan {
        scope: scope(),
        space: Keyspace::Object,
        start: Bytes::new(),
        end: None,
        limit: 1,
        metadata: false,
        skip_deleted: false,
        skip_markers: false,
        rollup: None,
        versions_from: None,
        digest: false,
    };
    let scan = vec![heard(DriveRequest::Scan(scan)).0];
    assert!(drive.try_handle(scan, u64::MAX).is_err());
    let many: Requests = (0..100).map(|_| heard(read("a")).0).collect();
    assert!(drive.try_handle(many, u64::MAX).is_err());
}

/// A request does not overtake requests that are queued for the actor, even if the drive is idle.
/// Otherwise, a Settle could arrive before its entry.
#[test]
fn who_waits_is_not_overtaken() {
    let drive = at_work();
    let (many, answers): (Requests, Vec<_>) = (0..100).map(|_| heard(read("a"))).unzip();
    let waiting = drive.try_handle(many, u64::MAX).expect_err("too many");
    let (later, answer) = heard(read("a"));
    let behind = drive.try_handle(vec![later], u64::MAX).expect_err("others wait");
    assert!(answer.try_recv().is_err());
    drive.handle(waiting, u64::MAX);
    assert!(answers.iter().all(|answer| answer.try_recv().is_ok()));
    drive.handle(behind, u64::MAX);
    assert!(answer.try_recv().is_ok());
    assert!(drive.try_handle(vec![heard(read("a")).0], u64::MAX).is_ok(), "nobody waits");
}

/// Asks the drive again from within a reply, which works only if the drive is not locked then.
#[test]
fn replies_and_their_inline_shards_are_sent_after_unlocking() {
    let drive = at_work();
    let (reported, answer) = mpsc::channel();
    let same = drive.clone();
    let done = move |result| {
        let (inner, _answer) = heard(read("a"));
        reported.send((result, same.try_handle(vec![inner], u64::MAX).is_ok())).unwrap();
    };
    let DriveRequest::Read(plain) = read("a") else { unreachable!() };
    let with_shard = DriveRequest::Read(Read { inline: true, ..plain });
    assert!(drive.try_handle::<Requests>(vec![(with_shard, Box::new(done))], u64::MAX).is_ok());
    let (result, was_unlocked) = answer.recv_timeout(SOON).unwrap();
    let Ok(DriveReply::View { inline, .. }) = result else { panic!("{result:?}") };
    assert_eq!((inline.len(), was_unlocked), (1, true));
}
