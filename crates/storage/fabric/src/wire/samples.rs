//! Sample requests and replies, for tests and as fuzzing seeds.

use bytes::Bytes;
use holdfast_drive_api::{
    scrub::{ScrubPass, ScrubPhase, ScrubStatus, ShardCount},
    *,
};
use holdfast_register::{
    Held, HolderMask, KeyExtent, KeyView, Recheck, Refusal, RegisterState, Registers, Remembered,
    ShardStatus,
};
use holdfast_types::{
    Ballot, BucketEpoch, BucketId, BucketPhase, BucketStamp, DriveId, DriveIo, DriveState, Entry,
    EntryKind, ErrorClass, Geometry, HybridTime, Keyspace, OperationId, PartList, RegisterKey,
    ScrubOrder, SetEpoch, SetIndex, ShardIndex, VersionId, WriterId,
};

pub(super) fn ballot(n: u64) -> Ballot {
    Ballot { generation: 2, time: HybridTime(n), writer: WriterId(u128::from(n) << 70) }
}

fn stamp() -> BucketStamp {
    BucketStamp { id: BucketId(7), epoch: BucketEpoch(9), phase: BucketPhase::Deleting }
}

pub(super) fn scope() -> Scope {
    Scope {
        bucket: stamp(),
        set: SetIndex(300),
        set_epoch: SetEpoch(1 << 40),
        ahead_of_clock: true,
    }
}

fn read_request(scope: Scope, key: RegisterKey, extent: KeyExtent, yes: bool) -> DriveRequest {
    let known = yes.then(|| Box::new(entry(1).id()));
    DriveRequest::Read(Read { scope, key, extent, inline: yes, known })
}

fn scan_request(yes: bool) -> DriveRequest {
    DriveRequest::Scan(Scan {
        scope: scope(),
        space: Keyspace::Upload,
        start: Bytes::from_static(b"a"),
        end: yes.then(Bytes::new),
        limit: 5,
        metadata: yes,
        skip_deleted: !yes,
        skip_markers: yes,
        versions_from: yes.then_some(VersionId::NULL),
        digest: yes,
        rollup: Rollup::new(3, Bytes::from_static(b"/")).filter(|_| yes).map(Box::new),
    })
}

pub(super) fn entry(n: u64) -> Entry {
    Entry {
        ballot: ballot(n),
        order: ballot(n - 1),
        operation: OperationId(n.into()),
        kind: EntryKind::Put,
        geometry: Geometry::new(3, 4, 10_240),
        metadata: Bytes::from_static(b"metadata"),
        parts: PartList::EMPTY,
    }
}

pub(super) fn accept(n: u64, source: ShardSource, more: bool) -> DriveRequest {
    let key = RegisterKey::object(BucketId(7), &b"a//\0b"[..]);
    let guard = Guard { key: key.clone(), prefix: Bytes::from_static(b"open") };
    DriveRequest::Accept(Box::new(Accept {
        scope: scope(),
        key,
        version: VersionId(4),
        entry: entry(n),
        shard: ShardIndex(15),
        source,
        guard: more.then_some(guard),
    }))
}

fn repair_requests(key: &RegisterKey) -> Vec<DriveRequest> {
    let mut all = Vec::new();
    let id = OperationId(9);
    for recheck in [None, Some(Recheck::Begin(id)), Some(Recheck::Done(id))] {
        all.push(DriveRequest::Install(Box::new(Install {
            scope: scope(),
            key: key.clone(),
            version: VersionId::NULL,
            entry: entry(5),
            shard: ShardIndex(0),
            source: ShardSource::Held,
            holders: HolderMask(u16::MAX),
            recheck,
        })));
    }
    for kind in [
        PendingKind::Repairs,
        PendingKind::NewRepairs,
        PendingKind::Narrow,
        PendingKind::Unsettled,
        PendingKind::Tombstones,
        PendingKind::Buckets,
        PendingKind::UploadBuckets,
    ] {
        let after = (kind == PendingKind::Repairs).then(Bytes::new);
        all.push(DriveRequest::ListPending(ListPending { kind, age_micros: 1, after, limit: 9 }));
    }
    all
}

