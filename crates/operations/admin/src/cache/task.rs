//! [`WarmTask`]: keeps the data of one request on a machine's disk.
//!
//! A *pin* is a request whose data stays cached.
//!
//! Each *pass* finds the request's keys and their stored bodies, which change with overwrites and
//! moves. The first pass that finds a body verifies it on the disk, or fetches it. Later passes
//! look it up in the cache's index. Once a request without a pin is complete, its passes fetch
//! nothing more, and only report what is still cached. A task's *turn* is the time during which
//! later requests wait for it.

use std::{
    collections::{BTreeMap, HashSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_diagnosis::{WarmProgress, WarmState};
use holdfast_disk_cache::{CachedBody, DiskCache};
use holdfast_jobs::WorkerRunner;
use holdfast_macros::dyn_async;
use holdfast_types::{Backoff, seam::Clock};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{
    documents::WarmRequest,
    source::{SourceObject, WarmSource},
    target::OBJECTS_MAX,
};

pub(super) const WORKER: &str = "cache-warming";

/// All warming requests together have at most this many chunks in flight, so that they leave
/// capacity for clients. An object keeps its share until it is complete, because peers wait for its
/// chunks, and two machines could otherwise wait for each other.
const CHUNKS_AT_ONCE: usize = 4;

/// A chunk has as many whole stripes as fit into this many bytes, and at least one.
const CHUNK_BYTES: u64 = 8 << 20;

const LOOKUPS_AT_ONCE: usize = 8;

/// The pause between passes is this many times as long as finding the bodies took, but stays
/// between the source's minimum and [`PAUSE_MAX`].
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// During a pause, the cache's index is checked this often.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// A request has failed after this many errors in a row. The pauses between these attempts add up
/// to more than a node's restart.
const ATTEMPTS_MAX: u32 = 5;

/// If a pin's keys cannot be listed, its data is unpinned after this time or after the cache's
/// expiry time, whichever is longer.
const UNLISTED_PIN_MIN: Duration = Duration::from_secs(3_600);

const MISSING: &str = "it does not exist";

/// What the tasks of a machine share.
pub(super) struct WarmContext {
    source: Arc<dyn WarmSource>,
    pub(super) cache: Arc<DiskCache>,
    workers: Arc<WorkerRunner>,
    clock: Arc<dyn Clock>,
    chunks: Semaphore,
}

impl WarmContext {
    pub(super) fn new(
        source: Arc<dyn WarmSource>,
        cache: Arc<DiskCache>,
        workers: &Arc<WorkerRunner>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            source,
            cache,
            workers: workers.clone(),
            clock: clock.clone(),
            chunks: Semaphore::new(CHUNKS_AT_ONCE),
        })
    }
}

/// Why a pass has not cached everything.
enum WarmFailure {
    /// Another attempt may succeed.
    Temporary(String),
    /// Only an operator can help.
    Lasting(String),
}

impl From<String> for WarmFailure {
    fn from(error: String) -> Self {
        Self::Temporary(error)
    }
}

pub(super) struct WarmTask {
    context: Arc<WarmContext>,
    request: WarmRequest,
    pub(super) progress: Arc<Mutex<WarmProgress>>,
    pub(super) turn_ended: CancellationToken,
    /// The bodies of each key, as last seen.
    objects: BTreeMap<String, Vec<CachedBody>>,
    /// When the keys were last listed, by monotonic time.
    listed_micros: u64,
    /// The bodies that were verified or stored since the disk cache last scanned its disk. `scan`
    /// is the number of that scan.
    checked: Mutex<HashSet<CachedBody>>,
    scan: u64,
    /// The number of passes that may still fetch data for a request without a pin. At zero the task
    /// stops fetching, because the fetched data would evict newer data.
    fills_left: u32,
    failures: u32,
    pause: Duration,
}

