//! End-to-end tests of a drive on the simulated disk and on a real directory: its replies, their
//! durability, and their cost in syncs.

mod descriptors;
mod erase;
mod fencing;
mod footprints;
mod free_space;
mod handle;
mod idle;
mod index;
mod level;
mod listings;
mod manifests;
mod member;
mod merges;
mod node;
mod node_faults;
mod one_shape;
mod recycling;
mod reserve;
mod rig;
mod search;
mod simulated;
mod size;
mod space;
mod tombstones;
mod usage;
mod versions;
mod waiting;

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use holdfast_drive::{
    Drive, DriveFault, DriveOptions,
    device::{
        Disk,
        real::RealDisk,
        sim::{InjectedFault, SimDisk},
    },
    drive::run_jobs,
    index::{MemoryMedium, keeper::IndexBackend},
};
use holdfast_drive_api::{
    DriveError, DriveReply, DriveRequest, DriveResult, ListPending, PendingKind, Pin, Prepare,
    Read, Scan, ShardSource,
};
use holdfast_register::{KeyExtent, Refusal, ShardStatus};
use holdfast_types::{
    ClusterId, Entry, EntryKind, Geometry, HybridTime, Keyspace, OperationId, VersionId,
    seam::{ManualClock, SeededRandom},
};

use rig::*;

/// Checks that acknowledged writes, small and large, settled and not, survive `crash` and a
/// restart.
fn everything_answered_survives(mut rig: Rig, crash: impl Fn()) {
    let small = b"tiny body".repeat(50);
    let large: Vec<u8> = (0..900_000_u32).map(|i| ((i * 31) >> 3) as u8).collect();
    let accepted = Ok(DriveReply::Accepted(ShardStatus::Present));
    assert_eq!(rig.put("small", 1, &small), accepted);
    let (geometry, shard) = shard_of(2, &large);
    let source = rig.upload("large", 2, &shard, geometry);
    let request = accept("large", entry(2, geometry), source);
    assert_eq!(rig.call(DriveRequest::Accept(Box::new(request.clone()))), accepted);
    assert_eq!(
        rig.call(DriveRequest::Accept(Box::new(request))),
        accepted,
        "a repeated Accept is the same"
    );
    assert_eq!(rig.settle("small", 1), Ok(DriveReply::Done));
    for round in 0..3 {
        let (view, inline) = rig.read("small");
        let held = &view.registers[&VersionId::NULL].entries[0];
        assert_eq!(held.entry.operation, OperationId(1));
        assert_eq!(inline, [shard_of(1, &small).1]);
        assert_eq!(rig.read_shard(2, geometry), Ok(shard.clone()));
        assert_eq!(rig.drive.facts().registers, 2);
        assert_eq!(rig.drive.facts().open_count, round + 1);
        rig.drive.flush();
        crash();
        rig.reopen();
    }
}

#[test]
fn everything_answered_survives_a_simulated_crash() {
    let (disk, rig) = Rig::sim();
    everything_answered_survives(rig, || disk.crash(&SeededRandom::new(5)));
}

#[test]
fn everything_answered_survives_on_a_real_directory() {
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(RealDisk::new(directory.path()).unwrap());
    everything_answered_survives(Rig::new(disk), || {});
}

/// The log stays short under continuous overwrites, because checkpoints replace it and long-lived
/// inline shards are moved out of old segments. Nothing is lost in a crash.
#[test]
fn the_log_is_bounded_and_nothing_is_lost_by_it() {
    let disk = SimDisk::new(1 << 30);
    let small = DriveOptions {
        segment_bytes: 128 << 10,
        batch_bytes_max: 32 << 10,
        tail_segments_max: 2,
        segments_soft_max: 6,
        index: IndexBackend::Memory(MemoryMedium::default()),
        ..options()
    };
    let mut rig = Rig::with(Arc::new(disk.clone()), small);
    let body = |n: u64| format!("body {n} ").repeat(100).into_bytes();
    for n in 1..=2_000 {
        let stays = n % 50 == 0;
        let name = if stays { format!("stays{n}") } else { format!("changes{}", n % 5) };
        rig.put(&name, n, &body(n)).unwrap();
        rig.settle(&name, n).unwrap();
        if n % 20 == 0 {
            run_jobs(&mut rig.drive);
        }
        if n % 700 == 0 {
            rig.drive.flush();
            disk.crash(&SeededRandom::new(n));
            rig.reopen();
        }
    }
    rig.drive.flush();
    let segments = disk.files().iter().filter(|f| f.starts_with("log/")).count();
    assert!(segments <= 12, "{segments} segments");
    assert!(disk.files().iter().any(|f| f.starts_with("runs/")));
    disk.crash(&SeededRandom::new(1));
    rig.reopen();
    for n in (50..=2_000).step_by(50) {
        let (view, inline) = rig.read(&format!("stays{n}"));
        assert_eq!(view.registers.len(), 1, "key {n}");
        assert_eq!(inline, [shard_of(n, &body(n)).1], "key {n}");
    }
    assert_eq!(rig.drive.facts().registers, 40 + 5);
}

