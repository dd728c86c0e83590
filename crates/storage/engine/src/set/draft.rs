//! What a caller wants written, before a ballot is drawn for it.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::Guard;
use holdfast_engine_api::{
    StoreError,
    events::{ObjectChange, StoredNote},
    replication::{ReplicatedWrite, WriteCause},
};
use holdfast_macros::dyn_async;
use holdfast_register::{
    Candidate,
    lock::{Successor, may_replace},
};
use holdfast_types::{
    Ballot, BucketStamp, Entry, EntryKind, HybridTime, OperationId, PartList, PartRef, RegisterKey,
    SetIndex, VersionId,
};

use crate::body::data::Data;

/// An entry to be: everything but its ballots.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    /// What it says.
    pub(crate) kind: EntryKind,
    /// The engine's record, encoded.
    pub(crate) metadata: Bytes,
    /// Parts of a completed multipart object.
    pub(crate) parts: PartList<PartRef>,
    /// Its own bytes.
    pub(crate) data: Data,
    /// The operation that names it. The caller draws a new one after the bucket has changed.
    pub(crate) operation: OperationId,
    /// A condition on another register of the same drives, for this operation under every ballot; it
    /// goes before that of the key's route.
    pub(crate) guard: Option<Guard>,
    /// Who decides anew when the bucket changes while a client's write is under way. Without one it goes on, as
    /// upkeep does.
    pub(crate) client: Option<Arc<dyn Reconsider>>,
    /// Whether it is the register's current version with other metadata, and so keeps its order.
    pub(crate) is_revision: bool,
    /// Whether it may override a retention in governance mode.
    pub(crate) bypass_governance: bool,
    /// The order of a replica of the version `null`, for a conditional write.
    pub(crate) replica_order: Option<Box<Ballot>>,
}

/// Decides anew whether a client's write may go on.
#[dyn_async]
pub(crate) trait Reconsider: fmt::Debug + Send + Sync {
    /// The stamp under which the write of `key` in `set` goes on, now that drives have named
    /// `changed`.
    ///
    /// # Errors
    /// [`StoreError::BucketChanged`] with the stamp under which the write is to be withdrawn
    /// (INV-BUCKET-6). After any other error, the write sends nothing more.
    async fn reconsider(
        &self,
        changed: BucketStamp,
        set: SetIndex,
        key: &RegisterKey,
    ) -> Result<BucketStamp, StoreError>;

    /// The note of the event that the write causes by this change to an object key, if any.
    fn event_note(&self, _key: &[u8], _: ObjectChange) -> Option<StoredNote> {
        None
    }

    /// `None` unless the bucket has destinations for replication.
    fn replicated_write(&self, _: WriteCause) -> Option<ReplicatedWrite<'_>> {
        None
    }

    /// Whether [`Self::record_destination`] must precede the write.
    fn records_destination(&self) -> bool {
        false
    }

    /// Stores which operation is about to be sent to which register, for whoever has to seal it.
    async fn record_destination(&self, _: VersionId, _: OperationId) -> Result<(), StoreError> {
        Ok(())
    }
}

/// A writer that never goes on under a newer stamp.
#[derive(Debug)]
pub(crate) struct Fenced;

#[dyn_async]
impl Reconsider for Fenced {
    async fn reconsider(
        &self,
        _: BucketStamp,
        _: SetIndex,
        _: &RegisterKey,
    ) -> Result<BucketStamp, StoreError> {
        let message = "a move between pools went on during the write".to_owned();
        Err(StoreError::Unknown { message })
    }
}

/// What a mover's copy keeps of the entry that it is made of.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Original {
    /// The copy's ballot is above this time, so that later writes rank above its order.
    pub(crate) ballot_time: HybridTime,
    /// The rank of an object's version among those of its key.
    pub(crate) order: Option<Ballot>,
}

impl Draft {
    /// An entry without data: registries, upload registers.
    pub(crate) const fn record(operation: OperationId, metadata: Bytes) -> Self {
        Self {
            kind: EntryKind::Put,
            metadata,
            parts: PartList::EMPTY,
            data: Data::None,
            operation,
            guard: None,
            client: None,
            is_revision: false,
            bypass_governance: false,
            replica_order: None,
        }
    }

    /// The version is gone.
    pub(crate) fn tombstone(operation: OperationId) -> Self {
        Self { kind: EntryKind::Tombstone, ..Self::record(operation, Bytes::new()) }
    }

    /// The same with data. Uploaded shards bring their own operation id.
    pub(crate) fn with_data(self, data: Data) -> Self {
        assert!(self.kind == EntryKind::Put && self.parts.is_empty(), "bytes have one place");
        let operation = match &data {
            Data::Uploaded(uploaded) => uploaded.operation,
            Data::None | Data::Inline(_) => self.operation,
        };
        Self { data, operation, ..self }
    }

    /// The same under a condition on another register.
    pub(crate) fn with_guard(self, guard: Guard) -> Self {
        Self { guard: Some(guard), ..self }
    }

    /// The same for a client.
    pub(crate) fn of_client(self, client: Arc<dyn Reconsider>) -> Self {
        Self { client: Some(client), ..self }
    }

    /// Checks that the object lock of `current` lets this draft replace it, and adds the mark that
    /// drives then insist on (INV-LOCK-1).
    pub(crate) fn replacing(self, current: &Entry, now_micros: u64) -> Result<Self, StoreError> {
        let Self { is_revision, bypass_governance, .. } = self;
        let new = Successor { metadata: &self.metadata, is_revision, bypass_governance };
        let metadata = may_replace(current, new, now_micros)
            .map_err(|violation| StoreError::ObjectLocked { reason: violation.to_string() })?;
        Ok(self.marked(metadata))
    }

    /// The same with `metadata`, which is its own with or without the mark of a lock.
    pub(super) fn marked(self, metadata: Bytes) -> Self {
        // A delete may be decided twice, before and after its version got a lock. An operation has
        // one content, so the marked tombstone is another one.
        let is_other = self.kind == EntryKind::Tombstone && metadata != self.metadata;
        let operation = OperationId(self.operation.0 ^ u128::from(is_other));
        Self { metadata, operation, ..self }
    }

    /// The same, made up of parts.
    pub(crate) fn with_parts(self, parts: Vec<PartRef>) -> Self {
        assert!(matches!(self.data, Data::None), "bytes have one place");
        Self { parts: parts.into(), ..self }
    }
}

/// What a conditional write's caller decides on the current value.
#[derive(Debug)]
pub(crate) enum DraftDecision<T> {
    /// Write this; once it is acknowledged the update answers `T`.
    Write(Draft, T),
    /// Write nothing and answer this.
    Keep(T),
}

/// A page of a keyspace of one set.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScanResult {
    /// Keys in rising order, each with its latest version that is not gone. Under a bucket in phase
    /// `Deleting` nothing is resolved and open tombstones are shown, too.
    pub(crate) entries: Vec<(RegisterKey, Candidate)>,
    /// Continue with this name as `start`; `None` when the range is exhausted. A page may be empty
    /// and yet not the last one: everything in it was gone.
    pub(crate) next: Option<Bytes>,
    /// Whether a drive ended its page early, because it had read past many deleted keys.
    pub(crate) has_skipped_many: bool,
}
