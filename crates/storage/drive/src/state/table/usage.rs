//! [`PlaceUsage`]: the volume blocks and log segments that live shards occupy. Every change of a
//! shard location passes through here, and is also reported to the scrub and the tally.

use holdfast_types::OperationId;

use crate::{
    log::inventory::SegmentInventory,
    lsm::{checkpoint::DurableFacts, rot::Contested},
    value::{Extent, Place, PlaceRecord, scrub_book::Book},
    volume::blocks::RecordedBlocks,
};

use super::tally::TallyWalk;

/// The space that live shards occupy. Their number and total size are in [`DurableFacts`].
#[derive(Default)]
pub struct PlaceUsage {
    /// The volume blocks that shard locations refer to.
    pub recorded: RecordedBlocks,
    /// The log's written segments, and the live shards in each.
    pub segments: SegmentInventory,
    /// The blocks that replay gave to a shard although they still seemed to be allocated.
    pub contested: Contested,
    /// The progress of the scrub.
    pub scrub: Book,
    /// The tally, while one is in progress.
    pub tally: Option<TallyWalk>,
}

impl PlaceUsage {
    /// Adds a shard location. Its blocks may still seem allocated if corruption kept replay from
    /// releasing them. In that case, `contested` notes their new owner.
    pub(crate) fn comes(
        &mut self,
        facts: &mut DurableFacts,
        operation: OperationId,
        place: &Place,
        batch: u64,
    ) {
        self.contested.note(operation, place, &self.recorded);
        if place.is_none() {
            return;
        }
        facts.used_bytes += place.len();
        facts.shards += 1;
        self.tell(operation, place, true);
        match place {
            Place::None => {}
            Place::Inline { segment, .. } => {
                self.segments.count(*segment, place.len(), true, batch);
            }
            Place::Extents { extents, .. } => {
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

    /// Removes a shard location. `batch` has the record that removes it.
    pub(crate) fn goes(
        &mut self,
        facts: &mut DurableFacts,
        operation: OperationId,
        place: &Place,
        batch: u64,
    ) {
        if place.is_none() {
            return;
        }
        facts.used_bytes -= place.len();
        facts.shards -= 1;
        self.tell(operation, place, false);
        match place {
            Place::None => {}
            Place::Inline { segment, .. } => {
                self.segments.count(*segment, place.len(), false, batch);
            }
            Place::Extents { extents, .. } => {
                extents.iter().for_each(|extent| self.recorded.give(*extent));
            }
        }
    }

    /// Reports an added or removed location to the tally and the scrub.
    fn tell(&mut self, operation: OperationId, place: &Place, comes: bool) {
        if let Some(tally) = &mut self.tally {
            tally.place(&PlaceRecord::key(operation), place, comes);
        }
        self.scrub.moved(&PlaceRecord::key(operation), place.len(), comes);
    }

    /// Removes a location from the counters, but leaves its blocks allocated, because another shard
    /// may own them.
    pub(crate) fn disown(
        &mut self,
        facts: &mut DurableFacts,
        operation: OperationId,
        place: &Place,
    ) {
        facts.used_bytes -= place.len();
        facts.shards -= u64::from(!place.is_none());
        self.scrub.moved(&PlaceRecord::key(operation), place.len(), false);
    }

    /// Ends the tally, removes the leaked blocks from `recorded`, and returns them.
    pub(crate) fn end_tally(&mut self) -> Vec<Extent> {
        let leaked = self.tally.take().map_or_else(Vec::new, TallyWalk::into_leaked);
        leaked.iter().for_each(|extent| self.recorded.give(*extent));
        leaked
    }
}