#[dyn_async]
impl WarmTask {
    pub(super) fn new(context: Arc<WarmContext>, request: WarmRequest) -> Self {
        Self {
            listed_micros: context.clock.monotonic_micros(),
            pause: context.source.pause_min(),
            context,
            request,
            progress: Arc::default(),
            turn_ended: CancellationToken::new(),
            objects: BTreeMap::new(),
            checked: Mutex::default(),
            scan: 0,
            fills_left: ATTEMPTS_MAX,
            failures: 0,
        }
    }

    /// Waits for the turns of the `earlier` requests to end, and then runs passes until it is
    /// dropped.
    pub(super) fn run(mut self, earlier: Vec<CancellationToken>) -> impl Future<Output = ()> {
        // The guard also ends the turn of a task that is dropped before it has begun.
        let guard = self.turn_ended.clone().drop_guard();
        async move {
            let _guard = guard;
            for turn in earlier {
                turn.cancelled().await;
            }
            let workers = self.context.workers.clone();
            loop {
                let outcome = workers.catch_panic(WORKER, self.pass()).await;
                let pause = self.record(outcome.unwrap_or_else(|it| Err(it.to_string().into())));
                self.wait(pause).await;
            }
        }
    }

    /// Sleeps for `pause`, but returns early if a ready request loses data on the disk, which is
    /// cheap to check.
    async fn wait(&self, mut pause: Duration) {
        let is_ready = self.failures == 0 && self.progress.lock().state == WarmState::Ready;
        while pause > CHECK_EVERY {
            tokio::time::sleep(CHECK_EVERY).await;
            pause -= CHECK_EVERY;
            if is_ready {
                let scan = self.context.cache.wait_until_open().await;
                if scan != Ok(self.scan) || !self.count() {
                    return;
                }
            }
        }
        tokio::time::sleep(pause).await;
    }

    /// Publishes the outcome of a pass, and returns the pause before the next one.
    fn record(&mut self, outcome: Result<(), WarmFailure>) -> Duration {
        let is_temporary = matches!(outcome, Err(WarmFailure::Temporary(_)));
        self.failures = if is_temporary { self.failures.saturating_add(1) } else { 0 };
        let mut progress = self.progress.lock();
        progress.error = match outcome {
            Ok(()) => String::new(),
            Err(WarmFailure::Temporary(error) | WarmFailure::Lasting(error)) => error,
        };
        if is_temporary && self.failures < ATTEMPTS_MAX {
            return Backoff::new(Duration::from_secs(1), PAUSE_MAX).pause(self.failures);
        }
        let state = if progress.error.is_empty() { WarmState::Ready } else { WarmState::Failed };
        if std::mem::replace(&mut progress.state, state) != state && state == WarmState::Failed {
            tracing::warn!("cannot warm {}: {}", self.request.target, progress.error);
        }
        self.turn_ended.cancel();
        self.pause
    }

