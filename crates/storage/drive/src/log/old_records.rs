//! Reads the records that a segment still has, without checking that each batch continues the
//! previous one. In a reused segment, batches from its earlier use may remain behind the new ones.

use holdfast_types::{DriveId, Lsn, codec::Reader};
use xxhash_rust::xxh3::xxh3_128;

use super::{batch::HEADER_BYTES, record::Record, replay::SegmentReader, segment::segment_path};
use crate::device::{Access, BLOCK_U64, Disk, DiskError};

/// Visits the records in a segment's intact batches, skipping batches numbered above `upto`.
pub(crate) fn visit_records(
    disk: &dyn Disk,
    drive: DriveId,
    segment: u32,
    upto: Lsn,
    mut visit: impl FnMut(Lsn, Record),
) -> Result<(), DiskError> {
    let mut reader = SegmentReader::new(disk.open(&segment_path(segment), Access::Direct)?)?;
    let mut next = 0;
    while next < reader.len {
        let offset = next;
        next += BLOCK_U64;
        let Some((header, _)) = reader.header(offset)? else { continue };
        if header.drive != drive || offset + header.total_bytes() > reader.len {
            continue;
        }
        let first = offset + HEADER_BYTES as u64;
        let records = reader.bytes(first, header.length.into())?;
        if header.number > upto.0 || xxh3_128(records) != header.body {
            continue;
        }
        let mut input = Reader::new(records);
        while let Ok((record, _)) = Record::decode(&mut input, first + u64::from(header.length)) {
            visit(Lsn(header.number), record);
        }
        next = next.max(offset + header.total_bytes());
    }
    Ok(())
}
