//! What clients do, as it happens: every request is counted by its operation, and told to whoever listens.
//!
//! ```text
//! head of a request --> Activity::begin --> its operation is known --> its response is gone
//!                                           in flight                  counted, told
//! ```

pub mod buckets;
pub(crate) mod counted_body;
pub mod counters;
pub(crate) mod judgement;
pub mod memory;
pub(crate) mod shown;
pub(crate) mod timers;

use std::{
    cell::LazyCell,
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
};

use holdfast_types::{seam::Clock, view::RequestView};
use http::{HeaderValue, Method, Response, header, request::Parts};
use parking_lot::{Mutex, RwLock};
use tokio::sync::broadcast;

use crate::activity::{
    buckets::{BucketRow, BucketSlot, CountedBuckets},
    counters::{RequestCounters, RequestOutcome},
    judgement::{JudgementTexts, Judgements, Witness},
    memory::RequestMemory,
    timers::{RequestTimers, WaitTimer},
};

/// The operation of requests to administrative paths.
pub const ADMIN: &str = "Admin";

/// The operation of requests that were refused before theirs was known: their signature, host or path was wrong, or
/// there was no room.
pub const REJECTED: &str = "Rejected";

/// The operation of requests for one that S3 has and this gateway has not.
pub const NOT_IMPLEMENTED: &str = "NotImplemented";

/// The status of a request whose client left before there was a response.
pub(crate) const CLIENT_LEFT: u16 = 499;

/// By what those are known who do not sign.
pub(crate) const ANONYMOUS: &str = "anonymous";

/// S3's code for "there is no room now".
const SLOW_DOWN: &str = "SlowDown";

/// A listener may be this many requests behind. It then misses the oldest, and is told how many.
const BACKLOG_MAX: usize = 4096;

/// The most bytes that are told of a path, a query, a key or a client's name. The path of the longest key has some 3,100.
/// Anybody may send more, and what is told is remembered, too.
const TEXT_BYTES_MAX: usize = 4096;

/// The address that a request's connection came from. The listener adds it to the request's extensions.
#[derive(Debug, Clone, Copy)]
pub struct ClientAddress(pub IpAddr);

/// The activity of a node's clients.
pub struct Activity {
    clock: Arc<dyn Clock>,
    node: String,
    operations: RwLock<BTreeMap<&'static str, Arc<RequestCounters>>>,
    listeners: broadcast::Sender<Arc<RequestView>>,
    slowed_down: AtomicU64,
    buckets: CountedBuckets,
    /// The slow and failed requests of the last minutes.
    pub memory: RequestMemory,
}

