//! One node of the upstream: whether it is up, and the bodies that it sends.
//!
//! No request has a time limit, because some responses take long to begin, and some never end.
//! Instead, a node that is silent gets a health check, and only a node that fails it is given up.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_remote::{HttpClient, within};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::timeout};

use crate::{error::ProxyError, request::VIA_HEADER};

/// A node of Holdfast fails this while it starts, or cannot read. Other stores refuse the path.
const HEALTH_PATH: &str = "/_health/serving";

/// A node is checked when a request has waited this long. It is also the pause between checks.
const SILENCE: Duration = Duration::from_secs(1);

/// The time limit of a health check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// How often a node is checked without a reason, for the metrics and the readiness check.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

const NOT_CHECKED: &str = "not checked yet";

pub(crate) struct UpstreamNode {
    /// Its position among the nodes.
    pub(crate) index: usize,
    /// The scheme, host and port.
    pub(crate) url: Uri,
    client: HttpClient,
    via: HeaderValue,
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

impl UpstreamNode {
    /// A node that counts as down until [`Self::monitor`] has checked it.
    pub(crate) fn new(index: usize, url: Uri, client: HttpClient, via: HeaderValue) -> Self {
        Self {
            index,
            url,
            client,
            via,
            problem: Mutex::new(Some(NOT_CHECKED.to_owned())),
            received_bytes: AtomicU64::new(0),
            check: Notify::new(),
        }
    }

    pub(crate) fn name(&self) -> String {
        self.url.to_string().trim_end_matches('/').to_owned()
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    pub(crate) fn check_soon(&self) {
        self.check.notify_one();
    }

    /// Waits for something from this node, unless the node is found to be down meanwhile.
    pub(crate) async fn watch<T>(&self, future: impl Future<Output = T>) -> Result<T, String> {
        let mut future = pin!(future);
        loop {
            if let Ok(done) = timeout(SILENCE, &mut future).await {
                return Ok(done);
            }
            self.check_soon();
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

    pub(crate) fn url_of(&self, target: &str) -> Result<Uri, ProxyError> {
        let mut parts = self.url.clone().into_parts();
        parts.path_and_query = target.parse().ok();
        Uri::from_parts(parts).map_err(|error| ProxyError::BadRequest(error.to_string()))
    }

    pub(crate) fn set_problem(&self, problem: Option<String>) {
        let before = std::mem::replace(&mut *self.problem.lock(), problem.clone());
        let was_down = before.is_some_and(|before| before != NOT_CHECKED);
        match problem {
            Some(why) if !was_down => tracing::warn!("upstream {} is down: {why}", self.name()),
            None if was_down => tracing::info!("upstream {} is up again", self.name()),
            _ => {}
        }
    }

    pub(crate) async fn monitor(self: Arc<Self>) {
        loop {
            let received_before = self.received_bytes.load(Relaxed);
            let outcome = self.check_health().await;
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
    async fn check_health(&self) -> Result<(), String> {
        match self.probe(None).await?.0 {
            StatusCode::LOOP_DETECTED => Err(ProxyError::Loop.to_string()),
            status if status.is_server_error() => Err(format!("{HEALTH_PATH} returned {status}")),
            _ => Ok(()),
        }
    }

    /// The head of the response to a health check, with this `Host` or else with that of the URL.
    pub(crate) async fn probe(
        &self,
        host: Option<&HeaderValue>,
    ) -> Result<(StatusCode, HeaderMap), String> {
        let mut request = Request::new(Bytes::new());
        *request.uri_mut() = self.url_of(HEALTH_PATH).map_err(|error| error.to_string())?;
        request.headers_mut().insert(VIA_HEADER, self.via.clone());
        if let Some(host) = host {
            request.headers_mut().insert(header::HOST, host.clone());
        }
        let probing = async {
            let mut response = self.client.send(request).await?;
            let headers = std::mem::take(&mut response.headers);
            Ok::<_, String>((response.into_status().await, headers))
        };
        within(CHECK_TIMEOUT, probing).await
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
