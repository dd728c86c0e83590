//! [`CacheProxy`], and the path of a request.

use std::{
    io,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use futures::{future::BoxFuture, stream};
use holdfast_disk_cache::DiskCache;
use holdfast_peers::{PeerMachine, PeerStats};
use holdfast_remote::{Connector, StreamFailure, StreamedBody, s3::CONTENT_ID_HEADER};
use holdfast_types::{fifo_cache::FifoCache, seam::Clock};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body as _, Incoming};
use parking_lot::Mutex;
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::{
    balancer::LastMisrouting,
    blocks::PieceStore,
    content::NOTHING_CACHED,
    disk::DiskBlocks,
    error::{ErrorDialect, ProxyError},
    fetch::{FetchClaim, SharedFetches},
    known::KnownObject,
    limits::{BUFFERED_BODY_BYTES_MAX, BUFFERED_BODY_TIMEOUT, ProxyMemory, QUEUE_TIMEOUT},
    memory::{MemoryBlocks, MemoryCacheStats},
    node::UpstreamBody,
    pace::LinkPace,
    plan::{PlannedRead, ReaderSources},
    request::{CacheableGet, ForwardedRequest},
    spares::ReaderGroups,
    upload::UploadPool,
    upstream::UpstreamNodes,
    warming::WarmedChunks,
};

/// The response header that names the [`CacheResult`].
const RESULT_HEADER: &str = "x-holdfast-cache";

/// The memory that a known object takes beside its name and its headers' values.
const KNOWN_OVERHEAD_BYTES: usize = 1024;

/// Serves the requests of the cache's clients.
pub struct CacheProxy {
    pub(crate) sources: Arc<ReaderSources>,
    /// By [`CacheableGet::variant`].
    pub(crate) known: Mutex<FifoCache<String, Arc<KnownObject>>>,
    /// Set if the cache shares with others.
    pub(crate) peers: OnceLock<Arc<PeerMachine>>,
    uploads: UploadPool,
    misrouting: LastMisrouting,
    slots: Arc<Semaphore>,
    slots_max: usize,
    results: [AtomicU64; CacheResult::NAMES.len()],
}

/// The metrics of a cache, except those of its disk.
#[derive(Clone, Debug)]
pub struct ProxyStats {
    /// The number of requests with each result: `hit`, `miss`, `pass` and `error`.
    pub requests: Vec<(&'static str, u64)>,
    /// The requests in progress.
    pub requests_active: usize,
    /// Their limit. Further requests wait.
    pub requests_max: usize,
    /// The URL of each node of the upstream, whether it is up, and the body bytes that it has sent.
    pub upstreams: Vec<(String, bool, u64)>,
    /// The blocks in memory.
    pub memory: MemoryCacheStats,
}

#[derive(Clone, Copy)]
enum CacheResult {
    /// The bytes were cached, or on their way for another request.
    Hit,
    Miss,
    /// The request or its response cannot be cached.
    Pass,
    /// The cache returned an error of its own.
    Error,
}

impl CacheResult {
    const NAMES: [&str; 4] = ["hit", "miss", "pass", "error"];
}

type ProxyOutcome = Result<(CacheResult, Response<StreamedBody>), ProxyError>;

/// A request whose bytes are available, if the object is still the known one.
struct ExpectedHit {
    known: Arc<KnownObject>,
    conditional: ForwardedRequest,
    read: PlannedRead,
}

impl CacheProxy {
    /// Starts the health checks of `upstreams`, which are the URLs of the nodes of one store.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn start(
        upstreams: Vec<Uri>,
        connector: Connector,
        memory: ProxyMemory,
        disk: Option<Arc<DiskCache>>,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let mut secret = [0; 32];
        let mut id = [0; 8];
        for bytes in [&mut secret[..], &mut id[..]] {
            SystemRandom::new().fill(bytes).map_err(|_| io::Error::other("getrandom failed"))?;
        }
        let headers_bytes = memory.headers_bytes as usize;
        let id = u64::from_be_bytes(id);
        let sources = ReaderSources {
            blocks: PieceStore {
                memory: Arc::new(Mutex::new(MemoryBlocks::new(memory.blocks_bytes))),
                disk: disk.map(|cache| DiskBlocks::new(cache, secret, headers_bytes / 2)),
            },
            fetches: SharedFetches::default(),
            pace: LinkPace::new(clock.clone()),
            groups: ReaderGroups::default(),
            long_readers: Arc::new(tokio::sync::Semaphore::new(memory.long_readers())),
            warming: WarmedChunks::default(),
            upstream: UpstreamNodes::start(upstreams, connector, id, clock.clone()),
        };
        Ok(Self {
            sources: Arc::new(sources),
            known: Mutex::new(FifoCache::new(headers_bytes)),
            peers: OnceLock::new(),
            uploads: UploadPool::new(clock.clone()),
            misrouting: LastMisrouting::new(clock),
            slots: Arc::new(Semaphore::new(memory.requests)),
            slots_max: memory.requests,
            results: Default::default(),
        })
    }

