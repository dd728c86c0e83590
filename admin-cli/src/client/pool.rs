//! S3 requests on connections that are kept open, with streamed bodies and retries.

use std::{
    cell::RefCell,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_sigv4::sign;
use http::{Method, Response, StatusCode, header, response::Parts};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::{body::Incoming, client::conn::http1::SendRequest};
use tokio::time::{sleep, timeout};

use super::{ANSWER_BYTES_MAX, Client, ClientError, refusal};

/// A request fails if no byte moves for this long. Large bodies may take any time.
const IDLE_MAX: Duration = Duration::from_secs(120);

const CONNECT_MAX: Duration = Duration::from_secs(10);

/// The pauses before retries. Together they outlast the restart of a node.
const RETRY_PAUSES_MS: [u64; 5] = [20, 500, 2_000, 4_000, 8_000];

type OutgoingCallBody = UnsyncBoxBody<Bytes, hyper::Error>;

/// The two servers of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ServerRole {
    #[error("the source")]
    Source,
    #[error("the destination")]
    Destination,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("cannot reach {role}: {detail}")]
    Unreachable { role: ServerRole, detail: String },
    #[error("{role} returned {code}: {message}")]
    Refused { role: ServerRole, status: StatusCode, code: String, message: String },
    /// Something that no retry changes, such as a malformed response.
    #[error("{0}")]
    Invalid(String),
}

impl CallError {
    /// The HTTP status, if `server` refused the request.
    pub(crate) fn status_from(&self, server: ServerRole) -> Option<u16> {
        match self {
            Self::Refused { role, status, .. } if *role == server => Some(status.as_u16()),
            _ => None,
        }
    }

    pub(crate) fn is_from(&self, server: ServerRole) -> bool {
        match self {
            Self::Unreachable { role, .. } | Self::Refused { role, .. } => *role == server,
            Self::Invalid(_) => false,
        }
    }

    pub(crate) fn has_code(&self, wanted: &str) -> bool {
        matches!(self, Self::Refused { code, .. } if code == wanted)
    }

    /// Whether the source says that a bucket setting is not set. A 404 for the bucket itself does
    /// not say so, and neither does a proxy's 404, which has no error code.
    pub(crate) fn is_unset_at_source(&self) -> bool {
        self.status_from(ServerRole::Source) == Some(404)
            && !self.has_code("NoSuchBucket")
            && !self.has_code("404")
    }

    /// Whether a retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        let codes = [
            "ConditionalRequestConflict",
            "IncompleteBody",
            "InternalError",
            "OperationAborted",
            "RequestTimeout",
            "ServiceUnavailable",
            "SlowDown",
        ];
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { status, code, .. } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) || codes.contains(&&**code)
            }
            Self::Invalid(_) => false,
        }
    }
}

impl From<CallError> for ClientError {
    fn from(error: CallError) -> Self {
        let is_denied =
            error.has_code("SignatureDoesNotMatch") || error.has_code("InvalidAccessKeyId");
        if is_denied && error.is_from(ServerRole::Source) {
            return Self::SourceCredentials(error.to_string());
        }
        Self::Import(error.to_string())
    }
}

/// The head of an S3 request.
#[derive(Clone)]
pub(crate) struct S3Call {
    method: Method,
    path: String,
    query: Vec<(&'static str, String)>,
    headers: Vec<(String, String)>,
}

impl S3Call {
    /// `path` is not escaped yet.
    pub(crate) fn new(method: Method, path: &str) -> Self {
        Self { method, path: sign::escape_path(path), query: Vec::new(), headers: Vec::new() }
    }

    pub(crate) fn query(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.query.push((name, value.into()));
        self
    }

    /// Adds a parameter unless its value is empty.
    pub(crate) fn optional(self, name: &'static str, value: &str) -> Self {
        if value.is_empty() { self } else { self.query(name, value) }
    }

    /// `name` is in lower case.
    pub(crate) fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    pub(crate) fn headers(mut self, headers: Vec<(String, String)>) -> Self {
        self.headers.extend(headers);
        self
    }

    pub(crate) fn is_read(&self) -> bool {
        self.method == Method::GET || self.method == Method::HEAD
    }
}

/// The body of an S3 request.
pub(crate) enum CallBody {
    Whole(Bytes),
    /// The body of another server's response, and its length.
    Relayed(Incoming, u64),
}

/// A [`Client`] for many requests.
pub(crate) struct PooledClient {
    pub(crate) client: Client,
    role: ServerRole,
    region: String,
    /// Those that are not ready are still receiving a response.
    connections: RefCell<Vec<SendRequest<OutgoingCallBody>>>,
}

impl PooledClient {
    pub(crate) fn new(client: Client, role: ServerRole, region: &str) -> Self {
        Self { client, role, region: region.to_owned(), connections: RefCell::default() }
    }

    /// The body of a successful response, after retries if they are needed.
    pub(crate) async fn fetch(&self, call: &S3Call, body: Bytes) -> Result<Bytes, CallError> {
        retrying(async || {
            let response = self.send(call, CallBody::Whole(body.clone())).await?;
            let bytes = self.read_whole(response.into_body()).await?;
            // S3 reports the failure of a slow write in the body of a 200 response.
            let is_error = !call.is_read() && bytes.trim_ascii_end().ends_with(b"</Error>");
            if is_error { Err(self.refused(StatusCode::OK, &bytes)) } else { Ok(bytes) }
        })
        .await
    }

    /// Sends a request once, and returns the response if it is a success.
    pub(crate) async fn send(
        &self,
        call: &S3Call,
        body: CallBody,
    ) -> Result<Response<Incoming>, CallError> {
        let response = self.exchange(call, body).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = self.read_whole(response.into_body()).await.unwrap_or_default();
        Err(self.refused(status, &body))
    }

