//! Reads the bytes of a shard, and finds shards by their extent headers.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_types::{DriveId, OperationId, ShardIndex};

use super::files;
use crate::{
    device::{Access, BLOCK_U64, Disk},
    log::segment::segment_path,
    value::{Extent, Place},
    volume::{extent::ExtentHeader, upload::EXTENT_BLOCKS_MAX, volume_path},
};

/// A place that held a shard at some time. It may have been reused, so every block must be
/// verified.
pub struct OfflineShard {
    /// The drive that it is on.
    pub drive: DriveId,
    /// The likely index of the shard. The checksums of its blocks decide.
    pub index: ShardIndex,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) place: Place,
}

impl OfflineShard {
    /// Reads a range of the shard. `None` if a file is missing or too short.
    #[must_use]
    pub fn read(&self, mut offset: u64, length: usize) -> Option<Vec<u8>> {
        let open = |path: String| self.disk.open(&path, Access::Cached).ok();
        let extents = match &self.place {
            Place::None => return None,
            Place::Inline { segment, offset: start, .. } => {
                return open(segment_path(*segment))?.read_new(start + offset, length).ok();
            }
            Place::Extents { extents, .. } => extents,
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

/// The extents whose headers name one operation.
pub(super) struct FoundExtents {
    pub header: ExtentHeader,
    /// By position in the shard. A shard that was moved has left several.
    copies: BTreeMap<u32, Vec<Extent>>,
}

impl FoundExtents {
    /// The places at which the shard may be.
    pub fn places(&self) -> impl Iterator<Item = (ShardIndex, Place)> {
        (0..self.copies.values().map(Vec::len).max().unwrap_or(0)).map(|copy| {
            let extents = self.copies.values().map(|all| all[copy.min(all.len() - 1)]).collect();
            (self.header.shard, Place::Extents { len: self.header.geometry.shard_len(), extents })
        })
    }
}

/// Reads all volumes. A header has no length, so an extent is taken to end at the next one.
pub(super) fn search_volumes(
    disk: &dyn Disk,
    wanted: &dyn Fn(&ExtentHeader) -> bool,
) -> BTreeMap<OperationId, FoundExtents> {
    let mut found = BTreeMap::new();
    for volume in files::volumes(disk) {
        let mut add = |previous: Option<(u32, ExtentHeader)>, end: u32| {
            let Some((block, header)) = previous.filter(|(_, header)| wanted(header)) else {
                return;
            };
            let extent = Extent { volume, block, blocks: (end - block).min(EXTENT_BLOCKS_MAX) };
            let ordinal = header.ordinal;
            let entry = found.entry(header.operation);
            let extents = entry.or_insert(FoundExtents { header, copies: BTreeMap::new() });
            extents.copies.entry(ordinal).or_default().push(extent);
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
    found
}
