//! Decides whether a write may replace an object at a standby or at a mirror with deletes, or has
//! to wait because that object may have been renamed.
//!
//! A client renames `a` to `b` by writing `b` and deleting `a`, and may then write a new `a`. The
//! delete waits until `b` has arrived (INV-FEED-5), but writes are sent in any order. If the new
//! `a` arrived first, it would replace the destination's only copy of the renamed object. Losing
//! the source before `b` arrives would then lose that object.
//!
//! A key is *reused* while a delete of it is in the feed. A replacing write of a reused key waits
//! for two groups of unsent writes:
//!
//! 1. All writes that precede the delete, can be sent, and have keys that are not reused
//!    (INV-FEED-7). The writes in this group never wait for other writes, and are known exactly.
//! 2. Other writes that seem to have the content of the replaced object (INV-FEED-8). This covers
//!    renames between reused keys, and objects that were renamed again. If two writes can wait for
//!    each other, as in a swap, only the write of the newer object waits, which avoids a deadlock.
//!    The write of the older object first sends a spare copy of the newer one (see `spare_copy`).
//!
//! # Why the second group is a guess
//!
//! A rename reaches Holdfast as two unrelated requests, and the write can be a plain PUT, so
//! nothing records where its content came from. Treating every unsent write as a match would send
//! reused keys one at a time, with spare copies of unrelated objects. So `find_copies` compares
//! sizes and ETags, and only for the writes nearest in time. Multipart uploads and encryption give
//! the same bytes another ETag, so for them the size alone decides if few writes have that size.
//!
//! - A false match loses nothing. The write waits for an unrelated one, and holds back later
//!   deletes and the recovery point meanwhile. Or it sends a needless spare copy, which is deleted
//!   later.
//! - A missed match lets the write through. The destination then lacks the renamed object until its
//!   new key arrives, and a failover in that time loses it. Matches are missed if the ETags differ
//!   and the size does not decide, or if the write is not among those compared. Empty objects, and
//!   objects for which the destination refuses a HEAD, never match.

use holdfast_engine::ChangeFeed;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    replication::{ChangeKind, LocalVersion, VersionChange},
};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::limits::CLOCK_SKEW_MICROS_MAX;
use http::{HeaderMap, Method};

use super::{
    error::{SendError, SendResult},
    headers::{SSE, text},
    reuse_scan::{ReuseScan, UnsentWrite, WriteRank, key_hash},
    spare_copy::SwapCopy,
    transfer::{ChangeTransfer, has_customer_key},
};

/// The most writes of the same size that are compared on each side of the replacing write's time.
/// If the key was deleted again after that write, the time of that delete is used instead.
const COMPARED_MAX: usize = 16;

/// Whether a quick search shows that the key of the change is not reused.
pub(super) async fn rules_out_reuse(transfer: &ChangeTransfer<'_>) -> bool {
    let ChangeTransfer { context, link, destination, change, .. } = *transfer;
    let Some(feed) = context.feed.upgrade() else { return false };
    link.reused_keys.rules_out(feed, &context.clock, &destination.id, change).await
}

/// As [`check`], for a standby, where only the version `null` replaces anything. It sends the HEAD
/// itself, unless a quick search shows that the key is not reused.
pub(super) async fn check_standby(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
) -> SendResult<()> {
    if !state.version.is_null() || state.is_delete_marker {
        return Ok(());
    }
    let ChangeTransfer { context, link, destination, change, .. } = transfer;
    let feed = context.feed.upgrade().ok_or(SendError::KeyReused)?;
    if rules_out_reuse(transfer).await {
        return Ok(());
    }
    let found = match transfer.head(transfer.version_call(Method::HEAD)).await {
        // The standby has an object that cannot be read, such as one with SSE-C.
        Err(error) if matches!(error.status(), Some(400 | 403)) => Some(HeaderMap::new()),
        // The standby has a delete marker.
        Err(error) if error.status() == Some(405) => None,
        Err(error) if error.status().is_some() => {
            let scan = link
                .reused_keys
                .scan_for(&feed, &*context.clock, &destination.id, change, state.order)
                .await?;
            // Only a reused key needs the HEAD. Any other write proceeds, and if it is refused too,
            // its response explains why.
            return scan.delete_after(key_hash(change), 0).map_or(Ok(()), |_| Err(error));
        }
        found => found?,
    };
    check(transfer, state, found.as_ref()).await
}

