//! [`Admin`]: the operations on a cluster that all admin APIs share, and their dependencies.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine::Feed;
use holdfast_engine_api::{ObjectStore, keys::KeyRing};
use holdfast_hub::HubNode;
use holdfast_jobs::Jobs;
use holdfast_replication::{site::LocalSite, verify::Verifier};
use holdfast_s3_gateway::{
    GatewayConfig, GatewayService,
    admin::{
        error::{AdminResult, invalid, not_implemented},
        settings_editor::SettingsEditor,
    },
};
use holdfast_services::{
    Services,
    control::{LevelControl, PoolControl},
    destinations::DestinationRegistry,
    events::Notifier,
    site::SiteDocument,
    usage::UsageCounter,
};
use holdfast_types::{
    seam::{Clock, Random},
    view::{ClusterView, NodeQuery, RequestFilter, SizesView, is_status},
};

use crate::{
    cache::{documents::CacheDocuments, sharing::CacheSharing},
    cluster::AdminView,
    health::ClusterHealth,
    replay_guard::{NodeHosts, ReplayGuard, ReplayPeer, SeenAdminRequests},
    reports::{self, NodeReport, NodeReports},
    restart::RestartLock,
    sealed::SealedBodies,
    users::UserAdmin,
};

/// Returns the limits and sizes of this node. It is a function because the drives' limits and sizes
/// change when disks are mounted or replaced.
type SizesSource = Arc<dyn Fn() -> SizesView + Send + Sync>;

/// The configuration that the daemon passes to [`Admin`].
pub struct AdminConfig {
    /// The store. Calls to it are not checked against a caller's permissions.
    pub store: Arc<dyn ObjectStore>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness for the replay guard's tickets and for new credentials.
    pub random: Arc<dyn Random>,
    /// The cluster's region.
    pub region: String,
    /// The length of a day in lifecycle rules.
    pub lifecycle_day: Duration,
    /// The drives and sets. Without it, requests about them get `NotImplemented`.
    pub view: Option<Arc<dyn AdminView>>,
    /// The cluster level. Without it, requests about it get `NotImplemented`.
    pub level: Option<Arc<dyn LevelControl>>,
    /// The pools. Without it, pool commands get `NotImplemented`.
    pub pools: Option<Arc<dyn PoolControl>>,
    /// The reports of the nodes. Without it, no node can be queried.
    pub reports: Option<Arc<dyn NodeReports>>,
    /// The site and its verifier. Without it, requests about replication get `NotImplemented`.
    pub local_site: Option<Arc<LocalSite>>,
    /// The key ring. Without it, there is no key management.
    pub keys: Option<Arc<KeyRing>>,
    /// The stored events. Without it, requests about their backlog get `NotImplemented`.
    pub feed: Option<Arc<Feed>>,
    /// The model hub, unless it is off.
    pub hub: Option<Arc<HubNode>>,
    /// The tracker and the hashes. Without them, caches cannot fill each other.
    pub sharing: Option<Arc<CacheSharing>>,
    /// The limits and sizes of this node.
    pub sizes: SizesSource,
    /// Hosts and ports of the other nodes. The replay guard rejects a request that is signed for
    /// one of them, unless it has a ticket (see `replay_guard`).
    pub other_nodes: NodeHosts,
    /// The admin requests without a ticket (see `replay_guard`) that were already received, here or
    /// by a peer.
    pub seen_admin_requests: Arc<SeenAdminRequests>,
    /// The other nodes. The replay guard notifies them before it admits a request without a ticket.
    pub replay_peers: Vec<Arc<dyn ReplayPeer>>,
}

impl AdminConfig {
    /// A configuration with only the store and the gateway's settings. It has no access to drives
    /// or other nodes.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, gateway: &GatewayConfig) -> Self {
        Self {
            store,
            clock: gateway.clock.clone(),
            random: gateway.random.clone(),
            region: gateway.region.clone(),
            lifecycle_day: gateway.lifecycle_day,
            view: None,
            level: None,
            pools: None,
            local_site: None,
            reports: None,
            feed: None,
            hub: None,
            sharing: None,
            keys: gateway.encryption.keys.clone(),
            sizes: Arc::new(SizesView::default),
            other_nodes: Arc::new(Vec::new),
            seen_admin_requests: SeenAdminRequests::new(gateway.clock.clone()),
            replay_peers: Vec::new(),
        }
    }
}

/// The administration of a cluster, as one node carries it out.
pub struct Admin {
    /// The health of the cluster, cached for callers that poll.
    pub health: ClusterHealth,
    /// The usage of the buckets.
    pub usage: Arc<UsageCounter>,
    pub(crate) services: Arc<Services>,
    pub(crate) destinations: Arc<DestinationRegistry>,
    pub(crate) store: Arc<dyn ObjectStore>,
    view: Option<Arc<dyn AdminView>>,
    level: Option<Arc<dyn LevelControl>>,
    local_site: Option<Arc<LocalSite>>,
    pub(crate) pools: Option<Arc<dyn PoolControl>>,
    pub(crate) reports: Option<Arc<dyn NodeReports>>,
    pub(crate) keys: Option<Arc<KeyRing>>,
    pub(crate) feed: Option<Arc<Feed>>,
    pub(crate) hub: Option<Arc<HubNode>>,
    pub(crate) notifier: Arc<Notifier>,
    pub(crate) jobs: Arc<Jobs>,
    sharing: Option<Arc<CacheSharing>>,
    pub(crate) caches: CacheDocuments,
    pub(crate) sizes: SizesSource,
    pub(crate) settings_editor: SettingsEditor,
    pub(crate) replay_guard: Arc<ReplayGuard>,
    pub(crate) users: UserAdmin,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) region: String,
    pub(crate) lifecycle_day: Duration,
    /// This node's URL.
    pub(crate) node: String,
    pub(crate) restart_lock: RestartLock,
    pub(crate) sealed: SealedBodies,
}

