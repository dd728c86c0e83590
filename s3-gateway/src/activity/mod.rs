//! Request statistics. Every request is counted under its operation and, when it ends, reported to
//! the *listeners*, which are subscribers such as live traces and the audit log.
//!
//! ```text
//! headers arrive --> Activity::begin --> operation is known --> response was sent
//!                                        (counts as in flight)  (counted and reported)
//! ```

pub mod buckets;
pub(crate) mod counted_body;
pub mod counters;
pub(crate) mod judgement;
pub mod memory;
mod refusals;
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

use holdfast_types::{
    seam::Clock,
    view::{RefusalCause, RefusalSeries, RequestView},
};
use http::{HeaderValue, Method, Response, header, request::Parts};
use parking_lot::{Mutex, RwLock};
use tokio::sync::broadcast;

use crate::activity::{
    buckets::{BucketRow, BucketSlot, CountedBuckets},
    counters::{RequestCounters, RequestOutcome},
    judgement::{DecisionRecord, DecisionRecorder, Judgements},
    memory::RequestHistory,
    refusals::OngoingRefusals,
    timers::{RequestTimers, WaitTimer},
};

/// The operation name for admin requests.
pub const ADMIN: &str = "Admin";

/// The operation name for requests that ended before their operation was known, for example because
/// of a wrong signature or an overloaded node.
pub const REJECTED: &str = "Rejected";

/// The operation name for S3 operations that this gateway does not implement.
pub const NOT_IMPLEMENTED: &str = "NotImplemented";

/// The status of a request whose client left before there was a response.
pub(crate) const CLIENT_LEFT: u16 = 499;

/// The identity type of unsigned requests.
pub(crate) const ANONYMOUS: &str = "anonymous";

/// S3's error code for overload.
const SLOW_DOWN: &str = "SlowDown";

/// The most requests that a listener may fall behind. Beyond that it misses the oldest, and learns
/// how many.
const BACKLOG_MAX: usize = 4096;

/// The most bytes of a path, query, key or user agent that are reported. The path of the longest
/// key has about 3,100 bytes when it is percent-encoded. The limit is needed because any client can
/// send more, and reports are also kept in memory.
const TEXT_BYTES_MAX: usize = 4096;

/// The address that a request's connection came from. The HTTP server adds it to the request's
/// extensions.
#[derive(Debug, Clone, Copy)]
pub struct ClientAddress(pub IpAddr);

/// The headers in which proxies name a client's address and scheme.
pub(crate) const FORWARDING_HEADERS: [&str; 5] =
    ["forwarded", "x-forwarded-for", "x-forwarded-proto", "x-original-forwarded-for", "x-real-ip"];

/// The activity of a node's clients.
pub struct Activity {
    clock: Arc<dyn Clock>,
    node: String,
    operations: RwLock<BTreeMap<&'static str, Arc<RequestCounters>>>,
    listeners: broadcast::Sender<Arc<RequestView>>,
    slowed_down: AtomicU64,
    buckets: CountedBuckets,
    refusals: OngoingRefusals,
    /// The slow and failed requests of the last minutes.
    pub memory: RequestHistory,
}

