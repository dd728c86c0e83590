//! The client's side of an *exchange*: a stream of *calls* to one peer, with replies in any order.
//! A call is a batch of requests to drives.
//!
//! ```text
//! queued --the stream takes the call--> pending --the peer responds--> a reply, or Refused
//!    | stream lost                         | stream lost
//!    v                                     v
//! NotSent                                 Lost
//! ```
//! A call that never left the queue was certainly not sent. Once it has left, its outcome is
//! unknown until its reply arrives. If the reply has several parts, the call is pending until the
//! last part arrives.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use holdfast_proto::v1;
use holdfast_trace::Counter;
use holdfast_types::{ErrorClass, limits};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
};
use tonic::{Status, body::Body, transport::Channel};

use crate::{
    settings::{CALLS_QUEUED, EXCHANGE_MESSAGE_BYTES_MAX},
    wire::{
        self,
        auth::{Direction, FrameMac},
        fault::CallFault,
        frame::{HEADER_BYTES, MessageReader},
        sealed::{self, FrameBody, FramePart, FrameSigner, PartKind, PartMaker, QueuedPart},
    },
};

use super::signer::{CallSigner, accepted, end_of, signed};

/// The method of an exchange.
pub(crate) const EXCHANGE_PATH: &str = "/holdfast.fabric.v1.Control/Exchange";

type CallOutcome = Result<PartialReply, CallFault>;

/// A part of the reply to a call, and access to the rest.
pub struct PartialReply {
    /// The results of some requests, or of all.
    pub reply: v1::CallReply,
    /// The rest of the reply; `None` if this is the last part.
    pub more: Option<RemainingReply>,
}

/// The rest of a reply. Dropping it stops waiting for the rest.
pub struct RemainingReply {
    next: oneshot::Receiver<CallOutcome>,
    /// The pending calls and this call's number, so that dropping this value removes the call. It
    /// is cleared when the next part arrives, because that part's [`RemainingReply`] takes over.
    call: Option<(PendingCalls, u64)>,
}

impl RemainingReply {
    /// Waits for the next part, without a timeout.
    pub async fn next(mut self) -> CallOutcome {
        let outcome = (&mut self.next).await;
        self.call = None;
        outcome.unwrap_or_else(|_| Err(lost()))
    }
}

impl Drop for RemainingReply {
    fn drop(&mut self) {
        if let Some((pending, number)) = &self.call {
            drop(ForgetCall(pending, *number));
        }
    }
}

/// Sends the outcome to a caller. Dropping it unused reports that the call was not sent.
struct ReplySender(Option<oneshot::Sender<CallOutcome>>);

impl ReplySender {
    fn send_outcome(mut self, outcome: CallOutcome) {
        if let Some(caller) = self.0.take() {
            // The caller may have gone.
            let _ = caller.send(outcome);
        }
    }
}

impl Drop for ReplySender {
    fn drop(&mut self) {
        if let Some(caller) = self.0.take() {
            let why = "the connection was lost before the call was sent";
            let _ = caller.send(Err(CallFault::NotSent(why.to_owned())));
        }
    }
}

/// A call on its way to the stream.
pub(crate) struct QueuedCall {
    part: FramePart,
    number: u64,
    answer: ReplySender,
}

/// The calls that were sent and await a reply; `None` once the stream is lost.
type PendingCalls = Arc<Mutex<Option<HashMap<u64, ReplySender>>>>;

/// Marks a call as pending at the moment when it leaves the queue.
struct Sending(PendingCalls);

impl PartMaker for Sending {
    type Item = QueuedCall;

    fn part(&mut self, asked: QueuedCall) -> Option<FramePart> {
        let caller_waits = asked.answer.0.as_ref().is_some_and(|caller| !caller.is_closed());
        if !caller_waits {
            return None;
        }
        // If the stream is lost already, dropping the sender reports that the call was not sent.
        self.0.lock().as_mut()?.insert(asked.number, asked.answer);
        Some(asked.part)
    }
}

/// One stream of calls to a peer.
pub struct Exchange {
    queue: mpsc::Sender<QueuedPart<QueuedCall>>,
    pending: PendingCalls,
    next: AtomicU64,
    reader: JoinHandle<()>,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.reader.abort();
        lose(&self.pending, "the session was closed");
    }
}

/// Removes a pending call when its caller stops waiting.
struct ForgetCall<'a>(&'a PendingCalls, u64);

impl Drop for ForgetCall<'_> {
    fn drop(&mut self) {
        let answer = self.0.lock().as_mut().and_then(|calls| calls.remove(&self.1));
        if let Some(answer) = answer {
            answer.send_outcome(Err(CallFault::Lost("the caller has disconnected".to_owned())));
        }
    }
}