/// A power cut between the index update and the manifest leaves the index ahead of the manifest. A
/// key that replay puts and purges must not return from that index. The test cuts the power at
/// every call of the checkpoint.
#[test]
fn an_index_ahead_of_the_manifest_brings_nothing_back() {
    for call in 0..16 {
        let disk = SimDisk::new(1 << 30);
        let index = IndexBackend::Memory(MemoryMedium::default());
        let mut rig = Rig::with(Arc::new(disk.clone()), DriveOptions { index, ..options() });
        run_jobs(&mut rig.drive);
        let tombstone = Entry { kind: EntryKind::Tombstone, ..entry(5, Geometry::EMPTY) };
        rig.call(DriveRequest::Accept(Box::new(accept("k", tombstone, ShardSource::NoData))))
            .unwrap();
        rig.settle("k", 5).unwrap();
        rig.drive.begin_checkpoint();
        rig.drive.flush();
        rig.call(purge("k", 5)).unwrap();
        rig.drive.flush();
        disk.plan(call, InjectedFault::PowerOff);
        rig.drive.tick().into_iter().for_each(|job| drop(job.run()));
        disk.crash(&SeededRandom::new(call));
        rig.reopen();
        run_jobs(&mut rig.drive);
        assert!(rig.read("k").0.registers.is_empty(), "power off at call {call}");
        rig.drive.audit().unwrap();
    }
}

/// INV-DRIVE-GATE: an Accept, and a read and a refusal that depend on it, all wait for its batch.
#[test]
fn no_answer_leaves_before_its_batch_is_durable() {
    let (_, mut rig) = Rig::sim();
    let answers = Arc::new(Mutex::new(Vec::new()));
    let slot = |name: &'static str| {
        let answers = answers.clone();
        Box::new(move |r: DriveResult| answers.lock().unwrap().push((name, r.is_ok())))
    };
    rig.drive.handle(DriveRequest::Accept(Box::new(inline_put("a", 1, b"body"))), slot("accept"));
    let read = Read {
        scope: scope(),
        key: key("a"),
        extent: KeyExtent::Front,
        inline: false,
        known: None,
    };
    rig.drive.handle(DriveRequest::Read(read), slot("read"));
    rig.drive.handle(DriveRequest::Accept(Box::new(inline_put("a", 0, b"older"))), slot("refused"));
    assert!(answers.lock().unwrap().is_empty());
    let job = rig.drive.take_batch().unwrap();
    assert!(rig.drive.take_batch().is_none(), "one batch is in flight");
    let outcome = job.run();
    let expected = [("accept", true), ("read", true), ("refused", false)];
    assert_eq!(*answers.lock().unwrap(), expected);
    rig.drive.batch_done(outcome);
}

