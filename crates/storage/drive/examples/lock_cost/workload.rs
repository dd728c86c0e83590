//! The requests that the engine sends to one drive of a busy set of 16, in a bucket without
//! versions.

use std::{
    error::Error,
    ops::Range,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
};

use bytes::Bytes;
use holdfast_drive::{
    Drive, DriveOptions, Identity,
    device::{Disk, real::RealDisk},
    drive::run_jobs,
    host::actor::{DriveHandle, DriveParts},
    log::commits::Completion,
};
use holdfast_drive_api::{
    Accept, DriveReply, DriveRequest, DriveResult, ListPending, PendingKind, Purge, Read, Scope,
    SettleBatch, SettleItem, ShardSource,
};
use holdfast_erasure::{Salt, seal_owned};
use holdfast_register::{HolderMask, KeyExtent};
use holdfast_types::{
    Ballot, BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterId, DriveId, Entry, EntryKind,
    Geometry, HybridTime, OperationId, Parity, PartList, Quorum, RegisterKey, SetEpoch, SetIndex,
    ShardIndex, VersionId, WriterId,
    seam::{Clock, ManualClock, Random, SeededRandom},
};

const DRIVE: DriveId = DriveId(0xd1);
const SET_SIZE: u8 = 16;
const BUCKET: BucketStamp =
    BucketStamp { id: BucketId(0xb), epoch: BucketEpoch(1), phase: BucketPhase::Live };
const SCOPE: Scope =
    Scope { bucket: BUCKET, set: SetIndex(0), set_epoch: SetEpoch(0), ahead_of_clock: false };

const OBJECT_BYTES: u64 = 10 << 10;
const METADATA_BYTES: usize = 100;

/// The drive gets about 16,000 requests a second, so that four arrive during one flush.
const REQUEST_MICROS: u64 = 60;
const PUTS_PER_FLUSH: usize = 4;
const KEYS_PER_DELETE: usize = 20;
const KEYS_PER_SETTLE: usize = 100;
const KEYS_PER_PURGE: usize = 128;
const PENDING_PAGE: u32 = 256;

const START_MICROS: u64 = 1_700_000_000_000_000;
const TICK_MICROS: u64 = 200_000;
const TICKS_PER_LISTING: u64 = 5;
const RESOLVE_AGE_MICROS: u64 = 5_000_000;
const TOMBSTONE_AGE_MICROS: u64 = 140_000_000;

/// Requests that reach the drive together, and are processed without releasing its lock in between.
type Message = Vec<DriveRequest>;

/// Messages that are all sent before their replies are awaited.
type Step = Vec<Message>;

/// A running drive, and the engine's side of it.
pub struct Workload {
    drive: DriveHandle,
    clock: ManualClock,
    ticks: u64,
    next_tick_micros: u64,
    sender: mpsc::Sender<DriveResult>,
    replies: mpsc::Receiver<DriveResult>,
}

/// A manual clock on which no two decisions happen in the same microsecond.
struct RunningClock(ManualClock, AtomicU64);

impl Clock for RunningClock {
    fn wall_micros(&self) -> u64 {
        self.0.wall_micros() + self.1.fetch_add(1, Ordering::Relaxed)
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.monotonic_micros()
    }
}

/// Formats a drive, and writes `keys` objects into three sorted runs.
pub fn fill(directory: &Path, keys: u64) -> Result<(), Box<dyn Error>> {
    std::fs::create_dir(directory)?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(directory)?);
    let set = Some(SetIndex(0));
    let identity = Identity {
        drive: DRIVE,
        cluster: ClusterId(0xc),
        set,
        parity: Parity::DEFAULT,
        formatted_at: 1,
    };
    Drive::format(&disk, &identity, &DriveOptions::default())?;
    let clock = Arc::new(ManualClock::at(START_MICROS));
    let mut drive = Drive::open(disk, DriveOptions::default(), clock)?;
    for first in (0..keys).step_by(1_000) {
        let accepts = keys_of(first..first + 1_000).zip(START_MICROS + first..).map(put);
        for request in writes(accepts.collect(), 1, 1).into_iter().flatten().flatten() {
            drive.handle(request, Box::new(|reply| drop(reply.expect("the drive accepts it"))));
        }
        if (first + 1_000).is_multiple_of(keys / 3) {
            drive.begin_checkpoint();
        }
        run_jobs(&mut drive);
    }
    Ok(())
}

