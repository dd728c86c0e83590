//! Reads the log after the runs. Unlike a replay, it continues after a gap.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_drive_api::RotRange;
use holdfast_types::{BucketStamp, DriveId, Lsn, OperationId, ShardIndex};

use super::files::{self, BatchLocation};
use crate::{
    device::{Disk, salvage::tried},
    log::{
        batch::BatchHeader,
        record::{NewShard, Record},
    },
    lsm::{
        checkpoint::{Checkpoint, DurableFacts, LogPosition},
        rot::RotRanges,
    },
    value::{Place, PlaceRecord},
};

/// Log records by what they concern.
#[derive(Default)]
pub(super) struct LoggedChanges {
    /// The records of each register with their batch numbers, in order and without shards.
    pub registers: BTreeMap<Bytes, Vec<(u64, Record)>>,
    /// Every place at which an operation's shard was stored.
    pub places: BTreeMap<OperationId, Vec<(ShardIndex, Place)>>,
}

impl LoggedChanges {
    /// Adds a record that ends at offset `end`, as far as it concerns a key that is `wanted`.
    pub fn add(
        &mut self,
        batch: &BatchLocation,
        (mut record, end): (Record, u64),
        wanted: &dyn Fn(&[u8]) -> bool,
    ) {
        let stored = match &mut record {
            Record::Accept { held, note, shard, .. } => {
                Some((held.entry.operation, note.shard, shard))
            }
            Record::Move { operation, new, .. } => Some((*operation, ShardIndex(0), new)),
            _ => None,
        };
        if let Some((operation, index, shard)) = stored {
            let place = match std::mem::replace(shard, NewShard::None) {
                NewShard::None => Place::None,
                NewShard::At(place) => place,
                NewShard::Inline(bytes) => {
                    let len = bytes.len() as u32;
                    Place::Inline { segment: batch.segment, offset: end - u64::from(len), len }
                }
            };
            if !place.is_none() && wanted(&PlaceRecord::key(operation)) {
                self.places.entry(operation).or_default().push((index, place));
            }
        }
        if let Record::Accept { register, .. }
        | Record::Settle { register, .. }
        | Record::Purge { register, .. }
        | Record::Erase { register } = &record
            && wanted(register)
        {
            let records = self.registers.entry(register.clone()).or_default();
            let at = records.partition_point(|(number, _)| *number <= batch.header.number);
            records.reserve_exact(1);
            records.insert(at, (batch.header.number, record));
        }
    }
}

/// The manifest's facts, brought up to date with the log.
#[derive(Default)]
pub(super) struct OfflineTail {
    pub changes: LoggedChanges,
    pub facts: DurableFacts,
    pub membership: Bytes,
    pub buckets: Vec<BucketStamp>,
    pub rot: RotRanges,
    /// The position after the last batch that was read.
    pub end: LogPosition,
    /// The number of the last missing batch, which is `u64::MAX` if the log's end is damaged.
    pub last_missing: Option<u64>,
}

impl OfflineTail {
    /// Reads the log from `start` on.
    pub fn read(
        disk: &dyn Disk,
        drive: DriveId,
        manifest: Option<Checkpoint>,
        start: LogPosition,
    ) -> Self {
        let mut tail = Self { end: start, ..Self::default() };
        if let Some(Checkpoint { facts, membership, buckets, rot, .. }) = manifest {
            tail = Self { facts, membership, buckets, rot, ..tail };
        }
        let segments = files::segments(disk);
        let mut is_last_corrupt = false;
        for batch in batches_from(disk, drive, &segments, start).into_values() {
            let BatchHeader { number, generation, .. } = batch.header;
            // A later opening went on without this batch.
            if generation < tail.facts.open_count {
                continue;
            }
            let records = batch.records(disk);
            is_last_corrupt = records.is_none();
            let Some(records) = records else { continue };
            if number != tail.end.batch {
                tail.last_missing = Some(number - 1);
            }
            for record in records {
                tail.apply_fact(number, &record.0);
                tail.changes.add(&batch, record, &|_| true);
            }
            tail.facts.open_count = generation;
            tail.end = LogPosition {
                segment: batch.segment,
                offset: batch.offset + batch.header.total_bytes(),
                batch: number.saturating_add(1),
                chain: batch.chain,
                ..start
            };
        }
        if is_last_corrupt || !ends_cleanly(disk, drive, &segments, tail.end) {
            tail.last_missing = Some(u64::MAX);
        }
        tail
    }

    fn apply_fact(&mut self, batch: u64, record: &Record) {
        let facts = &mut self.facts;
        match record {
            Record::Purge { ballot, .. } => facts.purge_floor = facts.purge_floor.max(*ballot),
            Record::Bucket(stamp) => self.buckets.push(*stamp),
            Record::Member { epoch, membership } => {
                facts.set_epoch = facts.set_epoch.max(*epoch);
                if !membership.is_empty() {
                    self.membership = membership.clone();
                }
            }
            Record::Stand { standing, purge_floor, .. } => {
                facts.standing = *standing;
                facts.purge_floor = facts.purge_floor.max(*purge_floor);
            }
            Record::Rot(range) => {
                self.rot.add(RotRange { epoch: facts.set_epoch, ..range.clone() });
            }
            Record::Fill { epoch, .. } => drop(self.rot.open(*epoch, Lsn(batch))),
            Record::Filled(ranges) => self.rot.fill(ranges),
            _ => {}
        }
    }
}

/// The batches from `start` on, by number.
fn batches_from(
    disk: &dyn Disk,
    drive: DriveId,
    segments: &[u32],
    start: LogPosition,
) -> BTreeMap<u64, BatchLocation> {
    let first_number = |segment| {
        let (header, _) = BatchHeader::decode(&files::segment_block(disk, segment, 0)?).ok()?;
        (header.drive == drive).then_some(header.number)
    };
    let candidates = segments.iter().filter(|segment| **segment >= start.first_segment());
    let firsts: Vec<_> = candidates.map(|segment| (*segment, first_number(*segment))).collect();
    let oldest = firsts.iter().filter_map(|it| it.1).filter(|first| *first < start.batch).max();
    let mut found = BTreeMap::new();
    for (segment, first) in firsts {
        if first.is_some() && first < oldest && segment != start.segment {
            continue;
        }
        for batch in files::batches(disk, drive, segment) {
            if batch.header.number >= start.batch {
                // The next opening reuses the number of a torn batch.
                let known = found.entry(batch.header.number).or_insert(batch);
                if batch.header.generation > known.header.generation {
                    *known = batch;
                }
            }
        }
    }
    found
}

/// Whether both places at which another batch could begin look as if none was written there.
fn ends_cleanly(disk: &dyn Disk, drive: DriveId, segments: &[u32], end: LogPosition) -> bool {
    let is_unused =
        |block: &[u8]| block.iter().all(|byte| *byte == 0) || BatchHeader::decode(block).is_ok();
    if end.is_ordered && segments.last().is_some_and(|last| *last > end.segment) {
        let next = files::segment_block(disk, end.segment + 1, 0);
        if !next.is_some_and(|block| is_unused(&block)) {
            return false;
        }
    }
    let Some(block) = files::segment_block(disk, end.segment, end.offset) else { return false };
    if is_unused(&block) {
        return true;
    }
    // Other bytes are normal only in a recycled segment, where older batches follow.
    let is_damaged_header = block[48..64] == end.chain.to_be_bytes()
        || block[32..40] == end.batch.to_be_bytes()
        || tried(0, &block).1 > 0;
    !is_damaged_header
        && files::batches(disk, drive, end.segment).iter().any(|old| old.offset > end.offset)
}