    /// `None` unless the cache shares with others.
    #[must_use]
    pub fn peer_stats(&self) -> Option<PeerStats> {
        self.peers.get().map(|machine| machine.stats())
    }

    /// The bytes of all bodies that the store has sent.
    #[must_use]
    pub fn upstream_bytes(&self) -> u64 {
        self.stats().upstreams.iter().map(|(_, _, bytes)| bytes).sum()
    }

    /// Responds to a request from `client`. `is_tls` says whether its connection uses TLS.
    pub fn handle(
        &self,
        request: Request<Incoming>,
        client: IpAddr,
        is_tls: bool,
    ) -> BoxFuture<'_, Response<StreamedBody>> {
        Box::pin(async move {
            let dialect = ErrorDialect::of(request.uri().path());
            let outcome = self.admit_and_forward(request, client, is_tls).await;
            self.misrouting.record(outcome.as_ref().map(|(_, it)| it.status().is_success()));
            let (result, mut response) =
                outcome.unwrap_or_else(|error| (CacheResult::Error, error.into_response(dialect)));
            self.results[result as usize].fetch_add(1, Relaxed);
            let name = HeaderValue::from_static(CacheResult::NAMES[result as usize]);
            response.headers_mut().insert(RESULT_HEADER, name);
            response
        })
    }

    /// Why no request can be served; `None` while a node of the upstream is up, and the clients'
    /// requests reach it.
    #[must_use]
    pub fn outage(&self) -> Option<String> {
        if let Some(problem) = self.misrouting.problem() {
            return Some(problem);
        }
        let nodes = self.sources.upstream.nodes.iter();
        let problems = nodes.map(|node| Some(format!("{}: {}", node.name(), node.problem()?)));
        let first = problems.collect::<Option<Vec<_>>>()?.into_iter().next()?;
        Some(ProxyError::Unreachable(first).to_string())
    }

    /// The current metrics.
    #[must_use]
    pub fn stats(&self) -> ProxyStats {
        let counts = self.results.iter().map(|count| count.load(Relaxed));
        let nodes = self.sources.upstream.nodes.iter();
        ProxyStats {
            requests: CacheResult::NAMES.into_iter().zip(counts).collect(),
            requests_active: self.active_requests(),
            requests_max: self.slots_max,
            upstreams: nodes
                .map(|it| (it.name(), it.problem().is_none(), it.received_bytes.load(Relaxed)))
                .collect(),
            memory: self.sources.blocks.memory.lock().stats,
        }
    }

    pub(crate) fn active_requests(&self) -> usize {
        self.slots_max - self.slots.available_permits()
    }

    async fn admit_and_forward(
        &self,
        request: Request<Incoming>,
        client: IpAddr,
        is_tls: bool,
    ) -> ProxyOutcome {
        let (parts, body) = request.into_parts();
        if self.sources.upstream.has_sent(&parts.headers) {
            return Err(ProxyError::Loop);
        }
        let mut request = ForwardedRequest::new(parts)?;
        request.name_client(client, is_tls)?;
        // A HEAD needs no buffers, and the hub's clients give it only ten seconds.
        let slot = if request.method == Method::HEAD { None } else { Some(self.admit().await?) };
        let (result, response) = self.forward(request, body).await?;
        let hold_slot = move |frame| {
            let _ = &slot;
            frame
        };
        Ok((result, response.map(|body| body.map_frame(hold_slot).boxed_unsync())))
    }

    async fn admit(&self) -> Result<OwnedSemaphorePermit, ProxyError> {
        let slot = timeout(QUEUE_TIMEOUT, self.slots.clone().acquire_owned()).await;
        slot.ok().and_then(Result::ok).ok_or(ProxyError::Busy(self.slots_max))
    }

    async fn forward(&self, request: ForwardedRequest, body: Incoming) -> ProxyOutcome {
        let upstream = &self.sources.upstream;
        let response = match body.size_hint().exact() {
            Some(0) => match request.cacheable() {
                Some(get) => return self.get(get).await,
                None => upstream.send(&request, Bytes::new()).await?,
            },
            Some(..=BUFFERED_BODY_BYTES_MAX) => {
                let whole = timeout(BUFFERED_BODY_TIMEOUT, body.collect()).await;
                let incomplete = || ProxyError::BadRequest("its body is incomplete".to_owned());
                let whole = whole.ok().and_then(Result::ok).ok_or_else(incomplete)?;
                upstream.send(&request, whole.to_bytes()).await?
            }
            _ => {
                let body = body.map_err(Into::into).boxed_unsync();
                self.uploads.send(upstream, &request, body).await?
            }
        };
        Ok(pass(response))
    }

    /// INV-CACHE-4: every path to a body leads through the upstream's response to this request.
    async fn get(&self, mut get: CacheableGet) -> ProxyOutcome {
        let upstream = &self.sources.upstream;
        get.request.headers.insert(CONTENT_ID_HEADER, HeaderValue::from_static(NOTHING_CACHED));
        let (hit, _claim) = self.look_up(&get).await;
        let first = hit.as_ref().map_or(&get.request, |hit| &hit.conditional);
        let mut response = upstream.send(first, Bytes::new()).await?;
        if let Some(hit) = hit.filter(|_| response.status() == StatusCode::NOT_MODIFIED) {
            if let Some((head, range)) = hit.known.confirm(&get, response.headers()) {
                let expected = Some(hit.read).filter(|read| read.range == range);
                let read = expected.or_else(|| self.sources.plan(hit.known.content, range));
                if let Some(read) = read {
                    let body = self.sources.clone().body(get, read);
                    return Ok((CacheResult::Hit, head.map(|()| body)));
                }
            }
            // The response is for other bytes than expected, or a proxy in between has removed the
            // content ID or has answered itself.
            response = upstream.send(&get.request, Bytes::new()).await?;
        }
        let found = get.content_of(response.status(), response.headers());
        let Some((content, range)) = found else { return Ok(pass(response)) };
        let known = KnownObject::new(content, response.headers()).with_range(&get, &range);
        let (head, body) = response.into_parts();
        let (read, is_hit) = self.sources.plan_response(content, range, body);
        let result = if is_hit { CacheResult::Hit } else { CacheResult::Miss };
        self.remember(&get.variant, known);
        Ok((result, Response::from_parts(head, self.sources.clone().body(get, read))))
    }

    pub(crate) fn remember(&self, variant: &str, known: KnownObject) {
        let bytes = known.header_bytes() + 2 * variant.len() + KNOWN_OVERHEAD_BYTES;
        self.known.lock().insert(variant.to_owned(), Arc::new(known), bytes);
    }

    /// Finds the request's bytes, or claims their fetch. If another request has the claim, this
    /// waits for its response: once to learn about the object, and once for the same range.
    async fn look_up(&self, get: &CacheableGet) -> (Option<ExpectedHit>, Option<FetchClaim<'_>>) {
        for _ in 0..2 {
            if let Some(hit) = self.expect_hit(get) {
                return (Some(hit), None);
            }
            let known = self.known.lock().get(&get.variant).cloned();
            let name = format!("{} {:?}", get.variant, get.range.filter(|_| known.is_some()));
            if let Some(known) = known
                && let Some(range) = known.expected_range(get)
            {
                self.sources.warming.wait_for(known.content, &range).await;
            }
            if let Some(claim) = self.sources.fetches.claim(name).await {
                return (self.expect_hit(get), Some(claim));
            }
        }
        (self.expect_hit(get), None)
    }

    fn expect_hit(&self, get: &CacheableGet) -> Option<ExpectedHit> {
        let known = self.known.lock().get(&get.variant)?.clone();
        let conditional = known.conditional(&get.request)?;
        let read = self.sources.plan(known.content, known.expected_range(get)?)?;
        Some(ExpectedHit { known, conditional, read })
    }
}

fn pass(response: Response<UpstreamBody>) -> (CacheResult, Response<StreamedBody>) {
    let next = |mut body: UpstreamBody| async move {
        let Some(frame) = body.node.watch(body.incoming.frame()).await? else { return Ok(None) };
        let frame = frame?;
        body.node.received_bytes.fetch_add(frame.data_ref().map_or(0, Bytes::len) as u64, Relaxed);
        Ok::<_, StreamFailure>(Some((frame, body)))
    };
    let stream = |body| StreamedBody::new(StreamBody::new(stream::try_unfold(body, next)));
    (CacheResult::Pass, response.map(stream))
}
