//! [`NewRepairs`]: the repair records that the healer has not seen yet.
//!
//! While a drive is offline, the other drives collect a repair record for every change, and none of
//! those can be healed. This list lets the healer find the few new records that it can heal,
//! without listing all of them.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_register::HolderMask;
use holdfast_types::OperationId;

use crate::value::{PendingPrefix, RegisterRecord};

/// The list's memory limit, which is about 30,000 keys or several seconds of writes. The healer's
/// slow scan of all repair records finds the ones that did not fit.
const BYTES_MAX: usize = 4 << 20;

/// The memory that an element needs in addition to its key.
const SLOT_BYTES: usize = 64;

/// The background work that a register needs.
pub(super) struct PendingWork {
    pub prefixes: [Option<PendingPrefix>; 2],
    settled: Option<OperationId>,
    missing: HolderMask,
}

impl PendingWork {
    #[inline]
    pub(super) fn of(record: &RegisterRecord) -> Self {
        let settled = record.state.entries.iter().find(|held| held.settled);
        let settled = settled.map(|held| held.entry.operation);
        let missing = if settled.is_some() { record.missing() } else { HolderMask::default() };
        Self { prefixes: record.pending_prefixes(missing), settled, missing }
    }
}

/// The encoded registers with a new repair record. The list exists only in memory.
#[derive(Default)]
pub(crate) struct NewRepairs {
    registers: BTreeSet<Bytes>,
    bytes: usize,
}

impl NewRepairs {
    /// Notes a change of a register. The change is new work for the healer if a shard is missing
    /// that was not missing before, or if a different entry is now settled and lacks shards.
    pub(super) fn note(&mut self, register: &Bytes, before: &PendingWork, now: &PendingWork) {
        let missing = now.missing;
        let missed = before.missing;
        if missing.is_empty() {
            if !missed.is_empty() {
                self.remove(register);
            }
            return;
        }
        let is_new = missed.union(missing) != missed || before.settled != now.settled;
        if is_new && self.bytes < BYTES_MAX {
            // A copy, because the key may share the buffer of a whole log batch.
            let is_added = self.registers.insert(Bytes::copy_from_slice(register));
            self.bytes += usize::from(is_added) * (SLOT_BYTES + register.len());
        }
    }

    /// The first `count` registers.
    pub(crate) fn first(&self, count: usize) -> Vec<Bytes> {
        self.registers.iter().take(count).cloned().collect()
    }

    /// Takes a register off the list.
    pub(crate) fn remove(&mut self, register: &Bytes) {
        if self.registers.remove(register) {
            self.bytes -= SLOT_BYTES + register.len();
        }
    }
}