impl Activity {
    /// The activity at the node with this URL.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, node: String) -> Arc<Self> {
        let listeners = broadcast::Sender::new(BACKLOG_MAX);
        let (operations, slowed_down) = (RwLock::default(), AtomicU64::new(0));
        let (buckets, memory) = Default::default();
        Arc::new(Self { clock, node, operations, listeners, slowed_down, buckets, memory })
    }

    /// Every request that begins from now on, when it has ended. While nobody listens, telling costs nothing.
    #[must_use]
    pub fn listen(&self) -> broadcast::Receiver<Arc<RequestView>> {
        self.listeners.subscribe()
    }

    /// Tells listeners of something that this node did without a request.
    pub(crate) fn report(&self, record: impl FnOnce() -> RequestView) {
        if self.listeners.receiver_count() > 0 {
            let began_at = self.clock.wall_micros();
            let view = RequestView { node: self.node.clone(), began_at, ..record() };
            // Nobody may listen any more.
            let _ = self.listeners.send(Arc::new(view));
        }
    }

    /// The counters of every operation that was asked for since the start, by its name.
    #[must_use]
    pub fn operations(&self) -> Vec<(&'static str, Arc<RequestCounters>)> {
        self.operations.read().iter().map(|(name, counters)| (*name, counters.clone())).collect()
    }

    /// The counters of each operation in each bucket, as far as there is room to tell them apart.
    #[must_use]
    pub fn buckets(&self) -> Vec<BucketRow> {
        self.buckets.rows()
    }

    /// How many requests were told to come back later, for there was no room for them.
    #[must_use]
    pub fn slowed_down(&self) -> u64 {
        self.slowed_down.load(Relaxed)
    }

    /// The activity of one request, whose head is there.
    pub(crate) fn begin(self: &Arc<Self>, parts: &Parts, request_id: &str) -> Arc<RequestActivity> {
        let is_heard = self.listeners.receiver_count() > 0;
        Arc::new(RequestActivity {
            head: RequestHead::of(parts, request_id, is_heard),
            is_heard,
            timers: RequestTimers::new(self.clock.clone()),
            all: self.clone(),
            began_at: self.clock.wall_micros(),
            began: self.clock.monotonic_micros(),
            operation: OnceLock::new(),
            bucket: OnceLock::new(),
            access_key: OnceLock::new(),
            signer: OnceLock::new(),
            judgements: Judgements::default(),
            resource: Mutex::default(),
            error: OnceLock::new(),
            received_bytes: AtomicU64::new(0),
        })
    }

    fn counters(&self, operation: &'static str) -> Arc<RequestCounters> {
        if let Some(known) = self.operations.read().get(operation) {
            return known.clone();
        }
        self.operations.write().entry(operation).or_default().clone()
    }
}

/// What is told of a request's head.
struct RequestHead {
    request_id: String,
    method: Method,
    path: String,
    query: String,
    user_agent: String,
    client: Option<IpAddr>,
}

impl RequestHead {
    /// What nobody but a listener wants to know is left out unless `is_heard`.
    fn of(parts: &Parts, request_id: &str, is_heard: bool) -> Self {
        let agent = parts.headers.get(header::USER_AGENT).filter(|_| is_heard);
        let agent = agent.map(HeaderValue::as_bytes);
        let query = parts.uri.query().filter(|_| is_heard);
        Self {
            request_id: request_id.to_owned(),
            method: parts.method.clone(),
            path: beginning(&shown::path(parts.uri.path())),
            client: parts.extensions.get().map(|ClientAddress(address)| address.to_canonical()),
            query: query.map(|query| beginning(&shown::query(query))).unwrap_or_default(),
            user_agent: beginning(&String::from_utf8_lossy(agent.unwrap_or_default())),
        }
    }
}

