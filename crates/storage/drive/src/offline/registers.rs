//! Merges a drive's runs and log records into one sequence of registers.

use std::{cell::RefCell, iter::Peekable, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::CorruptRange;
use holdfast_types::{Lsn, OperationId};
use itertools::Itertools;

use super::{
    changes::{LoggedChanges, RegisterChange},
    lost::add_lost,
};
use crate::{
    log::record::Record,
    lsm::{
        corruption::CorruptRanges,
        runs::{ReadMode, Run, RunCursor, RunError, RunItem, set::behind},
    },
    value::RegisterRecord,
};

/// The newest state of a register that can be read on one drive.
pub struct OfflineRegister {
    /// The encoded key and version.
    pub key: Bytes,
    /// Its entries. There are none if it was purged.
    pub record: RegisterRecord,
    /// The log position of the last Accept that was applied from the log. Without such an Accept,
    /// this is the position of the register's state in the runs, or 0 if there is none.
    pub position: Lsn,
    /// The operation of its last log record, if that record is a Settle and is newer than the
    /// register's state in the runs. The record that accepted this operation may be in a part of
    /// the log that is lost.
    pub last_settled: Option<OperationId>,
}

/// The registers of a range in key order.
pub struct OfflineRegisters<'a> {
    runs: Vec<(RunCursor, Option<RunItem>)>,
    logs: Vec<Peekable<Box<dyn Iterator<Item = RegisterChange> + 'a>>>,
    recorded: &'a CorruptRanges,
    lost: &'a RefCell<Vec<CorruptRange>>,
}

impl<'a> OfflineRegisters<'a> {
    /// Starts an iteration from `start` to `end`. `logs` must have the older records first.
    /// Corruption that the iteration discovers is added to `lost`.
    pub(super) fn new(
        (start, end): (&[u8], &[u8]),
        runs: &[Arc<Run>],
        logs: impl Iterator<Item = &'a LoggedChanges>,
        recorded: &'a CorruptRanges,
        lost: &'a RefCell<Vec<CorruptRange>>,
    ) -> Self {
        let changes = |log: &'a LoggedChanges| -> Box<dyn Iterator<Item = _> + 'a> {
            Box::new(log.registers(start, end))
        };
        let logs = logs.map(|log| changes(log).peekable()).collect();
        let open = |run: &Arc<Run>| {
            (RunCursor::new(run.clone(), start, Some(end), true, ReadMode::Waits), None)
        };
        let mut registers = Self { runs: runs.iter().map(open).collect(), logs, recorded, lost };
        for run in 0..runs.len() {
            registers.advance(run);
        }
        registers
    }

    /// Returns the current item of a run, and reads the next one.
    fn advance(&mut self, run: usize) -> Option<RunItem> {
        loop {
            match self.runs[run].0.next_item() {
                Ok(next) => return std::mem::replace(&mut self.runs[run].1, next),
                Err(RunError::Corrupt(range)) => self.lose((&range).into()),
                Err(_) => self.lose(unknown_range(Bytes::new(), Bytes::new())),
            }
        }
    }

    fn lose(&self, range: CorruptRange) {
        add_lost(&mut self.lost.borrow_mut(), self.recorded, range);
    }

    /// Whether a completed repair of a corrupt range has replaced this state of the key
    /// (INV-FILL-1).
    fn is_void(&self, key: &[u8], position: Lsn) -> bool {
        self.recorded.voids(key, position)
            && self.recorded.first_unfilled_in(key, Some(&behind(key))).is_none()
    }

    fn take_from_runs(&mut self, key: &Bytes) -> (RegisterRecord, Lsn) {
        let mut newest: Option<RunItem> = None;
        for run in 0..self.runs.len() {
            if self.runs[run].1.as_ref().is_some_and(|item| item.key == *key) {
                newest = self.advance(run).into_iter().chain(newest).max_by_key(|item| item.lsn);
            }
        }
        let Some(item) = newest.filter(|item| !self.is_void(key, item.lsn)) else {
            return Default::default();
        };
        let position = item.lsn;
        let record = item.into_value().map(|value| decode_record(&value));
        if let Some(None) = record {
            self.lose(unknown_range(key.clone(), behind(key)));
        }
        (record.flatten().unwrap_or_default(), position)
    }
}

impl Iterator for OfflineRegisters<'_> {
    type Item = OfflineRegister;

    fn next(&mut self) -> Option<OfflineRegister> {
        let in_runs = self.runs.iter().filter_map(|(_, item)| Some(&item.as_ref()?.key));
        let in_logs = self.logs.iter_mut().filter_map(|log| Some(&log.peek()?.register));
        let key = in_runs.chain(in_logs).min()?.clone();
        let (mut record, stored_at) = self.take_from_runs(&key);
        let mut position = stored_at;
        let mut last_settled = None;
        while let Some(RegisterChange { batch, record: change, .. }) =
            self.logs.iter_mut().find_map(|log| log.next_if(|next| next.register == key))
        {
            last_settled = match change {
                Record::Settle { operation, .. } if batch > stored_at => Some(operation),
                _ => None,
            };
            if batch <= stored_at || self.is_void(&key, batch) {
                continue;
            }
            match change {
                Record::Accept { held, note, .. } => {
                    position = batch;
                    record.accept(held, note)
                }
                Record::Settle { operation, holders, set_size, drop_below, .. } => {
                    record.settle(operation, holders, set_size, drop_below)
                }
                Record::Purge { ballot, .. } => record.purge(ballot),
                Record::Erase { .. } => record.purge(record.highest()),
                _ => continue,
            };
        }
        Some(OfflineRegister { key, record, position, last_settled })
    }
}

/// Returns `None` unless the entries have distinct operations and descending ballots. The methods
/// that apply log records to a register rely on both.
fn decode_record(value: &[u8]) -> Option<RegisterRecord> {
    let record = RegisterRecord::decode(value).ok()?;
    let mut pairs = record.state.entries.iter().map(|held| &held.entry).tuple_combinations();
    let is_valid =
        pairs.all(|(new, old)| new.ballot > old.ballot && new.operation != old.operation);
    is_valid.then_some(record)
}

fn unknown_range(start: Bytes, end: Bytes) -> CorruptRange {
    CorruptRange { start, end, ..CorruptRange::of_all_pending(Lsn(u64::MAX)) }
}
