//! The network, CAs, proxy and clock with which adminctl reaches a server.

use std::{
    path::Path,
    sync::Arc,
    time::{Instant, UNIX_EPOCH},
};

use holdfast_remote::{
    Connector, HttpClient, ProxySettings, TlsSettings, TrustedCas,
    network::{TargetNetwork, TcpNetwork},
    s3::{S3Endpoint, ServerRole},
};
use holdfast_sigv4::sign::Credentials;
use holdfast_types::seam::Clock;

use super::ClientError;

/// The network and the clock of the machine on which adminctl runs.
#[derive(Clone)]
pub struct AdminHost {
    /// Connects to the nodes.
    pub network: Arc<dyn TargetNetwork>,
    /// The clock that supplies the time in the signatures of requests.
    pub clock: Arc<dyn Clock>,
}

impl AdminHost {
    /// This machine.
    pub(crate) fn real() -> Self {
        Self { network: Arc::new(TcpNetwork), clock: Arc::new(ProcessClock(Instant::now())) }
    }
}

pub(crate) fn open_transport(
    host: &AdminHost,
    url: &str,
    ca: Option<&Path>,
    keys: Credentials,
    role: ServerRole,
) -> Result<(HttpClient, S3Endpoint), ClientError> {
    let endpoint = S3Endpoint::new(url, keys, host.clock.clone());
    let endpoint = endpoint.ok_or_else(|| ClientError::BadEndpoint { endpoint: url.to_owned() })?;
    let connector = open_connector(ca, role).with_network(host.network.clone());
    if endpoint.url().starts_with("https:") {
        connector.tls_config()?;
    }
    Ok((HttpClient::new(connector), endpoint))
}

/// `ca` is a PEM file or a node's certificates directory. The proxy variables apply only to the
/// source of an import, because a proxy for the internet may be unable to reach the cluster.
pub(crate) fn open_connector(ca: Option<&Path>, role: ServerRole) -> Connector {
    let env = |name: &str| std::env::var(name).ok();
    let (proxies, ca_hint) = match role {
        ServerRole::Source => (ProxySettings::read(env), Some("the --source-ca file")),
        ServerRole::Destination => (ProxySettings::default(), Some("the --ca file")),
    };
    let cas = TrustedCas::read(ca.filter(|ca| ca.is_dir()), env);
    let ca_file = ca.filter(|ca| !ca.is_dir()).map(Path::to_owned);
    let tls = TlsSettings { ca_file, ca_hint, ..TlsSettings::default() };
    Connector::new(cas, proxies).with_tls(tls)
}

struct ProcessClock(Instant);

impl Clock for ProcessClock {
    fn wall_micros(&self) -> u64 {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.elapsed().as_micros() as u64
    }
}