impl Activity {
    /// Creates the statistics for the node whose URL is `node`.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, node: String) -> Arc<Self> {
        let listeners = broadcast::Sender::new(BACKLOG_MAX);
        let (operations, slowed_down) = (RwLock::default(), AtomicU64::new(0));
        let (buckets, refusals, memory) = Default::default();
        Arc::new(Self {
            clock,
            node,
            operations,
            listeners,
            slowed_down,
            buckets,
            refusals,
            memory,
        })
    }

    /// Subscribes to all requests that begin from now on. Each is delivered when it ends. Without a
    /// listener, the details for these reports are not collected.
    #[must_use]
    pub fn listen(&self) -> broadcast::Receiver<Arc<RequestView>> {
        self.listeners.subscribe()
    }

    /// Reports to listeners something that this node did without a request.
    pub(crate) fn report(&self, record: impl FnOnce() -> RequestView) {
        if self.listeners.receiver_count() > 0 {
            let began_at = self.clock.wall_micros();
            let view = RequestView { node: self.node.clone(), began_at, ..record() };
            // The last listener may have left meanwhile.
            let _ = self.listeners.send(Arc::new(view));
        }
    }

    /// The name and counters of every operation that was requested since the process started.
    #[must_use]
    pub fn operations(&self) -> Vec<(&'static str, Arc<RequestCounters>)> {
        self.operations.read().iter().map(|(name, counters)| (*name, counters.clone())).collect()
    }

    /// The counters of each operation in each tracked bucket.
    #[must_use]
    pub fn buckets(&self) -> Vec<BucketRow> {
        self.buckets.rows()
    }

    /// The number of requests that were refused with `SlowDown`.
    #[must_use]
    pub fn slowed_down(&self) -> u64 {
        self.slowed_down.load(Relaxed)
    }

    /// The requests that this node keeps refusing.
    #[must_use]
    pub fn refusals(&self) -> Vec<RefusalSeries> {
        self.refusals.views(self.clock.monotonic_micros())
    }

    /// Counts a refusal for [`Self::refusals`]. Unauthenticated clients must not be able to bring
    /// its cause about, because it becomes a problem in `adminctl status`.
    pub fn count_refusal(&self, cause: RefusalCause, subject: &str) {
        self.refusals.count(cause, subject, self.clock.monotonic_micros());
    }

    /// Starts tracking a request whose headers have arrived.
    pub(crate) fn begin(self: &Arc<Self>, parts: &Parts, request_id: &str) -> Arc<RequestActivity> {
        let has_listener = self.listeners.receiver_count() > 0;
        Arc::new(RequestActivity {
            head: RequestHead::of(parts, request_id, has_listener),
            has_listener,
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

/// The parts of a request's line and headers that are reported.
struct RequestHead {
    request_id: String,
    method: Method,
    path: String,
    query: String,
    user_agent: String,
    client: Option<IpAddr>,
}

impl RequestHead {
    /// Omits the query and the user agent unless `has_listener`, because only listeners need them.
    fn of(parts: &Parts, request_id: &str, has_listener: bool) -> Self {
        let agent = parts.headers.get(header::USER_AGENT).filter(|_| has_listener);
        let agent = agent.map(HeaderValue::as_bytes);
        let query = parts.uri.query().filter(|_| has_listener);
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

/// Truncates `text` to [`TEXT_BYTES_MAX`].
fn beginning(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// The sender of a request.
pub(crate) struct Requester {
    /// The type of identity, such as `user` or `session`.
    pub(crate) identity: &'static str,
    /// The user's name; empty if there is none.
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
    /// The bytes of the request's body that have arrived.
    received_bytes: AtomicU64,
    pub(crate) timers: RequestTimers,
    head: RequestHead,
    /// Whether there was a listener when the request began.
    has_listener: bool,
}

impl RequestActivity {
    /// The client's address.
    pub(crate) const fn client(&self) -> Option<IpAddr> {
        self.head.client
    }

    /// The request's path, with secrets removed.
    pub(crate) fn path(&self) -> &str {
        &self.head.path
    }

    /// Records the request's operation and counts it as in flight. Only the first call has an
    /// effect.
    pub(crate) fn name(&self, operation: &'static str) {
        self.operation.get_or_init(|| {
            let counters = self.all.counters(operation);
            counters.enter();
            (operation, counters)
        });
    }

    /// Records the request's bucket and key for listeners. An empty string means that there is
    /// none.
    pub(crate) fn concern(&self, bucket: &str, key: &str) {
        if self.has_listener {
            *self.resource.lock() = (beginning(bucket), beginning(&shown::path(key)));
        }
    }

    /// As [`Self::name`], and also counts the request under its bucket.
    pub(crate) fn set_operation_and_bucket(&self, operation: &'static str, bucket: Option<&str>) {
        self.name(operation);
        // Count the request under its bucket only once. A second `BucketSlot` could not be stored,
        // and would count as in flight forever.
        let bucket = bucket.filter(|_| self.bucket.get().is_none());
        if let Some(place) = bucket.and_then(|bucket| self.all.buckets.place(bucket, operation)) {
            let _ = self.bucket.set(place);
        }
    }

    /// The access key that signed the request; empty if it is anonymous.
    pub(crate) fn access_key(&self) -> &str {
        self.access_key.get().map_or("", String::as_str)
    }

    /// Records the access key that signed the request.
    pub(crate) fn sign(&self, access_key: &str) {
        let _ = self.access_key.set(access_key.to_owned());
    }

    /// Records the sender. Callers may skip this if there is no listener.
    pub(crate) fn introduce(&self, signer: Requester) {
        let _ = self.signer.set(signer);
    }

    /// Whether there was a listener when the request began.
    pub(crate) const fn has_listener(&self) -> bool {
        self.has_listener
    }

    /// Returns the recorder for the request's authorization decisions.
    pub(crate) fn witness(self: &Arc<Self>) -> DecisionRecorder {
        DecisionRecorder::new(self.has_listener.then(|| self.clone()))
    }

    /// The sender's identity type and name.
    fn sender(&self) -> (&'static str, &str) {
        match (self.signer.get(), self.access_key.get()) {
            (Some(signer), _) => (signer.identity, &signer.user),
            (None, Some(nothing)) if nothing.is_empty() => (ANONYMOUS, ""),
            (None, _) => ("", ""),
        }
    }

    /// The outcome of authorization (`allowed`, `refused`, or empty if it is unknown), and the
    /// decision behind it.
    fn decision(&self, status: u16) -> (&'static str, DecisionRecord) {
        let is_known = self.access_key.get().is_some();
        let is_refused = status == 403 || (!is_known && (400..CLIENT_LEFT).contains(&status));
        match self.judgements.most_significant_decision() {
            Some((true, judgement)) => ("refused", judgement),
            // Refused for a reason other than permissions, such as a wrong clock.
            _ if is_refused => ("refused", DecisionRecord::default()),
            Some((false, judgement)) => ("allowed", judgement),
            None if status < 400 => ("allowed", DecisionRecord::default()),
            None => ("", DecisionRecord::default()),
        }
    }

    /// As [`Activity::count_refusal`], if a client has signed the request. The node's own requests
    /// have no address, and may be on behalf of anonymous clients.
    pub(crate) fn count_refusal(&self, cause: RefusalCause, subject: &str) {
        if !self.access_key().is_empty() && self.head.client.is_some() {
            self.all.count_refusal(cause, subject);
        }
    }

    /// Records the S3 error code of the response.
    pub(crate) fn fail(&self, code: &str) {
        if code == SLOW_DOWN {
            self.all.slowed_down.fetch_add(1, Relaxed);
        }
        let _ = self.error.set(code.to_owned());
    }
}

/// Counts and reports the end of a request when it is dropped.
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
    /// Until [`Self::answer`] is called, the request counts as abandoned by its client.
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

    /// Records a poll of the response's body, to measure the time spent waiting for its data.
    pub(crate) fn read<T>(&mut self, polled: &Poll<T>) {
        let waited = self.reading.note(polled, &*self.activity.all.clock);
        self.reading_micros += waited.unwrap_or_default();
    }

    /// Records that the response's headers are ready.
    pub(crate) fn answer<B>(&mut self, response: &Response<B>) {
        let RequestActivity { all, began, .. } = &*self.activity;
        self.status = response.status().as_u16();
        self.version_id = response.headers().get("x-amz-version-id").cloned();
        self.first_byte_micros = Some(all.clock.monotonic_micros().saturating_sub(*began));
    }

    /// Records that `bytes` of the response's body were sent, and whether the body is complete.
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

/// Removes the per-key decisions before a request is kept in [`RequestHistory`], because a bulk
/// delete has up to a thousand.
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
        if activity.has_listener {
            // The last listener may have left meanwhile.
            let _ = activity.all.listeners.send(Arc::clone(&view));
        }
        if *operation != ADMIN {
            // The node's own time is the time until the response began, plus the waits for the
            // response's data, minus the waits for the client to send the request's body.
            let own = self.first_byte_micros.unwrap_or(duration_micros) + self.reading_micros;
            let own = own.saturating_sub(activity.timers.receiving_micros());
            activity.all.memory.note(now, self.status, own, || remembered(&view));
        }
    }
}
