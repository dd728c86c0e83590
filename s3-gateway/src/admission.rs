//! Who is let in, and when: a line for all, a smaller room for those who sign nothing.
//!
//! ```text
//! comes --> waits for its turn --> is worked on --> its answer is on its way --> gone
//!           '--------- a stranger has a place among strangers all the time --------'
//! ```
//! Some bodies are read before that, in rooms of their own ([`crate::body::waiting_room`]): forms, for nobody knows yet whose
//! they are, and what has no length.

use std::{
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use futures::StreamExt as _;
use holdfast_engine_api::{
    StoreError,
    fair_pool::{PoolGrant, UserSlots},
    wait_queue::WaitQueue,
};
use holdfast_types::limits;
use http::{Method, Response, Version, header, request::Parts};
use hyper::body::Body as _;
use s3s::S3Result;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    activity::timers::RequestTimers,
    body::{
        memory_budget::{HeldBytes, MemoryBudget, STRANGERS},
        waiting_room::{RoomPermit, WaitingRoom},
    },
    error::{self, cut_off},
    idle_timeout::IDLE_MAX,
    post_form::HELD_BYTES,
};

/// The longest body that is read without an announced length.
const UNMEASURED_BYTES_MAX: usize = 1 << 20;

/// The most bodies that are read in each of the rooms. They do not count among the requests in flight meanwhile.
const ROOM_MAX: usize = 64;

/// One byte in this many of those held of requests may be of forms that nobody has signed yet.
const UNREAD_BYTES_SHARE: usize = 8;

/// This many times as many requests as are worked on may wait for their turn. Each costs its connection, its head and a
/// task.
const WAITING_SHARE: usize = 16;

/// One byte in this many of those held of requests may be of uploads that wait. Clients seldom speak HTTP/2 to a store.
const WAITING_BYTES_SHARE: usize = 8;

/// This many times as many responses may be on their way. A body that is read slowly costs a task, for the engine
/// bounds its memory. Responses beyond that keep their place among the requests that are worked on.
const LEAVING_SHARE: usize = 16;

/// One in this many requests may be anonymous, and one in this many connections busy with them: whoever has no key must not
/// keep out those who have one.
const STRANGERS_SHARE: usize = 4;

/// One in this many requests in flight is never one with a body, so reads pass slow uploads.
const READS_SHARE: usize = 8;

/// Bounds for requests on their way in.
pub(crate) struct RequestAdmission {
    line: WaitQueue,
    /// Requests with a body take one of these before they enter `line`.
    uploads: UserSlots,
    /// For what came of requests before anything can be done with it.
    pub(crate) held: MemoryBudget,
    /// For what came of HTTP/2 uploads that wait for their turn.
    waiting: MemoryBudget,
    /// Bodies that are read before anybody knows whose they are, or that nobody signed.
    unread: WaitingRoom,
    /// Bodies without a length, of those who signed them.
    unmeasured: WaitingRoom,
    /// Responses whose bodies are on their way.
    leaving: WaitQueue,
    /// Anonymous requests, from their head to the last byte of their answer.
    strangers: Arc<Semaphore>,
    /// Those of them that are worked on.
    strangers_line: WaitQueue,
}

/// The place of a request that nobody signed. It lasts until the answer is gone: strangers may read slowly.
pub(crate) struct Stranger {
    _present: OwnedSemaphorePermit,
    /// Among those that are worked on.
    _worked_on: Option<OwnedSemaphorePermit>,
}

/// What a request holds until its answer is gone.
pub(crate) struct AdmissionPermit {
    _turn: OwnedSemaphorePermit,
    _stranger: Option<Stranger>,
}

impl AdmissionPermit {
    /// The place of a request with a short answer.
    pub(crate) const fn new(turn: OwnedSemaphorePermit, stranger: Option<Stranger>) -> Self {
        Self { _turn: turn, _stranger: stranger }
    }
}

impl RequestAdmission {
    pub(crate) fn new(requests_max: usize, held_bytes_max: usize, connections_max: usize) -> Self {
        let waiting = WAITING_SHARE * requests_max.max(1);
        let leaving = LEAVING_SHARE * requests_max;
        let strangers = (leaving.min(connections_max) / STRANGERS_SHARE).max(1);
        let worked_on = (requests_max / STRANGERS_SHARE).max(1);
        let unread_bytes = held_bytes_max / UNREAD_BYTES_SHARE;
        Self {
            line: WaitQueue::new(requests_max, waiting, limits::ADMISSION_WAIT),
            uploads: UserSlots::new(requests_max - requests_max.div_ceil(READS_SHARE), waiting),
            held: MemoryBudget::new(held_bytes_max - unread_bytes),
            waiting: MemoryBudget::new(held_bytes_max / WAITING_BYTES_SHARE),
            unread: WaitingRoom::new((unread_bytes / HELD_BYTES).clamp(1, ROOM_MAX)),
            unmeasured: WaitingRoom::new(ROOM_MAX),
            leaving: WaitQueue::new(leaving, 0, limits::ADMISSION_WAIT),
            strangers: Arc::new(Semaphore::new(strangers)),
            strangers_line: WaitQueue::new(worked_on, strangers, limits::ADMISSION_WAIT),
        }
    }

