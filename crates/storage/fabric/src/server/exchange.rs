//! The server's side of an *exchange*, a long-lived stream of *calls*, each of which is a batch of
//! requests to drives. One task for each stream reads the calls, runs them on the drives
//! concurrently, and sends results as they become ready, so a slow drive does not delay the results
//! of others. Scans and large batches get their own tasks, so that executing and encoding them
//! delays no other call of the peer.
//!
//! A *frame* is one signed message of the stream, with one or more calls or replies (see
//! `wire::sealed`).

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use holdfast_drive_api::{
    DriveError, DriveRequest,
    node::{self, Answers},
};
use holdfast_proto::v1;
use holdfast_trace::Counter;
use holdfast_types::{DriveId, ErrorClass, limits};
use http_body::Body as HttpBody;
use prost::Message;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    task::JoinError,
};
use tonic::{Status, body::Body};
use tracing::Instrument;

use crate::{
    client::exchange::refused,
    settings::{CALLS_QUEUED, EXCHANGE_MESSAGE_BYTES_MAX, HEAVY_CALL_REQUESTS},
    wire::{
        self,
        auth::{Direction, FrameMac, check_clock},
        fault::malformed,
        frame::MessageReader,
        sealed::{self, FrameBody, FramePart, FrameSigner, PartKind, PartMaker, QueuedPart},
    },
};

use super::{
    host::{Admitted, Host},
    sessions::SessionPeer,
    streams::grpc_response,
};

/// Passes replies through, because they are already encoded for a frame.
struct EncodedReplies;

impl PartMaker for EncodedReplies {
    type Item = FramePart;

    fn part(&mut self, part: FramePart) -> Option<FramePart> {
        Some(part)
    }
}

/// Opens an exchange that was authenticated. The response's headers are sent at once.
pub(crate) fn exchange<B>(
    host: &Arc<Host>,
    admitted: &Admitted,
    messages: MessageReader<B>,
) -> Result<http::Response<Body>, Status>
where
    B: HttpBody<Data = bytes::Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let permit = host.admit_exchange()?;
    let (queue, outgoing) = mpsc::channel(CALLS_QUEUED);
    let mac = |direction| FrameMac::new(&admitted.key, direction, admitted.number);
    let frame_signer = FrameSigner::new(mac(Direction::Answer), host.clock().clone());
    let serving = ServedExchange {
        host: host.clone(),
        peer: admitted.peer.clone(),
        queue,
        mac: mac(Direction::Ask),
        _permit: permit,
    };
    tokio::spawn(Counter::ServingExchange.time_future(serving.run(messages)));
    Ok(grpc_response(Body::new(FrameBody::new(None, outgoing, EncodedReplies, frame_signer))))
}

/// A part of a reply, and the work that yields the rest.
struct ReplyPart {
    part: FramePart,
    more: Option<BoxFuture<'static, ReplyPart>>,
}

impl ReplyPart {
    fn last(part: FramePart) -> BoxFuture<'static, Self> {
        Box::pin(std::future::ready(Self { part, more: None }))
    }
}

/// One stream that is being served.
struct ServedExchange {
    host: Arc<Host>,
    peer: Arc<SessionPeer>,
    queue: mpsc::Sender<QueuedPart<FramePart>>,
    mac: FrameMac,
    _permit: OwnedSemaphorePermit,
}

