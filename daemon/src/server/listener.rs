//! The listener for S3 and the fabric, which accepts, serves and closes connections.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures::TryFutureExt as _;
use holdfast_fabric::{Connection, client::reads::READ_SHARDS_PATH, settings};
use holdfast_node::{failure::FatalError, system::sizing::TransferSizes};
use holdfast_tls_stream::TlsAcceptor;
use holdfast_types::limits;
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpSocket, TcpStream},
    runtime::Handle,
    sync::watch,
    time::Instant,
};
use tokio_util::task::TaskTracker;

use crate::{
    config::Listen,
    platform::{AcceptedConnection, Listener},
    server::{
        connections::{ClientConnection, ClientConnections, ConnectionPermit},
        gathered_body::GatheredBody,
        header_case,
        idle_timeout::MonitoredStream,
        router::RequestRouter,
        tls,
    },
};

/// The limit on the number of a request's headers. S3 allows 8 KiB of headers, which is enough for
/// this many metadata headers with one-byte values.
const HEADERS_MAX: usize = 512;

/// How long connections have to complete their requests at shutdown.
pub const DRAIN: Duration = Duration::from_secs(8);

/// How many connections may wait to be accepted. A client that finds the queue full tries again
/// only after a second. The kernel lowers this to `net.core.somaxconn`, by default 4,096.
const LISTEN_QUEUE: u32 = 65_535;

/// The pause after `accept` fails, such as for lack of descriptors, so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How long the node waits for its port, which the kernel releases some time after a process is
/// killed.
const PORT_WITHIN: Duration = Duration::from_secs(10);

/// The interval between attempts to bind the port.
const PORT_AGAIN: Duration = Duration::from_millis(100);

/// The minimum interval between two warnings about refused connections, or about failures of
/// `accept`.
const TELL_AGAIN: Duration = Duration::from_secs(60);

/// The limit on the size of an HTTP/1 request head. HTTP/2 has a limit of 16 KiB.
const HTTP1_HEAD_BYTES: usize = 64 << 10;

/// Binds the port, and waits if a previous process is still releasing it.
///
/// # Errors
/// [`FatalError`] when the port cannot be bound, for example because it stays in use.
pub async fn bind(listen: Listen) -> Result<TcpListener, FatalError> {
    let begun = Instant::now();
    let mut is_reported = false;
    loop {
        let bound = try_bind(listen);
        let is_in_use =
            bound.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse);
        if !is_in_use || begun.elapsed() >= PORT_WITHIN {
            return bound.map_err(|error| not_bound(listen, &error));
        }
        if !is_reported {
            tracing::info!(
                "waiting: {listen} is in use, perhaps by a process that is shutting down"
            );
            is_reported = true;
        }
        tokio::time::sleep(PORT_AGAIN).await;
    }
}

/// Opens a listening socket. Must be called within a tokio runtime.
pub(super) fn try_bind(listen: Listen) -> std::io::Result<TcpListener> {
    let wanted = |ip: IpAddr| {
        let socket = if ip.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(SocketAddr::new(ip, listen.port))?;
        socket.listen(LISTEN_QUEUE)
    };
    match listen.ip {
        Some(ip) => wanted(ip),
        // An IPv6 socket listens on both families. Machines without IPv6 get an IPv4 socket.
        None => match wanted(Ipv6Addr::UNSPECIFIED.into()) {
            Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
                wanted(Ipv4Addr::UNSPECIFIED.into())
            }
            outcome => outcome,
        },
    }
}

fn not_bound(listen: Listen, error: &std::io::Error) -> FatalError {
    let cure = match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            "stop the process that listens there (`ss -ltnp` shows it), or choose another --address"
        }
        std::io::ErrorKind::AddrNotAvailable => "choose an address of this machine",
        _ => "choose another --address, or check the permissions of this user",
    };
    FatalError::new(format!("cannot listen on {listen}: {error}"), cure)
        .in_setting("HOLDFAST_ADDRESS")
}

