//! Lists the keys that are lost if an operator accepts the loss of a drive's corrupt ranges
//! (INV-FILL-3). This applies to a set with a single drive, where no other drive can refill them.
//!
//! A corrupt block's own keys are unreadable, so they are inferred from their *traces*: older
//! values in other runs, old log records, and the extent headers of shards that no readable
//! register refers to. The drive may keep serving during the search, because it does not merge the
//! runs of those ranges.
//!
//! A corrupt range is *unfilled* until its repair is complete. An item is *given up* if accepting
//! the loss discards it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_drive_api::CorruptRange;
use holdfast_types::{DriveId, EntryKind, Lsn, RegisterKey, VersionId};

use crate::{
    device::{Access, BLOCK, BLOCK_U64, Disk},
    log::{old_records::visit_records, record::Record, segment::list_segments},
    lsm::{
        manifest::newest_readable,
        runs::{
            BlockCache, ReadMode, Run, RunEnv, RunError, RunItem, RunSet, RunSizes,
            filter::{Filter, FilterBuilder, Probe},
        },
    },
    value::{Extent, LOCATION_SPACE, LocationRecord, REPAIR_SPACE, RegisterRecord, ShardLocation},
    volume::{extent::ExtentHeader, volume_path},
};

/// The search stops once it has traces of this many keys, because the keys are kept in memory and
/// sent in one response.
const NAMES_MAX: usize = 100_000;

/// The number of newest log segments that are searched even if no shard location points to them.
/// The locations of their shards may have been in the corrupt block too. With the default segment
/// size, these segments add up to 1 GiB.
const NEWEST_SEGMENTS: usize = 64;

/// The most operations that the Bloom filter of `named_operations` is sized for. At this size, the
/// filter takes 96 MiB. If readable registers refer to more operations, false positives become more
/// frequent, and the search overlooks some lost shards.
const OPERATIONS_MAX: u64 = 64 << 20;

const CACHE_BYTES: usize = 1 << 20;

/// The lost registers that could be identified.
#[derive(Debug, Default)]
pub struct LostKeys {
    /// The encoded keys of the registers. The list may include a register that a client had
    /// deleted, if the deletion was recorded only in the corrupt block.
    pub registers: BTreeSet<Bytes>,
    /// Whether the search ended before it had read all traces.
    pub is_cut_short: bool,
}

/// Searches for the keys that are lost with the unfilled ranges of registers, until `is_late`
/// returns true. It writes nothing.
#[must_use]
pub fn lost_keys(disk: &Arc<dyn Disk>, drive: DriveId, is_late: &dyn Fn() -> bool) -> LostKeys {
    let mut traces = BTreeMap::new();
    let searched = open_runs(disk, drive).and_then(|set| {
        let mut search = KeySearch {
            disk: &**disk,
            drive,
            set,
            ranges: Vec::new(),
            traces: &mut traces,
            is_late,
        };
        search.run()
    });
    if let Err(SearchEnd::Failed(error)) = &searched {
        tracing::warn!(%drive, %error, "cannot list all keys of a corrupt range");
    }
    let live = traces.into_iter().filter(|(_, (_, kind))| *kind != EntryKind::Tombstone);
    LostKeys { registers: live.map(|(key, _)| key).collect(), is_cut_short: searched.is_err() }
}

/// Why a search ended early.
enum SearchEnd {
    Limit,
    Failed(RunError),
}

impl From<RunError> for SearchEnd {
    fn from(error: RunError) -> Self {
        Self::Failed(error)
    }
}

