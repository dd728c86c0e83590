//! Turns stored bytes into a body that can be written again, as for a move or a re-encoding. A fast
//! hash lets the caller verify the copy.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use holdfast_engine_api::{
    StoreError,
    api::{Body, BodyDigest, BoxBody, ByteStream},
};
use xxhash_rust::xxh3::Xxh3;

/// A body whose digest has the XXH3-128 of its bytes in the place of an ETag.
pub(crate) fn hashed(chunks: ByteStream) -> BoxBody {
    Box::pin(Hashed { chunks, hasher: Xxh3::new() })
}

/// The digest that [`hashed`] gives these bytes.
pub(crate) async fn hash_of(chunks: ByteStream) -> Result<BodyDigest, StoreError> {
    let mut body = hashed(chunks);
    while body.next().await.transpose()?.is_some() {}
    Ok(body.digest())
}

struct Hashed {
    chunks: ByteStream,
    hasher: Xxh3,
}

impl Stream for Hashed {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let polled = self.chunks.as_mut().poll_next(cx);
        if let Poll::Ready(Some(Ok(chunk))) = &polled {
            self.hasher.update(chunk);
        }
        polled
    }
}

impl Body for Hashed {
    fn digest(&mut self) -> BodyDigest {
        BodyDigest { etag: format!("{:032x}", self.hasher.digest128()), checksum: None }
    }
}
