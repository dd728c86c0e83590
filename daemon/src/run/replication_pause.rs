//! Keeps a restored cluster away from its original's replication destinations (INV-BACKUP-4).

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

/// The network to destinations and to the other site. It opens no connection until the engine has
/// confirmed that replication is not paused.
pub(super) struct PausableNetwork {
    network: Arc<dyn TargetNetwork>,
    engine: Weak<Engine>,
    /// Once this is set it stays, because a pause begins only with the start of a process.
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
        if self.is_allowed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let engine = self.engine.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        if let Some(pause) = engine.replication_pause().await.map_err(io::Error::other)? {
            return Err(io::Error::other(format!("{}; {}", pause.cause(), pause.cure())));
        }
        self.is_allowed.store(true, Ordering::Relaxed);
        Ok(())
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
