//! This cluster's role in a pair of sites (`docs/standby.md`), as far as requests depend on it.
//! `holdfast-admin` changes the role.

mod state;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use holdfast_engine::{
    ObjectStore, StoreError,
    cached_document::{CachedDocument, DocumentOwner},
    shared_settings::SITE_BUCKET,
};
use holdfast_iam::directory::SealingKeys;
use holdfast_macros::dyn_async;
use holdfast_types::{
    ClusterLevel, OperationId,
    seam::{Clock, Random},
    view::ClusterRole,
};

pub(super) use self::state::parse_link_key;
pub use self::state::{SiteLink, SiteState, link_access_key};

const DOCUMENT: &str = "site";

/// The age of the state that is enough for health checks and signatures.
const RECENT_MICROS: u64 = 1_000_000;

/// The stored [`SiteState`].
pub struct SiteDocument {
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    document: CachedDocument<Arc<SiteState>>,
}

impl SiteDocument {
    pub(super) fn new(
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Self {
        let document = CachedDocument::new(DOCUMENT, clock.clone());
        Self { store, clock, random, document }
    }

    /// The current state.
    ///
    /// # Errors
    /// When the store does not respond.
    #[dyn_async]
    pub async fn read(&self) -> Result<Arc<SiteState>, StoreError> {
        Ok(Box::pin(self.document.read(self)).await?.content)
    }

    /// The state of at most a second ago.
    ///
    /// # Errors
    /// When the store does not respond.
    pub async fn recent(&self) -> Result<Arc<SiteState>, StoreError> {
        let since = self.clock.boottime_micros().saturating_sub(RECENT_MICROS);
        Ok(self.document.read_since(self, since).await?.content)
    }

    /// The secret of the link key, if `cluster` is the other site.
    pub(super) async fn link_secret(
        &self,
        cluster: &str,
        keys: &SealingKeys,
    ) -> Result<Option<String>, StoreError> {
        let mut state = self.recent().await?;
        if state.peer_cluster != cluster {
            state = self.read().await?;
        }
        Ok(state.secret(keys).filter(|_| state.peer_cluster == cluster).map(|(secret, _)| secret))
    }

    /// Changes the state, and returns the result. `edit` may be called several times.
    ///
    /// # Errors
    /// The error of `edit`, or when the store does not respond.
    #[dyn_async]
    pub async fn change(
        &self,
        edit: &(dyn Fn(&mut SiteState) -> Result<(), StoreError> + Send + Sync),
    ) -> Result<Arc<SiteState>, StoreError> {
        loop {
            let old = Box::pin(self.document.read(self)).await?;
            let mut new = old.content.clone();
            edit(Arc::make_mut(&mut new))?;
            if new == old.content {
                return Ok(new);
            }
            if self.document.replace(self, old.version, &new).await? {
                if new.role != old.content.role {
                    let role = new.role.description();
                    tracing::info!(term = new.term, "this cluster is now {role}");
                }
                self.read().await?;
                return Ok(new);
            }
        }
    }

    /// Fails unless clients may change buckets and users. Pass the result to [`Self::end_change`].
    pub(crate) async fn begin_change(&self) -> Result<Arc<SiteState>, StoreError> {
        let state = self.read().await?;
        if state.role.accepts_changes() {
            return Ok(state);
        }
        let role = state.role.description();
        let message = format!("this cluster is {role} and read-only; use the primary site");
        Err(StoreError::InvalidRequest { message })
    }

    /// Fails if a switch began during a change, because the standby may not get it (INV-SITE-3).
    pub(crate) async fn end_change(&self, begun: &SiteState) -> Result<(), StoreError> {
        if begun.role != ClusterRole::Primary {
            return Ok(());
        }
        let message = match self.read().await {
            Ok(now) if now.role.accepts_changes() && now.term == begun.term => return Ok(()),
            Ok(_) => "the site's role changed during the request".to_owned(),
            Err(error) => format!("cannot confirm that this site is still the primary: {error}"),
        };
        Err(StoreError::Unknown { message })
    }

    /// Creates a bucket, which a standby gets too.
    ///
    /// # Errors
    /// When the cluster is read-only, or as [`ObjectStore::create_bucket_with`].
    #[dyn_async]
    pub async fn create_bucket(
        &self,
        name: &str,
        location: &str,
        mut settings: BTreeMap<String, String>,
    ) -> Result<(), StoreError> {
        let state = self.begin_change().await?;
        if let Some(role) = state.bucket_role() {
            role.store(&mut settings);
            settings.insert(SITE_BUCKET.to_owned(), OperationId::draw(&*self.random).to_string());
        }
        self.store.create_bucket_with(name, location, settings).await?;
        self.end_change(&state).await
    }
}

impl DocumentOwner<Arc<SiteState>> for SiteDocument {
    fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(self.store.clone())
    }

    async fn decode(&self, bytes: Option<Bytes>) -> Result<Arc<SiteState>, StoreError> {
        let Some(bytes) = bytes else { return Ok(Arc::default()) };
        serde_json::from_slice(&bytes).map(Arc::new).map_err(|error| StoreError::Internal {
            message: format!("cannot read the site's role: {error}"),
        })
    }

    async fn encode(&self, state: &Arc<SiteState>) -> Result<Vec<u8>, StoreError> {
        self.store.require_level(ClusterLevel::RECOVERY, "a standby site").await?;
        Ok(serde_json::to_vec(&**state).expect("plain values"))
    }
}
