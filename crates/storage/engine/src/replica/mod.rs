//! Replica writes, which store a version as another store had it, and foreign version IDs.
//!
//! | The source's ID | Register | Rank |
//! |---|---|---|
//! | `null` | `null` | the order that was sent |
//! | of Holdfast's form | that ID | that ID |
//! | foreign | a Holdfast ID, derived from the order that was sent | the derived ID |
//!
//! The *rank* is the value by which a version is sorted among those of its key. A *foreign* ID is a
//! version ID that Holdfast did not generate. It is kept in the version's metadata. Clients see and
//! name only that ID, so a request that names one searches the versions of its key.

pub(crate) mod lost_body;
pub(crate) mod merge;

use std::time::Duration;

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{Replica, ReplicaSender, ReplicaState},
    bucket_lock::{BucketLock, lock_of_new_version},
    error::damaged,
    events::ObjectChange,
    meta::{ListedMeta, ReplicaOrigin},
    replication::{SiteSetting, WriteCause},
    settings::Versioning,
};
use holdfast_register::Candidate;
use holdfast_types::{
    BucketStamp, EntryKind, RegisterKey, VersionId, limits,
    sabotage::{Bug, planted},
};

use crate::{
    bucket::{Buckets, LiveBucket},
    set::{
        Set,
        draft::{Draft, DraftDecision},
        scan::ScanPosition,
        sets::Sets,
    },
};

use self::lost_body::restore_body;

/// The number of versions in the first page of a search for a foreign ID. It is small, because most
/// requests name one of the newest versions.
const FIRST_PAGE_VERSIONS: usize = 16;

/// The error of a replica write whose version is already stored.
pub(crate) const VERSION_EXISTS: StoreError =
    StoreError::PreconditionFailed { condition: "versionId" };

pub(crate) fn stale(reason: impl Into<String>) -> StoreError {
    StoreError::StaleReplica { reason: reason.into() }
}

/// Fails if a Holdfast sender's read is so old that a newer tombstone may have been purged
/// (INV-REPLICA-3). MinIO is exempt, because it cannot split a slow body to meet the time limit.
pub(crate) fn check_age(sender: ReplicaSender, now_micros: u64) -> Result<(), StoreError> {
    let ReplicaSender::Holdfast { read_micros } = sender else { return Ok(()) };
    let seconds = read_micros.abs_diff(now_micros) / 1_000_000;
    if read_micros > now_micros + limits::CLOCK_SKEW_MICROS_MAX {
        let reason = format!("the sender's clock is {seconds} s ahead; synchronize the clocks");
        return Err(stale(reason));
    }
    if now_micros > read_micros + limits::REQUEST_MICROS_MAX && !planted(Bug::ReplicaAgeIgnored) {
        tracing::debug!(rare_path = "replica too old", "refused a late replica write");
        return Err(stale(format!(
            "the version was read {seconds} s ago, so the link is slow or the clocks differ"
        )));
    }
    Ok(())
}

/// Whether the sender certainly read its version after `found` was written here.
pub(crate) const fn has_read_after(sender: ReplicaSender, found: &Candidate) -> bool {
    match sender {
        ReplicaSender::Importer => true,
        ReplicaSender::Minio { arrival_micros: micros }
        | ReplicaSender::Holdfast { read_micros: micros } => {
            micros > found.entry.ballot.time.micros() + limits::CLOCK_SKEW_MICROS_MAX
        }
    }
}

/// The register that has this version, or will have it.
pub(crate) async fn find_register(
    replica: &Replica,
    set: &Set,
    stamp: BucketStamp,
    key: &RegisterKey,
) -> Result<VersionId, StoreError> {
    let found = match replica.sender {
        // The importer has already compared the listings of the source and this bucket, so no
        // search is needed.
        ReplicaSender::Importer => replica.version,
        // Search for the ID, because an import may have stored a foreign ID under a less exact
        // time, and so in another register.
        _ => register_of(set, stamp, key, replica.version).await?,
    };
    Ok(if found.is_foreign() { VersionId::of(replica.ballot()) } else { found })
}

