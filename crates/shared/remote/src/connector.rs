//! Opens connections: name lookup, the address guard, a proxy, and TLS. The *guard* refuses
//! forbidden addresses, such as those of cloud metadata services.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use holdfast_tls::{TlsError, peer::explain, roots};
use http::{Request, Uri, header};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::timeout;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    OutboundGuard, ProxySettings, StreamFailure, TlsSettings, TrustedCas,
    network::{TargetNetwork, TargetStream, TcpNetwork},
    origin::UrlOrigin,
    proxy::ForwardProxy,
};

/// The time limit for reaching a server or its proxy. The TLS handshake gets the same time again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The next address is tried alongside one that has not responded for this long (RFC 8305).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// The limit for the guard's lookup of a proxied server. Behind a proxy, DNS may never respond.
const PROXIED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens connections to other servers. The default has the system's network and CAs, no proxy and
/// no guard.
#[derive(Clone)]
pub struct Connector {
    network: Arc<dyn TargetNetwork>,
    guard: Option<OutboundGuard>,
    proxies: ProxySettings,
    cas: TrustedCas,
    tls: TlsSettings,
    /// Cleared by a failed handshake, so that a CA can be added without a restart.
    loaded_tls: Arc<Mutex<Option<Arc<ClientConfig>>>>,
}

impl Default for Connector {
    fn default() -> Self {
        Self::new(TrustedCas::default(), ProxySettings::default())
    }
}

impl Connector {
    /// A connector on the system's network, without a guard.
    #[must_use]
    pub fn new(cas: TrustedCas, proxies: ProxySettings) -> Self {
        let network = Arc::new(TcpNetwork);
        let tls = TlsSettings::default();
        Self { network, guard: None, proxies, cas, tls, loaded_tls: Arc::default() }
    }

    /// This connector on another network.
    #[must_use]
    pub fn with_network(self, network: Arc<dyn TargetNetwork>) -> Self {
        Self { network, ..self }
    }

    /// This connector with an address guard. Use it for addresses that come from a request or a
    /// response.
    #[must_use]
    pub fn with_guard(self, guard: OutboundGuard) -> Self {
        Self { guard: Some(guard), ..self }
    }

    /// This connector with other TLS settings.
    #[must_use]
    pub fn with_tls(self, tls: TlsSettings) -> Self {
        Self { tls, loaded_tls: Arc::default(), ..self }
    }

