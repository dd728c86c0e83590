//! Consistency checks for tests and the simulator. They recompute the drive's counters and other
//! derived state from its records, and compare the results with what the drive maintains.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_drive_api::scrub::ScrubPhase;
use holdfast_types::{
    BucketId, BucketPhase, BucketUsage, EntryKind, Footprint, Keyspace, OperationId, Parity,
    RegisterKey, VersionId,
};

use crate::{
    device::BLOCK_U64,
    state::table::Table,
    value::{
        Extent, LOCATION_SPACE, LocationRecord, REPAIR_SPACE, ShardLocation, TOMBSTONE_SPACE, Value,
    },
    volume::VolumeSet,
};

/// The values that the audit recomputes from the records.
#[derive(Default)]
struct AuditCount {
    parity: Parity,
    registers: u64,
    /// By bucket and key: the rank and usage of each of its versions.
    versions: BTreeMap<(BucketId, Bytes), Vec<(VersionId, BucketUsage)>>,
    footprints: BTreeMap<BucketId, Footprint>,
    references: BTreeMap<OperationId, u64>,
    pending: BTreeSet<Vec<u8>>,
    locations: BTreeMap<OperationId, LocationRecord>,
    used_bytes: u64,
    live: BTreeMap<u32, (u64, u64)>,
    blocks: BTreeSet<(u32, u32)>,
}

/// Checks the counters, pending items, reference counts and block usage against a blocking scan of
/// all records.
///
/// # Errors
/// A description of the first mismatch, or of why the records cannot be scanned.
pub(crate) fn records(table: &Table) -> Result<(), String> {
    let mut count = AuditCount { parity: table.footprints.parity, ..AuditCount::default() };
    walk(table, &[1], &[LOCATION_SPACE], |key, value| count.register(key, value))?;
    walk(table, &[LOCATION_SPACE], &[REPAIR_SPACE], |key, value| count.location(key, value))?;
    let mut pending = BTreeSet::new();
    walk(table, &[REPAIR_SPACE], &[TOMBSTONE_SPACE + 1], |key, _| {
        pending.insert(key.to_vec());
        Ok(())
    })?;
    same("pending items", &pending, &count.pending)?;
    let named: BTreeMap<OperationId, u64> =
        count.locations.iter().map(|(op, record)| (*op, record.references)).collect();
    same("references", &named, &count.references)?;
    let facts = &table.facts;
    let shards =
        count.locations.values().filter(|record| !record.location.is_none()).count() as u64;
    same("shards", &facts.shards, &shards)?;
    count.compare_ledger(table)?;
    count.compare_usage(table)?;
    count.compare_footprints(table)?;
    same("registers", &facts.registers, &count.registers)?;
    same("used bytes", &facts.used_bytes, &count.used_bytes)?;
    let repairs = pending.iter().filter(|key| key[0] == REPAIR_SPACE).count() as u64;
    same("repairs", &facts.repairs, &repairs)?;
    let live = table.usage.segments.map().iter().filter(|(_, used)| used.live_shards > 0);
    let live = live.map(|(id, used)| (id, (used.live_shards, used.live_bytes))).collect();
    same("live shards of segments", &live, &count.live)?;
    let recorded = table.usage.recorded.runs().flat_map(blocks).collect();
    same("blocks of volumes", &recorded, &count.blocks)
}

/// Checks that as many volume blocks are allocated as live shards occupy. This is true only while
/// no shard is being uploaded, read, pinned or dropped.
///
/// # Errors
/// The two numbers, if they differ.
pub(crate) fn taken_blocks(table: &Table, volumes: &VolumeSet) -> Result<(), String> {
    let recorded: u64 = table.usage.recorded.runs().map(|extent| u64::from(extent.blocks)).sum();
    let total = volumes.total_bytes() / BLOCK_U64;
    same("taken blocks", &(total - volumes.free_blocks()), &recorded)
}

/// Checks that no block belongs to two of the shard locations that can still be read.
///
/// # Errors
/// If a block belongs to two locations, or if the scan fails. The scan also fails at a corrupt part
/// of a sorted run that no merge has removed yet.
pub(crate) fn claims(table: &Table) -> Result<(), String> {
    let mut count = AuditCount::default();
    walk(table, &[LOCATION_SPACE], &[REPAIR_SPACE], |key, value| count.location(key, value))
}

fn walk(
    table: &Table,
    start: &[u8],
    end: &[u8],
    mut visit: impl FnMut(&[u8], &Value) -> Result<(), String>,
) -> Result<(), String> {
    let mut start = start.to_vec();
    loop {
        let page = table.layers.scan_blocking(&start, Some(end)).map_err(|e| e.to_string())?;
        if let Some(gap) = &page.gap {
            return Err(format!("rot that no merge has passed by hides records: {gap:?}"));
        }
        for (key, value) in &page.items {
            visit(key, value)?;
        }
        match page.next {
            Some(next) => start = next.to_vec(),
            None => return Ok(()),
        }
    }
}

