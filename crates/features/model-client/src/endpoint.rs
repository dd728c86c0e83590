//! The requests to the cache.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use holdfast_cache_api::{DIRECTORY_PATH, DirectoryEvent, DirectoryRequest, ReadyDirectory};
use holdfast_remote::{
    HttpClient, HttpResponse,
    s3::{CallError, ServerRole},
    within,
};
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::BodyExt as _;

use crate::error::{AttemptError, ModelError, ModelErrorKind, explain};

/// The longest silence. The hub may have to wait for another hub before it responds.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// Exceeds the description of a commit with the most files.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

const EVENT_BYTES_MAX: usize = 1 << 20;

pub(crate) struct CacheEndpoint {
    http: HttpClient,
    /// Without a slash at the end.
    url: String,
    /// The `Host` of every request, which signatures cover.
    pub(crate) host: String,
    has_responded: AtomicBool,
}

impl CacheEndpoint {
    pub(crate) fn new(http: HttpClient, url: &str) -> Result<Self, ModelError> {
        let url = url.trim_end_matches('/').to_owned();
        let host = url.strip_prefix("http://").or(url.strip_prefix("https://"));
        let host = host.filter(|it| !it.contains(['/', '@', '?']) && url.parse::<Uri>().is_ok());
        let Some(host) = host.map(str::to_owned) else {
            let why = "the cache's endpoint is not of the form http(s)://HOST:PORT";
            return Err(ModelErrorKind::Invalid.because(why));
        };
        Ok(Self { http, url, host, has_responded: AtomicBool::new(false) })
    }

    /// Whether any request has had a response.
    pub(crate) fn has_responded(&self) -> bool {
        self.has_responded.load(Relaxed)
    }

    pub(crate) async fn send(
        &self,
        method: Method,
        target: &str,
        authorization: Option<&str>,
        body: Bytes,
    ) -> Result<HttpResponse, CallError> {
        let request = Request::builder().method(method).uri(format!("{}{target}", self.url));
        let mut request = request.header(header::HOST, &self.host);
        if let Some(value) = authorization {
            request = request.header(header::AUTHORIZATION, value);
        }
        let malformed = |_| CallError::Invalid("the token or the name is malformed".to_owned());
        let request = request.body(body).map_err(malformed)?;
        let sending = async { self.http.send(request).await.map_err(String::from) };
        let response = within(IDLE_MAX, sending).await.map_err(|why| self.unreachable(&why))?;
        self.has_responded.store(true, Relaxed);
        Ok(response)
    }

    pub(crate) async fn read(&self, response: HttpResponse) -> Result<Bytes, CallError> {
        let body = within(IDLE_MAX, response.bytes(RESPONSE_BYTES_MAX)).await;
        body.map_err(|why| self.unreachable(&why))
    }

    /// Posts the request, and passes the done and the total bytes to `progress` until it ends.
    pub(crate) async fn request_directory(
        &self,
        request: &DirectoryRequest,
        progress: &(dyn Fn(u64, u64) + Send + Sync),
    ) -> Result<ReadyDirectory, AttemptError> {
        let json = serde_json::to_vec(request).expect("the request serializes to JSON");
        let mut body = self.post(json.into()).await?.body;
        let broken = |why: &str| AttemptError::from(explain(&self.unreachable(why), ""));
        let mut pending = Vec::new();
        while pending.len() <= EVENT_BYTES_MAX {
            let frame = tokio::time::timeout(IDLE_MAX, body.frame()).await;
            let frame = frame.map_err(|_| broken("it has stopped responding"))?;
            let frame =
                frame.and_then(Result::ok).ok_or_else(|| broken("its response broke off"))?;
            pending.extend_from_slice(&frame.into_data().unwrap_or_default());
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let line = Vec::from_iter(pending.drain(..=end));
                let event = serde_json::from_slice(&line);
                match event.map_err(|_| self.not_a_cache(StatusCode::OK))? {
                    DirectoryEvent::Progress { done_bytes, total_bytes } => {
                        progress(done_bytes, total_bytes);
                    }
                    DirectoryEvent::Ready(ready) => return Ok(ready),
                    DirectoryEvent::Failed(failure) => return Err(failure.into()),
                }
            }
        }
        Err(self.not_a_cache(StatusCode::OK).into())
    }

    async fn post(&self, body: Bytes) -> Result<HttpResponse, ModelError> {
        let (status, error) = match self.send(Method::POST, DIRECTORY_PATH, None, body).await {
            Ok(response) if response.status == StatusCode::OK => return Ok(response),
            Ok(response) => (response.status, self.unreachable(&response.status.to_string())),
            // A node closes the connection before it has read a long body.
            Err(error) => match self.send(Method::POST, DIRECTORY_PATH, None, "{}".into()).await {
                Ok(response) => (response.status, error),
                Err(_) => return Err(explain(&error, "")),
            },
        };
        match status.as_u16() {
            200 | 502..=504 => Err(explain(&error, "")),
            _ => Err(self.not_a_cache(status)),
        }
    }

    fn not_a_cache(&self, status: StatusCode) -> ModelError {
        ModelErrorKind::NotACache.because(format!(
            "{} offers no model directories ({status}), so it is a node, a gateway or an older \
             cache; run `holdfastd cache` on this machine, and use that as the endpoint",
            self.url
        ))
    }

    fn unreachable(&self, why: &str) -> CallError {
        let url = &self.url;
        let detail = format!("cannot reach {url}: {why}; check that `holdfastd cache` runs there");
        CallError::Unreachable { role: ServerRole::Source, detail }
    }
}
