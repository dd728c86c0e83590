//! [`LogWriter`] collects records into pending batches, and a [`BatchJob`] makes one batch durable.
//! Only one job is in flight at a time.
//!
//! The batches form a *chain*: each contains the checksum of the previous batch's header, which is
//! that batch's *chain value*.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use holdfast_types::{DriveId, codec::Writer};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    device::{AlignedBuf, BLOCK, BufPool, DiskError, DiskFile},
    log::{
        batch::{BatchHeader, HEADER_BYTES},
        commits::CommitWaiters,
        record::Record,
    },
    lsm::checkpoint::LogPosition,
    value::ShardLocation,
};

/// The initial size of a batch's buffer. It grows for a longer batch.
const BUFFER_BYTES: usize = 256 << 10;

/// Buffers kept for the next batches.
const BUFFERS_KEPT: usize = 4;

/// A record that is not urgent, such as a Settle, waits at most this long before its batch is due.
pub(crate) const IDLE_BATCH_MICROS: u64 = 1_000_000;

/// No segment has space for the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogFull;

/// The position of an appended record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Appended {
    /// The record's batch, which replies that depend on the record must wait for.
    pub batch: u64,
    /// The location of the record's inline shard, or [`ShardLocation::None`].
    pub inline: ShardLocation,
}

/// A segment that is ready to be written.
pub(crate) struct Segment {
    /// Its number.
    pub id: u32,
    /// Its length.
    pub bytes: u64,
    /// The file is already open, so that a batch never waits for a file descriptor.
    pub file: Arc<dyn DiskFile>,
}

/// A segment that the writer has taken from its queue of ready segments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StartedSegment {
    /// Its number.
    pub id: u32,
    /// Its length.
    pub bytes: u64,
    /// Whether it was skipped as too short for a record. It is then free again.
    pub is_skipped: bool,
}

/// A batch that is being filled, or is waiting to be written.
struct PendingBatch {
    number: u64,
    segment: u32,
    file: Arc<dyn DiskFile>,
    /// Segments that the writer has finished or skipped. The job closes them, because closing can
    /// block.
    left: Vec<Segment>,
    offset: u64,
    room: usize,
    buf: AlignedBuf,
    used: usize,
    /// The inline shards, each with the offset of its space in `buf`. The job copies them there.
    shards: Vec<(usize, Bytes)>,
    records: u32,
    urgent: bool,
    sealed: bool,
    opened_at: u64,
}

/// The end of the log, to which the drive appends records.
pub(crate) struct LogWriter {
    drive: DriveId,
    generation: u64,
    batch_bytes_max: usize,
    pool: Arc<BufPool>,
    /// A scratch buffer for encoding a record. It is empty between calls.
    head: Vec<u8>,
    /// The segment that the last batch went to.
    current: Option<Segment>,
    /// The segments to write next, in ascending order, because numbers increase along the log.
    ready: VecDeque<Segment>,
    begun: Vec<StartedSegment>,
    /// The highest segment number that existed at the opening or has been allocated since.
    highest: u32,
    next: LogPosition,
    pending: VecDeque<PendingBatch>,
    /// The bytes of the records in `pending`, which admission control uses.
    pending_bytes: usize,
    in_flight: bool,
    chain: u128,
    /// When the last batch was handed to a job; `None` if that batch had no records.
    last: Option<u64>,
}

impl LogWriter {
    /// Continues the log after `end`, in a fresh segment. `generation` is the drive's new open
    /// count. No existing segment may have a number above `highest`.
    #[must_use]
    pub fn new(
        drive: DriveId,
        generation: u64,
        batch_bytes_max: usize,
        highest: u32,
        end: LogPosition,
    ) -> Self {
        Self {
            drive,
            generation,
            batch_bytes_max,
            pool: Arc::new(BufPool::new(BUFFER_BYTES, BUFFERS_KEPT)),
            head: Vec::new(),
            current: None,
            ready: VecDeque::new(),
            begun: Vec::new(),
            highest,
            // No segment is current: the next batch begins one.
            next: LogPosition { segment: 0, offset: 0, is_ordered: true, ..end },
            pending: VecDeque::new(),
            pending_bytes: 0,
            in_flight: false,
            chain: end.chain,
            last: None,
        }
    }