/// Waits until this node's clock has passed the replica's order. The replica's entry then gets a
/// ballot above that order, and so does every later write to the key (INV-REPLICA-1).
pub(crate) async fn wait_for_clock(replica: &Replica, sets: &Sets) -> Result<(), StoreError> {
    let ahead = (replica.ballot().time.micros() + 1).saturating_sub(sets.now_micros());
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

/// The record to store for a replica, from the record of its received body.
pub(crate) fn stored_meta(replica: &Replica, mut received: ObjectMeta) -> ObjectMeta {
    if let Some(state) = &replica.state {
        received.tags.clone_from(&state.tags);
        received.acl = state.acl;
        received.lock = state.lock;
        received.times = state.times;
    }
    let foreign_id = match replica.version.is_foreign() {
        true => Bytes::copy_from_slice(&replica.version.0.to_be_bytes()),
        false => Bytes::new(),
    };
    let origin = ReplicaOrigin {
        foreign_id,
        order_micros: replica.ballot().time.micros(),
        hides_parts: replica.single_part.is_some(),
        source: replica.source,
    };
    ObjectMeta {
        etag: replica.etag.clone().unwrap_or(received.etag),
        modified_micros: replica.modified_micros,
        origin: Some(Box::new(origin)),
        ..received
    }
}

/// Applies the bucket's default retention to an object that has no retention. This is recorded as a
/// change one microsecond after the object's creation. Imports and standby sites get no default,
/// because they keep exact copies.
pub(crate) fn add_default_retention(replica: &Replica, live: &LiveBucket, meta: &mut ObjectMeta) {
    let texts = &live.settings.texts;
    if replica.sender != ReplicaSender::Importer
        && let Ok(lock) = lock_of_new_version(texts, meta.lock, meta.modified_micros)
        && lock.retention != meta.lock.retention
        && SiteSetting::of(texts).is_none_or(|site| site.accepts_writes())
    {
        let mut default = ReplicaState { lock, ..(&*meta).into() };
        default.times.retention = meta.modified_micros + 1;
        merge::merge_lock(meta, &default, replica.sender);
    }
}

/// Fails if the bucket lacks the versioning or the object lock that the new entry needs.
pub(crate) async fn check_bucket(
    replica: &Replica,
    buckets: &Buckets,
    (name, live): (&str, &LiveBucket),
    kind: EntryKind,
    is_locked: bool,
) -> Result<(), StoreError> {
    let needs_versions = !replica.version.is_null() || kind == EntryKind::DeleteMarker;
    let refusal = if needs_versions && live.settings.versioning() == Versioning::Unversioned {
        let message = format!("enable versioning on bucket {name}, which is to receive versions");
        Some(StoreError::InvalidRequest { message })
    } else if is_locked {
        BucketLock::required(&live.settings.texts).err()
    } else {
        None
    };
    let Some(refusal) = refusal else { return Ok(()) };
    // Check the registry, because a refused write reaches no drive that could report newer
    // settings.
    let current = Box::pin(buckets.newest(name)).await?.stamp;
    Err(if current == live.stamp { refusal } else { StoreError::BucketChanged { current } })
}

/// Writes `draft`, and returns its register. If the version already exists, this fails with
/// [`VERSION_EXISTS`], unless `draft` can restore its lost body (see `lost_body`). The bucket's
/// quota does not apply.
pub(crate) async fn write_replica(
    replica: &Replica,
    set: &Set,
    live: &LiveBucket,
    key: RegisterKey,
    draft: Draft,
) -> Result<VersionId, StoreError> {
    let register = find_register(replica, set, live.stamp, &key).await?;
    let replica_order = register.is_null().then(|| Box::new(replica.ballot()));
    let is_import = replica.sender == ReplicaSender::Importer;
    let draft = Draft { replica_order, bypass_governance: is_import, ..draft };
    let change = match draft.kind {
        EntryKind::DeleteMarker => ObjectChange::MarkerCreated,
        _ => ObjectChange::Created,
    };
    let without_note = Box::new(draft.clone());
    let draft = draft.noting_as(&key.name, change, WriteCause::Replica);
    let decide = |current: Option<&Candidate>| {
        if current.is_some_and(|own| own.entry.operation == draft.operation) {
            return Ok(DraftDecision::Keep(()));
        }
        check_age(replica.sender, set.drives.clock.wall_micros())?;
        current.map_or(Ok(()), |found| check_replaces(replica, &key, found))?;
        Ok(DraftDecision::Write(draft.clone(), ()))
    };
    match set.update(live.stamp, key.clone(), register, decide).await {
        Err(StoreError::ObjectLocked { reason }) if !is_import => {
            Err(StoreError::ReplicaLockConflict { reason })
        }
        Err(error) if error == VERSION_EXISTS && draft.kind == EntryKind::Put => {
            restore_body(replica, set, live.stamp, &key, *without_note).await.map(|()| register)
        }
        outcome => outcome.map(|()| register),
    }
}

/// Fails unless the replica may replace the entry `found` in its register.
fn check_replaces(
    replica: &Replica,
    key: &RegisterKey,
    found: &Candidate,
) -> Result<(), StoreError> {
    let entry = &found.entry;
    if entry.kind == EntryKind::Tombstone {
        if has_read_after(replica.sender, found) || planted(Bug::ReplicaTombstoneIgnored) {
            return Ok(());
        }
        tracing::debug!(rare_path = "replica after tombstone", "refused a replica write");
        return Err(stale("the version may have been deleted after it was read"));
    }
    if !found.version.is_null() || entry.order.time > replica.order {
        return Err(VERSION_EXISTS);
    }
    let stored = ObjectMeta::from_bytes(&entry.metadata).map_err(|e| damaged(key, &e))?;
    let is_same = replica.describes(&stored);
    match replica.sender {
        ReplicaSender::Minio { .. } if is_same => Err(VERSION_EXISTS),
        _ if entry.order.time < replica.order => Ok(()),
        // Two writes to an unversioned bucket can have the same time. Only a later read by the
        // sender shows which came last.
        ReplicaSender::Holdfast { .. } if !is_same => match has_read_after(replica.sender, found) {
            true => Ok(()),
            false => Err(stale("the object may have been overwritten after it was read")),
        },
        _ => Err(VERSION_EXISTS),
    }
}

/// The register of the version that a client calls `id`. If the key has no such version, this
/// returns `id` itself.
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
        let page = set.scan_versions(stamp, from, Some(end.clone()), limit, None).await?;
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

/// Fails if a request named a version by its register instead of its foreign ID. A client could
/// otherwise get around a policy that denies access to the foreign ID.
pub(crate) fn check_named(named: Option<VersionId>, id: VersionId) -> Result<(), StoreError> {
    if named.is_none_or(|named| named == id) { Ok(()) } else { Err(StoreError::NoSuchVersion) }
}
