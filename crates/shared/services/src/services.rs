//! [`Services`], the one owner of the shared state.

use std::sync::{Arc, OnceLock};

use holdfast_engine_api::{ObjectStore, StoreError};
use holdfast_jobs::{Jobs, WorkerRunner};

use crate::{
    config::ServicesConfig,
    destinations::DestinationRegistry,
    events::{Notifier, TargetRegistry},
    refresh::RefreshWorker,
    site::SiteDocument,
    tiers::TierService,
    usage::UsageCounter,
    users::Users,
};

/// The cluster's shared state and background work, on this node.
pub struct Services {
    /// The store, without any request's permissions.
    pub store: Arc<dyn ObjectStore>,
    /// Everyone who may sign requests.
    pub users: Arc<Users>,
    /// Bucket notifications.
    pub notifier: Arc<Notifier>,
    /// The destinations of replication.
    pub destinations: Arc<DestinationRegistry>,
    /// The usage of the buckets.
    pub usage: Arc<UsageCounter>,
    /// Bucket jobs.
    pub jobs: Arc<Jobs>,
    /// The background workers.
    pub workers: Arc<WorkerRunner>,
    tiers: OnceLock<Arc<dyn TierService>>,
}

impl Services {
    /// Creates the services, without reading from the store or starting any worker.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, config: &ServicesConfig) -> Arc<Self> {
        let ServicesConfig { root, secrets, clock, random, node, workers, .. } = config;
        let users =
            Users::new(root.clone(), secrets.clone(), store.clone(), clock.clone(), random.clone());
        let jobs =
            Jobs::new(store.clone(), clock.clone(), random.clone(), node.clone(), workers.clone());
        Arc::new(Self {
            notifier: Notifier::new(TargetRegistry::new(store.clone(), users.clone(), config)),
            destinations: DestinationRegistry::new(store.clone(), users.clone(), config),
            usage: Arc::new(UsageCounter::new(store.clone(), clock.clone())),
            workers: workers.clone(),
            tiers: OnceLock::new(),
            store,
            users,
            jobs,
        })
    }

    /// The cluster's role in a pair of sites.
    #[must_use]
    pub fn site(&self) -> &SiteDocument {
        &self.users.site
    }

    /// Provides the tiers. Only the first call has an effect.
    pub fn install_tiers(&self, tiers: Arc<dyn TierService>) {
        self.tiers.get_or_init(|| tiers);
    }

    /// The cluster's tiers.
    ///
    /// # Errors
    /// [`StoreError::Unsupported`] if none were installed, as in tests without a daemon.
    pub fn tiers(&self) -> Result<Arc<dyn TierService>, StoreError> {
        self.tiers.get().cloned().ok_or(StoreError::Unsupported { what: "tiers" })
    }

    /// Starts to follow the changes that other nodes make. Needs a tokio runtime.
    pub fn start_refresh_workers(&self) {
        let users = self.users.clone();
        self.workers.start_after_pause(RefreshWorker::Users { users, has_read: false });
        self.workers.start(RefreshWorker::EventTargets(self.notifier.clone()));
        self.workers.start(RefreshWorker::Destinations(self.destinations.clone()));
    }
}
