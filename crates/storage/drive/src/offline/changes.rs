//! Sorts a log's records by the key that they change, in a temporary table with two kinds of rows:
//!
//! ```text
//! register key | batch number u64  ->  the record, without its shard
//! key of a shard's location        ->  a location at which the shard was stored
//! ```

use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{
    Lsn, OperationId, ShardIndex,
    codec::{Reader, Writer},
};

use super::{
    files::BatchLocation,
    scratch::ScratchSpace,
    table::{SortedTable, TableSorter},
};
use crate::{
    log::record::{NewShard, Record},
    value::{LocationRecord, ShardLocation},
};

/// Takes the records of a log, in any order of batches.
pub(super) struct ChangeCollector(TableSorter);

/// The collected records.
pub(super) struct LoggedChanges(SortedTable);

/// One record of a register.
pub(super) struct RegisterChange {
    pub register: Bytes,
    pub batch: Lsn,
    pub record: Record,
}

impl ChangeCollector {
    pub fn new(scratch: &Arc<ScratchSpace>) -> Self {
        Self(TableSorter::new(scratch))
    }

    /// Adds the rows for a record, if `wanted` selects their keys. `end` is the offset in the
    /// segment at which the record ends.
    pub fn add(
        &mut self,
        batch: &BatchLocation,
        (mut record, end): (Record, u64),
        wanted: &dyn Fn(&[u8]) -> bool,
    ) {
        let stored = match &mut record {
            Record::Accept { held, note, shard, .. } => {
                Some((held.entry.operation, note.shard, shard))
            }
            Record::Move { operation, new, .. } => Some((*operation, ShardIndex(0), new)),
            _ => None,
        };
        if let Some((operation, index, shard)) = stored {
            let location = match std::mem::replace(shard, NewShard::None) {
                NewShard::None => ShardLocation::None,
                NewShard::At(location) => location,
                NewShard::Inline(bytes) => {
                    let len = bytes.len() as u32;
                    ShardLocation::Inline {
                        segment: batch.segment,
                        offset: end - u64::from(len),
                        len,
                    }
                }
            };
            let key = LocationRecord::key(operation);
            if !location.is_none() && wanted(&key) {
                let location_record =
                    LocationRecord { shard: index, location, ..LocationRecord::default() };
                self.0.add(key.to_vec(), location_record.encode());
            }
        }
        if let Record::Accept { register, .. }
        | Record::Settle { register, .. }
        | Record::Purge { register, .. }
        | Record::Erase { register } = &record
            && wanted(register)
        {
            let mut out = Writer::new();
            record.encode_head(&mut out);
            let key = [&register[..], &batch.header.number.to_be_bytes()].concat();
            self.0.add(key, out.into_bytes());
        }
    }

    pub fn finish(self) -> LoggedChanges {
        LoggedChanges(self.0.finish())
    }
}

impl LoggedChanges {
    /// The records of the registers from `start` to `end`, by register and then oldest first.
    pub fn registers<'a>(
        &'a self,
        start: &[u8],
        end: &[u8],
    ) -> impl Iterator<Item = RegisterChange> + use<'a> {
        let end = end.to_vec();
        self.0.rows_from(start).take_while(move |row| row.0 < end).filter_map(|(key, value)| {
            let (register, batch) = key.split_last_chunk()?;
            let (record, _) = Record::decode(&mut Reader::new(&value), value.len() as u64).ok()?;
            let batch = Lsn(u64::from_be_bytes(*batch));
            Some(RegisterChange { register: Bytes::copy_from_slice(register), batch, record })
        })
    }

    /// Every location at which an operation's shard was stored, in the order of collection.
    pub fn locations(
        &self,
        operation: OperationId,
    ) -> impl DoubleEndedIterator<Item = (ShardIndex, ShardLocation)> {
        let values = self.0.values(&LocationRecord::key(operation)).into_iter();
        values
            .filter_map(|value| LocationRecord::decode(&value).ok())
            .map(|it| (it.shard, it.location))
    }
}
