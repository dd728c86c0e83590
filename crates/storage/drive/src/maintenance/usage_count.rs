//! [`UsageCount`]: counts the usage and the footprints (see `Table::footprints`) of all buckets in
//! the background when those counts are unknown. That is the case after corruption, and when the
//! manifest has no counts.
//!
//! A *footprint* explains the space that a bucket takes beyond its size and the usual parity. A
//! *tick* is one call of the drive's maintenance timer, which fires five times a second.

use holdfast_types::BucketPhase;

use crate::{
    lsm::layers::BaseError,
    state::{
        core::Core,
        decision::Rejection,
        table::{Table, latest::LatestLookupError},
    },
};

use super::job::{Turn, TurnToken};

/// The pages that are counted in one tick, which amounts to about 160,000 registers a second.
const PAGES_AT_ONCE: usize = 32;

/// Drives the counting, a few pages in each tick.
#[derive(Default)]
pub(crate) struct UsageCount {
    turn: Turn,
    pages_left: usize,
}

impl UsageCount {
    /// Starts this tick's work, if there is something to count and the previous work has ended.
    pub fn begin(&mut self, core: &Core) -> Option<TurnToken> {
        (is_due(&core.table) && !self.turn.is_taken()).then(|| {
            self.pages_left = PAGES_AT_ONCE;
            self.turn.token()
        })
    }

    /// Counts the pages of one tick.
    ///
    /// # Errors
    /// When it has to wait for the device. It is called again then.
    pub fn step(&mut self, table: &mut Table) -> Result<(), Rejection> {
        while self.pages_left > 0 && is_due(table) {
            let Table { bucket_usage, footprints, layers, buckets, .. } = table;
            let phase = |bucket| buckets.get(&bucket).map(|known| known.stamp.phase);
            let is_deleted = |id| phase(id) == Some(BucketPhase::Deleted);
            let counted = if bucket_usage.is_complete() {
                footprints.count_page(layers, is_deleted).map_err(LatestLookupError::Base)
            } else {
                bucket_usage.count_page(layers, is_deleted)
            };
            match counted {
                Ok(()) | Err(LatestLookupError::TooFar) => self.pages_left -= 1,
                Err(LatestLookupError::Base(waits @ BaseError::Waits(_))) => {
                    return Err(waits.into());
                }
                // The next tick tries again.
                Err(LatestLookupError::Base(_)) => break,
            }
        }
        Ok(())
    }
}

/// Whether counts are missing and can be taken now. Counting waits until all corrupt ranges of
/// registers are refilled.
fn is_due(table: &Table) -> bool {
    let mut ranges = table.layers.corruption().all().iter();
    (!table.bucket_usage.is_complete() || table.footprints.total().is_none())
        && !ranges.any(|range| range.is_of_registers() && range.is_unfilled())
}
