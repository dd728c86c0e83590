//! [`Table`]: the durable state of a drive, which is its registers, shard locations and pending
//! items, and the counters that follow from them.
//!
//! Log records change it through [`Table::apply`], both when a request is processed and when the
//! log is replayed (INV-DRIVE-REPLAY). After corruption, three scans repair it: the *recount*
//! recreates shard locations and pending items, the *census* corrects reference counts, and the
//! *tally* recomputes the counters.

mod apply;
mod bucket_usage;
pub mod census;
mod first_pending;
mod footprints;
pub(crate) mod latest;
mod new_repairs;
mod recounted_keys;
pub mod tally;
#[cfg(test)]
mod tests;
pub mod usage;

use std::{
    ops::{Deref, Range},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_register::{Held, KeyExtent, KeyState, RegisterState, ShardStatus};
use holdfast_types::{Ballot, BucketId, BucketStamp, OperationId, Parity, VersionId};

use crate::{
    id_map::IdMap,
    log::{inventory::SegmentInventory, record::Record},
    lsm::{
        checkpoint::{Checkpoint, DurableFacts},
        front::{register_of, version_of},
        layers::{Base, BaseError, Found, Layers},
    },
    value::{LocationRecord, RegisterRecord, Value},
};

use self::{
    bucket_usage::UsageCounts, census::CensusWalk, first_pending::FirstPending,
    footprints::Footprints, new_repairs::NewRepairs, usage::ShardSpaceUsage,
};

/// A bucket's stamp and the batch that records it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KnownBucket {
    /// The stamp.
    pub stamp: BucketStamp,
    /// The batch that a reply must wait for if it depends on the stamp.
    pub basis: u64,
}

/// A shard whose space can be freed, because no entry refers to it or another copy is used instead.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Dropped {
    /// The operation that wrote the shard.
    pub operation: OperationId,
    /// The shard's index and location.
    pub record: LocationRecord,
}

/// The registers that a lookup found for a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyFound {
    /// The registers. The caller fills in the promise and the remembered accepts from `Promises`.
    pub state: KeyState,
    /// Whether older versions may follow the ones that were read.
    pub more: bool,
    /// The batch that a reply must wait for if it depends on these registers.
    pub basis: u64,
}

impl KeyFound {
    fn add(&mut self, version: VersionId, held: &Found) {
        self.basis = self.basis.max(held.basis);
        if let Some(Value::Register(record)) = held.value.as_deref() {
            self.state.registers.insert(version, record.state.clone());
        }
    }
}

/// A shared reference to a stored register. It dereferences to an empty register if none is stored.
pub(crate) struct HeldRegister(Option<Arc<Value>>);

static NO_ENTRIES: RegisterRecord =
    RegisterRecord { state: RegisterState { entries: Vec::new() }, notes: Vec::new() };

impl Deref for HeldRegister {
    type Target = RegisterRecord;

    fn deref(&self) -> &RegisterRecord {
        match self.0.as_deref() {
            Some(Value::Register(record)) => record,
            _ => &NO_ENTRIES,
        }
    }
}

/// The durable state of a drive.
pub struct Table {
    /// The registers, shard locations and pending items, in the memtable and the runs.
    pub layers: Layers,
    /// The drive's counters, its floors, its set epoch, and how far it has got in joining its set.
    pub facts: DurableFacts,
    /// The membership document last adopted.
    pub membership: Bytes,
    /// The highest ballot accepted for any key.
    pub highest: Ballot,
    /// The newest known stamp of each bucket.
    pub buckets: IdMap<BucketId, KnownBucket>,
    /// The space that live shards occupy.
    pub usage: ShardSpaceUsage,
    /// How much each bucket contains.
    pub(crate) bucket_usage: UsageCounts,
    /// Sums that show why each bucket takes more space than its data and the usual parity need.
    pub(crate) footprints: Footprints,
    /// The census, while one is in progress.
    pub census: Option<CensusWalk>,
    /// Whether a census has corrected the reference counts since the corrupt ranges last changed.
    pub are_references_verified: bool,
    /// The batch that recorded the last tally. `None` if no tally has ended since the drive opened
    /// or the corrupt ranges last changed.
    pub tallied: Option<u64>,
    /// Where listings of pending items begin.
    pub first_pending: FirstPending,
    /// Repair records that the healer has not seen yet.
    pub(crate) new_repairs: NewRepairs,
    /// The batch that recorded the durable upper limit on promises. Promises must wait for this
    /// batch.
    pub ceiling_basis: u64,
    /// The batch that recorded the set epoch. Replies under that epoch must wait for it.
    pub epoch_basis: u64,
    /// The batch being applied.
    batch: u64,
}