impl Workload {
    /// Opens and starts the drive that [`fill`] has written, an hour later. Its limits keep
    /// checkpoints, merges and compaction out of the phases, where they would fall by chance.
    pub fn open(directory: &Path) -> Result<Self, Box<dyn Error>> {
        let clock = ManualClock::at(START_MICROS + 3_600_000_000);
        let shared: Arc<dyn Clock> = Arc::new(RunningClock(clock.clone(), AtomicU64::new(0)));
        let disk = Arc::new(RealDisk::new(directory)?);
        let options = DriveOptions {
            memtable_bytes_max: 64 << 20,
            replay_micros_max: 60_000_000,
            tail_segments_max: 1_000,
            segments_soft_max: 1_000,
            ..DriveOptions::default()
        };
        let drive = Drive::open(disk, options, shared.clone())?;
        let parts = DriveParts::start(drive, shared, Default::default(), 2, 256, Arc::new(drop))?;
        // A drive that has just been opened refuses the ballots of the next seconds.
        clock.advance_micros(20_000_000);
        let (sender, replies) = mpsc::channel();
        let drive = DriveHandle::new(parts);
        Ok(Self { drive, clock, ticks: 0, next_tick_micros: 0, sender, replies })
    }

    /// PUTs of new keys, with their Settles.
    pub fn puts(&self, numbers: Range<u64>) -> Vec<Step> {
        let accepts = keys_of(numbers).zip(self.clock.wall_micros()..).map(put);
        writes(accepts.collect(), 1, PUTS_PER_FLUSH)
    }

    /// Bulk deletes, with their Settles.
    pub fn deletes(&self, keys: &[RegisterKey]) -> Vec<Step> {
        let accepts = keys.iter().cloned().zip(self.clock.wall_micros()..).map(tombstone);
        writes(accepts.collect(), KEYS_PER_DELETE, 1)
    }

    /// Sends the requests, with the drive's ticks and the workers' listings between them.
    pub async fn run(&mut self, steps: Vec<Step>) {
        for step in steps {
            let count = self.ask(step).await.len() as u64;
            self.pass(count * REQUEST_MICROS, true).await;
        }
    }

    /// Lets the tombstones become old enough for a purge. The drive writes them to a sorted run
    /// meanwhile, and finishes its merges.
    pub async fn age_tombstones(&mut self) {
        for _ in 0..=TOMBSTONE_AGE_MICROS / TICK_MICROS + TICKS_PER_LISTING {
            self.pass(TICK_MICROS, false).await;
            tokio::task::yield_now().await;
        }
        let memtable_bytes = self.drive.metrics().map(|it| it.index.memtable_bytes);
        assert_eq!(memtable_bytes, Some(0), "the memtable was flushed");
    }

    /// Lists, reads and purges all tombstones, as the purger does. Returns their number.
    pub async fn purge(&mut self) -> u64 {
        let mut purged = 0;
        let mut after = None;
        loop {
            let list = list_pending(PendingKind::Tombstones, TOMBSTONE_AGE_MICROS, after);
            let Some(DriveReply::Pending(page)) = self.ask(vec![vec![list]]).await.pop() else {
                unreachable!("a listing replies with a page")
            };
            let Some(last) = page.last() else { return purged };
            after = Some(last.cursor.clone());
            for items in page.chunks(KEYS_PER_PURGE) {
                let extent = KeyExtent::Only(VersionId::NULL);
                let reads = items.iter().map(|item| read(&item.key, extent, false));
                let purges = items.iter().map(|item| {
                    let key = item.key.clone();
                    let purge =
                        Purge { scope: SCOPE, key, version: item.version, ballot: item.ballot };
                    DriveRequest::Purge(purge)
                });
                self.ask(vec![reads.collect()]).await;
                self.ask(vec![purges.collect()]).await;
                self.pass(items.len() as u64 * REQUEST_MICROS, false).await;
                purged += items.len() as u64;
            }
        }
    }