/// The runs of the newest readable manifest. The set is empty if there is no such manifest, or if
/// it has no unfilled range of registers.
fn open_runs(disk: &Arc<dyn Disk>, drive: DriveId) -> Result<RunSet, SearchEnd> {
    loop {
        let manifest = newest_readable(&**disk, Some(drive));
        let Some(manifest) = manifest.filter(|it| it.corruption.all().iter().any(is_lost)) else {
            return Ok(RunSet::default());
        };
        let cache = BlockCache::new(CACHE_BYTES);
        let env = Arc::new(RunEnv { disk: disk.clone(), drive, cache, sizes: RunSizes::default() });
        let runs = manifest.runs.into_iter().map(|meta| Run::open(env.clone(), meta).map(Arc::new));
        let runs = runs.collect::<Result<Vec<_>, _>>()?;
        // A run may be unreadable only because a merge has just removed its file. If there is a
        // newer manifest by now, start again with that manifest.
        let is_newest = |sequence| sequence == manifest.sequence;
        if runs.iter().all(|run| run.is_readable())
            || newest_readable(&**disk, Some(drive)).is_none_or(|it| is_newest(it.sequence))
        {
            return Ok(RunSet::new(runs).with_corrupt_ranges(Arc::new(manifest.corruption)));
        }
    }
}

fn is_lost(range: &CorruptRange) -> bool {
    range.is_of_registers() && range.is_unfilled()
}

struct KeySearch<'a> {
    disk: &'a dyn Disk,
    drive: DriveId,
    set: RunSet,
    /// The lost ranges, each with the log position up to which all its items are given up.
    ranges: Vec<(CorruptRange, Lsn)>,
    /// The newest trace of each register that is given up.
    traces: &'a mut BTreeMap<Bytes, (Lsn, EntryKind)>,
    is_late: &'a dyn Fn() -> bool,
}

