//! Admission control: limits how many requests the gateway processes at once.
//!
//! A request waits in a queue for its *turn*, the permit to be processed. An S3 request with a body
//! first needs an upload slot. An anonymous request also needs an [`AnonymousPermit`], which limits
//! anonymous requests to a share of the turns.
//!
//! ```text
//! arrives --> waits for its turn --> is processed --> its response is sent --> done
//!             '------ an anonymous request holds its `AnonymousPermit` throughout -------'
//! ```
//!
//! Some bodies are read before admission, under the separate limits of
//! [`crate::body::waiting_room`]: forms, because their sender is not known yet, and bodies without
//! a declared length.

use std::{
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use futures::StreamExt as _;
use holdfast_engine_api::{
    fair_pool::{PoolGrant, UserSlots},
    wait_queue::WaitQueue,
    waits,
};
use holdfast_types::limits;
use http::{Method, Response, Version, header, request::Parts};
use hyper::body::Body as _;
use s3s::S3Result;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    activity::timers::RequestTimers,
    body::{
        memory_budget::{ANONYMOUS_CLIENTS, HeldBytes, MemoryBudget},
        waiting_room::{RoomPermit, WaitingRoom},
    },
    error::{self, cut_off},
    idle_timeout::IDLE_MAX,
    post_form::HELD_BYTES,
};

/// The longest body that is accepted without a declared length.
const UNMEASURED_BYTES_MAX: usize = 1 << 20;

/// The most bodies that are read at once in each [`WaitingRoom`]. While a body is read there, its
/// request does not count as in flight.
const ROOM_MAX: usize = 64;

/// `1 / UNREAD_BYTES_SHARE` of the memory for buffered request data is set aside for bodies whose
/// sender is not authenticated.
const UNREAD_BYTES_SHARE: usize = 8;

/// The length of the queue, as a multiple of the limit on requests in flight. Each waiting request
/// costs a connection, its headers and a task.
const WAITING_SHARE: usize = 16;

/// Waiting HTTP/2 uploads have a budget of their own, `1 / WAITING_BYTES_SHARE` of the memory for
/// buffered request data. Few S3 clients use HTTP/2.
const WAITING_BYTES_SHARE: usize = 8;

/// The limit on responses being sent, as a multiple of the limit on requests in flight. A slowly
/// read response costs only a task, because the engine limits its memory. A response beyond this
/// limit keeps its request's turn.
const LEAVING_SHARE: usize = 16;

/// Anonymous requests get at most `1 / ANONYMOUS_SHARE` of the turns and of the connections, so
/// that they cannot lock out authenticated clients.
const ANONYMOUS_SHARE: usize = 4;

/// S3 requests with a body must leave `1 / READS_SHARE` of the turns to other requests, so that
/// slow uploads cannot block reads.
const READS_SHARE: usize = 8;

/// The queues, permits and memory budgets that limit incoming requests.
pub(crate) struct RequestAdmission {
    /// The queue for turns.
    line: WaitQueue,
    /// The upload slots. An S3 request with a body takes one before it enters `line`.
    uploads: UserSlots,
    /// Memory for request data that must be buffered before it can be processed.
    pub(crate) held: MemoryBudget,
    /// Memory for the data that HTTP/2 uploads send while they wait in a queue.
    waiting: MemoryBudget,
    /// Bodies that are being read for an anonymous sender, or for one who is not yet known.
    unread: WaitingRoom,
    /// Bodies of signed requests that are being read to find their length.
    unmeasured: WaitingRoom,
    /// Responses whose bodies are being sent.
    leaving: WaitQueue,
    /// Anonymous requests, from their headers to the last byte of their response.
    anonymous_requests: Arc<Semaphore>,
    /// The anonymous requests that are being processed.
    anonymous_queue: WaitQueue,
}

/// The permit of an anonymous request. It is held until the response has been sent, because the
/// client may read slowly.
pub(crate) struct AnonymousPermit {
    _present: OwnedSemaphorePermit,
    /// The permit from [`RequestAdmission::anonymous_queue`].
    _worked_on: Option<OwnedSemaphorePermit>,
}

/// The permits that a request holds until its response has been sent.
pub(crate) struct AdmissionPermit {
    _turn: OwnedSemaphorePermit,
    _anonymous_permit: Option<AnonymousPermit>,
}

impl AdmissionPermit {
    /// Keeps the given permits until the response has been sent. `turn` is either the request's
    /// turn, or the sending permit that replaced the turn in [`RequestAdmission::leave`].
    pub(crate) const fn new(
        turn: OwnedSemaphorePermit,
        anonymous_permit: Option<AnonymousPermit>,
    ) -> Self {
        Self { _turn: turn, _anonymous_permit: anonymous_permit }
    }
}

