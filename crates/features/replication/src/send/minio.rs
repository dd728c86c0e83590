//! Sends a change to MinIO, with the requests that MinIO's own replication uses.
//!
//! MinIO does not order duplicates or late requests. The sender therefore normally sends a HEAD
//! before it writes. Afterwards it checks whether the version has changed at the source meanwhile.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta,
    replication::{ChangeKind, ChangeQueue, LocalVersion, ReplicationConfig},
};
use holdfast_remote::s3::{CallBody, S3Call};
use holdfast_types::{limits::PARTS_MAX, replica};
use http::{HeaderMap, Method};

use super::{
    body,
    error::{SendError, SendResult, was_stored},
    headers::{self, is_later, text},
    minio_attributes::{self, as_replica, without_time},
    minio_default, own_null,
    transfer::{Arrival, ChangeTransfer, SourceState},
    upload,
};

/// The largest new version that may be sent without a HEAD. MinIO refuses a larger duplicate by
/// closing the connection.
const UNCHECKED_BYTES_MAX: u64 = 128 << 10;

/// What MinIO has under a version ID.
enum MinioCopy {
    Absent,
    /// A delete marker, or a version whose deletion MinIO is replicating.
    Marker,
    Object(HeaderMap),
}

pub(super) async fn send(transfer: &ChangeTransfer<'_>) -> SendResult<Arrival> {
    if !own_null::may_send(transfer).await? {
        return Ok(Arrival::Current);
    }
    let change = transfer.change;
    let is_removal = change.kind == ChangeKind::Removed;
    let sent = match transfer.read_for_sending().await? {
        SourceState::Present(state) if !is_removal || state.order > change.order => state,
        _ if is_removal => return Box::pin(remove(transfer)).await.map(|()| Arrival::Current),
        _ => return Ok(Arrival::Current),
    };
    transfer.note_sending(&sent.meta)?;
    if sent.is_delete_marker {
        Box::pin(put_marker(transfer, &sent)).await?;
    } else {
        Box::pin(put_object(transfer, &sent)).await?;
    }
    Ok(match transfer.read_state().await? {
        SourceState::Present(now) if now.order != sent.order => {
            transfer.overtaken(ChangeKind::Written, &now)
        }
        SourceState::Present(now) if now.meta.times != sent.meta.times => {
            transfer.overtaken(ChangeKind::Revised, &now)
        }
        SourceState::Absent if replicates_deletes(transfer, &sent).await? => {
            transfer.overtaken(ChangeKind::Removed, &sent)
        }
        _ => Arrival::Current,
    })
}

async fn replicates_deletes(
    transfer: &ChangeTransfer<'_>,
    state: &LocalVersion,
) -> SendResult<bool> {
    let settings = transfer.context.store.known_settings(&transfer.change.bucket).await?;
    let config = ReplicationConfig::of(&settings.texts);
    let rule = config.rule_for(&transfer.destination.id, &transfer.change.key, &state.meta.tags);
    Ok(rule.is_some_and(|rule| rule.deletes))
}

async fn look_up(transfer: &ChangeTransfer<'_>) -> SendResult<MinioCopy> {
    let call = transfer.version_call(Method::HEAD).header("x-amz-tagging-directive", "ACCESS");
    match transfer.head(call).await {
        Ok(found) => Ok(found.map_or(MinioCopy::Absent, MinioCopy::Object)),
        Err(error) if error.status() == Some(405) => Ok(MinioCopy::Marker),
        Err(error) => Err(error),
    }
}

/// Sends a delete marker unless MinIO has it, because MinIO removes a marker that it receives
/// twice.
async fn put_marker(transfer: &ChangeTransfer<'_>, state: &LocalVersion) -> SendResult<()> {
    match look_up(transfer).await? {
        MinioCopy::Marker => return Ok(()),
        MinioCopy::Object(found) if is_later(&found, state.order.micros()) => return Ok(()),
        _ => {}
    }
    let call = as_replica(transfer.version_call(Method::DELETE), state.order);
    transfer.request(call.header(replica::DELETE_MARKER, "true")).await?;
    match look_up(transfer).await? {
        MinioCopy::Marker => Ok(()),
        _ => Err(SendError::invalid("the destination did not store the delete marker")),
    }
}

