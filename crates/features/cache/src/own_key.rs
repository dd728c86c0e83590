//! [`KeyedClient`]: the requests that the cache signs with its own key, to warm its disk.
//!
//! They never serve a client. They name an object's bytes as a client's GET does, so a client finds
//! the warmed blocks, whatever its ranges are.

use std::{
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use holdfast_disk_cache::CachedBody;
use holdfast_hub_format::{HubToken, TokenScope};
use holdfast_macros::dyn_async;
use holdfast_peers::{BlockSink, FillOrigin, PeerStats};
use holdfast_remote::s3::{CONTENT_ID_HEADER, ErrorDocument, S3Endpoint, expect_root};
use holdfast_sigv4::{
    sign::{Credentials, escape_path, sha256_hex},
    text::decode_query,
};
use holdfast_types::seam::Clock;
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::{
    content::{BlockCutter, NOTHING_CACHED, NamedContent},
    disk::DiskBlocks,
    fill::{ContentFill, request_ticket},
    known::KnownObject,
    limits::{BLOCK_BYTES, OWN_BODY_BYTES_MAX, OWN_REQUEST_TIMEOUT},
    memory::CachedPiece,
    node::UpstreamBody,
    request::ForwardedRequest,
    service::CacheProxy,
    warming::wait_for_clients,
};

/// Sends requests to the upstream with the cache's own key.
pub struct KeyedClient {
    pub(crate) proxy: Arc<CacheProxy>,
    /// Its region changes if the upstream expects another one.
    signer: Mutex<S3Endpoint>,
    pub(crate) clock: Arc<dyn Clock>,
}

/// Why a request with the cache's key has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum KeyedCallError {
    /// The upstream has responded with an error.
    #[error("the store returned {code}: {message}")]
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// The error code.
        code: String,
        /// The explanation.
        message: String,
    },
    /// There is no usable response.
    #[error("{0}")]
    Failed(String),
}

/// One version of an object that is not empty.
pub struct UpstreamObject {
    path: String,
    content: NamedContent,
    /// Where its blocks belong in the disk cache.
    pub body: CachedBody,
    /// Begins with the first fetch.
    fill: OnceLock<ContentFill>,
}

struct KeyedOrigin<'a> {
    client: &'a KeyedClient,
    object: &'a UpstreamObject,
}

#[dyn_async]
impl KeyedClient {
    /// A client that shares the connections and the failover of `proxy`.
    #[must_use]
    pub fn new(proxy: Arc<CacheProxy>, credentials: Credentials, clock: Arc<dyn Clock>) -> Self {
        // This is the `Host` that clients send. It names no server.
        let signer = S3Endpoint::new("http://localhost", credentials, clock.clone());
        Self { proxy, signer: Mutex::new(signer.expect("the URL is valid")), clock }
    }

    /// See [`CacheProxy::peer_stats`].
    #[must_use]
    pub fn peer_stats(&self) -> Option<PeerStats> {
        self.proxy.peer_stats()
    }

    /// See [`CacheProxy::upstream_bytes`].
    #[must_use]
    pub fn upstream_bytes(&self) -> u64 {
        self.proxy.upstream_bytes()
    }

    /// The body of a successful response.
    ///
    /// # Errors
    /// For any other response, or none.
    pub async fn call(
        &self,
        method: Method,
        target: (&str, &[(&str, &str)]),
        body: Bytes,
    ) -> Result<Bytes, KeyedCallError> {
        read_whole(self.send(method, target, &[], None, body).await?.into_body()).await
    }

    /// The keys below a prefix. The listing ends once it has more than `enough`.
    ///
    /// # Errors
    /// If the bucket cannot be listed.
    pub async fn list(
        &self,
        bucket: &str,
        prefix: &str,
        enough: usize,
    ) -> Result<Vec<String>, KeyedCallError> {
        let path = escape_path(&format!("/{bucket}"));
        let mut keys = Vec::new();
        let mut token = String::new();
        while keys.len() <= enough {
            let mut query = vec![("list-type", "2"), ("encoding-type", "url"), ("prefix", prefix)];
            query.extend((!token.is_empty()).then_some(("continuation-token", token.as_str())));
            let xml = match self.call(Method::GET, (&path, &query), Bytes::new()).await {
                Err(KeyedCallError::Refused { code, .. }) if code == "NoSuchBucket" => break,
                xml => xml?,
            };
            let page = expect_root(&xml, "ListBucketResult").map_err(failed)?;
            let rows = page.children.iter().filter(|row| row.name == "Contents");
            let decode = |key| String::from_utf8_lossy(&decode_query(key)).into_owned();
            keys.extend(rows.map(|row| decode(row.text_of("Key"))));
            match page.text_of("NextContinuationToken") {
                "" => break,
                next if next == token => return Err(failed("the listing does not advance")),
                next => next.clone_into(&mut token),
            }
        }
        Ok(keys)
    }

