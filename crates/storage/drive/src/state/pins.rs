//! [`Pins`]: keeps shards readable while they are being read, even if they are dropped meanwhile.
//!
//! A reader *pins* operations by listing them in a lease, which expires unless it is renewed. A
//! pinned shard that is dropped *lingers*: its space is not freed until the last such lease ends.

use std::collections::HashMap;

use holdfast_types::OperationId;

use crate::{
    state::table::Dropped,
    value::{LocationRecord, ShardLocation},
};

/// The temporary ID of the old lease during a renewal. No reader uses this ID.
const REPLACED: OperationId = OperationId::NIL;

/// The leases, the operations that they pin, and the lingering shards.
#[derive(Default)]
pub(crate) struct Pins {
    leases: HashMap<OperationId, Lease>,
    pinned: HashMap<OperationId, u32>,
    lingering: HashMap<OperationId, Vec<LocationRecord>>,
    /// The number of lingering shards in each log segment.
    in_segments: HashMap<u32, usize>,
}

struct Lease {
    operations: Vec<OperationId>,
    expires: u64,
}

impl Pins {
    /// Whether any lease pins `operation`.
    pub fn holds(&self, operation: OperationId) -> bool {
        self.pinned.contains_key(&operation)
    }

    /// The number of pins, one for each lease and operation.
    #[cfg(any(debug_assertions, feature = "testing"))]
    pub(crate) fn count(&self) -> usize {
        self.leases.values().map(|lease| lease.operations.len()).sum()
    }

    /// The number of operations whose dropped shards are kept.
    #[cfg(any(debug_assertions, feature = "testing"))]
    pub(crate) fn lingering_count(&self) -> usize {
        self.lingering.len()
    }

    /// Keeps a dropped shard until its pins end. The shard must be pinned.
    pub(crate) fn linger(&mut self, dropped: Dropped) {
        assert!(self.holds(dropped.operation), "only a pinned shard is kept after its drop");
        if let ShardLocation::Inline { segment, .. } = dropped.record.location {
            *self.in_segments.entry(segment).or_default() += 1;
        }
        self.lingering.entry(dropped.operation).or_default().push(dropped.record);
    }

    /// The location of an operation's lingering shard.
    pub fn lingering(&self, operation: OperationId) -> Option<&LocationRecord> {
        self.lingering.get(&operation).and_then(|records| records.first())
    }

    /// Whether the log segment contains a lingering shard.
    pub(crate) fn linger_in(&self, segment: u32) -> bool {
        self.in_segments.contains_key(&segment)
    }

    fn leaves(&mut self, location: &ShardLocation) {
        let ShardLocation::Inline { segment, .. } = location else { return };
        let left = self.in_segments.get(segment).map_or(0, |count| count - 1);
        if left > 0 {
            self.in_segments.insert(*segment, left);
        } else {
            self.in_segments.remove(segment);
        }
    }

    /// Starts or renews a lease, and returns the lingering shards that can now be freed. The new
    /// lease starts before the old one ends, so an operation that is in both stays pinned.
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

    /// Ends a lease, and returns the lingering shards that can now be freed.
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
            kept.iter().for_each(|record| self.leaves(&record.location));
            free.extend(kept.into_iter().map(|record| Dropped { operation, record }));
        }
        free
    }

    /// Ends the expired leases, and returns the lingering shards that can now be freed.
    pub fn expire(&mut self, now: u64) -> Vec<Dropped> {
        let old = self.leases.iter().filter(|(_, lease)| lease.expires <= now);
        let old: Vec<OperationId> = old.map(|(id, _)| *id).collect();
        old.into_iter().flat_map(|lease| self.end(lease)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shard that is dropped while two leases pin it stays until both have ended. Renewing a
    /// lease frees nothing.
    #[test]
    fn a_shard_stays_until_nobody_names_it() {
        let (mut pins, operation) = (Pins::default(), OperationId(7));
        let (first, second) = (OperationId(1), OperationId(2));
        assert!(pins.renew(first, vec![operation], 10).is_empty());
        assert!(pins.renew(second, vec![operation], 20).is_empty());
        let location = ShardLocation::Inline { segment: 3, offset: 0, len: 5 };
        let dropped =
            Dropped { operation, record: LocationRecord { location, ..LocationRecord::default() } };
        pins.linger(dropped.clone());
        assert!(pins.expire(10).is_empty(), "the other lease still names it");
        assert!(pins.renew(second, vec![operation], 30).is_empty());
        assert!(pins.linger_in(3) && pins.lingering(operation).is_some());
        assert_eq!(pins.end(second), [dropped]);
        assert!(!pins.holds(operation) && !pins.linger_in(3));
    }
}
