//! Starts the S3 gateway and everything that builds on it: the shared services, replication,
//! administration, metrics, reports and the web console.

use std::sync::Arc;

use holdfast_admin::{
    Admin, AdminConfig, AdminView, CacheSharing, SegmentHasher,
    reports::{cluster::ClusterReports, documents::Secrets, first_documents},
};
use holdfast_console::ConsoleConfig;
use holdfast_drive::host::supervisor::NodeHandle;
use holdfast_engine::Engine;
use holdfast_fabric::PeerList;
use holdfast_hub::{Hub, HubConfig, PullConfig};
use holdfast_node::{
    cluster::{level::LevelKeeper, worker_peers::FabricWorkerPeers},
    node_sizes::NodeSizes,
    pools::{PoolManager, upkeep},
    system::{
        open_files,
        sizing::{MachineResources, Sizes},
    },
};
use holdfast_notify::event::EventSite;
use holdfast_peers::TICKET_SECONDS;
use holdfast_placement::endpoint::authority_of;
use holdfast_providers::{
    ldap::{self, LdapClient},
    openid::OpenIdProviders,
};
use holdfast_replication::{
    Replicator,
    site::{self, LocalSite, SiteConfig},
};
use holdfast_s3_gateway::{
    GatewayConfig, GatewayService,
    activity::Activity,
    config::EncryptionConfig,
    lifecycle::{self, AbandonedCounter, BucketAssignment},
    service,
    ticket::TicketSeal,
};
use holdfast_services::{ClusterSecrets, RootCredentials, Services, ServicesConfig};
use holdfast_tiers::{TierConfig, Tiers};
use holdfast_types::limits::PART_BYTES_MIN;

use super::{Process, disk_cache, replication_pause::PausableNetwork};
use crate::{
    cluster::{local_node::host_and_port, witnesses::PeerWitnesses},
    config::redacted,
    destinations::DestinationMonitor,
    events::EventMonitor,
    metrics::{MetricSources, Metrics},
    reports::{
        LocalReports,
        parts::NodeParts,
        process::ProcessReports,
        speed::{self, SpeedTests},
    },
    server::{console::PeerS3Ports, router::RequestRouter},
};

/// A failed upload or restore repeats at most this much, unless its object has terabytes.
const TIER_PIECE_BYTES: u64 = 256 << 20;

/// One tier gets at most this fraction of a node's requests.
const TIER_READS_DIVISOR: usize = 8;

impl Process {
    /// Builds the gateway's configuration from the settings.
    fn gateway_config(
        &self,
        engine: &Engine,
        bounds: &Sizes,
        openid: &OpenIdProviders,
    ) -> GatewayConfig {
        let mut config = GatewayConfig::new(self.clock.clone(), self.random.clone());
        let cluster = engine.membership.current_layout().cluster.to_string();
        config.deployment_id = holdfast_admin::uuid(&cluster);
        config.trusted_proxies = self.config.trusted_proxies.clone();
        config.has_md5_etags = self.config.has_md5_etags;
        config.allows_public = self.config.allows_public;
        config.ignored_acls = self.config.ignored_acls;
        config.hub_bucket.clone_from(&self.config.hub_bucket);
        config.web_identity = openid.for_sts();
        if let Some(duration) = self.config.sts_duration_max {
            config.session_seconds_max = duration.as_secs();
        }
        if let Some(client) = self.ldap_client() {
            config.ldap = Some(Arc::new(client));
        }
        // Applications written for MinIO rely on its default, which allows every origin.
        let minio_default = self.config.is_for_minio.then(|| vec!["*".to_owned()]);
        config.cors_origins =
            self.config.cors_origins.clone().or(minio_default).unwrap_or_default();
        config.connections_max = open_files::connections(open_files::raise_open_files());
        config.requests_max = bounds.requests;
        config.held_bytes_max = usize::try_from(bounds.held_bytes).unwrap_or(usize::MAX);
        // Tests that scale the drives down shorten the days of lifecycle rules by the same factor.
        config.lifecycle_day /= bounds.machine.scale.max(1);
        config.tls = self.served_certs().is_some();
        config.domains.clone_from(&self.config.domains);
        config.website_domain = self.config.website_domain.as_ref().map(|it| it.as_str().into());
        if let Some(region) = &self.config.region {
            config.region.clone_from(region);
        }
        let urls = self.config.node_urls();
        config.hosts =
            urls.iter().filter_map(|url| host_and_port(url).ok()).map(|at| at.0).collect();
        let public_url = self.config.console.public_url.as_ref();
        config.public_host = public_url.and_then(|url| Some(url.split_once("://")?.1.to_owned()));
        config.is_for_minio = self.config.is_for_minio;
        config
    }