pub(super) fn settle_batch(count: usize, register: Vec<u8>) -> DriveRequest {
    let operation = OperationId(u128::MAX);
    let holders = HolderMask(0x8003);
    let item = SettleItem { register: register.into(), operation, holders };
    let items = vec![item; count].into();
    DriveRequest::SettleBatch(SettleBatch { scope: scope(), set_size: 16, items })
}

/// Requests of every kind.
pub fn requests() -> Vec<DriveRequest> {
    let key = RegisterKey::part(BucketId(7), b"k", OperationId(3), 9);
    let (scope, version, operation) = (scope(), VersionId::NULL, OperationId(u128::MAX));
    let inline = ShardSource::Inline(Bytes::from(vec![7; 3000]));
    let upload = ShardSource::Upload(UploadHandle { open: 3, upload: u64::MAX });
    let mut all = vec![
        accept(5, ShardSource::NoData, false),
        accept(5, inline, true),
        accept(6, upload, false),
        accept(6, ShardSource::Held, true),
        accept(7, ShardSource::Missing, true),
        DriveRequest::Settle(Settle {
            scope,
            key: key.clone(),
            version,
            operation,
            holders: HolderMask(3),
            set_size: 16,
        }),
        settle_batch(2, key.encode_register(version)),
        DriveRequest::Purge(Purge { scope, key: key.clone(), version, ballot: ballot(8) }),
        DriveRequest::InstallBucket(scope),
        DriveRequest::Pin(Pin {
            operations: vec![operation, OperationId(1)],
            lease: OperationId(2),
            ttl_micros: 0,
            discards_uploads: true,
            discarded_upload: Some(UploadHandle { open: 3, upload: 4 }),
        }),
        DriveRequest::Facts,
        DriveRequest::Verify(Verify {
            scope,
            key: key.clone(),
            version,
            operation,
            shard: ShardIndex(15),
        }),
    ];
    all.push(DriveRequest::Usage(vec![holdfast_types::BucketId(1), holdfast_types::BucketId(2)]));
    all.extend(scrub_orders());
    all.extend(repair_requests(&key));
    for yes in [false, true] {
        let (ballot, since) = (ballot(1), HybridTime(u64::MAX));
        all.push(DriveRequest::Prepare(Box::new(Prepare {
            extent: if yes { KeyExtent::Through(version) } else { KeyExtent::Only(version) },
            scope,
            key: key.clone(),
            ballot,
            since,
            inline: yes,
        })));
        for extent in [KeyExtent::Front, KeyExtent::Through(version), KeyExtent::Only(version)] {
            all.push(read_request(scope, key.clone(), extent, yes));
        }
        all.push(scan_request(yes));
    }
    all.extend(members().into_iter().map(DriveRequest::Member));
    all
}

fn issued() -> Issued {
    Issued { floor: ballot(4), purge_floor: ballot(5), buckets: vec![stamp(); 2] }
}

fn members() -> Vec<MemberRequest> {
    let membership = Bytes::from_static(b"{}");
    let issue = Issue { set: SetIndex(3), epoch: SetEpoch(u64::MAX), membership };
    let part = RegisterKey::part(BucketId(7), b"k\0", OperationId(3), 9);
    vec![
        MemberRequest::Issue(issue.clone()),
        MemberRequest::Membership,
        MemberRequest::Begin(Begin { issue: issue.clone(), collected: issued() }),
        MemberRequest::Rebuilt(SetEpoch(8)),
        MemberRequest::Ranges,
        MemberRequest::Fill(issue),
        MemberRequest::Filled(Filled { epoch: SetEpoch(9), ranges: ranges() }),
        MemberRequest::ListIndex(ListIndex {
            scope: scope(),
            start: Bytes::new(),
            end: Some(Bytes::from_static(b"e")),
            limit: 7,
        }),
        MemberRequest::RepairPart(Box::new(RepairPart {
            scope: scope(),
            key: part,
            version: VersionId(5),
            operation: OperationId(6),
            geometry: Geometry::new(3, 5, 1 << 20),
            shard: ShardIndex(4),
            source: ShardSource::Inline(Bytes::from_static(b"shard")),
        })),
    ]
}

