//! The index that drives of a set compare, and parts brought back: how a drive finds out what it lacks.

use holdfast_drive_api::{
    DriveReply, Gap, IndexEntry, IndexLine, IndexPage, ListIndex, MemberReply, RepairPart,
    member::INDEX_LINES_MAX,
};
use holdfast_register::ShardStatus;
use holdfast_types::{Ballot, Entry, EntryKind, ErrorClass, PartList, RegisterKey};

use crate::{
    log::record::{NewShard, Record},
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
        room::SpaceClass,
        table::Table,
    },
    value::{PLACE_SPACE, PlaceRecord, Value},
};

use super::{Decide, incoming::IncomingShard};

/// Parts of one entry that an index line looks for.
const PARTS_LOOKED_AT: usize = 32;

/// Parts looked for at which an index page ends.
const PARTS_LOOKED_MAX: usize = 128;

impl Decide for ListIndex {
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision {
        core.admit(&self.scope, false, basis)?;
        let limit = self.limit.clamp(1, INDEX_LINES_MAX) as usize;
        // The drive's own records lie behind the registers'.
        let end = self.end.as_deref().unwrap_or(&[PLACE_SPACE]).min(&[PLACE_SPACE]);
        let page = core.table.layers.scan(&self.start, Some(end), limit)?;
        basis.add(page.basis);
        // What it shows of an open range it holds; what it does not show there says nothing.
        let mut gaps: Vec<Gap> = page.gap.into_iter().collect();
        let behind = page.next.as_deref().unwrap_or(end);
        gaps.extend(core.table.layers.rot().open_in(&self.start, behind));
        // What is not in memory is brought up by one trip to the I/O threads, not by one a part.
        let records = page.items.iter().filter_map(|(_, value)| match &**value {
            Value::Register(record) => Some(record),
            _ => None,
        });
        let entries = records.flat_map(|record| &record.state.entries);
        let parts = entries.flat_map(|held| held.entry.parts.iter().take(PARTS_LOOKED_AT));
        let keys = parts.filter(|part| part.geometry.has_data());
        let keys = keys.map(|part| PlaceRecord::key(part.operation));
        core.table.layers.ready(keys.take(PARTS_LOOKED_MAX + PARTS_LOOKED_AT))?;
        let mut lines = Vec::with_capacity(page.items.len());
        let mut looked = 0;
        let mut next = page.next;
        for (register, value) in page.items {
            let Value::Register(record) = &*value else { continue };
            if looked > PARTS_LOOKED_MAX {
                next = Some(register);
                break;
            }
            let decoded = RegisterKey::decode_register(&register);
            let (key, version) = decoded
                .map_err(|error| Rejection::Failed(ErrorClass::Damaged, error.to_string()))?;
            let mut entries = Vec::with_capacity(record.state.entries.len());
            for held in &record.state.entries {
                looked += held.entry.parts.len().min(PARTS_LOOKED_AT);
                entries.push(IndexEntry {
                    operation: held.entry.operation,
                    ballot: held.entry.ballot,
                    data_shards: held.entry.body_shards(),
                    settled: held.settled,
                    shard: held.shard,
                    parts_missing: parts_missing(&core.table, &held.entry)?,
                    body_bytes: held.entry.body_len(),
                });
            }
            lines.push(IndexLine { key, version, entries });
        }
        let purge_floor = Some(core.table.facts.purge_floor);
        Ok(DriveReply::Member(MemberReply::Index(IndexPage { lines, gaps, next, purge_floor })))
    }
}

/// Takes the shard of a part that an entry held here names.
impl Decide for RepairPart {
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision {
        core.admit(&self.scope, false, basis)?;
        let register = self.key.encode_register(self.version);
        let (record, register_basis) = core.table.register(&register)?;
        basis.add(register_basis);
        let names = |entry: &Entry| {
            entry
                .parts
                .iter()
                .any(|part| part.operation == self.operation && part.geometry == self.geometry)
        };
        if !record.state.entries.iter().any(|held| names(&held.entry)) {
            return Err(Rejection::invalid("repair part: nothing held here names the part"));
        }
        // The part as an entry of its own, as far as its shard goes.
        let part = Entry {
            ballot: Ballot::ZERO,
            order: Ballot::ZERO,
            operation: self.operation,
            kind: EntryKind::Put,
            geometry: self.geometry,
            metadata: bytes::Bytes::new(),
            parts: PartList::EMPTY,
        };
        let IncomingShard { status, shard, upload } =
            IncomingShard::of(core, &part, self.shard, &self.source)?;
        if status != ShardStatus::Present || matches!(shard, NewShard::None) {
            // Here already, or nothing came.
            return Ok(DriveReply::Accepted(status));
        }
        core.check_room()?;
        core.check_space(SpaceClass::Repair)?;
        // From nowhere, or from where it was found rotten.
        let (known, _) = core.table.place(self.operation)?;
        let old = known.place;
        if known.references == 0 || (old.is_none() && known.shard != self.shard) {
            // The drive would drop the shard or misread it, until it has found the part's entry.
            let message = "repair part: the drive is still checking lost shard locations; retry";
            return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
        }
        let record = Record::Move { operation: self.operation, old, new: shard };
        basis.add(core.record(&record, true)?.batch);
        if let Some(handle) = upload {
            // From here on the extents belong to the record.
            let taken = core.uploads.take(handle);
            assert!(taken.is_some(), "an upload becomes the shard of one record");
        }
        Ok(DriveReply::Accepted(ShardStatus::Present))
    }
}

/// Parts that an entry names and whose shard is not here: of the first [`PARTS_LOOKED_AT`], for a
/// page must be decided with what the cache of blocks holds. Who brings parts brings the last first.
fn parts_missing(table: &Table, entry: &Entry) -> Result<u32, Rejection> {
    let mut missing = 0;
    for part in entry.parts.iter().take(PARTS_LOOKED_AT).filter(|p| p.geometry.has_data()) {
        let (record, _) = table.place(part.operation)?;
        missing += u32::from(!record.is_whole());
    }
    Ok(missing)
}