impl Table {
    /// Creates a table with an empty memtable above `base`.
    #[must_use]
    pub fn new(base: Arc<dyn Base>) -> Self {
        Self {
            layers: Layers::new(base),
            facts: DurableFacts::default(),
            membership: Bytes::new(),
            highest: Ballot::ZERO,
            buckets: IdMap::default(),
            usage: ShardSpaceUsage::default(),
            bucket_usage: UsageCounts::default(),
            footprints: Footprints::default(),
            census: None,
            are_references_verified: false,
            tallied: None,
            first_pending: FirstPending::default(),
            new_repairs: NewRepairs::default(),
            ceiling_basis: 0,
            epoch_basis: 0,
            batch: 0,
        }
    }

    /// Restores the table that `checkpoint` describes. `base` must serve the checkpoint's runs.
    #[must_use]
    pub fn restore(checkpoint: &Checkpoint, base: Arc<dyn Base>, parity: Parity) -> Self {
        let buckets = checkpoint.buckets.iter();
        let nothing = checkpoint.runs.is_empty().then_some(&[][..]);
        let mut table = Self {
            bucket_usage: UsageCounts::restore(checkpoint.usage.as_deref().or(nothing)),
            footprints: Footprints::restore(
                checkpoint.footprints.as_deref().or(nothing.map(|_| &[][..])),
                parity,
            ),
            facts: checkpoint.facts,
            membership: checkpoint.membership.clone(),
            highest: checkpoint.runs.iter().map(|run| run.highest).max().unwrap_or_default(),
            buckets: buckets.map(|s| (s.id, KnownBucket { stamp: *s, basis: 0 })).collect(),
            usage: ShardSpaceUsage {
                recorded: checkpoint.volumes.clone(),
                segments: SegmentInventory::restore(&checkpoint.segments),
                scrub: checkpoint.scrub.clone(),
                ..ShardSpaceUsage::default()
            },
            ..Self::new(base)
        };
        // Include the highest ballots of corrupt blocks, because a merge may have dropped those
        // blocks from the runs.
        let corrupt = checkpoint.corruption.all().iter().map(|range| range.highest).max();
        // The ballots of void records can be left out, because the drive's floor covers them.
        table.highest = table.highest.max(corrupt.unwrap_or_default());
        table.layers.restore_corruption(checkpoint.corruption.clone());
        table
    }

    /// The registers of the encoded `key` that are needed to evaluate a request for `extent`. If
    /// `extent` is a single register, the result also has `null` and the newest version. Those two
    /// have the key's highest ballots, unless [`crate::state::bounds::BallotBounds`] knows a higher
    /// one.
    ///
    /// # Errors
    /// If the lookup fails, or has to wait for the device.
    pub(crate) fn key(&self, key: &Bytes, extent: KeyExtent) -> Result<KeyFound, BaseError> {
        let read = self.layers.versions(key, VersionId::NULL, |version, register| {
            matches!(extent, KeyExtent::Only(_)) || extent.ends_at(version, register)
        })?;
        let mut found = KeyFound { more: read.next.is_some(), ..KeyFound::default() };
        for (register, held) in &read.registers {
            found.add(version_of(register), held);
        }
        if let KeyExtent::Only(version) = extent
            && read.next.is_some_and(|next| version >= next)
        {
            found.add(version, &self.layers.get(&register_of(key, version))?);
        }
        Ok(found)
    }

    /// Looks up an encoded register. Also returns the batch that a reply about it must wait for.
    ///
    /// # Errors
    /// If the lookup fails, or has to wait for the device.
    pub fn register(&self, register: &[u8]) -> Result<(HeldRegister, u64), BaseError> {
        let Found { value, basis } = self.layers.get(register)?;
        Ok((HeldRegister(value), basis))
    }

