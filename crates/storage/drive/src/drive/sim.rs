//! [`SimDrive`]: a real drive on a [`SimDisk`], for tests of the layers above it. The caller does
//! the work of the drive's threads, so a request takes no time and an idle drive needs no timer.

use std::{
    collections::BTreeMap,
    sync::{Arc, mpsc},
};

use bytes::Bytes;
use holdfast_drive_api::{
    CorruptRange, DriveError, DriveRequest, DriveResult, RepairStage, ShardRead, Standing,
    UploadHandle, UploadTarget,
};
use holdfast_register::KeyState;
use holdfast_types::{
    Ballot, BucketId, DriveId, HybridTime, Lsn, OperationId, RegisterKey, SetEpoch, seam::Clock,
};

use crate::{
    device::{Access, BLOCK_U64, Disk, DiskFile, identity::Identity, sim::SimDisk},
    log::{record::Record, segment::segment_path},
    lsm::key_range::prefix_end,
    options::DriveOptions,
    state::core::Core,
    value::{LOCATION_SPACE, LocationRecord, ShardLocation, Value},
    volume::{read::ShardReader, volume_path},
};

use super::{Drive, ReadJob, TICK, run_jobs};

const CAPACITY_BYTES: u64 = 1 << 40;

/// The interval between rounds of maintenance, the same as for a drive's actor.
const TICK_MICROS: u64 = TICK.as_micros() as u64;

/// The most missed rounds that a drive catches up on after it was idle. Erasing a bucket takes
/// three rounds.
const MISSED_TICKS_MAX: u64 = 3;

/// A drive, with ways to inspect and damage what it stores. Methods that return no `Result` panic
/// if the drive fails.
pub struct SimDrive {
    drive: Drive,
    disk: SimDisk,
    next_tick_micros: u64,
}

impl SimDrive {
    /// Formats and opens a drive.
    #[must_use]
    pub fn new(identity: &Identity, standing: Standing, clock: Arc<dyn Clock>) -> Self {
        let disk = SimDisk::new(CAPACITY_BYTES);
        let device: Arc<dyn Disk> = Arc::new(disk.clone());
        let options = DriveOptions { segment_bytes: 2 << 20, ..DriveOptions::default() };
        Drive::format_as(&device, identity, &options, standing).expect("the disk is blank");
        let drive = Drive::open(device, options, clock).expect("the disk is formatted");
        Self { drive, disk, next_tick_micros: 0 }
    }

    /// Opens the drive again without closing it, as after its process was killed.
    pub fn restart(&mut self) {
        self.catch_up();
        let Core { disk, options, clock, .. } = self.core();
        let opened = Drive::open(disk.clone(), options.clone(), clock.clone());
        self.drive = opened.expect("a killed drive recovers");
    }

