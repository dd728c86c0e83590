//! The tier's server on the clients' host. It passes requests to the bucket, and adds the faults.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use bytes::Bytes;
use futures::StreamExt as _;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use rand::{Rng as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;
use time::format_description::well_known::Rfc3339;
use tokio::time::{sleep, sleep_until};

use super::{
    bucket::{RemoteBucket, error, is_data, stored},
    plan::{DAY, TierFault},
};
use crate::{
    simulate::{CLIENT_HOST, cluster::SimulatedCluster, selection::TierFaultKind},
    torture::Shared,
};

const PORT: u16 = 8200;

/// The errors of a server that is busy, broken or full, or whose credentials were changed.
const ERRORS: [(u16, &str); 4] =
    [(503, "SlowDown"), (500, "InternalError"), (507, "StorageFull"), (403, "InvalidAccessKeyId")];

/// A late write arrives within this time, by which its object may have been found to be unused.
const LATE_MAX: Duration = DAY.saturating_mul(4);

/// What happens to one request.
#[derive(Clone, Copy, Debug)]
enum TierFate {
    /// It is served after this time, unless its sender has given up.
    Served(Duration),
    Lost,
    ResponseLost,
    /// Its connection breaks, and it arrives after this time.
    Late(Duration),
    Refused(u16, &'static str),
    /// A write succeeds without any effect, and a read finds an empty bucket.
    Ignored,
    /// One bit of the bytes that are stored or returned is wrong.
    Garbled,
}

/// The server.
pub(super) struct TierServer {
    shared: Arc<Shared>,
    state: Mutex<TierServerState>,
}

pub(super) struct TierServerState {
    pub bucket: RemoteBucket,
    /// The remote objects with a version's bytes that the cluster has deleted.
    pub deletions: u64,
    random: ChaCha8Rng,
    /// The current fault, and its end.
    fault: Option<(TierFaultKind, Instant)>,
    /// When the last late write arrives.
    last_arrival: Instant,
}

impl TierServer {
    pub(super) fn new(cluster: &SimulatedCluster) -> Arc<Self> {
        let state = TierServerState {
            bucket: RemoteBucket::default(),
            deletions: 0,
            random: ChaCha8Rng::seed_from_u64(cluster.plan.seed),
            fault: None,
            last_arrival: Instant::now(),
        };
        Arc::new(Self { shared: cluster.shared.clone(), state: Mutex::new(state) })
    }

    /// Starts the server, and returns its URL.
    pub(super) async fn start(self: &Arc<Self>, cluster: &SimulatedCluster) -> Result<String> {
        let mut listener = cluster.simulator.listen(PORT).await?;
        let server = self.clone();
        tokio::spawn(async move {
            while let Some(accepted) = listener.next().await {
                let Ok(stream) = accepted else { continue };
                let server = server.clone();
                let service = service_fn(move |request| server.clone().receive(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(format!("http://{CLIENT_HOST}:{PORT}"))
    }

    /// Begins or ends a fault.
    pub(super) fn set_fault(&self, fault: Option<TierFault>) {
        self.state().fault = fault.map(|fault| (fault.kind, Instant::now() + fault.length));
    }

    pub(super) async fn wait_for_late_writes(&self) {
        let last_arrival = self.state().last_arrival;
        sleep_until(last_arrival.into()).await;
    }

    pub(super) fn state(&self) -> MutexGuard<'_, TierServerState> {
        self.state.lock().expect("the server does not panic")
    }

    /// An error breaks the sender's connection.
    async fn receive(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let fate = self.state().draw_fate(&request);
        tracing::debug!("{} {}: {fate:?}", request.method(), request.uri());
        let is_write = !request.method().is_safe();
        // Clients then change versions between their upload and the swap of their bodies.
        if is_write && !request.body().is_empty() && self.state().random.random() {
            self.shared.pace.release(1);
        }
        let response = match fate {
            TierFate::Served(delay) => {
                sleep(delay).await;
                self.serve(&request)
            }
            TierFate::Lost => bail!("the request is lost"),
            TierFate::ResponseLost => {
                self.serve(&request);
                bail!("the response is lost")
            }
            TierFate::Late(delay) => {
                tokio::spawn(async move {
                    sleep(delay).await;
                    self.serve(&request);
                });
                bail!("the request is late")
            }
            TierFate::Refused(status, code) => error(status, code),
            TierFate::Ignored if is_write => stored(request.body()),
            TierFate::Ignored => RemoteBucket::default().serve(&request, String::new()),
            TierFate::Garbled if is_write => self.serve(&request.map(|body| self.garble(&body))),
            TierFate::Garbled => self.serve(&request).map(|body| self.garble(&body)),
        };
        Ok(response.map(Full::new))
    }

    fn serve(&self, request: &Request<Bytes>) -> Response<Bytes> {
        let now = self.shared.targets[0].host.now().format(&Rfc3339);
        let mut state = self.state();
        let before = state.bucket.objects.len();
        let response = state.bucket.serve(request, now.expect("the year has 4 digits"));
        let has_deleted = state.bucket.objects.len() < before && is_data(request.uri().path());
        state.deletions += u64::from(has_deleted);
        response
    }

    /// Half of the wrong bits are near the end, where a remote object names its version.
    fn garble(&self, bytes: &[u8]) -> Bytes {
        let mut state = self.state();
        let mut bytes = bytes.to_vec();
        let first = if state.random.random() { 0 } else { bytes.len().saturating_sub(200) };
        if !bytes.is_empty() {
            let index = state.random.random_range(first..bytes.len());
            bytes[index] ^= 1 << state.random.random_range(0..8);
        }
        bytes.into()
    }
}

impl TierServerState {
    fn draw_fate(&mut self, request: &Request<Bytes>) -> TierFate {
        use TierFaultKind::{Down, Errors, Late, Lossy, Slow, Stall, WrongReads, WrongWrites};
        let random = &mut self.random;
        let usual = TierFate::Served(Duration::from_millis(random.random_range(0..20)));
        let Some((kind, end)) = self.fault else { return usual };
        let is_read = request.method().is_safe();
        let has_data = is_data(request.uri().path());
        let is_upload = has_data && request.method() == Method::PUT;
        let is_hit: bool = random.random();
        match kind {
            Down => TierFate::Lost,
            Stall => TierFate::Served(end.saturating_duration_since(Instant::now())),
            Slow => TierFate::Served(random.random_range(Duration::ZERO..DAY / 3)),
            _ if !is_hit => usual,
            Lossy if random.random() => TierFate::Lost,
            Lossy => TierFate::ResponseLost,
            Errors => {
                let (status, code) = *ERRORS.choose(random).expect("there are errors");
                TierFate::Refused(status, code)
            }
            Late if !is_read => {
                let delay = random.random_range(Duration::ZERO..LATE_MAX);
                self.last_arrival = self.last_arrival.max(Instant::now() + delay);
                TierFate::Late(delay)
            }
            WrongReads if is_read && has_data && random.random() => TierFate::Garbled,
            WrongReads if is_read => TierFate::Ignored,
            WrongWrites if is_upload && random.random() => TierFate::Garbled,
            WrongWrites if is_upload => TierFate::Ignored,
            _ => usual,
        }
    }
}
