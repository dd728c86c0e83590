//! The upstream's nodes: which one gets a request, and what happens if it does not respond.
//!
//! No request has a time limit, because some responses take long to begin, and some never end.
//! Instead, a node that is silent gets a health check, and only a node that fails it is given up.

use std::{
    cmp::Reverse,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_remote::{Connector, HttpClient, HttpError, within};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::{sync::Notify, task::JoinSet, time::timeout};

use crate::{
    content::digest,
    error::ProxyError,
    limits::STALL_TIMEOUT,
    request::{ForwardedRequest, remove_hop_by_hop},
};

/// Names the caches that a request has passed, so that a cache recognizes its own requests.
pub const VIA_HEADER: &str = "x-holdfast-via";

/// A node of Holdfast fails this while it starts, or cannot read. Other stores refuse the path.
const HEALTH_PATH: &str = "/_health/serving";

/// A node is checked when a request has waited this long. It is also the pause between checks.
const SILENCE: Duration = Duration::from_secs(1);

/// The time limit of a health check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// How often a node is checked without a reason, for the metrics and the readiness check.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A request tries at most this many nodes that are known to be down, or that refuse it. More
/// would delay its error, and add to the load of a store that is overloaded.
const UNPROMISING_NODES_MAX: usize = 2;

const NOT_CHECKED: &str = "not checked yet";

pub(crate) struct UpstreamNodes {
    pub(crate) nodes: Vec<Arc<UpstreamNode>>,
    pub(crate) connector: Connector,
    client: HttpClient,
    via: HeaderValue,
    _checks: JoinSet<()>,
}

pub(crate) struct UpstreamNode {
    /// The scheme, host and port.
    pub(crate) url: Uri,
    /// Why the node is down.
    problem: Mutex<Option<String>>,
    /// The bytes of all response bodies.
    pub(crate) received_bytes: AtomicU64,
    check: Notify,
}

/// The body of a response, and the node that sends it.
pub(crate) struct UpstreamBody {
    pub(crate) incoming: Incoming,
    pub(crate) node: Arc<UpstreamNode>,
}

impl UpstreamNodes {
    /// Starts the health checks. `id` identifies this process.
    pub(crate) fn start(urls: Vec<Uri>, connector: Connector, id: u64) -> Self {
        let node = |url| UpstreamNode {
            url,
            problem: Mutex::new(Some(NOT_CHECKED.to_owned())),
            received_bytes: AtomicU64::new(0),
            check: Notify::new(),
        };
        let nodes: Vec<_> = urls.into_iter().map(node).map(Arc::new).collect();
        let client = HttpClient::new(connector.clone());
        let via = HeaderValue::from(id);
        let check = |node: &Arc<UpstreamNode>| node.clone().monitor(client.clone(), via.clone());
        let checks = nodes.iter().map(check).collect();
        Self { nodes, connector, client, via, _checks: checks }
    }

    /// Whether this cache has sent the request.
    pub(crate) fn has_sent(&self, headers: &HeaderMap) -> bool {
        headers.get_all(VIA_HEADER).iter().any(|via| via == self.via)
    }

    /// The nodes to try, in order. All caches send a range to the same node, so that the nodes'
    /// read caches add up, and a node that is down moves only its own ranges (rendezvous hashing).
    pub(crate) fn route(&self, request: &ForwardedRequest) -> Vec<Arc<UpstreamNode>> {
        let path = request.target.path().as_bytes();
        let range = request.headers.get(header::RANGE).map_or(&[][..], HeaderValue::as_bytes);
        let mut nodes = self.nodes.clone();
        nodes.sort_by_cached_key(|node| {
            let weight = digest(&[node.name().as_bytes(), path, range]);
            (node.problem().is_some(), Reverse(weight))
        });
        let up = nodes.iter().filter(|node| node.problem().is_none()).count();
        nodes.truncate(up + UNPROMISING_NODES_MAX);
        nodes
    }

    /// The request for `url`, which is a path or a node's URL with that path.
    pub(crate) fn build<B>(&self, request: &ForwardedRequest, url: Uri, body: B) -> Request<B> {
        let mut built = Request::new(body);
        *built.method_mut() = request.method.clone();
        *built.uri_mut() = url;
        let headers = built.headers_mut();
        headers.clone_from(&request.headers);
        headers.append(VIA_HEADER, self.via.clone());
        // The HTTP client's own name is that of `adminctl`, which nodes treat differently.
        headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static("holdfast-cache"));
        built
    }

    /// Sends a request to the first node that takes it. Only a read is ever sent twice.
    pub(crate) async fn send(
        &self,
        request: &ForwardedRequest,
        body: Bytes,
    ) -> Result<Response<UpstreamBody>, ProxyError> {
        let is_read = matches!(request.method, Method::GET | Method::HEAD);
        let mut failure = String::new();
        let mut refusals = Vec::new();
        for node in self.route(request) {
            let built = self.build(request, node.url_of(request.target.as_str())?, body.clone());
            let outcome = if is_read {
                let watched = node.watch(self.client.send(built)).await;
                watched.unwrap_or_else(|problem| Err(HttpError::Broken(problem)))
            } else {
                node.wait(self.client.send_once(built)).await
            };
            let sent = match outcome {
                Ok(sent) => sent,
                Err(error) => {
                    let is_unsent = matches!(error, HttpError::NotSent(_));
                    failure = self.report(&node, &error.to_string(), is_unsent);
                    if is_read || is_unsent {
                        continue;
                    }
                    break;
                }
            };
            let mut response = Response::new(UpstreamBody { incoming: sent.body, node });
            *response.status_mut() = sent.status;
            *response.headers_mut() = sent.headers;
            remove_hop_by_hop(response.headers_mut());
            let may_retry = is_read && refusals.len() + 1 < UNPROMISING_NODES_MAX;
            // The hub sends 429 instead of 503 to the clients that retry only that.
            let is_refused = matches!(sent.status.as_u16(), 429 | 503);
            if is_refused {
                response.body().node.check.notify_one();
            }
            if !(is_refused && may_retry) {
                return Ok(response);
            }
            refusals.push(response);
        }
        refusals.pop().ok_or(ProxyError::Unreachable(failure))
    }

    /// The next bytes of `body`, or an error once all nodes have been silent for a while. After
    /// losses on a saturated link, TCP can leave a connection idle for half a minute, and a new one
    /// is quicker. While other bytes arrive, a new one would only add to the losses.
    pub(crate) async fn unless_stalled(&self, body: &mut UpstreamBody) -> Result<Bytes, String> {
        let received = || self.nodes.iter().map(|it| it.received_bytes.load(Relaxed)).sum::<u64>();
        let mut chunk = pin!(body.next_chunk());
        loop {
            let before = received();
            match timeout(STALL_TIMEOUT, &mut chunk).await {
                Ok(chunk) => return chunk,
                Err(_) if received() == before => return Err("the response has stalled".to_owned()),
                Err(_) => {}
            }
        }
    }

    /// Notes that a request has failed, and returns the text for the client. All nodes are checked,
    /// so that the request does not find out about them one by one.
    pub(crate) fn report(&self, node: &UpstreamNode, why: &str, is_down: bool) -> String {
        if is_down {
            node.set_problem(Some(why.to_owned()));
        }
        self.nodes.iter().for_each(|node| node.check.notify_one());
        format!("{}: {why}", node.name())
    }
}

