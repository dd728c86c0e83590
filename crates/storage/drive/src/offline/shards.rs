//! Reads the bytes of a shard, and finds shards by their extent headers.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_types::{
    DriveId, OperationId, ShardIndex,
    codec::{Reader, Writer},
};
use itertools::Itertools;

use super::{
    files,
    scratch::ScratchSpace,
    table::{SortedTable, TableSorter},
};
use crate::{
    device::{Access, BLOCK, BLOCK_U64, Disk},
    log::segment::segment_path,
    value::{Extent, ShardLocation},
    volume::{extent::ExtentHeader, upload::EXTENT_BLOCKS_MAX, volume_path},
};

/// A location that held a shard at some time. It may have been reused, so every block must be
/// verified.
pub struct OfflineShard {
    /// The drive that it is on.
    pub drive: DriveId,
    /// The likely index of the shard. Only the checksums of the shard's blocks can confirm it.
    pub index: ShardIndex,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) location: ShardLocation,
}

impl OfflineShard {
    /// Reads a range of the shard. `None` if a file is missing, too short or unreadable, or if the
    /// range goes past the shard's extents.
    #[must_use]
    pub fn read(&self, mut offset: u64, length: usize) -> Option<Vec<u8>> {
        let open = |path: String| self.disk.open(&path, Access::Cached).ok();
        let extents = match &self.location {
            ShardLocation::None => return None,
            ShardLocation::Inline { segment, offset: start, .. } => {
                let start = start.checked_add(offset)?;
                return open(segment_path(*segment))?.read_new(start, length).ok();
            }
            ShardLocation::Extents { extents, .. } => extents,
        };
        let mut bytes = vec![0; length];
        let mut filled = 0;
        for extent in extents {
            let capacity = u64::from(extent.blocks.saturating_sub(1)) * BLOCK_U64;
            let count = (length - filled).min(capacity.saturating_sub(offset) as usize);
            if count > 0 {
                let start = (u64::from(extent.block) + 1) * BLOCK_U64 + offset;
                let piece = &mut bytes[filled..filled + count];
                open(volume_path(extent.volume))?.read_at(start, piece).ok()?;
                filled += count;
            }
            offset = offset.saturating_sub(capacity);
        }
        (filled == length).then_some(bytes)
    }
}

/// The extents that were found by their headers, by operation.
pub(super) struct FoundExtents(SortedTable);

impl FoundExtents {
    pub fn none(scratch: &Arc<ScratchSpace>) -> Self {
        Self(SortedTable::new(scratch))
    }

    /// Searches the volumes for extent headers. A header has no length, so an extent is assumed to
    /// end at the next header, at the volume's end or at its maximum length, whichever comes first.
    pub fn search(
        disk: &dyn Disk,
        volumes: impl Iterator<Item = u32>,
        scratch: &Arc<ScratchSpace>,
        wanted: &dyn Fn(&ExtentHeader) -> bool,
    ) -> Self {
        let mut found = TableSorter::new(scratch);
        for volume in volumes {
            let mut add = |previous: Option<(u32, ExtentHeader)>, end: u32| {
                if let Some((block, header)) = previous.filter(|(_, header)| wanted(header)) {
                    let blocks = (end - block).min(EXTENT_BLOCKS_MAX);
                    let value = encode_extent(Extent { volume, block, blocks }, &header);
                    found.add(header.operation.to_bytes().to_vec(), value);
                }
            };
            let mut previous = None;
            let mut end = 0;
            files::visit_blocks(disk, &volume_path(volume), |offset, bytes| {
                let block = (offset / BLOCK_U64) as u32;
                end = block + 1;
                if let Ok(header) = ExtentHeader::decode(bytes) {
                    add(previous.replace((block, header)), block);
                }
            });
            add(previous, end);
        }
        Self(found.finish())
    }

    /// One header of each operation, sorted by operation ID.
    pub fn headers(&self) -> impl Iterator<Item = ExtentHeader> {
        let rows = self.0.rows_from(&[]).dedup_by(|one, other| one.0 == other.0);
        rows.filter_map(|row| Some(decode_extent(&row.1)?.1))
    }

    /// The locations at which an operation's shard may be. A shard that was moved has several.
    pub fn locations(&self, operation: OperationId) -> Vec<(ShardIndex, ShardLocation)> {
        let values = self.0.values(&operation.to_bytes());
        let found: Vec<_> = values.iter().filter_map(|value| decode_extent(value)).collect();
        let mut copies: BTreeMap<u32, Vec<Extent>> = BTreeMap::new();
        for (extent, header) in &found {
            copies.entry(header.ordinal).or_default().push(*extent);
        }
        let location = |copy: usize| {
            let header = &found[0].1;
            let extents = copies.values().map(|all| all[copy.min(all.len() - 1)]).collect();
            (header.shard, ShardLocation::Extents { len: header.geometry.shard_len(), extents })
        };
        (0..copies.values().map(Vec::len).max().unwrap_or(0)).map(location).collect()
    }
}

/// The extent's numbers, and its header without the trailing zeros.
fn encode_extent(extent: Extent, header: &ExtentHeader) -> Vec<u8> {
    let mut block = [0; BLOCK];
    header.write_to(&mut block);
    let mut out = Writer::new();
    for number in [extent.volume, extent.block, extent.blocks] {
        out.varint(number.into());
    }
    let used_pieces = block.chunks(64).rposition(|piece| piece != [0; 64]).map_or(0, |at| at + 1);
    out.blob(&block[..used_pieces * 64]);
    out.into_bytes()
}

fn decode_extent(bytes: &[u8]) -> Option<(Extent, ExtentHeader)> {
    let mut input = Reader::new(bytes);
    let mut number = || input.narrow().ok();
    let extent = Extent { volume: number()?, block: number()?, blocks: number()? };
    let used = input.blob().ok()?;
    let mut block = [0; BLOCK];
    block.get_mut(..used.len())?.copy_from_slice(used);
    Some((extent, ExtentHeader::decode(&block).ok()?))
}