/// Serves connections until `stop`, after which open connections have [`DRAIN`] to complete their
/// requests. With an acceptor, all connections use TLS. At most `connections` can be busy at a
/// time, and [`ClientConnections`] closes idle ones to admit new ones.
///
/// Connections are spread over this runtime and `other_runtimes`. Each stays on one runtime.
pub async fn serve(
    mut listener: Listener,
    router: Arc<RequestRouter>,
    acceptor: Option<TlsAcceptor>,
    connections: usize,
    sizes: TransferSizes,
    mut stop: watch::Receiver<bool>,
    other_runtimes: Vec<Handle>,
) {
    let open = TaskTracker::new();
    let elsewhere: Vec<_> = other_runtimes.into_iter().map(|it| (it, TaskTracker::new())).collect();
    let clients = ClientConnections::new(connections);
    let (mut failed, mut full) = (Reminder::default(), Reminder::default());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = stop.wait_for(|stop| *stop) => break,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                if failed.is_due() {
                    tracing::warn!("cannot accept a connection: {error}");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(place) = clients.admit(address.ip()) else {
            router.note_refused();
            if full.is_due() {
                tracing::warn!(
                    "all {connections} connections are busy; new connections are closed immediately"
                );
            }
            continue;
        };
        let sizes = sizes.for_connection(clients.count());
        let handler =
            ConnectionHandler { router: router.clone(), acceptor: acceptor.clone(), sizes };
        let stream = match stream {
            AcceptedConnection::Tcp(stream) => stream,
            AcceptedConnection::Stream(stream) => {
                open.spawn(handler.open_stream(stream, place, stop.clone()));
                continue;
            }
        };
        let idlest = elsewhere.iter().min_by_key(|(_, tasks)| tasks.len());
        match idlest.filter(|(_, tasks)| tasks.len() < open.len()) {
            Some((runtime, tasks)) => {
                tasks.spawn_on(handler.adopt(stream, place, stop.clone()), runtime)
            }
            None => open.spawn(handler.open(stream, place, stop.clone())),
        };
    }
    drop(listener);
    router.drain();
    let ends = elsewhere.iter().map(|(_, tasks)| tasks).chain([&open]).map(|tasks| {
        tasks.close();
        tasks.wait()
    });
    let ends = futures::future::join_all(ends);
    let drained = tokio::time::timeout(DRAIN, ends).await;
    if drained.is_err() {
        tracing::warn!("some connections did not finish within {DRAIN:?} and were closed");
    }
}

/// Limits how often a warning is logged.
#[derive(Default)]
struct Reminder(Option<Instant>);

impl Reminder {
    fn is_due(&mut self) -> bool {
        let is_due = self.0.is_none_or(|logged| logged.elapsed() >= TELL_AGAIN);
        if is_due {
            self.0 = Some(Instant::now());
        }
        is_due
    }
}

/// The parts that a connection is served with.
struct ConnectionHandler {
    router: Arc<RequestRouter>,
    acceptor: Option<TlsAcceptor>,
    sizes: TransferSizes,
}

impl ConnectionHandler {
    /// Serves a connection that another runtime accepted, and moves its socket to the epoll
    /// instance of the current runtime.
    async fn adopt(self, stream: TcpStream, place: ConnectionPermit, stop: watch::Receiver<bool>) {
        match stream.into_std().and_then(TcpStream::from_std) {
            Ok(stream) => self.open(stream, place, stop).await,
            Err(error) => tracing::warn!("cannot move a connection to its runtime: {error}"),
        }
    }

    async fn open(
        self,
        stream: TcpStream,
        place: ConnectionPermit,
        mut stop: watch::Receiver<bool>,
    ) {
        // Send small responses at once. A failure is ignored, because the socket still works.
        let _ = stream.set_nodelay(true);
        let client = place.0.clone();
        let Some(acceptor) = &self.acceptor else {
            return self.serve_http(stream, client, stop).await;
        };
        let shaken = tokio::select! {
            shaken = tls::accept(acceptor, stream, self.sizes) => shaken,
            // There is no request to complete yet, so the connection can just be dropped.
            _ = stop.wait_for(|stop| *stop) => return,
            () = client.wait_until_must_close() => return,
        };
        match shaken {
            Ok(stream) => self.open_stream(Box::new(stream), place, stop).await,
            Err(error) => tracing::debug!("TLS handshake failed: {error}"),
        }
    }

    async fn open_stream(
        self,
        stream: Box<dyn Connection>,
        place: ConnectionPermit,
        stop: watch::Receiver<bool>,
    ) {
        self.serve_http(stream, place.0.clone(), stop).await;
    }

