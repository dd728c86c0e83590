//! [`PlaceUsage`]: what live places take: blocks of volumes, segments of the log, and what the scrub owes for them.

use holdfast_types::OperationId;

use crate::{
    log::inventory::SegmentInventory,
    lsm::{checkpoint::DurableFacts, rot::Contested},
    value::{Extent, Place, PlaceRecord, scrub_book::Book},
    volume::blocks::RecordedBlocks,
};

use super::tally::TallyWalk;

/// What live places take. Counters of them are among the drive's facts.
#[derive(Default)]
pub struct PlaceUsage {
    /// Blocks of volumes that live places name.
    pub recorded: RecordedBlocks,
    /// The written segments of the log, and what lives in them.
    pub segments: SegmentInventory,
    /// Blocks that seemed taken when replay over rot met their new owner.
    pub contested: Contested,
    /// How the scrub stands.
    pub scrub: Book,
    /// All that is held is being counted.
    pub tally: Option<TallyWalk>,
}

impl PlaceUsage {
    /// A place comes. One that was given back by what rot hides from replay may still seem
    /// taken: its new owner is remembered.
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

    /// A place goes, by `batch`.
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

    /// Tells who walks over all places.
    fn tell(&mut self, operation: OperationId, place: &Place, comes: bool) {
        if let Some(tally) = &mut self.tally {
            tally.place(&PlaceRecord::key(operation), place, comes);
        }
        self.scrub.moved(&PlaceRecord::key(operation), place.len(), comes);
    }

    /// A place that another owner has taken since is nobody's: its blocks stay taken.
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

    /// The tally is compared: what is taken is what it came to. Returns the blocks that nothing names.
    pub(crate) fn end_tally(&mut self) -> Vec<Extent> {
        let leaked = self.tally.take().map_or_else(Vec::new, TallyWalk::into_leaked);
        leaked.iter().for_each(|extent| self.recorded.give(*extent));
        leaked
    }
}
