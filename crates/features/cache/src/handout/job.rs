//! The steps of one request for a directory.

use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use holdfast_cache_api::{DirectoryFailure, FailureKind, ReadyDirectory, RequestedFile};
use holdfast_types::fifo_cache::FifoCache;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    disk_failure, failure,
    layout::DirectoryLayout,
    on_disk,
    source::{FileDescription, RequestedSource},
    transfer::FileTransfers,
};
use crate::{
    content::{NamedContent, digest},
    models::{
        EntryData, FileClaim, HandedDirectory, ManifestEntry, ModelManifest, ModelStore,
        ReserveError,
    },
    service::CacheProxy,
};

const PROBES_AT_ONCE: usize = 32;
const FILES_AT_ONCE: usize = 8;

/// MinIO's objects have no name for two seconds, and the hub stores a file soon after it was sent.
const NAMING_PAUSE: Duration = Duration::from_millis(250);
const NAMING_ATTEMPTS: u32 = 60;

/// A cache that has just started knows its pins within seconds, or gives up after ten minutes.
const PINS_PAUSE: Duration = Duration::from_millis(500);

/// Each file's name in messages has this much of the model's, because an anonymous request could
/// otherwise take hundreds of times its size in memory.
const SHOWN_MODEL_CHARS: usize = 200;

/// After a failure that a retry may overcome, the fetched parts of files are kept for this long.
const RESUME_WITHIN: Duration = Duration::from_secs(60);

/// The memory for the last callers' requests, and what one takes beside its target.
const SOURCES_BYTES: usize = 8 << 20;
const SOURCE_OVERHEAD_BYTES: usize = 2048;

/// What all requests share.
pub(super) struct HandoutContext {
    pub(super) proxy: Arc<CacheProxy>,
    pub(super) store: Arc<ModelStore>,
    pub(super) transfers: FileTransfers,
    /// The request with which each content was last handed out, for its repair.
    pub(super) sources: Mutex<FifoCache<NamedContent, Arc<RequestedSource>>>,
    allows_plaintext: bool,
    fills: Mutex<HashMap<[u8; 32], Weak<SharedFill>>>,
}

/// The fill of one list of files. Repeated requests wait for it, and see its progress.
#[derive(Default)]
struct SharedFill {
    running: tokio::sync::Mutex<()>,
    /// One for each file that is not empty.
    claims: Mutex<Vec<Weak<FileClaim>>>,
}

pub(super) struct DirectoryJob {
    context: Arc<HandoutContext>,
    layout: DirectoryLayout,
    /// One for each file of the layout.
    sources: Vec<Arc<RequestedSource>>,
    /// Set once the caller is authorized.
    fill: OnceLock<Arc<SharedFill>>,
}

impl HandoutContext {
    pub(super) fn new(proxy: Arc<CacheProxy>, store: ModelStore, allows_plaintext: bool) -> Self {
        let store = Arc::new(store);
        // A file takes 40 MiB, and a request of the proxy stands for 8 MiB of the memory.
        let files_at_once = (proxy.stats().requests_max / 32).clamp(1, FILES_AT_ONCE);
        Self {
            proxy,
            transfers: FileTransfers::new(store.clone(), files_at_once),
            store,
            sources: Mutex::new(FifoCache::new(SOURCES_BYTES)),
            allows_plaintext,
            fills: Mutex::default(),
        }
    }
}

impl DirectoryJob {
    pub(super) fn new(
        context: Arc<HandoutContext>,
        layout: DirectoryLayout,
    ) -> Result<Self, DirectoryFailure> {
        let model: String = layout.model.escape_debug().take(SHOWN_MODEL_CHARS).collect();
        let mut sources = Vec::new();
        for file in &layout.files {
            sources.push(Arc::new(RequestedSource {
                proxy: context.proxy.clone(),
                name: format!("{:?} of \"{model}\"", file.path),
                get: layout.get(file)?,
                own_key: None,
            }));
        }
        Ok(Self { context, layout, sources, fill: OnceLock::new() })
    }

    /// The bytes that are on the disk, and those of all files.
    pub(super) fn progress(&self) -> (u64, u64) {
        let claims = self.fill.get().map(|fill| fill.claims.lock().clone()).unwrap_or_default();
        let done = claims.iter().filter_map(Weak::upgrade).map(|claim| claim.done_bytes());
        (done.sum(), self.layout.total_bytes())
    }

