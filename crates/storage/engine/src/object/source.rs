//! The operations of replication's sender: reading a version, and storing its replication status.

use std::time::Duration;

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::KeyVersion,
    replication::{LocalVersion, ReplicationStatus, VersionChange, order_of},
};
use holdfast_register::Candidate;
use holdfast_types::{BucketId, EntryKind, RegisterKey, VersionId};

use crate::{
    bucket::LiveBucket,
    drives::read_query::ReadQuery,
    replica::register_of,
    set::{
        Set,
        draft::{Draft, DraftDecision},
        owed::ensure_event,
    },
};

use super::{
    Objects, key_version,
    rewrite::{DigestPolicy, MetadataRewrite, NewMetadata},
};

/// Returns the new record of a version, or `None` to leave it unchanged.
type StatusEdit<'a> = dyn Fn(&ObjectMeta) -> Option<ObjectMeta> + Send + Sync + 'a;

pub(super) async fn version_state(
    objects: &Objects,
    (bucket, key): (&str, &Bytes),
    id: Option<VersionId>,
) -> Result<(BucketId, Option<LocalVersion>), StoreError> {
    let work = |live: LiveBucket| async move {
        let set = objects.buckets.set_of(&live, key).await?;
        let key = RegisterKey::object(live.stamp.id, key.clone());
        let Some(found) = find(set, &live, &key, id).await? else {
            return Ok((live.stamp.id, None));
        };
        let KeyVersion { version, is_delete_marker, meta } = key_version(&found)?;
        let order = order_of(found.version, &found.entry);
        Ok((live.stamp.id, Some(LocalVersion { version, order, is_delete_marker, meta })))
    };
    objects.buckets.with_live(bucket, work).await
}

pub(super) async fn set_status(
    objects: &Objects,
    change: &VersionChange,
    destination: &str,
    sent: &ObjectMeta,
    status: ReplicationStatus,
) -> Result<(), StoreError> {
    if sent.with_status(destination, sent, status).is_none() {
        return Ok(());
    }
    let work = |live: LiveBucket| async move {
        let policy = live.replication.as_ref().filter(|_| live.stamp.id == change.bucket_id);
        let Some(policy) = policy else { return Ok(()) };
        let edit = &|old: &ObjectMeta| {
            let mut meta = old.with_status(destination, sent, status)?;
            policy.forget_removed(&mut meta);
            Some(meta)
        };
        let set = objects.buckets.set_of(&live, &change.key).await?;
        // Wait until the write is settled, because the revision that stores the status would
        // otherwise poll the drives.
        let age = objects.sets.now_micros().saturating_sub(change.time_micros);
        let settled = 2 * set.drives.knobs.settle_every;
        if let Some(wait) = settled.checked_sub(Duration::from_micros(age)) {
            tokio::time::sleep(wait).await;
        }
        match Box::pin(revise_object(objects, live.clone(), change, edit)).await {
            Err(StoreError::IsDeleteMarker(_)) => {
                Box::pin(revise_marker(objects, (set, &live), change, edit)).await
            }
            outcome => outcome,
        }
    };
    match objects.buckets.with_live(&change.bucket, work).await {
        Err(StoreError::NoSuchVersion | StoreError::NoSuchBucket { .. }) => Ok(()),
        outcome => outcome,
    }
}

async fn revise_object(
    objects: &Objects,
    live: LiveBucket,
    change: &VersionChange,
    edit: &StatusEdit<'_>,
) -> Result<(), StoreError> {
    let revise = |old: &ObjectMeta| {
        Ok(NewMetadata {
            meta: edit(old).ok_or(StoreError::NoSuchVersion)?,
            sums: DigestPolicy::Stay,
        })
    };
    let rewriting = MetadataRewrite {
        objects,
        object: (&change.bucket, &change.key),
        version: Some(change.version),
        bypass_governance: false,
        change: None,
        revise: &revise,
    };
    rewriting.under(live).await.map(drop)
}

async fn revise_marker(
    objects: &Objects,
    (set, live): (&Set, &LiveBucket),
    change: &VersionChange,
    edit: &StatusEdit<'_>,
) -> Result<(), StoreError> {
    let key = RegisterKey::object(live.stamp.id, change.key.clone());
    // The loop repeats only if another write, such as another destination's status, came first.
    while let Some(found) = find(set, live, &key, Some(change.version)).await?
        && found.entry.kind == EntryKind::DeleteMarker
        && let Some(meta) = edit(&key_version(&found)?.meta)
    {
        ensure_event(set, live.stamp, &key, &found).await?;
        let draft = Draft::record(objects.sets.draw_operation(), meta.to_bytes())
            .of_client(objects.buckets.client_of(&change.bucket));
        let draft = Draft { kind: EntryKind::DeleteMarker, is_revision: true, ..draft };
        let decide = |current: Option<&Candidate>| {
            Ok(match current.is_some_and(|it| it.entry.operation == found.entry.operation) {
                true => DraftDecision::Write(draft.clone(), true),
                false => DraftDecision::Keep(false),
            })
        };
        if set.update(live.stamp, key.clone(), found.version, decide).await? {
            break;
        }
    }
    Ok(())
}

/// The version or delete marker that clients know as `id`, or the latest.
async fn find(
    set: &Set,
    live: &LiveBucket,
    key: &RegisterKey,
    id: Option<VersionId>,
) -> Result<Option<Candidate>, StoreError> {
    let version = match id {
        Some(id) => Some(register_of(set, live.stamp, key, id).await?),
        None => None,
    };
    let route = set.drives.route(key)?;
    let query = ReadQuery { scope: live.stamp, route, version, inline: false };
    let found = set.read_for_client(&query, live.destination().is_ranked(), None).await?;
    Ok(found.map(|it| it.candidate).filter(|it| it.entry.kind != EntryKind::Tombstone))
}
