//! Publishes events to a NATS subject without JetStream.
//!
//! Core NATS has no acknowledgements, but a server handles the commands of a connection in order.
//! It has accepted all messages before a `PING` if the `PONG` arrives without an `-ERR` before it.
//! async-nats hides the `PONG` and reports errors on another task, so this module speaks the
//! protocol itself.

use std::{io, net::SocketAddr};

use serde::Deserialize;
use serde_json::json;
use tokio::{
    io::{
        AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
        BufStream,
    },
    net::TcpStream,
    sync::Mutex,
};

use crate::delivery::{DeliveryError, DeliveryResult, OutgoingEvent, TIMEOUT, TargetRoute, within};

/// How many events are published before the client waits for their confirmation.
const WINDOW: usize = 256;

/// The longest line from a server. Its `INFO` lists the addresses of its cluster.
const LINE_BYTES_MAX: u64 = 256 << 10;

pub(crate) struct NatsClient {
    route: TargetRoute,
    /// A connection with no unconfirmed message. It is taken out while it is used, so that a
    /// cancelled send leaves no `PONG` for the next one.
    idle: Mutex<Option<NatsConnection>>,
}

trait NatsTransport: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> NatsTransport for S {}

struct NatsConnection {
    stream: BufStream<Box<dyn NatsTransport>>,
    info: NatsServerInfo,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NatsServerInfo {
    max_payload: Option<usize>,
    tls_required: bool,
    tls_available: bool,
}

impl NatsClient {
    pub(crate) fn new(route: TargetRoute) -> Self {
        Self { route, idle: Mutex::default() }
    }

    pub(crate) async fn send(&self, events: &[OutgoingEvent]) -> Vec<Option<DeliveryResult>> {
        let mut results = Vec::new();
        for window in events.chunks(WINDOW) {
            match within(TIMEOUT, self.publish(window)).await {
                Ok(published) => results.extend(published.into_iter().map(Some)),
                Err(why) => {
                    results.push(Some(Err(DeliveryError::Unavailable(why))));
                    break;
                }
            }
        }
        results.resize(events.len(), None);
        results
    }

    async fn publish(&self, events: &[OutgoingEvent]) -> Result<Vec<DeliveryResult>, String> {
        let subject = self.route.settings.text("subject");
        let mut idle = self.idle.lock().await;
        // An idle connection does not reply to the server's pings, so it may have been closed.
        if let Some(mut connection) = idle.take()
            && let Ok(results) = connection.publish(subject, events).await
        {
            *idle = Some(connection);
            return Ok(results);
        }
        let mut connection = self.connect().await?;
        let results = connection.publish(subject, events).await.map_err(|it| it.to_string())?;
        *idle = Some(connection);
        Ok(results)
    }

    async fn connect(&self) -> Result<NatsConnection, String> {
        let mut failure = String::new();
        for (host, address) in self.route.resolve().await? {
            let open = async { self.open(host, address).await.map_err(|it| it.to_string()) };
            match within(TIMEOUT / 3, open).await {
                Ok(connection) => return Ok(connection),
                Err(why) => failure = format!("cannot connect to {address}: {why}"),
            }
        }
        Err(failure)
    }

    async fn open(&self, host: &str, address: SocketAddr) -> io::Result<NatsConnection> {
        let settings = &self.route.settings;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream: Box<dyn NatsTransport> = Box::new(stream);
        let mut connection =
            NatsConnection { stream: BufStream::new(stream), info: NatsServerInfo::default() };
        let is_tls_first = settings.is_on("tls_handshake_first");
        if is_tls_first {
            connection = connection.start_tls(&self.route, host).await?;
        }
        connection.read_until("INFO").await?;
        let has_tls = settings.requires_tls() || connection.info.tls_required;
        if has_tls && !is_tls_first {
            if !connection.info.tls_required && !connection.info.tls_available {
                return Err(io::Error::other("the server does not offer TLS; enable it there"));
            }
            connection = connection.start_tls(&self.route, host).await?;
        }
        // Without `pedantic`, the server silently drops messages with an invalid subject.
        let mut options = json!({
            "name": "holdfast", "lang": "rust", "version": env!("CARGO_PKG_VERSION"),
            "protocol": 1, "verbose": false, "pedantic": true, "tls_required": has_tls,
        });
        match (settings.text("username"), settings.text("token")) {
            ("", "") => {}
            ("", token) => options["auth_token"] = token.into(),
            (user, _) => {
                options["user"] = user.into();
                options["pass"] = settings.text("password").into();
            }
        }
        connection.stream.write_all(format!("CONNECT {options}\r\n").as_bytes()).await?;
        connection.confirm().await?;
        // An `INFO` with the account's own `max_payload` can follow the first `PONG`.
        connection.confirm().await?;
        Ok(connection)
    }
}

impl NatsConnection {
    async fn start_tls(self, route: &TargetRoute, host: &str) -> io::Result<Self> {
        let stream = route.start_tls(host, self.stream.into_inner()).await;
        let stream: Box<dyn NatsTransport> = Box::new(stream.map_err(io::Error::other)?);
        Ok(Self { stream: BufStream::new(stream), info: self.info })
    }

    /// Publishes events. An `-ERR` fails all of them, because it does not name the refused message.
    async fn publish(
        &mut self,
        subject: &str,
        events: &[OutgoingEvent],
    ) -> io::Result<Vec<DeliveryResult>> {
        let mut results = Vec::new();
        for OutgoingEvent { json, .. } in events {
            if self.info.max_payload.is_some_and(|limit| json.len() > limit) {
                results.push(Err(DeliveryError::Rejected("an event exceeds max_payload".into())));
                continue;
            }
            self.stream.write_all(format!("PUB {subject} {}\r\n", json.len()).as_bytes()).await?;
            self.stream.write_all(json).await?;
            self.stream.write_all(b"\r\n").await?;
            results.push(Ok(()));
        }
        self.confirm().await?;
        Ok(results)
    }

    /// Waits until the server has accepted everything that was written (INV-FEED-2).
    async fn confirm(&mut self) -> io::Result<()> {
        self.stream.write_all(b"PING\r\n").await?;
        self.read_until("PONG").await
    }

    /// Handles the server's lines up to the first one with the operation `wanted`.
    async fn read_until(&mut self, wanted: &str) -> io::Result<()> {
        loop {
            self.stream.flush().await?;
            let mut line = String::new();
            if (&mut self.stream).take(LINE_BYTES_MAX).read_line(&mut line).await? == 0 {
                return Err(io::Error::other("the server closed the connection"));
            }
            let (operation, info) = parse_line(&line)?;
            if let Some(info) = info {
                self.info = info;
            }
            if operation == "PING" {
                self.stream.write_all(b"PONG\r\n").await?;
            }
            if operation == wanted {
                return Ok(());
            }
        }
    }
}

/// The operation in a line from the server, and the content of an `INFO`. An `-ERR` is an error.
pub(crate) fn parse_line(line: &str) -> io::Result<(&str, Option<NatsServerInfo>)> {
    let not_nats = || io::Error::other("the response is not from NATS; check the address");
    let line = line.strip_suffix("\r\n").ok_or_else(not_nats)?;
    let (operation, rest) = line.split_once(' ').unwrap_or((line, ""));
    match operation {
        "INFO" => Ok((operation, Some(serde_json::from_str(rest).map_err(|_| not_nats())?))),
        "PING" | "PONG" | "+OK" => Ok((operation, None)),
        "-ERR" => Err(io::Error::other(format!("the server returned {rest:.300}"))),
        _ => Err(not_nats()),
    }
}
