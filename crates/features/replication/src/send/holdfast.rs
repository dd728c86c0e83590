//! Sends a change to another Holdfast cluster: a bucket's destination or a standby site.
//!
//! The receiver orders duplicates and late requests itself, so a small change usually takes one
//! request.

use futures::{FutureExt as _, future::BoxFuture};
use holdfast_engine_api::{
    ObjectMeta,
    api::ObjectRead,
    replication::{ChangeKind, ChangeQueue, LocalVersion},
};
use holdfast_remote::s3::S3Call;
use holdfast_s3_gateway::{hub_bucket::HUB, identity::site, replica_headers};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::{HybridTime, replica};
use http::Method;

use super::{
    body,
    error::{SendError, SendResult, was_stored},
    headers, own_null, private_markers,
    reused_keys::{self, rules_out_reuse},
    transfer::{ChangeTransfer, SourceState, is_same_write},
    upload,
};

pub(super) async fn send(transfer: &ChangeTransfer<'_>) -> SendResult<()> {
    if !own_null::may_send(transfer).await? {
        return Ok(());
    }
    let change = transfer.change;
    let is_site = transfer.destination.kind == DestinationKind::Site;
    let is_removal = change.kind == ChangeKind::Removed;
    let read_micros = transfer.now_micros();
    if is_removal && !is_site {
        return remove(transfer, read_micros).await;
    }
    if let Some(read) = read_new_version(transfer).boxed().await {
        return Box::pin(put(transfer, read, change.order, read_micros)).await;
    }
    match transfer.read_for_sending().await? {
        SourceState::Present(state) if is_removal && state.order < change.order => {
            remove(transfer, read_micros).await
        }
        SourceState::Present(state) => Box::pin(send_state(transfer, &state, read_micros)).await,
        // An absent `null` version is deleted even if the change is a write. The standby would
        // otherwise keep an older `null`, although its recovery point has passed the write.
        SourceState::Absent if is_site && (is_removal || change.version.is_null()) => {
            remove(transfer, read_micros).await?;
            if change.kind != ChangeKind::Repair {
                return Ok(());
            }
            // A delete that a repair job queued may have overwritten a new write from a node whose
            // clock is behind, so check that the version is still absent at the source.
            match transfer.read_state().await? {
                SourceState::Present(_) => Err(SendError::Outdated),
                _ => Ok(()),
            }
        }
        SourceState::Absent | SourceState::BucketGone => Ok(()),
    }
}

/// The fast path for a small, new version that a client wrote. It does not wait for the version's
/// state before it reads the body. Returns `None` on any failure, and the general path then takes
/// over.
async fn read_new_version(transfer: &ChangeTransfer<'_>) -> Option<ObjectRead> {
    let change = transfer.change;
    if change.kind != ChangeKind::Written
        || change.is_delete_marker
        || (change.version.is_null() && transfer.destination.kind != DestinationKind::Site)
        || change.size > transfer.admitted_bytes
    {
        return None;
    }
    let reading = transfer.context.store.get_object(transfer.source_request(change.version));
    let read = if change.version.is_null() {
        // Later writes and later buckets use the ID `null` too, so check that the read found this
        // write. A `null` version also replaces an object, so the key must have no unsent delete
        // (see `reused_keys`).
        let (read, state, is_unused) =
            tokio::join!(reading, transfer.read_state(), rules_out_reuse(transfer));
        let Ok(SourceState::Present(state)) = state else { return None };
        let is_same = |read: &ObjectRead| is_same_write(&read.info.meta, &state.meta);
        read.ok().filter(|read| is_unused && state.order == change.order && is_same(read))?
    } else {
        reading.await.ok()?
    };
    let meta = &read.info.meta;
    (meta.origin.is_none() && !body::goes_in_parts(transfer, meta).ok()?).then_some(read)
}

pub(super) async fn send_state(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    read_micros: u64,
) -> SendResult<()> {
    let describe = |method| replica_call(transfer, method, &state.meta, state.order, read_micros);
    if transfer.destination.kind == DestinationKind::Site && !transfer.is_spare() {
        reused_keys::check_standby(transfer, state).boxed().await?;
    }
    transfer.note_sending(&state.meta)?;
    if state.is_delete_marker {
        let call = describe(Method::DELETE).await?.header(replica::DELETE_MARKER, "true");
        return was_stored(transfer.request(call).await).map(drop);
    }
    if transfer.queue == ChangeQueue::Large || transfer.change.kind == ChangeKind::Revised {
        let call = describe(Method::PUT).await?.headers(headers::content(&state.meta));
        match transfer.request(call.header("x-amz-copy-source", transfer.copy_source())).await {
            Err(error) if error.has_code("NoSuchVersion") || error.has_code("NoSuchKey") => {}
            outcome => return was_stored(outcome).map(drop),
        }
    }
    if body::goes_in_parts(transfer, &state.meta)? {
        let create = with_content(describe(Method::POST).await?, &state.meta);
        return Box::pin(put_in_parts(transfer, state, create)).await;
    }
    let read = transfer.read(state, 0..state.meta.size).await?;
    Box::pin(put(transfer, read, state.order, read_micros)).await
}