    /// INV-CACHE-5: every path to a hand-out has just had all files authorized. `client_left` ends
    /// the job only while it waits for another one's fill.
    pub(super) async fn run(
        &self,
        client_left: BoxFuture<'_, ()>,
    ) -> Result<ReadyDirectory, DirectoryFailure> {
        let found = self.for_each_file(PROBES_AT_ONCE, |at| self.authorize(at).boxed()).await?;
        if let Some(handed) = self.hand_out(&found).await? {
            return Ok(self.ready(handed, false));
        }
        let fill = self.fill.get_or_init(|| self.join_fill());
        let running = tokio::select! {
            biased;
            running = fill.running.lock() => running,
            () = client_left => return Err(failure(FailureKind::Unavailable, "no client")),
        };
        let found = self.name_all(found).await?;
        let claims = self.reserve(&found, fill).await?;
        let filled =
            self.for_each_file(FILES_AT_ONCE, |at| self.complete(at, &found[at], &claims).boxed());
        let filled = filled.await;
        if let Err(failure) = filled {
            if matches!(failure.kind, FailureKind::Expired | FailureKind::Unavailable) {
                tokio::spawn(sleep(RESUME_WITHIN).map(move |()| drop(claims)));
            }
            return Err(failure);
        }
        drop(running);
        let current = self.for_each_file(PROBES_AT_ONCE, |at| self.authorize(at).boxed()).await?;
        if let Some(at) = (0..found.len()).find(|at| found[*at].content != current[*at].content) {
            return Err(self.sources[at].changed());
        }
        let handed = self.hand_out(&current).await?.ok_or_else(|| {
            failure(FailureKind::Unavailable, "the cache's disk has changed during the fill; retry")
        })?;
        Ok(self.ready(handed, true))
    }

    /// The results in the order of the files, or the first failure.
    async fn for_each_file<'a, T: Send + 'a>(
        &self,
        at_once: usize,
        step: impl Fn(usize) -> BoxFuture<'a, Result<T, DirectoryFailure>> + Send + Sync,
    ) -> Result<Vec<T>, DirectoryFailure> {
        let numbered = |at| step(at).map(move |outcome| outcome.map(|it| (at, it))).boxed();
        // A step takes kilobytes, so it is created only when it starts.
        let steps = stream::iter(0..self.sources.len()).map(numbered).buffer_unordered(at_once);
        let collecting = steps.try_collect::<Vec<_>>().boxed();
        let mut all = collecting.await?;
        all.sort_by_key(|(at, _)| *at);
        Ok(all.into_iter().map(|(_, result)| result).collect())
    }

    async fn authorize(&self, at: usize) -> Result<FileDescription, DirectoryFailure> {
        let source = &self.sources[at];
        let RequestedFile { size, etag, .. } = &self.layout.files[at];
        let found = source.describe(*size == 0).await?;
        let is_other = |etag: &String| etag.trim_matches('"') != found.etag;
        if found.size != *size || etag.as_ref().is_some_and(is_other) {
            return Err(source.changed());
        }
        if found.content.is_some_and(|it| it.is_encrypted) && !self.context.allows_plaintext {
            let message = format!(
                "{} is encrypted in the store, and a directory would have it as plaintext; to \
                 allow that, start the cache with HOLDFAST_CACHE_PLAINTEXT=on",
                source.name
            );
            return Err(failure(FailureKind::Encrypted, message));
        }
        Ok(found)
    }

    /// Waits until the store names the bytes of all files.
    async fn name_all(
        &self,
        found: Vec<FileDescription>,
    ) -> Result<Vec<FileDescription>, DirectoryFailure> {
        let unnamed = found.iter().filter(|it| it.content.is_none());
        let unnamed_bytes = unnamed.fold(0_u64, |sum, it| sum.saturating_add(it.size));
        let store = &self.context.store;
        let capacity_bytes = store.capacity_bytes();
        if unnamed_bytes > capacity_bytes {
            let why = store.describe_shortage(self.layout.total_bytes(), capacity_bytes);
            return Err(self.no_space(&why));
        }
        self.for_each_file(FILES_AT_ONCE, |at| self.name(at, found[at].clone()).boxed()).await
    }

