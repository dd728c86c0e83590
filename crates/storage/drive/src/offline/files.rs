//! Finds the headers of batches and extents without the help of a manifest. A *block* in this
//! module is a 4 KiB unit of a file.

use std::sync::Arc;

use holdfast_types::{
    DriveId,
    codec::{Reader, Writer},
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    device::{Access, BLOCK, BLOCK_U64, Disk, DiskFile},
    log::{
        batch::{BatchHeader, HEADER_BYTES},
        record::Record,
        segment::{LOG_DIRECTORY, segment_path},
    },
    volume::VOLUME_DIRECTORY,
};

/// Bytes that a search reads at once.
const WINDOW_BYTES: u64 = 1 << 20;

/// A batch whose header is intact.
#[derive(Clone, Copy)]
pub(super) struct BatchLocation {
    pub header: BatchHeader,
    pub chain: u128,
    pub segment: u32,
    pub offset: u64,
}

impl BatchLocation {
    pub fn to_bytes(self) -> Vec<u8> {
        let mut out = Writer::new();
        out.raw(&self.header.encode().0);
        out.varint(self.segment.into());
        out.varint(self.offset);
        out.into_bytes()
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut input = Reader::new(bytes);
        let (header, chain) = BatchHeader::decode(input.raw(HEADER_BYTES).ok()?).ok()?;
        Some(Self { header, chain, segment: input.narrow().ok()?, offset: input.varint().ok()? })
    }

    /// Its records, each with the offset at which it ends. `None` if they are corrupt.
    pub fn records(&self, disk: &dyn Disk) -> Option<Vec<(Record, u64)>> {
        let start = self.offset + HEADER_BYTES as u64;
        let file = disk.open(&segment_path(self.segment), Access::Cached).ok()?;
        if start + u64::from(self.header.length) > file.len().ok()? {
            return None;
        }
        let body = file.read_new(start, self.header.length as usize).ok()?;
        if xxh3_128(&body) != self.header.body {
            return None;
        }
        let end = start + body.len() as u64;
        let mut input = Reader::new(&body);
        (0..self.header.records).map(|_| Record::decode(&mut input, end).ok()).collect()
    }
}

/// The numbers of the log's segments, ascending.
pub(super) fn segments(disk: &dyn Disk) -> Vec<u32> {
    numbered(disk, LOG_DIRECTORY, ".seg")
}

/// The numbers of the volumes, ascending.
pub(super) fn volumes(disk: &dyn Disk) -> Vec<u32> {
    numbered(disk, VOLUME_DIRECTORY, ".vol")
}

fn numbered(disk: &dyn Disk, directory: &str, suffix: &str) -> Vec<u32> {
    let names = disk.list(directory).unwrap_or_default();
    let mut numbers: Vec<u32> =
        names.iter().filter_map(|name| name.strip_suffix(suffix)?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

/// One block of a segment, or `None` if the file is missing, too short or unreadable.
pub(super) fn segment_block(disk: &dyn Disk, segment: u32, offset: u64) -> Option<Vec<u8>> {
    disk.open(&segment_path(segment), Access::Cached).ok()?.read_new(offset, BLOCK).ok()
}

/// Opens a file, and returns it with its length in whole blocks.
pub(super) fn open_blocks(disk: &dyn Disk, path: &str) -> Option<(Arc<dyn DiskFile>, u64)> {
    let file = disk.open(path, Access::Cached).ok()?;
    let blocks = file.len().ok()? / BLOCK_U64;
    Some((file, blocks))
}

/// Calls `visit` with the offset and the bytes of each block of a file. If a read fails, its blocks
/// are skipped.
pub(super) fn visit_blocks(disk: &dyn Disk, path: &str, mut visit: impl FnMut(u64, &[u8])) {
    let Some((file, blocks)) = open_blocks(disk, path) else { return };
    let length = blocks * BLOCK_U64;
    let mut buffer = vec![0; WINDOW_BYTES as usize];
    for start in (0..length).step_by(buffer.len()) {
        let window = &mut buffer[..(length - start).min(WINDOW_BYTES) as usize];
        if file.read_at(start, window).is_ok() {
            for (offset, block) in (start..).step_by(BLOCK).zip(window.chunks(BLOCK)) {
                visit(offset, block);
            }
        }
    }
}

/// The batches of `drive` in a segment, including any that remain from before the segment was
/// recycled.
pub(super) fn batches(disk: &dyn Disk, drive: DriveId, segment: u32) -> Vec<BatchLocation> {
    let mut found = Vec::new();
    let mut next = 0;
    visit_blocks(disk, &segment_path(segment), |offset, block| {
        // An object's bytes inside a batch must not be taken for a header.
        if offset >= next
            && let Ok((header, chain)) = BatchHeader::decode(block)
            && header.drive == drive
        {
            next = offset + header.total_bytes();
            found.push(BatchLocation { header, chain, segment, offset });
        }
    });
    found
}
