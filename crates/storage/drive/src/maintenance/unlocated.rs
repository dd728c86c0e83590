//! [`UnlocatedShards`]: finds the entries whose shard locations were lost to corruption, and hands
//! them to the healer.
//!
//! The bytes of such an *unlocated* shard are still on the drive, where a salvage can find them.
//! The *census* and the *tally* are two scans that correct reference counts and used space (see
//! `recount`). They would free those bytes, so both wait until each affected entry is healed or
//! deleted (INV-FILL-2).

use bytes::Bytes;
use holdfast_drive_api::CorruptRange;
use holdfast_types::OperationId;

use crate::{
    log::record::Record,
    state::{core::Core, decision::Rejection},
    value::{LOCATION_SPACE, LocationRecord, RegisterRecord, ShardLocation, Value},
};

/// Registers that are checked at once.
const PAGE: usize = 256;

/// The reference count that an unlocated shard gets until the census corrects it. The true count is
/// lost, and a count that is too low would free the healed shard while an entry still needs it.
const UNCOUNTED: u64 = 1 << 40;

/// Repeats passes over all registers, until a pass finds no entry with an unlocated shard.
#[derive(Default)]
pub(crate) struct UnlocatedShards {
    /// The drive's corrupt ranges when the pass began.
    ranges: Vec<CorruptRange>,
    /// Where the pass continues; `None` after its end.
    next: Option<Bytes>,
    /// The last register that was found to lack a shard. The next pass waits until this register
    /// lacks nothing, or its shard can be marked as missing, or the corrupt ranges change.
    lacking: Option<Bytes>,
    /// The number of the last durable batch at the time when that register was last checked.
    checked_at: u64,
}

/// Whether an entry needs an unlocated shard.
pub(crate) enum ShardNeed {
    /// The answer is not known yet. The number says how many registers this step has checked.
    Unknown(usize),
    Needed,
    Unneeded,
}

impl UnlocatedShards {
    /// Takes one step. It is safe to repeat after an error.
    pub(crate) fn step(&mut self, core: &mut Core) -> Result<ShardNeed, Rejection> {
        let corruption = core.table.layers.corruption();
        if corruption.of_data().all(CorruptRange::is_of_registers) {
            return Ok(ShardNeed::Unneeded);
        }
        if self.ranges != corruption.all() {
            self.restart(core);
        }
        if let Some(start) = self.next.clone() {
            return self.check_page(core, &start).map(ShardNeed::Unknown);
        }
        let Some(register) = &self.lacking else {
            // The entries of a range that is not refilled yet are unknown.
            let is_open = self.ranges.iter().any(CorruptRange::is_unfilled);
            return Ok(if is_open { ShardNeed::Needed } else { ShardNeed::Unneeded });
        };
        let durable = core.commits.durable();
        if durable != self.checked_at {
            let (record, _) = core.table.register(register)?;
            // Start a new pass if the register lacks nothing, or if a shard can now be marked as
            // missing. An entry that lacks a part can be marked only once it is settled.
            let lacking = unlocated(core, &record)?;
            if lacking.is_empty() || lacking.iter().any(|it| record.claims_shard(*it)) {
                self.restart(core);
                return Ok(ShardNeed::Unknown(0));
            }
            self.checked_at = durable;
        }
        Ok(ShardNeed::Needed)
    }

    fn restart(&mut self, core: &Core) {
        let ranges = core.table.layers.corruption().all().to_vec();
        *self = Self { ranges, next: Some(Bytes::from_static(&[1])), ..Self::default() };
    }

    fn check_page(&mut self, core: &mut Core, start: &[u8]) -> Result<usize, Rejection> {
        core.check_write_backlog()?;
        let page = core.table.layers.scan(start, Some(&[LOCATION_SPACE]), PAGE)?;
        let registers = page.items.iter().filter_map(|(key, value)| match &**value {
            Value::Register(record) => Some((key, record)),
            _ => None,
        });
        let registers: Vec<_> = registers.collect();
        let operations = registers.iter().flat_map(|(_, record)| affected(core, record));
        core.table.layers.ready(operations.map(LocationRecord::key))?;
        let mut unmarked = Vec::new();
        for (register, record) in registers {
            for operation in unlocated(core, record)? {
                self.lacking = Some(register.clone());
                if record.claims_shard(operation) || is_uncounted(core, operation)? {
                    unmarked.push((register, operation));
                }
            }
        }
        core.table.layers.ready(unmarked.iter().map(|(register, _)| *register))?;
        for (register, operation) in unmarked {
            mark_missing(core, register, operation)?;
        }
        self.next.clone_from(&page.next);
        Ok(page.cost())
    }
}

/// The shards of a register whose locations are in a corrupt range. An empty part has no shard.
fn affected(core: &Core, record: &RegisterRecord) -> Vec<OperationId> {
    let bodies = record.state.entries.iter().flat_map(|held| {
        let parts = held.entry.parts.iter().map(|part| (part.operation, part.geometry));
        parts.chain([(held.entry.operation, held.entry.geometry)])
    });
    let ranges = core.table.layers.corruption().all();
    bodies
        .filter_map(|(operation, geometry)| geometry.has_data().then_some(operation))
        .filter(|operation| {
            ranges.iter().any(|range| range.holds(&LocationRecord::key(*operation)))
        })
        .collect()
}

fn unlocated(core: &Core, record: &RegisterRecord) -> Result<Vec<OperationId>, Rejection> {
    let operations = affected(core, record);
    core.table.layers.ready(operations.iter().copied().map(LocationRecord::key))?;
    let mut found = Vec::new();
    for operation in operations {
        found.extend(core.table.location(operation)?.0.location.is_none().then_some(operation));
    }
    Ok(found)
}

/// Whether an unlocated shard's reference count still has to be set to [`UNCOUNTED`].
fn is_uncounted(core: &Core, operation: OperationId) -> Result<bool, Rejection> {
    Ok(core.table.location(operation)?.0.references < UNCOUNTED / 2)
}

/// Hands an entry to the healer, which restores its shard or quarantines it.
fn mark_missing(
    core: &mut Core,
    register: &Bytes,
    operation: OperationId,
) -> Result<(), Rejection> {
    core.forget_unsettled_accept(register, operation)?;
    if is_uncounted(core, operation)? {
        core.record(&Record::References { operation, count: UNCOUNTED }, false)?;
        core.table.are_references_verified = false;
    }
    let lost =
        Record::Lost { register: register.clone(), operation, location: ShardLocation::None };
    core.record(&lost, true).map(|_| ())
}
