//! The web console's listener, and its client for the S3 ports of other nodes.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use holdfast_console::{Console, ConsoleConfig, PeerGateways};
use holdfast_drive_api::node::Node as _;
use holdfast_fabric::PeerList;
use holdfast_hub::HubPeers;
use holdfast_macros::dyn_async;
use holdfast_node::system::open_files;
use holdfast_remote::{Connector, HttpClient, TlsSettings};
use holdfast_tls::{Certs, HTTP_1};
use holdfast_tls_stream::TlsAcceptor;
use http::{Request, StatusCode};
use parking_lot::Mutex;
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};

use crate::{
    config::{
        Listen,
        console::{ConsoleAddress, ConsoleSettings},
    },
    platform::Listener,
    server::{console_redirect::ConsoleRedirect, listener, router::RequestRouter},
};

/// The console's connection limit is that of the S3 port divided by this.
const CONNECTIONS_SHARE: usize = 8;

/// The longest that an admin request to another node may take. Healing on demand is the slowest.
const PEER_TIMEOUT: Duration = Duration::from_secs(60);

/// The size limit for another node's response. The largest response is a long list of quarantined
/// objects.
const PEER_RESPONSE_BYTES_MAX: usize = 16 << 20;

/// The console's listener, once it is open.
#[derive(Default)]
pub(crate) struct ConsoleListener {
    url: Mutex<Option<String>>,
    task: Mutex<Option<JoinHandle<()>>>,
    stop: watch::Sender<bool>,
}

impl ConsoleListener {
    /// Starts serving, unless the console is off. If the port cannot be bound, the console takes
    /// any free port, unless its address is fixed. A failure is logged and does not stop the node,
    /// because S3 matters more.
    pub(crate) fn open(
        &self,
        settings: &ConsoleSettings,
        config: ConsoleConfig,
        certs: Option<&Arc<Certs>>,
        s3_router: &RequestRouter,
    ) {
        let (wanted, bound) = match settings.address {
            ConsoleAddress::Off => return,
            ConsoleAddress::Invalid => {
                tracing::error!(
                    "the web console is off: --console-address must be HOST:PORT or :PORT, with \
                     an address of this machine and a port other than that of S3, as in :9001"
                );
                return;
            }
            ConsoleAddress::Fixed(at) => (at, bind(at)),
            ConsoleAddress::Preferred(at) => {
                (at, bind(at).or_else(|_| bind(Listen { port: 0, ..at })))
            }
        };
        let (socket, port) = match bound {
            Ok(bound) => bound,
            Err(error) => {
                tracing::error!(
                    "the web console is off: cannot listen on {wanted}: {error}; choose another \
                     --console-address and restart the node"
                );
                return;
            }
        };
        let scheme = if certs.is_some() { "https" } else { "http" };
        let local = SocketAddr::new(wanted.ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), port);
        let url = settings.url.clone().unwrap_or_else(|| format!("{scheme}://{local}"));
        tracing::info!(url, port, "web console");
        *self.url.lock() = Some(url);
        if settings.redirects {
            s3_router.redirect_browsers(ConsoleRedirect {
                url: settings.url.clone(),
                scheme,
                port,
            });
        }
        let router = RequestRouter::for_console(Console::new(config), s3_router);
        let acceptor = certs.map(|certs| TlsAcceptor::from(certs.server_config()));
        let connections = open_files::connections(open_files::raise_open_files());
        let connections = connections.div_ceil(CONNECTIONS_SHARE);
        let sizes = holdfast_node::system::sizing::TransferSizes::SMALL;
        let stop = self.stop.subscribe();
        let socket = Listener::Tcp(socket);
        let serving =
            listener::serve(socket, router, acceptor, connections, sizes, stop, Vec::new());
        *self.task.lock() = Some(tokio::spawn(serving));
    }

    /// The URL for the start banner.
    pub(crate) fn url(&self) -> Option<String> {
        self.url.lock().clone()
    }

    /// Stops accepting connections, and waits for the requests in flight.
    pub(crate) async fn close(&self) {
        self.stop.send_replace(true);
        let task = self.task.lock().take();
        if let Some(task) = task
            && let Err(error) = task.await
        {
            tracing::warn!("stop the web console: {error}");
        }
    }
}

/// Binds a listening socket, and returns it with its port.
fn bind(listen: Listen) -> io::Result<(TcpListener, u16)> {
    let socket = listener::try_bind(listen)?;
    let port = socket.local_addr()?.port();
    Ok((socket, port))
}

/// Sends the requests of the console and the model hub to the S3 ports of other nodes.
pub(crate) struct PeerS3Ports {
    pub(crate) peers: PeerList,
    pub(crate) certs: Option<Arc<Certs>>,
}

impl PeerS3Ports {
    async fn exchange(&self, request: Request<Bytes>) -> Result<(StatusCode, Bytes), String> {
        let response = self.client()?.send_once(request).await?;
        let status = response.status;
        Ok((status, response.bytes(PEER_RESPONSE_BYTES_MAX).await?))
    }
}

impl HubPeers for PeerS3Ports {
    fn connected(&self) -> Vec<String> {
        let connected = self.peers.now().into_iter().filter(|peer| peer.is_up());
        connected.map(|peer| peer.name().to_owned()).collect()
    }

    fn client(&self) -> Result<HttpClient, String> {
        let config = match &self.certs {
            Some(certs) => {
                let mut config =
                    Arc::unwrap_or_clone(certs.client_config().map_err(|e| e.to_string())?);
                config.alpn_protocols = vec![HTTP_1.to_vec()];
                Some(Arc::new(config))
            }
            None => None,
        };
        // Nodes are never reached through a proxy.
        let tls = TlsSettings { config, ca_hint: Some("CAs/"), ..TlsSettings::default() };
        Ok(HttpClient::new(Connector::default().with_tls(tls)))
    }
}

#[dyn_async]
impl PeerGateways for PeerS3Ports {
    fn is_peer(&self, node: &str) -> bool {
        self.peers.now().iter().any(|peer| peer.name() == node)
    }

    async fn send(&self, request: Request<Bytes>) -> Result<(StatusCode, Bytes), String> {
        let response = tokio::time::timeout(PEER_TIMEOUT, self.exchange(request)).await;
        response.unwrap_or_else(|_| Err(format!("timed out after {PEER_TIMEOUT:?}")))
    }
}