    /// Builds the state that all nodes share, and starts the workers that refresh it.
    fn start_services(
        &self,
        config: &GatewayConfig,
        engine: &Arc<Engine>,
        node: &str,
        openid: &OpenIdProviders,
    ) -> Arc<Services> {
        // A gateway has no URL of its own. Unless a public URL is set, its events name a node.
        let own = node.contains("://").then(|| node.to_owned());
        let url = self.config.console.public_url.clone().or(own);
        let of_node = || self.config.node_urls().into_iter().next();
        let old = self.config.old_secret.as_ref().map(|secret| secret.0.as_bytes().to_vec());
        let to_destinations = PausableNetwork::new(self.platform.target_network(), engine);
        let config = ServicesConfig {
            root: RootCredentials::new(self.root.user.as_str(), self.root.password.as_str()),
            secrets: ClusterSecrets { current: self.lasting_secret.clone(), old },
            clock: self.clock.clone(),
            random: self.random.clone(),
            node: node.to_owned(),
            workers: self.workers.clone(),
            event_site: EventSite {
                region: config.region.clone(),
                deployment_id: config.deployment_id.clone(),
                endpoint: url.or_else(of_node).unwrap_or_default(),
            },
            event_targets: self.config.event_targets.targets.clone(),
            outbound: self.config.outbound.clone(),
            connector: self.config.connector().with_network(self.platform.target_network()),
            destination_connector: self.config.connector().with_network(to_destinations),
        };
        let services = Services::new(engine.store.clone(), &config);
        services.users.set_providers(openid.for_directory(self.config.ldap.is_some()));
        if self.lasting_secret.is_none() {
            // The cluster secret is random and only in this process, so no peer can know it.
            services.users.set_only_process();
        }
        services.users.site.hold();
        services.start_refresh_workers();
        if let Some(client) = self.ldap_client() {
            ldap::keep_refreshing(client, &services, self.clock.clone());
        }
        services
    }

    /// Adds the host to a gateway's name, so that the nodes' messages show which gateway is meant.
    pub(super) fn name_for_nodes(&self, name: &str) -> String {
        if !self.platform.owns_process() {
            return name.to_owned();
        }
        let configured = self.config.cache_name.clone();
        format!("gateway {}", disk_cache::machine_name(configured, self.config.listen.port))
    }

    pub(super) fn ldap_client(&self) -> Option<LdapClient> {
        Some(LdapClient::new(
            self.config.ldap.clone()?,
            self.config.connector(),
            self.clock.clone(),
        ))
    }

    /// Gives the key ring its root keys, and returns the gateway's settings for encryption.
    fn start_encryption(&self, engine: &Engine) -> EncryptionConfig {
        engine.keys.configure(self.root_keys.clone());
        engine.start_key_refresh();
        EncryptionConfig { keys: Some(engine.keys.clone()), default: self.config.kms.mode }
    }

    /// Starts to count requests, and to pass them to the audit log.
    fn start_activity(&self, node: &str) -> Arc<Activity> {
        let activity = Activity::new(self.clock.clone(), node.to_owned());
        self.audit.follow(&activity, node, &self.workers);
        activity
    }

    fn abandoned_counter(&self, engine: &Engine, config: &GatewayConfig) -> AbandonedCounter {
        AbandonedCounter::new(engine.store.clone(), self.clock.clone(), config.lifecycle_day)
    }

    /// Makes the gateway issue tickets, and returns what serves the caches that bring them back.
    fn start_sharing(
        &self,
        config: &mut GatewayConfig,
        engine: &Engine,
        sizes: &NodeSizes,
        pools: &PoolManager,
    ) -> Arc<CacheSharing> {
        let secret = self.secret_or_random();
        let clock = self.clock.clone();
        let tickets =
            TicketSeal::new(&secret, &config.deployment_id, clock.clone(), TICKET_SECONDS);
        let tickets = config.tickets.insert(Arc::new(tickets)).clone();
        let MachineResources { processors, memory_bytes, .. } = sizes.current().machine;
        let hasher = SegmentHasher::new(engine.store.clone(), processors, memory_bytes);
        let node = pools.nodes.me().map(|_| sizes.view().node);
        Arc::new(CacheSharing::new(node, pools.nodes.others.clone(), tickets, clock, hasher))
    }

