//! Reads the log after the runs. Unlike a replay, it continues after a missing or corrupt batch.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::CorruptRange;
use holdfast_types::{BucketStamp, DriveId, Lsn};
use itertools::Itertools;

use super::{
    changes::ChangeCollector,
    files::{self, BatchLocation},
    scratch::ScratchSpace,
    table::{SortedTable, TableSorter},
};
use crate::{
    device::{Disk, bad_sectors::tried},
    log::{batch::BatchHeader, record::Record},
    lsm::{
        checkpoint::{Checkpoint, DurableFacts, LogPosition},
        corruption::CorruptRanges,
    },
};

/// The manifest's drive-wide state, brought up to date with the log.
#[derive(Default)]
pub(super) struct OfflineTail {
    pub facts: DurableFacts,
    pub membership: Bytes,
    pub buckets: Vec<BucketStamp>,
    pub corruption: CorruptRanges,
    /// The position after the last batch that was read.
    pub end: LogPosition,
    /// The number of the last missing batch, which is `u64::MAX` if the log's end is damaged.
    pub last_missing: Option<u64>,
}

impl OfflineTail {
    /// Reads the log from `start` on, and adds its records to `changes`.
    pub fn read(
        disk: &dyn Disk,
        drive: DriveId,
        manifest: Option<Checkpoint>,
        start: LogPosition,
        scratch: &Arc<ScratchSpace>,
        changes: &mut ChangeCollector,
    ) -> Self {
        let mut tail = Self { end: start, ..Self::default() };
        if let Some(Checkpoint { facts, membership, buckets, corruption, .. }) = manifest {
            tail = Self { facts, membership, buckets, corruption, ..tail };
        }
        let segments = files::segments(disk);
        let mut is_last_corrupt = false;
        let batches = batches_from(disk, drive, &segments, start, scratch);
        let batches = batches.rows_from(&[]).filter_map(|row| BatchLocation::from_bytes(&row.1));
        // After a crash, the drive reuses the number of a torn batch. Keep only the newest batch
        // with each number.
        for batch in batches.dedup_by(|one, other| one.header.number == other.header.number) {
            let BatchHeader { number, generation, .. } = batch.header;
            // Skip a batch of an earlier incarnation of the drive. A later incarnation has
            // continued the log without that batch.
            if generation < tail.facts.open_count {
                continue;
            }
            let records = batch.records(disk);
            is_last_corrupt = records.is_none();
            let Some(records) = records else { continue };
            if number != tail.end.batch {
                tail.last_missing = Some(number.saturating_sub(1));
            }
            for record in records {
                tail.apply_fact(number, &record.0);
                changes.add(&batch, record, &|_| true);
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
            Record::Corruption(range) => {
                self.corruption.add(CorruptRange { epoch: facts.set_epoch, ..range.clone() });
            }
            Record::Fill { epoch, .. } => drop(self.corruption.open(*epoch, Lsn(batch))),
            Record::Filled(ranges) => self.corruption.fill(ranges),
            _ => {}
        }
    }
}

/// The batches from `start` on, sorted by number. Among batches with the same number, the newest
/// incarnation comes first.
fn batches_from(
    disk: &dyn Disk,
    drive: DriveId,
    segments: &[u32],
    start: LogPosition,
    scratch: &Arc<ScratchSpace>,
) -> SortedTable {
    let first_number = |segment| {
        let (header, _) = BatchHeader::decode(&files::segment_block(disk, segment, 0)?).ok()?;
        (header.drive == drive).then_some(header.number)
    };
    let candidates = segments.iter().filter(|segment| **segment >= start.first_segment());
    let firsts: Vec<_> = candidates.map(|segment| (*segment, first_number(*segment))).collect();
    let oldest = firsts.iter().filter_map(|it| it.1).filter(|first| *first < start.batch).max();
    let mut found = TableSorter::new(scratch);
    for (segment, first) in firsts {
        if first.is_some() && first < oldest && segment != start.segment {
            continue;
        }
        for batch in files::batches(disk, drive, segment) {
            let BatchHeader { number, generation, .. } = batch.header;
            if number >= start.batch {
                found.add([number, !generation].map(u64::to_be_bytes).concat(), batch.to_bytes());
            }
        }
    }
    found.finish()
}

/// Whether no batch seems to have been written after `end`, in its segment or in the next one.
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
    // A used block after the log's end is normal only in a recycled segment, which still has
    // batches from its previous use.
    let is_damaged_header = block[48..64] == end.chain.to_be_bytes()
        || block[32..40] == end.batch.to_be_bytes()
        || tried(0, &block).1 > 0;
    !is_damaged_header
        && files::batches(disk, drive, end.segment).iter().any(|old| old.offset > end.offset)
}
