//! Searches of the runs that callers make before the drive is locked (INV-SEARCH-1).

use std::sync::mpsc;

use holdfast_drive::{
    drive::PreparedRequest,
    host::actor::{DriveHandle, DriveParts},
    log::commits::Completion,
};

use super::*;

fn read(name: &str) -> DriveRequest {
    let extent = KeyExtent::Front;
    DriveRequest::Read(Read { scope: scope(), key: key(name), extent, inline: true, known: None })
}

fn accept_of(name: &str, n: u64) -> DriveRequest {
    DriveRequest::Accept(Box::new(inline_put(name, n, b"body")))
}

fn write(rig: &mut Rig, name: &str, n: u64) {
    rig.put(name, n, b"body").unwrap();
    rig.settle(name, n).unwrap();
}

/// Writes the memtable as a run, and runs the merges that become due.
fn flush(rig: &mut Rig) {
    rig.drive.begin_checkpoint();
    rig.drive.flush();
    run_jobs(&mut rig.drive);
}

/// A drive without a block cache, whose only run has operation 1 in key "a".
fn with_a_run() -> (SimDisk, Rig) {
    let disk = SimDisk::new(1 << 30);
    let options = DriveOptions { run_cache_bytes: 0, ..options() };
    let mut rig = Rig::with(Arc::new(disk.clone()), options);
    write(&mut rig, "a", 1);
    flush(&mut rig);
    (disk, rig)
}

fn channel() -> (Completion, mpsc::Receiver<DriveResult>) {
    let (sender, receiver) = mpsc::channel();
    (Box::new(move |reply| sender.send(reply).unwrap()), receiver)
}

fn search(rig: &Rig, request: DriveRequest) -> PreparedRequest {
    let mut prepared = PreparedRequest::new(request);
    prepared.verify_shard(DRIVE);
    assert!(rig.drive.run_searcher().search(&mut prepared), "the drive has runs");
    prepared
}

/// The reply to a request that has been searched for. It must not wait for a lookup.
fn decide(rig: &mut Rig, mut request: PreparedRequest) -> DriveResult {
    let (done, reply) = channel();
    rig.drive.handle_by(&mut request, u64::MAX, done);
    assert_eq!(rig.drive.waiting(), 0);
    rig.drive.take_read_jobs().into_iter().for_each(holdfast_drive::drive::ReadJob::run);
    rig.drive.flush();
    reply.try_recv().unwrap()
}

/// The operations of a view's entries, and those of its inline shards.
fn operations(reply: DriveResult) -> [Vec<u128>; 2] {
    let Ok(DriveReply::View { view, inline }) = reply else { panic!("{reply:?}") };
    let entries = view.registers.values().flat_map(|register| &register.entries);
    let entries = entries.map(|held| held.entry.operation.0).collect();
    [entries, inline.iter().map(|shard| shard.operation.0).collect()]
}

/// The disk turns cold after the searches, so a decision that read a run would be parked.
#[test]
fn decision_after_a_search_reads_no_run() {
    let (disk, mut rig) = with_a_run();
    let reading = search(&rig, read("a"));
    let accepting = search(&rig, accept_of("a", 2));
    disk.set_cold(true);
    assert_eq!(operations(decide(&mut rig, reading)), [[1], [1]]);
    assert_eq!(decide(&mut rig, accepting), Ok(DriveReply::Accepted(ShardStatus::Present)));
}

/// Between the search and the decision, one key is overwritten and one is created. The changes stay
/// in the memtable, or are flushed, or are flushed often enough for merges.
#[test]
fn changes_after_a_search_are_never_missed() {
    for flushes in [0, 1, 20] {
        let (_, mut rig) = with_a_run();
        let reads = [search(&rig, read("a")), search(&rig, read("b"))];
        let outdated = search(&rig, accept_of("b", 2));
        write(&mut rig, "a", 3);
        write(&mut rig, "b", 4);
        for round in 0..flushes {
            write(&mut rig, "other", 5 + round);
            flush(&mut rig);
        }
        assert!(rig.drive.metrics().index.runs < 20, "runs were merged");
        let found = reads.map(|read| operations(decide(&mut rig, read)));
        assert_eq!(found, [[[3], [3]], [[4], [4]]], "after {flushes} flushes");
        let refused = decide(&mut rig, outdated);
        assert!(matches!(refused, Err(DriveError::Refused { .. })), "{flushes}: {refused:?}");
        rig.drive.audit().unwrap();
    }
}

