//! [`Engine`]: builds the components and starts the background work.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use holdfast_disk_cache::{DiskCache, DiskCacheStats};
use holdfast_drive_api::node::Node;
use holdfast_engine_api::{
    StoreError,
    keys::KeyRing,
    remote_body::{BodyExchange, FoundBody, RemoteBodyReader, VersionName},
};
use holdfast_jobs::WorkerRunner;
use holdfast_macros::dyn_async;
use holdfast_placement::Layout;
use holdfast_types::{
    ClusterLevel, NodeIndex, SetIndex, SharedLevel,
    seam::{Clock, Random},
    view::ReplicationPause,
};

use crate::{
    body::{admission::Admission, cache::ReadCacheStats, stored_object::StoredObject},
    bucket::{Buckets, backup, cleanup},
    feed::Feed,
    key_refresh::KeyRefresh,
    knobs::Knobs,
    moves::{self, Moves, lost_sets::LostSets, restore::RestoreState},
    multipart::Uploads,
    object::{Objects, entry_cache::EntryCache, exchange::ExchangedVersion, store::Store},
    overview::Overview,
    repair::{
        accept::Acceptance, losses::LossFinder, quarantine::Quarantine, rebuild::Rebuilds,
        redundancy::Comparisons, reencode::Reencoder, scrub::Scrubs, throttle::Throttle,
        workers::Workers,
    },
    seams::{Connect, EngineContext, NodeTable},
    set::{documents::LayoutChange, membership::Membership, sets::Sets},
};

/// The inputs of [`Engine::new`].
pub struct EngineConfig {
    /// The sets and their drives.
    pub layout: Arc<Layout>,
    /// The connection to each node, by its index in the layout.
    pub nodes: Vec<Arc<dyn Node>>,
    /// Called once for each node that a later layout adds.
    pub connect: Arc<Connect>,
    /// This process's own node, if it has drives. Reads prefer its drives.
    pub local: Option<NodeIndex>,
    /// The source of wall time and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub random: Arc<dyn Random>,
    /// Timeouts and limits.
    pub knobs: Knobs,
    /// A level that the cluster is known to have reached.
    pub level: ClusterLevel,
    /// Runs the background work, and records its failures.
    pub runner: Arc<WorkerRunner>,
}

impl EngineConfig {
    fn check(&self) {
        let count = self.nodes.len();
        assert_eq!(count, self.layout.nodes.len(), "each node of the layout has a client");
        assert!(self.local.is_none_or(|node| node.get() < count), "the layout has this node");
        self.knobs.check();
    }
}

/// The components that store objects across drives.
pub struct Engine {
    /// Serves the requests of clients.
    pub store: Arc<Store>,
    /// The keys of encrypted objects. It has no root key until it is configured.
    pub keys: Arc<KeyRing>,
    /// Reports and changes the memberships of the sets.
    pub membership: Arc<Membership>,
    /// The resolver, healer and purger, which work through the drives' pending items.
    pub workers: Arc<Workers>,
    /// The rebuilds of new drives.
    pub rebuilds: Arc<Rebuilds>,
    /// The regular comparison of each set's drives.
    pub comparisons: Arc<Comparisons>,
    /// The versions that have too few shards to be restored.
    pub quarantine: Arc<Quarantine>,
    /// The scrub of every drive.
    pub scrubs: Scrubs,
    /// Moves between pools.
    pub moves: Arc<Moves>,
    /// The undelivered notifications and replication changes. Sending must be started separately.
    pub feed: Arc<Feed>,
    /// Status reports for operators.
    pub overview: Arc<Overview>,
}

impl Engine {
    /// The metrics of the read cache, which all sets share.
    #[must_use]
    pub fn read_cache(&self) -> ReadCacheStats {
        self.membership.sets.cache.stats()
    }

    /// Lets reads use a disk cache. An engine keeps the first one that it gets.
    pub fn attach_disk_cache(&self, cache: Arc<DiskCache>) {
        self.membership.sets.cache.disk.get_or_init(|| cache);
    }

    /// Lets reads reach the bodies in tiers. An engine keeps the first reader that it gets.
    pub fn attach_remote_bodies(&self, reader: Weak<dyn RemoteBodyReader>) {
        self.store.objects.remote_bodies.get_or_init(|| reader);
    }