/// A small PUT costs one fdatasync, a large one two, a Settle none, and a batch of Accepts one.
#[test]
fn writes_cost_the_syncs_they_may() {
    let (_, mut rig) = Rig::sim();
    rig.put("warm", 1, b"bucket stamp").unwrap();
    let before = rig.syncs();
    rig.put("a", 2, b"small").unwrap();
    assert_eq!(rig.syncs() - before, 1, "a small PUT");
    let (geometry, shard) = shard_of(3, &[7; 300_000]);
    // This creates the first volume, whose syncs are not counted.
    let source = rig.upload("b", 3, &shard, geometry);
    rig.call(DriveRequest::Accept(Box::new(accept("b", entry(3, geometry), source)))).unwrap();
    let before = rig.syncs();
    let (geometry, shard) = shard_of(4, &[8; 300_000]);
    let source = rig.upload("c", 4, &shard, geometry);
    rig.call(DriveRequest::Accept(Box::new(accept("c", entry(4, geometry), source)))).unwrap();
    assert_eq!(rig.syncs() - before, 2, "a large PUT");
    let before = rig.syncs();
    rig.settle("a", 2).unwrap();
    for n in 10..30 {
        let request = DriveRequest::Accept(Box::new(inline_put(&format!("k{n}"), n, b"x")));
        rig.drive.handle(request, Box::new(|r| assert!(r.is_ok())));
    }
    rig.drive.flush();
    assert_eq!(rig.syncs() - before, 1, "a Settle and a batch of Accepts");
    rig.settle("k10", 10).unwrap();
    rig.clock.advance_micros(1_000_001);
    assert!(rig.drive.take_batch().is_some(), "a lone Settle leaves within a second");
}

/// The blocks of an overwritten shard are reused once the new entry is settled, but a pinned shard
/// stays readable. The test overwrites one key until it would have filled a volume several times.
#[test]
fn dropped_bytes_are_used_again_but_not_under_a_reader() {
    let (disk, mut rig) = Rig::sim();
    let body = vec![3; 300_000];
    for n in 1..20 {
        let (geometry, shard) = shard_of(n, &body);
        let source = rig.upload("k", n, &shard, geometry);
        rig.call(DriveRequest::Accept(Box::new(accept("k", entry(n, geometry), source)))).unwrap();
        rig.settle("k", n).unwrap();
        rig.drive.flush();
    }
    let volumes = disk.files().iter().filter(|f| f.starts_with("volumes/")).count();
    assert_eq!(volumes, 1, "blocks are used again");
    assert_eq!(rig.drive.facts().used_bytes, shard_of(1, &body).1.len() as u64);

    let (geometry, shard) = shard_of(19, &body);
    let lease = OperationId(99);
    let pin = |ttl_micros| Pin {
        operations: vec![OperationId(19)],
        lease,
        ttl_micros,
        discards_uploads: false,
        discarded_upload: None,
    };
    rig.call(DriveRequest::Pin(pin(1_000_000))).unwrap();
    rig.put("k", 20, b"new").unwrap();
    rig.settle("k", 20).unwrap();
    rig.drive.flush();
    assert_eq!(rig.read_shard(19, geometry), Ok(shard), "pinned bytes stay readable");
    rig.call(DriveRequest::Pin(pin(0))).unwrap();
    assert!(rig.read_shard(19, geometry).is_err());
}

/// A writer that lost a node reads its finished upload back, and then frees it.
#[test]
fn a_finished_upload_is_readable_until_it_is_discarded() {
    let (_, mut rig) = Rig::sim();
    // The first request records the bucket, and a read would wait for that flush.
    rig.put("other", 2, b"x").unwrap();
    rig.drive.flush();
    let (geometry, shard) = shard_of(1, &vec![7; 700_000]);
    let source = rig.upload("k", 1, &shard, geometry);
    assert_eq!(rig.read_shard(1, geometry), Ok(shard));
    let operations = vec![OperationId(1)];
    let discard = Pin {
        operations,
        lease: OperationId(1),
        ttl_micros: 0,
        discards_uploads: true,
        discarded_upload: None,
    };
    rig.call(DriveRequest::Pin(discard)).unwrap();
    assert!(rig.read_shard(1, geometry).is_err());
    let accept = accept("k", entry(1, geometry), source);
    assert!(rig.call(DriveRequest::Accept(Box::new(accept))).is_err());
}

/// The writer's upload and a restored one have the same operation.
#[test]
fn discarding_one_upload_keeps_the_others() {
    for (operation, is_discarded) in [(1, true), (2, false)] {
        let (_, mut rig) = Rig::sim();
        let (geometry, shard) = shard_of(1, &vec![7; 700_000]);
        let [own, restored] = [(); 2].map(|()| rig.upload("k", 1, &shard, geometry));
        let ShardSource::Upload(handle) = restored else { panic!("not an upload") };
        let discard = Pin {
            operations: vec![OperationId(operation)],
            lease: OperationId(99),
            ttl_micros: 0,
            discards_uploads: false,
            discarded_upload: Some(handle),
        };
        rig.call(DriveRequest::Pin(discard)).unwrap();
        let mut store = |source| {
            rig.call(DriveRequest::Accept(Box::new(accept("k", entry(1, geometry), source))))
        };
        assert_eq!(store(restored).is_err(), is_discarded);
        store(own).unwrap();
    }
}

