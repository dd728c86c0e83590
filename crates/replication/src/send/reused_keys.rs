//! A new object under a deleted key must not replace the only copy of a renamed one (INV-FEED-7).
//!
//! A key is *reused* while a delete of it is in the feed. Its changes wait for the earlier writes
//! of keys that are not reused, which never wait. Among reused keys, an object waits only for an
//! older one that may have the content that it replaces. So there is no cycle.

use holdfast_engine::{
    StoreError,
    replication::{ChangeKind, LocalVersion},
};
use holdfast_types::limits::CLOCK_SKEW_MICROS_MAX;
use http::{HeaderMap, Method};

use super::{
    error::{SendError, SendResult},
    headers::text,
    reuse_scan::{ReuseScan, key_hash},
    transfer::ChangeTransfer,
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
    let found = match transfer.head(transfer.version_call(Method::HEAD)).await {
        // It may have an object. If the write is refused too, its response says why.
        Err(error) if error.status().is_some() => Some(HeaderMap::new()),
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
        return Err(SendError::KeyReused);
    }
    let Some(replaced) = replaced else { return Ok(()) };
    let deleted_micros = next.unwrap_or(change.time_micros);
    let is_needed = has_copy(&scan, transfer, state, replaced, deleted_micros).await?;
    if is_needed { Err(SendError::KeyReused) } else { Ok(()) }
}

/// Whether an unsent write that goes before `state` may be a copy of the `replaced` object.
async fn has_copy(
    scan: &ReuseScan,
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    replaced: &HeaderMap,
    deleted_micros: u64,
) -> SendResult<bool> {
    let Ok(size) = text(replaced, "content-length").parse::<u64>() else { return Ok(false) };
    let etag = text(replaced, "etag").trim_matches('"');
    // The copy may have been renamed again.
    let gaps = scan.gaps.get(&size).into_iter().flatten();
    let end = gaps.filter(|gap| gap.0 <= deleted_micros).map(|gap| gap.1).max();
    let end = end.unwrap_or(0).max(deleted_micros) + CLOCK_SKEW_MICROS_MAX;
    let middle = (size, deleted_micros, 0);
    let mut nearest: Vec<_> =
        scan.writes.range((size, 0, 0)..middle).rev().take(COMPARED_MAX).collect();
    nearest.extend(scan.writes.range(middle..(size, end, 0)).take(COMPARED_MAX));
    let is_rare_size = nearest.len() < COMPARED_MAX;
    for ((_, _, hash), (bucket, key)) in nearest {
        let other = match transfer.context.store.version_state(bucket, key, None).await {
            Err(StoreError::NoSuchBucket { .. }) => None,
            found => found?.1,
        };
        let Some(LocalVersion { order, meta, .. }) = other else { continue };
        let goes_first = order < state.order || scan.delete_after(*hash, 0).is_none();
        // Parts and encryption give the same bytes another ETag.
        let is_opaque = etag.contains('-') || meta.etag.contains('-') || meta.envelope().is_some();
        if goes_first && (meta.etag == etag || (is_opaque && is_rare_size)) {
            return Ok(true);
        }
    }
    Ok(false)
}
