//! DeleteObject, `DeleteObjects` and lifecycle expiry. `DeleteObjects` runs one delete for each
//! distinct pair of key and version. The requests of concurrent deletes are batched by node.
//!
//! | versioning | without a version ID | with one |
//! |---|---|---|
//! | never enabled | a tombstone | a tombstone for `null`; no other version exists |
//! | enabled | a delete marker as a new version | a conditional tombstone in that register |
//! | suspended | a delete marker as the version `null` | a conditional tombstone in that register |

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{DeleteKey, Deleted, IsDue, IsVersionDue, KeyVersion},
    conditions::check_write,
    events::ObjectChange,
    eviction::EvictingQuota,
    replication::{DueVersion, ExpiryCheck, WriteCause, order_of},
};
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, EntryKind, OperationId, RegisterKey, VersionId, limits};
use parking_lot::Mutex;

use crate::{
    bucket::LiveBucket,
    drives::cork,
    live_meta::live_meta,
    replica::register_of,
    set::{
        Set,
        census::Census,
        draft::{Draft, DraftDecision, WriteClient},
        owed::ensure_event,
    },
};

use super::{Objects, check_key, key_version};

/// One key of a `DeleteObjects` request, and its outcome once it has one.
struct PendingDelete {
    key: DeleteKey,
    outcome: Option<Result<Deleted, StoreError>>,
}

/// The outcome of one attempt to expire a version.
enum VersionExpiry {
    Decided(Option<Deleted>),
    /// It is due, but may be deleted only if one of these newer versions can be read.
    Behind(Vec<(VersionId, OperationId)>),
}

impl Objects {
    /// S3: DeleteObject.
    pub(super) async fn delete(
        &self,
        bucket: &str,
        delete: &DeleteKey,
    ) -> Result<Deleted, StoreError> {
        let work = |live: LiveBucket| async move {
            let client = self.buckets.writer_of(bucket, &live);
            self.delete_under(&live, delete, &client).await
        };
        self.buckets.with_live(bucket, work).await
    }

    /// Deletes the current object if it `is_due` at the moment of the write.
    pub(super) async fn expire(
        &self,
        bucket: &str,
        key: &Bytes,
        is_due: &IsDue<'_>,
    ) -> Result<Option<Deleted>, StoreError> {
        // The delete's event note names the expired object, and an operation's content must not
        // change. A retry therefore deletes only the object that was first found to be due.
        let first_due = &OnceLock::new();
        let work = |live: LiveBucket| async move {
            let key = RegisterKey::object(live.stamp.id, key.clone());
            let client = self.buckets.writer_of(bucket, &live);
            let (draft, change) = self.deletion(&live, client);
            let name = key.name.clone();
            let check = self.expiry_check(bucket, &live).await;
            let decide = |latest: Option<&Candidate>| {
                let due = latest.zip(live_meta(latest)?).filter(|(found, meta)| {
                    is_due(meta) && !check.spares(&due_version(&name, found, meta))
                });
                Ok(match due.map(|(found, _)| order_of(found.version, &found.entry)) {
                    Some(order) if order == *first_due.get_or_init(|| order) => {
                        DraftDecision::Write(
                            draft.clone().noting_expiry(&name, change, order),
                            true,
                        )
                    }
                    _ => DraftDecision::Keep(false),
                })
            };
            let set = self.buckets.set_of(&live, &key.name).await?;
            let (is_deleted, version) =
                set.update_latest(live.stamp, key, live.destination(), decide).await?;
            Ok(is_deleted.then(|| marked(&live, version)))
        };
        self.buckets.with_live(bucket, work).await
    }

