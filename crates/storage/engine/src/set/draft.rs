//! [`Draft`]: the content of a write before it has a ballot or an encoding. This module also has
//! the other types that callers exchange with a set's operations.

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

use super::unread::UnreadRange;

/// A future entry, without its ballot and order.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    pub(crate) kind: EntryKind,
    /// The encoded metadata, such as an object's `ObjectMeta`.
    pub(crate) metadata: Bytes,
    /// Parts of a completed multipart object.
    pub(crate) parts: PartList<PartRef>,
    /// The body that the entry stores itself, as opposed to its parts.
    pub(crate) data: Data,
    /// The operation ID. The caller picks a new one after the bucket has changed.
    pub(crate) operation: OperationId,
    /// A condition on another register of the same drives. It applies to this operation under every
    /// ballot, and replaces the guard of the key's route.
    pub(crate) guard: Option<Guard>,
    /// Decides whether the write continues if its bucket changes meanwhile. Without it the write
    /// always continues, which suits background work.
    pub(crate) client: Option<Arc<dyn WriteClient>>,
    /// Whether the draft is a revision of the register's current version, and so keeps its order.
    pub(crate) is_revision: bool,
    /// Whether the write is a step in the creation of a bucket, which does not invalidate a backup
    /// in progress.
    pub(crate) creates_bucket: bool,
    /// Whether the write may override a retention in governance mode.
    pub(crate) bypass_governance: bool,
    /// Set for a replica of the `null` version: the order that a conditional write gives the entry.
    pub(crate) replica_order: Option<Box<Ballot>>,
}

/// The request behind a write. It authorizes the write again when the bucket changes, and supplies
/// the write's note.
#[dyn_async]
pub(crate) trait WriteClient: fmt::Debug + Send + Sync {
    /// Returns the stamp under which the write of `key` in `set` continues, now that drives have
    /// named the newer stamp `changed`.
    ///
    /// # Errors
    /// [`StoreError::BucketChanged`] with the stamp under which the write is to be *withdrawn*: it
    /// then succeeds only if it was already chosen (INV-BUCKET-6). After any other error, the write
    /// sends nothing more.
    async fn reconsider(
        &self,
        changed: BucketStamp,
        set: SetIndex,
        key: &RegisterKey,
    ) -> Result<BucketStamp, StoreError>;

    /// The note for the notification event that this change to the key causes, if there is such an
    /// event.
    fn event_note(&self, _key: &[u8], _: ObjectChange) -> Option<StoredNote> {
        None
    }

    /// Returns what is needed to build the write's replication note, or `None` if the bucket has no
    /// replication destinations.
    fn replicated_write(&self, _: WriteCause) -> Option<ReplicatedWrite<'_>> {
        None
    }

    /// Whether [`Self::record_destination`] must precede the write.
    fn records_destination(&self) -> bool {
        false
    }

    /// Stores which operation is about to be sent to which register, so that another node can seal
    /// that register.
    async fn record_destination(&self, _: VersionId, _: OperationId) -> Result<(), StoreError> {
        Ok(())
    }
}

/// A writer that never continues under a newer stamp.
#[derive(Debug)]
pub(crate) struct FixedStamp;

#[dyn_async]
impl WriteClient for FixedStamp {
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

/// The properties of the original entry that its copy in another pool depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Original {
    /// The copy's ballot is above this time, so that later writes rank above the copied version.
    pub(crate) ballot_time: HybridTime,
    /// The order of the original, which ranks the version among those of its key.
    pub(crate) order: Option<Ballot>,
}

impl Draft {
    /// An entry without a body, such as a bucket's record or an upload's register.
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
            creates_bucket: false,
            bypass_governance: false,
            replica_order: None,
        }
    }

    /// A draft that deletes the version.
    pub(crate) fn tombstone(operation: OperationId) -> Self {
        Self { kind: EntryKind::Tombstone, ..Self::record(operation, Bytes::new()) }
    }

    /// Sets the body. An uploaded body brings its own operation ID.
    pub(crate) fn with_data(self, data: Data) -> Self {
        assert!(
            self.kind == EntryKind::Put && self.parts.is_empty(),
            "only a put without parts has a body"
        );
        let operation = match &data {
            Data::Uploaded(uploaded) => uploaded.operation,
            Data::None | Data::Inline(_) => self.operation,
        };
        Self { data, operation, ..self }
    }

    pub(crate) fn with_guard(self, guard: Guard) -> Self {
        Self { guard: Some(guard), ..self }
    }

    pub(crate) fn of_client(self, client: Arc<dyn WriteClient>) -> Self {
        Self { client: Some(client), ..self }
    }

    /// Checks that the object lock of `current` lets this draft replace it, and adds the mark that
    /// drives then require (INV-LOCK-1).
    pub(crate) fn replacing(self, current: &Entry, now_micros: u64) -> Result<Self, StoreError> {
        let Self { is_revision, bypass_governance, .. } = self;
        let new = Successor { metadata: &self.metadata, is_revision, bypass_governance };
        let metadata = may_replace(current, new, now_micros)
            .map_err(|violation| StoreError::ObjectLocked { reason: violation.to_string() })?;
        Ok(self.marked(metadata))
    }

    /// Replaces the draft's metadata with `metadata`, which may differ from it only by a lock's
    /// mark.
    pub(super) fn marked(self, metadata: Bytes) -> Self {
        // A delete may be decided twice, before and after its version got a lock. An operation ID
        // identifies one content, so the marked tombstone needs another ID.
        let is_other = self.kind == EntryKind::Tombstone && metadata != self.metadata;
        let operation = OperationId(self.operation.0 ^ u128::from(is_other));
        Self { metadata, operation, ..self }
    }

    pub(crate) fn with_parts(self, parts: Vec<PartRef>) -> Self {
        assert!(matches!(self.data, Data::None), "a draft with parts has no body");
        Self { parts: parts.into(), ..self }
    }
}

/// The decision of a conditional write's caller, given the current value.
#[derive(Debug)]
pub(crate) enum DraftDecision<T> {
    /// Write the draft, and return `T` once it is acknowledged.
    Write(Draft, T),
    /// Write nothing, and return `T`.
    Keep(T),
}

/// A page of a keyspace of one set.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScanResult {
    /// Keys in ascending order, each with its latest version that is not deleted. In a bucket in
    /// phase `Deleting`, open entries, including tombstones, are returned unresolved.
    pub(crate) entries: Vec<(RegisterKey, Candidate)>,
    /// The `start` of the next page; `None` if the range is exhausted. A page can be empty without
    /// being the last one, if all its keys were deleted.
    pub(crate) next: Option<Bytes>,
    /// Whether a drive ended its page early, because it had read past many deleted keys.
    pub(crate) has_skipped_many: bool,
    /// The ranges that the page does not cover. Only a scan with a delimiter has any.
    pub(crate) unread: Vec<UnreadRange>,
}
