//! The feed's records that were dated by a clock that has since been set back.
//!
//! Their true time is unknown, so they get [`UNDATED_MICROS`]. They are then sent first, and there
//! is no recovery point until they have arrived (INV-FEED-4).

use holdfast_engine_api::{StoreError, replication::UNDATED_MICROS};
use holdfast_types::limits::CLOCK_SKEW_MICROS_MAX;

use crate::{
    feed::{
        format::{CLAIM_TIME_BASE, RecordName},
        records::{FeedRecord, RECORDS_AT_ONCE, RecordRange, all_of, remove, store},
    },
    set::{Set, sets::Sets},
};

/// The records of a target whose time no node's clock has reached.
pub(super) fn future_of(sets: &Sets, target: &str) -> RecordRange {
    let start = RecordName::bound(target, sets.now_micros() + CLOCK_SKEW_MICROS_MAX);
    RecordRange::of(target, CLAIM_TIME_BASE).split_at(start).1
}

/// Moves the records of [`future_of`] to the front of their queue.
pub(super) async fn undate_future(sets: &Sets, set: &Set, target: &str) -> Result<(), StoreError> {
    let undate = |mut record: FeedRecord| async move {
        let name = record.name.clone();
        record.name.stored_micros = UNDATED_MICROS;
        store(sets, record).await?;
        remove(set, &name).await
    };
    let mut next = Some(future_of(sets, target));
    while let Some(range) = next {
        let (records, rest) = range.records(set, RECORDS_AT_ONCE).await?;
        all_of(records.into_iter().map(undate).collect()).await?;
        next = rest;
    }
    Ok(())
}
