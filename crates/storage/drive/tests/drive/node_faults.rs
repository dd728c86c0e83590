//! Tests of a node whose drives hang or panic: the effect on the other drives, and the recovery.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, TryStreamExt, future::join_all};
use holdfast_drive::{
    Drive, DriveOptions, Identity,
    device::{Access, DeviceHealth, Disk, DiskError, DiskFile, Space, delay::Delay, sim::SimDisk},
    host::supervisor::{NodeConfig, NodeHandle, NodeLimits, Seat, start_supervisor},
    volume::VolumeSizes,
};
use holdfast_drive_api::{
    Accept, DriveReply, DriveRequest, DriveResult, Read, Scope, ShardRead, ShardSource,
    UploadTarget, node::Node,
};
use holdfast_erasure::{Salt, encode_body};
use holdfast_register::KeyExtent;
use holdfast_types::{
    Ballot, BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterId, DriveId, DriveIo,
    DriveState, Entry, EntryKind, ErrorClass, Geometry, HybridTime, OperationId, Parity, PartList,
    RegisterKey, SetEpoch, SetIndex, ShardIndex, VersionId, WriterId, limits, seam::ManualClock,
};

const CLUSTER: ClusterId = ClusterId(1);
const START_MICROS: u64 = 1_700_000_000_000_000;
const TIMEOUT: Duration = Duration::from_secs(20);

/// A simulated disk that panics on demand, as a bug in the drive would.
struct Moody {
    inner: SimDisk,
    panics: Arc<AtomicBool>,
    /// While this is set, a request for the drive's facts hangs under the drive's lock.
    blocks: Arc<AtomicBool>,
}

impl Disk for Moody {
    fn name(&self) -> &str {
        self.inner.name()
    }
    fn delay(&self) -> Delay {
        self.inner.delay()
    }
    fn local_path(&self) -> Option<&Path> {
        None
    }
    fn open(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.inner.open(path, access)
    }
    fn create(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.inner.create(path, access)
    }
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.inner.rename(from, to)
    }
    fn remove(&self, path: &str) -> Result<(), DiskError> {
        self.inner.remove(path)
    }
    fn list(&self, directory: &str) -> Result<Vec<String>, DiskError> {
        self.inner.list(directory)
    }
    fn create_dir(&self, directory: &str) -> Result<(), DiskError> {
        self.inner.create_dir(directory)
    }
    fn sync_dir(&self, directory: &str) -> Result<(), DiskError> {
        self.inner.sync_dir(directory)
    }
    fn space(&self) -> Result<Space, DiskError> {
        assert!(!self.panics.swap(false, Ordering::SeqCst), "planned panic");
        self.inner.space()
    }
    fn health(&self) -> DeviceHealth {
        self.inner.health()
    }
    fn io(&self) -> DriveIo {
        while self.blocks.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.inner.io()
    }
}

/// A node with two drives on one arbiter, and the controls for their faults.
struct Stage {
    node: NodeHandle,
    disks: Vec<SimDisk>,
    panics: Vec<Arc<AtomicBool>>,
    blocks: Arc<AtomicBool>,
}

fn options() -> DriveOptions {
    DriveOptions {
        segment_bytes: 1 << 20,
        volumes: VolumeSizes { first: 1 << 20, max: 4 << 20, reserve: 0 },
        ..DriveOptions::default()
    }
}

async fn stage(operations: usize) -> Stage {
    stage_with(operations, options()).await
}