/// After a restart, the promise ceiling refuses the ballots that a promise had excluded.
#[test]
fn a_promise_survives_a_restart() {
    let (_, mut rig) = Rig::sim();
    let prepare = |n| {
        DriveRequest::Prepare(Box::new(Prepare {
            extent: KeyExtent::Front,
            scope: scope(),
            key: key("k"),
            ballot: ballot(n),
            since: HybridTime(0),
            inline: false,
        }))
    };
    rig.call(prepare(100)).unwrap();
    let lower = rig.put("k", 50, b"late");
    let promised = |r: &DriveResult| format!("{r:?}").contains("Promised");
    assert!(promised(&lower), "{lower:?}");
    rig.reopen();
    let lower = rig.put("k", 101, b"late");
    assert!(promised(&lower), "everything is promised at the ceiling: {lower:?}");
    rig.clock.advance_micros(6_000_000);
    rig.put("k", 6_000_000, b"later").unwrap();
}

/// A new drive knows at once that it has accepted nothing. A reopened drive claims a complete
/// memory only once the maximum clock skew has passed. Without the first rule, concurrent writers
/// of one key got 503 on a new cluster.
#[test]
fn a_new_drive_has_forgotten_nothing() {
    let (_, mut rig) = Rig::sim();
    let remembers = |rig: &mut Rig, n| {
        let since = ballot(n).time;
        let (scope, key, ballot) = (scope(), key("k"), ballot(n + 9_000_000));
        let prepare =
            Prepare { extent: KeyExtent::Front, scope, key, ballot, since, inline: false };
        let reported = rig.call(DriveRequest::Prepare(Box::new(prepare)));
        let Ok(DriveReply::View { view, .. }) = reported else { panic!("{reported:?}") };
        view.remembers
    };
    assert!(remembers(&mut rig, 1));
    rig.reopen();
    assert!(!remembers(&mut rig, 2));
    rig.clock.advance_micros(11_000_000);
    assert!(remembers(&mut rig, 11_000_000));
}

/// Scans and listings of pending items return everything, page by page, also for names with
/// slashes.
#[test]
fn scans_and_pending_items_page_in_order() {
    let (_, mut rig) = Rig::sim();
    let names = ["a", "a/b", "a//", "b", "c"];
    for (n, name) in names.iter().enumerate() {
        rig.put(name, n as u64 + 1, b"x").unwrap();
    }
    let mut sorted = names;
    sorted.sort_unstable();
    let mut start = Bytes::new();
    let mut seen = Vec::new();
    loop {
        let scan = Scan {
            scope: scope(),
            space: Keyspace::Object,
            start: start.clone(),
            end: None,
            limit: 2,
            metadata: false,
            skip_deleted: false,
            skip_markers: false,
            rollup: None,
            versions_from: None,
            digest: false,
        };
        let Ok(DriveReply::Page(page)) = rig.call(DriveRequest::Scan(scan)) else { panic!() };
        seen.extend(page.keys.iter().map(|k| String::from_utf8(k.name.to_vec()).unwrap()));
        let Some(last) = page.keys.last().filter(|_| page.more) else { break };
        start = [&last.name[..], &[0]].concat().into();
    }
    assert_eq!(seen, sorted);
    rig.settle("b", 4).unwrap();
    let list = ListPending { kind: PendingKind::Unsettled, age_micros: 0, after: None, limit: 3 };
    let Ok(DriveReply::Pending(first)) = rig.call(DriveRequest::ListPending(list.clone())) else {
        panic!()
    };
    assert_eq!(first.len(), 3);
    let list = ListPending { after: Some(first[2].cursor.clone()), ..list };
    let Ok(DriveReply::Pending(rest)) = rig.call(DriveRequest::ListPending(list)) else { panic!() };
    assert_eq!(rest.len(), 1);
}

