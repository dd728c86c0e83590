//! The requests that a rebuild and the comparison of a set's drives use. `ListIndex` returns a
//! summary of each register, called a *line*. `RepairPart` stores the missing shard of a part.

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
    value::{LOCATION_SPACE, LocationRecord, Value},
};

use super::{Decide, incoming::IncomingShard};

/// The shards of at most this many parts are checked for each entry.
const PARTS_LOOKED_AT: usize = 32;

/// A page ends once more than this many parts were checked.
const PARTS_LOOKED_MAX: usize = 128;

impl Decide for ListIndex {
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision {
        core.admit(&self.scope, false, basis)?;
        let limit = self.limit.clamp(1, INDEX_LINES_MAX) as usize;
        // Only registers are listed. Their keys sort before shard locations and pending items.
        let end = self.end.as_deref().unwrap_or(&[LOCATION_SPACE]).min(&[LOCATION_SPACE]);
        let page = core.table.layers.scan(&self.start, Some(end), limit)?;
        basis.add(page.basis);
        // A corrupt range that is being refilled is also reported as a gap in the page: it has
        // valid registers, but may lack others.
        let mut gaps: Vec<Gap> = page.gap.into_iter().collect();
        let behind = page.next.as_deref().unwrap_or(end);
        gaps.extend(core.table.layers.corruption().open_in(&self.start, behind));
        // Request all locations together, so that one I/O job loads them.
        let records = page.items.iter().filter_map(|(_, value)| match &**value {
            Value::Register(record) => Some(record),
            _ => None,
        });
        let entries = records.flat_map(|record| &record.state.entries);
        let parts = entries.flat_map(|held| held.entry.parts.iter().take(PARTS_LOOKED_AT));
        let keys = parts.filter(|part| part.geometry.has_data());
        let keys = keys.map(|part| LocationRecord::key(part.operation));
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

/// Stores the shard of a part, if an entry of the given register refers to that part.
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
        // `IncomingShard` validates the shard of an entry, so describe the part as one.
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
            IncomingShard::of(core, &part, self.shard, &self.source, None)?;
        if status != ShardStatus::Present || matches!(shard, NewShard::None) {
            // The drive already has the shard, or the request has none.
            return Ok(DriveReply::Accepted(status));
        }
        core.check_write_backlog()?;
        core.check_space(SpaceClass::Repair)?;
        // The shard is logged as a move, from an empty location or from the corrupt copy.
        let (known, _) = core.table.location(self.operation)?;
        let old = known.location;
        if known.references == 0 || (old.is_none() && known.shard != self.shard) {
            // The part's location record was lost, and the drive has not yet restored its reference
            // count and shard index from the entry. Until then, the drive would drop the new shard
            // or read it under the wrong index.
            let message = "repair part: the drive is still checking lost shard locations; retry";
            return Err(Rejection::Failed(ErrorClass::Overloaded, message.to_owned()));
        }
        let record = Record::Move { operation: self.operation, old, new: shard };
        basis.add(core.record(&record, true)?.batch);
        if let Some(handle) = upload {
            // From here on the extents belong to the record.
            let taken = core.uploads.take(handle);
            assert!(taken.is_some(), "each upload is used by only one record");
        }
        Ok(DriveReply::Accepted(ShardStatus::Present))
    }
}

/// Counts the missing shards among an entry's first [`PARTS_LOOKED_AT`] parts. The number is
/// limited because a page's lookups must fit into the block cache. Repairs restore the last part
/// first, so the first parts are still missing while a repair is unfinished.
fn parts_missing(table: &Table, entry: &Entry) -> Result<u32, Rejection> {
    let mut missing = 0;
    for part in entry.parts.iter().take(PARTS_LOOKED_AT).filter(|p| p.geometry.has_data()) {
        let (record, _) = table.location(part.operation)?;
        missing += u32::from(!record.is_intact());
    }
    Ok(missing)
}