    /// Starts this node's lifecycle jobs, and lets it take over the jobs of other nodes.
    fn start_jobs(
        &self,
        config: &GatewayConfig,
        services: &Services,
        turns: BucketAssignment,
        gateway: &GatewayService,
    ) {
        let day = config.lifecycle_day;
        let activity = config.activity.clone();
        let jobs = &services.jobs;
        jobs.keep_resuming();
        let hub_buckets = Some(gateway.hub_buckets());
        lifecycle::start_lifecycle(services, activity.clone(), day, turns.clone(), hub_buckets);
        if let Some(expiry) = self.config.uploads_expiry {
            lifecycle::expire_uploads(jobs, activity, day, turns, expiry);
        }
    }

    /// Creates the tiers. Only a node with drives does their background work.
    fn start_tiers(
        &self,
        gateway: &GatewayConfig,
        engine: &Arc<Engine>,
        services: &Services,
        has_drives: bool,
    ) -> Arc<Tiers> {
        // Unlike replication, this network stays open after a restore, so that a drill can read.
        let connector = self.config.connector().with_network(self.platform.target_network());
        let config = TierConfig {
            exchange: engine.clone(),
            connector: connector.with_guard(self.config.outbound.clone()),
            clock: self.clock.clone(),
            random: self.random.clone(),
            day: gateway.lifecycle_day,
            piece_bytes: PART_BYTES_MIN.max(TIER_PIECE_BYTES / u64::from(self.config.scale.max(1))),
            reads_max: gateway.requests_max.div_ceil(TIER_READS_DIVISOR),
        };
        let tiers = Tiers::new(services, config);
        engine.attach_remote_bodies(Arc::<Tiers>::downgrade(&tiers));
        services.install_tiers(tiers.clone());
        if has_drives {
            tiers.start_work();
        }
        tiers
    }

    /// Starts to send changes to the destinations.
    fn start_replication(
        &self,
        config: &GatewayConfig,
        engine: &Engine,
        services: &Services,
    ) -> (Arc<DestinationMonitor>, Arc<Replicator>) {
        let Services { store, destinations, .. } = services;
        let changes = engine.feed.changes();
        let replicator = Replicator::start(
            config.deployment_id.clone(),
            store.clone(),
            changes,
            destinations.clone(),
            self.clock.clone(),
        );
        let monitor =
            DestinationMonitor::new(destinations.clone(), replicator.clone(), self.clock.clone());
        (monitor, replicator)
    }

    /// Starts the work for a standby site, and the repair of destinations.
    fn start_site(
        &self,
        service: &GatewayService,
        gateway: &GatewayConfig,
        sources: &MetricSources,
        replicator: Arc<Replicator>,
        reports: &Arc<ClusterReports>,
    ) -> Arc<LocalSite> {
        let reports = reports.clone();
        let config = SiteConfig {
            cluster: gateway.deployment_id.clone(),
            region: gateway.region.clone(),
            is_gateway: sources.drives.is_none(),
            lifecycle_day: gateway.lifecycle_day,
            provisioning: holdfast_admin::provision::shared_ledger(),
            ask_nodes: Box::new(move |query| {
                let reports = reports.clone();
                Box::pin(async move { first_documents(&*reports, &query).await })
            }),
        };
        let random = self.random.clone();
        let site = site::start(&sources.services, &sources.engine, replicator, random, config);
        service.hub_buckets().install_standby(site.clone());
        site
    }

    /// Starts the workers that need [`Admin`].
    fn start_admin_workers(&self, admin: &Arc<Admin>, sources: &MetricSources) {
        let ring = sources.engine.keys.clone();
        crate::kms::start_key_ring_rewrap(&self.config, ring, admin.clone(), &self.workers);
        sources.destinations.start(&self.workers, admin.clone());
    }