    /// The latest version of a key, for warming the disk cache. Checks no permission.
    ///
    /// # Errors
    /// The same as for a HEAD request.
    #[dyn_async]
    pub async fn stored_object(
        &self,
        bucket: &str,
        key: &Bytes,
    ) -> Result<StoredObject, StoreError> {
        self.store.objects.stored(bucket, key).await
    }

    /// The metrics of the disk cache, if there is one.
    #[must_use]
    pub fn disk_cache(&self) -> Option<DiskCacheStats> {
        self.membership.sets.cache.disk.get().map(|cache| cache.stats())
    }

    /// Builds the components, and starts the background work if [`Knobs::background`] is set. Must
    /// be called within a tokio runtime.
    #[must_use]
    pub fn new(config: EngineConfig) -> Arc<Self> {
        config.check();
        let EngineConfig { layout, nodes, connect, local, clock, random, knobs, level, runner } =
            config;
        let knobs = Arc::new(knobs);
        let keys = Arc::new(KeyRing::new(clock.clone()));
        let admission = Arc::new(Admission::new(&knobs));
        let level = SharedLevel::new(level);
        let nodes = NodeTable::new(nodes);
        let seams =
            EngineContext { nodes, local, clock, random, knobs: knobs.clone(), level, runner };
        let sets = Arc::new(Sets::new(seams, layout, admission.clone(), connect));
        let feed = Arc::new(Feed::new(sets.clone()));
        let membership = Arc::new(Membership::new(sets.clone()));
        let buckets = Arc::new(Buckets::new(sets.clone()));
        let uploads =
            Arc::new(Uploads { sets: sets.clone(), buckets: buckets.clone(), keys: keys.clone() });
        let objects = Arc::new(Objects {
            sets: sets.clone(),
            buckets: buckets.clone(),
            keys: keys.clone(),
            entries: Arc::new(EntryCache::new(&sets.seams.knobs)),
            expiry: feed.changes().expiry.clone(),
            remote_bodies: Arc::default(),
        });
        let throttle = Arc::new(Throttle::new(&sets, admission.clone()));
        let quarantine = Arc::new(Quarantine::new(sets.clone(), buckets.clone()));
        let rebuilds = Arc::new(Rebuilds::new(&membership, &uploads, &quarantine, &throttle));
        let moves = Moves::new(uploads.clone(), Throttle::new(&sets, admission.clone()));
        let reencoder = Arc::new(Reencoder::new(uploads.clone(), throttle.clone()));
        let comparisons = Comparisons::new(&sets, &buckets, &quarantine, &throttle);
        let workers = Arc::new(Workers::new(
            sets.clone(),
            buckets.clone(),
            quarantine.clone(),
            throttle,
            reencoder.clone(),
        ));
        let overview =
            Overview::new(&buckets, &workers, &rebuilds, &comparisons, &reencoder, &moves);
        if knobs.background {
            crate::space_worker::start(&overview);
            moves::workers::start(&moves);
            comparisons.start();
            buckets.start_heartbeat();
        }
        if let Some(node) = local.filter(|_| knobs.background) {
            workers.start(node);
            rebuilds.start(node);
            reencoder.start(node);
            cleanup::start(&buckets, node);
            uploads.start(node);
            moves::void_backup::start(&moves, &comparisons);
        }
        let store = Arc::new(Store::new(admission, buckets, objects, uploads));
        keys.attach(store.clone());
        Arc::new(Self {
            store,
            keys,
            membership,
            workers,
            rebuilds,
            comparisons,
            quarantine,
            scrubs: Scrubs::new(sets),
            moves,
            feed,
            overview,
        })
    }

    /// Starts the worker that refreshes the key ring. Call it once the ring has its root keys, and
    /// within a tokio runtime.
    pub fn start_key_refresh(&self) {
        let worker = KeyRefresh { keys: Arc::downgrade(&self.keys), has_failed: false };
        self.membership.sets.seams.runner.start(worker);
    }

    /// Adopts a layout from a peer or a file. Its new nodes and sets can be used at once, and an
    /// older layout changes nothing. Must be called within a tokio runtime.
    pub fn adopt_layout(&self, layout: &Layout) {
        self.membership.sets.adopt(layout);
    }

    /// Reads the stored layout and adopts it. Returns the newest known layout.
    ///
    /// # Errors
    /// When the registry's set has no read quorum.
    #[dyn_async]
    pub async fn read_layout(&self) -> Result<Layout, StoreError> {
        self.membership.sets.read_layout().await?;
        Ok(self.membership.current_layout())
    }

