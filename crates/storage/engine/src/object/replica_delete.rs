//! Replica deletes: the removal of a version that another store has deleted.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{DeleteKey, Deleted, KeyVersion, Replica, ReplicaSender},
    events::ObjectChange,
    replication::WriteCause,
    settings::REPLICATION,
};
use holdfast_register::Candidate;
use holdfast_types::{
    EntryKind, OperationId, RegisterKey,
    sabotage::{Bug, planted},
};

use crate::{
    bucket::LiveBucket,
    replica::{
        check_age, check_bucket, find_register, has_read_after, merge::merge_lock, stale,
        wait_for_clock,
    },
    set::{
        draft::{Draft, DraftDecision},
        owed::ensure_event,
    },
};

use super::{
    Objects, check_key, key_version,
    replica::Replicas,
    rewrite::{DigestPolicy, MetadataRewrite, NewMetadata},
};

/// The most rounds of one delete. A delete needs a second round if it must first store the sender's
/// newer object lock or an earlier tombstone's event. Further rounds follow if other writes
/// interfere.
const ROUNDS_MAX: u32 = 8;

/// The next step after one conditional write.
enum RemovalStep {
    Done {
        was_marker: bool,
    },
    /// The sender's lock is newer. This revision stores it.
    MergeLock(Box<Replica>),
    /// The register has a tombstone, whose event must be stored before a new tombstone replaces it.
    StoreEvent(Box<Candidate>),
}

/// One replica delete.
pub(super) struct ReplicaRemoval<'a> {
    pub(super) objects: &'a Objects,
    pub(super) bucket: &'a str,
    pub(super) key: &'a Bytes,
    pub(super) replica: &'a Replica,
}