    /// A copy of the running drive, as a volume snapshot would have it.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        let disk = self.disk.fork();
        let Core { options, clock, .. } = self.core();
        let opened = Drive::open(Arc::new(disk.clone()), options.clone(), clock.clone());
        Self { drive: opened.expect("a snapshot recovers"), disk, next_tick_micros: 0 }
    }

    /// Does the maintenance that has become due.
    pub fn catch_up(&mut self) {
        let now = self.core().micros();
        let Some(late_micros) = now.checked_sub(self.next_tick_micros) else { return };
        self.next_tick_micros = now + TICK_MICROS;
        for _ in 0..(1 + late_micros / TICK_MICROS).min(MISSED_TICKS_MAX) {
            run_jobs(&mut self.drive);
        }
    }

    /// Writes the memtable to a sorted run.
    pub fn checkpoint(&mut self) {
        self.drive.begin_checkpoint();
        run_jobs(&mut self.drive);
    }

    /// Carries out a request.
    pub fn call(&mut self, request: DriveRequest) -> DriveResult {
        self.complete(|drive, done| drive.handle(request, done))
    }

    /// Opens a shard for reading.
    pub fn open_shard(&mut self, read: &ShardRead) -> Result<ShardReader, DriveError> {
        self.complete(|drive, done| drive.open_shard(read, done))
    }

    /// Writes a whole shard to the volumes.
    pub fn upload(&self, target: &UploadTarget, shard: &[u8]) -> Result<UploadHandle, DriveError> {
        let mut upload = self.drive.upload_port().begin(target)?;
        upload.write(shard)?;
        upload.finish()
    }

    fn complete<T: Send + 'static>(
        &mut self,
        begin: impl FnOnce(&mut Drive, Box<dyn FnOnce(T) + Send>),
    ) -> T {
        self.catch_up();
        let drive = &mut self.drive;
        let (sender, reply) = mpsc::sync_channel(1);
        begin(drive, Box::new(move |result| drop(sender.send(result))));
        while let Some(batch) = drive.take_batch() {
            drive.batch_done(batch.run());
        }
        reply.try_recv().unwrap_or_else(|_| {
            run_jobs(drive);
            drive.take_read_jobs().into_iter().for_each(ReadJob::run);
            reply.try_recv().expect("a drive with no work left has replied")
        })
    }

    const fn core(&self) -> &Core {
        &self.drive.parts.core
    }
}

/// Inspection.
impl SimDrive {
    /// Its identity.
    #[must_use]
    pub const fn id(&self) -> DriveId {
        self.core().id()
    }

    /// Whether it is joining, rebuilding or counts towards quorums.
    #[must_use]
    pub const fn standing(&self) -> Standing {
        self.core().table.facts.standing
    }

    /// The set epoch that it has adopted.
    #[must_use]
    pub const fn set_epoch(&self) -> SetEpoch {
        self.core().table.facts.set_epoch
    }

    /// The ballot at or below which it promises and accepts nothing.
    #[must_use]
    pub const fn floor(&self) -> Ballot {
        self.core().promises.floor
    }

    /// The corrupt ranges of registers that are not yet refilled from other drives.
    #[must_use]
    pub fn ranges(&self) -> Vec<CorruptRange> {
        let all = self.core().table.layers.corruption().all().iter();
        all.filter(|range| range.is_of_registers() && range.is_unfilled()).cloned().collect()
    }

    /// What it holds for a key.
    #[must_use]
    pub fn state(&self, key: &RegisterKey) -> KeyState {
        let encoded = key.encode();
        let end = prefix_end(&encoded).expect("a key begins with its keyspace");
        let mut state = self.keys(&encoded, &end).remove(key).unwrap_or_default();
        self.core().promises.complete(&encoded, HybridTime::default(), &mut state);
        state
    }

    /// The keys that have a register, in all keyspaces.
    #[must_use]
    pub fn keys_held(&self) -> Vec<RegisterKey> {
        self.keys(&[1], &[LOCATION_SPACE]).into_keys().collect()
    }

