//! [`Unsynced`]: the shards that the drive tracks in memory until their log batch is durable.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_types::OperationId;

use crate::{id_map::IdMap, state::table::Dropped, value::LocationRecord};

/// The shards that are added or dropped by batches that are not durable yet.
#[derive(Default)]
pub(crate) struct Unsynced {
    /// Inline shards, each with its batch. Reads are served from here, because the batch may not be
    /// written yet.
    inline: IdMap<OperationId, (u64, Bytes)>,
    /// Dropped shards, by the batch that drops them. Their space must not be reused yet, because a
    /// crash would undo the drop.
    dropped: BTreeMap<u64, Vec<Dropped>>,
}

impl Unsynced {
    /// Keeps an inline shard until its `batch` is durable.
    pub fn keep(&mut self, batch: u64, operation: OperationId, bytes: Bytes) {
        self.inline.insert(operation, (batch, bytes));
    }

    /// The bytes of an inline shard whose batch is not durable yet.
    pub fn inline(&self, operation: OperationId) -> Option<&Bytes> {
        self.inline.get(&operation).map(|(_, bytes)| bytes)
    }

    /// Keeps the locations of the shards that `batch` drops until the batch is durable.
    pub(crate) fn keep_dropped(&mut self, batch: u64, dropped: Vec<Dropped>) {
        if !dropped.is_empty() {
            self.dropped.entry(batch).or_default().extend(dropped);
        }
    }

    /// The location of a shard whose drop is not durable yet.
    pub fn dropped(&self, operation: OperationId) -> Option<&LocationRecord> {
        let mut all = self.dropped.values().flatten();
        all.find(|dropped| dropped.operation == operation).map(|dropped| &dropped.record)
    }

    /// Notes that all batches up to `batch` are durable, and returns the shards that they dropped.
    pub fn synced(&mut self, batch: u64) -> Vec<Dropped> {
        self.inline.retain(|_, (carrier, _)| *carrier > batch);
        let later = self.dropped.split_off(&(batch + 1));
        std::mem::replace(&mut self.dropped, later).into_values().flatten().collect()
    }
}