    /// Delivers messages as `LocalNode` and the drive's actor do, and waits for all replies.
    async fn ask(&self, step: Step) -> Vec<DriveReply> {
        let count = step.iter().map(Vec::len).sum();
        for message in step {
            let requests = message.into_iter().map(|request| {
                let sender = self.sender.clone();
                (request, Box::new(move |reply| drop(sender.send(reply))) as Completion)
            });
            if let Err(queued) = self.drive.try_handle(requests.collect::<Vec<_>>(), u64::MAX) {
                self.drive.handle(queued, u64::MAX);
            }
        }
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            tokio::task::yield_now().await;
            replies.extend(self.replies.try_iter().map(|reply| reply.expect("it succeeds")));
        }
        // The log's thread finds no further batch, and goes to sleep.
        tokio::task::yield_now().await;
        replies
    }

    /// Advances the clock, and runs what is due. With `lists`, that includes the listings of the
    /// resolver and the purger, which find nothing that is old enough.
    async fn pass(&mut self, micros: u64, lists: bool) {
        self.clock.advance_micros(micros);
        if self.clock.monotonic_micros() < self.next_tick_micros {
            return;
        }
        self.next_tick_micros = self.clock.monotonic_micros() + TICK_MICROS;
        self.drive.tick();
        self.ticks += 1;
        if lists && self.ticks % TICKS_PER_LISTING == 1 {
            let unsettled = list_pending(PendingKind::Unsettled, RESOLVE_AGE_MICROS, None);
            let tombstones = list_pending(PendingKind::Tombstones, TOMBSTONE_AGE_MICROS, None);
            self.ask(vec![vec![unsettled], vec![tombstones]]).await;
        }
    }
}

/// GETs if `inline` is set, and otherwise STATs.
pub fn reads(keys: &[RegisterKey], inline: bool) -> Vec<Step> {
    keys.iter().map(|key| vec![vec![read(key, KeyExtent::Front, inline)]]).collect()
}

/// Keys like those of warp: 32 clients write random names below their own prefixes.
pub fn keys_of(numbers: Range<u64>) -> impl Iterator<Item = RegisterKey> {
    numbers.map(|number| {
        let client = SeededRandom::new(number % 32).next_u64() as u32;
        let random = SeededRandom::new(number).next_u64();
        RegisterKey::object(BUCKET.id, format!("{client:08x}/{}.{random:016x}.rnd", number / 32))
    })
}

fn read(key: &RegisterKey, extent: KeyExtent, inline: bool) -> DriveRequest {
    DriveRequest::Read(Read { scope: SCOPE, key: key.clone(), extent, inline, known: None })
}

fn list_pending(kind: PendingKind, age_micros: u64, after: Option<Bytes>) -> DriveRequest {
    DriveRequest::ListPending(ListPending { kind, age_micros, after, limit: PENDING_PAGE })
}

/// The Accepts in messages and steps of the given sizes, and a Settle for each group of them.
fn writes(accepts: Vec<Accept>, per_message: usize, per_step: usize) -> Vec<Step> {
    let request = |accept: &Accept| DriveRequest::Accept(Box::new(accept.clone()));
    let item = |accept: &Accept| SettleItem {
        register: accept.key.encode_register(accept.version).into(),
        operation: accept.entry.operation,
        holders: HolderMask::full(SET_SIZE),
    };
    let mut steps = Vec::new();
    for group in accepts.chunks(KEYS_PER_SETTLE) {
        for step in group.chunks(per_message * per_step) {
            let messages = step.chunks(per_message);
            steps.push(messages.map(|message| message.iter().map(request).collect()).collect());
        }
        let items = group.iter().map(item).collect();
        let settle = SettleBatch { scope: SCOPE, set_size: SET_SIZE, items };
        steps.push(vec![vec![DriveRequest::SettleBatch(settle)]]);
    }
    steps
}

fn tombstone((key, micros): (RegisterKey, u64)) -> Accept {
    let time = HybridTime::from_micros(micros);
    let ballot = Ballot { generation: 1, time, writer: WriterId(1) };
    let entry = Entry {
        ballot,
        order: ballot,
        operation: OperationId(SeededRandom::new(micros).next_u128()),
        kind: EntryKind::Tombstone,
        geometry: Geometry::EMPTY,
        metadata: Bytes::new(),
        parts: PartList::EMPTY,
    };
    let source = ShardSource::NoData;
    let version = VersionId::NULL;
    Accept { scope: SCOPE, key, version, entry, shard: ShardIndex(3), source, guard: None }
}

fn put(write: (RegisterKey, u64)) -> Accept {
    let accept = tombstone(write);
    let width = Quorum::with_default_parity(SET_SIZE).width(OBJECT_BYTES, 0);
    let geometry = Geometry::new(width, SET_SIZE, OBJECT_BYTES);
    let salt = Salt { operation: accept.entry.operation, drive: DRIVE, shard: accept.shard };
    let payload = vec![7; geometry.shard_len() as usize - size_of::<u128>()];
    let source = ShardSource::Inline(seal_owned(&salt, 0, payload));
    let metadata = vec![1; METADATA_BYTES].into();
    let entry = Entry { kind: EntryKind::Put, geometry, metadata, ..accept.entry };
    Accept { entry, source, ..accept }
}