    async fn pass(&mut self) -> Result<(), WarmFailure> {
        let cache = self.context.cache.clone();
        let name = self.request.name();
        let is_pinned = self.request.pinned;
        let began = self.context.clock.monotonic_micros();
        let found = self.find_bodies().await;
        let pause_min = self.context.source.pause_min();
        self.pause = (self.since(began) * PAUSE_FACTOR).clamp(pause_min, PAUSE_MAX);
        let gap = found.inspect_err(|_| {
            // Unpin the data if listing has failed for a long time. Otherwise the data of deleted
            // objects could stay forever.
            if self.since(self.listed_micros) > cache.expiry().max(UNLISTED_PIN_MIN) {
                cache.retain_pins(|pin| pin != name);
            }
        })?;
        self.listed_micros = began;
        let bodies: Vec<CachedBody> = self.objects.values().flatten().copied().collect();
        if is_pinned && !self.turn_ended.is_cancelled() {
            // The cache opens only once it knows all pins. The disk's real space is checked below.
            let _ = cache.pin(&name, &bodies);
            self.turn_ended.cancel();
        }
        let scan = cache.wait_until_open().await?;
        let is_same_scan = std::mem::replace(&mut self.scan, scan) == scan;
        let current: HashSet<&CachedBody> = bodies.iter().collect();
        self.checked.lock().retain(|body| is_same_scan && current.contains(body));
        let is_complete = self.count();
        if is_pinned {
            cache.pin(&name, &bodies).map_err(WarmFailure::Lasting)?;
        } else if !is_complete && self.fills_left == 0 {
            let why = "some data was evicted or has changed; warm it again, or pin it";
            return Err(WarmFailure::Lasting(why.to_owned()));
        } else if !is_complete {
            cache.prepare_for(&bodies).map_err(WarmFailure::Lasting)?;
        }
        if !is_complete {
            cache.make_way_for(&bodies).await?;
            let filled = self.fill().await;
            // Repeated failures reduce `fills_left` too. Otherwise one unreadable object would make
            // the task fetch the other objects again whenever they are evicted.
            if filled.is_ok() || self.failures >= ATTEMPTS_MAX {
                self.fills_left = self.fills_left.saturating_sub(1);
            }
            filled?;
            if !self.count() {
                return Err("data was evicted or changed while it was fetched".to_owned().into());
            }
        }
        if gap.is_none() {
            self.fills_left = 0;
        }
        gap.map_or(Ok(()), Err)
    }

    fn since(&self, micros: u64) -> Duration {
        Duration::from_micros(self.context.clock.monotonic_micros().saturating_sub(micros))
    }

    /// Updates `objects`. If some of the requested objects are missing, returns the reason.
    async fn find_bodies(&mut self) -> Result<Option<WarmFailure>, WarmFailure> {
        let source = self.context.source.clone();
        let target = self.request.target.clone();
        let found = source.keys(&self.request).await;
        let found = found.map_err(|error| format!("cannot list its objects: {error}"))?;
        if found.keys.len() > OBJECTS_MAX {
            let why = format!("it has more than {OBJECTS_MAX} objects; request longer prefixes");
            return Err(WarmFailure::Lasting(why));
        }
        let why = "the hub has not stored any of its weights; run `adminctl hub pull`";
        let mut gap = found.lacks_weights.then(|| why.to_owned());
        self.progress.lock().notes = found.notes;
        let mut unread = None;
        let mut objects = BTreeMap::new();
        let mut seen = HashSet::new();
        let lookups = found.keys.into_iter().map(|key| lookup(&*source, &target.bucket, key));
        let mut lookups = stream::iter(lookups.collect::<Vec<_>>()).buffered(LOOKUPS_AT_ONCE);
        while let Some((key, bodies)) = lookups.next().await {
            match bodies {
                // Several keys can be served from one copy.
                Ok(Some(bodies)) if bodies.first().is_some_and(|body| !seen.insert(*body)) => {}
                Ok(Some(bodies)) => drop(objects.insert(key, bodies)),
                Ok(None) if target.revision.is_none() => {}
                Ok(None) => unread = Some(describe(&key, MISSING)),
                Err(error) => {
                    unread = Some(describe(&key, &error));
                    // Keep the key's previous bodies, so that they stay pinned.
                    objects.extend(self.objects.remove_entry(&key));
                }
            }
        }
        if objects.is_empty() {
            gap.get_or_insert_with(|| "it has no objects".to_owned());
        }
        self.objects = objects;
        Ok(unread.map(WarmFailure::Temporary).or(gap.map(WarmFailure::Lasting)))
    }

    fn has(&self, body: CachedBody) -> bool {
        self.checked.lock().contains(&body) && self.context.cache.has_body(body)
    }

