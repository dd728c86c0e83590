//! S3 requests on connections that are kept open, with streamed bodies and retries.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_sigv4::sign;
use http::{Response, StatusCode, response::Parts};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::{
    CallBody, CallError, ErrorDocument, S3Call, S3Endpoint, S3Sender, ServerRole,
    rotation::EndpointRotation,
};
use crate::{
    HttpClient, HttpError, StreamFailure, StreamedBody,
    client::{whole_body, with_cause},
};

/// A request fails if it shows no progress for this long. A streamed body may take any time.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// The longest response that is read into memory. A page of a listing has a few megabytes.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The pauses before retries. Together they outlast the restart of a node.
const RETRY_PAUSES_MS: [u64; 5] = [20, 500, 2_000, 4_000, 8_000];

/// The statuses of a request that was sent to, or signed for, the wrong region.
const WRONG_REGION: [u16; 3] = [301, 307, 400];

/// A client of one S3 server.
pub struct PooledClient {
    http: HttpClient,
    endpoints: EndpointRotation,
    role: ServerRole,
    /// The regions of buckets that turned out to be outside the endpoints' region.
    bucket_regions: Mutex<BTreeMap<String, String>>,
}

impl PooledClient {
    /// A client of a server with one endpoint. `role` names the server in errors.
    #[must_use]
    pub fn new(http: HttpClient, endpoint: S3Endpoint, role: ServerRole) -> Self {
        Self::with_endpoints(http, vec![endpoint], role)
    }

    /// A client that spreads its requests over the reachable `endpoints` of one server.
    ///
    /// # Panics
    /// If there is no endpoint.
    #[must_use]
    pub fn with_endpoints(http: HttpClient, endpoints: Vec<S3Endpoint>, role: ServerRole) -> Self {
        let endpoints = EndpointRotation::new(endpoints);
        Self { http, endpoints, role, bucket_regions: Mutex::default() }
    }

    /// The body of a successful response, after retries if they are needed.
    pub async fn fetch(&self, call: &S3Call, body: Bytes) -> Result<Bytes, CallError> {
        Ok(self.send_call(call, body).await?.into_body())
    }

    /// The whole of a successful response. Transient failures are not retried.
    pub async fn fetch_once(
        &self,
        call: &S3Call,
        body: Bytes,
    ) -> Result<Response<Bytes>, CallError> {
        let (head, body) = self.send(call, CallBody::Whole(body)).await?.into_parts();
        let bytes = self.read_whole(body).await?;
        if !call.is_read() && ErrorDocument::is_in(&bytes) {
            return Err(self.refused(StatusCode::OK, &bytes));
        }
        Ok(Response::from_parts(head, bytes))
    }

