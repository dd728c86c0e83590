//! Connections to a peer, which count their bytes.
//!
//! A busy node replies late, but it still sends bytes, such as other replies and HTTP/2 window
//! updates. A node that is paused, cut off or stopped sends nothing. [`PeerActivity`] distinguishes
//! the two cases by counting the traffic on all connections to the peer.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, lookup_host},
};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::settings;

/// A connection: bytes in both directions.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Connection for S {}

/// Opens connections. Tests implement it to replace the network.
pub trait Dialer: Send + Sync + 'static {
    /// A connection to the host and port of `uri`.
    fn connect(&self, uri: Uri) -> BoxFuture<'static, io::Result<Box<dyn Connection>>>;
}

/// Connections over TCP.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpDialer;

impl Dialer for TcpDialer {
    fn connect(&self, uri: Uri) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            let stream = connect_tcp(&uri).await?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    }
}

/// Connects to the host and port of `uri`, trying its addresses in turn. Each gets an equal share
/// of the timeout, so that an address that drops packets does not use up the time of the next.
///
/// # Errors
/// The error of the DNS lookup, or of the last address that was tried.
pub async fn connect_tcp(uri: &Uri) -> io::Result<TcpStream> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    let addresses: Vec<SocketAddr> = lookup_host((host, port)).await?.collect();
    let each = settings::CONNECT_TIMEOUT / addresses.len().max(1) as u32;
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "its host name does not resolve");
    for address in addresses {
        match tokio::time::timeout(each, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Ok(Err(error)) => failed = error,
            Err(_) => {
                failed = io::Error::new(io::ErrorKind::TimedOut, "the connection timed out");
            }
        }
    }
    Err(failed)
}

/// Counts the traffic with a peer on all connections that this process opened.
#[derive(Debug, Clone, Default)]
pub struct PeerActivity(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    times: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
}

impl PeerActivity {
    /// A counter that grows whenever a read from a connection completes.
    #[must_use]
    pub fn times(&self) -> u64 {
        self.0.times.load(Relaxed)
    }

    /// The bytes received.
    #[must_use]
    pub fn received_bytes(&self) -> u64 {
        self.0.received_bytes.load(Relaxed)
    }

    /// The bytes sent.
    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        self.0.sent_bytes.load(Relaxed)
    }

    fn sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.0.sent_bytes.fetch_add(bytes as u64, Relaxed);
        }
        written
    }
}

/// A channel to `endpoint` that connects on first use, and counts its traffic in `heard`.
pub fn channel(endpoint: &Endpoint, dialer: &Arc<dyn Dialer>, heard: &PeerActivity) -> Channel {
    let (dialer, heard) = (dialer.clone(), heard.clone());
    let connect = move |uri: Uri| {
        let (connecting, heard) = (dialer.connect(uri), heard.clone());
        async move {
            let connection = connecting.await?;
            Ok::<_, io::Error>(TokioIo::new(MonitoredConnection { connection, heard }))
        }
    };
    endpoint.connect_with_connector_lazy(service_fn(connect))
}

/// A connection whose bytes are counted.
struct MonitoredConnection {
    connection: Box<dyn Connection>,
    heard: PeerActivity,
}

impl AsyncRead for MonitoredConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.connection).poll_read(context, buffer));
        let bytes = buffer.filled().len() - before;
        self.heard.0.times.fetch_add(1, Relaxed);
        self.heard.0.received_bytes.fetch_add(bytes as u64, Relaxed);
        Poll::Ready(read)
    }
}

impl AsyncWrite for MonitoredConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write(context, bytes);
        self.heard.sent(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write_vectored(context, pieces);
        self.heard.sent(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }
}
