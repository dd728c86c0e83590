//! [`ContestedBlocks`]: volume blocks that two shards seem to own after a replay past corrupt
//! ranges.
//!
//! A *corrupt range* is a range of keys that the drive has lost to a corrupt block of a sorted run.
//! A *location* is the record of where a shard is stored.

use std::collections::BTreeSet;

use holdfast_types::OperationId;

use crate::{
    value::{Extent, ShardLocation},
    volume::blocks::RecordedBlocks,
};

/// Blocks that were still marked as allocated when a replayed record allocated them, because
/// corruption kept the replay from releasing them. The last operation to allocate a block owns it,
/// and any other location with that block is invalid. A location in a removed volume is invalid
/// too, because a volume is removed only when it is empty.
#[derive(Clone, Default, Debug)]
pub struct ContestedBlocks {
    taken: Vec<(Extent, OperationId)>,
    gone: BTreeSet<u32>,
}

impl ContestedBlocks {
    /// Notes the conflicts of a new location. Call it before its blocks are marked as allocated.
    pub fn note(
        &mut self,
        operation: OperationId,
        location: &ShardLocation,
        recorded: &RecordedBlocks,
    ) {
        let ShardLocation::Extents { extents, .. } = location else { return };
        for extent in extents {
            if !recorded.is_free(extent) || self.last(extent).is_some() {
                self.taken.push((*extent, operation));
            }
        }
    }

    /// Notes that a volume has been removed.
    pub fn gone(&mut self, volume: u32) {
        self.gone.insert(volume);
    }

    /// The volumes that have been removed.
    pub(crate) fn volumes_gone(&self) -> impl Iterator<Item = u32> {
        self.gone.iter().copied()
    }

    /// Whether nothing is contested.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.taken.is_empty() && self.gone.is_empty()
    }

    /// Whether a block of this location now belongs to another operation, or to a removed volume.
    #[must_use]
    pub fn voids(&self, operation: OperationId, location: &ShardLocation) -> bool {
        let ShardLocation::Extents { extents, .. } = location else { return false };
        let other = |extent| self.last(extent).is_some_and(|owner| owner != operation);
        let is_gone = |extent: &Extent| self.gone.contains(&extent.volume);
        extents.iter().any(|extent| is_gone(extent) || other(extent))
    }

    /// The last operation that allocated a contested block of the extent.
    fn last(&self, extent: &Extent) -> Option<OperationId> {
        let meets = |other: &Extent| {
            other.volume == extent.volume
                && other.block < extent.block.saturating_add(extent.blocks)
                && extent.block < other.block.saturating_add(other.blocks)
        };
        self.taken.iter().rev().find(|(taken, _)| meets(taken)).map(|(_, owner)| *owner)
    }
}
