//! Posts each event to an HTTP server, over connections that stay open. Follows no redirect, and
//! never shows a response's body.

use std::{
    pin::pin,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_remote::{HttpClient, HttpError};
use http::{HeaderValue, Request, StatusCode, header};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};

use crate::delivery::{
    DeliveryError, DeliveryResult, OutgoingEvent, RESPONSE_TIMEOUT, TargetRoute,
};

/// Requests that one node has in flight to one target.
const CONNECTIONS_MAX: usize = 16;

/// A batch takes up no further event after this time. The feed then records what was delivered, so
/// that few events are sent again after a restart. The next batch uses any new target settings.
const BATCH_TIME_MAX: Duration = Duration::from_secs(20);

/// A request waits up to this many times `RESPONSE_TIMEOUT`, as long as the server responds to
/// other requests.
const WAITS_MAX: u32 = 5;

pub(crate) struct WebhookClient {
    http: HttpClient,
    /// A POST with its headers and no body.
    template: Request<Bytes>,
    slots: Semaphore,
    /// The number of responses so far.
    responses: AtomicU64,
}

impl WebhookClient {
    pub(crate) fn new(route: TargetRoute) -> Result<Self, http::Error> {
        let mut request = Request::post(route.settings.text("endpoint").trim())
            .header(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let token = route.settings.text("auth_token");
        if !token.is_empty() {
            let scheme = if token.contains(' ') { "" } else { "Bearer " };
            request = request.header(header::AUTHORIZATION, format!("{scheme}{token}"));
        }
        let template = request.body(Bytes::new())?;
        let http = HttpClient::new(route.connector);
        Ok(Self {
            http,
            template,
            slots: Semaphore::new(CONNECTIONS_MAX),
            responses: AtomicU64::new(0),
        })
    }

    /// Starts no more requests once the server is unavailable.
    pub(crate) async fn send(&self, events: &[OutgoingEvent]) -> Vec<Option<DeliveryResult>> {
        let is_down = &AtomicBool::new(false);
        let send = |at: usize| async move {
            let _slot = self.slots.acquire().await;
            if is_down.load(Relaxed) {
                return (at, None);
            }
            let posted = self.post_with_timeout(&events[at].json).await;
            let result = posted.unwrap_or_else(|why| Err(DeliveryError::Unavailable(why)));
            is_down.fetch_or(matches!(result, Err(DeliveryError::Unavailable(_))), Relaxed);
            (at, Some(result))
        };
        let mut results = vec![None; events.len()];
        let indices = stream::iter(0..events.len()).take_until(Box::pin(sleep(BATCH_TIME_MAX)));
        let mut sending = indices.map(send).buffer_unordered(CONNECTIONS_MAX);
        while let Some((at, result)) = sending.next().await {
            results[at] = result;
        }
        results
    }

    /// Posts an event, and waits beyond `RESPONSE_TIMEOUT` if the server responds to other requests
    /// meanwhile. A server with few workers queues requests, and would still process one that timed
    /// out.
    async fn post_with_timeout(&self, json: &Bytes) -> Result<DeliveryResult, String> {
        let mut posting = pin!(self.post(json));
        for _ in 0..WAITS_MAX {
            let responses = self.responses.load(Relaxed);
            if let Ok(posted) = timeout(RESPONSE_TIMEOUT, &mut posting).await {
                self.responses.fetch_add(posted.is_ok().into(), Relaxed);
                return posted;
            }
            if self.responses.load(Relaxed) == responses {
                break;
            }
        }
        Err(format!("no response within {RESPONSE_TIMEOUT:?}"))
    }

    /// The outer error says why there is no connection.
    async fn post(&self, json: &Bytes) -> Result<DeliveryResult, String> {
        match self.http.send(self.template.clone().map(|_| json.clone())).await {
            Ok(response) => Ok(outcome_of(response.into_status().await)),
            Err(HttpError::NotSent(why)) => Err(why),
            // A handler that crashes on one event closes the connection without a response.
            Err(error) => Ok(Err(DeliveryError::Rejected(error.to_string()))),
        }
    }
}

/// Classifies a response. A status that a handler may return for one bad event counts as a
/// rejection of that event only, so that it does not hold up the other events.
fn outcome_of(status: StatusCode) -> DeliveryResult {
    let why = || format!("the server returned {status}");
    match status.as_u16() {
        200..=299 => Ok(()),
        300..=399 | 401 | 405 | 429 | 502..=504 => Err(DeliveryError::Unavailable(why())),
        _ => Err(DeliveryError::Rejected(why())),
    }
}