    /// Lets this process share the cluster's work with the other nodes.
    fn join_cluster(&self, node: &str, pools: &Arc<PoolManager>) {
        let node = pools.nodes.me().map(|_| node.to_owned());
        let others = pools.nodes.others.clone();
        self.workers.join_cluster(Arc::new(FabricWorkerPeers { node, others }));
        upkeep::start(pools);
    }

    /// Builds the admin API's configuration, which connects it to this node's parts and its peers.
    fn admin_config(
        &self,
        gateway: &GatewayConfig,
        here: &LocalReports,
        reports: &Arc<ClusterReports>,
        level: &Arc<LevelKeeper>,
        pools: &Arc<PoolManager>,
    ) -> AdminConfig {
        let sizes = here.parts.sources.sizes.clone();
        let peers = reports.peers.clone();
        AdminConfig {
            view: Some(here.parts.admin.clone()),
            level: Some(level.clone()),
            pools: Some(pools.clone()),
            reports: Some(reports.clone()),
            feed: Some(here.parts.sources.engine.feed.clone()),
            sharing: Some(here.parts.sources.sharing.clone()),
            sizes: Arc::new(move || sizes.view()),
            other_nodes: Arc::new(move || peers.hosts()),
            seen_admin_requests: self.orders.clone(),
            replay_peers: vec![Arc::new(PeerWitnesses(reports.peers.clone()))],
            ..AdminConfig::new(here.parts.sources.engine.store.clone(), gateway)
        }
    }

    fn cluster_reports(&self, here: &Arc<LocalReports>, peers: PeerList) -> Arc<ClusterReports> {
        Arc::new(ClusterReports { here: here.clone(), ending: self.ending.clone(), peers })
    }

    fn metrics(
        &self,
        sources: Arc<MetricSources>,
        gateway: &GatewayService,
        admin: Arc<Admin>,
    ) -> Metrics {
        let reader = (!self.config.metrics_are_public).then(|| self.root.user.clone());
        let agent = self.cache_agent.get().cloned();
        Metrics::new(sources, gateway, admin, agent, reader, self.config.bucket_metrics_are_public)
    }

    /// Collects the parts that reports are made from, and removes what old speed tests have left.
    fn node_parts(
        &self,
        admin: Arc<dyn AdminView>,
        sources: &Arc<MetricSources>,
        pools: &PoolManager,
    ) -> NodeParts {
        speed::drives::clean(&sources.sizes, self.platform.storage());
        let parts = NodeParts {
            admin,
            sources: sources.clone(),
            clock: self.clock.clone(),
            volumes: redacted::nodes(&self.config),
            pools: pools.volumes.clone(),
            settings: redacted::settings(&self.config),
            commit: self.config.commit,
            secrets: Secrets::new(redacted::secrets(&self.config, &self.root)),
            tests: SpeedTests::default(),
        };
        speed::objects::clean(&parts);
        parts
    }