/// A request waits behind another one of its key, and a flush ends the generation of its search.
#[test]
fn search_of_a_parked_request_expires_too() {
    let (disk, mut rig) = with_a_run();
    let mut request = search(&rig, read("a"));
    write(&mut rig, "a", 2);
    disk.set_cold(true);
    rig.drive.handle(read("a"), Box::new(drop));
    let (done, reply) = channel();
    rig.drive.handle_by(&mut request, u64::MAX, done);
    assert_eq!(rig.drive.waiting(), 2);
    let held_back = rig.drive.take_load_jobs();
    disk.set_cold(false);
    rig.drive.begin_checkpoint();
    rig.drive.flush();
    for job in rig.drive.tick() {
        let outcome = job.run();
        rig.drive.job_done(outcome);
    }
    assert_eq!((rig.drive.metrics().index.runs, rig.drive.waiting()), (2, 2));
    held_back.into_iter().for_each(|load| rig.drive.on_loaded(load.run()));
    assert_eq!(operations(reply.try_recv().unwrap()), [[2], [2]]);
}

/// Each request of a queued batch gets its own search, also behind requests that have none. The
/// disk is cold when the batch is decided, so any other read would be answered later.
#[test]
fn caller_searches_for_requests_that_it_queues() {
    let (disk, mut rig) = with_a_run();
    write(&mut rig, "b", 2);
    flush(&mut rig);
    let clock = Arc::new(rig.clock.clone());
    let drive = DriveHandle::new(
        DriveParts::start(rig.drive, clock, Default::default(), 1, 8, Arc::new(|_| ())).unwrap(),
    );
    let plain = |name| {
        let extent = KeyExtent::Front;
        DriveRequest::Read(Read {
            scope: scope(),
            key: key(name),
            extent,
            inline: false,
            known: None,
        })
    };
    let requests = [DriveRequest::Facts, plain("a"), DriveRequest::Facts, plain("b")];
    let (dones, replies): (Vec<_>, Vec<_>) = requests.iter().map(|_| channel()).unzip();
    let queued = drive.try_handle(requests.into_iter().zip(dones).collect::<Vec<_>>(), u64::MAX);
    disk.hang();
    drive.handle(queued.expect_err("Facts go to the actor"), u64::MAX);
    let replies = [1, 3].map(|index| replies[index].try_recv());
    disk.resume();
    assert_eq!(replies.map(|reply| operations(reply.unwrap())[0].clone()), [[1], [2]]);
}

#[test]
fn searcher_keeps_nothing_of_a_closed_drive() {
    let (_, Rig { drive, disk, .. }) = with_a_run();
    let searcher = drive.run_searcher();
    assert!(searcher.search(&mut PreparedRequest::new(read("a"))));
    drop(drive);
    assert!(!searcher.search(&mut PreparedRequest::new(read("a"))));
    assert_eq!(Arc::strong_count(&disk), 1);
}

/// INV-CACHE-2.
#[test]
fn a_long_part_list_is_decoded_once_and_not_sent_to_a_reader_that_has_it() {
    let (_, mut rig) = Rig::sim();
    let part = |number: u16| holdfast_types::PartRef {
        number,
        operation: OperationId(100 + u128::from(number)),
        geometry: Geometry::new(1, 1, 3_000),
    };
    let parts = (1..=400).map(part).collect();
    let object = Entry { parts, metadata: "record".into(), ..entry(1, Geometry::EMPTY) };
    let request = accept("a", object.clone(), ShardSource::NoData);
    rig.call(DriveRequest::Accept(Box::new(request))).unwrap();
    flush(&mut rig);
    let mut shown = |known: &Entry| {
        let DriveRequest::Read(plain) = read("a") else { unreachable!() };
        let known = Some(Box::new(known.id()));
        let reply = rig.call(DriveRequest::Read(Read { known, ..plain }));
        let Ok(DriveReply::View { view, .. }) = reply else { panic!("{reply:?}") };
        view.registers.values().next().unwrap().entries[0].entry.clone()
    };
    let adopted = object.adopted_under(ballot(2));
    let first = shown(&adopted);
    assert_eq!(first, object);
    assert_eq!(shown(&adopted).parts.as_ptr(), first.parts.as_ptr());
    let confirmed = shown(&object);
    assert_eq!(confirmed.id(), object.id());
    assert!(confirmed.parts.is_empty() && confirmed.metadata.is_empty());
}

fn tombstone_of(name: &str, n: u64) -> DriveRequest {
    let tombstone = Entry { kind: EntryKind::Tombstone, ..entry(n, Geometry::EMPTY) };
    DriveRequest::Accept(Box::new(accept(name, tombstone, ShardSource::NoData)))
}

/// The disk is cold after each search, so a Settle or Purge that read a run would be parked.
#[test]
fn settle_and_purge_of_a_delete_read_no_run() {
    let (disk, mut rig) = with_a_run();
    let deleting = search(&rig, tombstone_of("a", 2));
    disk.set_cold(true);
    decide(&mut rig, deleting).unwrap();
    let settle = holdfast_drive_api::Settle {
        scope: scope(),
        key: key("a"),
        version: VersionId::NULL,
        operation: OperationId(2),
        holders: holdfast_register::HolderMask::full(1),
        set_size: 1,
    };
    decide(&mut rig, PreparedRequest::new(DriveRequest::Settle(settle))).unwrap();
    assert_eq!(rig.drive.facts().used_bytes, 0);
    disk.set_cold(false);
    flush(&mut rig);
    let purging = search(&rig, purge("a", 2));
    disk.set_cold(true);
    decide(&mut rig, purging).unwrap();
    assert_eq!(rig.drive.facts().registers, 0);
}