    /// As [`Self::read_layout`]. If that fails, all sets are searched for the registry.
    ///
    /// # Errors
    /// When no set with a read quorum has the registry.
    #[dyn_async]
    pub async fn search_layout(&self) -> Result<Layout, StoreError> {
        let sets = &self.membership.sets;
        let tried = sets.registry_index();
        let read = self.read_layout().await;
        if read.is_ok() || sets.layout().maps.is_empty() {
            return read;
        }
        sets.search_registry().await;
        if sets.registry_index() == tried { read } else { self.read_layout().await }
    }

    /// The steps of `adminctl drive accept`.
    #[must_use]
    pub fn acceptance(&self) -> Acceptance {
        Acceptance {
            membership: self.membership.clone(),
            comparisons: self.comparisons.clone(),
            buckets: self.store.buckets.clone(),
        }
    }

    /// Finds the object versions that would be lost if an operator's command were carried out.
    #[must_use]
    pub fn losses(&self) -> LossFinder {
        LossFinder {
            sets: self.membership.sets.clone(),
            buckets: self.store.buckets.clone(),
            comparisons: self.comparisons.clone(),
        }
    }

    /// The steps after a restore from a backup.
    #[must_use]
    pub fn restore(&self) -> RestoreState<'_> {
        RestoreState(&self.moves)
    }

    /// The reason why this process must not connect to replication destinations. `None` if it may
    /// connect.
    ///
    /// # Errors
    /// When the registry's set has no read quorum.
    #[dyn_async]
    pub async fn replication_pause(&self) -> Result<Option<ReplicationPause>, StoreError> {
        self.restore().replication_pause(self.comparisons.is_suspended()).await
    }

    /// The handling of sets that are permanently lost.
    #[must_use]
    pub fn lost_sets(&self) -> LostSets {
        LostSets { sets: self.membership.sets.clone(), buckets: self.store.buckets.clone() }
    }

    /// The set in which the registry was last found. If the registry moves, the layout names its
    /// new set only after the move has finished.
    #[must_use]
    pub fn registry_set(&self) -> SetIndex {
        self.membership.sets.registry_index()
    }

    /// Applies `change` to the newest layout in a conditional write, and adopts the result. A new
    /// map starts a move.
    ///
    /// # Errors
    /// The error of `change`; when the registry's set has no write quorum.
    #[dyn_async]
    pub async fn change_layout(&self, change: &LayoutChange<'_>) -> Result<Layout, StoreError> {
        self.membership.sets.change_layout(change).await
    }

    /// The highest cluster level that this engine knows.
    #[must_use]
    pub fn level(&self) -> ClusterLevel {
        self.membership.sets.level()
    }

    /// Reads the stored cluster level, which is below the floor until the floor has been stored.
    ///
    /// # Errors
    /// When the registry's set has no read quorum.
    #[dyn_async]
    pub async fn read_level(&self) -> Result<ClusterLevel, StoreError> {
        self.membership.sets.read_level().await
    }

    /// Stores a cluster level, which enables its features. Every node must have recorded that level
    /// on its drives first (INV-LEVEL-1).
    ///
    /// # Errors
    /// When the registry's set has no write quorum.
    #[dyn_async]
    pub async fn store_level(&self, level: ClusterLevel) -> Result<(), StoreError> {
        self.membership.sets.store_level(level).await
    }
}

#[dyn_async]
impl BodyExchange for Engine {
    async fn find(&self, name: &VersionName) -> Result<Option<Box<dyn FoundBody>>, StoreError> {
        let found = ExchangedVersion::find(&self.store.objects, &self.store.uploads, name).await?;
        Ok(found.map(|found| Box::new(found) as _))
    }

    async fn is_backing_up(&self) -> Result<bool, StoreError> {
        backup::is_in_progress(&self.store.buckets).await
    }

    async fn may_be_copy(&self) -> Result<bool, StoreError> {
        Ok(self.replication_pause().await?.is_some())
    }
}

#[cfg(test)]
impl Engine {
    pub(crate) fn sets(&self) -> &Sets {
        &self.membership.sets
    }

    pub(crate) fn stragglers(&self) -> crate::body::admission::Stragglers {
        self.store.admission.stragglers()
    }
}
