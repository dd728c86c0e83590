//! What the clients of all kinds of targets share.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
pub(crate) use holdfast_remote::within;
use holdfast_remote::{Connector, network::TargetStream};
use rustls::ClientConfig;
use tokio_rustls::client::TlsStream;

use crate::settings::TargetSettings;

/// The limit for connecting, and for a confirmation from NATS.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The limit for the response of a webhook or Kafka. It is long, because a timeout makes a slow
/// server get the events twice.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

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

/// A target's checked settings, and the connector for its servers.
pub(crate) struct TargetRoute {
    pub(crate) settings: TargetSettings,
    pub(crate) servers: Vec<(String, u16)>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) connector: Connector,
}

impl TargetRoute {
    /// The permitted addresses of all servers, each with its host name. There is at least one.
    pub(crate) async fn resolve(&self) -> Result<Vec<(&str, SocketAddr)>, String> {
        let mut found = Vec::new();
        let mut failure = String::new();
        for (host, port) in &self.servers {
            match within(TIMEOUT, self.connector.resolve(host, *port)).await {
                Ok(addresses) => found.extend(addresses.into_iter().map(|at| (&**host, at))),
                Err(why) => failure = why,
            }
        }
        if found.is_empty() { Err(failure) } else { Ok(found) }
    }

    /// Starts TLS on a connection to `host`.
    pub(crate) async fn start_tls<S: TargetStream>(
        &self,
        host: &str,
        stream: S,
    ) -> Result<TlsStream<S>, String> {
        self.connector.start_tls(host, stream).await
    }
}
