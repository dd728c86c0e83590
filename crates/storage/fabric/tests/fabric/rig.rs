//! A server and its clients over loopback.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream, stream::BoxStream};
use holdfast_drive_api::{DriveError, node::Node};
use holdfast_fabric::{
    FabricService, Host, HostConfig, LocalNodeInfo, PeerLimits, ProgressWitness, RemoteConfig,
    RemoteNode, Startup, TcpDialer, settings, wire::auth::CallKey,
};
use holdfast_macros::dyn_async;
use holdfast_proto::v1;
use holdfast_types::{
    ClusterId, DriveId, ErrorClass, SharedLevel, limits,
    seam::{Clock, ManualClock, Random, SeededRandom},
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
    service::TowerToHyperService,
};
use parking_lot::Mutex;
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};

use crate::double::Double;

pub const SECRET: &[u8] = b"the secret of this cluster";
pub const CLUSTER: ClusterId = ClusterId(77);
pub const SECOND: Duration = Duration::from_secs(1);
/// The deadline of calls that should succeed. It is long enough for a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(30);
/// The clock of both sides, far from zero.
pub const NOW_MICROS: u64 = 1_700_000_000_000_000;

/// Implements `Startup`, and records the documents, progress marks and admin requests it receives.
#[derive(Default)]
pub struct Papers(pub Mutex<Vec<Bytes>>);

impl ProgressWitness for Papers {
    fn stored(&self) -> Vec<v1::ProgressMark> {
        vec![v1::ProgressMark { drive: Bytes::from_static(b"mark"), ..Default::default() }]
    }

    fn receive(&self, report: &v1::ProgressReport) {
        self.0.lock().extend(report.stored.iter().map(|mark| mark.drive.clone()));
    }
}

#[dyn_async]
impl Startup for Papers {
    fn progress(&self) -> &dyn ProgressWitness {
        self
    }

    fn report(
        &self,
        question: &str,
    ) -> Result<BoxStream<'static, Result<Bytes, String>>, DriveError> {
        let parts = (0..3).map(|n| Ok(Bytes::from(format!("{question} {n}"))));
        Ok(stream::iter(parts.collect::<Vec<_>>()).boxed())
    }

    async fn survey(
        &self,
        incarnations: Vec<v1::DriveIncarnation>,
    ) -> Result<v1::SurveyReply, DriveError> {
        Ok(v1::SurveyReply { node: "double".to_owned(), incarnations, ..Default::default() })
    }

    async fn propose(&self, document: Bytes) -> Result<(), DriveError> {
        self.0.lock().push(document);
        Ok(())
    }

    async fn commit(&self, _: Bytes) -> Result<(), DriveError> {
        Err(DriveError::failed(DriveId::NIL, ErrorClass::Conflict, "another layout was proposed"))
    }

    async fn mark_level(&self, _: &v1::LevelRequest) -> Result<(), DriveError> {
        Ok(())
    }

    fn witness(&self, order: &str) -> bool {
        let (order, mut known) = (Bytes::copy_from_slice(order.as_bytes()), self.0.lock());
        let is_known = known.contains(&order);
        known.push(order);
        is_known
    }
}

pub struct Server {
    pub node: Arc<Double>,
    pub papers: Arc<Papers>,
    pub clock: ManualClock,
    pub level: SharedLevel,
    pub address: SocketAddr,
    /// The service that handles every connection.
    pub service: FabricService,
    listener: JoinHandle<()>,
    connections: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

fn here() -> watch::Receiver<LocalNodeInfo> {
    let here = LocalNodeInfo {
        name: "here".to_owned(),
        cluster: Some(CLUSTER),
        layout_generation: 1,
        ..LocalNodeInfo::default()
    };
    watch::Sender::new(here).subscribe()
}

impl Server {
    pub async fn start() -> Self {
        Self::start_at("127.0.0.1:0".parse().expect("an address"), 1).await
    }

    pub async fn start_at(address: SocketAddr, seed: u64) -> Self {
        let double = Arc::new(Double::default());
        Self::start_with(address, seed, double.clone(), double).await
    }

    /// Starts a server for `node` instead of the test double.
    pub async fn start_over(node: Arc<dyn Node>) -> Self {
        let address = "127.0.0.1:0".parse().expect("an address");
        Self::start_with(address, 1, Arc::default(), node).await
    }

    async fn start_with(
        address: SocketAddr,
        seed: u64,
        double: Arc<Double>,
        node: Arc<dyn Node>,
    ) -> Self {
        let papers = Arc::new(Papers::default());
        let clock = ManualClock::at(NOW_MICROS);
        let here = here();
        let level = here.borrow().level.clone();
        let host = Host::new(HostConfig {
            key: CallKey::of_secret(SECRET),
            here,
            startup: papers.clone(),
            clock: Arc::new(clock.clone()),
            random: Arc::new(SeededRandom::new(seed)),
            limits: PeerLimits::default(),
        });
        host.serve(node);
        let listener = TcpListener::bind(address).await.expect("bind loopback");
        let address = listener.local_addr().expect("bound");
        let connections = Arc::new(Mutex::new(Vec::new()));
        let service = FabricService::new(host);
        let listener = tokio::spawn(accept(listener, service.clone(), connections.clone()));
        Self { node: double, papers, clock, level, address, service, listener, connections }
    }

    /// Closes all connections and frees the port, as if the process was killed.
    pub async fn kill(self) {
        self.listener.abort();
        let _ = self.listener.await;
        let connections = std::mem::take(&mut *self.connections.lock());
        for connection in connections {
            connection.abort();
            let _ = connection.await;
        }
    }

    pub fn client(&self) -> RemoteNode {
        client(self.address, 100, |_| {})
    }
}

async fn accept(
    listener: TcpListener,
    service: FabricService,
    connections: Arc<Mutex<Vec<JoinHandle<()>>>>,
) {
    loop {
        let (stream, _) = listener.accept().await.expect("accept");
        let service = TowerToHyperService::new(service.clone());
        let mut server = auto::Builder::new(TokioExecutor::new());
        server
            .http2()
            .initial_stream_window_size(limits::UPLOAD_WINDOW_BYTES)
            .initial_connection_window_size(settings::CONNECTION_WINDOW_BYTES)
            .max_frame_size(settings::FRAME_BYTES);
        let connection = tokio::spawn(async move {
            let _ = server.serve_connection(TokioIo::new(stream), service).await;
        });
        connections.lock().push(connection);
    }
}

/// A client of the server at `address`, changed by `change`.
pub fn client(
    address: SocketAddr,
    seed: u64,
    change: impl FnOnce(&mut RemoteConfig),
) -> RemoteNode {
    let mut config = config(address, seed);
    change(&mut config);
    RemoteNode::start(config)
}

/// The configuration of a client for the server at `address`.
pub fn config(address: SocketAddr, seed: u64) -> RemoteConfig {
    RemoteConfig {
        url: format!("http://{address}"),
        key: CallKey::of_secret(SECRET),
        here: here(),
        clock: Arc::new(ManualClock::at(NOW_MICROS)) as Arc<dyn Clock>,
        random: Arc::new(SeededRandom::new(seed)) as Arc<dyn Random>,
        dialer: Arc::new(TcpDialer),
        read_chunk_bytes: holdfast_types::limits::CHUNK_BYTES,
        progress: None,
    }
}
