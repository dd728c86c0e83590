//! [`CopyLedger`]: what a node knows of the copies in a window. It is kept in memory only.
//!
//! A *window* is the range of keys that is being moved between pools. The parent module defines its
//! steps, and *mover*, *worker* and *task*. A register is *in sync* if its copy is current.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_register::bucket::Ownership;
use holdfast_types::{
    OperationId, RegisterKey, VersionId,
    codec::{CodecError, Reader, Writer},
};
use xxhash_rust::xxh3::xxh3_64;

use super::loss::LossRecord;

/// The most receipts that fit in one document, at 40 bytes each. A *receipt* is a worker's report
/// of one verified copy. The mover repeats the copies that have no receipt.
const RECEIPTS_MAX: usize = 24_000;

/// Identifies a register. A collision only causes a copy to be repeated, because a register counts
/// as copied only if the operations match too.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct RegisterHash(u64);

impl RegisterHash {
    pub(super) fn of(key: &RegisterKey, version: VersionId) -> Self {
        Self(xxh3_64(&key.encode_register(version)))
    }
}

/// What a mover knows of its window, or a worker of its task.
#[derive(Default)]
pub(super) struct CopyLedger {
    /// By register: the source's operation, and that of its verified copy.
    pub(super) synced: HashMap<RegisterHash, (Option<OperationId>, OperationId)>,
    /// The names of the uploads that were copied while they were open.
    pub(super) open_uploads: HashSet<Bytes>,
    /// The source operations that could not be copied. The freeze does not try them again.
    pub(super) failed: HashMap<OperationId, StoreError>,
    /// The versions that were given up.
    pub(super) lost: Vec<LossRecord>,
    /// The tombstones that clearing has written.
    pub(super) cleared: HashSet<OperationId>,
    /// Whether a pass has reached the end of the window.
    pub(super) is_copied_once: bool,
    /// Whether the last scan found only small objects. They are cheap to copy again, so a pause
    /// gives the window up instead of keeping it open.
    pub(super) has_only_small_objects: bool,
    /// Which map placed each key while the window was being copied.
    pub(super) ownership_before: Option<Ownership>,
    /// What the last pass before the hand-over found.
    pub(super) outcome: PassOutcome,
}

impl CopyLedger {
    /// The verified copies, as a worker reports them (docs/internals/format/object.md).
    pub(super) fn receipts(&self) -> Bytes {
        let mut out = Writer::new();
        for (register, (source, target)) in self.synced.iter().take(RECEIPTS_MAX) {
            out.raw(&register.0.to_be_bytes());
            out.id(source.unwrap_or(OperationId::NIL).to_bytes());
            out.id(target.to_bytes());
        }
        out.into_bytes().into()
    }

    /// Adds a worker's [`Self::receipts`]. No other node may have written these registers in the
    /// target (INV-MOVE-8).
    pub(super) fn add_receipts(&mut self, receipts: &[u8]) -> Result<(), CodecError> {
        let mut input = Reader::new(receipts);
        while input.remaining() > 0 {
            let register = RegisterHash(u64::from_be_bytes(input.array()?));
            let source = OperationId::from_bytes(input.array()?);
            let target = OperationId::from_bytes(input.array()?);
            self.synced.insert(register, ((source != OperationId::NIL).then_some(source), target));
        }
        Ok(())
    }
}

/// The result of one copying pass over a window.
#[derive(Default)]
pub(super) struct PassOutcome {
    /// The number of live object registers that are in sync.
    pub(super) compared: u64,
    /// The object keys that are in sync in some keyspace.
    pub(super) synced: BTreeSet<Bytes>,
    /// The object keys that are not in sync, each with its error. The error is `None` for a key
    /// that was only left for later, for example because clients keep changing it.
    pub(super) behind: BTreeMap<Bytes, Option<StoreError>>,
    /// The number of keys that failed for a reason other than an unreadable source or a full
    /// target.
    pub(super) failures: usize,
    /// Whether the hand-over ended early, because the bucket's record had no space for more ranges.
    pub(super) is_record_full: bool,
}

impl PassOutcome {
    /// Why keys were left behind.
    pub(super) fn error(&self) -> StoreError {
        self.behind.values().flatten().next().cloned().unwrap_or_else(|| {
            let message = "clients are writing too many of the keys to move".to_owned();
            StoreError::Overloaded { message }
        })
    }
}
