//! Keeps a cluster that was restored from a backup from connecting to the original cluster's
//! replication destinations (INV-BACKUP-4).

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use holdfast_engine::Engine;
use holdfast_remote::network::{TargetNetwork, TargetStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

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
            let engine = self.engine.clone();
            let acceptances = count_acceptances(&engine);
            self.check().await?;
            let stream = self.network.connect(address).await?;
            Ok(Box::new(CheckedStream { stream, engine, acceptances }) as Box<dyn TargetStream>)
        })
    }
}

/// The number of times that `adminctl drive accept` has ended on this node.
fn count_acceptances(engine: &Weak<Engine>) -> Option<u32> {
    engine.upgrade().map(|engine| engine.comparisons.resumptions())
}

/// A connection whose writes fail once `adminctl drive accept` has ended, because that command may
/// have paused replication. The caller must reconnect, which checks for a pause again.
struct CheckedStream {
    stream: Box<dyn TargetStream>,
    engine: Weak<Engine>,
    acceptances: Option<u32>,
}

impl AsyncRead for CheckedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for CheckedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if count_acceptances(&self.engine) != self.acceptances {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
