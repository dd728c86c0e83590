//! Keeps a cluster that was restored from a backup from connecting to the original cluster's
//! replication destinations (INV-BACKUP-4).

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::future::BoxFuture;
use holdfast_engine::Engine;
use holdfast_remote::network::{TargetNetwork, TargetStream};

/// The network to destinations and to the other site. Before each connection, it asks the engine
/// whether replication is paused.
pub(super) struct PausableNetwork {
    network: Arc<dyn TargetNetwork>,
    engine: Weak<Engine>,
    /// Whether the engine's last answer allowed connections. It is used while the engine has no
    /// quorum, because the sites must still reach each other during such an outage.
    is_allowed: AtomicBool,
}

impl PausableNetwork {
    pub(super) fn new(network: Arc<dyn TargetNetwork>, engine: &Arc<Engine>) -> Arc<Self> {
        Arc::new(Self {
            network,
            engine: Arc::downgrade(engine),
            is_allowed: AtomicBool::new(false),
        })
    }

    async fn check(&self) -> io::Result<()> {
        let engine = self.engine.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        let pause = match engine.replication_pause().await {
            Ok(pause) => pause,
            Err(_) if self.is_allowed.load(Ordering::Relaxed) => return Ok(()),
            Err(error) => return Err(io::Error::other(error)),
        };
        self.is_allowed.store(pause.is_none(), Ordering::Relaxed);
        pause.map_or(Ok(()), |it| Err(io::Error::other(format!("{}; {}", it.cause(), it.cure()))))
    }
}

impl TargetNetwork for PausableNetwork {
    fn resolve<'a>(&self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.network.resolve(host, port)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn TargetStream>>> {
        Box::pin(async move {
            self.check().await?;
            self.network.connect(address).await
        })
    }
}
