//! Makes a key on any S3 server equal to its current state at the source.
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference. A write is *gone* if its version was deleted before it was sent.
//!
//! A HEAD comes first, so that a retry adds no version or delete marker to a versioned mirror. A
//! *mirror without deletes* is configured to keep deleted objects. It ignores delete markers: it
//! gets the key's newest object, and never returns to an older object.

use futures::FutureExt as _;
use holdfast_engine_api::{
    StoreError,
    api::{ListObjects, ListVersions},
    attributes::ObjectAttributes,
    replication::{ChangeKind, LocalVersion},
};
use holdfast_types::{
    HybridTime,
    limits::{CLOCK_SKEW_MICROS_MAX, PAGE_KEYS_MAX},
};
use http::{HeaderMap, Method};

use super::{
    body,
    error::{SendError, SendResult},
    headers, mirror_encryption, reused_keys,
    transfer::{Arrival, ChangeTransfer, SourceState},
    upload,
};
use crate::{
    client::first_key_call,
    mirror_state::{
        CopyOrigin, MirrorSource, SOURCE_HEADER, is_bare_directory, is_copy_of, is_later_copy,
        recorded_order, source_value,
    },
};

/// The number of versions on the first page of the search for the object behind a delete marker.
const FIRST_PAGE_VERSIONS: usize = 4;

pub(super) async fn send(transfer: &ChangeTransfer<'_>) -> SendResult<Arrival> {
    let found = transfer.head(transfer.key_call(Method::HEAD)).await;
    let mut state = transfer.read_for_sending().await?;
    if transfer.change.kind != ChangeKind::Removed {
        state = Box::pin(behind_markers(transfer, state)).await?;
    }
    let is_bucket_gone = matches!(state, SourceState::BucketGone);
    let sent = current_object(state);
    if sent.is_none() && transfer.keeps_deleted() {
        return Ok(Arrival::Current);
    }
    // The HEAD's error is returned only after the source was read, so that the write of a deleted
    // object is reported as gone and holds back no deletes.
    let found = found?;
    let source = Box::pin(source_of(transfer)).await?;
    if let Some(origin) = found.as_ref().map(|found| source.origin(found, &transfer.change.key))
        && !Box::pin(may_replace(transfer, origin, sent.as_ref())).await?
    {
        return Ok(Arrival::Current);
    }
    let has_written = match &sent {
        Some(state) => Box::pin(copy(transfer, &source, state, found)).await?,
        None => Box::pin(delete(transfer, found, is_bucket_gone)).await?,
    };
    if !has_written {
        return Ok(Arrival::Current);
    }
    let state = transfer.read_state().await?;
    Ok(match (sent, current_object(Box::pin(behind_markers(transfer, state)).await?)) {
        (None, Some(now)) => transfer.overtaken(ChangeKind::Written, &now),
        (Some(sent), None) => transfer.overtaken(ChangeKind::Removed, &sent),
        (Some(sent), Some(now)) if now.order < sent.order => {
            transfer.overtaken(ChangeKind::Removed, &sent)
        }
        (Some(sent), Some(now)) if now.order > sent.order => {
            transfer.overtaken(ChangeKind::Written, &now)
        }
        (Some(sent), Some(now)) if now.meta.tags != sent.meta.tags => {
            transfer.overtaken(ChangeKind::Revised, &now)
        }
        _ => Arrival::Current,
    })
}

pub(super) async fn send_spare(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
) -> SendResult<()> {
    let source = Box::pin(source_of(transfer)).await?;
    Box::pin(copy(transfer, &source, state, None)).await.map(drop)
}

async fn source_of(transfer: &ChangeTransfer<'_>) -> SendResult<MirrorSource> {
    let settings = match transfer.context.store.known_settings(&transfer.change.bucket).await {
        Err(StoreError::NoSuchBucket { .. }) => None,
        settings => Some(settings?),
    };
    Ok(MirrorSource::new(&transfer.context.cluster, transfer.destination, settings.as_deref()))
}