    /// Looks up the location of an operation's shard, which is empty if the drive has none. Also
    /// returns the batch that a reply about it must wait for.
    ///
    /// # Errors
    /// If the lookup fails, or has to wait for the device.
    pub fn location(&self, operation: OperationId) -> Result<(LocationRecord, u64), BaseError> {
        let Found { value, basis } = self.layers.get(&LocationRecord::key(operation))?;
        let record = match value.as_deref() {
            Some(Value::Location(record)) => record.clone(),
            _ => LocationRecord::default(),
        };
        Ok((record, basis))
    }

    /// Checks that everything that [`Self::apply`] reads for `record` is in memory.
    ///
    /// # Errors
    /// [`BaseError::Waits`] with the data to load, or the error of a failed lookup.
    pub(crate) fn ready_for(&mut self, record: &Record) -> Result<(), BaseError> {
        // These ranges must match the entries that the methods of `RegisterRecord` remove.
        match record {
            Record::Accept { register, held, .. } => {
                self.ready_for_plain_accept(register)?;
                self.ready_locations(register, Some(held), |r| {
                    r.at(held.entry.operation).map_or(0..0, |at| at..at + 1)
                })
            }
            Record::Settle { register, operation, drop_below, .. } => {
                self.ready_for_settle(&self.register(register)?.0, *operation, *drop_below)
            }
            Record::Purge { register, ballot } => self.ready_locations(register, None, |r| {
                r.state.entries.partition_point(|held| held.entry.ballot > *ballot)..r.notes.len()
            }),
            Record::Erase { register } => {
                self.ready_locations(register, None, |r| 0..r.notes.len())
            }
            Record::Move { operation, .. } | Record::References { operation, .. } => {
                self.layers.ready([LocationRecord::key(*operation)])
            }
            Record::Lost { register, operation, .. } => {
                self.register(register)?;
                self.layers.ready([LocationRecord::key(*operation)])
            }
            Record::Named { register } => {
                let (record, _) = self.register(register)?;
                self.ready_for_recount([&*record].into_iter())
            }
            Record::Bucket(_)
            | Record::Ceiling(_)
            | Record::Open { .. }
            | Record::Member { .. }
            | Record::Stand { .. }
            | Record::Corruption(_)
            | Record::Fill { .. }
            | Record::Filled(_)
            | Record::Healed(_)
            | Record::Recount { .. }
            | Record::Tally(_)
            | Record::Scrub(_) => Ok(()),
        }
    }

    /// As [`Self::ready_for`], for an Accept that has no parts and replaces no entry. The caller
    /// must have looked up the register in the current attempt at the request. If the entry has
    /// data, the caller must have looked up the shard's location too.
    ///
    /// # Errors
    /// As [`Self::ready_for`].
    pub(crate) fn ready_for_plain_accept(&mut self, register: &Bytes) -> Result<(), BaseError> {
        self.bucket_usage.prepare(&self.layers, register)
    }

    /// As [`Self::ready_for`], for a Settle. The caller must have looked up `record` in the current
    /// attempt at the request.
    ///
    /// # Errors
    /// As [`Self::ready_for`].
    pub(crate) fn ready_for_settle(
        &self,
        record: &RegisterRecord,
        operation: OperationId,
        drop_below: bool,
    ) -> Result<(), BaseError> {
        let entries = &record.state.entries;
        match record.at(operation) {
            Some(at) if drop_below && at + 1 < entries.len() => {
                self.ready_entries(entries[at + 1..].iter())
            }
            _ => Ok(()),
        }
    }

    /// Checks that the shard locations are in memory for the `incoming` entry, and for the entries
    /// that the record removes. `goes` returns the indexes of those entries.
    fn ready_locations(
        &self,
        register: &[u8],
        incoming: Option<&Held>,
        goes: impl FnOnce(&RegisterRecord) -> Range<usize>,
    ) -> Result<(), BaseError> {
        let (record, _) = self.register(register)?;
        self.ready_entries(record.state.entries[goes(&record)].iter().chain(incoming))
    }

    fn ready_entries<'a>(&self, entries: impl Iterator<Item = &'a Held>) -> Result<(), BaseError> {
        let operations = entries.flat_map(|held| held.entry.data_operations());
        self.layers.ready(operations.map(LocationRecord::key))
    }
}

/// The status of an entry's shard, from whether the entry has data and whether the shard is stored.
#[must_use]
pub const fn status(needed: bool, there: bool) -> ShardStatus {
    match (needed, there) {
        (false, _) => ShardStatus::NoData,
        (true, true) => ShardStatus::Present,
        (true, false) => ShardStatus::Missing,
    }
}
