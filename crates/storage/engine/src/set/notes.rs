//! Adds a note to a draft. The note describes the write's notification event and its change for
//! replication, which are stored in the feed once the write is chosen.

use holdfast_engine_api::{
    ObjectMeta,
    events::{ObjectChange, StoredNote},
    replication::{ReplicationNote, VersionChange, WriteCause, order_of},
};
use holdfast_register::Candidate;
use holdfast_types::{EntryKind, HybridTime, OperationId, note::with_note};
use prost::Message;

use super::draft::Draft;

impl Draft {
    /// Adds the note of a client's change to `key`, if the bucket's settings need one.
    pub(crate) fn noting(self, key: &[u8], change: ObjectChange) -> Self {
        self.noting_as(key, change, WriteCause::Client)
    }

    /// As [`Self::noting`], for any cause.
    pub(crate) fn noting_as(self, key: &[u8], change: ObjectChange, cause: WriteCause) -> Self {
        self.noting_with(key, change, cause, VersionChange::default())
    }

    /// As [`Self::noting`], for a lifecycle rule's delete of the current object with this order.
    pub(crate) fn noting_expiry(self, key: &[u8], change: ObjectChange, order: HybridTime) -> Self {
        let facts = VersionChange { expired_order: Some(order), ..VersionChange::default() };
        self.noting_with(key, change, WriteCause::Lifecycle, facts)
    }

    fn noting_with(
        mut self,
        key: &[u8],
        change: ObjectChange,
        cause: WriteCause,
        facts: VersionChange,
    ) -> Self {
        let Some(client) = &self.client else { return self };
        let is_merge = cause == WriteCause::Replica && self.is_revision;
        let event = if is_merge { None } else { client.event_note(key, change) };
        let mut replication = None;
        if let Some(write) = client.replicated_write(cause) {
            let mut meta =
                ObjectMeta::from_bytes(&self.metadata).expect("this node encoded the metadata");
            replication = write.note(key, change, &mut meta, facts);
            if meta.replication.is_some() {
                self.metadata = meta.to_bytes();
            }
        }
        self.with_notes(event, replication)
    }

    /// As [`Self::noting_as`], for the tombstone of the version `found`.
    pub(crate) fn noting_removal(
        mut self,
        key: &[u8],
        found: &Candidate,
        cause: WriteCause,
    ) -> Self {
        let Some(client) = &self.client else { return self };
        let event = client.event_note(key, ObjectChange::Removed);
        let write = client.replicated_write(cause);
        if event.is_none() && write.is_none() {
            return self;
        }
        let mut meta = ObjectMeta::from_bytes(&found.entry.metadata).unwrap_or_default();
        let version = meta.version_id(found.version);
        let ObjectMeta { lock, times, modified_micros, .. } = meta;
        let origin = meta.origin.clone();
        let last = ObjectMeta { lock, times, modified_micros, origin, ..ObjectMeta::default() };
        let removal = VersionChange {
            version,
            order: order_of(found.version, &found.entry),
            is_delete_marker: found.entry.kind == EntryKind::DeleteMarker,
            removed: Some(Box::new(last)),
            ..VersionChange::default()
        };
        let mut replication = None;
        if let Some(write) = write {
            replication = write.note(key, ObjectChange::Removed, &mut meta, removal);
            // A delete may be decided again after a revision, which changes its note. An operation
            // ID identifies one content, so it has to change too.
            self.operation = OperationId(self.operation.0 ^ found.entry.operation.0);
        }
        let deleted_version = version.0.to_be_bytes().to_vec();
        self.with_notes(event.map(|note| StoredNote { deleted_version, ..note }), replication)
    }

    fn with_notes(
        mut self,
        event: Option<StoredNote>,
        replication: Option<ReplicationNote>,
    ) -> Self {
        if event.is_some() || replication.is_some() {
            let replication = replication.as_ref().map(Message::encode_to_vec);
            let note = StoredNote { replication, ..event.unwrap_or_default() };
            self.metadata = with_note(&self.metadata, &note.encode_to_vec());
        }
        self
    }
}