/// Whether the mirror's object may be overwritten with `state` or, if that is `None`, deleted.
async fn may_replace(
    transfer: &ChangeTransfer<'_>,
    origin: CopyOrigin,
    state: Option<&LocalVersion>,
) -> SendResult<bool> {
    let change = transfer.change;
    if origin == CopyOrigin::OtherSource {
        let why = "the mirror has another bucket's or cluster's object under this key; give each \
                   mirror its own prefix, or repeat `adminctl replicate mirror` with --take-over \
                   if this bucket replaces that one";
        return if state.is_some() { Err(SendError::invalid(why)) } else { Ok(false) };
    }
    let is_deleted = |order: &HybridTime| state.is_none_or(|state| state.order < *order);
    let order = origin.plausible_order(transfer.now_micros());
    let Some(order) = order.filter(is_deleted) else { return Ok(true) };
    // The source no longer has the mirror's object. Leave that object alone if it is later than
    // this change. Either the source has lost the object, or its delete has a change of its own.
    if transfer.keeps_deleted()
        || is_later_copy(order, change)
        || may_be_lost(transfer, order).await?
    {
        return Ok(false);
    }
    // The delete must wait for its earlier writes (INV-FEED-5).
    if change.deleted_micros().is_some() { Ok(true) } else { Err(SendError::Gone) }
}

/// Whether the object of a write may be missing at the source because it was lost, and not because
/// it was deleted (INV-REPAIR-2).
async fn may_be_lost(transfer: &ChangeTransfer<'_>, copy: HybridTime) -> SendResult<bool> {
    let change = transfer.change;
    let store = &transfer.context.store;
    if change.kind == ChangeKind::Removed || change.is_delete_marker || store.losses() == 0 {
        return Ok(false);
    }
    match store.version_state(&change.bucket, &change.key, None).await {
        Err(StoreError::NoSuchBucket { .. }) => Ok(true),
        latest => Ok(latest?.1.is_none_or(|latest| latest.order < copy)),
    }
}

/// For a mirror without deletes, replaces a delete marker with the key's newest object.
async fn behind_markers(
    transfer: &ChangeTransfer<'_>,
    state: SourceState,
) -> SendResult<SourceState> {
    if !(transfer.keeps_deleted()
        && matches!(&state, SourceState::Present(it) if it.is_delete_marker))
    {
        return Ok(state);
    }
    let key = &transfer.change.key;
    let list = ListObjects {
        bucket: transfer.change.bucket.clone(),
        prefix: key.clone(),
        limit: FIRST_PAGE_VERSIONS,
        ..ListObjects::default()
    };
    let mut next = Some(ListVersions { list, after_version: None });
    while let Some(request) = next {
        let page = transfer.context.store.list_versions(request.clone()).await?;
        for listed in &page.versions {
            if listed.object.key == *key && !listed.is_delete_marker {
                let found = transfer.read_version(Some(listed.object.version)).await?;
                if let Some(object) = current_object(found) {
                    return Ok(SourceState::Present(object));
                }
            }
        }
        next = page.next.filter(|(after, _)| after == key).map(|(after, after_version)| {
            let list = ListObjects { after, limit: PAGE_KEYS_MAX, ..request.list };
            ListVersions { list, after_version }
        });
    }
    Ok(state)
}

fn current_object(state: SourceState) -> Option<LocalVersion> {
    match state {
        SourceState::Present(state) if !state.is_delete_marker => Some(state),
        _ => None,
    }
}

