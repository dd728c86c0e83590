//! [`Traced`]: a wrapper that adds a tracing span to each call and stream of a [`Node`].

use std::{
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, stream::BoxStream};
use holdfast_macros::dyn_async;
use holdfast_trace::span;
use holdfast_types::DriveId;
use tracing::{Instrument, Span};

use crate::{
    DriveError, DriveRequest, ShardRead, UploadHandle, UploadTarget,
    node::{Answers, BlockStream, Node, ShardUpload},
};

/// The location of the wrapped node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// In this process.
    Local,
    /// In another process, reached over the fabric.
    Remote,
}

/// A [`Node`] whose calls and streams are spans of the calling request.
pub struct Traced {
    node: Arc<dyn Node>,
    side: Side,
}

impl Traced {
    /// Wraps a node.
    #[must_use]
    pub fn new(node: Arc<dyn Node>, side: Side) -> Arc<Self> {
        Arc::new(Self { node, side })
    }

    /// The span of one call. A span's name is fixed at its call site, so each side has its own.
    fn span(&self, method: &'static str, requests: usize) -> Span {
        let node = self.node.name();
        match self.side {
            Side::Local => span!("node.call", node, method, requests),
            Side::Remote => {
                span!("fabric.call", otel.kind = "client", node, method, requests)
            }
        }
    }
}

#[dyn_async]
impl Node for Traced {
    fn name(&self) -> &str {
        self.node.name()
    }

    fn heard(&self) -> Option<u64> {
        self.node.heard()
    }

    fn ask(&self, deadline: Duration, batch: Vec<(DriveId, DriveRequest)>) -> Answers {
        let span = self.span("call", batch.len());
        // The call is sent when the stream is first polled, so the polls must run in the span.
        within(self.node.ask(deadline, batch), span)
    }

    async fn upload(&self, targets: Vec<UploadTarget>) -> Result<Box<dyn ShardUpload>, DriveError> {
        let span = self.span("upload", targets.len());
        let upload = self.node.upload(targets).instrument(span.clone()).await?;
        Ok(if span.is_none() { upload } else { Box::new(TracedUpload { upload, span }) })
    }

    async fn read_shard(&self, read: ShardRead) -> Result<BlockStream, DriveError> {
        let span = self.span("read_shard", 1);
        let blocks = self.node.read_shard(read).instrument(span.clone()).await?;
        Ok(within(blocks, span))
    }
}

struct TracedUpload {
    upload: Box<dyn ShardUpload>,
    span: Span,
}

#[dyn_async]
impl ShardUpload for TracedUpload {
    async fn send(&mut self, target: usize, blocks: Bytes) -> Result<(), DriveError> {
        self.upload.send(target, blocks).instrument(self.span.clone()).await
    }

    fn joined_targets_max(&self) -> usize {
        self.upload.joined_targets_max()
    }

    async fn send_joined(
        &mut self,
        targets: Range<usize>,
        blocks: Bytes,
    ) -> Result<(), DriveError> {
        self.upload.send_joined(targets, blocks).instrument(self.span.clone()).await
    }

    async fn closed(&mut self) -> DriveError {
        self.upload.closed().await
    }

    async fn finish(self: Box<Self>) -> Vec<Result<UploadHandle, DriveError>> {
        let Self { upload, span } = *self;
        upload.finish().instrument(span).await
    }
}

/// A stream that is polled inside a span.
struct Within<T> {
    stream: BoxStream<'static, T>,
    span: Span,
}

fn within<T: 'static>(stream: BoxStream<'static, T>, span: Span) -> BoxStream<'static, T> {
    if span.is_none() { stream } else { Box::pin(Within { stream, span }) }
}

impl<T> Stream for Within<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let this = &mut *self;
        this.span.in_scope(|| this.stream.as_mut().poll_next(context))
    }
}
