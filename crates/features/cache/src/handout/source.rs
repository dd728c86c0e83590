//! The requests to the upstream for one file. They follow no redirect.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_cache_api::{DirectoryFailure, FailureKind};
use holdfast_hub_format::HASH_HEADER;
use holdfast_macros::dyn_async;
use holdfast_peers::{BlockSink, FillOrigin};
use holdfast_remote::s3::{CONTENT_ID_HEADER, ErrorDocument};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::{sleep, timeout};

use super::failure;
use crate::{
    content::{BlockCutter, NOTHING_CACHED, NamedContent, content_range},
    fill::request_ticket,
    known::KnownObject,
    limits::{OWN_REQUEST_TIMEOUT, STALLS_MAX},
    models::ExpectedHash,
    node::UpstreamBody,
    own_key::KeyedClient,
    request::{CacheableGet, ForwardedRequest},
    service::CacheProxy,
};

/// The pauses between attempts that bring no byte. The client retries after the last one.
const RETRY_PAUSES_MS: [u64; 4] = [100, 500, 1_500, 4_000];

/// The longest error document, or body of a probe, that is read.
const SHORT_BODY_BYTES_MAX: usize = 64 << 10;

pub(super) struct RequestedSource {
    pub(super) proxy: Arc<CacheProxy>,
    /// The file's name in messages.
    pub(super) name: String,
    pub(super) get: CacheableGet,
    /// Signs each request again, for a repair without a caller.
    pub(super) own_key: Option<Arc<KeyedClient>>,
}

/// Exactly this content of a file.
pub(super) struct FileOrigin {
    pub(super) source: Arc<RequestedSource>,
    pub(super) content: NamedContent,
}

/// The store's word on a file that the caller may read.
#[derive(Clone)]
pub(super) struct FileDescription {
    pub(super) size: u64,
    /// Without its quotes.
    pub(super) etag: String,
    /// Empty unless the hub has written the object.
    hub_hash: String,
    /// `None` if the file is empty, too new, or not stored by pull-through yet.
    pub(super) content: Option<NamedContent>,
}

impl RequestedSource {
    pub(super) fn is_in_hub(&self) -> bool {
        self.get.request.target.path().starts_with("/_hub/")
    }

    pub(super) fn expected_hash(&self, found: &FileDescription) -> Option<ExpectedHash> {
        let content = found.content?;
        if self.is_in_hub() {
            return ExpectedHash::of_etag(&found.etag, true, content);
        }
        ExpectedHash::of_metadata(&found.hub_hash, content)
            .or_else(|| ExpectedHash::of_etag(&found.etag, false, content))
    }

    /// Has the store authorize a GET of the first byte. Holdfast reads no data for that, if the
    /// cache has seen the object before.
    pub(super) async fn describe(
        &self,
        is_empty: bool,
    ) -> Result<FileDescription, DirectoryFailure> {
        let known = self.proxy.known.lock().get(&self.get.variant).cloned();
        let mut known = known.filter(|_| !is_empty);
        loop {
            let mut request = self.request((!is_empty).then_some(0..1))?;
            if let Some(id) = known.as_deref().and_then(KnownObject::content_id) {
                request.headers.insert(CONTENT_ID_HEADER, id.clone());
            }
            let (head, body) = self.send(&request).await?.into_parts();
            read_short(body).await;
            let etag = header_text(&head.headers, "etag").trim_matches('"').to_owned();
            let hub_hash = header_text(&head.headers, HASH_HEADER).to_owned();
            if head.status == StatusCode::NOT_MODIFIED {
                let Some(known) = known.take() else { return Err(self.unusable(head.status)) };
                // A proxy in between may have removed headers, or have answered itself.
                if known.confirm(&self.get, &head.headers).is_none() || etag.is_empty() {
                    continue;
                }
                let size = known.content.size;
                return Ok(FileDescription { size, etag, hub_hash, content: Some(known.content) });
            }
            let size = match content_range(&head.headers) {
                Some((_, size)) => Some(size),
                None => header_text(&head.headers, "content-length").parse().ok(),
            };
            let size = size.ok_or_else(|| self.unusable(head.status))?;
            let found = NamedContent::of_response(&self.get.name, head.status, &head.headers);
            let content = found.map(|(content, _)| content);
            if let Some(content) = content {
                self.proxy.remember(&self.get.variant, KnownObject::new(content, &head.headers));
            }
            return Ok(FileDescription { size, etag, hub_hash, content });
        }
    }

    /// Downloads a file and drops it, which makes pull-through store and verify it. Only then does
    /// the store name its bytes, and say whether it encrypts them.
    pub(super) async fn pull(&self, mut left_bytes: u64) -> Result<(), DirectoryFailure> {
        let mut body = self.send(&self.request(None)?).await?.into_body();
        while left_bytes > 0 {
            let chunk = timeout(10 * OWN_REQUEST_TIMEOUT, body.next_chunk()).await;
            let chunk = chunk.unwrap_or_else(|_| Err(stalled()));
            let chunk = chunk.map_err(|why| self.unavailable(&why))?;
            left_bytes = left_bytes.saturating_sub(chunk.len() as u64);
        }
        Ok(())
    }

