//! Connections on turmoil's network. They can be reset, and all that they send is hashed.

use std::{
    collections::BTreeMap,
    io::{self, IoSlice},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use holdfast_fabric::{Connection, Dialer};
use holdfast_remote::network::{TargetNetwork, TargetStream};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use turmoil::net::{TcpListener, TcpStream};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The limit of the real dialer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The connections that arrive at a port, each with its client's address.
type Arrivals = BoxStream<'static, io::Result<(Box<dyn Connection>, SocketAddr)>>;

/// The network, as seen from the host that is running. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct SimNetwork(Arc<Mutex<NetworkState>>);

#[derive(Default)]
struct NetworkState {
    digest: u64,
    /// Breaks the open connections between two hosts.
    resets: BTreeMap<[IpAddr; 2], CancellationToken>,
}

impl SimNetwork {
    pub(crate) async fn listen(&self, port: u16) -> io::Result<Arrivals> {
        let socket = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?;
        let accept = |(socket, network): (TcpListener, Self)| async move {
            let accepted = socket.accept().await.and_then(|(stream, client)| {
                Ok((Box::new(network.wrap(stream)?) as Box<dyn Connection>, client))
            });
            Some((accepted, (socket, network)))
        };
        Ok(stream::unfold((socket, self.clone()), accept).boxed())
    }

    /// Breaks the open connections between two hosts, at both ends.
    pub(crate) fn reset(&self, one: &str, other: &str) {
        let link = link_between(turmoil::lookup(one), turmoil::lookup(other));
        if let Some(reset) = self.0.lock().resets.remove(&link) {
            reset.cancel();
        }
    }

    /// A hash of all bytes that were sent, with their order and times.
    pub(crate) fn digest(&self) -> u64 {
        self.0.lock().digest
    }

    async fn dial(&self, address: SocketAddr) -> io::Result<SimStream> {
        self.wrap(tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??)
    }

    fn wrap(&self, stream: TcpStream) -> io::Result<SimStream> {
        let link = link_between(stream.local_addr()?.ip(), stream.peer_addr()?.ip());
        let reset = self.0.lock().resets.entry(link).or_default().clone();
        Ok(SimStream { stream, network: self.clone(), reset: Box::pin(reset.cancelled_owned()) })
    }

    fn record(&self, bytes: &[u8]) {
        let micros = turmoil::sim_elapsed().unwrap_or_default().as_micros() as u64;
        let mut state = self.0.lock();
        state.digest = xxh3_64_with_seed(bytes, state.digest ^ micros);
        tracing::trace!(digest = state.digest, "sent {}", bytes.escape_ascii());
    }
}

fn link_between(one: IpAddr, other: IpAddr) -> [IpAddr; 2] {
    [one.min(other), one.max(other)]
}

impl Dialer for SimNetwork {
    fn connect(&self, uri: http::Uri) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> {
        let network = self.clone();
        Box::pin(async move {
            let host = turmoil::lookup(uri.host().unwrap_or_default());
            let stream = network.dial(SocketAddr::new(host, uri.port_u16().unwrap_or(80))).await?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    }
}

impl TargetNetwork for SimNetwork {
    fn resolve<'a>(&self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(vec![SocketAddr::new(turmoil::lookup(host), port)]) })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn TargetStream>>> {
        Box::pin(async move { Ok(Box::new(self.dial(address).await?) as Box<dyn TargetStream>) })
    }
}

struct SimStream {
    stream: TcpStream,
    network: SimNetwork,
    reset: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl SimStream {
    fn unless_reset(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        match self.reset.poll_unpin(context) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionReset.into()),
            Poll::Pending => Ok(Pin::new(&mut self.stream)),
        }
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.unless_reset(context)?.poll_read(context, buffer)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(self.unless_reset(context)?.poll_write(context, bytes))?;
        self.network.record(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let slices: Vec<&[u8]> = slices.iter().map(|slice| &**slice).collect();
        self.poll_write(context, &slices.concat())
    }

    /// As with a real socket, so that hyper takes the same paths.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_reset(context)?.poll_shutdown(context)
    }
}