    /// Appends an empty batch if the last batch had records and the log has been idle for a while.
    /// If those records become corrupt, replay finds the empty batch after them. It therefore sees
    /// a gap in the chain, instead of the log's end (docs/internals/drive.md). Corruption of the
    /// empty batch loses nothing.
    pub(crate) fn append_idle(&mut self, now: u64) {
        let due = self.last.is_some_and(|left| now.saturating_sub(left) >= IDLE_BATCH_MICROS);
        // If the log is full, the next call tries again.
        if due && self.is_idle() && self.open_batch(0, now).is_ok() {
            self.mark_urgent();
        }
    }

    /// Appends a record to the pending batch. An `urgent` record makes that batch due at once.
    /// `entry` is the entry of an Accept, if the caller has encoded it already.
    ///
    /// # Errors
    /// [`LogFull`] when no segment has room.
    pub fn append(
        &mut self,
        record: &Record,
        entry: Option<&[u8]>,
        urgent: bool,
        now: u64,
    ) -> Result<Appended, LogFull> {
        let mut head = Writer::from(std::mem::take(&mut self.head));
        debug_assert!(head.is_empty(), "the previous record's header was cleared");
        // The prefix contains the payload's length, so it is encoded last, but copied first.
        let kind = record.encode_body(entry, &mut head);
        let shard = record.inline().map(|(_, bytes)| bytes).filter(|bytes| !bytes.is_empty());
        let shard_bytes = shard.map_or(0, Bytes::len);
        let body_bytes = head.len();
        Record::encode_prefix(kind, body_bytes + shard_bytes, &mut head);
        let mut head = head.into_bytes();
        let bytes = head.len() + shard_bytes;
        self.make_room(bytes, now)?;
        let pending = self.pending.back_mut().expect("make_room leaves an open batch");
        let (body, prefix) = head.split_at(body_bytes);
        let space = pending.grow(&self.pool, bytes);
        space[..prefix.len()].copy_from_slice(prefix);
        space[prefix.len()..head.len()].copy_from_slice(body);
        head.clear();
        head.shrink_to(BLOCK);
        self.head = head;
        pending.records += 1;
        assert!(pending.used <= pending.room, "a batch fits in its segment (INV-LOG-2)");
        pending.urgent |= urgent;
        self.pending_bytes += bytes;
        let inline = shard.map_or(ShardLocation::None, |shard| {
            let at = pending.used - shard_bytes;
            pending.shards.push((at, shard.clone()));
            let offset = pending.offset + at as u64;
            ShardLocation::Inline { segment: pending.segment, offset, len: shard_bytes as u32 }
        });
        Ok(Appended { batch: pending.number, inline })
    }

    /// Makes sure that the last pending batch is open and has room for `bytes`.
    fn make_room(&mut self, bytes: usize, now: u64) -> Result<(), LogFull> {
        if let Some(last) = self.pending.back_mut() {
            let fits = last.used + bytes <= last.room.min(self.batch_bytes_max.max(bytes));
            if !last.sealed && fits {
                return Ok(());
            }
        }
        self.open_batch(bytes, now)
    }

    /// Starts a batch with space for `bytes`, after the last one or in a fresh segment.
    fn open_batch(&mut self, bytes: usize, now: u64) -> Result<(), LogFull> {
        let needed = HEADER_BYTES + bytes;
        let mut next = self.next_position();
        let fits =
            |segment: &Segment, offset| segment.bytes.saturating_sub(offset) >= needed as u64;
        let mut left = Vec::new();
        if !self.current.as_ref().is_some_and(|current| fits(current, next.offset)) {
            let at = self.ready.iter().position(|ready| fits(ready, 0)).ok_or(LogFull)?;
            for (passed, segment) in self.ready.drain(..=at).enumerate() {
                let (id, bytes) = (segment.id, segment.bytes);
                self.begun.push(StartedSegment { id, bytes, is_skipped: passed < at });
                left.extend(self.current.replace(segment));
            }
            next.offset = 0;
        }
        let current = self.current.as_ref().expect("a segment with enough space was just selected");
        if let Some(last) = self.pending.back_mut() {
            last.sealed = true;
        }
        let mut buf = self.pool.take(BUFFER_BYTES.max(needed));
        buf[..HEADER_BYTES].fill(0);
        self.pending.push_back(PendingBatch {
            number: next.batch,
            segment: current.id,
            file: current.file.clone(),
            left,
            offset: next.offset,
            room: (current.bytes - next.offset) as usize,
            buf,
            used: HEADER_BYTES,
            shards: Vec::new(),
            records: 0,
            urgent: false,
            sealed: false,
            opened_at: now,
        });
        Ok(())
    }

