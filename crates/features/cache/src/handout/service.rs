//! [`ModelDirectories`]: the HTTP exchange of a hand-out, and the repairs that have no caller.

use std::{
    net::IpAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture, stream};
use holdfast_cache_api::{
    DIRECTORY_PATH, DirectoryEvent, DirectoryFailure, FailureKind, ReadyDirectory,
};
use holdfast_remote::{StreamFailure, StreamedBody};
use http::{HeaderMap, HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, mpsc},
    time::{sleep, timeout},
};

use super::{
    failure,
    job::{DirectoryJob, HandoutContext},
    layout::DirectoryLayout,
    on_disk,
    source::RequestedSource,
};
use crate::{
    limits::{BUFFERED_BODY_TIMEOUT, QUEUE_TIMEOUT},
    models::{DamagedFile, ModelStore},
    own_key::KeyedClient,
    request::ForwardedRequest,
    service::CacheProxy,
};

/// The longest body of a request, and the most that the bodies of all running requests may have.
/// The bodies that are arriving, or that wait to run, may have as much again.
const BODY_BYTES_MAX: u32 = 32 << 20;

/// A request counts with at least this size, which limits their number. Until it runs, this much
/// of its body does not count, so that no stalled request holds up a small one.
const BODY_BYTES_MIN: u32 = 128 << 10;

const PROGRESS_EVERY: Duration = Duration::from_millis(250);

/// After a repair has failed, this many rounds of upkeep attempt none.
const REPAIR_PAUSE_ROUNDS: u64 = 30;

const RESULTS: [&str; 4] = ["hit", "filled", "refused", "error"];

type EventSender = mpsc::Sender<Result<Frame<Bytes>, StreamFailure>>;

/// Hands out models as directories of plain files.
pub struct ModelDirectories {
    /// `None` without a disk.
    context: Option<Arc<HandoutContext>>,
    own_key: Option<Arc<KeyedClient>>,
    body_bytes: Arc<Semaphore>,
    arriving_bytes: Semaphore,
    results: [AtomicU64; RESULTS.len()],
    damaged_count: AtomicU64,
    paused_rounds: AtomicU64,
}

/// The metrics of the directories.
#[derive(Clone, Debug, Default)]
pub struct ModelDirectoryStats {
    /// The number of requests with each result: `hit`, `filled`, `refused` and `error`.
    pub requests: Vec<(&'static str, u64)>,
    /// The directories on the disk.
    pub directories: u64,
    /// The disk space of their files.
    pub file_bytes: u64,
    /// The directories that were evicted or have expired.
    pub evicted: u64,
    /// The files that are corrupt or missing, and could not be repaired yet.
    pub damaged_files: u64,
    /// The corrupt files that were repaired.
    pub repaired_files: u64,
}

impl ModelDirectories {
    /// `own_key` only repairs files. `allows_plaintext` admits objects that the store encrypts.
    #[must_use]
    pub fn new(
        proxy: &Arc<CacheProxy>,
        own_key: Option<KeyedClient>,
        allows_plaintext: bool,
    ) -> Arc<Self> {
        let context = proxy.sources.blocks.disk.as_ref().map(|disk| {
            let store = ModelStore::new(disk.files.clone(), allows_plaintext);
            Arc::new(HandoutContext::new(proxy.clone(), store, allows_plaintext))
        });
        Arc::new(Self {
            context,
            own_key: own_key.map(Arc::new),
            body_bytes: Arc::new(Semaphore::new(BODY_BYTES_MAX as usize)),
            arriving_bytes: Semaphore::new(BODY_BYTES_MAX as usize),
            results: Default::default(),
            damaged_count: AtomicU64::new(0),
            paused_rounds: AtomicU64::new(0),
        })
    }

    /// Whether a request is for [`Self::handle`]. A request of S3 for a key with this name has a
    /// query or a signature.
    pub fn is_wanted<B>(request: &Request<B>) -> bool {
        request.method() == Method::POST
            && request.uri().path() == DIRECTORY_PATH
            && request.uri().query().is_none()
            && !request.headers().contains_key(header::AUTHORIZATION)
    }

