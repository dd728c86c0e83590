//! `testbed strangers`: who has no key does to a cluster what costs it most, from many connections, for as long as others work on it.
//! It keeps to addresses of loopback.
//!
//! Each connection lives for some seconds, behaves as one of [`Kind`] does, and another takes its place. They come from a few
//! addresses of their own, as strangers do.

mod http2;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};

use crate::{cluster::Cluster, strangers::http2::RawHttp2};

/// Addresses that strangers come from: 127.0.1.1 and on.
const ADDRESSES: u8 = 4;

/// A connection stays no longer.
const LIFE_SECONDS_MAX: f64 = 20.0;

/// Who cannot connect waits a moment, so that a closed port costs the machine nothing.
const PAUSE: Duration = Duration::from_millis(50);

/// Bother a cluster of `testbed up` as strangers may.
#[derive(clap::Args)]
pub struct Args {
    /// Directory that was passed to `testbed up`.
    #[arg(long)]
    dir: PathBuf,
    /// How long, in seconds.
    #[arg(long, default_value_t = 60.0)]
    seconds: f64,
    /// Number of concurrent connections.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(1..=20_000))]
    connections: u64,
    /// Random seed for the clients' behaviour.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run only clients of this kind, to measure their cost. Can be repeated.
    #[arg(long, value_enum)]
    only: Vec<Kind>,
}

/// What a stranger does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Sends nothing.
    Silent,
    /// Opens an HTTP/2 connection, sends no requests, and replies to pings.
    Pings,
    /// Sends headers byte by byte.
    HalfHeaders,
    /// Sends endless headers.
    LongHeaders,
    /// Calls the fabric without a signature, a byte in each chunk.
    FabricChunks,
    /// Starts a handshake with a wrong secret and withholds the message.
    Handshake,
    /// Uploads without a signature.
    Anonymous,
    /// Uploads with an invalid signature.
    Forged,
    /// Uploads without a signature and without the announced body.
    NoBody,
    /// Posts half of an upload's form.
    HalfForm,
    /// Sends half of an STS request.
    HalfKeys,
    /// Sends health checks repeatedly.
    Health,
    /// Never reads its error responses.
    Untaken,
    /// Sends a health check and keeps the connection open after being asked to close it.
    Staying,
    /// Starts another request in the last packet of the previous one.
    HalfBehind,
    /// Holds back the last byte of a frame.
    HalfFrame,
}

/// How many connections of each kind there were.
pub type Seen = BTreeMap<String, u64>;

/// Runs until the time is up.
pub fn run(args: &Args) -> Result<ExitCode> {
    let cluster = Cluster::load(&args.dir)?;
    let nodes = nodes(&cluster)?;
    let end = Instant::now() + Duration::from_secs_f64(args.seconds);
    let runtime = tokio::runtime::Runtime::new()?;
    let seen = runtime.block_on(bother(nodes, &args.only, args.connections, args.seed, end));
    runtime.shutdown_background();
    say!("{}", serde_json::to_string_pretty(&seen)?);
    Ok(ExitCode::SUCCESS)
}

/// Where the nodes of a cluster listen. None but those of this machine.
pub fn nodes(cluster: &Cluster) -> Result<Vec<SocketAddr>> {
    let address = |endpoint: &String| {
        let (_, authority) = endpoint.split_once("://").context("an endpoint is a URL")?;
        let address: SocketAddr = authority.parse().context("an endpoint is IP:PORT")?;
        ensure!(address.ip().is_loopback(), "{endpoint} is not this machine's");
        Ok(address)
    };
    cluster.endpoints.iter().map(address).collect()
}

/// So many strangers at a time, until `end`: of all kinds, or of some `only`.
pub(crate) async fn bother(
    nodes: Vec<SocketAddr>,
    only: &[Kind],
    connections: u64,
    seed: u64,
    end: Instant,
) -> Seen {
    let seen: Arc<Mutex<Seen>> = Arc::default();
    let kinds = if only.is_empty() { Kind::value_variants() } else { only };
    let strangers = (0..connections).map(|number| {
        let (nodes, kinds, seen) = (nodes.clone(), kinds.to_vec(), seen.clone());
        let mut random = ChaCha8Rng::seed_from_u64(seed.wrapping_mul(7_919).wrapping_add(number));
        tokio::spawn(async move {
            while Instant::now() < end {
                let (kind, node) = (
                    kinds[random.random_range(0..kinds.len())],
                    random.random_range(0..nodes.len()),
                );
                let life = Duration::from_secs_f64(random.random_range(0.1..LIFE_SECONDS_MAX));
                let life = life.min(end.saturating_duration_since(Instant::now()));
                let Ok(stream) = connect(nodes[node], random.random_range(1..=ADDRESSES)).await
                else {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                };
                *seen
                    .lock()
                    .expect("strangers do not panic")
                    .entry(format!("{kind:?}"))
                    .or_default() += 1;
                // How it ends is the node's business.
                let _ = tokio::time::timeout(life, behave(kind, stream)).await;
            }
        })
    });
    for stranger in strangers.collect::<Vec<_>>() {
        stranger.await.expect("strangers do not panic");
    }
    let seen = seen.lock().expect("strangers do not panic");
    seen.clone()
}