    /// The number of [`Self::keys_held`].
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.keys_held().len()
    }

    /// The number of a bucket's registers, in all keyspaces.
    #[must_use]
    pub fn registers_of(&self, bucket: BucketId) -> usize {
        let keys = self.keys(&[1], &[LOCATION_SPACE]).into_iter();
        keys.filter(|(key, _)| key.bucket == bucket).map(|(_, state)| state.registers.len()).sum()
    }

    /// The number of shards that entries name or readers have pinned.
    #[must_use]
    pub fn shard_count(&self) -> usize {
        let named = self.locations(&[LOCATION_SPACE]).filter(|record| !record.location.is_none());
        named.count() + self.core().pins.lingering_count()
    }

    /// The number of shards that it has found corrupt and that are not healed yet.
    #[must_use]
    pub fn corrupt_count(&self) -> usize {
        self.locations(&[LOCATION_SPACE]).filter(|record| record.corrupt).count()
    }

    /// Whether it stores the operation's shard.
    #[must_use]
    pub fn has_shard(&self, operation: OperationId) -> bool {
        !self.spans(operation).is_empty() && !self.is_lost(operation)
    }

    /// Whether [`Self::lose_shard`] has erased the shard, and it was not written again.
    #[must_use]
    pub fn is_lost(&self, operation: OperationId) -> bool {
        self.spans(operation).first().is_some_and(|span| {
            let mut bytes = vec![0; span.len.min(BLOCK_U64) as usize];
            self.file(span).read_at(span.offset, &mut bytes).expect("the disk works");
            bytes.iter().all(|byte| *byte == ERASED)
        })
    }

    /// The number of finished uploads that no entry names.
    #[must_use]
    pub fn upload_count(&self) -> usize {
        self.core().uploads.shared.finished.lock().len()
    }

    /// The number of *pins*, with which readers keep shards from being freed. A reader's lease has
    /// one pin for each operation that it covers.
    #[must_use]
    pub fn pin_count(&self) -> usize {
        self.core().pins.count()
    }

    fn records(&self, start: &[u8], end: &[u8]) -> Vec<(Bytes, Arc<Value>)> {
        let mut records = Vec::new();
        let mut next = Some(Bytes::copy_from_slice(start));
        while let Some(start) = next {
            let page = self.core().table.layers.scan_blocking(&start, Some(end));
            let page = page.expect("the disk works");
            records.extend(page.items);
            next = page.next;
        }
        records
    }

    fn keys(&self, start: &[u8], end: &[u8]) -> BTreeMap<RegisterKey, KeyState> {
        let mut keys = BTreeMap::<_, KeyState>::new();
        for (register, value) in self.records(start, end) {
            let Value::Register(record) = &*value else { continue };
            let (key, version) =
                RegisterKey::decode_register(&register).expect("the key is a register key");
            keys.entry(key).or_default().registers.insert(version, record.state.clone());
        }
        keys
    }

    fn locations(&self, prefix: &[u8]) -> impl Iterator<Item = LocationRecord> + use<> {
        let end = prefix_end(prefix).expect("other keyspaces follow");
        self.records(prefix, &end).into_iter().filter_map(|(_, value)| match &*value {
            Value::Location(record) => Some(record.clone()),
            _ => None,
        })
    }

    fn spans(&self, operation: OperationId) -> Vec<ShardSpan> {
        let named = self.locations(&LocationRecord::key(operation)).next();
        let record = named.or_else(|| self.core().pins.lingering(operation).cloned());
        ShardSpan::of(record.unwrap_or_default().location)
    }

    fn file(&self, span: &ShardSpan) -> Arc<dyn DiskFile> {
        self.disk.open(&span.path, Access::Direct).expect("a shard's file exists")
    }
}

/// What a lost shard is overwritten with.
const ERASED: u8 = 0xe5;

/// Opens the ranges of registers that were hidden before `epoch` without their intact keys, as
/// releases before 0.3 did.
pub fn void_registers(drive: &mut Drive, epoch: SetEpoch) {
    let core = &mut drive.parts.core;
    let floor = core.promises.highest().max(core.table.highest).max(core.table.facts.floor);
    assert!(core.record(&Record::Fill { epoch, floor }, true).is_ok(), "the log has space");
    drive.flush();
}

/// Begins a recount of the hidden ranges of shard locations without their intact keys, as releases
/// before 0.3 did.
pub fn void_locations(drive: &mut Drive) {
    let recount = Record::Recount { pending: false };
    assert!(drive.parts.core.record(&recount, true).is_ok(), "the log has space");
    drive.flush();
}

/// Faults.
impl SimDrive {
    /// Leaves only enough space for deletes and the cluster's records, or frees the space again.
    pub fn set_full(&mut self, is_full: bool) {
        let core = &mut self.drive.parts.core;
        let space = self.disk.space().expect("the disk works");
        let full = space.capacity_bytes - space.free_bytes + core.options.volumes.reserve / 6;
        self.disk.set_capacity(if is_full { full } else { CAPACITY_BYTES });
        core.room.device = self.disk.space().expect("the disk works");
        core.share_space();
    }