/// Fails if `state` may not yet replace the object that a HEAD has `found` at the destination.
pub(super) async fn check(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    found: Option<&HeaderMap>,
) -> SendResult<()> {
    let change = transfer.change;
    let replaced = found.filter(|it| text(it, "etag").trim_matches('"') != state.meta.etag);
    // A write is outdated if the source has since stored a newer object in its place. Such a write
    // is checked even if it replaces nothing, because the object that it wrote may have been
    // renamed. Finishing the write could then release later deletes before the new key has arrived.
    let is_outdated = change.kind == ChangeKind::Written && change.order < state.order;
    if transfer.keeps_deleted() || (replaced.is_none() && !is_outdated) {
        return Ok(());
    }
    let feed = transfer.context.feed.upgrade().ok_or(SendError::KeyReused)?;
    let clock = &*transfer.context.clock;
    let id = &transfer.destination.id;
    let scan = transfer.link.reused_keys.scan_for(&feed, clock, id, change, state.order).await?;
    let key = key_hash(change);
    let Some(first) = scan.delete_after(key, 0) else { return Ok(()) };
    let next = scan.delete_after(key, change.time_micros);
    if scan.oldest_write_micros.is_some_and(|oldest| oldest <= next.unwrap_or(first)) {
        // If the key was deleted again, the change is marked as *gone*: deleted before it was sent.
        // Without that mark, the change would hold back the deletion of a bucket, and the earlier
        // writes may be waiting for that deletion.
        let is_deleted = next.is_some() && change.gone_micros == 0;
        return Err(if is_deleted { SendError::Gone } else { SendError::KeyReused });
    }
    let Some(replaced) = replaced else { return Ok(()) };
    // The renamed object's new key may be missing from the feed until a repair job finds it, so a
    // write to a mirror waits for that job. A write to a standby does not, because the job's writes
    // can be waiting for this write.
    if transfer.destination.kind == DestinationKind::Mirror {
        let repaired = feed.repair_horizon(id).await?;
        if repaired == u64::MAX || scan.oldest_write_micros.is_some_and(|it| it <= repaired) {
            return Err(SendError::KeyReused);
        }
    }
    let deleted_micros = next.unwrap_or(change.time_micros);
    for (write, other) in find_copies(&scan, transfer, replaced, deleted_micros).await? {
        if Box::pin(is_in_recreated_bucket(transfer, &write, state)).await? {
            continue;
        }
        let never_waits = scan.delete_after(key_hash(&write), 0).is_none()
            || (transfer.destination.kind == DestinationKind::Site && !other.version.is_null());
        // Wait if that cannot deadlock. A change that is marked as gone can always wait, because no
        // write waits for it.
        if never_waits || other.order < state.order || change.gone_micros > 0 {
            return Err(SendError::KeyReused);
        }
        let spare = SwapCopy::new(transfer.destination, &write, &other);
        Box::pin(require_spare(transfer, &feed, &scan, spare)).await?;
    }
    Ok(())
}

/// Whether a standby may get the bucket of `write` only after `state`, so that waiting for `write`
/// could deadlock. That is the case if any bucket was deleted after `state` was written and before
/// the bucket of `write` was created. The new bucket may have the deleted one's name. The standby
/// can then create it only after the deletion, which waits for `state`.
async fn is_in_recreated_bucket(
    transfer: &ChangeTransfer<'_>,
    write: &VersionChange,
    state: &LocalVersion,
) -> SendResult<bool> {
    if transfer.destination.kind != DestinationKind::Site || write.bucket == transfer.change.bucket
    {
        return Ok(false);
    }
    let bucket = transfer.context.store.bucket(&write.bucket).await?;
    let between = state.order.micros()..=bucket.created_micros;
    Ok(!between.is_empty() && transfer.context.registry.site().has_deletion_in(between).await?)
}

