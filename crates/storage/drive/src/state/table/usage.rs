//! [`ShardSpaceUsage`]: the volume blocks and log segments that live shards occupy. Every change of
//! a shard location passes through here. Additions and removals are also reported to the scrub and
//! to the *tally*, which recomputes the drive's counters after corruption (see `tally`).

use holdfast_types::OperationId;

use crate::{
    log::inventory::SegmentInventory,
    lsm::{checkpoint::DurableFacts, corruption::ContestedBlocks},
    value::{Extent, LocationRecord, ShardLocation, scrub_state::ScrubState},
    volume::blocks::RecordedBlocks,
};

use super::tally::TallyWalk;

/// The space that live shards occupy. Their number and total size are in [`DurableFacts`].
#[derive(Default)]
pub struct ShardSpaceUsage {
    /// The volume blocks that shard locations refer to.
    pub recorded: RecordedBlocks,
    /// The log's written segments, and the live shards in each.
    pub segments: SegmentInventory,
    /// The blocks that replay gave to a shard although they still seemed to be allocated.
    pub contested: ContestedBlocks,
    /// The progress of the scrub.
    pub scrub: ScrubState,
    /// The tally, while one is in progress.
    pub tally: Option<TallyWalk>,
}

impl ShardSpaceUsage {
    /// Adds a shard location. Its blocks may still seem allocated if corruption kept replay from
    /// releasing them. In that case, `contested` notes their new owner.
    pub(crate) fn note_added(
        &mut self,
        facts: &mut DurableFacts,
        operation: OperationId,
        location: &ShardLocation,
        batch: u64,
    ) {
        self.contested.note(operation, location, &self.recorded);
        if location.is_none() {
            return;
        }
        facts.used_bytes += location.len();
        facts.shards += 1;
        self.report_location(operation, location, true);
        match location {
            ShardLocation::None => {}
            ShardLocation::Inline { segment, .. } => {
                self.segments.count(*segment, location.len(), true, batch);
            }
            ShardLocation::Extents { extents, .. } => {
                for extent in extents {
                    let is_free = self.recorded.take(*extent);
                    let may_seem_taken = !self.contested.is_empty();
                    debug_assert!(
                        is_free || may_seem_taken,
                        "INV-VOL-1: {extent:?} is taken twice"
                    );
                }
            }
        }
    }

    /// Removes a shard location. `batch` is the log batch with the record that removes it.
    pub(crate) fn note_removed(
        &mut self,
        facts: &mut DurableFacts,
        operation: OperationId,
        location: &ShardLocation,
        batch: u64,
    ) {
        if location.is_none() {
            return;
        }
        facts.used_bytes -= location.len();
        facts.shards -= 1;
        self.report_location(operation, location, false);
        match location {
            ShardLocation::None => {}
            ShardLocation::Inline { segment, .. } => {
                self.segments.count(*segment, location.len(), false, batch);
            }
            ShardLocation::Extents { extents, .. } => {
                extents.iter().for_each(|extent| self.recorded.give(*extent));
            }
        }
    }

    /// Reports an added or removed location to the tally and the scrub.
    fn report_location(
        &mut self,
        operation: OperationId,
        location: &ShardLocation,
        is_added: bool,
    ) {
        if let Some(tally) = &mut self.tally {
            tally.location(&LocationRecord::key(operation), location, is_added);
        }
        self.scrub.moved(&LocationRecord::key(operation), location.len(), is_added);
    }

    /// Removes a location from the counters, but leaves its blocks allocated, because another shard
    /// may own them.
    pub(crate) fn disown(
        &mut self,
        facts: &mut DurableFacts,
        operation: OperationId,
        location: &ShardLocation,
    ) {
        facts.used_bytes -= location.len();
        facts.shards -= u64::from(!location.is_none());
        self.scrub.moved(&LocationRecord::key(operation), location.len(), false);
    }

    /// Ends the tally, removes the leaked blocks from `recorded`, and returns them.
    pub(crate) fn end_tally(&mut self) -> Vec<Extent> {
        let leaked = self.tally.take().map_or_else(Vec::new, TallyWalk::into_leaked);
        leaked.iter().for_each(|extent| self.recorded.give(*extent));
        leaked
    }
}
