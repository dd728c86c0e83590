//! The server's side of a *read stream*, a long-lived stream that carries many shard reads. The
//! response's body polls all reads of the stream in turn, so blocks are read only when the
//! connection can take them. A read that waits for its drive or for *credit* (the reader's
//! permission to send more blocks) is skipped, and delays no other.

use std::{
    collections::{HashMap, VecDeque},
    convert::Infallible,
    sync::Arc,
    task::Poll,
};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, AbortHandle, Abortable, BoxStream, SelectAll},
};
use holdfast_drive_api::{
    DriveError, ShardRead,
    node::{BlockStream, Node},
};
use holdfast_proto::{WireError, v1};
use holdfast_types::{DriveId, ErrorClass};
use http_body::{Body as HttpBody, Frame};
use http_body_util::StreamBody;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Status, body::Body};
use tracing::Instrument as _;

use crate::{
    settings::{EXCHANGE_FRAME_BYTES, READ_CREDIT_BLOCKS_MAX, READ_CREDIT_WAIT},
    wire::{
        self,
        auth::{Direction, FrameMac, check_clock},
        fault::{malformed, refusal},
        frame::{MessageReader, reply_head, trailers},
        sealed,
    },
};

use super::{
    host::{Admitted, Host},
    sessions::SessionPeer,
    streams::grpc_response,
};

/// Serves an authenticated read stream.
pub(crate) fn read_shards<B>(
    host: &Arc<Host>,
    admitted: &Admitted,
    messages: MessageReader<B>,
) -> Result<http::Response<Body>, Status>
where
    B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let commands = stream::unfold(messages, |mut messages| async move {
        let message = messages.next_without_timeout(2 * EXCHANGE_FRAME_BYTES).await.ok()??;
        Some((message.into_bytes(), messages))
    });
    let mut draining = host.draining();
    let drain = async move { drop(draining.wait_for(|draining| *draining).await) };
    let mut server = ReadServer {
        _permit: host.admit_exchange()?,
        host: host.clone(),
        peer: admitted.peer.clone(),
        mac: FrameMac::new(&admitted.key, Direction::Ask, admitted.number),
        commands: commands.boxed(),
        drain: Some(drain.boxed()),
        controls: HashMap::new(),
        replies: SelectAll::new(),
        outgoing: VecDeque::new(),
    };
    let mut has_ended = false;
    let frames = stream::poll_fn(move |context| {
        if has_ended {
            return Poll::Ready(None);
        }
        let next = std::task::ready!(server.poll_bytes(context));
        has_ended = next.is_err();
        let frame = next.map_or_else(|end| Frame::trailers(trailers(&end)), Frame::data);
        Poll::Ready(Some(Ok::<_, Infallible>(frame)))
    });
    Ok(grpc_response(Body::new(StreamBody::new(frames))))
}

/// One stream that is being served.
struct ReadServer {
    host: Arc<Host>,
    peer: Arc<SessionPeer>,
    mac: FrameMac,
    commands: BoxStream<'static, Bytes>,
    /// `None` once the node is shutting down.
    drain: Option<BoxFuture<'static, ()>>,
    /// The reads in progress, by number.
    controls: HashMap<u64, ReadControl>,
    replies: SelectAll<Abortable<BoxStream<'static, v1::BlocksReply>>>,
    /// Encoded replies. No further command is read until they are sent.
    outgoing: VecDeque<Bytes>,
    _permit: OwnedSemaphorePermit,
}

struct ReadControl {
    credit: Arc<Semaphore>,
    abort: AbortHandle,
}

impl ReadServer {
    /// The next bytes of the response, or the status that ends it.
    fn poll_bytes(&mut self, context: &mut std::task::Context<'_>) -> Poll<Result<Bytes, Status>> {
        loop {
            if let Some(bytes) = self.outgoing.pop_front() {
                return Poll::Ready(Ok(bytes));
            }
            self.drain.take_if(|drain| drain.poll_unpin(context).is_ready());
            if let Poll::Ready(frame) = self.commands.poll_next_unpin(context) {
                self.execute(frame.ok_or_else(|| Status::cancelled("the commands have ended"))?)?;
                continue;
            }
            match self.replies.poll_next_unpin(context) {
                Poll::Ready(Some(reply)) => self.queue(reply),
                Poll::Ready(None) if self.drain.is_none() => {
                    return Poll::Ready(Err(shutting_down()));
                }
                Poll::Ready(None) | Poll::Pending => return Poll::Pending,
            }
        }
    }

    fn queue(&mut self, mut reply: v1::BlocksReply) {
        if reply.last {
            self.controls.remove(&reply.number);
        }
        let blocks = std::mem::take(&mut reply.blocks);
        self.outgoing.push_back(reply_head(&reply, blocks.len()));
        self.outgoing.extend((!blocks.is_empty()).then_some(blocks));
    }