fn member_replies() -> Vec<MemberReply> {
    let entry = IndexEntry {
        operation: OperationId(1),
        ballot: ballot(2),
        data_shards: 12,
        settled: true,
        shard: ShardStatus::Missing,
        parts_missing: 3,
        body_bytes: 70_000,
    };
    let key = RegisterKey::bucket("photos");
    let line = IndexLine { key, version: VersionId(9), entries: vec![entry; 2] };
    let known = |standing| MemberReply::Membership {
        epoch: SetEpoch(4),
        document: Bytes::from_static(b"{}"),
        standing,
        unfilled: 7,
    };
    vec![
        MemberReply::Issued(issued()),
        MemberReply::Ranges(ranges()),
        MemberReply::Index(IndexPage {
            lines: vec![line],
            gaps: gaps(),
            next: Some(Bytes::new()),
            purge_floor: Some(Ballot::ZERO),
        }),
        MemberReply::Index(IndexPage::default()),
        known(Standing::Counting),
        known(Standing::Joining),
        known(Standing::Rebuilding),
    ]
}

fn ranges() -> Vec<CorruptRange> {
    let range = |standing| CorruptRange {
        start: Bytes::from_static(b"a"),
        end: Bytes::new(),
        upto: holdfast_types::Lsn(5),
        highest: ballot(6),
        epoch: SetEpoch(7),
        standing,
    };
    let since = holdfast_types::Lsn(8);
    vec![
        range(RepairStage::Hidden),
        range(RepairStage::Open(since)),
        range(RepairStage::Filled(since)),
    ]
}

fn gaps() -> Vec<Gap> {
    let first = Bytes::from_static(b"g");
    let end = Some(Bytes::from_static(b"h"));
    vec![Gap { first: first.clone(), end }, Gap { first, end: None }]
}

pub(super) fn view() -> KeyView {
    let held = |n, shard, settled| Held {
        entry: entry(n),
        shard,
        settled,
        holders: HolderMask(if settled { 0xf00f } else { 0 }),
    };
    let entries = vec![
        held(9, ShardStatus::Missing, false),
        held(8, ShardStatus::Present, false),
        held(7, ShardStatus::NoData, true),
    ];
    let at = HybridTime(3);
    KeyView {
        registers: Registers::from_iter([
            (VersionId::NULL, RegisterState { entries }),
            (VersionId(8), RegisterState { entries: vec![held(3, ShardStatus::Present, true)] }),
        ]),
        more: true,
        highest: ballot(9),
        promise: ballot(10),
        memory: vec![Remembered { operation: OperationId(1), ballot: ballot(2), at }],
        remembers: true,
        purge_floor: Some(Box::new(ballot(1))),
        counts: false,
    }
}

fn scrub_orders() -> impl Iterator<Item = DriveRequest> {
    use ScrubOrder::{Pause, Rate, Resume, Start, Status};
    [Status, Start, Pause, Resume, Rate(17)].into_iter().map(DriveRequest::Scrub)
}

fn refusals() -> Vec<Refusal> {
    vec![
        Refusal::Stale { highest: ballot(1) },
        Refusal::Promised { promise: ballot(2) },
        Refusal::BallotReused,
        Refusal::TooFarAhead { now: HybridTime(5) },
        Refusal::Purged { floor: ballot(3) },
        Refusal::BucketOutdated { current: stamp() },
        Refusal::BucketNotLive { current: BucketStamp::REGISTRY },
        Refusal::SetOutdated { current: SetEpoch(0) },
        Refusal::UploadLost,
        Refusal::UploadNotOpen,
        Refusal::Crowded,
        Refusal::NotPurgeable,
        Refusal::Locked,
    ]
}