    /// Promises `ballot` for every key. A restart does the same with the promise ceiling, which is
    /// the durable upper limit of the drive's promises.
    pub fn promise_all(&mut self, ballot: Ballot) {
        self.record(&Record::Ceiling(ballot));
        self.drive.parts.core.promises.floor = self.floor().max(ballot);
    }

    /// Records the keys from `first` up to, but not including, `end` as lost in a corrupt run.
    pub fn hide(&mut self, first: RegisterKey, end: RegisterKey) {
        self.checkpoint();
        // The repair of an earlier range may have begun another checkpoint.
        while self.core().table.layers.is_flushing() {
            run_jobs(&mut self.drive);
        }
        self.record(&Record::Corruption(CorruptRange {
            start: first.encode().into(),
            end: end.encode().into(),
            upto: Lsn(self.core().commits.durable()),
            highest: self.core().table.highest,
            epoch: self.set_epoch(),
            standing: RepairStage::Hidden,
        }));
    }

    /// As [`Self::hide`], but no key of the range is intact, and the drive is ready to be filled.
    pub fn lose(&mut self, first: RegisterKey, end: RegisterKey) {
        self.hide(first.clone(), end.clone());
        let next = SetEpoch(self.set_epoch().0 + 1);
        void_registers(&mut self.drive, next);
        self.hide(first, end);
        for _ in 0..MISSED_TICKS_MAX {
            self.checkpoint();
        }
    }

    /// Flips a bit in the middle of the operation's shard. Returns whether the shard exists.
    pub fn corrupt_shard(&mut self, operation: OperationId) -> bool {
        let len: u64 = self.spans(operation).iter().map(|span| span.len).sum();
        self.corrupt_at(operation, len as usize / 2)
    }

    /// Flips a bit of the operation's shard at `offset`. Returns whether that byte exists.
    pub fn corrupt_at(&mut self, operation: OperationId, offset: usize) -> bool {
        let mut offset = offset as u64;
        for span in self.spans(operation) {
            if offset < span.len {
                self.disk.flip_bits(&span.path, span.offset + offset, 0x40);
                return true;
            }
            offset -= span.len;
        }
        false
    }

    /// Overwrites the operation's shard on the disk, without notifying the drive. Returns whether
    /// the shard existed.
    pub fn lose_shard(&mut self, operation: OperationId) -> bool {
        let had_shard = self.has_shard(operation);
        for span in self.spans(operation) {
            let bytes = vec![ERASED; span.len as usize];
            self.file(&span).write_at(span.offset, &bytes).expect("the disk works");
        }
        had_shard
    }

    fn record(&mut self, record: &Record) {
        assert!(self.drive.parts.core.record(record, true).is_ok(), "the log has space");
        self.drive.flush();
    }
}

/// Consecutive bytes of a shard in a file.
struct ShardSpan {
    path: String,
    offset: u64,
    len: u64,
}

impl ShardSpan {
    fn of(location: ShardLocation) -> Vec<Self> {
        match location {
            ShardLocation::None => Vec::new(),
            ShardLocation::Inline { segment, offset, len } => {
                vec![Self { path: segment_path(segment), offset, len: len.into() }]
            }
            ShardLocation::Extents { len: mut left, extents } => {
                // The first block of an extent is its header.
                let spans = extents.iter().map(|extent| {
                    let offset = u64::from(extent.block + 1) * BLOCK_U64;
                    let len = left.min(u64::from(extent.blocks - 1) * BLOCK_U64);
                    left -= len;
                    Self { path: volume_path(extent.volume), offset, len }
                });
                spans.collect()
            }
        }
    }
}
