//! Verified reads of remote objects (INV-TIER-2). A read holds one block at a time, and continues
//! with a new request after a failure.

use std::ops::Range;

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use holdfast_engine_api::remote_body::RemoteBody;
use holdfast_remote::s3::{CallBody, S3Call};
use holdfast_types::BucketId;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use tokio::time::sleep;

use crate::{
    bucket::{RETRY_PAUSES, TierBucket, in_time},
    error::TierError,
    format::{BlockReader, Label, RemoteId, label_bytes, read_label},
};

/// The first request for a label gets this many bytes, which suffice without hundreds of parts.
const TAIL_BYTES: u64 = 16 << 10;

impl TierBucket {
    /// Opens a range of the stored bytes of a version. Returns once the first block is verified.
    ///
    /// # Errors
    /// When that block cannot be read in three attempts. The stream fails likewise.
    pub async fn open(
        &self,
        remote: &RemoteBody,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, TierError>>, TierError> {
        let mut download = Box::new(Download {
            key: self.root.object_of(remote),
            tier: self.clone(),
            blocks: BlockReader::new(remote, range),
            response: None,
        });
        let first = download.next_block().await?;
        let rest = stream::try_unfold(download, |mut download| async move {
            Ok(download.next_block().await?.map(|block| (block, download)))
        });
        let blocks = stream::iter(first.map(Ok::<_, TierError>)).chain(rest);
        Ok(blocks.map_ok(|block| stream::iter(block).map(Ok)).try_flatten().boxed())
    }

    /// Reads all blocks of a remote object.
    pub(crate) async fn verify(&self, remote: &RemoteBody) -> Result<(), TierError> {
        let mut bytes = self.open(remote, 0..remote.stored_bytes).await?;
        while bytes.try_next().await?.is_some() {}
        Ok(())
    }

    /// Reads the label of a remote object that has `size` bytes in all.
    pub(crate) async fn label(
        &self,
        (bucket, id): (BucketId, RemoteId),
        size: u64,
    ) -> Result<Label, TierError> {
        let key = self.root.object(bucket, id);
        let mut wanted = TAIL_BYTES;
        // One more attempt than usual, because the first may only learn the label's size.
        for _ in 0..RETRY_PAUSES.len() + 2 {
            if size == 0 {
                break;
            }
            let call = self.range_call(&key, &(size.saturating_sub(wanted)..size));
            let tail = self.fetch(&call, Bytes::new()).await?.into_body();
            if let Some(label) = read_label(&tail, id) {
                return Ok(label);
            }
            wanted = wanted.max(label_bytes(&tail).unwrap_or(0) as u64);
        }
        Err(TierError::Corrupt)
    }

    pub(crate) fn range_call(&self, key: &str, range: &Range<u64>) -> S3Call {
        let range = format!("bytes={}-{}", range.start, range.end - 1);
        self.call(Method::GET, key).header("range", range)
    }
}

struct Download {
    tier: TierBucket,
    key: String,
    blocks: BlockReader,
    /// The open response, and what is left of its last chunk.
    response: Option<(Incoming, Bytes)>,
}

impl Download {
    async fn next_block(&mut self) -> Result<Option<Vec<Bytes>>, TierError> {
        let mut pauses = RETRY_PAUSES.into_iter();
        while !self.blocks.is_done() {
            match self.read_block().await {
                Ok(block) => return Ok(Some(block)),
                Err(error) => sleep(pauses.next().ok_or(error)?).await,
            }
        }
        Ok(None)
    }

    /// A failure drops the response.
    async fn read_block(&mut self) -> Result<Vec<Bytes>, TierError> {
        let (mut body, mut chunk) = match self.response.take() {
            Some(response) => response,
            None => (Box::pin(self.request()).await?, Bytes::new()),
        };
        loop {
            if let Some(block) = self.blocks.push(&mut chunk).map_err(|_| TierError::Corrupt)? {
                self.response = Some((body, chunk));
                return Ok(block);
            }
            // A response that ends regularly and too early is from an object that is too short.
            let next = in_time(self.tier.client.read_chunk(&mut body)).await?;
            chunk = next.ok_or(TierError::Corrupt)?;
        }
    }

    async fn request(&mut self) -> Result<Incoming, TierError> {
        let range = self.blocks.restart();
        let call = self.tier.range_call(&self.key, &range);
        let response = in_time(self.tier.client.send(&call, CallBody::Whole(Bytes::new()))).await?;
        if response.status() != StatusCode::PARTIAL_CONTENT && range.start > 0 {
            return Err(TierError::Failed("the server ignores the Range header".to_owned()));
        }
        Ok(response.into_body())
    }
}