impl Admin {
    pub(crate) fn new(gateway: &GatewayService, config: AdminConfig) -> Self {
        let replay_guard = Arc::new(ReplayGuard::new(
            config.clock.clone(),
            config.random.clone(),
            config.other_nodes,
            config.seen_admin_requests,
            config.replay_peers,
        ));
        let services = gateway.services();
        let users = UserAdmin {
            users: services.users.clone(),
            ldap: gateway.ldap().cloned(),
            replay_guard: replay_guard.clone(),
            store: config.store.clone(),
            clock: config.clock.clone(),
            random: config.random.clone(),
        };
        let node = (config.sizes)().node;
        Self {
            health: ClusterHealth::new(config.view.clone(), &node, config.clock.clone()),
            usage: services.usage.clone(),
            services: services.clone(),
            destinations: services.destinations.clone(),
            caches: CacheDocuments::new(config.store.clone(), config.clock.clone()),
            store: config.store,
            view: config.view,
            level: config.level,
            local_site: config.local_site,
            pools: config.pools,
            reports: config.reports,
            keys: config.keys,
            feed: config.feed,
            hub: config.hub,
            sharing: config.sharing,
            notifier: services.notifier.clone(),
            jobs: services.jobs.clone(),
            sizes: config.sizes,
            settings_editor: gateway.settings_editor(),
            replay_guard,
            users,
            clock: config.clock,
            random: config.random,
            region: config.region,
            lifecycle_day: config.lifecycle_day,
            node,
            restart_lock: RestartLock::default(),
            sealed: SealedBodies::new(),
        }
    }

    /// The drives and sets.
    pub(crate) fn view(&self) -> AdminResult<&Arc<dyn AdminView>> {
        self.view.as_ref().ok_or_else(|| not_implemented("the admin API on this node"))
    }

    /// The cluster level.
    pub(crate) fn level(&self) -> AdminResult<&Arc<dyn LevelControl>> {
        self.level.as_ref().ok_or_else(|| not_implemented("the cluster level on this node"))
    }

    pub(crate) fn verifier(&self) -> AdminResult<&Arc<Verifier>> {
        Ok(&self.local_site()?.verifier)
    }

    pub(crate) fn local_site(&self) -> AdminResult<&LocalSite> {
        self.local_site.as_deref().ok_or_else(|| not_implemented("replication on this node"))
    }

    /// Whether a load balancer in front of two sites should send clients here.
    pub async fn is_primary_site(&self) -> bool {
        self.site().serves_as_primary().await
    }

    /// The cluster's role in a pair of sites.
    pub(crate) fn site(&self) -> &SiteDocument {
        self.services.site()
    }

    pub(crate) fn sharing(&self) -> AdminResult<&CacheSharing> {
        self.sharing.as_deref().ok_or_else(|| not_implemented("peer caches on this node"))
    }

    /// The pools.
    pub(crate) fn pools(&self) -> AdminResult<&Arc<dyn PoolControl>> {
        self.pools.as_ref().ok_or_else(|| not_implemented("pool management on this node"))
    }

    /// The reports of the nodes.
    pub(crate) fn nodes(&self) -> AdminResult<&Arc<dyn NodeReports>> {
        self.reports.as_ref().ok_or_else(|| not_implemented("node reports on this node"))
    }

    /// The current state of the cluster.
    pub(crate) async fn cluster(&self) -> AdminResult<ClusterView> {
        Ok(self.view()?.cluster().await)
    }

    /// Checks that a bucket exists.
    pub(crate) async fn require_bucket(&self, bucket: &str) -> AdminResult<()> {
        self.store.bucket(bucket).await?;
        Ok(())
    }

    /// Sends a query to all nodes, and returns the first document from each node that replies.
    pub(crate) async fn query_all_nodes(&self, query: &NodeQuery) -> Vec<Bytes> {
        let Some(nodes) = &self.reports else { return Vec::new() };
        reports::first_documents(nodes.as_ref(), query).await
    }

    /// The client requests that match `filter`, from each node, as they finish.
    pub(crate) async fn trace(&self, filter: RequestFilter) -> AdminResult<Vec<NodeReport>> {
        if let Some(wrong) = filter.statuses.iter().find(|status| !is_status(status)) {
            let message = format!("{wrong} is not a status code such as 404 or 5xx");
            return Err(invalid("InvalidArgument", message));
        }
        let node = filter.node.clone();
        self.follow(&NodeQuery::Requests(filter), &node).await
    }

    /// The last log lines of `node`, and then its new ones. An empty name stands for all nodes.
    pub(crate) async fn follow_log(&self, node: &str) -> AdminResult<Vec<NodeReport>> {
        self.follow(&NodeQuery::LogFeed, node).await
    }

    async fn follow(&self, query: &NodeQuery, node: &str) -> AdminResult<Vec<NodeReport>> {
        let wanted = RequestFilter { node: node.to_owned(), ..RequestFilter::default() };
        let mut reports = self.nodes()?.ask_all(query).await;
        reports.retain(|report| wanted.matches_node(&report.node));
        if reports.is_empty() {
            return Err(invalid("InvalidArgument", format!("there is no node named {node}")));
        }
        Ok(reports)
    }
}