    /// Starts S3, and returns the source of this node's reports.
    pub(super) fn open_s3(
        &self,
        router: &RequestRouter,
        engine: &Arc<Engine>,
        admin: Arc<dyn AdminView>,
        level: &Arc<LevelKeeper>,
        drives: Option<NodeHandle>,
        sizes: &Arc<NodeSizes>,
        pools: &Arc<PoolManager>,
    ) -> Arc<LocalReports> {
        let openid =
            OpenIdProviders::open(&self.config.openid, &self.config.connector(), &self.clock);
        let mut config = self.gateway_config(engine, &sizes.current(), &openid);
        config.encryption = self.start_encryption(engine);
        let sharing = self.start_sharing(&mut config, engine, sizes, pools);
        let node = sizes.view().node;
        config.activity = self.start_activity(&node);
        self.join_cluster(&node, pools);
        let services = self.start_services(&config, engine, &node, &openid);
        let tiers = self.start_tiers(&config, engine, &services, drives.is_some());
        let gateway = service(services.clone(), config.clone());
        let (destinations, replicator) = self.start_replication(&config, engine, &services);
        let sources = Arc::new(MetricSources {
            server: authority_of(&node).to_owned(),
            began_at: MetricSources::began_at(self.clock.as_ref()),
            activity: config.activity.clone(),
            engine: engine.clone(),
            drives,
            owns_process: self.platform.owns_process(),
            peers: pools.nodes.others.clone(),
            sizes: sizes.clone(),
            certs: self.certs.clone(),
            destinations,
            abandoned: self.abandoned_counter(engine, &config),
            events: EventMonitor::start(&services, &engine.feed, self.clock.clone()),
            eviction: lifecycle::start_eviction_worker(
                &services.jobs,
                &node,
                config.activity.clone(),
                Some(services.notifier.clone()),
            ),
            hub: Arc::default(),
            tiers,
            sharing,
            services,
        });
        let parts = self.node_parts(admin, &sources, pools);
        let process = ProcessReports::new(&parts, router.readiness(), self.end_orders.clone());
        let here = Arc::new(LocalReports { node, ending: self.ending.clone(), parts, process });
        let reports = self.cluster_reports(&here, sources.peers.clone());
        let mut admin = self.admin_config(&config, &here, &reports, level, pools);
        admin.local_site = Some(self.start_site(&gateway, &config, &sources, replicator, &reports));
        let hub = self.model_hub(&gateway, &config, &sources);
        admin.hub = hub.node();
        if sources.drives.is_some() {
            let own = BucketAssignment::following(&sources.server, admin.other_nodes.clone());
            self.start_jobs(&config, &sources.services, own, &gateway);
        } else {
            disk_cache::attach(self, engine);
        }
        let admin = holdfast_admin::install(&gateway, admin);
        self.start_admin_workers(&admin, &sources);
        router.install(gateway.clone(), admin.clone(), self.metrics(sources, &gateway, admin), hub);
        self.open_console(router, engine, gateway, reports, &openid);
        here
    }

    fn model_hub(
        &self,
        gateway: &GatewayService,
        config: &GatewayConfig,
        sources: &MetricSources,
    ) -> Hub {
        let pull = self.config.hub_upstream.clone().map(|upstream| PullConfig {
            settings: upstream.settings,
            token: upstream.token.map(|token| token.0),
            connector: self.config.connector().with_guard(self.config.outbound.clone()),
        });
        let engine = sources.engine.clone();
        let config = HubConfig {
            view_cluster: Arc::new(move || {
                let engine = engine.clone();
                Box::pin(async move { engine.overview.cluster().await })
            }),
            bucket: self.config.hub_bucket.clone(),
            pull,
            node: sources.sizes.view().node,
            is_gateway: sources.drives.is_none(),
            peers: Arc::new(PeerS3Ports {
                peers: sources.peers.clone(),
                certs: self.certs.clone(),
            }),
            secret: self.secret_or_random(),
            memory_bytes: sources.sizes.current().machine.memory_bytes,
            day: config.lifecycle_day,
            counters: sources.hub.clone(),
        };
        Hub::new(gateway.clone(), self.clock.clone(), config)
    }

    /// Returns the cluster secret if it survives restarts, and random bytes otherwise. A single
    /// node may have no such secret, and then signs all users out of the console when it restarts.
    fn secret_or_random(&self) -> Vec<u8> {
        let random = || (0..2).flat_map(|_| self.random.next_u128().to_le_bytes()).collect();
        self.lasting_secret.clone().unwrap_or_else(random)
    }

    /// Opens the web console on its own port, in front of `gateway`.
    fn open_console(
        &self,
        router: &RequestRouter,
        engine: &Engine,
        gateway: GatewayService,
        reports: Arc<ClusterReports>,
        openid: &OpenIdProviders,
    ) {
        let settings = &self.config.console;
        let peers = reports.peers.clone();
        let config = ConsoleConfig {
            gateway,
            store: engine.store.clone(),
            reports,
            peers: Arc::new(PeerS3Ports { peers, certs: self.certs.clone() }),
            providers: openid.for_console(),
            session_seconds: settings.session_seconds,
            clock: self.clock.clone(),
            random: self.random.clone(),
            secret: self.secret_or_random(),
            cluster: engine.membership.current_layout().cluster.to_string(),
            trusted_proxies: self.config.trusted_proxies.clone(),
            is_tls: self.served_certs().is_some(),
            hub_bucket: self.config.hub_bucket.clone(),
            s3_port: self.config.listen.port,
            public_url: settings.public_url.clone(),
            region: self.config.region.as_deref().unwrap_or("us-east-1").to_owned(),
        };
        self.console.open(settings, config, self.served_certs(), router);
    }
}
