//! HTTP/1.1 requests on pooled connections. Callers set their own time limit for a response.

use std::{
    error::Error,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Extensions, HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use hyper_util::client::legacy::{self, connect::capture_connection};

use crate::{
    Connector,
    pool::{ConnectionPool, ResponseCount, new_pool},
};

const AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));

/// The most idle connections that are kept to one server. By default, no caller has that many
/// requests in flight.
const IDLE_CONNECTIONS_MAX: usize = 256;

/// A connection that is never idle is replaced after this many responses, so that it follows
/// changes in DNS.
const RESPONSES_PER_CONNECTION_MAX: u32 = 1000;

/// The limits for skipping an unwanted body. Beyond them, its connection is closed instead.
const DISCARD_BYTES_MAX: usize = 64 << 10;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// The error of a [`StreamedBody`].
pub type StreamFailure = Box<dyn Error + Send + Sync>;

/// A request body that can be sent only once.
pub type StreamedBody = UnsyncBoxBody<Bytes, StreamFailure>;

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The server has not received the request.
    #[error("{0}")]
    NotSent(String),
    /// A reused connection failed. The server has probably closed it while it was idle.
    #[error("{0}")]
    Stale(String),
    /// The server may have executed the request.
    #[error("{0}")]
    Broken(String),
    /// The request's own body failed.
    #[error("{0}")]
    RequestBody(String),
}

/// An HTTP client. Its clones share their connections. Requests have absolute URLs.
#[derive(Clone)]
pub struct HttpClient {
    connector: Arc<Connector>,
    pool: Arc<ConnectionPool>,
}

/// A response whose body has not been read yet.
pub struct HttpResponse {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Incoming,
}

impl HttpClient {
    /// A client without any connection yet.
    #[must_use]
    pub fn new(connector: Connector) -> Self {
        let connector = Arc::new(connector);
        Self { pool: Arc::new(new_pool(connector.clone(), IDLE_CONNECTIONS_MAX)), connector }
    }

    /// Sends a request, and repeats it on a new connection if a reused one fails.
    ///
    /// # Errors
    /// [`HttpError`] when there is no response.
    pub async fn send(&self, request: Request<Bytes>) -> Result<HttpResponse, HttpError> {
        match self.send_once(request.clone()).await {
            Err(HttpError::Stale(_)) => self.unpooled().send_once(request).await,
            outcome => outcome,
        }
    }

    /// Sends a request that must not arrive twice.
    ///
    /// # Errors
    /// [`HttpError`] when there is no response.
    pub async fn send_once(&self, request: Request<Bytes>) -> Result<HttpResponse, HttpError> {
        let (head, body) = self.stream(request.map(whole_body)).await?.into_parts();
        Ok(HttpResponse { status: head.status, headers: head.headers, body })
    }

    /// A client that opens a connection for each request, and so never has to retry a request.
    #[must_use]
    pub fn unpooled(&self) -> Self {
        let connector = self.connector.clone();
        Self { pool: Arc::new(new_pool(connector.clone(), 0)), connector }
    }

    pub(crate) fn stream(
        &self,
        mut request: Request<StreamedBody>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, HttpError>> {
        let forwarded = self.connector.forwarding_proxy(request.uri());
        let headers = request.headers_mut();
        headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
        if let Some(value) = forwarded.as_ref().and_then(|(_, proxy)| proxy.authorization.clone()) {
            headers.insert(header::PROXY_AUTHORIZATION, value);
        }
        let connection = capture_connection(&mut request);
        let sending = self.pool.request(request);
        Box::pin(async move {
            let response = sending.await.map_err(|error| classify(&error))?;
            let status = response.status();
            let count = response.extensions().get::<ResponseCount>();
            let count = count.map_or(0, |count| count.0.fetch_add(1, Relaxed) + 1);
            // A connection is not reused after a 503, because a load balancer may route a new one
            // to a healthy server.
            if (status == StatusCode::SERVICE_UNAVAILABLE || count >= RESPONSES_PER_CONNECTION_MAX)
                && let Some(connection) = &*connection.connection_metadata()
            {
                connection.poison();
            }
            match forwarded {
                Some((server, proxy)) if status == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                    Err(HttpError::NotSent(proxy.failure(&server, &status.to_string())))
                }
                _ => Ok(response),
            }
        })
    }
}

impl HttpResponse {
    /// The whole body.
    ///
    /// # Errors
    /// Why it did not arrive, or that it has more than `bytes_max`.
    pub async fn bytes(mut self, bytes_max: usize) -> Result<Bytes, String> {
        let mut whole = Vec::new();
        while let Some(frame) = self.body.frame().await {
            let chunk = frame.map_err(|error| with_cause(&error))?.into_data().unwrap_or_default();
            if whole.len() + chunk.len() > bytes_max {
                return Err(format!("the response is larger than {bytes_max} bytes"));
            }
            whole.extend_from_slice(&chunk);
        }
        Ok(whole.into())
    }

    /// Skips the body, so that the connection can be reused, and returns the status.
    pub async fn into_status(self) -> StatusCode {
        let status = self.status;
        // A failure costs only the connection.
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, self.bytes(DISCARD_BYTES_MAX)).await;
        status
    }
}

impl From<HttpError> for String {
    fn from(error: HttpError) -> Self {
        error.to_string()
    }
}

pub(crate) fn whole_body(bytes: Bytes) -> StreamedBody {
    StreamedBody::new(Full::new(bytes).map_err(|never| match never {}))
}

pub(crate) fn with_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

fn classify(error: &legacy::Error) -> HttpError {
    let cause = error.source().unwrap_or(error);
    let detail = with_cause(cause);
    let Some(connection) = error.connect_info() else { return HttpError::NotSent(detail) };
    if cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_user) {
        return HttpError::RequestBody(detail);
    }
    let mut extras = Extensions::new();
    connection.get_extras(&mut extras);
    let is_reused = extras.get::<ResponseCount>().is_some_and(|count| count.0.load(Relaxed) > 0);
    if is_reused { HttpError::Stale(detail) } else { HttpError::Broken(detail) }
}