/// Succeeds if the destination has `spare`. Otherwise it queues the spare copy's delete, and
/// returns [`SendError::NeedsSpare`] so that the caller sends the copy.
async fn require_spare(
    transfer: &ChangeTransfer<'_>,
    feed: &ChangeFeed,
    scan: &ReuseScan,
    spare: SwapCopy,
) -> SendResult<()> {
    let probe = transfer.of_spare(&spare);
    if probe.head(probe.key_call(Method::HEAD)).await?.is_some() {
        return Ok(());
    }
    let removal = spare.removal(transfer.now_micros());
    // A queued delete that is later than this change suffices, because it waits for this write.
    if scan.delete_after(key_hash(&removal), transfer.change.time_micros).is_none() {
        feed.enqueue(&transfer.destination.id, vec![removal]).await?;
    }
    tracing::debug!("keys have swapped their objects");
    Err(SendError::NeedsSpare(Box::new(spare)))
}

/// The unsent writes of other keys that may be copies of the `replaced` object, with their state.
async fn find_copies(
    scan: &ReuseScan,
    transfer: &ChangeTransfer<'_>,
    replaced: &HeaderMap,
    deleted_micros: u64,
) -> SendResult<Vec<(VersionChange, LocalVersion)>> {
    let mut copies = Vec::new();
    let Ok(size @ 1..) = text(replaced, "content-length").parse::<u64>() else { return Ok(copies) };
    let etag = text(replaced, "etag").trim_matches('"');
    let end = scan.last_rename(size, deleted_micros) + CLOCK_SKEW_MICROS_MAX;
    let middle = (size, deleted_micros, 0, 0);
    let exists = |(_, write): &(&WriteRank, &UnsentWrite)| !write.is_deleted;
    let mut nearest: Vec<_> = scan
        .writes
        .range((size, 0, 0, 0)..middle)
        .rev()
        .filter(exists)
        .take(COMPARED_MAX)
        .collect();
    nearest.extend(scan.writes.range(middle..(size, end, 0, 0)).filter(exists).take(COMPARED_MAX));
    let is_rare_size = nearest.len() < COMPARED_MAX;
    let own_hash = key_hash(transfer.change);
    nearest.retain(|((_, _, hash, _), _)| *hash != own_hash);
    for (_, write) in nearest {
        let VersionChange { bucket, key, .. } = write.to_change();
        let found = match transfer.context.store.version_state(&bucket, &key, None).await {
            Err(StoreError::NoSuchBucket { .. }) => continue,
            found => found?,
        };
        let (bucket_id, Some(other)) = found else { continue };
        let meta = &other.meta;
        let is_hidden = hides_copy(replaced) || hides_original(meta);
        let is_match = meta.etag == etag || (is_hidden && is_rare_size);
        // An object with SSE-C is never sent.
        if is_match && meta.size == size && !has_customer_key(meta) {
            let write = VersionChange { bucket, bucket_id, key, ..VersionChange::default() };
            copies.push((write, other));
        }
    }
    Ok(copies)
}

/// Whether the ETag that a HEAD has `found` may differ from that of the same bytes elsewhere,
/// because of a multipart upload or encryption.
pub(super) fn hides_copy(found: &HeaderMap) -> bool {
    text(found, SSE).starts_with("aws:kms") || text(found, "etag").contains('-')
}

/// As [`hides_copy`], for a version at the source.
pub(super) fn hides_original(meta: &ObjectMeta) -> bool {
    meta.etag.contains('-') || meta.envelope().is_some()
}