    pub(super) fn changed(&self) -> DirectoryFailure {
        failure(FailureKind::Changed, format!("{} has changed meanwhile; retry", self.name))
    }

    pub(super) fn unavailable(&self, why: &str) -> DirectoryFailure {
        failure(FailureKind::Unavailable, format!("cannot fetch {}: {why}", self.name))
    }

    fn unusable(&self, status: StatusCode) -> DirectoryFailure {
        self.unavailable(&format!("the store returned {status} without the requested bytes"))
    }

    fn request(&self, range: Option<Range<u64>>) -> Result<ForwardedRequest, DirectoryFailure> {
        let mut request = match &self.own_key {
            Some(key) => {
                let signed = key.signed_get(self.get.request.target.path());
                signed.ok_or_else(|| self.unavailable("its path is malformed"))?
            }
            None => self.get.request.clone(),
        };
        request.headers.insert(CONTENT_ID_HEADER, HeaderValue::from_static(NOTHING_CACHED));
        if let Some(range) = range {
            let value = HeaderValue::try_from(format!("bytes={}-{}", range.start, range.end - 1));
            request.headers.insert(header::RANGE, value.expect("digits are a valid value"));
        }
        Ok(request)
    }

    /// Returns a response with status 2xx or 304.
    async fn send(
        &self,
        request: &ForwardedRequest,
    ) -> Result<Response<UpstreamBody>, DirectoryFailure> {
        let mut pauses = RETRY_PAUSES_MS.iter();
        loop {
            let sending = self.proxy.sources.upstream.send(request, Bytes::new());
            let refusal = match timeout(OWN_REQUEST_TIMEOUT, sending).await {
                Ok(Ok(response)) if matches!(response.status().as_u16(), 200..300 | 304) => {
                    return Ok(response);
                }
                Ok(Ok(response)) => self.explain(response).await,
                Ok(Err(error)) => self.unavailable(&error.to_string()),
                Err(_) => return Err(self.unavailable("the store does not respond")),
            };
            match pauses.next().filter(|_| refusal.kind == FailureKind::Unavailable) {
                Some(pause) => sleep(Duration::from_millis(*pause)).await,
                None => return Err(refusal),
            }
        }
    }

    async fn explain(&self, response: Response<UpstreamBody>) -> DirectoryFailure {
        let (head, body) = response.into_parts();
        let ErrorDocument { mut code, mut message, .. } =
            ErrorDocument::read(head.status, &read_short(body).await);
        if head.headers.contains_key("x-error-message") {
            header_text(&head.headers, "x-error-code").clone_into(&mut code);
            header_text(&head.headers, "x-error-message").clone_into(&mut message);
        }
        let kind = match head.status.as_u16() {
            400 | 403 if code == "ExpiredToken" || message.contains("Request has expired") => {
                FailureKind::Expired
            }
            401 | 403 => FailureKind::Denied,
            404 if code == "RepoNotFound" => FailureKind::Denied,
            404 | 412 | 416 => FailureKind::Changed,
            408 | 429 | 500.. => FailureKind::Unavailable,
            _ => FailureKind::Invalid,
        };
        failure(kind, format!("cannot read {}: the store returned {code}: {message}", self.name))
    }
}

#[dyn_async]
impl FillOrigin for FileOrigin {
    type Error = DirectoryFailure;

    async fn ticket(&self) -> Option<String> {
        request_ticket(&self.source.proxy, self.source.request(None).ok()?).await
    }

    /// A response that breaks or stalls is resumed.
    async fn fetch(&self, range: Range<u64>, sink: &BlockSink<'_>) -> Result<(), DirectoryFailure> {
        let Self { source, content } = self;
        let upstream = &source.proxy.sources.upstream;
        let mut cutter = BlockCutter::new(range);
        let mut pauses = RETRY_PAUSES_MS.iter();
        let mut breaks = 0;
        loop {
            let rest = cutter.rest();
            let (head, mut body) =
                source.send(&source.request(Some(rest.clone()))?).await?.into_parts();
            match NamedContent::of_response(&source.get.name, head.status, &head.headers) {
                Some((found, sent)) if found == *content && sent == rest => {}
                Some((found, _)) if found == *content => return Err(source.unusable(head.status)),
                _ => return Err(source.changed()),
            }
            let why = loop {
                match upstream.unless_stalled(&mut body, STALLS_MAX.min(breaks)).await {
                    Some(Ok(chunk)) => cutter.push(&chunk, sink),
                    Some(Err(why)) => break why,
                    None => break stalled(),
                }
                if cutter.rest().is_empty() {
                    return Ok(());
                }
            };
            breaks += 1;
            if cutter.rest() == rest {
                let pause = pauses.next().ok_or_else(|| source.unavailable(&why))?;
                sleep(Duration::from_millis(*pause)).await;
            }
        }
    }
}

/// Reading a body to its end keeps the connection usable.
async fn read_short(body: UpstreamBody) -> Bytes {
    let reading = Limited::new(body.incoming, SHORT_BODY_BYTES_MAX).collect();
    let whole = timeout(OWN_REQUEST_TIMEOUT, reading).await.ok().and_then(Result::ok);
    whole.map(http_body_util::Collected::to_bytes).unwrap_or_default()
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn stalled() -> String {
    "the response has stalled".to_owned()
}