    /// Permanently deletes a version if it `is_due` at the moment of the write, unless it may be
    /// the last readable version of an object that still exists (INV-VERSION-8).
    pub(super) async fn expire_version(
        &self,
        bucket: &str,
        key: &Bytes,
        version: VersionId,
        anchor: Option<VersionId>,
        is_due: &IsVersionDue<'_>,
    ) -> Result<Option<Deleted>, StoreError> {
        let decide = |check: &ExpiryCheck<'_>, live: &[Candidate], draft: &Draft, readable| {
            let versions: Vec<_> = live.iter().map(key_version).collect::<Result<_, _>>()?;
            let due = versions.iter().position(|found| found.version == version).filter(|&at| {
                is_due(&versions, at)
                    && !check.spares(&due_version(key, &live[at], &versions[at].meta))
            });
            let Some(index) = due else {
                return Ok(DraftDecision::Keep(VersionExpiry::Decided(None)));
            };
            let newer = &live[..index];
            if !versions[index].is_delete_marker && may_be_last_readable(newer, readable) {
                let newer = newer.iter().map(|it| (it.version, it.entry.operation)).collect();
                return Ok(DraftDecision::Keep(VersionExpiry::Behind(newer)));
            }
            let draft = draft.clone().noting_removal(key, &live[index], WriteCause::Lifecycle);
            let deleted = VersionExpiry::Decided(Some(removed(&versions[index])));
            Ok(DraftDecision::Write(draft, deleted))
        };
        let work = |live: LiveBucket| async move {
            let stamp = live.stamp;
            let set = self.buckets.set_of(&live, key).await?;
            let key = RegisterKey::object(stamp.id, key.clone());
            let register = register_of(set, stamp, &key, version).await?;
            let anchor = match anchor {
                Some(id) => Some(register_of(set, stamp, &key, id).await?),
                None => None,
            };
            // If the ID is still foreign (assigned by another store), `register_of` has not found
            // its version. That version is gone, and has no position among the key's versions.
            if register.is_foreign() || anchor.is_some_and(VersionId::is_foreign) {
                return Ok(None);
            }
            let client = self.buckets.writer_of(bucket, &live);
            let check = self.expiry_check(bucket, &live).await;
            let mut readable = None;
            loop {
                let draft = Draft::tombstone(self.sets.draw_operation()).of_client(client.clone());
                let decide = |versions: &[Candidate]| decide(&check, versions, &draft, readable);
                match set
                    .update_among_versions(stamp, key.clone(), register, anchor, decide)
                    .await?
                {
                    VersionExpiry::Decided(deleted) => return Ok(deleted),
                    // The readable version was deleted meanwhile. The next scan decides again.
                    VersionExpiry::Behind(_) if readable.is_some() => return Ok(None),
                    VersionExpiry::Behind(newer) => {
                        readable = Box::pin(find_readable(set, stamp, &key, newer)).await?;
                        if readable.is_none() {
                            return Ok(None);
                        }
                    }
                }
            }
        };
        self.buckets.with_live(bucket, work).await
    }

    async fn expiry_check<'a>(&'a self, bucket: &'a str, live: &'a LiveBucket) -> ExpiryCheck<'a> {
        // A bucket that evicts may lose any object, and must accept writes while its standby is
        // offline.
        let is_cache = || EvictingQuota::of(&live.settings.texts).is_some();
        let policy = live.replication.as_deref().filter(|_| !is_cache());
        self.expiry.check(bucket, live.settings.id, policy).await
    }

    /// S3: `DeleteObjects`. Returns one result for each key, in order. A key and version that is
    /// named twice is deleted once.
    pub(super) async fn delete_many(
        &self,
        bucket: &str,
        keys: Vec<DeleteKey>,
    ) -> Result<Vec<Result<Deleted, StoreError>>, StoreError> {
        if keys.len() > limits::PAGE_KEYS_MAX {
            let message = format!(
                "{} keys were specified, but the limit is {}",
                keys.len(),
                limits::PAGE_KEYS_MAX
            );
            return Err(StoreError::InvalidArgument { message });
        }
        let mut distinct: Vec<PendingDelete> = Vec::with_capacity(keys.len());
        let mut places: HashMap<(Bytes, Option<VersionId>), usize> = HashMap::new();
        let mut order = Vec::with_capacity(keys.len());
        for key in keys {
            let place = *places.entry((key.key.clone(), key.version)).or_insert(distinct.len());
            if place == distinct.len() {
                distinct.push(PendingDelete { key, outcome: None });
            }
            order.push(place);
        }
        // Outcomes are kept across retries. Repeating a successful delete could remove an object
        // that was written and acknowledged since.
        let doing = Mutex::new(distinct);
        let work = |live| self.delete_batch(bucket, live, &doing);
        let ended = self.buckets.with_live(bucket, work).await;
        let mut done = doing.into_inner();
        if let Err(error) = ended {
            // An error for the whole request would hide the keys that were deleted.
            if done.iter().all(|one| one.outcome.is_none()) {
                return Err(error);
            }
            for one in &mut done {
                one.outcome.get_or_insert_with(|| Err(error.clone()));
            }
        }
        let result = |place: usize| done[place].outcome.clone().expect("every key has a result");
        Ok(order.into_iter().map(result).collect())
    }

    /// Runs the deletes that have no outcome yet. Different keys run concurrently. The versions of
    /// one key run one after the other, because they could otherwise time out waiting for the key's
    /// lock.
    async fn delete_batch(
        &self,
        bucket: &str,
        live: LiveBucket,
        doing: &Mutex<Vec<PendingDelete>>,
    ) -> Result<(), StoreError> {
        let mut open: Vec<(usize, DeleteKey)> = {
            let doing = doing.lock();
            let left = doing.iter().enumerate().filter(|(_, one)| one.outcome.is_none());
            left.map(|(at, one)| (at, one.key.clone())).collect()
        };
        open.sort_by(|(_, one), (_, other)| one.key.cmp(&other.key));
        let client = &self.buckets.writer_of(bucket, &live);
        let live = &live;
        let mut deletes = Vec::with_capacity(open.len());
        for of_key in open.chunk_by(|(_, one), (_, other)| one.key == other.key) {
            deletes.push(async move {
                for (at, key) in of_key {
                    match self.delete_under(live, key, client).await {
                        Err(changed @ StoreError::BucketChanged { .. }) => return Err(changed),
                        outcome => doing.lock()[*at].outcome = Some(outcome),
                    }
                }
                Ok(())
            });
        }
        cork::gathered(join_all(deletes)).await.into_iter().collect()
    }

    /// Deletes one key under a stamp. Without a version ID or conditions, it writes a tombstone or
    /// marker even if the key does not exist, so that older writes in flight cannot appear later.
    pub(crate) async fn delete_under(
        &self,
        live: &LiveBucket,
        delete: &DeleteKey,
        client: &Arc<dyn WriteClient>,
    ) -> Result<Deleted, StoreError> {
        check_key(&delete.key)?;
        let key = RegisterKey::object(live.stamp.id, delete.key.clone());
        let set = self.buckets.set_of(live, &delete.key).await?;
        let to = live.destination();
        if let Some(version) = delete.version.filter(|id| to.is_ranked() || !id.is_null()) {
            let draft = Draft::tombstone(self.sets.draw_operation()).of_client(client.clone());
            let draft = Draft { bypass_governance: delete.bypass_governance, ..draft };
            return Box::pin(Self::delete_version(set, live.stamp, key, version, delete, draft))
                .await;
        }
        let (draft, change) = self.deletion(live, client.clone());
        let draft = draft.noting(&key.name, change);
        let version = if delete.conditions.is_empty() {
            set.write(live.stamp, key, to, draft).await?
        } else {
            let decide = |latest: Option<&Candidate>| {
                // If the latest version is a delete marker, S3 answers a DELETE with `If-Match`
                // with `PreconditionFailed`, whereas such a PUT gets `NoSuchKey`.
                let is_marker = latest.is_some_and(|it| it.entry.kind == EntryKind::DeleteMarker);
                if is_marker && delete.conditions.if_match.is_some() {
                    return Err(StoreError::PreconditionFailed { condition: "If-Match" });
                }
                check_write(&delete.conditions, live_meta(latest)?.as_ref())?;
                Ok(DraftDecision::Write(draft.clone(), ()))
            };
            // Boxed, because one request runs up to 1,000 of these futures, and few have
            // conditions.
            Box::pin(set.update_latest(live.stamp, key, to, decide)).await?.1
        };
        let deleted = marked(live, version);
        Ok(Deleted { version: deleted.version.or(delete.version), ..deleted })
    }

    /// Permanently deletes one version. Nothing is written if it does not exist.
    async fn delete_version(
        set: &Set,
        stamp: BucketStamp,
        key: RegisterKey,
        version: VersionId,
        delete: &DeleteKey,
        tombstone: Draft,
    ) -> Result<Deleted, StoreError> {
        let decide = |current: Option<&Candidate>| {
            let live = current.filter(|found| found.entry.kind != EntryKind::Tombstone);
            let named = live.map(key_version).transpose()?.filter(|it| it.version == version);
            let Some((live, found)) = live.zip(named) else {
                let absent = Deleted { version: Some(version), delete_marker: false };
                return Ok(DraftDecision::Keep((absent, current.cloned())));
            };
            check_write(&delete.conditions, Some(&found.meta))?;
            let draft = tombstone.clone().noting_removal(&delete.key, live, WriteCause::Client);
            Ok(DraftDecision::Write(draft, (removed(&found), None)))
        };
        let register = register_of(set, stamp, &key, version).await?;
        let (deleted, earlier) = set.update(stamp, key.clone(), register, decide).await?;
        if let Some(earlier) = earlier {
            // This response acknowledges an earlier delete whose writer may have died before it
            // stored the event (INV-FEED-1).
            ensure_event(set, stamp, &key, &earlier).await?;
        }
        Ok(deleted)
    }

    /// What a delete without a version ID writes, and the kind of change that the caller must
    /// record in the entry's note.
    fn deletion(&self, live: &LiveBucket, client: Arc<dyn WriteClient>) -> (Draft, ObjectChange) {
        let operation = self.sets.draw_operation();
        if !live.destination().is_ranked() {
            return (Draft::tombstone(operation).of_client(client), ObjectChange::Removed);
        }
        let meta = ObjectMeta { modified_micros: self.sets.now_micros(), ..ObjectMeta::default() };
        let record = Draft::record(operation, meta.to_bytes()).of_client(client);
        (Draft { kind: EntryKind::DeleteMarker, ..record }, ObjectChange::MarkerCreated)
    }
}

