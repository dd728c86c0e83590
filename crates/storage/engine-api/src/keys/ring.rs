//! One node's cache of the key ring and of its unwrapped keys. Looking up a cached key version
//! takes only two read locks.

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use holdfast_crypt::{
    Key,
    key_ring::{KeyVersionId, RingDocument, VersionState, WrappedVersion},
};
use holdfast_macros::dyn_async;
use holdfast_types::seam::Clock;
use parking_lot::RwLock;
use tokio::sync::Mutex;

use crate::{
    documents::{CachedDocument, DocumentCopy, DocumentFormat, DocumentSource},
    error::StoreError,
    object_store::ObjectStore,
};

use super::root::{RootKey, RootKeyError};

pub(crate) const DOCUMENT: DocumentFormat<StoredRing> =
    DocumentFormat::checked_json("key-ring", parse_ring, print_ring);

/// The name of the key for SSE-S3 unless the operator names another.
pub(super) const DEFAULT_KEY: &str = "default";

/// An object write rereads the ring if the cached copy is older than this, so a rotation reaches
/// all nodes in this time.
const RING_FRESH: Duration = Duration::from_secs(5);

/// How long a failure of the KMS is cached, so that not every request waits for its own failure.
const FAILURE_KEPT: Duration = Duration::from_secs(1);

/// The operator's settings for the key ring.
#[derive(Clone)]
pub struct KeySettings {
    /// The root keys. The first wraps a new ring and is the target of a rewrap. The others are used
    /// only for a ring, or for key versions, that they already wrap.
    pub roots: Vec<Arc<dyn RootKey>>,
    /// The key for SSE-S3, if the operator names one.
    pub default_key: Option<String>,
    /// How often all active key versions are unwrapped again.
    pub refresh: Duration,
    /// How long a key stays in use after it was last unwrapped.
    pub lifetime: Duration,
}

impl Default for KeySettings {
    /// No root key, so nothing can be encrypted except with SSE-C.
    fn default() -> Self {
        Self {
            roots: Vec::new(),
            default_key: None,
            refresh: Duration::from_secs(5 * 60),
            lifetime: Duration::from_secs(60 * 60),
        }
    }
}

/// The cluster's key ring.
pub struct KeyRing {
    /// Weak, because the store holds the ring.
    store: OnceLock<Weak<dyn ObjectStore>>,
    pub(super) clock: Arc<dyn Clock>,
    settings: RwLock<Arc<KeySettings>>,
    pub(super) document: CachedDocument<StoredRing>,
    /// When an object write last tried to read the document, by `Clock::boottime_micros`.
    tried_micros: AtomicU64,
    unwrapped: RwLock<HashMap<KeyVersionId, Unwrapped>>,
    /// Held while a request unwraps a key, so that other requests wait for its result.
    unwrapping: Mutex<()>,
    /// Serializes this node's changes, so that concurrent first writes create one default key.
    pub(super) changing: Mutex<()>,
}

/// `None` if the cluster has no ring.
pub(super) type StoredRing = Option<Arc<RingDocument>>;

/// The result of one read of the ring.
pub(super) type KnownRing = DocumentCopy<StoredRing>;

/// The cached key and last failure of one key version, each with its time by
/// `Clock::boottime_micros`.
#[derive(Default)]
struct Unwrapped {
    key: Option<(Key, u64)>,
    failure: Option<(StoreError, u64)>,
    /// Whether this process has ever unwrapped the version.
    was_unwrapped: bool,
    /// The root key's last refusal to unwrap the version, if this process has never unwrapped the
    /// version. A later outage of the KMS does not replace or clear the refusal.
    refusal: Option<RootKeyError>,
}