async fn stage_with(operations: usize, options: DriveOptions) -> Stage {
    let clock = ManualClock::at(START_MICROS);
    let hand = clock.clone();
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(Duration::from_millis(1));
            hand.advance_micros(1_000);
        }
    });
    let disks: Vec<_> = (0..2).map(|_| SimDisk::new(1 << 40)).collect();
    let panics: Vec<_> = (0..2).map(|_| Arc::new(AtomicBool::new(false))).collect();
    let blocks = Arc::new(AtomicBool::new(false));
    let mut seats = Vec::new();
    for (n, (disk, panics)) in disks.iter().zip(&panics).enumerate() {
        let drive = DriveId(n as u128 + 1);
        let set = Some(SetIndex(0));
        let identity = Identity {
            drive,
            cluster: CLUSTER,
            set,
            parity: Parity::DEFAULT,
            formatted_at: START_MICROS,
        };
        let dynamic: Arc<dyn Disk> = Arc::new(disk.clone());
        Drive::format(&dynamic, &identity, &options).unwrap();
        let (inner, panics) = (disk.clone(), Arc::clone(panics));
        let blocks = Arc::clone(&blocks);
        let make = move || {
            let (inner, panics) = (inner.clone(), Arc::clone(&panics));
            Ok(Arc::new(Moody { inner, panics, blocks: blocks.clone() }) as Arc<dyn Disk>)
        };
        let (path, disk) = (format!("sim{n}"), Arc::new(make));
        seats.push(Seat { path, disk, expected: Some(drive), options: None });
    }
    let limits =
        NodeLimits { operations, io_threads: 2, large_chunk_reads: 1, ..NodeLimits::default() };
    let config = NodeConfig {
        remembered: std::sync::Arc::new(|_| holdfast_drive::DriveProgress::default()),
        name: "sim".to_owned(),
        cluster: CLUSTER,
        seats,
        options,
        limits,
        arbiters: Some(1),
        clock: Arc::new(clock),
    };
    let node = start_supervisor(config).unwrap();
    assert!(node.opened(TIMEOUT).await);
    Stage { node, disks, panics, blocks }
}

fn scope() -> Scope {
    let bucket = BucketStamp { id: BucketId(5), epoch: BucketEpoch(1), phase: BucketPhase::Live };
    Scope { bucket, set: SetIndex(0), set_epoch: SetEpoch(0), ahead_of_clock: false }
}

fn accept(n: u64) -> DriveRequest {
    let time = HybridTime(HybridTime::from_micros(START_MICROS).0 + n);
    let ballot = Ballot { generation: 1, time, writer: WriterId(3) };
    let entry = Entry {
        ballot,
        order: ballot,
        operation: OperationId(u128::from(n) + 1),
        kind: EntryKind::Put,
        geometry: Geometry::EMPTY,
        metadata: bytes::Bytes::from_static(b"meta"),
        parts: PartList::EMPTY,
    };
    DriveRequest::Accept(Box::new(Accept {
        scope: scope(),
        key: key(n),
        version: VersionId::NULL,
        entry,
        shard: ShardIndex(0),
        source: ShardSource::NoData,
        guard: None,
    }))
}

fn key(n: u64) -> RegisterKey {
    RegisterKey::object(BucketId(5), format!("key {n}"))
}

async fn one(node: &dyn Node, drive: u128, request: DriveRequest, wait: Duration) -> DriveResult {
    node.call(wait, vec![(DriveId(drive), request)]).await.remove(0)
}

fn is_done(result: &DriveResult) -> bool {
    matches!(result, Ok(DriveReply::Accepted(_)))
}

async fn holds(node: &dyn Node, drive: u128, n: u64) -> bool {
    let read =
        Read { scope: scope(), key: key(n), extent: KeyExtent::Front, inline: false, known: None };
    let result = one(node, drive, DriveRequest::Read(read), TIMEOUT).await;
    matches!(result, Ok(DriveReply::View { view, .. }) if !view.registers.is_empty())
}

/// INV-ACTOR-1: calls to a hung drive end at their deadline, and another drive on the same arbiter
/// keeps serving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_drive_costs_the_others_nothing() {
    let stage = stage(limits::BATCH_REQUESTS_MAX).await;
    let node = stage.node.node();
    assert!(is_done(&one(&*node, 1, accept(1), TIMEOUT).await));
    stage.disks[0].hang();
    let short = Duration::from_millis(100);
    for n in 2..12 {
        let late = one(&*node, 1, accept(n), short).await.unwrap_err();
        assert_eq!(late.class(), ErrorClass::TimedOut);
        assert!(is_done(&one(&*node, 2, accept(n), TIMEOUT).await), "the sibling serves");
    }
    stage.disks[0].resume();
    assert!(is_done(&one(&*node, 1, accept(50), TIMEOUT).await));
    for n in 2..12 {
        assert!(holds(&*node, 2, n).await);
    }
    assert!(stage.node.shutdown(TIMEOUT).await);
}