    /// Sends a request, and returns the response if it is a success. The request is repeated only
    /// if the bucket turns out to be in another region.
    pub async fn send(
        &self,
        call: &S3Call,
        mut body: CallBody,
    ) -> Result<Response<Incoming>, CallError> {
        let mut copy = body.try_clone();
        loop {
            let used = self.endpoint_for(call, 0);
            let response = self.exchange(call, body).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(response);
            }
            let error = self.read_whole(response.into_body()).await.unwrap_or_default();
            // Some servers name the region only in the body.
            let region = ErrorDocument::read(status, &error).region;
            let moved = self.learn_region(call, &used, status, region.as_deref());
            body = moved.and(copy.take()).ok_or_else(|| self.refused(status, &error))?;
        }
    }

    /// The response to a HEAD request, after retries. The `expected` statuses are not errors.
    pub async fn probe(&self, call: &S3Call, expected: &[u16]) -> Result<Parts, CallError> {
        retrying(|| async {
            let (head, _) = self.exchange(call, CallBody::Whole(Bytes::new())).await?.into_parts();
            let is_expected = head.status.is_success() || expected.contains(&head.status.as_u16());
            if is_expected { Ok(head) } else { Err(self.refused(head.status, &[])) }
        })
        .await
    }

    /// Sends a request, and returns the response whatever its status is. The request is repeated
    /// only if the bucket turns out to be in another region.
    pub async fn exchange(
        &self,
        call: &S3Call,
        body: CallBody,
    ) -> Result<Response<Incoming>, CallError> {
        let copy = body.try_clone();
        let index = self.endpoints.choose();
        let used = self.endpoint_for(call, index);
        let response = self.transmit(&used, call, body).await;
        let is_available = match &response {
            Ok(response) => !matches!(response.status().as_u16(), 502..=504),
            Err(error) => !error.is_from(self.role),
        };
        self.endpoints.report(index, is_available);
        let response = response?;
        let region = response.headers().get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
        match self.learn_region(call, &used, response.status(), region).zip(copy) {
            Some((endpoint, body)) => self.transmit(&endpoint, call, body).await,
            None => Ok(response),
        }
    }

    fn endpoint_for(&self, call: &S3Call, index: usize) -> Arc<S3Endpoint> {
        let endpoint = self.endpoints.get(index);
        let regions = self.bucket_regions.lock();
        let moved = regions.get(call.bucket()).and_then(|region| endpoint.in_region(region));
        moved.map_or_else(|| endpoint.clone(), Arc::new)
    }

    /// If a response says that the bucket is in another region, stores that region and returns its
    /// endpoint. `None` if that endpoint is the same as `used`.
    fn learn_region(
        &self,
        call: &S3Call,
        used: &S3Endpoint,
        status: StatusCode,
        region: Option<&str>,
    ) -> Option<Arc<S3Endpoint>> {
        let region = region.filter(|_| WRONG_REGION.contains(&status.as_u16()))?;
        let endpoint = Arc::new(used.in_region(region)?);
        self.bucket_regions.lock().insert(call.bucket().to_owned(), region.to_owned());
        Some(endpoint)
    }

    async fn transmit(
        &self,
        endpoint: &S3Endpoint,
        call: &S3Call,
        body: CallBody,
    ) -> Result<Response<Incoming>, CallError> {
        let has_moved = Arc::new(AtomicBool::new(false));
        let invalid = |error| CallError::Invalid(format!("cannot build the request: {error}"));
        let request = build_request(endpoint, call, body, has_moved.clone()).map_err(invalid)?;
        let mut sending = self.http.stream(request);
        loop {
            match timeout(IDLE_MAX, &mut sending).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(HttpError::RequestBody(detail))) => {
                    return Err(CallError::Unreachable { role: ServerRole::Source, detail });
                }
                Ok(Err(error)) => return Err(self.unreachable(&endpoint.url(), &error.to_string())),
                Err(_) if has_moved.swap(false, Relaxed) => {}
                Err(_) => return Err(self.stalled(&endpoint.url())),
            }
        }
    }

    /// The next bytes of a response; `None` at its end.
    pub async fn read_chunk(&self, body: &mut Incoming) -> Result<Option<Bytes>, CallError> {
        let urls = || self.endpoints.urls();
        let frame = timeout(IDLE_MAX, body.frame()).await.map_err(|_| self.stalled(&urls()))?;
        let frame =
            frame.transpose().map_err(|error| self.unreachable(&urls(), &with_cause(&error)))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    /// The rest of a response.
    pub async fn read_whole(&self, mut body: Incoming) -> Result<Bytes, CallError> {
        let mut whole = Vec::new();
        while let Some(chunk) = self.read_chunk(&mut body).await? {
            whole.extend_from_slice(&chunk);
            if whole.len() > RESPONSE_BYTES_MAX {
                return Err(CallError::Invalid(format!(
                    "the response of {} is too long",
                    self.role
                )));
            }
        }
        Ok(whole.into())
    }

    /// The error for a response with this status and body.
    #[must_use]
    pub fn refused(&self, status: StatusCode, body: &[u8]) -> CallError {
        ErrorDocument::read(status, body).into_error(self.role, status)
    }

    fn stalled(&self, url: &str) -> CallError {
        self.unreachable(url, &format!("no response within {IDLE_MAX:?}"))
    }

    fn unreachable(&self, url: &str, detail: &str) -> CallError {
        let detail = format!("{url}: {detail}");
        CallError::Unreachable { role: self.role, detail }
    }
}

#[dyn_async]
impl S3Sender for PooledClient {
    async fn send_call(&self, call: &S3Call, body: Bytes) -> Result<Response<Bytes>, CallError> {
        retrying(|| self.fetch_once(call, body.clone())).await
    }
}

/// A signed request. A streamed body sets `has_moved` whenever a part of it is sent.
fn build_request(
    endpoint: &S3Endpoint,
    call: &S3Call,
    body: CallBody,
    has_moved: Arc<AtomicBool>,
) -> http::Result<http::Request<StreamedBody>> {
    let (stream, length) = match body {
        CallBody::Whole(bytes) => {
            let head = call.signed(endpoint, &sign::sha256_hex(&bytes), bytes.len() as u64);
            return head.body(whole_body(bytes));
        }
        CallBody::Relayed(body, length) => {
            (body.map_err(StreamFailure::from).boxed_unsync(), length)
        }
        CallBody::Streamed(body, length) => (body, length),
    };
    let watched = stream.map_frame(move |frame| {
        has_moved.store(true, Relaxed);
        frame
    });
    call.signed(endpoint, sign::UNSIGNED_PAYLOAD, length).body(watched.boxed_unsync())
}

/// Repeats `attempt` a few times while it fails for a transient reason.
pub async fn retrying<T, F: Future<Output = Result<T, CallError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, CallError> {
    for pause in RETRY_PAUSES_MS {
        match attempt().await {
            Err(error) if error.is_transient() => {}
            outcome => return outcome,
        }
        sleep(Duration::from_millis(pause)).await;
    }
    attempt().await
}