/// As much of a text as is told.
fn beginning(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// Who sends a request.
pub(crate) struct Requester {
    /// By what he is known: `user`, `session`.
    pub(crate) identity: &'static str,
    /// His name; empty for strangers.
    pub(crate) user: String,
}

/// The activity of one request.
pub(crate) struct RequestActivity {
    all: Arc<Activity>,
    began_at: u64,
    began: u64,
    operation: OnceLock<(&'static str, Arc<RequestCounters>)>,
    bucket: OnceLock<BucketSlot>,
    access_key: OnceLock<String>,
    signer: OnceLock<Requester>,
    judgements: Judgements,
    /// Bucket and key.
    resource: Mutex<(String, String)>,
    error: OnceLock<String>,
    /// Bytes of its body that came.
    received_bytes: AtomicU64,
    pub(crate) timers: RequestTimers,
    head: RequestHead,
    /// Whether somebody listened when it began.
    is_heard: bool,
}

impl RequestActivity {
    /// Where it came from.
    pub(crate) const fn client(&self) -> Option<IpAddr> {
        self.head.client
    }

    /// Its path, as it may be shown.
    pub(crate) fn path(&self) -> &str {
        &self.head.path
    }

    /// The request's operation is known now.
    pub(crate) fn name(&self, operation: &'static str) {
        self.operation.get_or_init(|| {
            let counters = self.all.counters(operation);
            counters.enter();
            (operation, counters)
        });
    }

    /// Which bucket and key it is about, as far as that is known. An empty one is none.
    pub(crate) fn concern(&self, bucket: &str, key: &str) {
        if self.is_heard {
            *self.resource.lock() = (beginning(bucket), beginning(&shown::path(key)));
        }
    }

    /// The request's operation is known now, and in which bucket it is.
    pub(crate) fn name_within(&self, operation: &'static str, bucket: Option<&str>) {
        self.name(operation);
        // A place that is not kept would stay in flight.
        let bucket = bucket.filter(|_| self.bucket.get().is_none());
        if let Some(place) = bucket.and_then(|bucket| self.all.buckets.place(bucket, operation)) {
            let _ = self.bucket.set(place);
        }
    }

    /// The access key that signed it; empty for an anonymous request.
    pub(crate) fn access_key(&self) -> &str {
        self.access_key.get().map_or("", String::as_str)
    }

    /// Whose signature it has.
    pub(crate) fn sign(&self, access_key: &str) {
        let _ = self.access_key.set(access_key.to_owned());
    }

    /// Who it is from. What only a listener wants to know may then be left out.
    pub(crate) fn introduce(&self, signer: Requester) {
        let _ = self.signer.set(signer);
    }

    /// Whether somebody listens.
    pub(crate) const fn is_heard(&self) -> bool {
        self.is_heard
    }

    /// Hears what is decided about it.
    pub(crate) fn witness(self: &Arc<Self>) -> Witness {
        Witness::new(self.is_heard.then(|| self.clone()))
    }

    /// By what its sender is known, and his name.
    fn sender(&self) -> (&'static str, &str) {
        match (self.signer.get(), self.access_key.get()) {
            (Some(signer), _) => (signer.identity, &signer.user),
            (None, Some(nothing)) if nothing.is_empty() => (ANONYMOUS, ""),
            (None, _) => ("", ""),
        }
    }

    /// Whether it was allowed, as far as that was decided, and by what.
    fn decision(&self, status: u16) -> (&'static str, JudgementTexts) {
        let is_known = self.access_key.get().is_some();
        let is_refused = status == 403 || (!is_known && (400..CLIENT_LEFT).contains(&status));
        match self.judgements.last_word() {
            Some((true, judgement)) => ("refused", judgement),
            // By something else than rights, such as a clock that is wrong.
            _ if is_refused => ("refused", JudgementTexts::default()),
            Some((false, judgement)) => ("allowed", judgement),
            None if status < 400 => ("allowed", JudgementTexts::default()),
            None => ("", JudgementTexts::default()),
        }
    }

    /// S3's code of the error that it gets.
    pub(crate) fn fail(&self, code: &str) {
        if code == SLOW_DOWN {
            self.all.slowed_down.fetch_add(1, Relaxed);
        }
        let _ = self.error.set(code.to_owned());
    }
}

/// Tells the end of a request when dropped.
pub(crate) struct RequestEnd {
    activity: Arc<RequestActivity>,
    status: u16,
    /// The response's `x-amz-version-id`.
    version_id: Option<HeaderValue>,
    first_byte_micros: Option<u64>,
    sent_bytes: u64,
    is_complete: bool,
    reading: WaitTimer,
    reading_micros: u64,
}

impl RequestEnd {
    /// A request without response.
    pub(crate) fn new(activity: Arc<RequestActivity>) -> Self {
        Self {
            activity,
            status: CLIENT_LEFT,
            version_id: None,
            first_byte_micros: None,
            sent_bytes: 0,
            is_complete: false,
            reading: WaitTimer::default(),
            reading_micros: 0,
        }
    }

    /// Notes whether there were bytes of the response's body.
    pub(crate) fn read<T>(&mut self, polled: &Poll<T>) {
        let waited = self.reading.note(polled, &*self.activity.all.clock);
        self.reading_micros += waited.unwrap_or_default();
    }

    /// The response's head is there.
    pub(crate) fn answer<B>(&mut self, response: &Response<B>) {
        let RequestActivity { all, began, .. } = &*self.activity;
        self.status = response.status().as_u16();
        self.version_id = response.headers().get("x-amz-version-id").cloned();
        self.first_byte_micros = Some(all.clock.monotonic_micros().saturating_sub(*began));
    }

    /// Some of the response's body went; `is_complete` when there is no more.
    pub(crate) const fn send(&mut self, bytes: u64, is_complete: bool) {
        self.sent_bytes += bytes;
        self.is_complete = is_complete;
    }

    fn view(&self, duration_micros: u64) -> RequestView {
        let activity = &self.activity;
        let (bucket, key) = activity.resource.lock().clone();
        let head = &activity.head;
        let (identity, user) = activity.sender();
        let (decision, judgement) = activity.decision(self.status);
        let version_id = self.version_id.as_ref().and_then(|id| id.to_str().ok());
        RequestView {
            node: activity.all.node.clone(),
            request_id: head.request_id.clone(),
            began_at: activity.began_at,
            operation: activity.operation.get().map_or(REJECTED, |known| known.0).to_owned(),
            method: head.method.to_string(),
            path: head.path.clone(),
            query: head.query.clone(),
            bucket,
            key,
            version_id: version_id.map_or_else(|| beginning(&judgement.version_id), str::to_owned),
            status: self.status,
            error: activity.error.get().cloned().unwrap_or_default(),
            received_bytes: activity.received_bytes.load(Relaxed),
            sent_bytes: self.sent_bytes,
            is_complete: self.is_complete,
            first_byte_micros: self.first_byte_micros.unwrap_or(duration_micros),
            duration_micros,
            times: activity.timers.view(self.reading_micros),
            client: head.client.map(|address| address.to_string()).unwrap_or_default(),
            access_key: activity.access_key.get().cloned().unwrap_or_default(),
            user_agent: head.user_agent.clone(),
            identity: identity.to_owned(),
            user: user.to_owned(),
            decision: decision.to_owned(),
            why: judgement.why,
            action: judgement.action,
            resource: beginning(&shown::path(&judgement.resource)),
            parts: activity.judgements.parts(),
        }
    }
}

/// A request as it is remembered: a thousand keys would take much room.
fn remembered(view: &Arc<RequestView>) -> Arc<RequestView> {
    match view.parts.is_empty() {
        true => Arc::clone(view),
        false => Arc::new(RequestView { parts: Vec::new(), ..RequestView::clone(view) }),
    }
}

impl Drop for RequestEnd {
    fn drop(&mut self) {
        let activity = &self.activity;
        activity.name(REJECTED);
        let Some((operation, counters)) = activity.operation.get() else { return };
        let now = activity.all.clock.monotonic_micros();
        let duration_micros = now.saturating_sub(activity.began);
        let outcome = RequestOutcome {
            status: self.status,
            received_bytes: activity.received_bytes.load(Relaxed),
            sent_bytes: self.sent_bytes,
            first_byte_micros: self.first_byte_micros,
            duration_micros,
        };
        counters.leave(&outcome);
        if let Some(place) = activity.bucket.get() {
            activity.all.buckets.count(place, operation, &outcome);
        }
        let view = LazyCell::new(|| Arc::new(self.view(duration_micros)));
        if activity.is_heard {
            // Nobody may listen any more.
            let _ = activity.all.listeners.send(Arc::clone(&view));
        }
        if *operation != ADMIN {
            // Until its response began, and while drives let the response wait.
            let own = self.first_byte_micros.unwrap_or(duration_micros) + self.reading_micros;
            let own = own.saturating_sub(activity.timers.receiving_micros());
            activity.all.memory.note(now, self.status, own, || remembered(&view));
        }
    }
}
