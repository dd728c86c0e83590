//! What the clients of all kinds of targets share.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_tls::{peer::explain, roots};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{guard::OutboundGuard, network::TargetNetwork, settings::TargetSettings};

/// The limit for connecting, and for each request. After it, the events are sent again.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// An event that is ready to be sent.
pub(crate) struct OutgoingEvent {
    /// `BUCKET/KEY`.
    pub(crate) path: String,
    pub(crate) json: Bytes,
    pub(crate) time_micros: u64,
}

/// Why an event was not delivered.
#[derive(Debug, Clone)]
pub(crate) enum DeliveryError {
    /// The target refused this event, and may accept others.
    Rejected(String),
    /// The target accepts nothing now.
    Unavailable(String),
}

pub(crate) type DeliveryResult = Result<(), DeliveryError>;

/// A target's checked settings, and the way to its servers.
pub(crate) struct TargetRoute {
    pub(crate) settings: TargetSettings,
    pub(crate) servers: Vec<(String, u16)>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) guard: OutboundGuard,
    pub(crate) network: Arc<dyn TargetNetwork>,
}

impl TargetRoute {
    /// The permitted addresses of all servers, each with its host name. There is at least one.
    /// With `needs_all`, a host that has a refused address is left out.
    pub(crate) async fn resolve(&self, needs_all: bool) -> Result<Vec<(&str, SocketAddr)>, String> {
        let mut found = Vec::new();
        let mut failure = String::new();
        for (host, port) in &self.servers {
            let lookup = self.guard.resolve(&*self.network, host, *port, needs_all);
            match within(TIMEOUT, lookup).await {
                Ok(addresses) => found.extend(addresses.into_iter().map(|at| (&**host, at))),
                Err(why) => failure = why,
            }
        }
        if found.is_empty() { Err(failure) } else { Ok(found) }
    }

    /// Starts TLS on a connection to `host`.
    pub(crate) async fn start_tls<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> Result<TlsStream<S>, String> {
        let config = self.tls.clone().ok_or("the server requires TLS; set tls=on")?;
        let name = roots::host_name(host).map_err(|error| error.to_string())?;
        let stream = TlsConnector::from(config).connect(name, stream).await;
        let trusted = "the system's CA store, or CAs/ in the certificates directory";
        stream.map_err(|error| explain(&error, host, trusted))
    }
}

/// Gives an attempt a time limit.
pub(crate) async fn within<T>(
    limit: Duration,
    attempt: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let result = tokio::time::timeout(limit, attempt).await;
    result.unwrap_or_else(|_| Err(format!("no response within {limit:.0?}")))
}