impl ReplicaRemoval<'_> {
    pub(super) async fn run(&self) -> Result<Deleted, StoreError> {
        let Self { objects, bucket, key, replica } = *self;
        let version = Some(replica.version);
        if replica.sender == ReplicaSender::Importer {
            let key = key.clone();
            let delete = DeleteKey { key, version, bypass_governance: true, ..Default::default() };
            return Box::pin(objects.delete(bucket, &delete)).await;
        }
        check_key(key)?;
        objects.buckets.allowed(bucket).await?;
        wait_for_clock(replica, &objects.sets).await?;
        let delete_marker = objects.buckets.with_live(bucket, |live| self.under(live)).await?;
        Ok(Deleted { version, delete_marker })
    }

    /// Returns whether it removed a delete marker.
    async fn under(&self, live: LiveBucket) -> Result<bool, StoreError> {
        let Self { objects, bucket, replica, .. } = *self;
        check_bucket(replica, &objects.buckets, (bucket, &live), EntryKind::Tombstone, false)
            .await?;
        let set = objects.buckets.set_of(&live, self.key).await?;
        let key = RegisterKey::object(live.stamp.id, self.key.clone());
        let register = find_register(replica, set, live.stamp, &key).await?;
        let client = objects.buckets.writer_of(bucket, &live);
        let mut event_stored = None;
        for _ in 0..ROUNDS_MAX {
            let decide = |current: Option<&Candidate>| {
                // The content depends on what is found, so each decision is its own operation.
                let tombstone = Draft::tombstone(objects.sets.draw_operation());
                self.decide(current, tombstone.of_client(client.clone()), event_stored)
            };
            let step = set.update(live.stamp, key.clone(), register, decide).await;
            if matches!(step, Err(StoreError::ReplicaLockConflict { .. })) {
                Box::pin(self.send_back(live.clone())).await?;
            }
            match step? {
                RemovalStep::Done { was_marker } => return Ok(was_marker),
                RemovalStep::MergeLock(lock) => {
                    Replicas(objects).merge(bucket, self.key, &lock, None).await?;
                }
                RemovalStep::StoreEvent(found) => {
                    ensure_event(set, live.stamp, &key, &found).await?;
                    event_stored = Some(found.entry.operation);
                }
            }
        }
        Err(StoreError::ConditionalConflict)
    }

    /// Queues a version for replication back to the other site, after the version's lock has
    /// blocked that site's delete. When the other site deleted its copy, it also lost its own
    /// changes to the version. Any copy that it has received since may lack those changes, so the
    /// version's current state is sent in any case.
    async fn send_back(&self, live: LiveBucket) -> Result<(), StoreError> {
        if live.settings.get(REPLICATION).is_none() {
            return Ok(());
        }
        let unchanged =
            |old: &ObjectMeta| Ok(NewMetadata { meta: old.clone(), sums: DigestPolicy::Stay });
        let rewriting = MetadataRewrite {
            objects: self.objects,
            object: (self.bucket, self.key),
            version: Some(self.replica.version),
            bypass_governance: false,
            change: Some((ObjectChange::Retention, WriteCause::Replica)),
            revise: &unchanged,
        };
        match rewriting.under(live).await {
            Err(StoreError::NoSuchVersion) => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    fn decide(
        &self,
        current: Option<&Candidate>,
        tombstone: Draft,
        event_stored: Option<OperationId>,
    ) -> Result<DraftDecision<RemovalStep>, StoreError> {
        check_age(self.replica.sender, self.objects.sets.now_micros())?;
        let done = RemovalStep::Done { was_marker: false };
        Ok(match current {
            Some(found) if found.entry.kind != EntryKind::Tombstone => {
                self.decide_live(found, tombstone)?
            }
            _ if planted(Bug::ReplicaDeleteUnrecorded) => DraftDecision::Keep(done),
            Some(found) if found.owes_event() && event_stored != Some(found.entry.operation) => {
                DraftDecision::Keep(RemovalStep::StoreEvent(Box::new(found.clone())))
            }
            // Write a new tombstone even if the register already has one, because the old tombstone
            // could be purged while a replica of the version is still in flight (INV-REPLICA-3).
            _ => DraftDecision::Write(tombstone, done),
        })
    }

    fn decide_live(
        &self,
        found: &Candidate,
        tombstone: Draft,
    ) -> Result<DraftDecision<RemovalStep>, StoreError> {
        let replica = self.replica;
        let KeyVersion { version, is_delete_marker, meta } = key_version(found)?;
        let is_null = version.is_null() && !planted(Bug::ReplicaDeleteAnyNull);
        if version != replica.version || (is_null && found.entry.order.time > replica.order) {
            return Ok(DraftDecision::Keep(RemovalStep::Done { was_marker: false }));
        }
        // A delete and a later write of `null` can have the same time. The delete is known to have
        // come last only if the sender has read the key after this entry was stored.
        if is_null
            && found.entry.order.time == replica.order
            && matches!(replica.sender, ReplicaSender::Holdfast { .. })
            && !has_read_after(replica.sender, found)
        {
            return Err(stale("the object may have been written again after it was deleted"));
        }
        if let Some(newer) = self.newer_lock(&meta) {
            return Ok(DraftDecision::Keep(RemovalStep::MergeLock(newer)));
        }
        // Bypass governance retention only if the sender had the same retention, because the
        // sender's own delete must then have bypassed that retention too. MinIO sends no lock, so
        // its deletes bypass any governance retention.
        let sent = replica.state.as_ref().map(|state| state.lock);
        let bypass_governance = sent.is_none_or(|sent| sent.retention == meta.lock.retention);
        let tombstone = Draft { bypass_governance, ..tombstone };
        match tombstone.clone().replacing(&found.entry, self.objects.sets.now_micros()) {
            Err(_) if sent == Some(meta.lock) => {
                Err(stale("the version's lock has not yet ended by this cluster's clock"))
            }
            Err(StoreError::ObjectLocked { reason }) => {
                tracing::debug!(rare_path = "replica lock conflict", "a lock keeps the version");
                Err(StoreError::ReplicaLockConflict { reason })
            }
            _ => {
                let done = RemovalStep::Done { was_marker: is_delete_marker };
                let tombstone = tombstone.noting_removal(self.key, found, WriteCause::Replica);
                Ok(DraftDecision::Write(tombstone, done))
            }
        }
    }

    /// The revision that gives a protected version the sender's lock, if the sender's lock is
    /// newer.
    fn newer_lock(&self, meta: &ObjectMeta) -> Option<Box<Replica>> {
        let matters = meta.lock.protects() && !planted(Bug::ReplicaDeleteKeepsLock);
        let sent = self.replica.state.as_ref().filter(|_| matters)?;
        let mut merged = meta.clone();
        merge_lock(&mut merged, sent, self.replica.sender);
        (merged.lock != meta.lock).then(|| {
            Box::new(Replica {
                modified_micros: meta.modified_micros,
                etag: Some(meta.etag.clone()),
                state: Some((&merged).into()),
                ..self.replica.clone()
            })
        })
    }
}