impl KeySearch<'_> {
    fn run(&mut self) -> Result<(), SearchEnd> {
        for range in self.set.corruption().all().iter().filter(|range| is_lost(range)) {
            let upto = match range.standing.since() {
                Some(since) => Lsn(since.0.saturating_sub(1)),
                None => self.set.unproven_upto(range, true)?,
            };
            self.ranges.push((range.clone(), upto));
        }
        if self.ranges.is_empty() {
            return Ok(());
        }
        // Use the runs without their list of corrupt ranges, because lookups must reach the corrupt
        // blocks and the void items of ranges that are being repaired.
        self.set = RunSet::new(self.set.runs().to_vec());
        self.search_runs()?;
        let segments = list_segments(self.disk).map_err(RunError::from)?;
        let newest: BTreeSet<u32> = segments.into_iter().rev().take(NEWEST_SEGMENTS).collect();
        newest.iter().rev().try_for_each(|segment| self.search_segment(*segment))?;
        self.search_locations(newest)
    }

    fn check_limits(&self) -> Result<(), SearchEnd> {
        let is_over = self.traces.len() >= NAMES_MAX || (self.is_late)();
        if is_over { Err(SearchEnd::Limit) } else { Ok(()) }
    }

    /// Notes the older values that the corrupt blocks may have replaced.
    fn search_runs(&mut self) -> Result<(), SearchEnd> {
        for (range, upto) in self.ranges.clone() {
            for item in self.set.readable_items(&range.start, range.end_key().as_deref()) {
                self.check_limits()?;
                let item = item?;
                if item.lsn <= upto || self.set.confirm(item.clone())?.is_none() {
                    let trace = register_of(&item).and_then(|record| {
                        Some((item.lsn, record.state.entries.first()?.entry.kind))
                    });
                    self.traces.extend(trace.map(|trace| (item.key, trace)));
                }
            }
        }
        Ok(())
    }

    /// Notes a write of `register` at position `at`, if the drive gives that register up.
    fn note(&mut self, register: Bytes, at: Lsn, kind: EntryKind) -> Result<(), RunError> {
        let Some((_, upto)) = self.ranges.iter().find(|(range, _)| range.holds(&register)) else {
            return Ok(());
        };
        let is_given_up = match self.set.get(&register, ReadMode::Waits) {
            Err(RunError::Corrupt(_)) => true,
            found => found?.is_some_and(|item| item.lsn <= *upto),
        };
        if is_given_up && self.traces.get(&register).is_none_or(|(known, _)| *known <= at) {
            self.traces.insert(register, (at, kind));
        }
        Ok(())
    }

    fn search_segment(&mut self, segment: u32) -> Result<(), SearchEnd> {
        self.check_limits()?;
        let upto = self.ranges.iter().map(|(range, _)| range.upto).max().unwrap_or(Lsn(0));
        let mut writes = Vec::new();
        let read = visit_records(self.disk, self.drive, segment, upto, |at, record| {
            if let Record::Accept { register, held, .. } = record {
                writes.push((register, at, held.entry.kind));
            }
        });
        // A missing or corrupt segment is not an error, because the drive may have recycled it.
        if let Some(error) = read.err().filter(|error| !error.means_corruption()) {
            return Err(RunError::from(error).into());
        }
        Ok(writes.into_iter().try_for_each(|(register, at, kind)| self.note(register, at, kind))?)
    }

    /// Finds the shard locations that no readable register refers to, and takes their keys from
    /// their log records or extent headers. `searched` has the segments that were already read.
    fn search_locations(&mut self, mut searched: BTreeSet<u32>) -> Result<(), SearchEnd> {
        let named = self.named_operations()?;
        for item in self.set.readable_items(&[LOCATION_SPACE], Some(&[REPAIR_SPACE])) {
            self.check_limits()?;
            let item = item?;
            if named.as_ref().is_some_and(|named| named.may_hold(Probe::of(&item.key))) {
                continue;
            }
            let record = item.into_value().and_then(|bytes| LocationRecord::decode(&bytes).ok());
            match record.map(|record| record.location) {
                Some(ShardLocation::Inline { segment, .. }) if searched.insert(segment) => {
                    self.search_segment(segment)?;
                }
                Some(ShardLocation::Extents { extents, .. }) => {
                    if let Some(header) = extents.first().and_then(|it| self.header_of(*it)) {
                        self.note_owner(&header.key)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A filter of the location keys of all operations that readable registers refer to.
    fn named_operations(&self) -> Result<Option<Filter>, SearchEnd> {
        let items: u64 = self.set.runs().iter().map(|run| run.meta().items).sum();
        let mut named = FilterBuilder::precise_for_keys(items.min(OPERATIONS_MAX));
        for item in self.set.readable_items(&[], Some(&[LOCATION_SPACE])) {
            self.check_limits()?;
            let Some(record) = register_of(&item?) else { continue };
            let operations = record.state.entries.iter().flat_map(|it| it.entry.data_operations());
            operations.for_each(|operation| named.add(&LocationRecord::key(operation)));
        }
        Ok(Filter::from_bytes(named.into_bytes()))
    }

    fn header_of(&self, extent: Extent) -> Option<ExtentHeader> {
        let file = self.disk.open(&volume_path(extent.volume), Access::Cached).ok()?;
        ExtentHeader::decode(&file.read_new(u64::from(extent.block) * BLOCK_U64, BLOCK).ok()?).ok()
    }

    /// Notes the key from an extent header. A header has no version, so this assumes `null`. A part
    /// is reported as its object, because it belongs to the object once its upload is complete.
    fn note_owner(&mut self, key: &RegisterKey) -> Result<(), RunError> {
        let object = key.upload_parts().map(|(name, ..)| RegisterKey::object(key.bucket, name));
        let key = object.as_ref().unwrap_or(key);
        let prefix = Bytes::from(key.encode());
        let next = self.traces.range(prefix.clone()..).next();
        if next.is_some_and(|(known, _)| known.starts_with(&prefix)) {
            return Ok(());
        }
        self.note(key.encode_register(VersionId::NULL).into(), Lsn(0), EntryKind::Put)
    }
}

fn register_of(item: &RunItem) -> Option<RegisterRecord> {
    RegisterRecord::decode(&item.clone().into_value()?).ok()
}