impl KeyRing {
    /// A ring without a store or root keys.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            store: OnceLock::new(),
            document: CachedDocument::new(clock.clone()),
            clock,
            settings: RwLock::default(),
            tried_micros: AtomicU64::new(0),
            unwrapped: RwLock::default(),
            unwrapping: Mutex::default(),
            changing: Mutex::default(),
        }
    }

    /// Names the store that holds the document.
    pub fn attach(&self, store: Arc<dyn ObjectStore>) {
        self.store.get_or_init(|| Arc::downgrade(&store));
    }

    /// Sets the root keys, and empties the cache of unwrapped keys.
    pub fn configure(&self, settings: KeySettings) {
        if let Some(store) = self.store.get() {
            settings.roots.iter().for_each(|root| root.attach(store.clone()));
        }
        *self.settings.write() = Arc::new(settings);
        self.unwrapped.write().clear();
    }

    /// The settings from the last call of [`Self::configure`].
    #[must_use]
    pub fn settings(&self) -> Arc<KeySettings> {
        self.settings.read().clone()
    }

    /// The pause between two calls of [`Self::refresh`], which is shorter after a failure.
    #[must_use]
    pub fn refresh_pause(&self, has_failed: bool) -> Duration {
        let usual = self.settings().refresh;
        if has_failed { usual.min(RING_FRESH) } else { usual }
    }

    /// Reads the ring and unwraps every active key version again. [`Self::status`] shows the keys
    /// that failed. If the ring is wrapped by the publicly known root key, this also rewraps it
    /// with the node's own root key, if the node has one.
    ///
    /// # Errors
    /// When the ring cannot be read.
    #[dyn_async]
    pub async fn refresh(&self) -> Result<(), StoreError> {
        let Some(ring) = self.read().await?.content else { return Ok(()) };
        // A request may have cached a key while it was being removed.
        self.forget_removed(&ring);
        let mut first_failure = None;
        for (name, version) in ring.versions().filter(|(_, version)| version.state.is_active()) {
            let failure = self.unwrap_again(&ring, name, version).await.err();
            first_failure = first_failure.or(failure);
        }
        if let Some(error) = first_failure {
            tracing::warn!(%error, "cannot unwrap all keys of the key ring");
        }
        if let Err(error) = Box::pin(self.protect()).await {
            tracing::warn!(%error, "cannot replace the keys that were stored without a root key");
        }
        Ok(())
    }

    /// One version of a key, for reading an object.
    pub async fn key(&self, name: &str, id: KeyVersionId) -> Result<Key, StoreError> {
        match self.cached(id) {
            Some(outcome) => outcome,
            None => Box::pin(self.load(name, id)).await,
        }
    }

    /// The version of a key that new objects use, if the key exists.
    pub(super) async fn current(&self, name: &str) -> Result<Option<KeyVersionId>, StoreError> {
        let current = |known: &KnownRing| known.content.as_ref()?.current(name);
        let known = self.document.last_read();
        let cached = known.as_ref().and_then(current);
        let read_micros = known.map_or(0, |known| known.read_micros);
        let tried_micros = self.tried_micros.load(Ordering::Relaxed).max(read_micros);
        if cached.is_some() && self.is_within(tried_micros, RING_FRESH) {
            return Ok(cached);
        }
        // Other requests keep using the cached version during the read, and after it fails. No
        // version is ever erased, so using an outdated one loses no data.
        self.tried_micros.store(self.clock.boottime_micros(), Ordering::Relaxed);
        match Box::pin(self.read()).await {
            Ok(known) => Ok(current(&known)),
            Err(error) => cached.map(Some).ok_or(error),
        }
    }

    /// The document, by a read that begins after this call.
    pub(super) async fn read(&self) -> Result<KnownRing, StoreError> {
        self.document.read(self).await
    }

    pub(super) fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        self.store.get().and_then(Weak::upgrade).ok_or_else(|| unavailable("the node is stopping"))
    }

    fn forget_removed(&self, ring: &RingDocument) {
        let mut unwrapped = self.unwrapped.write();
        for (_, version) in ring.versions().filter(|(_, it)| it.state == VersionState::Removed) {
            unwrapped.remove(&version.id);
        }
    }

    /// The configured root key with this ID.
    pub(super) fn root(&self, id: &str) -> Result<Arc<dyn RootKey>, RootKeyError> {
        let found = self.settings().roots.iter().find(|root| root.id() == id).cloned();
        found.ok_or_else(|| {
            RootKeyError::WrongRoot(format!(
                "the key ring is wrapped by root key {id}, which this node does not have; restore \
                 the KMS setting or cluster secret that it came from"
            ))
        })
    }

    /// Unwraps a version with its root key, regardless of its state and of the cache.
    pub(super) async fn unwrap(
        &self,
        ring: &RingDocument,
        name: &str,
        version: &WrappedVersion,
    ) -> Result<Key, RootKeyError> {
        let root = self.root(ring.root_of(version)).map_err(|error| match &version.root {
            Some(id) => RootKeyError::WrongRoot(format!(
                "it is wrapped by the earlier root key {id}, which this node does not have; set \
                 that as an old root key"
            )),
            None => error,
        });
        root?.unwrap(name, &version.wrapped).await
    }

    /// Why the last attempt to unwrap a version failed, if it did.
    pub(super) fn failure(&self, id: KeyVersionId) -> Option<StoreError> {
        Some(self.unwrapped.read().get(&id)?.failure.as_ref()?.0.clone())
    }

    /// Why the root key refused a version that this process has never unwrapped, if it did.
    pub(super) fn refusal(&self, id: KeyVersionId) -> Option<RootKeyError> {
        self.unwrapped.read().get(&id)?.refusal.clone()
    }

    fn cached(&self, id: KeyVersionId) -> Option<Result<Key, StoreError>> {
        let lifetime = self.settings.read().lifetime;
        let unwrapped = self.unwrapped.read();
        match unwrapped.get(&id)? {
            Unwrapped { key: Some((key, at)), .. } if self.is_within(*at, lifetime) => {
                Some(Ok(key.clone()))
            }
            Unwrapped { failure: Some((error, at)), .. } if self.is_within(*at, FAILURE_KEPT) => {
                Some(Err(error.clone()))
            }
            _ => None,
        }
    }

    async fn load(&self, name: &str, id: KeyVersionId) -> Result<Key, StoreError> {
        let _unwrapping = self.unwrapping.lock().await;
        if let Some(outcome) = self.cached(id) {
            return outcome;
        }
        let ring = self.read().await?.content;
        let found = ring.as_ref().and_then(|ring| Some((ring, ring.version(name, id)?)));
        let (ring, version) = found.ok_or_else(|| StoreError::KeyUnavailable {
            message: format!(
                "the key ring lacks version {} of key {name}; restore it with \
                 `adminctl kms import`",
                String::from(id)
            ),
        })?;
        if version.state == VersionState::Removed {
            let message =
                format!("key {name} was removed; `adminctl kms restore {name}` brings it back");
            return Err(StoreError::AccessDenied { message });
        }
        self.unwrap_again(ring, name, version).await
    }

    /// Unwraps a version with its root key, and caches the outcome.
    pub(super) async fn unwrap_again(
        &self,
        ring: &RingDocument,
        name: &str,
        version: &WrappedVersion,
    ) -> Result<Key, StoreError> {
        let outcome = self.unwrap(ring, name, version).await;
        let now = self.clock.boottime_micros();
        let lifetime = self.settings().lifetime;
        let mut unwrapped = self.unwrapped.write();
        let entry = unwrapped.entry(version.id).or_default();
        match outcome {
            Ok(key) => {
                let cached = Some((key.clone(), now));
                *entry = Unwrapped { key: cached, was_unwrapped: true, ..Unwrapped::default() };
                Ok(key)
            }
            Err(error) => {
                let is_refused =
                    matches!(error, RootKeyError::Refused(_) | RootKeyError::Deleted(_));
                entry.key.take_if(|(_, at)| is_refused || !self.is_within(*at, lifetime));
                if !entry.was_unwrapped && !error.is_outage() {
                    entry.refusal = Some(error.clone());
                }
                let error = error.for_key(name);
                entry.failure = Some((error.clone(), now));
                Err(error)
            }
        }
    }

    fn is_within(&self, since_micros: u64, time: Duration) -> bool {
        u128::from(self.clock.boottime_micros().saturating_sub(since_micros)) < time.as_micros()
    }
}

impl DocumentSource<StoredRing> for KeyRing {
    async fn fetch(&self, last: Option<KnownRing>) -> Result<KnownRing, StoreError> {
        let seen = last.as_ref().map(|last| last.version);
        let store = self.store()?;
        let known = DOCUMENT.fetch(&*store, "", last).await?;
        if let Some(ring) = known.content.as_ref().filter(|_| seen != Some(known.version)) {
            self.forget_removed(ring);
        }
        Ok(known)
    }
}

fn parse_ring(bytes: &[u8]) -> Result<StoredRing, StoreError> {
    Ok(Some(Arc::new(RingDocument::from_bytes(bytes).map_err(unavailable)?)))
}

fn print_ring(ring: &StoredRing) -> Result<Vec<u8>, StoreError> {
    ring.as_ref().expect("no change deletes the ring").to_bytes().map_err(invalid)
}

pub(super) fn invalid(cause: impl ToString) -> StoreError {
    StoreError::InvalidArgument { message: cause.to_string() }
}

pub(super) fn unavailable(cause: impl ToString) -> StoreError {
    StoreError::KeyUnavailable { message: cause.to_string() }
}