/// A device that hangs in a lookup below the memtable blocks only its own drive. The other drive on
/// the same arbiter replies while reads and overwrites of the first one wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_look_up_holds_its_own_drive_alone() {
    let small_bytes = 8 << 10;
    let small = DriveOptions { memtable_bytes_max: small_bytes, ..options() };
    let stage = stage_with(limits::BATCH_REQUESTS_MAX, small).await;
    let node = stage.node.node();
    for n in 0..40 {
        for drive in [1, 2] {
            // Writes are refused while a full memtable waits to be flushed.
            while !is_done(&one(&*node, drive, accept(n), TIMEOUT).await) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
    // Wait until only the last keys are in the memtable, and not those that are read below.
    let in_memory = || stage.node.metrics()[0].drive.as_ref().unwrap().index.memtable_bytes;
    let mut waited = 0;
    while in_memory() > small_bytes {
        tokio::time::sleep(Duration::from_millis(20)).await;
        waited += 1;
        assert!(waited < 1_000, "no checkpoint came");
    }
    stage.disks[0].hang();
    let mut late = Vec::new();
    for n in 0..10 {
        let read = Read {
            scope: scope(),
            key: key(n),
            extent: KeyExtent::Front,
            inline: false,
            known: None,
        };
        for request in [DriveRequest::Read(read), accept(100 + n)] {
            let node = Arc::clone(&node);
            late.push(tokio::spawn(async move { one(&*node, 1, request, TIMEOUT).await }));
        }
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    for n in 0..40 {
        assert!(holds(&*node, 2, n).await);
        // The memtable may be full for a while, so any reply will do.
        drop(one(&*node, 2, accept(1_000 + n), TIMEOUT).await);
    }
    assert!(late.iter().all(|late| !late.is_finished()), "the sibling waited for them");
    stage.disks[0].resume();
    for late in late {
        assert!(late.await.unwrap().is_ok());
    }
    for n in 0..40 {
        assert!(holds(&*node, 1, n).await);
    }
    assert!(stage.node.shutdown(TIMEOUT).await);
}

/// A hung drive can hold only its share of the node's permits, here two of eight. Further calls to
/// it fail at once with `Overloaded`, and the other drive keeps serving. A request that has timed
/// out counts against the share until the drive finishes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_drive_holds_its_share_alone() {
    let stage = stage(8).await;
    let node = stage.node.node();
    stage.disks[0].hang();
    let wait = Duration::from_secs(2);
    let mut calls = join_all((0..2).map(|n| one(&*node, 1, accept(n), wait)));
    assert!((&mut calls).now_or_never().is_none(), "both are sent, and wait");
    for n in 0..20 {
        let refused = one(&*node, 1, accept(50 + n), TIMEOUT).await.unwrap_err();
        assert_eq!(refused.class(), ErrorClass::Overloaded);
        assert!(is_done(&one(&*node, 2, accept(n), TIMEOUT).await), "its sibling serves");
    }
    let too_many = (0..9).map(|n| (DriveId(2), accept(n))).collect();
    let refused = node.call(TIMEOUT, too_many).await;
    assert!(refused.iter().all(|r| r.as_ref().unwrap_err().class() == ErrorClass::Overloaded));
    for answer in calls.await {
        assert_eq!(answer.unwrap_err().class(), ErrorClass::TimedOut);
    }
    let refused = one(&*node, 1, accept(90), TIMEOUT).await.unwrap_err();
    assert_eq!(refused.class(), ErrorClass::Overloaded, "two are still under way at the drive");
    let facts = one(&*node, 1, DriveRequest::Facts, TIMEOUT).await;
    let Ok(DriveReply::Facts(facts)) = facts else {
        panic!("a health check is refused: {facts:?}")
    };
    assert!(facts.device.stalled_micros > Some(0), "{facts:?}");
    stage.disks[0].resume();
    let mut waits = 0;
    while !is_done(&one(&*node, 1, accept(100), TIMEOUT).await) {
        tokio::time::sleep(Duration::from_millis(20)).await;
        waits += 1;
        assert!(waits < 1_000, "it should serve again");
    }
    assert!(stage.node.shutdown(TIMEOUT).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_checks_fail_at_once_while_the_lock_of_a_drive_hangs() {
    let stage = stage(8).await;
    let node = stage.node.node();
    let check = || one(&*node, 1, DriveRequest::Facts, Duration::from_millis(100));
    stage.blocks.store(true, Ordering::SeqCst);
    let mut waits = 0;
    while !check().await.unwrap_err().to_string().contains("stopped taking requests") {
        waits += 1;
        assert!(waits < 600, "the node should notice");
    }
    assert!(waits > 1, "a short wait is not a hang");
    let error = check().now_or_never().expect("it does not wait").unwrap_err();
    assert_eq!(error.class(), ErrorClass::TimedOut);
    stage.blocks.store(false, Ordering::SeqCst);
    assert!(is_done(&one(&*node, 1, accept(1), TIMEOUT).await));
    assert!(one(&*node, 1, DriveRequest::Facts, TIMEOUT).await.is_ok());
    assert!(stage.node.shutdown(TIMEOUT).await);
}

/// An upload soon gives up a hung drive, instead of waiting as it would for a slow client. It
/// succeeds on the other drive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_leaves_a_drive_that_hangs() {
    let stage = stage(limits::BATCH_REQUESTS_MAX).await;
    let (operation, geometry) = (OperationId(9), Geometry::new(1, 2, 200_000));
    let drives = [(DriveId(1), ShardIndex(0)), (DriveId(2), ShardIndex(1))];
    let salts = drives.map(|(drive, shard)| Salt { operation, drive, shard });
    let shards = encode_body(&geometry, &vec![7; 200_000], &salts);
    let target = |(drive, shard)| {
        let (scope, key) = (scope(), key(1));
        UploadTarget { drive, scope, key, operation, shard, geometry }
    };
    let mut upload = stage.node.node().upload(drives.map(target).into()).await.unwrap();
    stage.disks[0].hang();
    for (at, shard) in shards.into_iter().enumerate() {
        upload.send(at, shard).await.unwrap();
    }
    let began = std::time::Instant::now();
    let ended = upload.finish().await;
    assert!(began.elapsed() < Duration::from_secs(8), "{:?}", began.elapsed());
    assert_eq!(ended[0].as_ref().unwrap_err().class(), ErrorClass::TimedOut);
    assert!(ended[1].is_ok(), "{ended:?}");
    stage.disks[0].resume();
    assert!(stage.node.shutdown(TIMEOUT).await);
}

/// A writer starts again without an unavailable drive, but passes an overload on to its client
/// (seed 992714).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drive_that_closes_during_an_upload_is_unavailable() {
    let stage = stage(limits::BATCH_REQUESTS_MAX).await;
    let geometry = Geometry::new(1, 1, 200_000);
    let salt = Salt { operation: OperationId(9), drive: DriveId(1), shard: ShardIndex(0) };
    let Salt { operation, drive, shard } = salt;
    let target = UploadTarget { drive, scope: scope(), key: key(1), operation, shard, geometry };
    let mut upload = stage.node.node().upload(vec![target]).await.unwrap();
    assert!(stage.node.shutdown(TIMEOUT).await);
    let blocks = encode_body(&geometry, &vec![7; 200_000], &[salt]).remove(0);
    let sent = upload.send(0, blocks).await;
    let error = sent.and(upload.finish().await.remove(0)).unwrap_err();
    assert_eq!(error.class(), ErrorClass::Unavailable, "{error}");
}

/// A drive whose device hangs reports itself as suspect, with a reason, and becomes healthy again
/// afterwards. The other drive stays healthy and keeps replying.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_drive_is_suspect_and_slows_nobody() {
    let stage = stage(limits::BATCH_REQUESTS_MAX).await;
    let node = stage.node.node();
    stage.disks[0].hang();
    let hung = Arc::clone(&node);
    let writer = tokio::spawn(async move { one(&*hung, 1, accept(1), TIMEOUT).await });
    let state = |at: usize| {
        let handle = stage.node.clone();
        async move { handle.drives(TIMEOUT).await.remove(at) }
    };
    let began = std::time::Instant::now();
    let mut n = 0;
    while state(0).await.state != DriveState::Suspect {
        assert!(is_done(&one(&*node, 2, accept(n), TIMEOUT).await));
        n += 1;
        assert!(began.elapsed() < Duration::from_secs(20), "it should be suspect");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(state(0).await.reason.contains("node's other drives"));
    assert_eq!(state(1).await.state, DriveState::Healthy);
    assert!(n > 0 && !writer.is_finished(), "the sibling waited for it");
    stage.disks[0].resume();
    assert!(is_done(&writer.await.unwrap()));
    let began = std::time::Instant::now();
    while state(0).await.state != DriveState::Healthy {
        assert!(began.elapsed() < Duration::from_secs(30), "it should be well again");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(stage.node.shutdown(TIMEOUT).await);
}

/// A panic affects only its own drive, which is reopened with all acknowledged writes. A drive that
/// keeps panicking becomes faulty.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drive_that_panics_is_opened_again() {
    let stage = stage(1_000).await;
    let node = stage.node.node();
    for round in 0..4 {
        assert!(is_done(&one(&*node, 1, accept(round), TIMEOUT).await));
        let opens = open_count(&stage.node).await;
        stage.panics[0].store(true, Ordering::SeqCst);
        let mut waits = 0;
        while open_count(&stage.node).await.is_none_or(|now| Some(now) <= opens) {
            tokio::time::sleep(Duration::from_millis(50)).await;
            assert!(is_done(&one(&*node, 2, accept(1_000 + round * 200 + waits), TIMEOUT).await));
            waits += 1;
            assert!(waits < 199, "it does not come back");
        }
        for n in 0..=round {
            assert!(holds(&*node, 1, n).await, "write {n} is lost in round {round}");
        }
    }
    stage.panics[0].store(true, Ordering::SeqCst);
    let mut waits = 0;
    while stage.node.drives(TIMEOUT).await[0].state != DriveState::Faulty {
        tokio::time::sleep(Duration::from_millis(50)).await;
        waits += 1;
        assert!(waits < 200, "it should be given up");
    }
    let refused = one(&*node, 1, accept(99), TIMEOUT).await.unwrap_err();
    assert_eq!(refused.class(), ErrorClass::Unavailable);
    assert!(is_done(&one(&*node, 2, accept(99), TIMEOUT).await));
    assert!(stage.node.shutdown(TIMEOUT).await);
}

/// A drive that has died is reopened only once, even if `reseat` is called for it meanwhile. A
/// second drive in the same directory would overwrite the first one's log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drive_that_died_is_opened_once() {
    let stage = stage(1_000).await;
    let node = stage.node.node();
    assert!(is_done(&one(&*node, 1, accept(1), TIMEOUT).await));
    let opens = open_count(&stage.node).await.expect("it serves");
    stage.panics[0].store(true, Ordering::SeqCst);
    while open_count(&stage.node).await.is_some() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for _ in 0..20 {
        stage.node.reseat(0, DriveId(1));
    }
    let mut waits = 0;
    let now = loop {
        if let Some(now) = open_count(&stage.node).await {
            break now;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        waits += 1;
        assert!(waits < 200, "it does not come back");
    };
    // A second opening would raise the count a moment later.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!((now, open_count(&stage.node).await), (opens + 1, Some(opens + 1)));
    assert!(holds(&*node, 1, 1).await);
    assert!(stage.node.shutdown(TIMEOUT).await);
}

/// The open count of drive 1, or `None` while it is not healthy.
async fn open_count(node: &NodeHandle) -> Option<u64> {
    let facts = node.drives(TIMEOUT).await.remove(0);
    (facts.state == DriveState::Healthy).then_some(facts.open_count)
}

/// Uploads and accepts a body with one shard. Returns the shard, and a read of all of it.
async fn store_shard(node: &dyn Node, size: usize) -> (bytes::Bytes, ShardRead) {
    let operation = OperationId(2);
    let geometry = Geometry::new(1, 1, size as u64);
    let salt = Salt { operation, drive: DriveId(1), shard: ShardIndex(0) };
    let shard = encode_body(&geometry, &vec![7; size], &[salt]).remove(0);
    let (drive, shard_index) = (DriveId(1), ShardIndex(0));
    let target = UploadTarget {
        drive,
        scope: scope(),
        key: key(1),
        operation,
        shard: shard_index,
        geometry,
    };
    let mut upload = node.upload(vec![target]).await.unwrap();
    upload.send(0, shard.clone()).await.unwrap();
    let handle = upload.finish().await.remove(0).unwrap();
    let DriveRequest::Accept(mut accept) = accept(1) else { unreachable!() };
    (accept.entry.geometry, accept.source) = (geometry, ShardSource::Upload(handle));
    assert!(is_done(&one(node, 1, DriveRequest::Accept(accept), TIMEOUT).await));
    let read = ShardRead {
        drive,
        scope: scope(),
        operation,
        shard: shard_index,
        geometry,
        first_block: 0,
        block_count: geometry.stripe_count(),
        verify: false,
        excerpt: None,
        flow: Default::default(),
    };
    (shard, read)
}

/// The node has memory for one read with large chunks. The shard has ten blocks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_are_large_while_both_the_reader_and_the_node_have_room() {
    let stage = stage(limits::BATCH_REQUESTS_MAX).await;
    let node = stage.node.node();
    let (shard, read) = store_shard(&*node, 1_200_000).await;
    let open = async |block_count, has_room_for_large_chunks| {
        let mut read = ShardRead { block_count, ..read.clone() };
        read.flow.has_room_for_large_chunks = has_room_for_large_chunks;
        node.read_shard(read).await.unwrap()
    };
    let count_chunks = async |stream: holdfast_drive_api::node::BlockStream| {
        let chunks: Vec<_> = stream.map_ok(|blocks| blocks.bytes).try_collect().await.unwrap();
        assert!(shard.starts_with(&chunks.concat()));
        chunks.len()
    };
    let [usual, first, second] =
        [open(10, false).await, open(10, true).await, open(10, true).await];
    assert_eq!(count_chunks(usual).await, 5);
    assert_eq!(count_chunks(first).await, 3);
    assert_eq!(count_chunks(second).await, 5);
    assert_eq!(count_chunks(open(8, true).await).await, 1);
    assert!(stage.node.shutdown(TIMEOUT).await);
}

