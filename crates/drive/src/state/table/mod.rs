//! [`Table`]: the durable state of a drive. How each record changes it: `apply`. The same code runs when a
//! request is decided and when the log is replayed (INV-DRIVE-REPLAY).

mod apply;
pub mod census;
mod first_pending;
mod naming;
mod new_repairs;
pub mod tally;
#[cfg(test)]
mod tests;
pub mod usage;

use std::{
    collections::HashMap,
    ops::{Deref, Range},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_register::{KeyState, RegisterState, ShardStatus};
use holdfast_types::{Ballot, BucketId, BucketStamp, OperationId, RegisterKey, VersionId};

use crate::{
    log::{inventory::SegmentInventory, record::Record},
    lsm::{
        checkpoint::{Checkpoint, DurableFacts},
        layers::{Base, BaseError, Found, Layers},
    },
    value::{PlaceRecord, RegisterRecord, Value},
};

use self::{
    census::CensusWalk, first_pending::FirstPending, new_repairs::NewRepairs, usage::PlaceUsage,
};

/// A bucket's stamp and the batch that records it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KnownBucket {
    /// The stamp.
    pub stamp: BucketStamp,
    /// Answers that rest on it wait for this batch.
    pub basis: u64,
}

/// A shard that no entry names any more.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Dropped {
    /// Whose it was.
    pub operation: OperationId,
    /// What it was, and where it lies.
    pub record: PlaceRecord,
}

/// What is held for a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyFound {
    /// Registers; promise and memory are the drive's and volatile.
    pub state: KeyState,
    /// Answers that rest on it wait for this batch.
    pub basis: u64,
}

/// A register as it is held, shared with the layers that hold it; one without entries when none is.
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

/// The durable state.
pub struct Table {
    /// Registers, places, pending items.
    pub layers: Layers,
    /// Facts of the drive.
    pub facts: DurableFacts,
    /// The membership document last adopted.
    pub membership: Bytes,
    /// The highest ballot accepted for any key.
    pub highest: Ballot,
    /// The bucket table.
    pub buckets: HashMap<BucketId, KnownBucket>,
    /// What live places take.
    pub usage: PlaceUsage,
    /// Who names what is being counted,
    pub census: Option<CensusWalk>,
    /// and was.
    pub is_named_right: bool,
    /// The batch as of which all was counted, and is counted right since.
    pub tallied: Option<u64>,
    /// Where listings of pending items begin.
    pub first_pending: FirstPending,
    /// Repair records that the healer has not seen yet.
    pub(crate) new_repairs: NewRepairs,
    /// Promises up to the ceiling wait for this batch.
    pub ceiling_basis: u64,
    /// Answers under the set epoch wait for this batch.
    pub epoch_basis: u64,
    /// The batch being applied.
    batch: u64,
}

impl Table {
    /// The state above `base`, with nothing in the memtable.
    #[must_use]
    pub fn new(base: Arc<dyn Base>) -> Self {
        Self {
            layers: Layers::new(base),
            facts: DurableFacts::default(),
            membership: Bytes::new(),
            highest: Ballot::ZERO,
            buckets: HashMap::new(),
            usage: PlaceUsage::default(),
            census: None,
            is_named_right: false,
            tallied: None,
            first_pending: FirstPending::default(),
            new_repairs: NewRepairs::default(),
            ceiling_basis: 0,
            epoch_basis: 0,
            batch: 0,
        }
    }

    /// The state that a checkpoint describes, above the runs it names.
    #[must_use]
    pub fn restore(checkpoint: &Checkpoint, base: Arc<dyn Base>) -> Self {
        let buckets = checkpoint.buckets.iter();
        let mut table = Self {
            facts: checkpoint.facts,
            membership: checkpoint.membership.clone(),
            highest: checkpoint.runs.iter().map(|run| run.highest).max().unwrap_or_default(),
            buckets: buckets.map(|s| (s.id, KnownBucket { stamp: *s, basis: 0 })).collect(),
            usage: PlaceUsage {
                recorded: checkpoint.volumes.clone(),
                segments: SegmentInventory::restore(&checkpoint.segments),
                scrub: checkpoint.scrub.clone(),
                ..PlaceUsage::default()
            },
            ..Self::new(base)
        };
        // The run whose highest ballot it is may be merged away.
        let rotten = checkpoint.rot.all().iter().map(|range| range.highest).max();
        // So may the runs be that held what is void: the floor is above it.
        table.highest = table.highest.max(rotten.unwrap_or_default());
        table.layers.restore_rot(checkpoint.rot.clone());
        table
    }

