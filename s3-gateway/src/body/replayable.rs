//! [`ReplayableBody`]: a small body that the store can read more than once.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use holdfast_engine_api::{
    StoreError,
    api::{Body, BodyDigest},
};
use parking_lot::Mutex;

use super::upload_body::UploadBody;

/// A reader of a body whose bytes are kept in memory. Each clone has its own read position. Every
/// clone gets the same bytes and the same error (INV-GATE-1). Only one clone may be read at a time.
#[derive(Clone)]
pub(crate) struct ReplayableBody {
    recording: Arc<Mutex<BodyRecording>>,
    position: usize,
}

#[derive(Default)]
struct BodyRecording {
    /// The body that is being recorded; `None` once it has ended or failed.
    source: Option<UploadBody>,
    /// The bytes read so far. They are copied, because each chunk may keep a much larger buffer of
    /// its connection alive.
    bytes: Vec<u8>,
    error: Option<StoreError>,
    digest: BodyDigest,
}

impl ReplayableBody {
    pub(crate) fn new(source: UploadBody) -> Self {
        let recording = BodyRecording { source: Some(source), ..BodyRecording::default() };
        Self { recording: Arc::new(Mutex::new(recording)), position: 0 }
    }
}

impl Stream for ReplayableBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { recording, position } = self.get_mut();
        let mut recording = recording.lock();
        let BodyRecording { source, bytes, error, digest } = &mut *recording;
        if *position < bytes.len() {
            let rest = Bytes::copy_from_slice(&bytes[*position..]);
            *position = bytes.len();
            return Poll::Ready(Some(Ok(rest)));
        }
        if let Some(body) = source {
            match ready!(body.poll_next_unpin(context)) {
                Some(Ok(chunk)) => {
                    bytes.extend_from_slice(&chunk);
                    *position = bytes.len();
                    return Poll::Ready(Some(Ok(chunk)));
                }
                Some(Err(failure)) => *error = Some(failure),
                None => *digest = body.digest(),
            }
            *source = None;
        }
        Poll::Ready(error.clone().map(Err))
    }
}

impl Body for ReplayableBody {
    fn digest(&mut self) -> BodyDigest {
        self.recording.lock().digest.clone()
    }
}
