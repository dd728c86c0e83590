//! Rot in runs (INV-RUN-1): what a rotten block hid goes on record as a range of keys, so that
//! the block need not be read again, by merges least of all.
//!
//! ```text
//! look-up, walk, merge, replay --RottenRange--> met -> tick: Rot logged -> hidden; checkpoint; merges
//! ```

use holdfast_drive_api::{Gap, RotRange};
use holdfast_types::OperationId;

use crate::{
    log::record::Record,
    lsm::{
        layers::BaseError,
        runs::{RottenRange, RunSet},
    },
    state::table::Table,
    value::{PLACE_SPACE, PlaceRecord, Value},
    volume::VolumeSet,
};

use super::core::Core;

/// The record that hides what a rotten block held; `None` when that is on record, or nothing more can be.
pub(crate) fn record_of(core: &Core, met: &RottenRange) -> Option<Record> {
    let range = RotRange::from(met);
    let rot = core.table.layers.rot();
    if rot.knows(&range) || !rot.has_room_for(&range) {
        return None;
    }
    tracing::error!(
        drive = %core.id(), run = met.run.0, keys = ?range.start,
        "a sorted run is corrupt; this drive has lost the metadata of a key range"
    );
    Some(Record::Rot(range))
}

/// Ends the claims that replay over rot left standing: a record was hidden that let a place go, and its
/// blocks had a new owner later in the log. Were the old claim kept, moving or dropping it would give
/// away blocks that are in use (INV-VOL-1). The same goes for claims in a volume that was given back since:
/// nothing was left in it (INV-VOL-3), but what said so is hidden.
pub(crate) fn disown(
    table: &mut Table,
    volumes: &VolumeSet,
    runs: &RunSet,
) -> Result<(), BaseError> {
    if table.layers.is_rotten() {
        let held = table.usage.recorded.volumes().map(|(volume, _)| volume);
        for volume in held.filter(|volume| volumes.gave_back(*volume)) {
            table.usage.contested.gone(volume);
        }
    }
    if table.usage.contested.is_empty() {
        return Ok(());
    }
    let contested = std::mem::take(&mut table.usage.contested);
    contested.volumes_gone().for_each(|volume| table.usage.recorded.forget(volume));
    let mut void: Vec<(OperationId, PlaceRecord)> = Vec::new();
    let mut start = bytes::Bytes::from(vec![PLACE_SPACE]);
    let end = [PLACE_SPACE + 1];
    let mut check = |key: &[u8], value: &Value| {
        let Value::Place(record) = value else { return };
        let Some(id) = key.get(1..).and_then(|id| id.try_into().ok()) else { return };
        let operation = OperationId::from_bytes(id);
        if contested.voids(operation, &record.place) {
            void.push((operation, record.clone()));
        }
    };
    loop {
        let page = table.layers.scan_blocking(&start, Some(&end))?;
        for (key, value) in &page.items {
            check(key, value);
        }
        if let Some(gap) = &page.gap {
            visit_intact(table, runs, gap, &mut check)?;
        }
        match page.next {
            Some(next) => start = next,
            None => break,
        }
    }
    for (operation, record) in void {
        tracing::warn!(%operation, "a shard location left over from corruption has since been \
                                    reused");
        table.disown(operation, &record);
    }
    Ok(())
}

/// Visits the current values in the range of a corrupt block, right after replay.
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