    /// A place among bodies that are read before anybody knows whose they are.
    pub(crate) fn unread(&self, client: Option<IpAddr>) -> RoomPermit<'_> {
        let network = client.map(|client| network(client).to_string());
        self.unread.enter(network.unwrap_or_default().into())
    }

    /// A place among anonymous requests, when its turn comes. Over HTTP/2 the beginning of a body would come meanwhile, and
    /// strangers get no memory for that: it is now or never.
    pub(crate) async fn stranger(
        &self,
        parts: &Parts,
        timers: &RequestTimers,
    ) -> S3Result<Stranger> {
        if brings_unread(parts) {
            return self.stranger_at_once();
        }
        let present = self.strangers.clone().try_acquire_owned().map_err(|_| crowded())?;
        let turn = timers.queue(self.strangers_line.enter(1)).await.map_err(|_| crowded())?;
        Ok(Stranger { _present: present, _worked_on: Some(turn) })
    }

    /// As [`Self::stranger`], for a request that cannot wait, or holds memory already.
    pub(crate) fn stranger_at_once(&self) -> S3Result<Stranger> {
        let present = self.strangers.clone().try_acquire_owned().map_err(|_| crowded())?;
        let turn = self.strangers_line.try_enter(1).ok_or_else(crowded)?;
        Ok(Stranger { _present: present, _worked_on: Some(turn) })
    }

    /// An answer and its place on its way. That is none of those that are worked on, as long as there is room. An answer without a body
    /// is gone at once, and keeps the place that it has.
    pub(crate) fn leave(
        &self,
        answer: Response<s3s::Body>,
        turn: OwnedSemaphorePermit,
        stranger: Option<Stranger>,
    ) -> (Response<s3s::Body>, AdmissionPermit) {
        let leaving = if answer.body().is_end_stream() { None } else { self.leaving.try_enter(1) };
        let Some(leaving) = leaving else {
            return (answer, AdmissionPermit::new(turn, stranger));
        };
        let stranger = stranger.map(|stranger| Stranger { _worked_on: None, ..stranger });
        (answer, AdmissionPermit::new(leaving, stranger))
    }

    /// The request's place among those that are worked on. Over HTTP/2 the beginning of a body comes while the request
    /// waits; there has to be memory for it, on the account of `holder`, who is asked for only then.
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

    /// The slot that a request with a body needs before its [`Self::turn`]. Users wait in turns.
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
        if !brings_unread(parts) {
            return Ok(None);
        }
        let mut held = self.waiting.account(holder.await);
        held.grow(unread_bytes(&parts.headers)).map_err(error::s3_error)?;
        Ok(Some(held))
    }

    /// S3 requires a length. A body that is small enough to be held gets the length that it turns out to have.
    pub(crate) async fn measure(
        &self,
        parts: &mut Parts,
        body: &mut s3s::Body,
        held: &mut HeldBytes,
        client: Option<IpAddr>,
    ) -> S3Result<()> {
        let place = match &**held.holder() {
            STRANGERS => self.unread(client),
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

/// Reads a body in its room.
///
/// # Errors
/// What is wrong with it, or that others needed its place.
pub(crate) async fn read_in<T>(
    place: &RoomPermit<'_>,
    reading: impl Future<Output = S3Result<T>>,
) -> S3Result<T> {
    let read = place.during(reading).await;
    read.unwrap_or_else(|| {
        Err(overloaded("the body did not arrive, and other requests needed its slot"))
    })
}

/// What one client has to himself: an address, and with IPv6 a network of them.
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
    error::s3_error(StoreError::Overloaded { message: message.to_owned() })
}

/// Whether nothing announces a length: the body comes in HTTP chunks, or there is none.
pub(crate) fn has_no_length(parts: &Parts) -> bool {
    !parts.headers.contains_key(header::CONTENT_LENGTH)
        && !parts.headers.contains_key("x-amz-decoded-content-length")
        && has_body(&parts.method)
}

/// Whether some of a body comes before anybody reads it.
fn brings_unread(parts: &Parts) -> bool {
    parts.version == Version::HTTP_2 && has_body(&parts.method)
}

/// The bytes of a body that an HTTP/2 client may send before anybody reads it.
fn unread_bytes(headers: &http::HeaderMap) -> usize {
    let length =
        headers.get(header::CONTENT_LENGTH).and_then(|text| text.to_str().ok()?.parse().ok());
    length.unwrap_or(usize::MAX).min(limits::UPLOAD_WINDOW_BYTES as usize)
}

/// Whether requests of this kind bring a body.
pub(crate) const fn has_body(method: &Method) -> bool {
    matches!(*method, Method::PUT | Method::POST)
}