/// A page also ends at a size limit, so that the pages of 16 drives fit into one message. Without
/// it, listing objects with long headers or many parts always failed with 503.
#[test]
fn pages_end_by_bytes_as_well() {
    let (_, mut rig) = Rig::sim();
    for n in 1..=5 {
        let metadata = Bytes::from(vec![b'm'; 500_000]);
        let entry = Entry { metadata, ..entry(n, Geometry::EMPTY) };
        rig.call(DriveRequest::Accept(Box::new(accept(
            &format!("k{n}"),
            entry,
            ShardSource::NoData,
        ))))
        .unwrap();
    }
    let scan = |metadata| Scan {
        scope: scope(),
        space: Keyspace::Object,
        start: Bytes::new(),
        end: None,
        limit: 5,
        metadata,
        skip_deleted: false,
        skip_markers: false,
        rollup: None,
        versions_from: None,
        digest: false,
    };
    for (metadata, keys, more) in [(true, 2, true), (false, 5, false)] {
        let Ok(DriveReply::Page(page)) = rig.call(DriveRequest::Scan(scan(metadata))) else {
            panic!()
        };
        assert_eq!((page.keys.len(), page.more), (keys, more));
    }
}

/// Only a settled tombstone is purged, and an older write is then refused, even after a restart.
#[test]
fn a_purged_register_refuses_what_is_older() {
    let (_, mut rig) = Rig::sim();
    let tombstone = Entry { kind: EntryKind::Tombstone, ..entry(5, Geometry::EMPTY) };
    rig.call(DriveRequest::Accept(Box::new(accept("k", tombstone, ShardSource::NoData)))).unwrap();
    assert!(rig.call(purge("k", 5)).is_err(), "not settled yet");
    rig.settle("k", 5).unwrap();
    rig.call(purge("k", 5)).unwrap();
    rig.drive.flush();
    assert_eq!(rig.drive.facts().registers, 0);
    rig.reopen();
    let late = rig.put("k", 4, b"late");
    let purged =
        Err(DriveError::Refused { drive: DRIVE, refusal: Refusal::Purged { floor: ballot(5) } });
    assert_eq!(late, purged);
    // The restarted drive remembers nothing, so it sends the floor unless the writer is overdue.
    for (micros, floor) in [(30_000_000, Some(ballot(5))), (60_000_000, None)] {
        rig.clock.advance_micros(micros);
        let prepare = Prepare {
            extent: KeyExtent::Front,
            scope: scope(),
            key: key("k"),
            ballot: ballot(micros),
            since: ballot(6).time,
            inline: false,
        };
        let reply = rig.call(DriveRequest::Prepare(Box::new(prepare)));
        let Ok(DriveReply::View { view, .. }) = reply else { panic!("{reply:?}") };
        assert_eq!(view.purge_floor, floor.map(Box::new));
    }
}

/// A drive whose sync has failed serves no more requests. A blank or foreign drive does not open,
/// and a formatted one is not formatted again.
#[test]
fn failed_and_foreign_drives_do_not_serve() {
    let (disk, mut rig) = Rig::sim();
    rig.put("a", 1, b"x").unwrap();
    disk.plan(1, InjectedFault::Fail);
    assert!(rig.put("b", 2, b"y").is_err());
    assert!(rig.put("c", 3, b"z").is_err(), "fenced for good");
    let Ok(DriveReply::Facts(facts)) = rig.call(DriveRequest::Facts) else { panic!() };
    assert!(!facts.state.serves() && !facts.reason.is_empty());

    let clock = || Arc::new(ManualClock::at(START_MICROS));
    let foreign = DriveOptions { cluster: Some(ClusterId(0xbad)), ..options() };
    let opened = Drive::open(Arc::new(disk.clone()), foreign, clock()).map(|_| ());
    assert!(matches!(opened, Err(DriveFault::Foreign { .. })));
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let formatted = Drive::format(&disk, &identity(), &options());
    assert!(matches!(formatted, Err(DriveFault::Formatted { .. })));
    let blank = Drive::open(Arc::new(SimDisk::new(1 << 20)), options(), clock()).map(|_| ());
    assert!(matches!(blank, Err(DriveFault::Blank { .. })));
}
