//! Bodies from the source to a destination, each with a Content-MD5 that the destination checks.

use std::{ops::Range, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::{
    ObjectMeta,
    api::{ByteStream, ObjectRead},
    meta::Mode,
    replication::{ChangeQueue, LocalVersion},
};
use holdfast_hashes::Md5;
use holdfast_remote::{
    StreamFailure, StreamedBody,
    s3::{CallBody, S3Call, md5_in},
};
use http_body::Frame;
use http_body_util::StreamBody;

use super::{
    error::{SendError, SendResult},
    headers,
    link::DestinationLink,
    transfer::ChangeTransfer,
};

/// A larger chunk is hashed on another thread, so that it delays no client's request.
const HASHED_INLINE_BYTES_MAX: usize = 64 << 10;

pub(super) type Md5Digest = [u8; 16];

/// The MD5 that was computed when a client sent the object. Returns `None` if the ETag is not an
/// MD5. It also returns `None` for a replica, whose ETag is only what its source claimed.
pub(super) fn stored_md5(meta: &ObjectMeta) -> Option<Md5Digest> {
    let is_md5 = meta.origin.is_none() && meta.envelope().is_none_or(|it| it.mode() == Mode::S3);
    md5_in(&meta.etag).filter(|_| is_md5)
}

/// Whether a body is sent in parts. Fails if the body must move to the queue of large bodies, or
/// exceeds the memory and bandwidth that this attempt has reserved.
pub(super) fn goes_in_parts(transfer: &ChangeTransfer<'_>, meta: &ObjectMeta) -> SendResult<bool> {
    if transfer.queue == ChangeQueue::Large {
        Ok(true)
    } else if meta.size > transfer.link.small_body_bytes_max() {
        Err(SendError::TooLarge)
    } else if meta.size > transfer.admitted_bytes {
        Err(SendError::NotAdmitted(meta.size))
    } else {
        Ok(!meta.parts.is_empty())
    }
}

/// Sends a whole small object.
pub(super) async fn put_small(
    transfer: &ChangeTransfer<'_>,
    call: S3Call,
    read: ObjectRead,
) -> SendResult<()> {
    let meta = read.info.meta;
    let chunks: Vec<Bytes> = read.body.try_collect().await?;
    let md5 = match stored_md5(&meta) {
        Some(md5) => md5,
        None => md5_of(replay(chunks.clone())).await?,
    };
    let began = transfer.context.clock.monotonic_micros();
    let outcome = Box::pin(put(transfer, call, replay(chunks), meta.size, md5)).await;
    if outcome.as_ref().err().is_none_or(SendError::is_race) {
        transfer.link.note_response(began);
    }
    outcome.map(drop)
}

/// Streams a range of a version, and returns its ETag at the destination. The range is read twice
/// if its MD5 is unknown.
pub(super) async fn put_range(
    transfer: &ChangeTransfer<'_>,
    call: S3Call,
    state: &LocalVersion,
    range: Range<u64>,
    md5: Option<Md5Digest>,
) -> SendResult<String> {
    let _permit = match transfer.queue {
        ChangeQueue::Large => transfer.link.server.parts.acquire().await.ok(),
        ChangeQueue::Deletes | ChangeQueue::Small => None,
    };
    if transfer.context.registry.get(&transfer.destination.id).is_none() {
        return Err(SendError::invalid("the destination was removed"));
    }
    let md5 = match md5 {
        Some(md5) => md5,
        None => md5_of(transfer.read(state, range.clone()).await?.body).await?,
    };
    let length = range.end - range.start;
    let body = transfer.read(state, range).await?.body;
    Box::pin(put(transfer, call, body, length, md5)).await
}

async fn put(
    transfer: &ChangeTransfer<'_>,
    call: S3Call,
    body: ByteStream,
    length: u64,
    md5: Md5Digest,
) -> SendResult<String> {
    let call = call.header("content-md5", STANDARD.encode(md5));
    let body = match length {
        0 => CallBody::Whole(Bytes::new()),
        _ => CallBody::Streamed(in_slices(body, transfer.link.clone(), transfer.queue), length),
    };
    let (head, rest) = transfer.client.send(&call, body).await?.into_parts();
    transfer.client.read_whole(rest).await?;
    let etag = headers::text(&head.headers, "etag");
    if etag.is_empty() {
        return Err(SendError::invalid("the response to a PUT has no ETag; check the URL"));
    }
    transfer.link.counters.lock().sent_bytes += length;
    Ok(etag.to_owned())
}

fn replay(chunks: Vec<Bytes>) -> ByteStream {
    stream::iter(chunks).map(Ok).boxed()
}

/// Applies the bandwidth limit to a large body. A small one has waited for it in advance.
fn in_slices(body: ByteStream, link: Arc<DestinationLink>, queue: ChangeQueue) -> StreamedBody {
    let next = move |(mut body, mut rest): (ByteStream, Bytes)| {
        let link = link.clone();
        async move {
            while rest.is_empty() {
                let Some(chunk) = body.try_next().await? else { return Ok(None) };
                rest = chunk;
            }
            let slice = rest.split_to(rest.len().min(link.bandwidth.slice_bytes() as usize));
            if queue == ChangeQueue::Large {
                link.bandwidth.wait_for(queue, slice.len() as u64).await;
            }
            Ok::<_, StreamFailure>(Some((Frame::data(slice), (body, rest))))
        }
    };
    StreamedBody::new(StreamBody::new(stream::try_unfold((body, Bytes::new()), next)))
}

async fn md5_of(mut body: ByteStream) -> SendResult<Md5Digest> {
    let mut md5 = Md5::new();
    while let Some(chunk) = body.try_next().await? {
        if chunk.len() <= HASHED_INLINE_BYTES_MAX {
            md5.update(&chunk);
            continue;
        }
        let hashing = holdfast_blocking::spawn(move || {
            md5.update(&chunk);
            md5
        });
        md5 = hashing.await.map_err(|_| SendError::invalid("the node is stopping"))?;
    }
    Ok(md5.finish())
}