/// Whether a version has `newer` ones, of which none is a delete marker or known to be readable.
/// `readable` is the operation of a version whose shards were counted.
fn may_be_last_readable(newer: &[Candidate], readable: Option<OperationId>) -> bool {
    let is_readable = |it: &Candidate| {
        let has_shards = it.entry.parts.is_empty() && it.shards.count() >= it.entry.data_shards();
        has_shards || Some(it.entry.operation) == readable
    };
    !newer.is_empty() && !newer.iter().any(is_readable)
}

/// The first of these versions that has enough shards. The drives are asked, because a version is
/// quarantined only on the node that has tried to repair it.
async fn find_readable(
    set: &Set,
    stamp: BucketStamp,
    key: &RegisterKey,
    versions: Vec<(VersionId, OperationId)>,
) -> Result<Option<OperationId>, StoreError> {
    for (version, operation) in versions {
        let census = Census::take(set, stamp, (key, version), operation).await?;
        if census.held > 0 && census.good >= census.need {
            return Ok(Some(operation));
        }
    }
    Ok(None)
}

fn due_version<'a>(key: &'a [u8], found: &Candidate, meta: &'a ObjectMeta) -> DueVersion<'a> {
    DueVersion {
        key,
        version: meta.version_id(found.version),
        stored_micros: found.entry.ballot.time.micros(),
        is_delete_marker: found.entry.kind == EntryKind::DeleteMarker,
        meta,
    }
}

/// The result of a delete that named no version ID. `version` is the register that it wrote.
fn marked(live: &LiveBucket, version: VersionId) -> Deleted {
    let delete_marker = live.destination().is_ranked();
    Deleted { version: delete_marker.then_some(version), delete_marker }
}

/// The result of deleting this version permanently.
const fn removed(found: &KeyVersion) -> Deleted {
    Deleted { version: Some(found.version), delete_marker: found.is_delete_marker }
}
