//! Decides whether a delete may pass the earlier writes that an obstacle stops (INV-FEED-9).
//!
//! A delete waits for earlier writes only because one of them may be its object under a new name.
//! Such a write has the object's content, which is recognized as in `reused_keys`. One write is the
//! new name of only one object. So if `n` writes match, `n` of the matching deletes wait, and the
//! others make space even if all objects look alike.

use holdfast_engine_api::{StoreError, replication::ChangeKind};
use holdfast_services::destinations::DestinationKind;
use http::{HeaderMap, Method};

use super::{
    error::{SendError, SendResult},
    headers::text,
    holdfast,
    reuse_scan::{ReuseScan, WriteRank, key_hash},
    reused_keys::{COMPARED_MAX, hides_content},
    transfer::{ChangeTransfer, SourceState},
};

/// Fails unless the delete may be sent now.
pub(super) async fn prepare(transfer: &ChangeTransfer<'_>) -> SendResult<()> {
    let ChangeTransfer { context, link, destination, change, .. } = *transfer;
    if transfer.keeps_deleted() {
        return Ok(());
    }
    let is_removal = change.kind == ChangeKind::Removed;
    let hides_current =
        destination.kind == DestinationKind::Mirror || (change.is_delete_marker && !is_removal);
    let call = match hides_current {
        true => transfer.key_call(Method::HEAD),
        false => transfer.version_call(Method::HEAD),
    };
    let found = match transfer.head(call).await {
        // It is a delete marker.
        Err(error) if error.status() == Some(405) => None,
        // It cannot be read, so its content is unknown.
        Err(error) if error.status() == Some(400) => return Err(SendError::KeyReused),
        found => found?,
    };
    let Some(found) = found else { return Ok(()) };
    let feed = context.feed.upgrade().ok_or(SendError::KeyReused)?;
    let scans = &link.reused_keys;
    let scan =
        scans.scan_for(&feed, &*context.clock, &destination.id, change, change.order).await?;
    // A scan that has found no delete has not read the writes.
    if change.is_delete() && scan.delete_after(key_hash(change), 0).is_none() {
        return Err(SendError::KeyReused);
    }
    let copies = find_copies(transfer, &scan, &found).await?;
    let removed = (!hides_current).then_some(change.version);
    if link.kept_deletes.keeps((change.time_micros, key_hash(change), removed), &copies) {
        return Err(SendError::KeyReused);
    }
    // A standby deletes a whole bucket only after all earlier writes, which may need its space.
    if destination.kind == DestinationKind::Site
        && is_removal
        && matches!(transfer.read_state().await?, SourceState::BucketGone)
    {
        holdfast::remove_from_deleted_bucket(transfer).await?;
    }
    Ok(())
}

/// The unsent writes that may have the content of the object that a HEAD has `found`.
async fn find_copies(
    transfer: &ChangeTransfer<'_>,
    scan: &ReuseScan,
    found: &HeaderMap,
) -> SendResult<Vec<WriteRank>> {
    let size = text(found, "content-length").parse::<u64>().ok();
    let size = size.filter(|_| scan.has_all_writes()).ok_or(SendError::KeyReused)?;
    let middle = (size, transfer.change.time_micros, 0);
    let mut nearest: Vec<_> =
        scan.writes.range((size, 0, 0)..middle).rev().take(COMPARED_MAX).collect();
    nearest.extend(scan.writes.range(middle..(size, u64::MAX, 0)).take(COMPARED_MAX));
    let etag = text(found, "etag").trim_matches('"');
    let mut copies = Vec::new();
    for (rank, write) in nearest {
        let write = write.to_change();
        if transfer.destination.is_unblocked(&write) {
            continue;
        }
        let store = &transfer.context.store;
        let state = match store.version_state(&write.bucket, &write.key, Some(write.version)).await
        {
            Err(StoreError::NoSuchBucket { .. }) => None,
            read => read?.1,
        };
        // The content of a version that is gone may have moved on to a write after the scan.
        let meta = state.map(|it| it.meta).filter(|meta| meta.size == size);
        if meta.is_none_or(|meta| meta.etag == etag || hides_content(found, &meta)) {
            copies.push(*rank);
        }
    }
    Ok(copies)
}