/// An Accept keeps a shard's location for its Settle. The shard then gets a second reference, which
/// stays in the memtable, or is flushed, or is merged. A stale count would free the shard.
#[test]
fn location_kept_for_a_settle_is_never_outdated() {
    for flushes in [0, 1, 20] {
        let (_, mut rig) = with_a_run();
        let deleting = search(&rig, tombstone_of("a", 2));
        decide(&mut rig, deleting).unwrap();
        let (geometry, shard) = shard_of(1, b"body");
        let part = holdfast_types::PartRef { number: 1, operation: OperationId(1), geometry };
        let copy = Entry { parts: [part].into_iter().collect(), ..entry(3, Geometry::EMPTY) };
        rig.call(DriveRequest::Accept(Box::new(accept("b", copy, ShardSource::NoData)))).unwrap();
        for round in 0..flushes {
            write(&mut rig, "other", 4 + round);
            flush(&mut rig);
        }
        rig.settle("a", 2).unwrap();
        rig.drive.flush();
        assert_eq!(rig.read_shard(1, geometry), Ok(shard), "after {flushes} flushes");
        rig.drive.audit().unwrap();
    }
}

/// The search finds a tombstone, and the key is written again before the Purge is decided.
#[test]
fn purge_never_removes_a_write_after_its_search() {
    for flushes in [0, 1] {
        let (_, mut rig) = with_a_run();
        rig.call(tombstone_of("a", 2)).unwrap();
        rig.settle("a", 2).unwrap();
        flush(&mut rig);
        let purging = search(&rig, purge("a", 2));
        write(&mut rig, "a", 3);
        (0..flushes).for_each(|_| flush(&mut rig));
        let refused = decide(&mut rig, purging);
        assert!(matches!(refused, Err(DriveError::Refused { .. })), "{flushes}: {refused:?}");
        assert_eq!(operations(rig.call(read("a"))), [[3], [3]]);
    }
}

/// One shard has a flipped bit. The other is intact, but was sealed and verified for another drive.
#[test]
fn only_a_shard_verified_for_this_drive_skips_the_check() {
    let (_, mut rig) = Rig::sim();
    let (geometry, shard) = shard_of(1, b"body");
    let mut flipped = shard.to_vec();
    flipped[0] ^= 1;
    let other = holdfast_types::DriveId(DRIVE.0 + 1);
    let index = holdfast_types::ShardIndex(0);
    let salt = holdfast_erasure::Salt { operation: OperationId(1), drive: other, shard: index };
    let foreign = holdfast_erasure::seal_owned(&salt, 0, b"body".to_vec());
    for (bytes, drive) in [(flipped.into(), DRIVE), (foreign, other)] {
        let request = accept("a", entry(1, geometry), ShardSource::Inline(bytes));
        let mut prepared = PreparedRequest::new(DriveRequest::Accept(Box::new(request)));
        prepared.verify_shard(drive);
        assert!(decide(&mut rig, prepared).is_err());
    }
    assert_eq!(rig.drive.facts().registers, 0);
}

/// An I/O thread loads the registers of a page of tombstones. One is purged meanwhile.
#[test]
fn listing_of_many_tombstones_sees_changes_during_its_lookups() {
    let (_, mut rig) = Rig::sim();
    for n in 1..=40 {
        rig.call(tombstone_of(&format!("k{n}"), n)).unwrap();
        rig.settle(&format!("k{n}"), n).unwrap();
    }
    flush(&mut rig);
    let list = ListPending { kind: PendingKind::Tombstones, age_micros: 0, after: None, limit: 99 };
    let (done, reply) = channel();
    rig.drive.handle(DriveRequest::ListPending(list), done);
    rig.drive.take_load_jobs().into_iter().for_each(|page| rig.drive.on_loaded(page.run()));
    let registers: Vec<_> =
        rig.drive.take_load_jobs().into_iter().map(holdfast_drive::LoadJob::run).collect();
    assert_eq!((registers.len(), rig.drive.waiting()), (1, 1));
    rig.drive.handle(purge("k7", 7), Box::new(drop));
    registers.into_iter().for_each(|loaded| rig.drive.on_loaded(loaded));
    // The listing now starts at its first item, so it reads its page once more.
    rig.look_up();
    let Ok(Ok(DriveReply::Pending(items))) = reply.try_recv() else { panic!("no page") };
    assert_eq!(items.len(), 39);
    assert!(items.iter().all(|item| item.key != key("k7")));
}
