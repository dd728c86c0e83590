//! [`Owners`]: finds the registers that refer to corrupt shards.
//!
//! A shard's location names only the operation ID and no register, so finding the registers takes a
//! scan of all of them. Corruption is rare, and one scan searches for all shards that were reported
//! before it began. Each register that is found goes to `verification`, which checks the shard
//! again with the entry's geometry and records its loss. A shard without a register is only
//! reported in a log message.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use holdfast_types::OperationId;

use crate::{
    device::io_pool::Priority,
    lsm::layers::{Base, BaseError},
    state::core::Core,
    value::{LOCATION_SPACE, RegisterRecord, Value},
};

use super::super::{
    job::{Job, Turn, TurnToken},
    verification::Verification,
};

/// The scrub pauses while this many corrupt shards are waiting for a scan.
const WANTED_MAX: usize = 4096;

/// The number of registers in one page of the scan.
const PAGE: usize = 1024;

/// The most registers that are passed to `verification` in one *tick* of the drive's maintenance
/// timer.
const ACCUSED_MAX: usize = 64;

/// The corrupt shards that wait for a scan, and the registers that were found for earlier ones.
#[derive(Default)]
pub(crate) struct Owners {
    wanted: BTreeSet<OperationId>,
    /// The shards that the current scan searches for.
    sought: BTreeSet<OperationId>,
    named: VecDeque<OwningRegister>,
    /// Tracks whether `verification` is still checking shards that `Owners` passed to it.
    looks: Turn,
}

/// An encoded register, and the operation of the corrupt shard that it refers to.
pub(crate) type OwningRegister = (Bytes, OperationId);

impl Owners {
    /// Queues a corrupt shard for the next scan.
    pub fn want(&mut self, operation: OperationId) {
        self.wanted.insert(operation);
    }

    /// Whether the scrub must pause until a scan has taken the queued shards.
    pub fn is_full(&self) -> bool {
        self.wanted.len() >= WANTED_MAX
    }

    /// Whether all reported shards have been searched for and checked.
    pub fn is_idle(&self) -> bool {
        let is_named = self.wanted.is_empty() && self.sought.is_empty() && self.named.is_empty();
        is_named && !self.looks.is_taken()
    }

    /// How many times to call [`Self::next_named`] in this tick.
    pub fn named(&self) -> usize {
        self.named.len().min(ACCUSED_MAX)
    }

    /// Takes the next register whose shard is to be checked, with a token that marks the check as
    /// in progress until it is dropped. Returns `None` if there is no such register, or if its
    /// check has to wait.
    pub(crate) fn next_named(
        &mut self,
        verification: &Verification,
    ) -> Option<(OwningRegister, TurnToken)> {
        let named = self.named.pop_front()?;
        if verification.is_known(named.1) || verification.is_full() {
            // The shard is being checked already, or too many are. Retry this register later.
            self.named.push_back(named);
            return None;
        }
        Some((named, self.looks.token()))
    }

    /// The job for the next scan, once the results of the previous one are handled.
    pub fn job(&mut self, core: &Core) -> Option<Job<Result<Vec<OwningRegister>, BaseError>>> {
        if self.wanted.is_empty() || !self.sought.is_empty() || !self.named.is_empty() {
            return None;
        }
        self.sought = std::mem::take(&mut self.wanted);
        let (sought, (base, _)) = (self.sought.clone(), core.table.layers.base());
        Some(Job::behind(Priority::Scrub, "find the owners of corrupt shards", move || {
            find_owning_registers(&*base, &sought)
        }))
    }

    /// Handles the result of a scan of the runs, and adds the matching registers of the memtables.
    pub fn found(&mut self, core: &Core, found: Result<Vec<OwningRegister>, BaseError>) {
        let sought = std::mem::take(&mut self.sought);
        let mut found = match found {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(drive = %core.id(), %error, "cannot find the objects that the \
                     corrupt shards belong to");
                self.wanted.extend(sought);
                return;
            }
        };
        for (key, value) in core.table.layers.above_base(&[1], &[LOCATION_SPACE]) {
            if let Some(Value::Register(record)) = value {
                names(key, record, &sought, &mut found);
            }
        }
        found.sort_unstable();
        found.dedup();
        let named: BTreeSet<_> = found.iter().map(|(_, operation)| *operation).collect();
        for operation in sought.difference(&named) {
            tracing::error!(drive = %core.id(), %operation, "a corrupt shard does not belong to \
                 any object");
        }
        self.named.extend(found);
    }
}

/// All registers in the runs that refer to one of the operations. The keys of corrupt blocks are
/// skipped, because a range can stay lost until an operator accepts the loss.
fn find_owning_registers(
    base: &dyn Base,
    sought: &BTreeSet<OperationId>,
) -> Result<Vec<OwningRegister>, BaseError> {
    let last = Bytes::from_static(&[LOCATION_SPACE]);
    let mut found = Vec::new();
    let mut start = Bytes::from_static(&[1]);
    let mut end = last.clone();
    while start < last {
        let page = match base.scan(&start, Some(&end), PAGE) {
            Err(BaseError::Corrupt(met)) if met.start > start => {
                end = met.start;
                continue;
            }
            Err(BaseError::Corrupt(met)) => {
                start = met.end.unwrap_or_else(|| last.clone());
                end = last.clone();
                continue;
            }
            page => page?,
        };
        for (key, bytes) in &page.items {
            if let Ok(Value::Register(record)) = Value::decode(key, bytes) {
                names(key, &record, sought, &mut found);
            }
        }
        start = page.next().unwrap_or_else(|| std::mem::replace(&mut end, last.clone()));
    }
    Ok(found)
}

fn names(
    register: &Bytes,
    record: &RegisterRecord,
    sought: &BTreeSet<OperationId>,
    found: &mut Vec<OwningRegister>,
) {
    for operation in record.state.entries.iter().flat_map(|held| held.entry.data_operations()) {
        if sought.contains(&operation) {
            found.push((register.clone(), operation));
        }
    }
}