    async fn serve_http<S>(
        self,
        stream: S,
        client: Arc<ClientConnection>,
        mut stop: watch::Receiver<bool>,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (router, asking) = (self.router, client.clone());
        let chunk_bytes = self.sizes.chunk_bytes;
        let is_tls = self.acceptor.is_some();
        let service = service_fn(move |mut request: http::Request<Incoming>| {
            holdfast_hub::note_scheme(&mut request, is_tls);
            let limit = match request.version() {
                // Short replies to a peer's reads share a frame and a system call.
                http::Version::HTTP_2 if request.uri().path() == READ_SHARDS_PATH => {
                    limits::CHUNK_BYTES
                }
                // HTTP/2 cuts other bodies into frames of its own.
                http::Version::HTTP_2 => 0,
                _ => chunk_bytes,
            };
            let has_letter_case = request.version() < http::Version::HTTP_2;
            let answer = router.clone().answer(request, asking.clone());
            answer.map_ok(move |mut response| {
                if has_letter_case {
                    header_case::apply(&mut response);
                }
                response.map(|body| GatheredBody::new(body, limit))
            })
        });
        let mut stream = MonitoredStream::new(stream, client.clone());
        let is_http2 = tokio::select! {
            is_http2 = stream.is_http2() => is_http2,
            () = must_end(&client, &mut stop) => return,
        };
        let stream = TokioIo::new(stream);
        match is_http2 {
            Ok(true) => {
                let connection = pin!(http2_server(self.sizes).serve_connection(stream, service));
                run(connection, http2::Connection::graceful_shutdown, &client, stop).await;
            }
            Ok(false) => {
                let connection = pin!(http1_server(self.sizes).serve_connection(stream, service));
                run(connection, http1::Connection::graceful_shutdown, &client, stop).await;
            }
            Err(error) => tracing::debug!("connection ended: {error}"),
        }
    }
}

/// Returns when the process stops, or the connection times out or is told to close.
async fn must_end(client: &ClientConnection, stop: &mut watch::Receiver<bool>) {
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = client.wait_until_must_close() => {}
    }
}

/// Serves requests until the connection ends. If [`must_end`] returns first, the connection is shut
/// down gracefully, or dropped if an HTTP/1 request head is still incomplete.
async fn run<C: Future<Output = hyper::Result<()>>>(
    mut connection: Pin<&mut C>,
    shut_down: fn(Pin<&mut C>),
    client: &ClientConnection,
    mut stop: watch::Receiver<bool>,
) {
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = must_end(client, &mut stop) => {
            if client.is_within_head() {
                return tracing::debug!("a request was not received completely in time");
            }
            client.dismiss();
            shut_down(connection.as_mut());
            tokio::select! {
                // Send whatever can be sent before giving up on the connection.
                biased;
                ended = connection => ended,
                () = client.is_done() => return,
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!("connection ended: {error}");
    }
}

/// The HTTP/1 server. hyper-util's combined HTTP/1 and HTTP/2 server is not used, because it cannot
/// limit request heads to less than the read buffer.
fn http1_server(sizes: TransferSizes) -> http1::Builder {
    let mut server = http1::Builder::new();
    // hyper's header timeout is off, because it also runs between requests. A connection may be
    // idle for longer than a client may take to send a request head. [`ClientConnection`] has the
    // timers instead.
    server
        .timer(TokioTimer::new())
        .header_read_timeout(None)
        .max_headers(HEADERS_MAX)
        .max_header_size(HTTP1_HEAD_BYTES)
        .max_buf_size(sizes.body_read_bytes);
    server
}

fn http2_server(sizes: TransferSizes) -> http2::Builder<TokioExecutor> {
    let mut server = http2::Builder::new(TokioExecutor::new());
    server
        .timer(TokioTimer::new())
        .initial_stream_window_size(limits::UPLOAD_WINDOW_BYTES)
        .initial_connection_window_size(settings::CONNECTION_WINDOW_BYTES)
        .max_frame_size(sizes.frame_bytes)
        .max_concurrent_streams(settings::STREAMS_PER_CONNECTION_MAX)
        .adaptive_window(false)
        .keep_alive_interval(settings::KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(settings::KEEP_ALIVE_TIMEOUT);
    server
}

#[cfg(test)]
mod tests;