    /// Verifies a frame (INV-FAB-3, INV-LEVEL-2), and executes its commands.
    fn execute(&mut self, frame: Bytes) -> Result<(), Status> {
        self.host.check_level(&self.peer)?;
        let (time_micros, parts) = sealed::open(&mut self.mac, frame)?;
        for v1::ExchangePart { number, content } in parts {
            let Some(v1::exchange_part::Content::Read(command)) = content else {
                return Err(malformed(&WireError::Missing("read command")));
            };
            let credit = command.credit_blocks.min(READ_CREDIT_BLOCKS_MAX) as usize;
            if command.cancel {
                if let Some(control) = self.controls.remove(&number) {
                    control.abort.abort();
                }
            } else if let Some(control) = self.controls.get(&number) {
                control.credit.add_permits(credit);
            } else if let Err(status) = self.start(number, *command, credit, time_micros) {
                let class = holdfast_proto::status::class_named(&status);
                let class = class.unwrap_or(ErrorClass::Internal);
                let error = DriveError::failed(DriveId::NIL, class, status.message());
                self.queue(failure(number, &error));
            }
        }
        Ok(())
    }

    fn start(
        &mut self,
        number: u64,
        command: v1::ReadCommand,
        credit: usize,
        time_micros: u64,
    ) -> Result<(), Status> {
        // Credit may arrive for a read that has just ended.
        let Some(open) = &command.open else { return Ok(()) };
        if self.drain.is_none() {
            return Err(shutting_down());
        }
        check_clock(self.host.clock().wall_micros(), time_micros)?;
        let read = wire::read_shard_read(open).map_err(|error| malformed(&error))?;
        // A chunk is sent if there is credit for its first block. The credit for all its blocks is
        // deducted before the next chunk.
        let credit = Arc::new(Semaphore::new(credit.saturating_sub(1)));
        let served = ServedRead {
            _permit: self.host.admit_stream()?,
            node: self.host.node()?.clone(),
            blocks_left: read.block_count,
            read,
            blocks: None,
            credit: credit.clone(),
            blocks_unpaid: 0,
        };
        let context =
            holdfast_trace::Context { parent: command.traceparent, state: command.tracestate };
        let method = "ReadShard";
        let span = || holdfast_trace::span!("fabric.serve", otel.kind = "server", method);
        let span = holdfast_trace::incoming(&context, span);
        let (replies, abort) = stream::abortable(served.replies(number, span));
        self.controls.insert(number, ReadControl { credit, abort });
        self.replies.push(replies);
        Ok(())
    }
}

/// One read in progress.
struct ServedRead {
    node: Arc<dyn Node>,
    read: ShardRead,
    /// `None` until the shard is open.
    blocks: Option<BlockStream>,
    blocks_left: u64,
    credit: Arc<Semaphore>,
    blocks_unpaid: u32,
    _permit: OwnedSemaphorePermit,
}

impl ServedRead {
    fn replies(self, number: u64, span: tracing::Span) -> BoxStream<'static, v1::BlocksReply> {
        let next = move |served: Option<Box<Self>>| async move {
            let mut served = served?;
            let reply = match served.next_chunk().await {
                Ok(blocks) => {
                    v1::BlocksReply { number, last: served.blocks_left == 0, error: None, blocks }
                }
                Err(error) => failure(number, &error),
            };
            let rest = (!reply.last).then_some(served);
            Some((reply, rest))
        };
        let traced = move |served| next(served).instrument(span.clone());
        stream::unfold(Some(Box::new(self)), traced).boxed()
    }

    /// The next blocks. The first call opens the shard, and returns no bytes if no blocks are ready
    /// yet, so that the reader learns at once that the shard is open.
    async fn next_chunk(&mut self) -> Result<Bytes, DriveError> {
        let chunk = if let Some(blocks) = &mut self.blocks {
            let payment = self.credit.acquire_many(self.blocks_unpaid);
            let Ok(Ok(paid)) = tokio::time::timeout(READ_CREDIT_WAIT, payment).await else {
                let message = format!("the reader took no blocks for {READ_CREDIT_WAIT:?}");
                return Err(DriveError::failed(self.read.drive, ErrorClass::TimedOut, message));
            };
            paid.forget();
            blocks.next().await
        } else {
            let blocks = self.blocks.insert(self.node.read_shard(self.read.clone()).await?);
            let Some(chunk) = blocks.next().now_or_never() else { return Ok(Bytes::new()) };
            chunk
        };
        let Some(chunk) = chunk.transpose()? else {
            self.blocks_left = 0;
            return Ok(Bytes::new());
        };
        let block_bytes = self.read.geometry.block_bytes.max(1);
        self.blocks_unpaid = (chunk.bytes.len() as u32).div_ceil(block_bytes);
        self.blocks_left = self.blocks_left.saturating_sub(self.blocks_unpaid.into());
        Ok(chunk.bytes)
    }
}

fn failure(number: u64, error: &DriveError) -> v1::BlocksReply {
    let error = Some(wire::drive_error(error));
    v1::BlocksReply { number, last: true, error, blocks: Bytes::new() }
}

fn shutting_down() -> Status {
    refusal(ErrorClass::Unavailable, "the node is shutting down")
}
