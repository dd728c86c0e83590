//! Applies `Record::Named`, which recreates the location records and pending items of one register
//! (INV-FILL-2).
//!
//! The *recount*, a scan of all registers after corruption (`maintenance::recount`), logs this
//! record. Only keys in the corrupt ranges that are being recounted are recreated, and the
//! functions here call those keys *counted*.

use bytes::Bytes;
use holdfast_types::{OperationId, ShardIndex};

use crate::{
    lsm::layers::{BaseError, Found},
    value::{LocationRecord, RegisterRecord, Value},
};

use super::{Dropped, Table};

impl Table {
    /// Whether a register has a shard location or a pending item in a range that is being
    /// recounted.
    #[must_use]
    pub(crate) fn has_recounted_keys(&self, register: &[u8], record: &RegisterRecord) -> bool {
        !self.recounted_operations(record).is_empty()
            || !self.counted_pending(register, record).is_empty()
    }

    /// The operations of a register whose locations are being recounted, once for each entry that
    /// refers to them. Each comes with the index of the shard that the drive should have.
    fn recounted_operations(&self, record: &RegisterRecord) -> Vec<(OperationId, ShardIndex)> {
        let corruption = self.layers.corruption();
        let entries = record.state.entries.iter().zip(&record.notes);
        let named = entries.flat_map(|(held, note)| {
            held.entry.data_operations().map(|operation| (operation, note.shard))
        });
        named
            .filter(|(operation, _)| {
                corruption.is_being_recounted(&LocationRecord::key(*operation))
            })
            .collect()
    }

    fn counted_pending(&self, register: &[u8], record: &RegisterRecord) -> Vec<Vec<u8>> {
        let mut pending = record.pending(register);
        pending.retain(|key| self.layers.corruption().is_being_recounted(key));
        pending
    }

    /// The operations of the entries whose own shard [`Self::name`] will mark as missing.
    #[must_use]
    pub(crate) fn own_shards_to_lose(&self, record: &RegisterRecord) -> Vec<OperationId> {
        let own = |operation: &OperationId| record.state.of_operation(*operation).is_some();
        let named = self.recounted_operations(record).into_iter().map(|(operation, _)| operation);
        named.filter(own).collect()
    }

    /// Checks that everything that [`Self::name`] reads for these registers is in memory.
    ///
    /// # Errors
    /// As [`Self::ready_for`].
    pub(crate) fn ready_for_recount<'a>(
        &self,
        records: impl Iterator<Item = &'a RegisterRecord>,
    ) -> Result<(), BaseError> {
        let named = records.flat_map(|record| self.recounted_operations(record));
        self.layers.ready_counted(
            named.map(|(operation, _)| LocationRecord::key(operation).to_vec().into()),
        )
    }

    /// Recreates a register's references and pending items in the ranges that are being recounted.
    /// The locations of the bytes are lost, so the shards are marked as missing for the healer.
    ///
    /// No request can add or remove a reference to these operations during the recount, because it
    /// would have to look up their location, and that lookup fails.
    pub(crate) fn name(&mut self, register: &Bytes) -> Result<Vec<Dropped>, BaseError> {
        let (record, _) = self.register(register)?;
        let named = self.recounted_operations(&record);
        for (operation, shard) in &named {
            let key: Bytes = LocationRecord::key(*operation).to_vec().into();
            let Found { value, .. } = self.layers.get_counted(&key)?;
            let mut location = match value.as_deref() {
                Some(Value::Location(location)) => location.clone(),
                _ => LocationRecord { shard: *shard, ..LocationRecord::default() },
            };
            location.references += 1;
            self.layers.put(key, Some(Value::Location(location)), self.batch, false);
        }
        if !named.is_empty() {
            let lose = |record: &mut RegisterRecord| {
                named.iter().flat_map(|(operation, _)| record.lose(*operation)).collect()
            };
            self.change(register, Some(self.batch), lose)?;
        }
        let (record, _) = self.register(register)?;
        for key in self.counted_pending(register, &record) {
            // The item may exist already, so `facts.repairs` is left for a later scan (`tally`) to
            // correct.
            self.put_pending(key.into(), false);
        }
        Ok(Vec::new())
    }
}
