//! [`TierUpload`]: streams a body from the drives into a new remote object.
//!
//! A key is written only once. After a second PUT, a delayed first one could replace the bytes
//! that were verified.

use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_engine_api::remote_body::{FoundBody, RemoteBody};
use holdfast_remote::{
    StreamFailure,
    s3::{CallBody, MultipartUpload, S3Call, UploadedPart, part_bytes, part_ranges},
};
use http::{HeaderMap, Method, header::ETAG};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::time::sleep;

use crate::{
    bucket::{RETRY_PAUSES, TierBucket, in_time},
    error::TierError,
    format::{BLOCK_BYTES, BlockWriter, framed_bytes},
    suitability::check_expiry,
};

pub(crate) struct TierUpload<'a> {
    pub(crate) tier: &'a TierBucket,
    pub(crate) key: &'a str,
    pub(crate) body: &'a dyn FoundBody,
    pub(crate) remote: &'a RemoteBody,
    /// The label and the footer.
    pub(crate) label: &'a Bytes,
}

impl TierUpload<'_> {
    /// A body above `piece_bytes` is sent in parts, so that a failure repeats only one of them.
    pub(crate) async fn run(&self, piece_bytes: u64) -> Result<(), TierError> {
        let Self { tier, key, .. } = *self;
        let size = self.remote.stored_bytes;
        let piece_bytes = part_bytes(size, piece_bytes).next_multiple_of(BLOCK_BYTES);
        if size <= piece_bytes {
            return check_expiry(&self.put(&tier.creating_call(Method::PUT, key), 0..size).await?);
        }
        let create = tier.creating_call(Method::POST, key);
        let (id, _) = MultipartUpload::create(&*tier.client, create).await?;
        let upload = MultipartUpload::new(&*tier.client, tier.call(Method::PUT, key), &id);
        let send = async {
            let mut etags = Vec::new();
            for (number, range) in (1..).zip(part_ranges(size, piece_bytes)) {
                etags.push(self.put_part(&upload.part_call(number), range).await?);
            }
            let parts = UploadedPart::numbered(etags);
            upload.complete(tier.call(Method::POST, key), &parts).await?;
            Ok(())
        };
        let outcome = send.await;
        if outcome.is_err() {
            // If this fails too, a later check aborts the upload.
            let _ = in_time(upload.abort()).await;
        }
        outcome
    }

    async fn put_part(&self, call: &S3Call, range: Range<u64>) -> Result<String, TierError> {
        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            match self.put(call, range.clone()).await {
                Ok(headers) => {
                    let etag = headers.get(ETAG).and_then(|etag| etag.to_str().ok());
                    return Ok(etag.unwrap_or_default().to_owned());
                }
                Err(error) => sleep(pauses.next().ok_or(error)?).await,
            }
        }
    }

    /// Sends the blocks of `range`, and the label if they are the last ones.
    async fn put(&self, call: &S3Call, range: Range<u64>) -> Result<HeaderMap, TierError> {
        let label = Some(self.label.clone()).filter(|_| range.end == self.remote.stored_bytes);
        let length = framed_bytes(range.end) - framed_bytes(range.start)
            + label.as_ref().map_or(0, |label| label.len() as u64);
        let mut writer = BlockWriter::new(self.remote, range.start);
        let stored = self.body.read(range).await?.map_err(StreamFailure::from);
        let framed = stored
            .map_ok(move |chunk| stream::iter(writer.push(chunk)).map(Ok::<_, StreamFailure>));
        let frames = framed.try_flatten().chain(stream::iter(label.map(Ok))).map_ok(Frame::data);
        let body = CallBody::Streamed(StreamBody::new(frames).boxed_unsync(), length);
        let (head, body) = self.tier.client.send(call, body).await?.into_parts();
        // The connection is reused only after the whole response.
        in_time(self.tier.client.read_whole(body)).await?;
        Ok(head.headers)
    }
}
