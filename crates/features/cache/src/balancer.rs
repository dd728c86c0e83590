//! Recognizes a load balancer that routes by host name, and has no rule for a client's `Host`.
//!
//! The cache cannot change that header, because the signature covers it. The balancer's own 404
//! would tell the client that its object does not exist, so the cache returns an error instead.

use std::sync::Arc;

use holdfast_types::seam::Clock;
use http::{HeaderMap, Response, StatusCode, header};
use parking_lot::Mutex;

use crate::{error::ProxyError, node::UpstreamBody, request::ForwardedRequest};

/// The errors of a store, of its hub and of another cache have one of these headers.
const STORE_HEADERS: [&str; 3] = ["x-amz-request-id", "x-error-code", "x-holdfast-cache"];

/// How long a misrouted request fails the readiness check, unless another request succeeds. There
/// is a limit because a cache that is not ready may get no more requests.
const UNREADY_MICROS: u64 = 60_000_000;

/// The last error about a client's `Host`, and its monotonic time.
pub(crate) struct LastMisrouting {
    clock: Arc<dyn Clock>,
    last: Mutex<Option<(String, u64)>>,
}

/// Returns `response`, unless it is an error that the upstream returns for this `Host` whatever the
/// path is, and not for its own host name.
pub(crate) async fn unless_misrouted(
    request: &ForwardedRequest,
    response: Response<UpstreamBody>,
) -> Result<Response<UpstreamBody>, ProxyError> {
    let status = response.status();
    let is_suspect =
        matches!(status.as_u16(), 403 | 404 | 421 | 503) && !is_from_store(response.headers());
    let Some(host) = request.headers.get(header::HOST).filter(|_| is_suspect) else {
        return Ok(response);
    };
    let node = response.body().node.clone();
    let is_same =
        |(probed, headers): (StatusCode, HeaderMap)| probed == status && !is_from_store(&headers);
    if node.probe(Some(host)).await.is_ok_and(is_same)
        && node.probe(None).await.is_ok_and(|own| !is_same(own))
    {
        let host = String::from_utf8_lossy(host.as_bytes()).into_owned();
        return Err(ProxyError::Misrouted { upstream: node.name(), host, status });
    }
    Ok(response)
}

fn is_from_store(headers: &HeaderMap) -> bool {
    // A website's host has no health check either. Its error pages have these two headers.
    let is_website = headers.contains_key(header::X_CONTENT_TYPE_OPTIONS)
        && headers.get(header::CONTENT_TYPE).is_some_and(|it| it == "text/html; charset=utf-8");
    is_website || STORE_HEADERS.iter().any(|name| headers.contains_key(*name))
}

impl LastMisrouting {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, last: Mutex::default() }
    }

    /// Notes the outcome of a client's request: `Ok` with whether it has succeeded.
    pub(crate) fn record(&self, outcome: Result<bool, &ProxyError>) {
        match outcome {
            Ok(true) => *self.last.lock() = None,
            Err(error @ ProxyError::Misrouted { .. }) => {
                if self.problem().is_none() {
                    tracing::warn!("{error}");
                }
                *self.last.lock() = Some((error.to_string(), self.clock.monotonic_micros()));
            }
            Ok(false) | Err(_) => {}
        }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let (text, at) = self.last.lock().clone()?;
        (self.clock.monotonic_micros() < at + UNREADY_MICROS).then_some(text)
    }
}