async fn connect(node: SocketAddr, from: u8) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((IpAddr::V4(Ipv4Addr::new(127, 0, 1, from)), 0).into())?;
    socket.connect(node).await
}

/// What follows on a request's target.
const HOST: &str = "HTTP/1.1\r\nhost: node\r\n";

async fn behave(kind: Kind, mut stream: TcpStream) -> std::io::Result<()> {
    match kind {
        Kind::Silent => {}
        Kind::Pings | Kind::Untaken | Kind::Staying | Kind::HalfFrame => {
            return speak_http2(kind, stream).await;
        }
        Kind::HalfBehind => {
            let head = format!("GET /_health/live {HOST}x: {}", "y".repeat(48 << 10));
            stream.write_all(head.as_bytes()).await?;
            tokio::time::sleep(Duration::from_millis(5)).await;
            stream.write_all(format!("\r\n\r\n{head}").as_bytes()).await?;
        }
        Kind::NoBody | Kind::HalfForm | Kind::HalfKeys => {
            stream.write_all(half_request(kind).as_bytes()).await?;
        }
        Kind::HalfHeaders => {
            for byte in format!("GET / {HOST}{}", "x: y\r\n".repeat(1_000)).bytes() {
                stream.write_all(&[byte]).await?;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Kind::LongHeaders => {
            stream.write_all(format!("GET / {HOST}x: ").as_bytes()).await?;
            for _ in 0..64 {
                stream.write_all(&[b'y'; 8 << 10]).await?;
            }
        }
        Kind::FabricChunks => {
            let call = fabric("Startup/Propose", "00000000000000000000000000000005-1");
            stream.write_all(call.as_bytes()).await?;
            // The header of a message of 16 MiB, and some of it.
            stream.write_all(b"5\r\n\0\x01\0\0\0\r\n").await?;
            for _ in 0..2_000 {
                stream.write_all(&b"1\r\nx\r\n".repeat(500)).await?;
            }
        }
        Kind::Handshake => {
            let call = fabric("Control/Handshake", "00000000000000000000000000000000-0");
            stream.write_all(call.as_bytes()).await?;
            stream.write_all(b"5\r\n\0\0\0\x0f\0\r\n1\r\nx\r\n").await?;
        }
        Kind::Anonymous | Kind::Forged => {
            let head = format!("PUT /bucket/key {HOST}content-length: 67108864\r\n");
            let forged = "x-amz-date: 20260101T000000Z\r\nx-amz-content-sha256: UNSIGNED-PAYLOAD\r\n\
                authorization: AWS4-HMAC-SHA256 Credential=root/20260101/us-east-1/s3/aws4_request, \
                SignedHeaders=host;x-amz-content-sha256;x-amz-date, Signature=00\r\n";
            let signed = if kind == Kind::Forged { forged } else { "" };
            stream.write_all(format!("{head}{signed}\r\n").as_bytes()).await?;
            for _ in 0..64 {
                stream.write_all(&[0; 64 << 10]).await?;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        Kind::Health => loop {
            stream.write_all(format!("GET /_health/live {HOST}\r\n").as_bytes()).await?;
            if stream.read(&mut [0; 1024]).await? == 0 {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        },
    }
    // Held until the node ends it.
    while stream.read(&mut [0; 4096]).await? > 0 {}
    Ok(())
}

/// A request that announces more than it brings.
fn half_request(kind: Kind) -> String {
    let (target, rest) = match kind {
        Kind::HalfForm => {
            ("POST /bucket", "content-type: multipart/form-data; boundary=xx\r\n\r\n--xx\r\n")
        }
        Kind::HalfKeys => {
            ("POST /", "content-type: application/x-www-form-urlencoded\r\n\r\nAction=")
        }
        _ => ("PUT /bucket/key", "\r\n"),
    };
    format!("{target} {HOST}content-length: 1000\r\n{rest}")
}

async fn speak_http2(kind: Kind, stream: TcpStream) -> std::io::Result<()> {
    let window = if kind == Kind::Untaken { 0 } else { http2::WINDOW };
    let mut client = RawHttp2::open(stream, window).await?;
    match kind {
        Kind::Untaken => {
            for _ in 0..200 {
                client.ask("/", &[("authorization", &"&".repeat(15 << 10))]).await?;
            }
        }
        Kind::Staying => loop {
            client.ask("/_health/live", &[]).await?;
            let pause = Duration::from_millis(2_500);
            if let Ok(ended) = tokio::time::timeout(pause, client.answer_pings()).await {
                return ended;
            }
        },
        Kind::HalfFrame => {
            client.ask("/_health/live", &[]).await?;
            client.send_half_frame().await?;
        }
        _ => {}
    }
    client.answer_pings().await
}

/// The head of a call that is signed by a guess.
fn fabric(method: &str, session: &str) -> String {
    format!(
        "POST /holdfast.fabric.v1.{method} HTTP/1.1\r\nhost: node\r\ncontent-type: application/grpc\r\n\
         holdfast-time: 1\r\nholdfast-session: {session}\r\nholdfast-mac: {}\r\n\
         transfer-encoding: chunked\r\n\r\n",
        "0".repeat(64)
    )
}