    /// Reads the CAs and the client certificate as they are now.
    ///
    /// # Errors
    /// [`TlsError`] when a named file cannot be read, or there is no CA at all.
    pub fn tls_config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let config = self.tls.load(&self.cas)?;
        *self.loaded_tls.lock() = Some(config.clone());
        Ok(config)
    }

    /// The permitted addresses of a host.
    ///
    /// # Errors
    /// When the lookup fails, or the guard refuses every address.
    pub async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
        self.permitted(self.look_up(host, port).await?, false)
    }

    /// Connects to the server of an HTTP or HTTPS URL. For plain HTTP through a proxy, the result
    /// may be a connection to the proxy instead of a tunnel. [`crate::HttpClient`] handles both.
    ///
    /// # Errors
    /// Why there is no connection.
    pub async fn connect(&self, url: &Uri) -> Result<Box<dyn TargetStream>, String> {
        let server = UrlOrigin::of(url).ok_or("the URL is not of the form http(s)://HOST:PORT")?;
        let stream = match self.proxies.select(&server)? {
            Some(proxy) => {
                let target = self.target_for_proxy(&server).await?;
                let target = self.needs_tunnel(&server).then_some(target);
                let opened = within(CONNECT_TIMEOUT, self.open_proxy(proxy, target)).await;
                opened.map_err(|why| proxy.failure(&server, &why))?
            }
            None => {
                let open =
                    async { self.dial(self.resolve(&server.host, server.port).await?).await };
                within(CONNECT_TIMEOUT, open).await?
            }
        };
        if !server.has_tls {
            return Ok(stream);
        }
        Ok(Box::new(within(CONNECT_TIMEOUT, self.start_tls(&server.host, stream)).await?))
    }

    /// Starts TLS on a connection to `host`.
    ///
    /// # Errors
    /// Why the handshake failed, and the fix.
    pub async fn start_tls<S: TargetStream>(
        &self,
        host: &str,
        stream: S,
    ) -> Result<TlsStream<S>, String> {
        let loaded = self.loaded_tls.lock().clone();
        let config = loaded.map_or_else(|| self.tls_config(), Ok).map_err(|it| it.to_string())?;
        let name = roots::host_name(host).map_err(|error| error.to_string())?;
        TlsConnector::from(config).connect(name, stream).await.map_err(|error| {
            *self.loaded_tls.lock() = None;
            explain(&error, host, &self.tls.place_for_cas())
        })
    }

    /// The server of a URL and its proxy, if that proxy reads the requests and forwards them.
    pub(crate) fn forwarding_proxy(&self, url: &Uri) -> Option<(UrlOrigin, &ForwardProxy)> {
        let server = UrlOrigin::of(url).filter(|server| !self.needs_tunnel(server))?;
        let proxy = self.proxies.select(&server).ok()??;
        Some((server, proxy))
    }

    fn needs_tunnel(&self, server: &UrlOrigin) -> bool {
        server.has_tls || self.guard.as_ref().is_some_and(OutboundGuard::has_allow_list)
    }

    /// Applies the guard, and returns what the proxy is to connect to. That is normally the host
    /// name, because proxies filter by name. With an allow list it is a checked address, because
    /// the proxy's own lookup could return another one.
    async fn target_for_proxy(&self, server: &UrlOrigin) -> Result<String, String> {
        let Some(guard) = &self.guard else { return Ok(server.to_string()) };
        let UrlOrigin { host, port, .. } = server;
        if guard.has_allow_list() {
            return Ok(within(CONNECT_TIMEOUT, self.resolve(host, *port)).await?[0].to_string());
        }
        match within(PROXIED_LOOKUP_TIMEOUT, self.look_up(host, *port)).await {
            Ok(found) => self.permitted(found, true).map(drop)?,
            Err(_) => OutboundGuard::check_name(host)?,
        }
        Ok(server.to_string())
    }

    /// The guard and the server's TLS settings do not apply to the proxy itself.
    async fn open_proxy(
        &self,
        proxy: &ForwardProxy,
        tunnel_target: Option<String>,
    ) -> Result<Box<dyn TargetStream>, String> {
        let UrlOrigin { has_tls, host, port } = &proxy.origin;
        let mut stream = self.dial(self.look_up(host, *port).await?).await?;
        if *has_tls {
            let connector = self.clone().with_tls(TlsSettings::default());
            stream = Box::new(connector.start_tls(host, stream).await?);
        }
        let Some(target) = tunnel_target else { return Ok(stream) };
        open_tunnel(stream, proxy, &target).await.map_err(|error| error.to_string())
    }

    async fn look_up(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
        match self.network.resolve(host, port).await {
            Ok(found) if found.is_empty() => Err(format!("{host} has no address")),
            found => found.map_err(|error| format!("cannot resolve {host}: {error}")),
        }
    }

    fn permitted(&self, all: Vec<SocketAddr>, needs_all: bool) -> Result<Vec<SocketAddr>, String> {
        match &self.guard {
            Some(guard) => guard.permitted(all.into_iter(), needs_all),
            None => Ok(all),
        }
    }

    /// Connects to the address that responds first.
    async fn dial(&self, addresses: Vec<SocketAddr>) -> Result<Box<dyn TargetStream>, String> {
        let mut untried = addresses.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut failure = String::new();
        loop {
            if let Some(address) = untried.next() {
                attempts.push(async move { (address, self.network.connect(address).await) });
            }
            match timeout(NEXT_ADDRESS_DELAY, attempts.next()).await {
                Ok(Some((_, Ok(stream)))) => return Ok(stream),
                Ok(Some((at, Err(error)))) => failure = format!("cannot connect to {at}: {error}"),
                Ok(None) => return Err(failure),
                Err(_) => {}
            }
        }
    }
}

async fn open_tunnel(
    stream: Box<dyn TargetStream>,
    proxy: &ForwardProxy,
    target: &str,
) -> Result<Box<dyn TargetStream>, StreamFailure> {
    let mut request = Request::connect(target).header(header::HOST, target);
    if let Some(authorization) = &proxy.authorization {
        request = request.header(header::PROXY_AUTHORIZATION, authorization);
    }
    let request = request.body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(format!("CONNECT {target} returned {}", response.status()).into());
    }
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
}

/// Gives an attempt a time limit.
///
/// # Errors
/// The attempt's own error, or a timeout message.
pub async fn within<T>(
    limit: Duration,
    attempt: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let result = timeout(limit, attempt).await;
    result.unwrap_or_else(|_| Err(format!("no response within {limit:.0?}")))
}