impl RequestAdmission {
    pub(crate) fn new(requests_max: usize, held_bytes_max: usize, connections_max: usize) -> Self {
        let waiting = WAITING_SHARE * requests_max.max(1);
        let leaving = LEAVING_SHARE * requests_max;
        let anonymous_requests = (leaving.min(connections_max) / ANONYMOUS_SHARE).max(1);
        let worked_on = (requests_max / ANONYMOUS_SHARE).max(1);
        let unread_bytes = held_bytes_max / UNREAD_BYTES_SHARE;
        Self {
            line: WaitQueue::new(requests_max, waiting, limits::ADMISSION_WAIT),
            uploads: UserSlots::new(requests_max - requests_max.div_ceil(READS_SHARE), waiting),
            held: MemoryBudget::new(held_bytes_max - unread_bytes),
            waiting: MemoryBudget::new(held_bytes_max / WAITING_BYTES_SHARE),
            unread: WaitingRoom::new((unread_bytes / HELD_BYTES).clamp(1, ROOM_MAX)),
            unmeasured: WaitingRoom::new(ROOM_MAX),
            leaving: WaitQueue::new(leaving, 0, limits::ADMISSION_WAIT),
            anonymous_requests: Arc::new(Semaphore::new(anonymous_requests)),
            anonymous_queue: WaitQueue::new(worked_on, anonymous_requests, limits::ADMISSION_WAIT),
        }
    }

    /// Returns a permit to read a body whose sender is anonymous or not yet known.
    pub(crate) fn unread(&self, client: Option<IpAddr>) -> RoomPermit<'_> {
        let network = client.map(|client| network(client).to_string());
        self.unread.enter(network.unwrap_or_default().into())
    }

    /// Waits for the permit of an anonymous request. An HTTP/2 request with a body fails instead of
    /// waiting. Its data would arrive during the wait, and no memory is reserved for that data.
    pub(crate) async fn anonymous_permit(
        &self,
        parts: &Parts,
        timers: &RequestTimers,
    ) -> S3Result<AnonymousPermit> {
        if sends_body_while_queued(parts) {
            return self.try_anonymous_permit();
        }
        let present = self.anonymous_requests.clone().try_acquire_owned().map_err(|_| crowded())?;
        let turn = timers.queue(self.anonymous_queue.enter(1)).await.map_err(|_| crowded())?;
        Ok(AnonymousPermit { _present: present, _worked_on: Some(turn) })
    }

    /// As [`Self::anonymous_permit`], but fails instead of waiting. Use it for a request that
    /// cannot wait, or that already holds memory.
    pub(crate) fn try_anonymous_permit(&self) -> S3Result<AnonymousPermit> {
        let present = self.anonymous_requests.clone().try_acquire_owned().map_err(|_| crowded())?;
        let turn = self.anonymous_queue.try_enter(1).ok_or_else(crowded)?;
        Ok(AnonymousPermit { _present: present, _worked_on: Some(turn) })
    }

    /// Exchanges a request's turn for a permit to send its response, so that a slow reader does not
    /// hold a turn. The request keeps its turn if no such permit is free, or if the response has no
    /// body and is therefore sent at once.
    pub(crate) fn leave(
        &self,
        answer: Response<s3s::Body>,
        turn: OwnedSemaphorePermit,
        anonymous_permit: Option<AnonymousPermit>,
    ) -> (Response<s3s::Body>, AdmissionPermit) {
        let leaving = if answer.body().is_end_stream() { None } else { self.leaving.try_enter(1) };
        let Some(leaving) = leaving else {
            return (answer, AdmissionPermit::new(turn, anonymous_permit));
        };
        let anonymous_permit = anonymous_permit
            .map(|anonymous_permit| AnonymousPermit { _worked_on: None, ..anonymous_permit });
        (answer, AdmissionPermit::new(leaving, anonymous_permit))
    }

    /// Waits for the request's turn. An HTTP/2 client sends part of its body while it waits, and
    /// that memory is charged to the sender's account in the memory budget. `holder` yields the
    /// account's name, and is awaited only if such a request has to wait.
    pub(crate) async fn turn(
        &self,
        parts: &Parts,
        timers: &RequestTimers,
        holder: impl Future<Output = Arc<str>>,
    ) -> S3Result<OwnedSemaphorePermit> {
        if let Some(turn) = self.line.try_enter(1) {
            return Ok(turn);
        }
        let _held = self.hold_unread(parts, holder).await?;
        let turn = timers.queue(self.line.enter(1)).await;
        turn.map_err(|_| overloaded("too many requests in flight on this node"))
    }

    /// Waits for the slot that a request with a body needs before its [`Self::turn`]. The slots are
    /// shared fairly among users.
    pub(crate) async fn upload_slot(
        &self,
        parts: &Parts,
        timers: &RequestTimers,
        holder: impl Future<Output = Arc<str>>,
    ) -> S3Result<PoolGrant> {
        if let Some(slot) = self.uploads.try_take(&timers.drives) {
            return Ok(slot);
        }
        let _held = self.hold_unread(parts, holder).await?;
        let slot = timers.queue(Box::pin(self.uploads.take(&timers.drives))).await;
        slot.map_err(|_| overloaded("too many uploads in flight on this node"))
    }

    /// Memory for the bytes that an HTTP/2 client sends while its request waits.
    async fn hold_unread(
        &self,
        parts: &Parts,
        holder: impl Future<Output = Arc<str>>,
    ) -> S3Result<Option<HeldBytes>> {
        if !sends_body_while_queued(parts) {
            return Ok(None);
        }
        let mut held = self.waiting.account(holder.await);
        held.grow(unread_bytes(&parts.headers)).map_err(error::s3_error)?;
        Ok(Some(held))
    }

    /// Buffers a body that has no declared length, and sets `Content-Length`, which S3 requires.
    /// Fails if the body is longer than [`UNMEASURED_BYTES_MAX`].
    pub(crate) async fn measure(
        &self,
        parts: &mut Parts,
        body: &mut s3s::Body,
        held: &mut HeldBytes,
        client: Option<IpAddr>,
    ) -> S3Result<()> {
        let place = match &**held.holder() {
            ANONYMOUS_CLIENTS => self.unread(client),
            _ => self.unmeasured.enter(held.holder().clone()),
        };
        let pieces = std::mem::take(body).map(|piece| piece.map_err(|error| cut_off(&error)));
        let reading = tokio::time::timeout(IDLE_MAX, held.collect(pieces, UNMEASURED_BYTES_MAX, 1));
        let whole = read_in(&place, async {
            let late = "the body did not arrive in time; send a Content-Length header";
            let late = |_| error::coded("RequestTimeout", http::StatusCode::BAD_REQUEST, late);
            reading.await.map_err(late)?.map_err(error::s3_error)
        });
        let too_long =
            || error::coded("MissingContentLength", http::StatusCode::LENGTH_REQUIRED, "");
        let bytes = whole.await?.ok_or_else(too_long)?;
        parts.headers.insert(header::CONTENT_LENGTH, bytes.len().into());
        *body = bytes.into();
        Ok(())
    }
}

