//! Posts each event to an HTTP server, over connections that stay open. Follows no redirect, and
//! never shows a response's body.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{HeaderValue, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Semaphore,
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    delivery::{DeliveryError, DeliveryResult, OutgoingEvent, TIMEOUT, TargetRoute, within},
    network::TargetStream,
};

/// Requests that one node has in flight to one target.
const CONNECTIONS_MAX: usize = 16;

/// The connection of a longer response is closed instead of read to its end.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

const AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));

pub(crate) struct WebhookClient {
    route: TargetRoute,
    /// A POST with its headers and no body.
    template: Request<Full<Bytes>>,
    idle: Mutex<Vec<WebhookConnection>>,
    slots: Semaphore,
}

struct WebhookConnection {
    sender: http1::SendRequest<Full<Bytes>>,
    _task: AbortOnDropHandle<hyper::Result<()>>,
}

impl WebhookClient {
    pub(crate) fn new(route: TargetRoute) -> Result<Self, http::Error> {
        let url: Uri = route.settings.text("endpoint").trim().parse()?;
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let mut request = Request::post(format!("{}{query}", url.path()))
            .header(header::HOST, url.authority().map_or("", |authority| authority.as_str()))
            .header(header::USER_AGENT, HeaderValue::from_static(AGENT))
            .header(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let token = route.settings.text("auth_token");
        if !token.is_empty() {
            let scheme = if token.contains(' ') { "" } else { "Bearer " };
            request = request.header(header::AUTHORIZATION, format!("{scheme}{token}"));
        }
        let template = request.body(Full::default())?;
        Ok(Self { route, template, idle: Mutex::default(), slots: Semaphore::new(CONNECTIONS_MAX) })
    }

    /// Starts no more requests once the server is unavailable.
    pub(crate) async fn send(&self, events: &[OutgoingEvent]) -> Vec<Option<DeliveryResult>> {
        let is_down = &AtomicBool::new(false);
        let send = |at: usize| async move {
            let _slot = self.slots.acquire().await;
            if is_down.load(Relaxed) {
                return (at, None);
            }
            let posted = within(TIMEOUT, self.post(&events[at].json)).await;
            let result = posted.unwrap_or_else(|why| Err(DeliveryError::Unavailable(why)));
            is_down.fetch_or(matches!(result, Err(DeliveryError::Unavailable(_))), Relaxed);
            (at, Some(result))
        };
        let mut results = vec![None; events.len()];
        let mut sending = stream::iter(0..events.len()).map(send).buffer_unordered(CONNECTIONS_MAX);
        while let Some((at, result)) = sending.next().await {
            results[at] = result;
        }
        results
    }

    /// The outer error says why there is no connection.
    async fn post(&self, json: &Bytes) -> Result<DeliveryResult, String> {
        let kept = self.idle.lock().pop();
        // The server may have closed a connection that was idle.
        if let Some(connection) = kept
            && let Ok(status) = self.exchange(connection, json).await
        {
            return Ok(outcome_of(status));
        }
        let connection = Box::pin(self.connect()).await?;
        // A handler that crashes on one event closes the connection without a response.
        let status = self.exchange(connection, json).await;
        Ok(status.map_err(|error| DeliveryError::Rejected(error.to_string())).and_then(outcome_of))
    }

    async fn exchange(
        &self,
        mut connection: WebhookConnection,
        json: &Bytes,
    ) -> hyper::Result<StatusCode> {
        let mut request = self.template.clone();
        *request.body_mut() = Full::new(json.clone());
        connection.sender.ready().await?;
        let response = connection.sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect();
        let is_read = tokio::time::timeout(TIMEOUT / 10, body).await.is_ok_and(|it| it.is_ok());
        if is_read {
            self.idle.lock().push(connection);
        }
        Ok(status)
    }

    async fn connect(&self) -> Result<WebhookConnection, String> {
        let addresses = self.route.resolve(false).await?;
        let share = TIMEOUT / addresses.len() as u32;
        let mut failure = String::new();
        for (host, address) in addresses {
            let connect =
                async { self.route.network.connect(address).await.map_err(|it| it.to_string()) };
            match within(share, connect).await {
                Ok(stream) => return self.open(host, stream).await,
                Err(why) => failure = format!("cannot connect to {address}: {why}"),
            }
        }
        Err(failure)
    }

    async fn open(
        &self,
        host: &str,
        stream: Box<dyn TargetStream>,
    ) -> Result<WebhookConnection, String> {
        if self.route.tls.is_none() {
            return handshake(stream).await;
        }
        handshake(self.route.start_tls(host, stream).await?).await
    }
}

async fn handshake<S>(stream: S) -> Result<WebhookConnection, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let connected = http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) = connected.map_err(|error| error.to_string())?;
    Ok(WebhookConnection { sender, _task: AbortOnDropHandle::new(tokio::spawn(connection)) })
}

/// A status that a handler may return for one bad event must not hold up the others.
fn outcome_of(status: StatusCode) -> DeliveryResult {
    let why = || format!("the server returned {status}");
    match status.as_u16() {
        200..=299 => Ok(()),
        300..=399 | 401 | 405 | 429 | 502..=504 => Err(DeliveryError::Unavailable(why())),
        _ => Err(DeliveryError::Rejected(why())),
    }
}