async fn put(
    transfer: &ChangeTransfer<'_>,
    read: ObjectRead,
    order: HybridTime,
    read_micros: u64,
) -> SendResult<()> {
    let meta = &read.info.meta;
    transfer.note_sending(meta)?;
    let call = replica_call(transfer, Method::PUT, meta, order, read_micros).await?;
    let call = with_content(call, meta).headers(headers::checksum(meta.checksum.as_ref()));
    was_stored(body::put_small(transfer, call, read).await).map(drop)
}

async fn put_in_parts(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
    create: S3Call,
) -> SendResult<()> {
    let started = Box::pin(upload::start(transfer, state, create)).await?;
    let filled = Box::pin(upload::fill(transfer, state, started)).await?;
    let read_micros = transfer.now_micros();
    let meta = transfer.reread(state).await?;
    transfer.note_sending(&meta)?;
    let mut call = replica_call(transfer, Method::POST, &meta, state.order, read_micros).await?;
    if meta.parts.is_empty() {
        let checksum = meta.checksum.map(|sum| format!("{}:{}", sum.algorithm, sum.value));
        call = call.header(replica::SINGLE_PART, checksum.as_deref().unwrap_or("none"));
    }
    was_stored(filled.complete(transfer, call).await).map(drop)
}

async fn remove(transfer: &ChangeTransfer<'_>, read_micros: u64) -> SendResult<()> {
    let call =
        write_call(transfer, Method::DELETE, describe_removal(transfer, read_micros)).await?;
    was_stored(transfer.request(call).await).map(drop)
}

/// Removes a version at a standby. The primary has deleted its bucket, so the request names no
/// settings for the standby to wait for.
pub(super) async fn remove_from_deleted_bucket(transfer: &ChangeTransfer<'_>) -> SendResult<()> {
    let described = headers::owned(describe_removal(transfer, transfer.now_micros()));
    let call = transfer.version_call(Method::DELETE).headers(described);
    was_stored(transfer.request(call).await).map(drop)
}

fn describe_removal(
    transfer: &ChangeTransfer<'_>,
    read_micros: u64,
) -> Vec<(&'static str, String)> {
    let change = transfer.change;
    let (lock, times) = change.removed.as_ref().map(|it| (it.lock, it.times)).unwrap_or_default();
    replica_headers::of_deletion(change.order, lock, times, read_micros)
}

fn with_content(call: S3Call, meta: &ObjectMeta) -> S3Call {
    call.headers(headers::content(meta)).headers(headers::encryption(meta))
}

async fn replica_call(
    transfer: &ChangeTransfer<'_>,
    method: Method,
    meta: &ObjectMeta,
    order: HybridTime,
    read_micros: u64,
) -> SendResult<S3Call> {
    write_call(transfer, method, replica_headers::of_version(meta, order, read_micros)).await
}

/// Builds a write request. Call it after reading the version, so that a standby waits for bucket
/// settings that are at least as new as the version.
async fn write_call(
    transfer: &ChangeTransfer<'_>,
    method: Method,
    mut described: Vec<(&'static str, String)>,
) -> SendResult<S3Call> {
    if transfer.destination.kind == DestinationKind::Site {
        let settings = transfer.context.store.known_settings(&transfer.change.bucket).await?;
        if settings.get(HUB).is_some() {
            keep_private(transfer, method == Method::DELETE).await?;
        }
        described.push(site::revision_header(&settings));
    } else {
        described.push(replica_headers::of_source(transfer.change.bucket_id));
    }
    Ok(transfer.version_call(method).headers(headers::owned(described)))
}

/// See `private_markers`. The future is boxed, because sending a marker calls this again.
fn keep_private<'a>(
    transfer: &'a ChangeTransfer<'_>,
    is_delete: bool,
) -> BoxFuture<'a, SendResult<()>> {
    Box::pin(async move {
        let read_micros = transfer.now_micros();
        let Some((change, state)) = private_markers::prepare(transfer, is_delete).await? else {
            return Ok(());
        };
        let marker = transfer.of_change(&change);
        let read = marker.read(&state, 0..state.meta.size).await?;
        put(&marker, read, state.order, read_micros).await
    })
}