/// Runs `reading`, and cancels it if the waiting room gives the permit `place` to another request.
///
/// # Errors
/// The error of `reading`, or `SlowDown` if another request needed the permit.
pub(crate) async fn read_in<T>(
    place: &RoomPermit<'_>,
    reading: impl Future<Output = S3Result<T>>,
) -> S3Result<T> {
    let read = place.during(reading).await;
    read.unwrap_or_else(|| {
        Err(overloaded("the body did not arrive, and other requests needed its slot"))
    })
}

/// The key for per-client limits: the IPv4 address, or the IPv6 /64 prefix.
fn network(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from(u128::from(address) >> 64 << 64).into(),
        address => address,
    }
}

fn crowded() -> s3s::S3Error {
    overloaded("too many anonymous requests on this node")
}

pub(crate) fn overloaded(message: &str) -> s3s::S3Error {
    error::s3_error(waits::limit_reached(message.to_owned()))
}

/// Whether a PUT or POST declares no length. Its body then comes in HTTP chunks, or it has none.
pub(crate) fn lacks_declared_length(parts: &Parts) -> bool {
    !parts.headers.contains_key(header::CONTENT_LENGTH)
        && !parts.headers.contains_key("x-amz-decoded-content-length")
        && has_body(&parts.method)
}

/// Whether the client can send part of a body before the gateway reads it.
fn sends_body_while_queued(parts: &Parts) -> bool {
    parts.version == Version::HTTP_2 && has_body(&parts.method)
}

/// How many bytes of a body an HTTP/2 client may send before the gateway reads it.
fn unread_bytes(headers: &http::HeaderMap) -> usize {
    let length =
        headers.get(header::CONTENT_LENGTH).and_then(|text| text.to_str().ok()?.parse().ok());
    length.unwrap_or(usize::MAX).min(limits::UPLOAD_WINDOW_BYTES as usize)
}

/// Whether requests with this method can have a body.
pub(crate) const fn has_body(method: &Method) -> bool {
    matches!(*method, Method::PUT | Method::POST)
}