    /// The object's current version; `None` if it is empty. Holdfast reads no data for this, unless
    /// the object is new to the cache.
    ///
    /// # Errors
    /// If the object cannot be read, or cannot be cached.
    pub async fn look_up(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<Option<UpstreamObject>, KeyedCallError> {
        let path = escape_path(&format!("/{bucket}/{key}"));
        let known = self.proxy.known.lock().get(&path).cloned();
        let known = known.as_ref().and_then(|it| Some((it.content_id()?.clone(), it.content)));
        let cached_id = known.as_ref().and_then(|(id, _)| id.to_str().ok());
        let response = match self.get(&path, &(0..1), cached_id.unwrap_or(NOTHING_CACHED)).await {
            Err(KeyedCallError::Refused { status: StatusCode::RANGE_NOT_SATISFIABLE, .. }) => {
                return Ok(None);
            }
            response => response?,
        };
        let (head, body) = response.into_parts();
        let is_current = |(id, _): &(HeaderValue, NamedContent)| {
            head.status == StatusCode::NOT_MODIFIED
                && head.headers.get(CONTENT_ID_HEADER) == Some(id)
        };
        let content = match known.filter(is_current) {
            Some((_, content)) => content,
            None if read_whole(body).await?.is_empty() => return Ok(None),
            None => {
                let found = NamedContent::of_response(&path, head.status, &head.headers);
                let (content, _) = found.ok_or_else(|| failed("it is too new to be cached"))?;
                self.proxy.remember(&path, KnownObject::new(content, &head.headers));
                content
            }
        };
        let body = self.disk()?.body(content, &(0..content.size));
        if self.proxy.peers.get().is_some() && content.is_shared() {
            self.disk()?.note_warmed(content);
        }
        Ok(Some(UpstreamObject { path, content, body, fill: OnceLock::new() }))
    }

    /// These blocks of an object, as the disk stores them. Blocks that clients have just fetched
    /// come from the cache. If clients are reading, this then sleeps for as long as the read took.
    ///
    /// # Errors
    /// If they cannot be read, or the object has changed.
    pub async fn fetch_blocks(
        &self,
        object: &UpstreamObject,
        blocks: Range<u64>,
    ) -> Result<Vec<Bytes>, KeyedCallError> {
        let content = object.content;
        let sources = &self.proxy.sources;
        let range = blocks.start * BLOCK_BYTES..content.size.min(blocks.end * BLOCK_BYTES);
        wait_for_clients(&sources.fetches, content, &range).await;
        let announced = sources.warming.announce(content, range.clone());
        let mut payloads = Vec::new();
        let mut start = range.start;
        while start < range.end
            && let Some(block) =
                sources.blocks.get(content, &content.block_at(start), &range).await.pop()
        {
            payloads.push(self.disk()?.payload(content, &block));
            start = block.range().end;
        }
        let began = self.clock.monotonic_micros();
        if start < range.end {
            payloads.extend(self.fetch_range(object, start..range.end).await?);
        }
        drop(announced);
        if self.has_clients() {
            sleep(Duration::from_micros(self.clock.monotonic_micros() - began)).await;
        }
        Ok(payloads)
    }
}

impl KeyedClient {
    /// The payloads of the blocks in `range`. Clients find them in memory until the disk has them.
    async fn fetch_range(
        &self,
        object: &UpstreamObject,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>, KeyedCallError> {
        let content = &object.content;
        let fill = object.fill.get_or_init(|| ContentFill::begin(&self.proxy, *content));
        let blocks = fill.fetch(range.clone(), &KeyedOrigin { client: self, object }).await?;
        let mut payloads = Vec::new();
        for (start, bytes) in range.step_by(BLOCK_BYTES as usize).zip(blocks) {
            let block = CachedPiece { start, bytes };
            payloads.push(self.disk()?.payload(*content, &block));
            if self.has_clients() {
                self.proxy.sources.blocks.memory.lock().insert(*content, block);
            }
        }
        Ok(payloads)
    }

    fn has_clients(&self) -> bool {
        self.proxy.active_requests() > 0
    }

    /// A GET of an escaped path of S3 or of the hub, which is valid for a few minutes.
    pub(crate) fn signed_get(&self, path: &str) -> Option<ForwardedRequest> {
        let signer = self.signer.lock().clone();
        let signed = signer.signed(&Method::GET, (path, &[]), &[], &sha256_hex(&[])).body(());
        let mut request = ForwardedRequest::new(signed.ok()?.into_parts().0).ok()?;
        if path.starts_with("/_hub/") {
            let Credentials { access_key, secret_key, .. } = &signer.credentials;
            let expires_at = self.clock.wall_micros() / 1_000_000 + 900;
            let token = HubToken::issue(access_key, secret_key, expires_at, TokenScope::Read);
            request.headers.insert(header::AUTHORIZATION, format!("Bearer {token}").parse().ok()?);
        }
        Some(request)
    }

    fn disk(&self) -> Result<&DiskBlocks, KeyedCallError> {
        self.proxy.sources.blocks.disk.as_ref().ok_or_else(|| failed("the cache has no disk"))
    }

    async fn get(
        &self,
        path: &str,
        range: &Range<u64>,
        cached_id: &str,
    ) -> Result<Response<UpstreamBody>, KeyedCallError> {
        let range = format!("bytes={}-{}", range.start, range.end - 1);
        let cached_id = Some(HeaderValue::from_str(cached_id).map_err(failed)?);
        self.send(Method::GET, (path, &[]), &[("range", range.as_str())], cached_id, Bytes::new())
            .await
    }

    /// Returns a response with status 2xx or 304. `cached_id` is not signed, so that another cache
    /// on the way can replace it with its own.
    async fn send(
        &self,
        method: Method,
        target: (&str, &[(&str, &str)]),
        headers: &[(&str, &str)],
        cached_id: Option<HeaderValue>,
        body: Bytes,
    ) -> Result<Response<UpstreamBody>, KeyedCallError> {
        let mut may_change_region = true;
        loop {
            let signer = self.signer.lock().clone();
            let signed = signer.signed(&method, target, headers, &sha256_hex(&body));
            let signed = signed.header(header::CONTENT_LENGTH, body.len()).body(());
            let request = ForwardedRequest::new(signed.map_err(failed)?.into_parts().0);
            let mut request = request.map_err(failed)?;
            if let Some(id) = &cached_id {
                request.headers.insert(CONTENT_ID_HEADER, id.clone());
            }
            let sending = self.proxy.sources.upstream.send(&request, body.clone());
            let response = timeout(OWN_REQUEST_TIMEOUT, sending).await.map_err(|_| timed_out())?;
            let response = response.map_err(failed)?;
            let status = response.status();
            if status.is_success() || status == StatusCode::NOT_MODIFIED {
                return Ok(response);
            }
            let text = read_whole(response.into_body()).await?;
            let ErrorDocument { code, message, region, .. } = ErrorDocument::read(status, &text);
            let is_other = |region: &String| {
                status == StatusCode::BAD_REQUEST
                    && !region.is_empty()
                    && *region != signer.credentials.region
            };
            match region.filter(is_other).filter(|_| std::mem::take(&mut may_change_region)) {
                Some(region) => self.signer.lock().credentials.region = region,
                None => return Err(KeyedCallError::Refused { status, code, message }),
            }
        }
    }
}

#[dyn_async]
impl FillOrigin for KeyedOrigin<'_> {
    type Error = KeyedCallError;

