//! The batches after a *gap*: a missing or corrupt batch, which breaks the log's chain of
//! checksums. This module lists them, and erases them once an operator has accepted their loss.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use holdfast_types::{DriveId, OperationId, codec::Reader};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    device::{Access, BLOCK_U64, Disk, DiskError, open_files::OPEN_FILES_MAX},
    error::DriveFault,
    log::{
        batch::{BatchHeader, HEADER_BYTES},
        files::LogFiles,
        record::Record,
        replay::{SegmentReader, chain_end},
        segment::{list_segments, segment_path},
    },
    lsm::checkpoint::LogPosition,
};

/// The part of a log that replay does not reach.
#[derive(Debug, Default)]
pub struct LostTail {
    /// The number of batches from the gap to the last one that was found. 0 if there is no gap.
    pub batches: u64,
    /// The encoded keys of the registers with an Accept or a Settle in one of these batches.
    /// Corrupt batches are left out, and so are operations whose Accept is replayed before the gap.
    pub registers: BTreeSet<Bytes>,
    /// The segments to erase, each with its first offset and its end.
    extents: Vec<(u32, u64, u64)>,
}

impl LostTail {
    /// Reads the log from `start`, and finds the batches after its first gap.
    pub(crate) fn find(
        disk: &Arc<dyn Disk>,
        drive: DriveId,
        start: LogPosition,
    ) -> Result<Self, DriveFault> {
        let log_files = LogFiles::new(disk.clone(), OPEN_FILES_MAX);
        let files = log_files.open_files();
        let disk = &**disk;
        let mut kept = BTreeSet::new();
        let end = chain_end((disk, files), drive, start, |item| {
            if let Record::Accept { held, .. } = item.record {
                kept.insert(held.entry.operation);
            }
            Ok(())
        })?;
        let mut tail = Self::default();
        for id in list_segments(disk)?.into_iter().filter(|id| *id >= end.first_segment()) {
            let mut reader = SegmentReader::new(files.file(&segment_path(id), Access::Direct))?;
            let first = if id == end.segment { end.offset } else { 0 };
            let mut has_batches = false;
            for block in first / BLOCK_U64..reader.len / BLOCK_U64 {
                let offset = block * BLOCK_U64;
                let Some((header, _)) = reader.header(offset)? else { continue };
                if header.drive != drive || header.number < end.batch {
                    continue;
                }
                has_batches = true;
                if header.number > end.batch {
                    tail.batches = tail.batches.max(header.number - end.batch + 1);
                    tail.read_batch(&mut reader, offset, &header, &kept)?;
                }
            }
            // If segment numbers do not increase along the log, any other segment may hold live
            // shards. Bad sectors then justify erasing only the segment in which the chain ends.
            let has_bad_sectors = reader.has_lost && (end.is_ordered || id == end.segment);
            if first < reader.len && (has_batches || has_bad_sectors) {
                tail.extents.push((id, first, reader.len));
            }
        }
        Ok(tail)
    }

    /// Notes the registers of a batch's Accept and Settle records. It skips the operations in
    /// `kept`, which were accepted before the gap.
    fn read_batch(
        &mut self,
        reader: &mut SegmentReader,
        offset: u64,
        header: &BatchHeader,
        kept: &BTreeSet<OperationId>,
    ) -> Result<(), DiskError> {
        if offset + header.total_bytes() > reader.len {
            return Ok(());
        }
        let first = offset + HEADER_BYTES as u64;
        let records = reader.bytes(first, header.length.into())?;
        if xxh3_128(records) != header.body {
            return Ok(());
        }
        let mut input = Reader::new(records);
        while let Ok((record, _)) = Record::decode(&mut input, first + u64::from(header.length)) {
            // A Settle names a write even if its Accept was in the damaged batch.
            let (register, operation) = match record {
                Record::Accept { register, held, .. } => (register, held.entry.operation),
                Record::Settle { register, operation, .. } => (register, operation),
                _ => continue,
            };
            if !kept.contains(&operation) {
                self.registers.insert(register);
            }
        }
        Ok(())
    }

    /// Overwrites the tail with zeros, so that the log ends at its gap. A segment's first block is
    /// erased last, because replay does not search a segment that begins with zeros (INV-LOG-4).
    pub(crate) fn erase(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        for &(id, first, end) in self.extents.iter().rev() {
            let file = disk.open(&segment_path(id), Access::Direct)?;
            let second = first + BLOCK_U64;
            if second < end {
                file.write_zeros(second, end - second)?;
                file.sync()?;
            }
            file.write_zeros(first, BLOCK_U64)?;
            file.sync()?;
        }
        Ok(())
    }
}
