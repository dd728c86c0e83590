//! Replica writes, which store a version as another store had it, and foreign version IDs.
//!
//! | The source's ID | Register | Rank |
//! |---|---|---|
//! | `null` | `null` | the order that was sent |
//! | of Holdfast's form | that ID | that ID |
//! | foreign | the ID of the order that was sent | that register |
//!
//! A foreign ID is kept in the version's metadata. Clients see and name only that ID, so a request
//! that names one searches the versions of its key.

use std::time::Duration;

use bytes::Bytes;
use holdfast_register::Candidate;
use holdfast_types::{Ballot, BucketStamp, EntryKind, RegisterKey, VersionId, WriterId, limits};

use crate::{
    api::Replica,
    bucket::{Buckets, LiveBucket},
    bucket_lock::BucketLock,
    error::{StoreError, damaged},
    meta::{ListedMeta, ObjectMeta, ReplicaOrigin},
    set::{
        Set,
        draft::{Draft, DraftDecision},
        scan::ScanPosition,
        sets::Sets,
    },
    settings::Versioning,
};

/// Versions in the first page of a search. Most requests name one of the newest.
const FIRST_PAGE_VERSIONS: usize = 16;

impl Replica {
    /// Its order. A foreign ID takes the place of the writer, so that equal times do not collide.
    fn ballot(&self) -> Ballot {
        let sent = Ballot { generation: 0, time: self.order, writer: WriterId(self.version.0) };
        self.version.order().unwrap_or(sent)
    }

    fn register(&self) -> VersionId {
        if self.version.is_foreign() { VersionId::of(self.ballot()) } else { self.version }
    }

    /// Waits until this node's clock has passed the replica's order. Its entry then gets a higher
    /// ballot, and so does every later write to the key (INV-REPLICA-1).
    pub(crate) async fn wait_for_clock(&self, sets: &Sets) -> Result<(), StoreError> {
        let ahead = (self.ballot().time.micros() + 1).saturating_sub(sets.now_micros());
        if ahead > limits::CLOCK_SKEW_MICROS_MAX {
            let seconds = ahead / 1_000_000;
            let message = format!(
                "the replica's time is {seconds} s ahead of this node's clock; synchronize the \
                 clocks of both servers"
            );
            return Err(StoreError::Overloaded { message });
        }
        if ahead > 0 {
            tokio::time::sleep(Duration::from_micros(ahead)).await;
        }
        Ok(())
    }

    /// The record of this version, given that of the body that was received.
    pub(crate) fn record(&self, received: ObjectMeta) -> ObjectMeta {
        let foreign_id = match self.version.is_foreign() {
            true => Bytes::copy_from_slice(&self.version.0.to_be_bytes()),
            false => Bytes::new(),
        };
        let origin = ReplicaOrigin { foreign_id, order_micros: self.ballot().time.micros() };
        ObjectMeta {
            etag: self.etag.clone().unwrap_or(received.etag),
            modified_micros: self.modified_micros,
            origin: Some(Box::new(origin)),
            ..received
        }
    }

    /// Fails if the bucket lacks the versioning or the object lock that `draft` needs.
    pub(crate) async fn check_bucket(
        &self,
        buckets: &Buckets,
        (name, live): (&str, &LiveBucket),
        meta: &ObjectMeta,
        draft: &Draft,
    ) -> Result<(), StoreError> {
        let needs_versions = !self.version.is_null() || draft.kind == EntryKind::DeleteMarker;
        let refusal = if needs_versions && live.settings.versioning() == Versioning::Unversioned {
            let message = "enable the bucket's versioning before you import versions".to_owned();
            Some(StoreError::InvalidRequest { message })
        } else if meta.lock.protects() {
            BucketLock::required(&live.settings.texts).err()
        } else {
            None
        };
        let Some(refusal) = refusal else { return Ok(()) };
        // A refused write reaches no drive that could report newer settings.
        let current = Box::pin(buckets.newest(name)).await?.stamp;
        Err(if current == live.stamp { refusal } else { StoreError::BucketChanged { current } })
    }

    /// Writes `draft` unless the version is there, and returns its register.
    /// Neither the bucket's quota nor its default retention applies.
    pub(crate) async fn write(
        &self,
        set: &Set,
        live: &LiveBucket,
        key: RegisterKey,
        draft: Draft,
    ) -> Result<VersionId, StoreError> {
        let register = self.register();
        let order = self.ballot();
        let replica_order = register.is_null().then(|| Box::new(order));
        let draft = Draft { replica_order, bypass_governance: true, ..draft };
        let decide = |current: Option<&Candidate>| {
            let current = current.map(|found| &found.entry);
            match current.filter(|entry| entry.kind != EntryKind::Tombstone) {
                Some(own) if own.operation == draft.operation => Ok(DraftDecision::Keep(())),
                Some(other) if !register.is_null() || other.order.time >= order.time => {
                    Err(StoreError::PreconditionFailed { condition: "versionId" })
                }
                _ => Ok(DraftDecision::Write(draft.clone(), ())),
            }
        };
        set.update(live.stamp, key, register, decide).await?;
        Ok(register)
    }
}

/// The register of the version that a client calls `id`. If the key has no such version, it is
/// `id` itself: a register that is empty.
pub(crate) async fn register_of(
    set: &Set,
    stamp: BucketStamp,
    key: &RegisterKey,
    id: VersionId,
) -> Result<VersionId, StoreError> {
    if id.is_foreign() { Box::pin(search(set, stamp, key, id)).await } else { Ok(id) }
}

async fn search(
    set: &Set,
    stamp: BucketStamp,
    key: &RegisterKey,
    id: VersionId,
) -> Result<VersionId, StoreError> {
    let end = Bytes::from([&key.name[..], &[0]].concat());
    let mut start = Some(ScanPosition { name: key.name.clone(), version: VersionId::NULL });
    let mut limit = FIRST_PAGE_VERSIONS;
    while let Some(from) = start.filter(|position| position.name == key.name) {
        let page = set.scan_versions(stamp, from, Some(end.clone()), limit).await?;
        for Candidate { version, entry, .. } in page.versions.into_iter().map(|it| it.candidate) {
            let meta = ListedMeta::from_bytes(&entry.metadata).map_err(|e| damaged(key, &e))?;
            if meta.version_id(version) == id {
                return Ok(version);
            }
        }
        start = page.next;
        limit = limits::PAGE_KEYS_MAX;
    }
    Ok(id)
}

/// Fails if a request named a version by its register instead of its foreign ID. A policy that
/// denies an ID must not be avoidable in that way.
pub(crate) fn check_named(named: Option<VersionId>, id: VersionId) -> Result<(), StoreError> {
    if named.is_none_or(|named| named == id) { Ok(()) } else { Err(StoreError::NoSuchVersion) }
}
