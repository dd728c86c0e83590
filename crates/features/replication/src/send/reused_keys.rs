//! A new object under a deleted key must not replace the only copy of a renamed one (INV-FEED-7).
//!
//! A key is *reused* while a delete of it is in the feed. Its changes wait for the earlier writes
//! of keys that are not reused, which never wait. Among reused keys, an object waits only for an
//! older one that may have the content that it replaces. So there is no cycle. A newer one that
//! may have it gets a spare copy first.

use holdfast_engine::ChangeFeed;
use holdfast_engine_api::{
    StoreError,
    replication::{ChangeKind, LocalVersion, VersionChange},
};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::limits::CLOCK_SKEW_MICROS_MAX;
use http::{HeaderMap, Method};

use super::{
    error::{SendError, SendResult},
    headers::text,
    reuse_scan::{ReuseScan, key_hash},
    spare_copy::SwapCopy,
    transfer::{ChangeTransfer, has_customer_key},
};

/// Objects of the same size whose ETags one change compares.
const COMPARED_MAX: usize = 16;

/// As [`check`], for a standby. Only the version `null` replaces anything there.
pub(super) async fn check_standby(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
) -> SendResult<()> {
    if !state.version.is_null() || state.is_delete_marker {
        return Ok(());
    }
    let ChangeTransfer { context, link, destination, change, .. } = transfer;
    let feed = context.feed.upgrade().ok_or(SendError::KeyReused)?;
    if link.reused_keys.rules_out(&feed, &*context.clock, &destination.id, change, state).await {
        return Ok(());
    }
    let found = match transfer.head(transfer.version_call(Method::HEAD)).await {
        // It has an object that cannot be read, such as one with SSE-C.
        Err(error) if matches!(error.status(), Some(400 | 403)) => Some(HeaderMap::new()),
        // It has a delete marker.
        Err(error) if error.status() == Some(405) => None,
        Err(error) if error.status().is_some() => {
            let scan = link
                .reused_keys
                .scan_for(&feed, &*context.clock, &destination.id, change, state)
                .await?;
            // If the write of a key that is not reused is refused too, its response says why.
            return scan.delete_after(key_hash(change), 0).map_or(Ok(()), |_| Err(error));
        }
        found => found?,
    };
    check(transfer, state, found.as_ref()).await
}

/// Fails while `state` may not take the place of what a HEAD has `found` at the destination.
pub(super) async fn check(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    found: Option<&HeaderMap>,
) -> SendResult<()> {
    let change = transfer.change;
    let replaced = found.filter(|it| text(it, "etag").trim_matches('"') != state.meta.etag);
    // Other deletes wait for this write, whose own content may have moved on.
    let is_outdated = change.kind == ChangeKind::Written && change.order < state.order;
    if transfer.keeps_deleted() || (replaced.is_none() && !is_outdated) {
        return Ok(());
    }
    let feed = transfer.context.feed.upgrade().ok_or(SendError::KeyReused)?;
    let clock = &*transfer.context.clock;
    let id = &transfer.destination.id;
    let scan = transfer.link.reused_keys.scan_for(&feed, clock, id, change, state).await?;
    let key = key_hash(change);
    let Some(first) = scan.delete_after(key, 0) else { return Ok(()) };
    let next = scan.delete_after(key, change.time_micros);
    if scan.oldest_write_micros.is_some_and(|oldest| oldest <= next.unwrap_or(first)) {
        // As a write, it would hold back the deletion of a bucket that those writes may wait for.
        let is_deleted = next.is_some() && change.gone_micros == 0;
        return Err(if is_deleted { SendError::Gone } else { SendError::KeyReused });
    }
    let Some(replaced) = replaced else { return Ok(()) };
    // A repair may find the new name. At a standby, its writes can wait for this one.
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
        // Nothing waits for a change that is marked as gone, and it does not hold back deletes.
        if never_waits || other.order < state.order || change.gone_micros > 0 {
            return Err(SendError::KeyReused);
        }
        let spare = SwapCopy::new(transfer.destination, &write, &other);
        Box::pin(require_spare(transfer, &feed, &scan, spare)).await?;
    }
    Ok(())
}

/// Whether a standby may get the bucket of `write` only after `state`, because a bucket was
/// deleted after `state` and before that one was created.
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

/// Fails unless the destination has `spare`, after queueing its removal.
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
    // A delete after this change cannot be sent before it.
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
    let Ok(size) = text(replaced, "content-length").parse::<u64>() else { return Ok(copies) };
    let etag = text(replaced, "etag").trim_matches('"');
    let end = scan.last_rename(size, deleted_micros) + CLOCK_SKEW_MICROS_MAX;
    let middle = (size, deleted_micros, 0);
    let mut nearest: Vec<_> =
        scan.writes.range((size, 0, 0)..middle).rev().take(COMPARED_MAX).collect();
    nearest.extend(scan.writes.range(middle..(size, end, 0)).take(COMPARED_MAX));
    let is_rare_size = nearest.len() < COMPARED_MAX;
    let own_hash = key_hash(transfer.change);
    nearest.retain(|((_, _, hash), _)| *hash != own_hash);
    for (_, (bucket, key)) in nearest {
        let found = match transfer.context.store.version_state(bucket, key, None).await {
            Err(StoreError::NoSuchBucket { .. }) => continue,
            found => found?,
        };
        let (bucket_id, Some(other)) = found else { continue };
        let meta = &other.meta;
        // Parts and encryption give the same bytes another ETag.
        let is_opaque = etag.contains('-') || meta.etag.contains('-') || meta.envelope().is_some();
        let is_match = meta.etag == etag || (is_opaque && is_rare_size);
        // An object with SSE-C is never sent.
        if is_match && meta.size == size && !has_customer_key(meta) {
            let write = VersionChange {
                bucket: bucket.clone(),
                bucket_id,
                key: key.clone(),
                ..VersionChange::default()
            };
            copies.push((write, other));
        }
    }
    Ok(copies)
}
