//! [`ReplayableBody`]: a small body that the store can read more than once.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use holdfast_engine::{
    StoreError,
    api::{Body, BodyDigest},
};
use parking_lot::Mutex;

use super::upload_body::UploadBody;

/// A position in a body whose chunks stay in memory. Every clone gets the same chunks and errors
/// (INV-GATE-1). Only one clone may be read at a time.
#[derive(Clone)]
pub(crate) struct ReplayableBody {
    recording: Arc<Mutex<BodyRecording>>,
    position: usize,
}

struct BodyRecording {
    /// `None` once it has ended.
    source: Option<UploadBody>,
    chunks: Vec<Result<Bytes, StoreError>>,
    digest: BodyDigest,
}

impl ReplayableBody {
    pub(crate) fn new(source: UploadBody) -> Self {
        let recording = BodyRecording {
            source: Some(source),
            chunks: Vec::new(),
            digest: BodyDigest::default(),
        };
        Self { recording: Arc::new(Mutex::new(recording)), position: 0 }
    }
}

impl Stream for ReplayableBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { recording, position } = self.get_mut();
        let mut recording = recording.lock();
        let BodyRecording { source, chunks, digest } = &mut *recording;
        if *position == chunks.len() {
            let Some(body) = source else { return Poll::Ready(None) };
            let Some(chunk) = ready!(body.poll_next_unpin(context)) else {
                *digest = body.digest();
                *source = None;
                return Poll::Ready(None);
            };
            chunks.push(chunk);
        }
        *position += 1;
        Poll::Ready(Some(chunks[*position - 1].clone()))
    }
}

impl Body for ReplayableBody {
    fn digest(&mut self) -> BodyDigest {
        self.recording.lock().digest.clone()
    }
}