impl AuditCount {
    /// Checks the usage of each bucket (INV-USAGE-1), unless the drive is still computing it.
    fn compare_usage(&self, table: &Table) -> Result<(), String> {
        let Some(kept) = table.bucket_usage.saved() else { return Ok(()) };
        let mut counted: BTreeMap<BucketId, BucketUsage> = BTreeMap::new();
        for ((bucket, _), versions) in &self.versions {
            let usage = counted.entry(*bucket).or_default();
            versions.iter().for_each(|(_, version)| *usage += *version);
            usage.objects += versions.iter().min().map_or(0, |(_, latest)| latest.versions);
        }
        let phase = |bucket: &BucketId| table.buckets.get(bucket).map(|known| known.stamp.phase);
        counted.retain(|bucket, _| phase(bucket) != Some(BucketPhase::Deleted));
        let kept = kept.into_iter().map(|(bucket, kept)| (bucket, kept.usage)).collect();
        same("usage of buckets", &kept, &counted)
    }

    fn compare_footprints(&self, table: &Table) -> Result<(), String> {
        let Some(kept) = table.footprints.saved() else { return Ok(()) };
        let mut counted = self.footprints.clone();
        let phase = |bucket: &BucketId| table.buckets.get(bucket).map(|known| known.stamp.phase);
        counted.retain(|bucket, _| phase(bucket) != Some(BucketPhase::Deleted));
        same("footprints of buckets", &kept.into_iter().collect(), &counted)
    }

    /// Checks that the scrub's count of unread shards equals the shards that its current pass has
    /// not reached yet.
    fn compare_ledger(&self, table: &Table) -> Result<(), String> {
        if table.usage.scrub.phase != ScrubPhase::Shards {
            return Ok(());
        }
        let ledger = &table.usage.scrub.ledger;
        let ahead =
            |(op, _): &(&OperationId, _)| LocationRecord::key(**op)[..] >= ledger.from()[..];
        let mut owed = holdfast_drive_api::scrub::ShardCount::default();
        for (_, record) in
            self.locations.iter().filter(ahead).filter(|(_, r)| !r.location.is_none())
        {
            owed.add(holdfast_drive_api::scrub::ShardCount::one(record.location.len()));
        }
        same("what the scrub owes", &ledger.owed(), &owed)
    }

    fn register(&mut self, key: &[u8], value: &Value) -> Result<(), String> {
        let Value::Register(record) = value else { return Err(format!("{key:?}: no register")) };
        self.registers += 1;
        let (object, version) = RegisterKey::decode_register(key).map_err(|e| e.to_string())?;
        let live = record.state.head().filter(|head| head.entry.kind != EntryKind::Tombstone);
        if let Some(head) = live.filter(|_| object.space == Keyspace::Object) {
            let counted = (version.rank(head.entry.order), BucketUsage::of_version(&head.entry));
            *self.footprints.entry(object.bucket).or_default() +=
                Footprint::of_version(key.len(), &head.entry, self.parity);
            self.versions.entry((object.bucket, object.name)).or_default().push(counted);
        }
        self.pending.extend(record.pending(key));
        for operation in record.state.entries.iter().flat_map(|held| held.entry.data_operations()) {
            *self.references.entry(operation).or_default() += 1;
        }
        Ok(())
    }

    fn location(&mut self, key: &[u8], value: &Value) -> Result<(), String> {
        let (Value::Location(record), Ok(operation)) = (value, key[1..].try_into()) else {
            return Err(format!("{key:?}: no place"));
        };
        let operation = OperationId::from_bytes(operation);
        self.used_bytes += record.location.len();
        match &record.location {
            ShardLocation::None => {}
            ShardLocation::Inline { segment, len, .. } => {
                let live = self.live.entry(*segment).or_default();
                live.0 += 1;
                live.1 += u64::from(*len);
            }
            ShardLocation::Extents { extents, .. } => {
                for block in extents.iter().copied().flat_map(blocks) {
                    if !self.blocks.insert(block) {
                        return Err(format!("block {block:?} belongs to two shards"));
                    }
                }
            }
        }
        self.locations.insert(operation, record.clone());
        Ok(())
    }
}

fn blocks(extent: Extent) -> impl Iterator<Item = (u32, u32)> {
    (extent.block..extent.block + extent.blocks).map(move |block| (extent.volume, block))
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, kept: &T, counted: &T) -> Result<(), String> {
    if kept == counted {
        Ok(())
    } else {
        Err(format!("{what}: kept {kept:?}, counted {counted:?}"))
    }
}
