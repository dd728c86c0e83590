//! [`Unsynced`]: what is kept until a batch of the log is durable.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_types::OperationId;

use crate::{
    state::{id_map::IdMap, table::Dropped},
    value::PlaceRecord,
};

/// Shards that come or go with batches that are not durable yet.
#[derive(Default)]
pub(crate) struct Unsynced {
    /// Inline shards with their batch. They are read from here, for they may not be written yet.
    inline: IdMap<OperationId, (u64, Bytes)>,
    /// Dropped shards by the batch that drops them. Until it is durable a crash brings them back, so nobody may have their place.
    dropped: BTreeMap<u64, Vec<Dropped>>,
}

impl Unsynced {
    /// Keeps the inline shard that `batch` carries.
    pub fn keep(&mut self, batch: u64, operation: OperationId, bytes: Bytes) {
        self.inline.insert(operation, (batch, bytes));
    }

    /// An inline shard that may not be written yet.
    pub fn inline(&self, operation: OperationId) -> Option<&Bytes> {
        self.inline.get(&operation).map(|(_, bytes)| bytes)
    }

    /// Keeps the places of shards that `batch` drops.
    pub(crate) fn keep_dropped(&mut self, batch: u64, dropped: Vec<Dropped>) {
        if !dropped.is_empty() {
            self.dropped.entry(batch).or_default().extend(dropped);
        }
    }

    /// Where the shard of a dropped operation still is.
    pub fn dropped(&self, operation: OperationId) -> Option<&PlaceRecord> {
        let mut all = self.dropped.values().flatten();
        all.find(|dropped| dropped.operation == operation).map(|dropped| &dropped.record)
    }

    /// All up to `batch` is durable: returns the shards that are dropped for good.
    pub fn synced(&mut self, batch: u64) -> Vec<Dropped> {
        self.inline.retain(|_, (carrier, _)| *carrier > batch);
        let later = self.dropped.split_off(&(batch + 1));
        std::mem::replace(&mut self.dropped, later).into_values().flatten().collect()
    }
}