    /// The position of the next batch, provided that it fits into the current segment.
    fn next_position(&self) -> LogPosition {
        self.pending.back().map_or(self.next, |last| LogPosition {
            segment: last.segment,
            offset: last.offset + (last.used.next_multiple_of(BLOCK)) as u64,
            batch: last.number + 1,
            chain: 0,
            is_ordered: true,
        })
    }

    /// The number that the next new batch will get.
    #[must_use]
    pub(crate) fn next_batch(&self) -> u64 {
        self.next_position().batch
    }

    /// The segment that is being written; `None` before the first batch since the drive was opened.
    #[must_use]
    pub(crate) fn current_segment(&self) -> Option<u32> {
        self.current.as_ref().map(|segment| segment.id)
    }

    /// Bytes waiting to be written.
    #[must_use]
    pub const fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Closes the pending batch, so that further records go to a later one. Returns the position of
    /// that later batch. Its chain value is valid only if the log is idle, because it depends on
    /// the batches that have yet to be written.
    pub fn seal(&mut self) -> LogPosition {
        let next = self.next_position();
        if let Some(last) = self.pending.back_mut() {
            last.sealed = true;
        }
        LogPosition { chain: self.chain, ..next }
    }

    /// Makes the last pending batch due at once, if there is one.
    pub(crate) fn mark_urgent(&mut self) {
        if let Some(last) = self.pending.back_mut() {
            last.urgent = true;
        }
    }

    /// Whether any batch is waiting to be written, due or not.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether no batch is pending or being written.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        !self.in_flight && self.pending.is_empty()
    }

    /// The drive's open count, which every batch carries. It differs for each opening.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// The chain value of the last durable batch.
    #[must_use]
    pub const fn chain(&self) -> u128 {
        self.chain
    }

    /// The number of ready segments of at least `bytes`.
    #[must_use]
    pub fn ready(&self, bytes: u64) -> usize {
        self.ready.iter().filter(|segment| segment.bytes >= bytes).count()
    }

    /// Allocates the next segment number; `None` once all four billion are used up.
    pub fn next_number(&mut self) -> Option<u32> {
        self.highest = self.highest.checked_add(1)?;
        Some(self.highest)
    }

    /// Adds a ready segment. Its number must be above all others.
    pub(crate) fn add_segment(&mut self, segment: Segment) {
        let last = self.ready.back().or(self.current.as_ref());
        debug_assert!(last.is_none_or(|last| last.id < segment.id), "segment numbers increase");
        self.ready.push_back(segment);
    }

    /// Removes and returns the ready segment that would be used last.
    pub(crate) fn take_ready(&mut self) -> Option<Segment> {
        self.ready.pop_back()
    }

    /// Whether [`Self::take_begun`] would return any segment.
    pub(crate) const fn has_begun(&self) -> bool {
        !self.begun.is_empty()
    }

    /// Returns the segments that were started or skipped since the last call.
    pub(crate) fn take_begun(&mut self) -> Vec<StartedSegment> {
        std::mem::take(&mut self.begun)
    }

    /// Whether the next batch should be written now. This is `false` while the previous batch is
    /// still being written.
    #[must_use]
    pub fn is_due(&self, now: u64) -> bool {
        let due = |front: &PendingBatch| {
            front.urgent
                || self.pending.len() > 1
                || now.saturating_sub(front.opened_at) >= IDLE_BATCH_MICROS
        };
        !self.in_flight && self.pending.front().is_some_and(due)
    }

    /// The job for the next batch, if that is due.
    pub fn take(
        &mut self,
        now: u64,
        commits: &Arc<CommitWaiters>,
        syncs: &Arc<AtomicU64>,
    ) -> Option<BatchJob> {
        if !self.is_due(now) {
            return None;
        }
        if self.pending.len() == 1 {
            self.next = self.next_position();
        }
        let pending = self.pending.pop_front().expect("the queue is not empty");
        self.pending_bytes -= pending.used - HEADER_BYTES;
        self.in_flight = true;
        self.last = (pending.records > 0).then_some(now);
        Some(BatchJob {
            drive: self.drive,
            generation: self.generation,
            previous: self.chain,
            commits: commits.clone(),
            syncs: syncs.clone(),
            pool: self.pool.clone(),
            pending,
        })
    }

    /// Records the outcome of the job in flight, which allows the next one.
    pub fn done(&mut self, outcome: &BatchOutcome) {
        assert!(self.in_flight, "only a batch in flight can complete");
        self.in_flight = false;
        if let Ok(chain) = outcome.chain {
            self.chain = chain;
        }
    }
}