    /// Publishes the totals, and returns whether everything is cached.
    fn count(&self) -> bool {
        let bodies = || self.objects.values().flatten();
        let size = |body: &CachedBody| body.geometry.size;
        let total_bytes = bodies().map(size).sum();
        let cached_bytes = bodies().filter(|body| self.has(**body)).map(size).sum();
        let small_objects = self.objects.values().filter(|bodies| bodies.is_empty()).count() as u64;
        let objects = self.objects.len() as u64 - small_objects;
        let mut progress = self.progress.lock();
        *progress =
            WarmProgress { objects, small_objects, total_bytes, cached_bytes, ..progress.clone() };
        if cached_bytes < total_bytes && progress.state == WarmState::Ready {
            progress.state = WarmState::Warming;
        }
        cached_bytes == total_bytes
    }

    /// Caches what is missing. An object that cannot be read does not hold up the others.
    async fn fill(&self) -> Result<(), WarmFailure> {
        if self.failures < ATTEMPTS_MAX {
            self.progress.lock().state = WarmState::Warming;
        }
        let missing = self.objects.iter().filter(|(_, all)| !all.iter().all(|it| self.has(*it)));
        let fills: Vec<_> = missing.map(|(key, bodies)| self.fill_object(key, bodies)).collect();
        let outcomes: Vec<_> = stream::iter(fills).buffer_unordered(CHUNKS_AT_ONCE).collect().await;
        Ok(outcomes.into_iter().collect::<Result<(), String>>()?)
    }

    async fn fill_object(&self, key: &str, bodies: &[CachedBody]) -> Result<(), String> {
        let counts = bodies.iter().map(|it| it.geometry.stripe_count().div_ceil(chunk_stripes(it)));
        let at_once = counts.max().unwrap_or(1).clamp(1, CHUNKS_AT_ONCE as u64);
        let _permits = self.context.chunks.acquire_many(at_once as u32).await;
        self.context.cache.wait_until_open().await?;
        let object = self.context.source.open(&self.request.target.bucket, key).await;
        let object = object.map_err(|error| describe(key, &error))?;
        let object = object.ok_or_else(|| describe(key, MISSING))?;
        if object.bodies() != bodies {
            return Err(describe(key, "it has changed meanwhile"));
        }
        for body in bodies.iter().copied().filter(|body| !self.has(*body)).collect::<Vec<_>>() {
            let count = body.geometry.stripe_count();
            let step = chunk_stripes(&body);
            let firsts = (0..count).step_by(step as usize);
            let chunks =
                firsts.map(|it| self.fill_chunk(key, &*object, body, it..count.min(it + step)));
            let chunks = stream::iter(chunks.collect::<Vec<_>>()).buffer_unordered(CHUNKS_AT_ONCE);
            chunks.try_collect::<()>().await?;
            self.checked.lock().insert(body);
        }
        Ok(())
    }

    /// Verifies these stripes on the disk, and fetches them from the first one that is not intact.
    async fn fill_chunk(
        &self,
        key: &str,
        object: &dyn SourceObject,
        body: CachedBody,
        stripes: Range<u64>,
    ) -> Result<(), String> {
        let cache = &self.context.cache;
        let mut first = stripes.start;
        while first < stripes.end && cache.verify(&body.whole_stripe(first)).await? {
            first += 1;
        }
        if first < stripes.end {
            let fetched = object.fetch(body, first..stripes.end).await;
            for (stripe, payloads) in (first..).zip(fetched.map_err(|error| describe(key, &error))?)
            {
                cache.store(&body.whole_stripe(stripe), &payloads).await?;
            }
        }
        let bytes: u64 = stripes.map(|stripe| body.geometry.stripe_len(stripe)).sum();
        self.progress.lock().cached_bytes += bytes;
        Ok(())
    }
}

fn chunk_stripes(body: &CachedBody) -> u64 {
    (CHUNK_BYTES / body.geometry.stripe_bytes()).max(1)
}

async fn lookup(
    source: &dyn WarmSource,
    bucket: &str,
    key: String,
) -> (String, Result<Option<Vec<CachedBody>>, String>) {
    let bodies = source.open(bucket, &key).await.map(|found| found.map(|it| it.bodies()));
    (key, bodies)
}

fn describe(key: &str, error: &str) -> String {
    format!("cannot read {key}: {error}")
}