    async fn name(
        &self,
        at: usize,
        found: FileDescription,
    ) -> Result<FileDescription, DirectoryFailure> {
        if found.content.is_some() || found.size == 0 {
            return Ok(found);
        }
        let source = &self.sources[at];
        for attempt in 0..NAMING_ATTEMPTS {
            let found = self.authorize(at).await?;
            if found.content.is_some() {
                return Ok(found);
            }
            if attempt == 0 && source.is_in_hub() {
                source.pull(found.size).await?;
            } else {
                sleep(NAMING_PAUSE).await;
            }
        }
        Err(source.unavailable(
            "the store gives it neither a content ID nor a strong ETag with an earlier date; \
             check the store's clock and the hub's size limit",
        ))
    }

    fn join_fill(&self) -> Arc<SharedFill> {
        let names = self.sources.iter().map(|source| source.get.variant.as_bytes());
        let key = digest(&names.collect::<Vec<_>>());
        let mut fills = self.context.fills.lock();
        fills.retain(|_, fill| fill.strong_count() > 0);
        let fill = fills.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        fills.insert(key, Arc::downgrade(&fill));
        fill
    }

    async fn reserve(
        &self,
        found: &[FileDescription],
        fill: &SharedFill,
    ) -> Result<HashMap<NamedContent, Arc<FileClaim>>, DirectoryFailure> {
        let claims = loop {
            let store = self.context.store.clone();
            let manifest = self.manifest(found);
            match on_disk(move || Ok(store.reserve(&manifest))).await? {
                Ok(claims) => break claims,
                Err(ReserveError::AwaitsPins) => sleep(PINS_PAUSE).await,
                Err(ReserveError::NoSpace(why)) => return Err(self.no_space(&why)),
                Err(ReserveError::Disk(error)) => return Err(disk_failure(error)),
            }
        };
        let claims: HashMap<_, _> = claims.into_iter().map(|it| (it.content, it)).collect();
        let of_files = found.iter().filter_map(|it| claims.get(&it.content?));
        *fill.claims.lock() = of_files.map(Arc::downgrade).collect();
        Ok(claims)
    }

    async fn complete(
        &self,
        at: usize,
        found: &FileDescription,
        claims: &HashMap<NamedContent, Arc<FileClaim>>,
    ) -> Result<(), DirectoryFailure> {
        let Some(content) = found.content else { return Ok(()) };
        let source = &self.sources[at];
        self.context
            .transfers
            .complete(&claims[&content], source, source.expected_hash(found))
            .await
    }

    async fn hand_out(
        &self,
        found: &[FileDescription],
    ) -> Result<Option<HandedDirectory>, DirectoryFailure> {
        if found.iter().any(|it| it.content.is_none() && it.size > 0) {
            return Ok(None);
        }
        let store = self.context.store.clone();
        let manifest = self.manifest(found);
        let Some(handed) = on_disk(move || store.hand_out(&manifest)).await? else {
            return Ok(None);
        };
        let mut sources = self.context.sources.lock();
        for (source, found) in self.sources.iter().zip(found) {
            let Some(content) = found.content else { continue };
            let bytes = SOURCE_OVERHEAD_BYTES + 2 * source.get.request.target.as_str().len();
            sources.insert(content, source.clone(), bytes);
        }
        Ok(Some(handed))
    }

    /// A file without a content must be empty.
    fn manifest(&self, found: &[FileDescription]) -> ModelManifest {
        let layout = &self.layout;
        let mut entries = Vec::new();
        for (path, text) in layout.refs.iter().cloned() {
            entries.push(ManifestEntry {
                path,
                data: EntryData::Text(text),
                source: String::new(),
            });
        }
        for ((file, source), found) in layout.files.iter().zip(&self.sources).zip(found) {
            entries.push(ManifestEntry {
                path: layout.place(file),
                data: found.content.map_or(EntryData::Text(String::new()), EntryData::File),
                source: source.get.request.target.path().to_owned(),
            });
        }
        ModelManifest { model: layout.model.clone(), reader_uid: layout.reader_uid, entries }
    }

    fn ready(&self, handed: HandedDirectory, was_filled: bool) -> ReadyDirectory {
        let model = handed.model.display().to_string();
        let snapshot = self.layout.snapshot.as_ref();
        ReadyDirectory {
            path: snapshot.map_or(model.clone(), |snapshot| format!("{model}/{snapshot}")),
            hub_cache: snapshot.is_some().then_some(model),
            root: self.context.store.root().display().to_string(),
            id: handed.id,
            was_filled,
            is_private: handed.is_private,
        }
    }

    fn no_space(&self, why: &str) -> DirectoryFailure {
        failure(FailureKind::NoSpace, format!("{:?} does not fit: {why}", self.layout.model))
    }
}
