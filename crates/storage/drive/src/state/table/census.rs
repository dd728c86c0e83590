//! The *census* recomputes each shard's reference count after corruption (INV-FILL-2).
//!
//! Corruption leaves counts too high: a register that becomes void never releases its references.
//! The census counts the entries that refer to each operation, and then reports the shard locations
//! whose count differs. A location without references is removed.
//!
//! The counts may not fit into memory, so the operation IDs are divided into ranges, called
//! *stretches*. Each stretch takes one scan of all registers, and then one of the stretch's
//! locations. Requests continue meanwhile:
//!
//! ```text
//! registers:  scanned; changes update the counts  |  changes are ignored until the scan arrives
//!                                                 at
//! ```
//!
//! Unlike the *recount*, which recreates lost shard locations, the census only corrects existing
//! locations. The census runs later than the recount: the other drives must first restore the lost
//! registers, and the shards whose locations were lost. Unlike the *tally*, which recomputes the
//! drive's counters, the census frees no space. It ends before the tally starts, so that the tally
//! finds the blocks of the removed locations unreferenced. `maintenance::recount` runs all three
//! scans, and explains why they are separate.

use std::collections::HashMap;

use bytes::Bytes;
use holdfast_types::OperationId;

use crate::{
    lsm::layers::Page,
    value::{LOCATION_SPACE, LocationRecord, RegisterRecord, Value},
};

/// The approximate number of operations in a stretch. Their counts take about 40 MB.
const STRETCH: u64 = 500_000;

/// A census in progress.
pub struct CensusWalk {
    /// The current stretch has the operation IDs from `first` to `last`, inclusive.
    first: u128,
    last: u128,
    /// The width of a stretch, in operation IDs.
    step: u128,
    at: Bytes,
    /// The key of the next shard location to compare.
    compared: Bytes,
    names: HashMap<OperationId, u64>,
}

impl CensusWalk {
    /// Starts a census on a drive with about `shards` shards.
    #[must_use]
    pub fn new(shards: u64) -> Self {
        let stretches = shards / STRETCH + 1;
        Self::of(0, u128::MAX / u128::from(stretches))
    }

    fn of(first: u128, step: u128) -> Self {
        let last = first.saturating_add(step);
        let compared = LocationRecord::key(OperationId(first)).to_vec().into();
        Self { first, last, step, at: Bytes::from_static(&[1]), compared, names: HashMap::new() }
    }

    /// The key at which the scan of the registers continues.
    #[must_use]
    pub const fn at(&self) -> &Bytes {
        &self.at
    }

    /// Whether all registers are scanned, so that the stretch's locations can be compared.
    #[must_use]
    pub(crate) fn has_scanned_registers(&self) -> bool {
        self.at[..] >= [LOCATION_SPACE][..]
    }

    /// The start (inclusive) and end (exclusive) of the stretch's locations that are left to
    /// compare.
    #[must_use]
    pub fn locations(&self) -> (Bytes, Vec<u8>) {
        let last = LocationRecord::key(OperationId(self.last));
        (self.compared.clone(), [&last[..], &[0]].concat())
    }

    /// Continues the comparison at `next` or, without one, starts the next stretch. Returns `false`
    /// after the last stretch.
    pub fn go_on(&mut self, next: Option<Bytes>) -> bool {
        match (next, self.last.checked_add(1)) {
            (Some(next), _) => self.compared = next,
            (None, Some(first)) => *self = Self::of(first, self.step),
            (None, None) => return false,
        }
        true
    }

    /// Counts the references in a page, which has the registers from [`Self::at`] up to `next`.
    ///
    /// # Panics
    /// If `next` is not after the current position.
    pub fn take(&mut self, page: &Page, next: Bytes) {
        assert!(next > self.at, "each step of the walk advances");
        self.at = next;
        for (key, value) in &page.items {
            let Value::Register(record) = &**value else { continue };
            for operation in named_by(record) {
                self.name(key, operation, true);
            }
        }
    }

    /// Adds (`is_added`) or removes a reference from `register` to `operation`. Ignores registers
    /// that the scan has not reached, and operations outside the stretch.
    pub fn name(&mut self, register: &[u8], operation: OperationId, is_added: bool) {
        let is_inside = (self.first..=self.last).contains(&operation.0);
        if !is_inside || register >= &self.at[..] {
            return;
        }
        let count = self.names.entry(operation).or_default();
        *count = if is_added { *count + 1 } else { count.saturating_sub(1) };
        if *count == 0 {
            self.names.remove(&operation);
        }
    }

    /// The operations in a page of locations whose reference count is wrong, with the correct
    /// count.
    #[must_use]
    pub(crate) fn miscounted(&self, page: &Page) -> Vec<(OperationId, u64)> {
        let wrong = page.items.iter().filter_map(|(key, value)| {
            let (Value::Location(record), Ok(id)) = (&**value, key.get(1..)?.try_into()) else {
                return None;
            };
            let operation = OperationId::from_bytes(id);
            let count = self.count(operation);
            (record.references != count).then_some((operation, count))
        });
        wrong.collect()
    }

    /// The number of entries that refer to an operation of the stretch. Valid once
    /// [`Self::has_scanned_registers`].
    #[must_use]
    pub fn count(&self, operation: OperationId) -> u64 {
        self.names.get(&operation).copied().unwrap_or(0)
    }
}

fn named_by(record: &RegisterRecord) -> impl Iterator<Item = OperationId> + '_ {
    record.state.entries.iter().flat_map(|held| held.entry.data_operations())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stretches cover every operation ID exactly once, on drives of any size.
    #[test]
    fn stretches_cover_all_operations_once() {
        for shards in [0, 1, STRETCH, 3 * STRETCH + 1, 1000 * STRETCH] {
            let mut census = CensusWalk::new(shards);
            assert_eq!(census.first, 0);
            let mut count = 1_u64;
            loop {
                let last = census.last;
                if !census.go_on(None) {
                    break;
                }
                assert_eq!(census.first, last + 1);
                count += 1;
            }
            assert_eq!(census.last, u128::MAX);
            assert!(
                count >= shards / STRETCH && count <= shards / STRETCH + 2,
                "{shards}: {count}"
            );
        }
    }

    /// A change to a register that the scan has passed updates the count. A change ahead of the
    /// scan does not.
    #[test]
    fn what_changes_behind_the_walk_is_counted() {
        let mut census = CensusWalk::new(1);
        let operation = OperationId(7);
        census.name(&[1, 5], operation, true);
        assert_eq!(census.count(operation), 0, "it is asked when the walk comes by");
        census.take(&Page::default(), Bytes::from_static(&[2]));
        for is_added in [true, true, false] {
            census.name(&[1, 5], operation, is_added);
        }
        assert_eq!(census.count(operation), 1);
        census.name(&[1, 6], operation, false);
        assert_eq!((census.count(operation), census.names.len()), (0, 0));
    }
}