    async fn ticket(&self) -> Option<String> {
        request_ticket(&self.client.proxy, self.client.signed_get(&self.object.path)?).await
    }

    async fn fetch(&self, range: Range<u64>, sink: &BlockSink<'_>) -> Result<(), KeyedCallError> {
        let UpstreamObject { path, content, .. } = self.object;
        let (head, mut body) = self.client.get(path, &range, NOTHING_CACHED).await?.into_parts();
        let expected = Some((*content, range.clone()));
        if NamedContent::of_response(path, head.status, &head.headers) != expected {
            return Err(failed("it has changed meanwhile"));
        }
        let mut cutter = BlockCutter::new(range);
        while !cutter.rest().is_empty() {
            let chunk = timeout(OWN_REQUEST_TIMEOUT, body.next_chunk()).await;
            cutter.push(&chunk.map_err(|_| timed_out())?.map_err(failed)?, sink);
        }
        Ok(())
    }
}

async fn read_whole(body: UpstreamBody) -> Result<Bytes, KeyedCallError> {
    let reading = Limited::new(body.incoming, OWN_BODY_BYTES_MAX).collect();
    let whole = timeout(OWN_REQUEST_TIMEOUT, reading).await.map_err(|_| timed_out())?;
    Ok(whole.map_err(failed)?.to_bytes())
}

fn failed(why: impl std::fmt::Display) -> KeyedCallError {
    KeyedCallError::Failed(why.to_string())
}

fn timed_out() -> KeyedCallError {
    failed(format!("the store has not responded within {OWN_REQUEST_TIMEOUT:?}"))
}