impl UpstreamNode {
    pub(crate) fn name(&self) -> String {
        self.url.to_string().trim_end_matches('/').to_owned()
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Waits for something from this node, unless the node is found to be down meanwhile.
    pub(crate) async fn watch<T>(&self, future: impl Future<Output = T>) -> Result<T, String> {
        let mut future = pin!(future);
        loop {
            if let Ok(done) = timeout(SILENCE, &mut future).await {
                return Ok(done);
            }
            self.check.notify_one();
            if let Some(problem) = self.problem().filter(|problem| problem != NOT_CHECKED) {
                return Err(problem);
            }
        }
    }

    /// Waits for the response to a write. That is never given up, because an upload that fills the
    /// link can make a health check fail. The client's next attempt still avoids a node that hangs.
    pub(crate) async fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        loop {
            if let Ok(done) = self.watch(&mut future).await {
                return done;
            }
        }
    }

    fn url_of(&self, target: &str) -> Result<Uri, ProxyError> {
        let mut parts = self.url.clone().into_parts();
        parts.path_and_query = target.parse().ok();
        Uri::from_parts(parts).map_err(|error| ProxyError::BadRequest(error.to_string()))
    }

    fn set_problem(&self, problem: Option<String>) {
        let before = std::mem::replace(&mut *self.problem.lock(), problem.clone());
        let was_down = before.is_some_and(|before| before != NOT_CHECKED);
        match problem {
            Some(why) if !was_down => tracing::warn!("upstream {} is down: {why}", self.name()),
            None if was_down => tracing::info!("upstream {} is up again", self.name()),
            _ => {}
        }
    }

    async fn monitor(self: Arc<Self>, client: HttpClient, via: HeaderValue) {
        loop {
            let received_before = self.received_bytes.load(Relaxed);
            let outcome = within(CHECK_TIMEOUT, self.check_health(&client, &via)).await;
            // A busy link delays the check, but the node is up as long as its bytes arrive.
            let has_sent = self.received_bytes.load(Relaxed) > received_before;
            self.set_problem(outcome.clone().err().filter(|_| !has_sent));
            tokio::time::sleep(SILENCE).await;
            if outcome.is_ok() && self.problem().is_none() {
                let _ = timeout(CHECK_INTERVAL, self.check.notified()).await;
            }
        }
    }

    /// Any status below 500 passes, because MinIO or a load balancer does not offer the path.
    async fn check_health(&self, client: &HttpClient, via: &HeaderValue) -> Result<(), String> {
        let url = self.url_of(HEALTH_PATH).map_err(|error| error.to_string())?;
        let request = Request::get(url).header(VIA_HEADER, via).body(Bytes::new());
        let response = client.send(request.map_err(|error| error.to_string())?).await?;
        match response.into_status().await {
            StatusCode::LOOP_DETECTED => Err(ProxyError::Loop.to_string()),
            status if status.is_server_error() => Err(format!("{HEALTH_PATH} returned {status}")),
            _ => Ok(()),
        }
    }
}

impl UpstreamBody {
    /// The next bytes. It is an error if there are none.
    pub(crate) async fn next_chunk(&mut self) -> Result<Bytes, String> {
        let frame = self.node.watch(self.incoming.frame()).await.and_then(|frame| {
            frame.ok_or("the response ended early")?.map_err(|error| error.to_string())
        });
        let chunk = frame.map_err(|why| format!("{}: {why}", self.node.name()))?;
        let chunk = chunk.into_data().unwrap_or_default();
        self.node.received_bytes.fetch_add(chunk.len() as u64, Relaxed);
        Ok(chunk)
    }
}