/// With `verify`, the drive checks each block and marks it as verified. It returns a corrupt block
/// unchanged and unmarked, for the reader to detect and report (INV-BLOCK-1). Without `verify`, as
/// for a remote reader, it marks no block.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_are_verified_on_their_way_out_for_who_asks() {
    let stage = stage(limits::BATCH_REQUESTS_MAX).await;
    let node = stage.node.node();
    let (shard, read) = store_shard(&*node, 300_000).await;
    let read = async |verify| {
        let read = ShardRead { verify, ..read.clone() };
        let blocks: Vec<_> = node.read_shard(read).await.unwrap().try_collect().await.unwrap();
        let bytes: Vec<u8> = blocks.iter().flat_map(|blocks| blocks.bytes.to_vec()).collect();
        (bytes, blocks.iter().map(|blocks| blocks.verified).collect::<Vec<_>>())
    };
    assert_eq!(read(true).await, (shard.to_vec(), vec![true; 3]));
    assert_eq!(read(false).await, (shard.to_vec(), vec![false, false]));
    let disk = &stage.disks[0];
    let volume = disk.files().into_iter().find(|path| path.ends_with(".vol")).unwrap();
    let mut content = vec![0; disk.len_of(&volume).unwrap() as usize];
    disk.open(&volume, Access::Cached).unwrap().read_at(0, &mut content).unwrap();
    let begin = content.windows(64).position(|bytes| bytes == &shard[..64]).unwrap();
    disk.flip_bits(&volume, begin as u64 + 290_000, 1);
    let (bytes, verified) = read(true).await;
    assert_eq!(verified, [true, true, false]);
    assert!(bytes.len() == shard.len() && bytes != shard, "as it lies");
    assert!(stage.node.shutdown(TIMEOUT).await);
}