impl Exchange {
    /// Opens the stream on `channel`. `broken` is set when the stream ends.
    ///
    /// # Errors
    /// The peer's refusal, or an error of the transport.
    pub async fn open(
        channel: Channel,
        signer: &CallSigner,
        broken: watch::Sender<bool>,
    ) -> Result<Self, Status> {
        // The first message is empty, because the signed headers are all that the peer needs.
        let opening = Bytes::from_static(&[0; HEADER_BYTES]);
        let (queue, waiting) = mpsc::channel(CALLS_QUEUED);
        let pending: PendingCalls = Arc::new(Mutex::new(Some(HashMap::new())));
        let stamped = signer.stamp();
        let mac = |direction| FrameMac::new(signer.key(), direction, stamped.number);
        let frame_signer = FrameSigner::new(mac(Direction::Ask), signer.clock());
        let body = FrameBody::new(Some(opening), waiting, Sending(pending.clone()), frame_signer);
        let request = signed(signer, stamped, EXCHANGE_PATH, &[], Body::new(body));
        let messages = accepted(channel, request).await?;
        let reading = read(messages, mac(Direction::Answer), pending.clone(), broken);
        let reader = tokio::spawn(Counter::CallingExchange.time_future(reading));
        Ok(Self { queue, pending, next: AtomicU64::new(1), reader })
    }

    /// The number of calls that are queued.
    pub fn waiting(&self) -> usize {
        CALLS_QUEUED - self.queue.capacity()
    }

    /// Calls the peer, and waits for the first part of the reply without a timeout.
    pub async fn call(&self, call: &v1::CallRequest) -> CallOutcome {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let part = FramePart::new(number, PartKind::Call, call);
        let (sender, answer) = oneshot::channel();
        let forget = ForgetCall(&self.pending, number);
        // A closed queue drops the call, and its dropped `ReplySender` reports it as not sent.
        let _ = self
            .queue
            .send(Ok(QueuedCall { part, number, answer: ReplySender(Some(sender)) }))
            .await;
        let outcome = answer.await;
        std::mem::forget(forget);
        outcome.unwrap_or_else(|_| Err(lost()))
    }
}

fn lost() -> CallFault {
    CallFault::Lost("the connection was lost".to_owned())
}

/// Reports all sent calls as lost. No call is sent from now on.
fn lose(pending: &PendingCalls, why: &str) {
    let lost = pending.lock().take();
    for answer in lost.into_iter().flatten().map(|(_, answer)| answer) {
        answer.send_outcome(Err(CallFault::Lost(why.to_owned())));
    }
}

/// Delivers replies until the stream ends or the session is given up.
async fn read(
    mut messages: MessageReader<Body>,
    mut mac: FrameMac,
    pending: PendingCalls,
    broken: watch::Sender<bool>,
) {
    let mut watched = broken.subscribe();
    let over = async {
        // The wait cannot fail, because this task keeps the sender `broken` alive.
        let _ = watched.wait_for(|over| *over).await;
    };
    tokio::pin!(over);
    let why = loop {
        let message = tokio::select! {
            message = messages.next_without_timeout(EXCHANGE_MESSAGE_BYTES_MAX) => message,
            _ = &mut over => break "the connection was lost".to_owned(),
        };
        let message = match message {
            Ok(Some(message)) => message.into_bytes(),
            Ok(None) => break end_of(messages.trailers()).message().to_owned(),
            Err(status) => break crate::wire::fault::describe(&status),
        };
        match sealed::open(&mut mac, message) {
            Ok((_, parts)) => parts.into_iter().for_each(|part| deliver(&pending, part)),
            Err(status) => break status.message().to_owned(),
        }
    };
    lose(&pending, &why);
    broken.send_replace(true);
}

fn deliver(pending: &PendingCalls, part: v1::ExchangePart) {
    use v1::exchange_part::Content;
    let mut calls = pending.lock();
    let answer = calls.as_mut().and_then(|calls| calls.remove(&part.number));
    // The caller has stopped waiting, for example at its deadline.
    let Some(answer) = answer else { return };
    let outcome = match part.content {
        Some(Content::Reply(reply)) => {
            let more = reply.more.then(|| {
                let (sender, next) = oneshot::channel();
                let calls = calls.as_mut().expect("the call was just found in this map");
                calls.insert(part.number, ReplySender(Some(sender)));
                RemainingReply { next, call: Some((pending.clone(), part.number)) }
            });
            Ok(PartialReply { reply, more })
        }
        Some(Content::Refused(error)) => match wire::read_drive_error(&error) {
            Ok(error) => Err(CallFault::Refused(error)),
            Err(error) => Err(CallFault::Lost(error.to_string())),
        },
        _ => Err(CallFault::Lost("the response is invalid".to_owned())),
    };
    // Unlock first. If the caller is gone, `send_outcome` drops the `RemainingReply`, whose
    // destructor takes this lock.
    drop(calls);
    answer.send_outcome(outcome);
}

const _: () = assert!(EXCHANGE_MESSAGE_BYTES_MAX > limits::CONTROL_MESSAGE_BYTES_MAX);

/// Encodes the refusal of call `number` for the stream (see `wire::sealed`).
pub fn refused(number: u64, status: &Status) -> FramePart {
    let class = holdfast_proto::status::class_named(status).unwrap_or(ErrorClass::Internal);
    let error = holdfast_drive_api::DriveError::failed(
        holdfast_types::DriveId::NIL,
        class,
        status.message().to_owned(),
    );
    FramePart::new(number, PartKind::Refused, &wire::drive_error(&error))
}
