//! A node with one drive in memory, which serves S3, the admin APIs and the console.

use std::{collections::VecDeque, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{future::BoxFuture, stream};
use holdfast_admin::{
    AdminConfig, EngineAdmin,
    reports::{
        ReportStream,
        cluster::{ClusterReports, ReportSource},
    },
};
use holdfast_console::{Console, ConsoleConfig, PeerGateways};
use holdfast_engine::Knobs;
use holdfast_macros::dyn_async;
use holdfast_memory_cluster::Cluster;
use holdfast_remote::network::{TargetNetwork, TargetStream};
use holdfast_replication::{
    Replicator,
    site::{self, LocalSite, SealedDocument, SiteConfig},
};
use holdfast_s3_gateway::{GatewayConfig, GatewayService};
use holdfast_services::{RootCredentials, Services, ServicesConfig};
use holdfast_types::{NodeIndex, seam::SeededRandom, view::NodeQuery};
use http::{Request, StatusCode};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::s3_request::{ACCESS_KEY, SECRET_KEY};

pub(crate) struct FuzzNode {
    pub(crate) gateway: GatewayService,
    pub(crate) console: Console,
    pub(crate) site: Arc<LocalSite>,
}

impl FuzzNode {
    /// Each connection to a destination or to the other site gets the next of the `responses`.
    pub(crate) fn start(responses: VecDeque<Vec<u8>>) -> Self {
        let cluster = Cluster::new(1, 1);
        let knobs = Knobs { background: false, ..Knobs::default() };
        let engine = cluster.engine(Some(NodeIndex(0)), 1, knobs);
        let clock = cluster.clock;
        let random = Arc::new(SeededRandom::new(2));
        let root = RootCredentials::new(ACCESS_KEY, SECRET_KEY);
        let mut shared = ServicesConfig::new(root, clock.clone(), random.clone());
        // Kafka and NATS open sockets themselves, so no notification target may get an address.
        shared.connector = shared.connector.with_network(Arc::new(ScriptedNetwork::default()));
        let network = Arc::new(ScriptedNetwork(Mutex::new(responses)));
        shared.destination_connector = shared.destination_connector.with_network(network);
        let services = Services::new(engine.store.clone(), &shared);
        let store = services.store.clone();
        let registry = services.destinations.clone();
        let changes = engine.feed.changes();
        let sender = Replicator::start("b".into(), store.clone(), changes, registry, clock.clone());
        let site = site::start(&services, &engine, sender, random.clone(), site_config());
        let reports = Arc::new(ClusterReports {
            here: Arc::new(StubDaemon),
            ending: Default::default(),
            peers: Default::default(),
        });
        let config = GatewayConfig::new(clock.clone(), random.clone());
        let admin = AdminConfig {
            keys: Some(engine.keys.clone()),
            feed: Some(engine.feed.clone()),
            view: Some(Arc::new(EngineAdmin { engine, drives: None, links: Default::default() })),
            reports: Some(reports.clone()),
            local_site: Some(site.clone()),
            ..AdminConfig::new(store.clone(), &config)
        };
        let gateway = holdfast_s3_gateway::service(services, config);
        holdfast_admin::install(&gateway, admin);
        let console = Console::new(ConsoleConfig {
            gateway: gateway.clone(),
            store,
            reports,
            peers: Arc::new(StubDaemon),
            providers: Vec::new(),
            session_seconds: None,
            clock,
            random,
            secret: SECRET_KEY.into(),
            cluster: "b".into(),
            trusted_proxies: Default::default(),
            is_tls: false,
            s3_port: 9000,
            public_url: None,
            region: "us-east-1".into(),
            hub_bucket: Some("docs".into()),
        });
        Self { gateway, console, site }
    }
}

fn site_config() -> SiteConfig {
    SiteConfig {
        cluster: "b".into(),
        region: "us-east-1".into(),
        is_gateway: false,
        lifecycle_day: Duration::from_secs(86_400),
        provisioning: SealedDocument { name: "provisioning", empty: Vec::new() },
        ask_nodes: Box::new(|_| Box::pin(async { Vec::new() })),
    }
}

/// Pipes in memory, with one response each. Without a response left, no host has an address.
#[derive(Default)]
struct ScriptedNetwork(Mutex<VecDeque<Vec<u8>>>);

impl TargetNetwork for ScriptedNetwork {
    fn resolve<'a>(&self, _: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let address = self.0.lock().front().map(|_| SocketAddr::from(([192, 0, 2, 1], port)));
        Box::pin(async move { Ok(Vec::from_iter(address)) })
    }

    fn connect(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn TargetStream>>> {
        let response = self.0.lock().pop_front().unwrap_or_default();
        let (client, mut server) = tokio::io::duplex(1 << 20);
        tokio::spawn(async move {
            server.read_u8().await?;
            server.write_all(&response).await
        });
        Box::pin(async { Ok(Box::new(client) as Box<dyn TargetStream>) })
    }
}

/// Empty reports, and one peer that accepts every request.
struct StubDaemon;

impl ReportSource for StubDaemon {
    fn node(&self) -> &str {
        "http://node1:9000"
    }

    fn answer(&self, _: &NodeQuery) -> Result<ReportStream, String> {
        Ok(Box::pin(stream::iter([Ok(Bytes::from("{}"))])))
    }
}

#[dyn_async]
impl PeerGateways for StubDaemon {
    fn is_peer(&self, node: &str) -> bool {
        node == "http://peer.test"
    }

    async fn send(&self, request: Request<Bytes>) -> Result<(StatusCode, Bytes), String> {
        assert_eq!(request.uri().host(), Some("peer.test"));
        Ok((StatusCode::OK, Bytes::new()))
    }
}