    /// The response to a HEAD request, after retries. The `expected` statuses are not errors.
    pub(crate) async fn probe(&self, call: &S3Call, expected: &[u16]) -> Result<Parts, CallError> {
        retrying(async || {
            let (head, _) = self.exchange(call, CallBody::Whole(Bytes::new())).await?.into_parts();
            let is_expected = head.status.is_success() || expected.contains(&head.status.as_u16());
            if is_expected { Ok(head) } else { Err(self.refused(head.status, &[])) }
        })
        .await
    }

    /// Sends a request once, and returns the response whatever its status is.
    pub(crate) async fn exchange(
        &self,
        call: &S3Call,
        body: CallBody,
    ) -> Result<Response<Incoming>, CallError> {
        let has_moved = Arc::new(AtomicBool::new(false));
        let (hash, length, body) = match body {
            CallBody::Whole(bytes) => {
                let body = Full::new(bytes.clone()).map_err(|never| match never {});
                (sign::sha256_hex(&bytes), bytes.len() as u64, OutgoingCallBody::new(body))
            }
            CallBody::Relayed(incoming, length) => {
                let has_moved = has_moved.clone();
                let body = incoming.map_frame(move |frame| {
                    has_moved.store(true, Relaxed);
                    frame
                });
                (sign::UNSIGNED_PAYLOAD.to_owned(), length, OutgoingCallBody::new(body))
            }
        };
        let query: Vec<_> = call.query.iter().map(|(name, value)| (*name, &**value)).collect();
        let headers: Vec<_> =
            call.headers.iter().map(|(name, value)| (&**name, &**value)).collect();
        let head =
            self.client.signed(&self.region, &call.method, (&call.path, &query), &headers, &hash);
        let head = if call.is_read() { head } else { head.header(header::CONTENT_LENGTH, length) };
        let invalid = |error| CallError::Invalid(format!("cannot build the request: {error}"));
        let request = head.body(body).map_err(invalid)?;
        let mut connection = self.connection().await?;
        let mut sending = pin!(connection.send_request(request));
        let response = loop {
            match timeout(IDLE_MAX, &mut sending).await {
                Ok(response) => break response.map_err(|error| self.broken(&error))?,
                Err(_) if has_moved.swap(false, Relaxed) => {}
                Err(_) => return Err(self.stalled(IDLE_MAX)),
            }
        };
        self.connections.borrow_mut().push(connection);
        Ok(response)
    }

    async fn connection(&self) -> Result<SendRequest<OutgoingCallBody>, CallError> {
        if let Some(ready) = self.take_ready() {
            return Ok(ready);
        }
        let connected = timeout(CONNECT_MAX, self.client.connect()).await;
        let mut connection = match connected.map_err(|_| self.stalled(CONNECT_MAX))? {
            Ok(connection) => connection,
            Err(ClientError::Unreachable { detail, .. }) => return Err(self.unreachable(&detail)),
            Err(error) => return Err(CallError::Invalid(error.to_string())),
        };
        connection.ready().await.map_err(|error| self.broken(&error))?;
        Ok(connection)
    }

    fn take_ready(&self) -> Option<SendRequest<OutgoingCallBody>> {
        let mut connections = self.connections.borrow_mut();
        connections.retain(|connection| !connection.is_closed());
        let ready = connections.iter().rposition(SendRequest::is_ready)?;
        Some(connections.remove(ready))
    }

    /// The next bytes of a response; `None` at its end.
    pub(crate) async fn read_chunk(&self, body: &mut Incoming) -> Result<Option<Bytes>, CallError> {
        let frame = timeout(IDLE_MAX, body.frame()).await.map_err(|_| self.stalled(IDLE_MAX))?;
        let frame = frame.transpose().map_err(|error| self.broken(&error))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    pub(crate) async fn read_whole(&self, mut body: Incoming) -> Result<Bytes, CallError> {
        let mut whole = Vec::new();
        while let Some(chunk) = self.read_chunk(&mut body).await? {
            whole.extend_from_slice(&chunk);
            if whole.len() > ANSWER_BYTES_MAX {
                return Err(CallError::Invalid(format!(
                    "the response of {} is too long",
                    self.role
                )));
            }
        }
        Ok(whole.into())
    }

    fn refused(&self, status: StatusCode, body: &[u8]) -> CallError {
        match refusal(status, body) {
            ClientError::Refused { code, message } => {
                CallError::Refused { role: self.role, status, code, message }
            }
            other => CallError::Invalid(other.to_string()),
        }
    }

    fn broken(&self, error: &hyper::Error) -> CallError {
        let cause = std::error::Error::source(error).map(|cause| format!(": {cause}"));
        let detail = format!("{error}{}", cause.unwrap_or_default());
        match error.is_user() {
            // What failed is the body that was being relayed.
            true => CallError::Unreachable { role: ServerRole::Source, detail },
            false => self.unreachable(&detail),
        }
    }

    fn stalled(&self, after: Duration) -> CallError {
        self.unreachable(&format!("no response within {after:?}"))
    }

    fn unreachable(&self, detail: &str) -> CallError {
        let mut detail = format!("{}: {detail}", self.client.endpoint());
        if self.role == ServerRole::Source {
            detail = detail.replace("--ca", "--source-ca");
        }
        CallError::Unreachable { role: self.role, detail }
    }
}

/// Repeats `attempt` a few times while it fails for a transient reason.
pub(crate) async fn retrying<T>(
    attempt: impl AsyncFn() -> Result<T, CallError>,
) -> Result<T, CallError> {
    for pause in RETRY_PAUSES_MS {
        match attempt().await {
            Err(error) if error.is_transient() => sleep(Duration::from_millis(pause)).await,
            outcome => return outcome,
        }
    }
    attempt().await
}