pub(super) fn facts(state: DriveState) -> DriveReply {
    DriveReply::Facts(DriveFacts {
        drive: DriveId(3),
        path: "/mnt/holdfast1".to_owned(),
        state,
        reason: "because".to_owned(),
        cause: holdfast_types::DriveCause::LostWrites,
        capacity_bytes: 1,
        free_bytes: 2,
        used_bytes: 3,
        registers: 4,
        repairs: 5,
        open_count: 6,
        syncs: 7,
        index_faults: 2,
        device: Box::new(holdfast_drive_api::DeviceFacts {
            file_system: 8,
            shared_free_bytes: 9,
            lacks_inodes: true,
            volume_free_bytes: Some(15),
            log_spare_bytes: Some(10),
            stalled_micros: Some(16),
            footprint: Some(holdfast_types::Footprint::from_counters([11, 12, 13, 14])),
            io: DriveIo {
                reads: 1,
                read_bytes: 2,
                writes: 3,
                written_bytes: 4,
                calls: 5,
                call_micros: 6,
                waiting: 7,
            },
        }),
    })
}

/// Results of every kind.
pub fn results() -> Vec<DriveResult> {
    let drive = DriveId(3);
    let shard = InlineShard {
        operation: OperationId(1),
        shard: ShardIndex(2),
        bytes: Bytes::from_static(b"shard"),
    };
    let scanned = ScannedKey { name: Bytes::from_static(b"n"), view: view() };
    let item = PendingItem {
        cursor: Bytes::from_static(b"c"),
        key: RegisterKey::bucket("photos"),
        version: VersionId(1),
        operation: OperationId(2),
        ballot: ballot(3),
        missing: HolderMask(4),
    };
    let mut all = vec![
        Ok(DriveReply::View { view: view(), inline: vec![shard] }),
        Ok(DriveReply::View { view: KeyView::default(), inline: Vec::new() }),
        Ok(DriveReply::Usage(None)),
        Ok(DriveReply::Usage(Some(vec![
            holdfast_types::BucketUsage::from_counters(
                std::array::from_fn(|at| at as u64)
            );
            2
        ]))),
        Ok(DriveReply::Page(Box::new(ScanPage {
            keys: vec![scanned],
            gaps: gaps(),
            more: true,
            counts: true,
            skipped: gaps(),
            next: Some(Bytes::from_static(b"next")),
            next_version: VersionId(7),
            digest: Some([9; 16]),
        }))),
        Ok(DriveReply::Page(Box::default())),
        Ok(DriveReply::Pending(vec![item])),
        Ok(DriveReply::Done),
    ];
    let pass = ScrubPass {
        pass: 1,
        started_at: 2,
        finished_at: 3,
        read: ShardCount { shards: 4, bytes: 5 },
        missed: ShardCount { shards: 6, bytes: 7 },
        found: 8,
        run_bytes: 9,
        run_missed: 10,
    };
    for phase in [ScrubPhase::Idle, ScrubPhase::Shards, ScrubPhase::Runs] {
        let owed = ShardCount { shards: 11, bytes: 12 };
        let (rate, runs_left, last, complete) = (13, 14, Some(pass), None);
        let paused = true;
        let status =
            ScrubStatus { phase, paused, rate, speed: 15, pass, owed, runs_left, last, complete };
        all.push(Ok(DriveReply::Scrub(Box::new(status))));
    }
    all.extend(member_replies().into_iter().map(|reply| Ok(DriveReply::Member(reply))));
    for status in [ShardStatus::NoData, ShardStatus::Present, ShardStatus::Missing] {
        all.push(Ok(DriveReply::Accepted(status)));
    }
    for state in DriveState::ALL {
        all.push(Ok(facts(state)));
    }
    all.extend(refusals().into_iter().map(|refusal| Err(DriveError::Refused { drive, refusal })));
    all.extend(ErrorClass::ALL.map(|class| Err(DriveError::failed(drive, class, "it failed"))));
    all
}