async fn put_object(transfer: &ChangeTransfer<'_>, state: &LocalVersion) -> SendResult<()> {
    let is_null = state.version.is_null();
    let is_small = transfer.queue == ChangeQueue::Small;
    let is_new = transfer.change.kind == ChangeKind::Written && !is_null;
    let mut found = match is_new && is_small && state.meta.size <= UNCHECKED_BYTES_MAX {
        true => MinioCopy::Absent,
        false => look_up(transfer).await?,
    };
    let needs_body = match &found {
        MinioCopy::Absent => true,
        MinioCopy::Marker => false,
        MinioCopy::Object(found) if is_null && is_later(found, state.order.micros()) => {
            return Ok(());
        }
        MinioCopy::Object(found) => {
            is_null && text(found, "etag").trim_matches('"') != state.meta.etag
        }
    };
    if needs_body {
        // A large body may have gone into a resumed upload, which has the attributes from when it
        // began. Its attributes are therefore compared below.
        if was_stored(Box::pin(put_body(transfer, state)).await)? && is_small {
            return Ok(());
        }
        found = look_up(transfer).await?;
    }
    match found {
        MinioCopy::Object(found) => minio_attributes::update(transfer, state, &found).await,
        MinioCopy::Marker => Ok(()),
        MinioCopy::Absent => Err(SendError::invalid("the destination did not store the version")),
    }
}

async fn put_body(transfer: &ChangeTransfer<'_>, state: &LocalVersion) -> SendResult<()> {
    let meta = &state.meta;
    let lock = Box::pin(minio_default::lock_of_replica(transfer, meta)).await?;
    let described = |call: S3Call| {
        call.headers(minio_attributes::of_new_version(meta, lock, transfer.now_micros()))
            .headers(headers::content(meta))
            .headers(headers::encryption(meta))
    };
    let whole = |meta: &ObjectMeta| {
        described(as_replica(transfer.version_call(Method::PUT), state.order))
            .headers(headers::checksum(meta.checksum.as_ref().filter(|sum| !sum.composite)))
    };
    if !body::goes_in_parts(transfer, meta)? {
        let read = transfer.read(state, 0..meta.size).await?;
        return body::put_small(transfer, whole(&read.info.meta), read).await;
    }
    // Send no time: MinIO would use it as the upload's start, and abort the upload if that is old.
    let create = described(without_time(transfer.version_call(Method::POST)));
    let started = Box::pin(upload::start(transfer, state, create)).await?;
    // If an object's ETag has the form of a single PUT's, MinIO decrypts the object as one stream.
    // MinIO would accept such an object in encrypted parts, but could never read it.
    if meta.etag.len() == 32
        && (meta.encryption.is_some() || is_encrypted(transfer, &started.id).await?)
    {
        let call = whole(&transfer.reread(state).await?);
        let sending = body::put_range(transfer, call, state, 0..meta.size, body::stored_md5(meta));
        return Box::pin(sending).await.map(drop);
    }
    let filled = Box::pin(upload::fill(transfer, state, started)).await?;
    transfer.reread(state).await?;
    let complete = as_replica(transfer.key_call(Method::POST), state.order)
        .header("x-minio-replication-actual-object-size", meta.size.to_string());
    filled.complete(transfer, complete).await
}

/// Whether MinIO's own settings encrypt an upload. Only the response to a part shows that, so this
/// sends an empty one, which the completion leaves out.
async fn is_encrypted(transfer: &ChangeTransfer<'_>, upload: &str) -> SendResult<bool> {
    let call = transfer.upload(upload).part_call(PARTS_MAX as u32);
    let response = Box::pin(transfer.client.send(&call, CallBody::Whole(Bytes::new()))).await?;
    Ok(response.headers().contains_key(headers::SSE))
}

async fn remove(transfer: &ChangeTransfer<'_>) -> SendResult<()> {
    let change = transfer.change;
    match look_up(transfer).await? {
        MinioCopy::Absent => return transfer.check_bucket().await,
        MinioCopy::Object(found)
            if change.version.is_null() && is_later(&found, change.order.micros()) =>
        {
            return Ok(());
        }
        MinioCopy::Object(found) => minio_attributes::check_removable(transfer, &found)?,
        MinioCopy::Marker => {}
    }
    transfer.request(as_replica(transfer.version_call(Method::DELETE), change.order)).await?;
    match look_up(transfer).await? {
        MinioCopy::Absent => Ok(()),
        _ => Err(SendError::invalid("the destination did not delete the version")),
    }
}