    /// All registers of a key.
    ///
    /// # Errors
    /// When the base cannot say.
    pub fn key(&self, key: &RegisterKey) -> Result<KeyFound, BaseError> {
        self.encoded_key(&key.encode())
    }

    /// As [`Self::key`], of one that is encoded already.
    ///
    /// # Errors
    /// When the base cannot say.
    pub(crate) fn encoded_key(&self, key: &[u8]) -> Result<KeyFound, BaseError> {
        let mut found = KeyFound::default();
        for (register, Found { value, basis }) in &self.layers.key(key)? {
            found.basis = found.basis.max(*basis);
            let held = value.as_ref().and_then(|value| as_register(register, value));
            let Some((version, record)) = held else { continue };
            found.state.registers.insert(version, record.state.clone());
        }
        Ok(found)
    }

    /// One register.
    ///
    /// # Errors
    /// When the base cannot say.
    pub fn register(&self, register: &[u8]) -> Result<(HeldRegister, u64), BaseError> {
        let Found { value, basis } = self.layers.get(register)?;
        Ok((HeldRegister(value), basis))
    }

    /// Where an operation's shard lies.
    ///
    /// # Errors
    /// When the base cannot say.
    pub fn place(&self, operation: OperationId) -> Result<(PlaceRecord, u64), BaseError> {
        let Found { value, basis } = self.layers.get(&PlaceRecord::key(operation))?;
        let record = match value.as_deref() {
            Some(Value::Place(record)) => record.clone(),
            _ => PlaceRecord::default(),
        };
        Ok((record, basis))
    }

    /// Makes sure that all that [`Self::apply`] looks at for a record is there.
    ///
    /// # Errors
    /// [`BaseError::Waits`] with what has to be brought up; when the base cannot say.
    pub(crate) fn ready_for(&self, record: &Record) -> Result<(), BaseError> {
        // What is named by the entries that go, as `RegisterRecord`'s transitions say, found without a copy.
        let gone = |register: &Bytes, goes: &dyn Fn(&RegisterRecord) -> Range<usize>| {
            let (record, _) = self.register(register)?;
            let gone = record.state.entries[goes(&record)].iter();
            let operations = gone.flat_map(|held| held.entry.data_operations());
            Ok::<Vec<OperationId>, BaseError>(operations.collect())
        };
        let operations = match record {
            Record::Accept { register, held, .. } => {
                let same =
                    |r: &RegisterRecord| r.at(held.entry.operation).map_or(0..0, |at| at..at + 1);
                let mut operations = gone(register, &same)?;
                operations.extend(held.entry.data_operations());
                operations
            }
            Record::Settle { register, operation, drop_below, .. } => {
                let below = |r: &RegisterRecord| {
                    let end = r.notes.len();
                    r.at(*operation).filter(|_| *drop_below).map_or(end..end, |at| at + 1..end)
                };
                gone(register, &below)?
            }
            Record::Purge { register, ballot } => gone(register, &|r| {
                r.state.entries.partition_point(|held| held.entry.ballot > *ballot)..r.notes.len()
            })?,
            Record::Erase { register } => gone(register, &|r| 0..r.notes.len())?,
            Record::Move { operation, .. } | Record::References { operation, .. } => {
                vec![*operation]
            }
            Record::Lost { register, operation, .. } => {
                self.register(register)?;
                vec![*operation]
            }
            Record::Named { register } => {
                let (record, _) = self.register(register)?;
                return self.ready_to_name([&*record].into_iter());
            }
            Record::Bucket(_)
            | Record::Ceiling(_)
            | Record::Open { .. }
            | Record::Member { .. }
            | Record::Stand { .. }
            | Record::Rot(_)
            | Record::Fill { .. }
            | Record::Filled(_)
            | Record::Healed(_)
            | Record::Recount { .. }
            | Record::Tally(_)
            | Record::Scrub(_) => Vec::new(),
        };
        self.layers.ready(operations.into_iter().map(|o| PlaceRecord::key(o).into()))
    }
}

/// A register's version and record.
fn as_register<'a>(key: &[u8], value: &'a Value) -> Option<(VersionId, &'a RegisterRecord)> {
    let Value::Register(record) = value else { return None };
    let version: [u8; 16] = key.get(key.len().checked_sub(16)?..)?.try_into().ok()?;
    Some((VersionId(u128::from_be_bytes(version)), record))
}

/// The status of a shard that may be needed and may be there.
#[must_use]
pub const fn status(needed: bool, there: bool) -> ShardStatus {
    match (needed, there) {
        (false, _) => ShardStatus::NoData,
        (true, true) => ShardStatus::Present,
        (true, false) => ShardStatus::Missing,
    }
}
