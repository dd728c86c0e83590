//! Replay: reads the chain of batches from a manifest's position, finds its end, and checks that no
//! records were lost after that end (INV-LOG-3, INV-LOG-4).
//!
//! The batches form a *chain*: each contains the checksum of the previous batch's header, which is
//! that batch's *chain value*.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use holdfast_types::{DriveId, codec::Reader};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    device::{
        Access, AlignedBuf, BLOCK, BLOCK_U64, Disk, DiskError, DiskFile, bad_sectors::tried,
        open_files::OpenFiles, whole_blocks,
    },
    error::DriveFault,
    log::{
        batch::{BatchHeader, HEADER_BYTES},
        record::Record,
        segment::{list_segments, segment_path},
    },
    lsm::checkpoint::LogPosition,
};

/// Bytes read ahead while walking a segment.
const WINDOW_BYTES: u64 = 1 << 20;

/// The result of a replay.
pub struct Replayed {
    /// The position and chain value of the batch that comes next.
    pub end: LogPosition,
    /// The highest open count in the first batch headers of the segments in `lengths`.
    pub generation: u64,
    /// The numbers of all segments, in ascending order.
    pub there: Vec<u32>,
    /// The lengths of the segments that may hold batches after the replay's start position. The
    /// replay opened no other segment.
    pub lengths: BTreeMap<u32, u64>,
    /// The segments in which batches were replayed.
    pub visited: BTreeSet<u32>,
}

/// One record of the chain, with its position.
pub(crate) struct Replay<'a> {
    /// Its batch.
    pub batch: u64,
    /// Its segment.
    pub segment: u32,
    /// Where its inline bytes end in the segment.
    pub inline_end: u64,
    /// The record.
    pub record: &'a Record,
}

