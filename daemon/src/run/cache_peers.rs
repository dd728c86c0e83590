//! Opens a cache's port for peers, and keeps the cache announced to the store.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use holdfast_cache::{CacheProxy, KeyedClient, share_with_peers};
use holdfast_jobs::{Worker, WorkerError, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_node::failure::FatalError;
use holdfast_peers::{ANNOUNCE_INTERVAL, PeerMachine, PeerSettings};
use holdfast_types::seam::Clock;
use http::Uri;
use tokio::{
    net::{TcpListener, lookup_host},
    sync::oneshot,
    time::timeout,
};

use crate::{
    config::{
        cache::CacheSettings,
        cache_peers::{PEER_ADDRESS, PeerPortConfig},
        own_addresses::source_for,
    },
    server::listener,
};

/// The longest that a starting cache waits for its first announcement.
const FIRST_ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause while there is no route to the store. It is as short as that of the warmer, which
/// would otherwise begin without peers.
const NO_ROUTE_PAUSE: Duration = Duration::from_secs(1);

/// The pause after a refusal. The store may be upgraded or replaced, or the key's policy changed.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);

/// The error codes of a store that is busy or starting, or has not provisioned the key yet.
const TEMPORARY_CODES: [&str; 6] =
    ["5", "429", "InternalError", "ServiceUnavailable", "SlowDown", "InvalidAccessKeyId"];

/// Starts sharing, if the settings say so. It waits briefly for the first announcement, so that the
/// first fills find their peers.
#[dyn_async]
pub(super) async fn start(
    settings: &CacheSettings,
    proxy: &Arc<CacheProxy>,
    clock: Arc<dyn Clock>,
    workers: &Arc<WorkerRunner>,
) -> Result<(), FatalError> {
    let Some((config, key)) = settings.peers.zip(settings.key.as_ref()) else { return Ok(()) };
    let socket = listener::bind(config.listen).await.map_err(|error| {
        let cure = format!("set {PEER_ADDRESS} to a free port, and to no other machine's address");
        FatalError::new(error.cause, cure)
    })?;
    let (first_round, ended) = oneshot::channel();
    workers.start(PeerAnnouncer {
        config,
        upstreams: settings.upstreams.clone(),
        unused: Some((KeyedClient::new(proxy.clone(), key.credentials(), clock), socket)),
        machine: None,
        first_round: Some(first_round),
    });
    let _ = timeout(FIRST_ANNOUNCEMENT_TIMEOUT, ended).await;
    Ok(())
}

struct PeerAnnouncer {
    config: PeerPortConfig,
    upstreams: Vec<Uri>,
    /// These become `machine` as soon as the address is known.
    unused: Option<(KeyedClient, TcpListener)>,
    machine: Option<Arc<PeerMachine>>,
    /// Dropped when the first round ends.
    first_round: Option<oneshot::Sender<()>>,
}

#[dyn_async]
impl Worker for PeerAnnouncer {
    fn name(&self) -> &'static str {
        "cache-peers"
    }

    fn pause(&self) -> Duration {
        let Some(machine) = &self.machine else { return NO_ROUTE_PAUSE };
        let is_refused = machine.stats().problem.is_some_and(|problem| is_refusal(&problem));
        if is_refused && !machine.has_tracker() { REFUSED_PAUSE } else { ANNOUNCE_INTERVAL }
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let _first_round = self.first_round.take();
        if self.machine.is_none() {
            let address = own_address(self.config, &self.upstreams).await?;
            tracing::info!("other caches reach this one at {address}");
            let upload_bytes_per_second = self.config.upload_bytes_per_second;
            let settings = PeerSettings { address, upload_bytes_per_second };
            let share = |(client, socket)| share_with_peers(client, settings, socket);
            self.machine = self.unused.take().map(share);
        }
        if let Some(machine) = &self.machine {
            machine.announce().await;
        }
        Ok(())
    }
}

/// Whether a retry would get the same response.
fn is_refusal(problem: &str) -> bool {
    let is_lasting = |code: &str| !TEMPORARY_CODES.iter().any(|it| code.starts_with(it));
    problem.strip_prefix("the store returned ").is_some_and(is_lasting)
}

/// The address that the settings give, or else the one from which this machine reaches the store.
async fn own_address(config: PeerPortConfig, upstreams: &[Uri]) -> Result<SocketAddr, WorkerError> {
    let with_port = |ip| SocketAddr::new(ip, config.listen.port);
    if let Some(ip) = config.listen.ip {
        return Ok(with_port(ip));
    }
    let mut loopback = None;
    for host in upstreams.iter().filter_map(Uri::host) {
        let found = lookup_host((host.trim_matches(['[', ']']), 0)).await;
        for ip in found.into_iter().flatten().filter_map(|node| source_for(node.ip())) {
            if !ip.is_loopback() {
                return Ok(with_port(ip));
            }
            loopback.get_or_insert(ip);
        }
    }
    let ip = loopback.ok_or_else(|| {
        WorkerError::Failed(format!(
            "this cache does not share until the store's name resolves and has a route, or \
             {PEER_ADDRESS} has an IP address"
        ))
    })?;
    tracing::warn!(
        "this cache shares with no other machine, because it reaches the store over loopback; put \
         an IP address in {PEER_ADDRESS}"
    );
    Ok(with_port(ip))
}

#[cfg(test)]
mod tests {
    use holdfast_cache::KeyedCallError;
    use http::StatusCode;

    use super::*;
    use crate::config::Listen;

    #[test]
    fn only_a_lasting_refusal_slows_the_announcements() {
        let refuses = |status, code: &str| {
            let message = String::new();
            is_refusal(&KeyedCallError::Refused { status, code: code.into(), message }.to_string())
        };
        assert!(refuses(StatusCode::BAD_REQUEST, "InvalidBucketName"));
        assert!(refuses(StatusCode::FORBIDDEN, "AccessDenied"));
        assert!(!refuses(StatusCode::SERVICE_UNAVAILABLE, "SlowDown"));
        assert!(!is_refusal("the store does not respond"));
    }

    #[tokio::test]
    async fn a_port_alone_gets_the_address_of_the_route_to_the_store() {
        let of = async |ip, hosts: &[&str]| {
            let config =
                PeerPortConfig { listen: Listen { ip, port: 9002 }, upload_bytes_per_second: 1 };
            let urls = hosts.iter().map(|host| format!("http://{host}:9000").parse().unwrap());
            own_address(config, &Vec::from_iter(urls)).await.ok().map(|it| it.to_string())
        };
        // A name that is too long fails without a DNS query.
        let nobody = "a".repeat(64);
        assert_eq!(of(None, &[&nobody]).await, None);
        assert_eq!(of(None, &[&nobody, "127.0.0.1"]).await.unwrap(), "127.0.0.1:9002");
        assert_eq!(of(Some([127, 0, 0, 2].into()), &[&nobody]).await.unwrap(), "127.0.0.2:9002");
    }
}
