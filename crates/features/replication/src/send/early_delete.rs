//! Decides whether a delete may be sent before earlier writes that are stuck (INV-FEED-9). A write
//! is stuck if it has an *obstacle*: it cannot be sent, or the destination is full.
//!
//! A delete waits for earlier writes only because one of them may be its object under a new name.
//! The object is compared with every unsent write of its size. If `n` writes match, the delete
//! waits unless `n` other objects with the same bytes stay at the destination (see `kept_deletes`).

use holdfast_engine_api::{StoreError, replication::ChangeKind};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::limits::CLOCK_SKEW_MICROS_MAX;
use http::Method;

use super::{
    error::{SendError, SendResult},
    headers::text,
    holdfast,
    reuse_scan::{ReuseScan, UnsentWrite, key_hash},
    reused_keys::{hides_copy, hides_original},
    transfer::{ChangeTransfer, SourceState},
};

/// Fails unless the delete may be sent now. Returns whether the destination has an object to free.
pub(super) async fn prepare(transfer: &ChangeTransfer<'_>) -> SendResult<bool> {
    let ChangeTransfer { context, link, destination, change, .. } = *transfer;
    if transfer.keeps_deleted() {
        return Ok(false);
    }
    let is_removal = change.kind == ChangeKind::Removed;
    let hides_current =
        destination.kind == DestinationKind::Mirror || (change.is_delete_marker && !is_removal);
    let call = match hides_current {
        true => transfer.key_call(Method::HEAD),
        false => transfer.version_call(Method::HEAD),
    };
    // The scan of the feed comes before the HEAD. A delete that has left the feed, and so is not in
    // the scan, has then taken effect before the HEAD.
    let feed = context.feed.upgrade().ok_or(SendError::KeyReused)?;
    let scans = &link.reused_keys;
    let scan =
        scans.scan_for(&feed, &*context.clock, &destination.id, change, change.order).await?;
    let found = match transfer.head(call).await {
        // The destination has a delete marker.
        Err(error) if error.status() == Some(405) => None,
        // The destination's object cannot be read, so its content is unknown.
        Err(error) if error.status() == Some(400) => return Err(SendError::KeyReused),
        found => found?,
    };
    let Some(found) = found else { return Ok(false) };
    // A scan reads the writes only if it finds a delete. If it has not seen this key's delete, its
    // list of writes cannot be relied on.
    if change.is_delete() && scan.delete_after(key_hash(change), 0).is_none() {
        return Err(SendError::KeyReused);
    }
    let size = text(&found, "content-length").parse::<u64>().ok();
    let size = size.filter(|size| scan.has_all_writes_of(*size)).ok_or(SendError::KeyReused)?;
    let etag = text(&found, "etag").trim_matches('"');
    let mut copies = 0;
    for (_, write) in scan.writes.range((size, 0, 0, 0)..(size.saturating_add(1), 0, 0, 0)) {
        let known = write.etag.get_or_try_init(|| read_etag(transfer, &scan, write, size)).await?;
        copies += usize::from(hides_copy(&found) || known.as_ref().is_none_or(|it| it == etag));
    }
    let rank = (change.deleted_micros().unwrap_or(u64::MAX), key_hash(change));
    let is_next = |(micros, key)| scan.delete_after(key, 0) == Some(micros);
    if link.kept_deletes.keeps((size, etag.to_owned()), rank, copies, is_next) {
        return Err(SendError::KeyReused);
    }
    Ok(true)
}

/// Removes the version at a standby if the source's bucket is gone, in which case the normal
/// delivery skips the delete. The standby deletes the whole bucket only after all earlier writes
/// have arrived, and those writes may need the version's space. This runs after the delivery,
/// because the bucket can be deleted at any moment until then.
pub(super) async fn finish(transfer: &ChangeTransfer<'_>) -> SendResult<()> {
    if transfer.destination.kind == DestinationKind::Site
        && transfer.change.kind == ChangeKind::Removed
        && matches!(transfer.read_state().await?, SourceState::BucketGone)
    {
        holdfast::remove_from_deleted_bucket(transfer).await?;
    }
    Ok(())
}

/// The ETag of an unsent write; `None` if it may have any content of this size.
async fn read_etag(
    transfer: &ChangeTransfer<'_>,
    scan: &ReuseScan,
    write: &UnsentWrite,
    size: u64,
) -> SendResult<Option<String>> {
    let write = write.to_change();
    let store = &transfer.context.store;
    let state = match store.version_state(&write.bucket, &write.key, Some(write.version)).await {
        Err(StoreError::NoSuchBucket { .. }) => None,
        read => read?.1,
    };
    // If the version was deleted or replaced, its content may have moved to a write that the scan
    // has not seen.
    let state = state.filter(|it| {
        it.order <= write.order || it.order.micros() + CLOCK_SKEW_MICROS_MAX < scan.began_micros
    });
    let meta = state.map(|it| it.meta).filter(|meta| meta.size == size && !hides_original(meta));
    Ok(meta.map(|meta| meta.etag))
}