/// Returns whether it wrote anything.
async fn copy(
    transfer: &ChangeTransfer<'_>,
    source: &MirrorSource,
    state: &LocalVersion,
    found: Option<HeaderMap>,
) -> SendResult<bool> {
    let change = transfer.change;
    let meta = &state.meta;
    let found = found.unwrap_or_default();
    let copied = source.origin(&found, &change.key).order();
    // The mirror already has this write or a later one, and the source's current object has its own
    // change. This lets the backlog of a key shrink while the key is overwritten all the time.
    let is_later = |order| (change.order..state.order).contains(&order);
    if change.kind == ChangeKind::Written && copied.is_some_and(is_later) {
        return Ok(false);
    }
    let other = (!found.is_empty() && copied != Some(state.order)).then_some(&found);
    reused_keys::check(transfer, state, other).boxed().await?;
    transfer.note_sending(meta)?;
    let attributes = ObjectAttributes::from(meta.clone());
    // A repair sends the body again because it may be corrupt, unless the copy was written after
    // the repair was queued. Otherwise each retry of the tags would send the body too.
    let is_suspect = change.kind == ChangeKind::Repair
        && !headers::is_later(&found, change.time_micros + CLOCK_SKEW_MICROS_MAX);
    let needs_body = is_suspect
        || copied != Some(state.order)
        || !is_copy_of(&found, meta.size, &meta.etag, &attributes);
    if needs_body {
        let suffix = source.suffix(transfer.key, state, body::stored_md5(meta).map(hex::encode));
        let value = source_value(state, &attributes) + &suffix;
        let encryption = Box::pin(mirror_encryption::headers(transfer, meta)).await?;
        match Box::pin(put(transfer, state, value, &encryption)).await {
            Err(error) if !encryption.is_empty() && error.status() == Some(501) => {
                return Err(mirror_encryption::cannot_encrypt());
            }
            outcome => outcome?,
        }
    }
    // Tags have a request of their own, because some servers refuse a PUT that has any.
    let call = |method| transfer.key_call(method).query("tagging", "");
    let tagged = if !meta.tags.is_empty() {
        transfer.request_with(call(Method::PUT), headers::tagging(&meta.tags)).await
    } else if !needs_body && meta.times.tags != 0 {
        transfer.request(call(Method::DELETE)).await
    } else {
        return Ok(needs_body);
    };
    match tagged {
        Err(error) if error.status() == Some(501) || error.has_code("NotImplemented") => {
            Ok(needs_body)
        }
        Err(error) if error.status().is_some() => {
            match transfer.head(transfer.key_call(Method::HEAD)).await? {
                Some(copy) if is_bare_directory(&copy, &change.key, meta.size) => Ok(needs_body),
                _ => Err(error),
            }
        }
        outcome => outcome.map(|_| true),
    }
}

async fn put(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    source: String,
    encryption: &[(String, String)],
) -> SendResult<()> {
    let mut described = headers::content(&state.meta);
    described.extend_from_slice(encryption);
    // The source may be a mirror itself.
    described.retain(|(name, _)| name != SOURCE_HEADER);
    let folded = |value: &str| value.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
    if described.iter().any(|(_, value)| folded(value) != *value) && refuses_spaces(transfer).await
    {
        for (_, value) in &mut described {
            *value = folded(value);
        }
    }
    let call = |method| transfer.key_call(method).headers(described).header(SOURCE_HEADER, source);
    if !body::goes_in_parts(transfer, &state.meta)? {
        let read = transfer.read(state, 0..state.meta.size).await?;
        return body::put_small(transfer, call(Method::PUT), read).await;
    }
    let started = Box::pin(upload::start(transfer, state, call(Method::POST))).await?;
    let filled = Box::pin(upload::fill(transfer, state, started)).await?;
    filled.complete(transfer, transfer.key_call(Method::POST)).await
}

/// Whether the server miscalculates the signature of a header with repeated spaces, as Garage does.
async fn refuses_spaces(transfer: &ChangeTransfer<'_>) -> bool {
    let call = first_key_call(transfer.destination, &String::from_utf8_lossy(&transfer.change.key));
    let call = call.header("accept", "text/xml,  */*");
    transfer.request(call).await.is_err_and(|error| error.status() == Some(403))
}

/// Returns whether it deleted anything.
async fn delete(
    transfer: &ChangeTransfer<'_>,
    found: Option<HeaderMap>,
    is_bucket_gone: bool,
) -> SendResult<bool> {
    let change = transfer.change;
    let was_deleted = change.kind == ChangeKind::Removed || change.is_delete_marker;
    // The forced deletion of a bucket deletes nothing at the mirror.
    if is_bucket_gone && !was_deleted {
        return Ok(false);
    }
    let Some(found) = found else { return transfer.check_bucket().await.map(|()| false) };
    let is_of_new_bucket = is_bucket_gone
        && recorded_order(&found).is_some_and(|order| order.micros() > change.time_micros);
    if !is_of_new_bucket {
        transfer.request(transfer.key_call(Method::DELETE)).await?;
    }
    Ok(!is_of_new_bucket)
}