    /// Responds to a request from `client`. The fill goes on if the response is dropped.
    pub fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        client: IpAddr,
        is_tls: bool,
    ) -> BoxFuture<'static, Response<StreamedBody>> {
        Box::pin(async move {
            let admitted = self.admit(request, client, is_tls).await;
            let (sender, mut receiver) = mpsc::channel(1);
            tokio::spawn(async move {
                let outcome = match admitted {
                    Ok((job, _permit)) => run(&job, &sender).await,
                    Err(failure) => Err(failure),
                };
                let result = match &outcome {
                    Ok(ready) => usize::from(ready.was_filled),
                    Err(failure) => 2 + usize::from(failure.kind == FailureKind::Unavailable),
                };
                self.results[result].fetch_add(1, Relaxed);
                let last = outcome.map_or_else(DirectoryEvent::Failed, DirectoryEvent::Ready);
                // The client may have left.
                let _ = sender.send(Ok(line(&last))).await;
            });
            let lines = stream::poll_fn(move |context| receiver.poll_recv(context));
            let mut response = Response::new(StreamedBody::new(StreamBody::new(lines)));
            let kind = HeaderValue::from_static("application/x-ndjson");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
            response
        })
    }

    /// One round of eviction, verification and repair, which is meant to run each second. Its
    /// faults become the disk cache's problem.
    pub fn upkeep(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(context) = &self.context else { return };
            let store = context.store.clone();
            let paused_rounds = self.paused_rounds.load(Relaxed);
            self.paused_rounds.store(paused_rounds.saturating_sub(1), Relaxed);
            let damaged = match on_disk(move || store.upkeep(paused_rounds > 0)).await {
                Ok(damaged) => damaged,
                Err(failure) => return context.store.report(failure.message),
            };
            self.damaged_count.store(damaged.len() as u64, Relaxed);
            for file in damaged.into_iter().filter(|_| paused_rounds == 0) {
                let Err(why) = self.repair(context, &file).await else {
                    self.damaged_count.fetch_sub(1, Relaxed);
                    continue;
                };
                context.store.report(format!(
                    "{} is corrupt or missing, and cannot be repaired ({why}); run `adminctl cache \
                     path` for the model, and restart the programs that have loaded it",
                    file.name
                ));
                self.paused_rounds.store(REPAIR_PAUSE_ROUNDS, Relaxed);
            }
        })
    }

    /// The current metrics.
    #[must_use]
    pub fn stats(&self) -> ModelDirectoryStats {
        let counts = self.results.iter().map(|count| count.load(Relaxed));
        let requests = RESULTS.into_iter().zip(counts).collect();
        let Some(context) = &self.context else {
            return ModelDirectoryStats { requests, ..ModelDirectoryStats::default() };
        };
        ModelDirectoryStats {
            requests,
            directories: context.store.directory_count.load(Relaxed),
            file_bytes: context.store.file_bytes(),
            evicted: context.store.evicted_count.load(Relaxed),
            damaged_files: self.damaged_count.load(Relaxed),
            repaired_files: context.transfers.repaired_count.load(Relaxed),
        }
    }

    async fn admit(
        &self,
        request: Request<Incoming>,
        client: IpAddr,
        is_tls: bool,
    ) -> Result<(DirectoryJob, OwnedSemaphorePermit), DirectoryFailure> {
        let invalid = |why: String| failure(FailureKind::Invalid, why);
        let (parts, body) = request.into_parts();
        let mut request = ForwardedRequest::new(parts).map_err(|it| invalid(it.to_string()))?;
        request.name_client(client, is_tls).map_err(|it| invalid(it.to_string()))?;
        let mut headers = HeaderMap::new();
        for name in ["host", "user-agent", "x-forwarded-for", "x-forwarded-proto"] {
            if let Some(value) = request.headers.get(name) {
                headers.insert(name, value.clone());
            }
        }
        let received = timeout(BUFFERED_BODY_TIMEOUT, self.receive(body)).await;
        let (json, _arrived) = received.map_err(|_| incomplete())??;
        let length = BODY_BYTES_MIN.max(json.len() as u32);
        let permit = self.body_bytes.clone().acquire_many_owned(length);
        let Ok(Ok(permit)) = timeout(QUEUE_TIMEOUT, permit).await else { return Err(busy()) };
        let layout = DirectoryLayout::parse(&json, headers)?;
        let context = self.context.clone().ok_or_else(|| {
            let why = "the cache has no disk; set HOLDFAST_CACHE_DIR and HOLDFAST_CACHE_SIZE";
            failure(FailureKind::NoDisk, why)
        })?;
        Ok((DirectoryJob::new(context, layout)?, permit))
    }

    /// Takes memory as the bytes arrive. It never waits for more, because bodies that have each
    /// taken a part would wait for each other.
    async fn receive(
        &self,
        mut body: Incoming,
    ) -> Result<(Vec<u8>, SemaphorePermit<'_>), DirectoryFailure> {
        let take = |bytes: usize| self.arriving_bytes.try_acquire_many(bytes as u32).ok();
        let mut kept = take(0).map(|permit| (Vec::new(), permit));
        let mut length = 0;
        while body.size_hint().lower().saturating_add(length as u64) <= BODY_BYTES_MAX.into() {
            let Some(frame) = body.frame().await else { return kept.ok_or_else(busy) };
            let chunk = frame.map_err(|_| incomplete())?.into_data().unwrap_or_default();
            length += chunk.len();
            // A refused body is read to its end, so that its client gets the response.
            kept = kept.and_then(|(mut json, mut permit)| {
                let counted = length.saturating_sub(BODY_BYTES_MIN as usize);
                permit.merge(take(counted - permit.num_permits())?);
                json.extend_from_slice(&chunk);
                Some((json, permit))
            });
        }
        Err(failure(FailureKind::Invalid, "the request has more than 32 MiB; select fewer files"))
    }

    /// Tries the cache's own key, and then the request of the file's last caller.
    async fn repair(&self, context: &HandoutContext, file: &DamagedFile) -> Result<(), String> {
        let own = self.own_key.as_ref().and_then(|key| {
            Some(Arc::new(RequestedSource {
                proxy: context.proxy.clone(),
                name: file.name.clone(),
                get: key.signed_get(&file.source)?.cacheable()?,
                own_key: Some(key.clone()),
            }))
        });
        let of_caller = context.sources.lock().get(&file.claim.content).cloned();
        let mut why = "the cache has no key".to_owned();
        for source in own.into_iter().chain(of_caller) {
            let outcome = match source.describe(false).await {
                Ok(found) if found.content == Some(file.claim.content) => {
                    let hash = source.expected_hash(&found);
                    context.transfers.complete(&file.claim, &source, hash).await
                }
                Ok(_) => Err(failure(FailureKind::Changed, "the store has another version now")),
                Err(failure) => Err(failure),
            };
            match outcome {
                Ok(()) => return Ok(()),
                Err(failure) => why = failure.message,
            }
        }
        Err(why)
    }
}

async fn run(job: &DirectoryJob, sender: &EventSender) -> Result<ReadyDirectory, DirectoryFailure> {
    let mut work = pin!(job.run(sender.closed().boxed()));
    loop {
        tokio::select! {
            outcome = &mut work => return outcome,
            () = sleep(PROGRESS_EVERY) => {}
        }
        let (done_bytes, total_bytes) = job.progress();
        // A client that does not read holds up nothing.
        let _ = sender.try_send(Ok(line(&DirectoryEvent::Progress { done_bytes, total_bytes })));
    }
}

fn busy() -> DirectoryFailure {
    failure(FailureKind::Unavailable, "the cache has too many fills; retry")
}

fn incomplete() -> DirectoryFailure {
    failure(FailureKind::Invalid, "the request's body is incomplete")
}

fn line(event: &DirectoryEvent) -> Frame<Bytes> {
    let mut json = serde_json::to_vec(event).expect("an event has only strings and numbers");
    json.push(b'\n');
    Frame::data(json.into())
}
