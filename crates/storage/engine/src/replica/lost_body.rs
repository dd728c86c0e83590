//! Restores the body of a version that has too few intact shards, when another store sends that
//! version again.

use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{Replica, ReplicaSender},
    error::damaged,
};
use holdfast_macros::dyn_async;
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, EntryKind, RegisterKey};

use super::{VERSION_EXISTS, find_register, stale};
use crate::set::{
    Set,
    census::Census,
    draft::{Draft, DraftDecision},
    owed::ensure_event,
};

/// The stored copy of this version, if all drives together cannot restore its body. Always `None`
/// unless the sender is a Holdfast server.
#[dyn_async]
pub(crate) async fn find_lost(
    replica: &Replica,
    set: &Set,
    stamp: BucketStamp,
    key: &RegisterKey,
) -> Result<Option<(Candidate, ObjectMeta)>, StoreError> {
    if !matches!(replica.sender, ReplicaSender::Holdfast { .. }) {
        return Ok(None);
    }
    let register = find_register(replica, set, stamp, key).await?;
    let found = set.read(stamp, key, Some(register)).await?;
    let Some(found) = found.filter(|it| it.entry.kind == EntryKind::Put) else {
        return Ok(None);
    };
    let stored = ObjectMeta::from_bytes(&found.entry.metadata).map_err(|e| damaged(key, &e))?;
    let is_lost = stored.size > 0
        && replica.describes(&stored)
        && Census::take(set, stamp, (key, register), found.entry.operation).await?.is_lost();
    Ok(is_lost.then_some((found, stored)))
}

/// Replaces the unrecoverable body of the stored copy with the body of `draft`. This is a revision,
/// so the order and the lock stay. Fails with [`VERSION_EXISTS`] if [`find_lost`] finds no such
/// copy, or if the two bodies differ in size or ETag.
#[dyn_async]
pub(super) async fn restore_body(
    replica: &Replica,
    set: &Set,
    stamp: BucketStamp,
    key: &RegisterKey,
    draft: Draft,
) -> Result<(), StoreError> {
    let (lost, stored) = find_lost(replica, set, stamp, key).await?.ok_or(VERSION_EXISTS)?;
    let sent = ObjectMeta::from_bytes(&draft.metadata).map_err(|e| damaged(key, &e))?;
    if sent.size != stored.size || sent.etag != stored.etag {
        return Err(VERSION_EXISTS);
    }
    ensure_event(set, stamp, key, &lost).await?;
    let ObjectMeta { tags, acl, lock, times, .. } = stored;
    let metadata = ObjectMeta { tags, acl, lock, times, ..sent }.to_bytes();
    let draft = Draft { metadata, is_revision: true, ..draft };
    let decide = |current: Option<&Candidate>| match current.map(|it| it.entry.operation) {
        Some(found) if found == draft.operation => Ok(DraftDecision::Keep(())),
        Some(found) if found == lost.entry.operation => Ok(DraftDecision::Write(draft.clone(), ())),
        _ => Err(stale("the version changed while its body was being restored")),
    };
    set.update(stamp, key.clone(), lost.version, decide).await
}
