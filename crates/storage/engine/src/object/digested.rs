//! Turns a stream of bytes into a body that computes its ETag and checksum, as a copy needs.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{Body, BodyDigest, BoxBody, ByteStream},
    checksum::{Algorithm, Digester},
};
use parking_lot::Mutex;

use crate::task;

/// Chunks of this size or more are hashed on a blocking thread, so that they do not stall a runtime
/// worker (about 400 us at 0.67 GB/s).
const HEAVY_BYTES: usize = 256 << 10;

/// A body with the bytes of `source`, and an additional checksum if `algorithm` is set.
pub(super) fn digested(source: ByteStream, algorithm: Option<Algorithm>) -> BoxBody {
    let digest = Arc::new(Mutex::new(None));
    let state = (source, Digester::new(algorithm), digest.clone());
    let chunks = stream::try_unfold(state, |(mut source, digester, digest)| async move {
        let Some(chunk) = source.next().await else {
            *digest.lock() = Some(digester.finish());
            return Ok(None);
        };
        let chunk: Bytes = chunk?;
        let digester = absorb(digester, chunk.clone()).await;
        Ok(Some((chunk, (source, digester, digest))))
    });
    Box::pin(Digested { chunks: chunks.boxed(), digest })
}

/// The algorithm of an object's additional checksum.
pub(super) fn algorithm_of(meta: &ObjectMeta) -> Option<Algorithm> {
    meta.checksum.as_ref().and_then(|checksum| Algorithm::by_name(&checksum.algorithm))
}

/// A stream of bytes, and their digest once the stream has ended.
struct Digested {
    chunks: BoxStream<'static, Result<Bytes, StoreError>>,
    digest: Arc<Mutex<Option<BodyDigest>>>,
}

async fn absorb(mut digester: Digester, chunk: Bytes) -> Digester {
    if chunk.len() < HEAVY_BYTES {
        digester.update(&chunk);
        return digester;
    }
    let work = move || {
        digester.update(&chunk);
        digester
    };
    task::heavy(work).await
}

impl Stream for Digested {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.chunks.as_mut().poll_next(cx)
    }
}

impl Body for Digested {
    fn digest(&mut self) -> BodyDigest {
        self.digest.lock().take().expect("called once, after the stream ended without an error")
    }
}