impl PendingBatch {
    /// Makes the batch `bytes` longer, and returns the new part for the caller to fill.
    fn grow(&mut self, pool: &BufPool, bytes: usize) -> &mut [u8] {
        let end = self.used + bytes;
        if end > self.buf.capacity() {
            let mut larger = pool.take((end * 2).next_multiple_of(BLOCK));
            larger[..self.used].copy_from_slice(&self.buf[..self.used]);
            pool.give(std::mem::replace(&mut self.buf, larger));
        }
        let capacity = self.buf.capacity();
        self.buf.set_len(capacity);
        let start = std::mem::replace(&mut self.used, end);
        &mut self.buf[start..end]
    }
}

/// The write of one batch. It runs on the log thread.
pub struct BatchJob {
    drive: DriveId,
    generation: u64,
    previous: u128,
    commits: Arc<CommitWaiters>,
    syncs: Arc<AtomicU64>,
    pool: Arc<BufPool>,
    pending: PendingBatch,
}

/// The result of a [`BatchJob`].
#[derive(Debug)]
pub struct BatchOutcome {
    /// The batch number.
    pub number: u64,
    /// Its chain value, or why it failed.
    pub chain: Result<u128, DiskError>,
    /// The batch's inline shards. They are returned so that the receiver of this outcome can free
    /// their memory after unlocking the drive.
    pub(crate) shards: Vec<(usize, Bytes)>,
}

impl BatchJob {
    /// The batch number.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.pending.number
    }

    /// Writes the batch and sends the replies that waited for it.
    ///
    /// 1. Write it, bypassing the page cache. The checksums detect a write that a crash has torn.
    /// 2. Call fdatasync. The batch is now permanently part of the log.
    /// 3. Send the replies.
    ///
    /// A failure fences the drive (INV-DRIVE-FENCE).
    #[must_use]
    pub fn run(mut self) -> BatchOutcome {
        let number = self.pending.number;
        let chain = self.write();
        match &chain {
            Ok(_) => self.commits.release(number),
            Err(error) => self.commits.fence(&error.to_string()),
        }
        self.pool.give(self.pending.buf);
        drop(self.pending.left);
        BatchOutcome { number, chain, shards: self.pending.shards }
    }

    fn write(&mut self) -> Result<u128, DiskError> {
        let pending = &mut self.pending;
        assert!(pending.offset.is_multiple_of(BLOCK as u64), "a block is written once (INV-LOG-1)");
        let total = pending.used.next_multiple_of(BLOCK);
        if total > pending.buf.capacity() {
            let used = pending.used;
            let mut larger = AlignedBuf::zeroed(total);
            larger[..used].copy_from_slice(&pending.buf[..used]);
            pending.buf = larger;
        }
        pending.buf.set_len(total);
        pending.buf[pending.used..].fill(0);
        for (at, shard) in &pending.shards {
            pending.buf[*at..][..shard.len()].copy_from_slice(shard);
        }
        let header = BatchHeader {
            drive: self.drive,
            generation: self.generation,
            number: pending.number,
            length: (pending.used - HEADER_BYTES) as u32,
            records: pending.records,
            previous: self.previous,
            body: xxh3_128(&pending.buf[HEADER_BYTES..pending.used]),
        };
        let (bytes, chain) = header.encode();
        pending.buf[..HEADER_BYTES].copy_from_slice(&bytes);
        pending.file.write_at(pending.offset, &pending.buf)?;
        pending.file.sync()?;
        self.syncs.fetch_add(1, Ordering::Relaxed);
        Ok(chain)
    }
}
