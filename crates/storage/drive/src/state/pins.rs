//! [`Pins`]: shards that readers keep. A reader names the operations it reads, under a lease; what is dropped of them meanwhile
//! stays where it is until no lease names it any more.

use std::collections::HashMap;

use holdfast_types::OperationId;

use crate::{
    state::table::Dropped,
    value::{Place, PlaceRecord},
};

/// The key of a lease that is being replaced: no reader has this one.
const REPLACED: OperationId = OperationId::NIL;

/// Operations whose bytes are kept, and dropped shards that are kept for them.
#[derive(Default)]
pub(crate) struct Pins {
    leases: HashMap<OperationId, Lease>,
    pinned: HashMap<OperationId, u32>,
    lingering: HashMap<OperationId, Vec<PlaceRecord>>,
    /// How many of these lie in each segment of the log.
    in_segments: HashMap<u32, usize>,
}

struct Lease {
    operations: Vec<OperationId>,
    expires: u64,
}

impl Pins {
    /// Whether a lease names an operation.
    pub fn holds(&self, operation: OperationId) -> bool {
        self.pinned.contains_key(&operation)
    }

    /// The number of pins, one for each lease and operation.
    pub(crate) fn count(&self) -> usize {
        self.leases.values().map(|lease| lease.operations.len()).sum()
    }

    /// The number of operations whose dropped shards are kept.
    pub(crate) fn lingering_count(&self) -> usize {
        self.lingering.len()
    }

    /// Keeps a dropped shard for who pinned it.
    pub(crate) fn linger(&mut self, dropped: Dropped) {
        assert!(self.holds(dropped.operation), "what nobody pins is free");
        if let Place::Inline { segment, .. } = dropped.record.place {
            *self.in_segments.entry(segment).or_default() += 1;
        }
        self.lingering.entry(dropped.operation).or_default().push(dropped.record);
    }

    /// Where the shard of a dropped operation is kept.
    pub fn lingering(&self, operation: OperationId) -> Option<&PlaceRecord> {
        self.lingering.get(&operation).and_then(|records| records.first())
    }

    /// Whether a kept shard lies in a segment of the log.
    pub(crate) fn linger_in(&self, segment: u32) -> bool {
        self.in_segments.contains_key(&segment)
    }

    fn leaves(&mut self, place: &Place) {
        let Place::Inline { segment, .. } = place else { return };
        let left = self.in_segments.get(segment).map_or(0, |count| count - 1);
        if left > 0 {
            self.in_segments.insert(*segment, left);
        } else {
            self.in_segments.remove(segment);
        }
    }

    /// Begins a lease, or renews it; returns the shards nobody keeps any more. The new lease begins before the old one ends, so
    /// that renewing never lets go.
    pub fn renew(
        &mut self,
        lease: OperationId,
        operations: Vec<OperationId>,
        expires: u64,
    ) -> Vec<Dropped> {
        let old = self.leases.remove(&lease);
        for operation in &operations {
            *self.pinned.entry(*operation).or_default() += 1;
        }
        self.leases.insert(lease, Lease { operations, expires });
        let Some(old) = old else { return Vec::new() };
        self.leases.insert(REPLACED, old);
        self.end(REPLACED)
    }

    /// Ends a lease; returns the shards nobody keeps any more.
    pub fn end(&mut self, lease: OperationId) -> Vec<Dropped> {
        let Some(lease) = self.leases.remove(&lease) else { return Vec::new() };
        let mut free = Vec::new();
        for operation in lease.operations {
            let left = self.pinned.get(&operation).map_or(0, |count| count - 1);
            if left > 0 {
                self.pinned.insert(operation, left);
                continue;
            }
            self.pinned.remove(&operation);
            let kept = self.lingering.remove(&operation).unwrap_or_default();
            kept.iter().for_each(|record| self.leaves(&record.place));
            free.extend(kept.into_iter().map(|record| Dropped { operation, record }));
        }
        free
    }

    /// Ends the leases whose time is over; returns the shards nobody keeps any more.
    pub fn expire(&mut self, now: u64) -> Vec<Dropped> {
        let old = self.leases.iter().filter(|(_, lease)| lease.expires <= now);
        let old: Vec<OperationId> = old.map(|(id, _)| *id).collect();
        old.into_iter().flat_map(|lease| self.end(lease)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a shard that is dropped while two leases name it stays until the last of them ends, and renewing one lets nothing go.
    #[test]
    fn a_shard_stays_until_nobody_names_it() {
        let (mut pins, operation) = (Pins::default(), OperationId(7));
        let (first, second) = (OperationId(1), OperationId(2));
        assert!(pins.renew(first, vec![operation], 10).is_empty());
        assert!(pins.renew(second, vec![operation], 20).is_empty());
        let place = Place::Inline { segment: 3, offset: 0, len: 5 };
        let dropped =
            Dropped { operation, record: PlaceRecord { place, ..PlaceRecord::default() } };
        pins.linger(dropped.clone());
        assert!(pins.expire(10).is_empty(), "the other lease still names it");
        assert!(pins.renew(second, vec![operation], 30).is_empty());
        assert!(pins.linger_in(3) && pins.lingering(operation).is_some());
        assert_eq!(pins.end(second), [dropped]);
        assert!(!pins.holds(operation) && !pins.linger_in(3));
    }
}
