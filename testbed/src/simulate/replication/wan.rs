//! The network between the clusters: a proxy in front of each node, on the clients' host.
//!
//! A held link cannot make a request late, because the receiver drops it when it sees that the
//! sender has closed the connection. A proxy that buffers requests can, as real ones do.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use bytes::Bytes;
use futures::StreamExt as _;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client, server, service::service_fn};
use hyper_util::rt::TokioIo;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::time::{sleep, timeout};

use super::plan::{IsolatedNode, WanFault};
use crate::{
    bench::client::Target,
    simulate::{CLIENT_HOST, cluster::SimulatedCluster, selection::WanFaultKind},
};

/// The port of the first side's first proxy.
const FIRST_PORT: usize = 8100;

/// A late request is younger than the 60 s after which its age alone gets it refused.
const LATE_MAX: Duration = Duration::from_secs(40);

/// The sender of a late request waits this long, so that later changes also overtake its retry.
const LATE_FAILS_AFTER: Duration = Duration::from_secs(2);

/// How long the proxy waits for a node.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);

type Buffered = Request<Full<Bytes>>;

/// What happens to one request.
#[derive(Clone, Copy, Debug)]
enum Fate {
    /// It is forwarded after this time, unless its sender has given up.
    Forwarded(Duration),
    Lost,
    ResponseLost,
    /// Its connection breaks, and it arrives after this time.
    Late(Duration),
    /// Its connection breaks, and it arrives with [`Wan::deliver_kept`].
    Kept,
}

/// All proxies.
pub(super) struct Wan(Mutex<WanState>);

struct WanState {
    random: ChaCha8Rng,
    /// The current fault, and its end.
    fault: Option<(WanFault, Instant)>,
    isolated: Option<IsolatedNode>,
    kept: Vec<(Target, Buffered)>,
    /// When the last request for a bucket arrived or will arrive, and its request line.
    last_request: (Instant, String),
    /// The paths for which a sender has received a successful reply to a PUT or a HEAD.
    confirmed: BTreeSet<String>,
}

impl Wan {
    pub(super) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self(Mutex::new(WanState {
            random: ChaCha8Rng::seed_from_u64(seed),
            fault: None,
            isolated: None,
            kept: Vec::new(),
            last_request: (Instant::now(), String::new()),
            confirmed: BTreeSet::new(),
        })))
    }

    /// Starts the proxies of a cluster, and returns their URLs.
    pub(super) async fn serve(
        self: &Arc<Self>,
        side: usize,
        cluster: &SimulatedCluster,
    ) -> Result<Vec<String>> {
        let mut urls = Vec::new();
        for (port, node) in (FIRST_PORT + 100 * side..).zip(cluster.shared.targets.clone()) {
            let mut listener = cluster.simulator.listen_to_nodes(port as u16).await?;
            let wan = self.clone();
            tokio::spawn(async move {
                while let Some(accepted) = listener.next().await {
                    let Ok((stream, sender)) = accepted else { continue };
                    let wan = wan.clone();
                    let node = node.clone();
                    let relay =
                        move |request| wan.clone().relay(sender, side, node.clone(), request);
                    let builder = server::conn::http1::Builder::new();
                    tokio::spawn(builder.serve_connection(TokioIo::new(stream), service_fn(relay)));
                }
            });
            urls.push(format!("http://{CLIENT_HOST}:{port}"));
        }
        Ok(urls)
    }

    /// Begins or ends a fault.
    pub(super) fn set_fault(&self, fault: Option<WanFault>) {
        self.state().fault = fault.map(|fault| (fault, Instant::now() + fault.length));
    }

    /// Begins or ends the lasting fault.
    pub(super) fn isolate(&self, fault: Option<IsolatedNode>) {
        self.state().isolated = fault;
    }

    fn isolation_of(&self, node: usize) -> Option<WanFaultKind> {
        self.state().isolated.filter(|fault| fault.node == node).map(|fault| fault.kind)
    }

    /// The last request for a bucket, unless it arrived more than `time` ago.
    pub(super) fn request_within(&self, time: Duration) -> Option<String> {
        let (arrival, line) = self.state().last_request.clone();
        (arrival + time > Instant::now()).then_some(line)
    }

    /// Whether one side has told the other that it has an object under this key.
    pub(super) fn has_confirmed(&self, bucket: &str, key: &str) -> bool {
        self.state().confirmed.contains(&format!("/{bucket}/{key}"))
    }

    pub(super) fn has_kept(&self) -> bool {
        !self.state().kept.is_empty()
    }

    /// Delivers the very late requests, newest first, so that writes follow their deletes.
    pub(super) async fn deliver_kept(&self) -> Result<()> {
        let kept = std::mem::take(&mut self.state().kept);
        for (node, request) in kept.into_iter().rev() {
            forward(&node, request).await?;
        }
        Ok(())
    }

    /// An error breaks the sender's connection.
    async fn relay(
        self: Arc<Self>,
        sender: usize,
        side: usize,
        node: Target,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, Full::new(body.collect().await?.to_bytes()));
        if self.isolation_of(sender).is_some() {
            while self.isolation_of(sender) == Some(WanFaultKind::NodeStall) {
                sleep(Duration::from_secs(1)).await;
            }
            bail!("the sender is cut off");
        }
        let fate = self.state().admit(side, &request);
        match fate {
            Fate::Forwarded(delay) => {
                sleep(delay).await;
                let confirms = [Method::PUT, Method::HEAD].contains(request.method());
                let path = request.uri().path().to_owned();
                let response = forward(&node, request).await?;
                if confirms && response.status().is_success() {
                    self.state().confirmed.insert(path);
                }
                return Ok(response);
            }
            Fate::Lost => {}
            Fate::ResponseLost => drop(forward(&node, request).await),
            Fate::Late(delay) => {
                tokio::spawn(async move {
                    sleep(delay).await;
                    forward(&node, request).await
                });
            }
            Fate::Kept => self.state().kept.push((node, request)),
        }
        if matches!(fate, Fate::Late(_) | Fate::Kept) {
            sleep(LATE_FAILS_AFTER).await;
        }
        bail!("the fault breaks this connection")
    }

    fn state(&self) -> MutexGuard<'_, WanState> {
        self.0.lock().expect("proxies do not panic")
    }
}

