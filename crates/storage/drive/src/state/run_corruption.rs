//! Handles corrupt blocks that the drive has found in its sorted runs (INV-RUN-1).
//!
//! A lookup, scan, merge or replay that hits a corrupt block reports the block's key range. The
//! drive's next round of maintenance logs a `Record::Corruption`, which *hides* that range:
//! requests for its keys fail. Nothing needs the block after that, and merges skip it once a
//! manifest has the range. This module also removes the stale shard locations that a replay over a
//! corrupt block can leave behind.

use holdfast_drive_api::{CorruptRange, Gap};
use holdfast_types::OperationId;

use crate::{
    log::record::Record,
    lsm::{
        layers::BaseError,
        runs::{CorruptBlockRange, RunSet},
    },
    state::table::Table,
    value::{LOCATION_SPACE, LocationRecord, Value},
    volume::VolumeSet,
};

use super::core::Core;

/// The log record that hides the key range of a corrupt block. `None` if the range is already
/// recorded, or if the limit on recorded ranges is reached.
pub(crate) fn record_of(core: &Core, met: &CorruptBlockRange) -> Option<Record> {
    let range = CorruptRange::from(met);
    let corruption = core.table.layers.corruption();
    if corruption.knows(&range) || !corruption.has_room_for(&range) {
        return None;
    }
    tracing::error!(
        drive = %core.id(), run = met.run.0, keys = ?range.start,
        "a sorted run is corrupt; this drive has lost the metadata of a key range"
    );
    Some(Record::Corruption(range))
}

/// Removes stale shard locations after a replay over corrupt blocks.
///
/// Replay can miss the release of a location if it cannot read the register. A location is known to
/// be stale if a later record gave its blocks to another shard. It is also stale if its volume has
/// been removed, because only empty volumes are removed (INV-VOL-3). If the stale location stayed,
/// moving or dropping it would free blocks that are in use (INV-VOL-1).
pub(crate) fn disown(
    table: &mut Table,
    volumes: &VolumeSet,
    runs: &RunSet,
) -> Result<(), BaseError> {
    if table.layers.is_corrupt() {
        let held = table.usage.recorded.volumes().map(|(volume, _)| volume);
        for volume in held.filter(|volume| volumes.was_removed(*volume)) {
            table.usage.contested.gone(volume);
        }
    }
    if table.usage.contested.is_empty() {
        return Ok(());
    }
    let contested = std::mem::take(&mut table.usage.contested);
    contested.volumes_gone().for_each(|volume| table.usage.recorded.forget(volume));
    let mut void: Vec<(OperationId, LocationRecord)> = Vec::new();
    visit_locations(table, runs, |operation, record| {
        if contested.voids(operation, &record.location) {
            void.push((operation, record.clone()));
        }
    })?;
    for (operation, record) in void {
        tracing::warn!(%operation, "a shard location left over from corruption has since been \
                                    reused");
        table.disown(operation, &record);
    }
    Ok(())
}

/// Visits all shard locations of a drive that is opening. Locations in corrupt ranges are included
/// if their values are provably current, because the drive will use them again (INV-FILL-3).
pub(super) fn visit_locations(
    table: &Table,
    runs: &RunSet,
    mut visit: impl FnMut(OperationId, &LocationRecord),
) -> Result<(), BaseError> {
    let mut visit_item = |key: &[u8], value: &Value| {
        let Value::Location(record) = value else { return };
        let Some(id) = key.get(1..).and_then(|id| id.try_into().ok()) else { return };
        visit(OperationId::from_bytes(id), record);
    };
    let mut start = bytes::Bytes::from_static(&[LOCATION_SPACE]);
    loop {
        let page = table.layers.scan_blocking(&start, Some(&[LOCATION_SPACE + 1]))?;
        for (key, value) in &page.items {
            visit_item(key, value);
        }
        if let Some(gap) = &page.gap {
            visit_intact(table, runs, gap, &mut visit_item)?;
        }
        match page.next {
            Some(next) => start = next,
            None => return Ok(()),
        }
    }
}

/// Visits the current values in the range of a corrupt block.
fn visit_intact(
    table: &Table,
    runs: &RunSet,
    gap: &Gap,
    mut visit: impl FnMut(&[u8], &Value),
) -> Result<(), BaseError> {
    let memtable = table.layers.memtable();
    for (key, slot) in memtable.range(&gap.first, gap.end.as_deref()) {
        if let Some(value) = slot.value.as_deref() {
            visit(key, value);
        }
    }
    let (base, _) = table.layers.base();
    for item in runs.intact_items(&gap.first, gap.end.as_deref()) {
        let item = item?;
        let key = item.key.clone();
        if let Some(bytes) = item.into_value().filter(|_| memtable.get(&key).is_none()) {
            let value = base.decode(&key, &bytes)?;
            visit(&key, &value);
        }
    }
    Ok(())
}