/// Applies every record from `start` to the end of the chain, checks that no later batch exists,
/// and makes the replayed batches durable. If `start.is_ordered` is set, segment numbers increase
/// along the log, so segments before `start` are not opened.
///
/// # Errors
/// - [`DriveFault::Amnesic`] if batches are missing.
/// - [`DriveFault::Unread`] if bad sectors hide batches, or may do so.
/// - [`DriveFault::Unreadable`] if an intact batch contains a malformed record.
/// - [`DriveFault::Disk`] if the device fails.
pub fn replay(
    (disk, files): (&dyn Disk, &Arc<OpenFiles>),
    drive: DriveId,
    start: LogPosition,
    mut apply: impl FnMut(Replay<'_>) -> Result<(), DriveFault>,
) -> Result<Replayed, DriveFault> {
    let mut walk = ReplayWalk::new((disk, files), drive, start)?;
    while let Some(batch) = walk.next_batch()? {
        apply_batch(disk, &batch, &mut apply)?;
    }
    walk.finish(disk)
}

/// Applies every record from `start` to the end of the chain, and returns that end. Unlike
/// [`replay`], this does not check whether later batches exist.
pub(super) fn chain_end(
    (disk, files): (&dyn Disk, &Arc<OpenFiles>),
    drive: DriveId,
    start: LogPosition,
    mut apply: impl FnMut(Replay<'_>) -> Result<(), DriveFault>,
) -> Result<LogPosition, DriveFault> {
    let mut walk = ReplayWalk::new((disk, files), drive, start)?;
    while let Some(batch) = walk.next_batch()? {
        apply_batch(disk, &batch, &mut apply)?;
    }
    Ok(walk.at)
}

/// A batch that has passed its checksums.
struct Batch {
    header: BatchHeader,
    segment: u32,
    offset: u64,
    records: Vec<u8>,
}

fn apply_batch(
    disk: &dyn Disk,
    batch: &Batch,
    apply: &mut impl FnMut(Replay<'_>) -> Result<(), DriveFault>,
) -> Result<(), DriveFault> {
    let unreadable = |cause| DriveFault::unreadable(disk.name(), "the log", cause);
    let end = batch.offset + (HEADER_BYTES + batch.records.len()) as u64;
    let mut input = Reader::new(&batch.records);
    for _ in 0..batch.header.records {
        let (record, inline_end) = Record::decode(&mut input, end).map_err(unreadable)?;
        let number = batch.header.number;
        apply(Replay { batch: number, segment: batch.segment, inline_end, record: &record })?;
    }
    input.finish().map_err(unreadable)
}

struct ReplayWalk {
    drive: DriveId,
    there: Vec<u32>,
    files: BTreeMap<u32, SegmentReader>,
    /// The first header of each segment that has one.
    first: BTreeMap<u32, BatchHeader>,
    /// Segments that start with neither zeros nor a batch header of this drive.
    unrecognized: BTreeSet<u32>,
    at: LogPosition,
    visited: BTreeSet<u32>,
    start: u64,
}

impl ReplayWalk {
    fn new(
        (disk, files): (&dyn Disk, &Arc<OpenFiles>),
        drive: DriveId,
        start: LogPosition,
    ) -> Result<Self, DriveFault> {
        let there = list_segments(disk)?;
        let first = there.partition_point(|id| *id < start.first_segment());
        let looked_at = there[first..].to_vec();
        let mut walk = Self {
            drive,
            there,
            files: BTreeMap::new(),
            first: BTreeMap::new(),
            unrecognized: BTreeSet::new(),
            at: start,
            visited: BTreeSet::new(),
            start: start.batch,
        };
        for id in looked_at {
            let file = files.file(&segment_path(id), Access::Direct);
            let mut reader = SegmentReader::new(file)?;
            let is_lost = reader.has_lost;
            let block = reader.bytes(0, BLOCK_U64.min(reader.len))?;
            match BatchHeader::decode(block) {
                Ok((header, _)) if header.drive == drive => {
                    walk.first.insert(id, header);
                }
                _ if !is_lost && block.iter().all(|byte| *byte == 0) => {}
                _ => {
                    walk.unrecognized.insert(id);
                }
            }
            walk.files.insert(id, reader);
        }
        Ok(walk)
    }

    /// Reads the next batch, which directly follows the previous one or starts another segment.
    fn next_batch(&mut self) -> Result<Option<Batch>, DriveFault> {
        let here = (self.at.segment, self.at.offset);
        let begins = self.first.iter().filter(|(_, header)| header.number == self.at.batch);
        let elsewhere: Vec<(u32, u64)> = begins.map(|(id, _)| (*id, 0)).collect();
        for (segment, offset) in std::iter::once(here).chain(elsewhere) {
            if let Some((batch, chain)) = self.batch_at(segment, offset)? {
                self.visited.insert(segment);
                self.at = LogPosition {
                    segment,
                    offset: offset + batch.header.total_bytes(),
                    batch: batch.header.number + 1,
                    chain,
                    is_ordered: self.at.is_ordered,
                };
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// The batch at this position and its chain value, if it is intact and continues the chain.
    fn batch_at(&mut self, segment: u32, offset: u64) -> Result<Option<(Batch, u128)>, DiskError> {
        let at = self.at;
        let Some(file) = self.files.get_mut(&segment) else { return Ok(None) };
        let Some((header, chain)) = file.header(offset)? else { return Ok(None) };
        let follows = header.drive == self.drive
            && header.number == at.batch
            && header.previous == at.chain
            && offset + header.total_bytes() <= file.len;
        if !follows {
            return Ok(None);
        }
        let records = file.bytes(offset + HEADER_BYTES as u64, header.length.into())?;
        if xxh3_128(records) != header.body {
            return Ok(None);
        }
        let records = records.to_vec();
        Ok(Some((Batch { header, segment, offset, records }, chain)))
    }

    /// Searches for a batch whose number is higher than the number that the chain expects next.
    /// Returns that batch's segment and number.
    fn find_later_batch(&mut self) -> Result<Option<(u32, u64)>, DiskError> {
        let end = self.at;
        let mut begins = self.first.iter().map(|(id, header)| (*id, header.number));
        if let Some(found) = begins.find(|(_, number)| *number > end.batch) {
            return Ok(Some(found));
        }
        // If a segment begins with the header of the next batch, that batch's records are corrupt.
        let corrupt = self.first.iter().filter(|(_, header)| header.number == end.batch);
        let whole = self.unrecognized.iter().chain(corrupt.map(|(id, _)| id));
        let mut suspects: BTreeMap<u32, u64> = whole.map(|id| (*id, 0)).collect();
        suspects.insert(end.segment, end.offset);
        for (id, from) in suspects {
            let Some(file) = self.files.get_mut(&id) else { continue };
            if let Some(number) = file.header_above(self.drive, from, end.batch)? {
                return Ok(Some((id, number)));
            }
        }
        Ok(None)
    }

    /// Finds a segment with unreadable sectors where the next batch may be stored. That batch may
    /// have been acknowledged. A torn write does not count, because it is readable. Bad sectors
    /// elsewhere do not count either, because the chain has not reached them.
    fn lost_end(&mut self) -> Result<Option<u32>, DiskError> {
        let LogPosition { segment, offset, batch, is_ordered, .. } = self.at;
        // The batch may also be at the start of the next segment, or of a segment whose first
        // header has the batch's number.
        let next = self.files.range(segment + 1..).next().map(|(id, _)| *id);
        let unrecognized = next.filter(|id| is_ordered && self.unrecognized.contains(id));
        let shown = self.first.iter().filter(|(_, header)| header.number == batch);
        let begins: Vec<_> =
            unrecognized.into_iter().chain(shown.map(|(id, _)| *id)).map(|id| (id, 0)).collect();
        for (segment, offset) in std::iter::once((segment, offset)).chain(begins) {
            let Some(file) = self.files.get_mut(&segment) else { continue };
            if file.has_lost && file.len == 0 {
                return Ok(Some(segment));
            }
            if offset.saturating_add(BLOCK_U64) > file.len {
                continue;
            }
            let mut bytes = file.bytes(offset, BLOCK_U64)?;
            if let Ok((header, _)) = BatchHeader::decode(bytes)
                && header.drive == self.drive
                && header.number == batch
            {
                let whole = header.total_bytes().min(file.len - offset);
                bytes = file.bytes(offset, whole)?;
            }
            if tried(offset, bytes).1 > 0 {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// Checks that nothing follows the end of the chain (INV-LOG-4), and syncs what was replayed.
    fn finish(mut self, disk: &dyn Disk) -> Result<Replayed, DriveFault> {
        let end = self.at;
        if let Some((segment, number)) = self.find_later_batch()? {
            let path = disk.name().to_owned();
            let cause = format!(
                "the log ends before batch {}, but segment {segment} holds batch {number}",
                end.batch
            );
            // Unreadable sectors may be readable later or on another machine, so the drive is not
            // amnesic yet.
            return Err(match self.files.values().any(|file| file.has_lost) {
                true => {
                    let cause = format!("bad sectors: {cause}");
                    DriveFault::Unread { path, cause, is_log: true }
                }
                false => DriveFault::Amnesic { path, cause },
            });
        }
        if let Some(segment) = self.lost_end()? {
            let path = disk.name().to_owned();
            let cause = format!(
                "bad sectors in segment {segment}, where batch {} may be stored",
                end.batch
            );
            return Err(DriveFault::Unread { path, cause, is_log: true });
        }
        if end.batch == self.start && self.start > 1 {
            // Not an error: a manifest is stored after the batches that it covers, and the log may
            // end right there.
            tracing::debug!(batch = end.batch, "the log has no records after the checkpoint");
        }
        for id in &self.visited {
            self.files[id].file.sync()?;
        }
        let generation = self.first.values().map(|header| header.generation).max().unwrap_or(0);
        let lengths = self.files.into_iter().map(|(id, file)| (id, file.len)).collect();
        Ok(Replayed { end, generation, there: self.there, lengths, visited: self.visited })
    }
}

/// Reads a segment through a read-ahead buffer.
pub(super) struct SegmentReader {
    file: Arc<dyn DiskFile>,
    pub(super) len: u64,
    window: AlignedBuf,
    window_at: u64,
    /// Whether a read has met bad sectors, or the whole file is lost. A lost file has `len` 0.
    pub(super) has_lost: bool,
}

impl SegmentReader {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Result<Self, DiskError> {
        let (len, has_lost) = match file.len() {
            Err(error) if error.means_corruption() => (0, true),
            len => (len? / BLOCK_U64 * BLOCK_U64, false),
        };
        Ok(Self { file, len, window: AlignedBuf::zeroed(0), window_at: 0, has_lost })
    }

    /// Returns `len` bytes at `offset`, which must be within the file.
    pub(super) fn bytes(&mut self, offset: u64, len: u64) -> Result<&[u8], DiskError> {
        debug_assert!(offset + len <= self.len);
        let inside =
            offset >= self.window_at && offset + len <= self.window_at + self.window.len() as u64;
        if !inside {
            let start = offset / BLOCK_U64 * BLOCK_U64;
            let needed = whole_blocks(offset + len) - start;
            // No read-ahead for the first block, because most segments are read no further.
            let ahead = if offset + len == BLOCK_U64 { needed } else { needed.max(WINDOW_BYTES) };
            let ahead = ahead.min(self.len - start) as usize;
            if ahead > self.window.capacity() {
                self.window = AlignedBuf::zeroed(ahead);
            }
            self.window.set_len(ahead);
            // Bypasses the page cache, because filling it would cost more than all the rest of the
            // replay.
            self.file.read_medium(start, &mut self.window)?;
            // A read gives up after many bad sectors. The part that it did not try is dropped from
            // the buffer and read later, so that it does not count as lost too (INV-LOG-4).
            let (tried, lost) = tried(start, &self.window);
            self.window.set_len(tried.max(needed as usize));
            self.has_lost |= lost > 0;
            self.window_at = start;
        }
        let from = (offset - self.window_at) as usize;
        Ok(&self.window[from..from + len as usize])
    }

    /// The header at `offset`, if there is one.
    pub(super) fn header(&mut self, offset: u64) -> Result<Option<(BatchHeader, u128)>, DiskError> {
        if offset.saturating_add(BLOCK_U64) > self.len {
            return Ok(None);
        }
        Ok(BatchHeader::decode(&self.bytes(offset, BLOCK as u64)?[..HEADER_BYTES]).ok())
    }

    /// The number of the first batch at or after offset `from` whose number exceeds `above`.
    fn header_above(
        &mut self,
        drive: DriveId,
        from: u64,
        above: u64,
    ) -> Result<Option<u64>, DiskError> {
        let mut at = from;
        while let Some(next) = at.checked_add(BLOCK_U64).filter(|next| *next <= self.len) {
            if let Some((header, _)) = self.header(at)?
                && header.drive == drive
                && header.number > above
            {
                return Ok(Some(header.number));
            }
            at = next;
        }
        Ok(None)
    }
}