impl WanState {
    fn admit(&mut self, side: usize, request: &Buffered) -> Fate {
        let fate = self.draw_fate(side, request.method());
        let line = format!("{} {}", request.method(), request.uri());
        tracing::trace!("to side {side}: {line}: {fate:?}");
        let arrival = match fate {
            Fate::Forwarded(delay) | Fate::Late(delay) => Instant::now() + delay,
            _ => Instant::now(),
        };
        // Sites exchange their state for ever.
        let is_admin = ["/_", "/minio/"].iter().any(|it| request.uri().path().starts_with(it));
        // Each status request checks that the destination's bucket is still the same.
        let is_probe = request.uri().path() == "/" || line.contains("/holdfast-probe?");
        if !is_admin && !is_probe && arrival >= self.last_request.0 {
            self.last_request = (arrival, line);
        }
        fate
    }

    fn draw_fate(&mut self, side: usize, method: &Method) -> Fate {
        let is_write = !method.is_safe();
        let usual = Fate::Forwarded(Duration::from_millis(self.random.random_range(0..30)));
        let Some((fault, end)) = self.fault else { return usual };
        let is_hit = self.random.random();
        match fault.kind {
            WanFaultKind::Cut => Fate::Lost,
            WanFaultKind::OneWayCut if side == fault.side => Fate::Lost,
            WanFaultKind::Stall => Fate::Forwarded(end.saturating_duration_since(Instant::now())),
            WanFaultKind::Lossy if is_hit && self.random.random() => Fate::Lost,
            WanFaultKind::Lossy if is_hit => Fate::ResponseLost,
            WanFaultKind::Late if is_hit && is_write => {
                Fate::Late(self.random.random_range(Duration::ZERO..LATE_MAX))
            }
            WanFaultKind::LateDeletes if method == Method::DELETE => {
                Fate::Late(self.random.random_range(Duration::ZERO..LATE_MAX))
            }
            WanFaultKind::VeryLate if is_hit && is_write => Fate::Kept,
            _ => usual,
        }
    }
}

async fn forward(node: &Target, request: Buffered) -> Result<Response<Full<Bytes>>> {
    let line = format!("{} {}{}", request.method(), node.authority, request.uri());
    let exchange = async {
        let stream =
            node.host.dialer.connect(format!("http://{}", node.authority).parse()?).await?;
        let (mut sender, connection) = client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        let error = if head.status.is_success() { &[][..] } else { &body[..] };
        tracing::debug!("{line}: {} {}", head.status, error.escape_ascii());
        anyhow::Ok(Response::from_parts(head, Full::new(body)))
    };
    timeout(FORWARD_TIMEOUT, exchange).await?
}