impl ServedExchange {
    async fn run<B>(mut self, mut messages: MessageReader<B>)
    where
        B: HttpBody<Data = bytes::Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut calls: FuturesUnordered<BoxFuture<'static, ReplyPart>> = FuturesUnordered::new();
        let mut drain = self.host.draining();
        let draining = async {
            // The wait cannot fail, because the host owns the sender, and this task holds the host.
            let _ = drain.wait_for(|draining| *draining).await;
        };
        tokio::pin!(draining);
        let mut open = true;
        while open || !calls.is_empty() {
            tokio::select! {
                Some(ReplyPart { part, more }) = calls.next() => {
                    calls.extend(more);
                    if self.queue.send(Ok(part)).await.is_err() {
                        return;
                    }
                }
                message = messages.next_without_timeout(EXCHANGE_MESSAGE_BYTES_MAX), if open => {
                    // The caller has disconnected. Work that the drives have begun continues.
                    let Ok(Some(message)) = message else { return };
                    match self.take(message.into_bytes()) {
                        Ok(more) => calls.extend(more),
                        Err(status) => {
                            tracing::warn!("exchange ended with an error: {}", status.message());
                            let _ = self.queue.send(Err(status)).await;
                            return;
                        }
                    }
                }
                _ = &mut draining, if open => open = false,
            }
        }
        let _ = self.queue.send(Err(Status::ok("the node is shutting down"))).await;
    }

    /// Begins the calls of a frame.
    fn take(
        &mut self,
        message: bytes::Bytes,
    ) -> Result<Vec<BoxFuture<'static, ReplyPart>>, Status> {
        self.host.check_level(&self.peer)?;
        let bytes = message.len();
        let (time, parts) = sealed::open(&mut self.mac, message)?;
        let clock = check_clock(self.host.clock().wall_micros(), time).map_err(Status::from);
        // The frame's calls share one buffer, so the frame's memory permit is held until the last
        // of them is complete.
        let room = clock.and_then(|()| self.host.admit_bytes(bytes)).map(Arc::new);
        let begin = |part: v1::ExchangePart| {
            let number = part.number;
            let begun = room.clone().and_then(|room| self.begin(part, room));
            begun.unwrap_or_else(|status| ReplyPart::last(refused(number, &status)))
        };
        Ok(parts.into_iter().map(begin).collect())
    }

    fn begin(
        &self,
        part: v1::ExchangePart,
        room: Arc<OwnedSemaphorePermit>,
    ) -> Result<BoxFuture<'static, ReplyPart>, Status> {
        let Some(v1::exchange_part::Content::Call(mut call)) = part.content else {
            return Err(malformed(&holdfast_proto::WireError::Missing("call")));
        };
        let context = holdfast_trace::Context {
            parent: std::mem::take(&mut call.traceparent),
            state: std::mem::take(&mut call.tracestate),
        };
        let permit = self.host.admit_call()?;
        let is_packed = !call.packed.is_empty();
        let padding = if is_packed { Vec::new() } else { std::mem::take(&mut call.shards) };
        let (deadline, batch) = wire::read_call(call).map_err(|error| malformed(&error))?;
        let number = part.number;
        if batch.is_empty() {
            // An empty call is a probe, which checks that the node responds and knows the session.
            // Its padding is sent back, to check that large packets pass in both directions.
            let reply = v1::CallReply { shards: padding, ..v1::CallReply::default() };
            let answer = FramePart::new(number, PartKind::Reply, &reply);
            return Ok(ReplyPart::last(answer));
        }
        Counter::PeerCalls.count(1);
        let node = self.host.node()?;
        let deadline = deadline.min(Duration::from_micros(limits::CALL_MICROS));
        let span = || holdfast_trace::span!("fabric.serve", otel.kind = "server", method = "call");
        let span = holdfast_trace::incoming(&context, span);
        let asked = batch.len();
        let is_heavy = is_heavy(&batch);
        // The span that the node opens for these requests becomes a child of `span`.
        let answers = span.in_scope(|| node.ask(deadline, batch));
        let _held = (room, permit);
        let called =
            RunningCall { number, answers, asked, left: asked, is_heavy, is_packed, span, _held };
        Ok(called.next())
    }
}

/// Whether a call costs enough to be worth a task of its own.
fn is_heavy(batch: &[(DriveId, DriveRequest)]) -> bool {
    let is_scan = |(_, request): &(DriveId, DriveRequest)| matches!(request, DriveRequest::Scan(_));
    batch.len() >= HEAVY_CALL_REQUESTS || batch.iter().any(is_scan)
}

/// A call that the drives are executing.
struct RunningCall {
    number: u64,
    answers: Answers,
    asked: usize,
    /// The number of requests without a result.
    left: usize,
    is_heavy: bool,
    is_packed: bool,
    span: tracing::Span,
    _held: (Arc<OwnedSemaphorePermit>, OwnedSemaphorePermit),
}

impl RunningCall {
    fn next(mut self) -> BoxFuture<'static, ReplyPart> {
        let span = self.span.clone();
        let is_heavy = self.is_heavy;
        let answer = async move {
            let said = self.answers.next().await.expect("a node answers every request");
            self.left -= said.len();
            let results = said.iter().map(|(_, result)| result);
            let packed = self.is_packed.then(|| wire::packed_reply::reply(results)).flatten();
            let mut reply = packed.unwrap_or_else(|| reply(&said));
            reply.more = self.left > 0;
            if said.len() < self.asked || !said.iter().is_sorted_by_key(|(place, _)| *place) {
                reply.places = said.iter().map(|(place, _)| *place as u32).collect();
            }
            let part = FramePart::new(self.number, PartKind::Reply, &reply);
            ReplyPart { part, more: reply.more.then(|| self.next()) }
        };
        if !is_heavy {
            return Box::pin(answer.instrument(span));
        }
        let task = tokio::spawn(answer.instrument(span));
        Box::pin(async move {
            match task.await.map_err(JoinError::try_into_panic) {
                Ok(part) => part,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and ends this task, too.
                Err(Err(_)) => std::future::pending().await,
            }
        })
    }
}

/// Encodes results within the message size limit. Those that do not fit are replaced by an error.
fn reply(said: &node::AnswerPart) -> v1::CallReply {
    /// The tag and length of a result, and space for the error that may replace it.
    const OVERHEAD_BYTES: usize = 256;
    let mut left = limits::CONTROL_MESSAGE_BYTES_MAX;
    let fitting = said.iter().map(|(_, result)| {
        let message = wire::result(result);
        let bytes = message.encoded_len() + OVERHEAD_BYTES;
        match left.checked_sub(bytes) {
            Some(rest) => {
                left = rest;
                message
            }
            None => wire::result(&Err(DriveError::failed(
                DriveId::NIL,
                ErrorClass::Overloaded,
                "the response exceeds the message size limit; request less at a time",
            ))),
        }
    });
    v1::CallReply { results: fitting.collect(), ..Default::default() }
}
