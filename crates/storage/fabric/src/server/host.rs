//! [`Host`]: the state that all connections of the fabric server share. It has the node's identity,
//! its drives once they are open, the sessions of its peers, and the limits on their requests.
//!
//! An *exchange* is a long-lived stream of *calls*, and a call is a batch of requests to drives. A
//! *read stream* is a long-lived stream that carries many shard reads.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_drive_api::{DriveError, node::Node};
use holdfast_macros::dyn_async;
use holdfast_proto::{PROTOCOL_MAX, PROTOCOL_MIN, protocol_of_level, v1, value};
use holdfast_types::{
    ClusterId, ClusterLevel, ErrorClass, SharedLevel,
    seam::{Clock, Random},
};
use http::HeaderMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tonic::Status;

use crate::{
    client::LocalNodeInfo,
    progress_witness::ProgressWitness,
    settings,
    wire::{
        auth::{self, CallKey, Stamp, check_clock},
        fault::{malformed, refusal, too_old},
    },
};

use super::{
    first_messages::FirstMessages,
    sessions::{SessionPeer, Sessions},
};

/// The log reports refused handshakes at most this often.
const REFUSAL_LOG_INTERVAL_MICROS: u64 = 5_000_000;

/// Handles those requests of peers that concern the whole node instead of a drive. Some arrive
/// before there is a layout.
#[dyn_async]
pub trait Startup: Send + Sync + 'static {
    /// Lists the state of this node's drives, after durably storing the incarnations of the
    /// caller's drives.
    async fn survey(
        &self,
        incarnations: Vec<v1::DriveIncarnation>,
    ) -> Result<v1::SurveyReply, DriveError>;

    /// Durably stores a proposed layout on every drive of this node.
    async fn propose(&self, document: Bytes) -> Result<(), DriveError>;

    /// Durably formats this node's drives with a layout that was proposed. It is safe to repeat.
    async fn commit(&self, document: Bytes) -> Result<(), DriveError>;

    /// Records an admin request that the peer is about to execute, so that a replay is noticed.
    /// Returns whether it was already recorded.
    fn witness(&self, order: &str) -> bool;

    /// Checks that this node belongs to the request's cluster, and durably stores the request's
    /// cluster level on its open drives.
    async fn mark_level(&self, request: &v1::LevelRequest) -> Result<(), DriveError>;

    /// The node's record of the progress of drives.
    fn progress(&self) -> &dyn ProgressWitness;

    /// Replies to a query about this node with JSON documents, which the peer passes on.
    ///
    /// # Errors
    /// When this release does not know the query, or the node is still starting.
    fn report(
        &self,
        question: &str,
    ) -> Result<BoxStream<'static, Result<Bytes, String>>, DriveError>;
}

/// The parts of a node that its fabric server needs.
pub struct HostConfig {
    /// The cluster secret's key.
    pub key: CallKey,
    /// The facts about this process, for handshakes.
    pub here: watch::Receiver<LocalNodeInfo>,
    /// Serves the `Startup` service.
    pub startup: Arc<dyn Startup>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub random: Arc<dyn Random>,
    /// The limits on the requests of peers.
    pub limits: PeerLimits,
}

/// The limits on the concurrent requests of all peers. More are refused as overloaded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerLimits {
    /// The most calls.
    pub calls: usize,
    /// The most bytes of calls in memory.
    pub call_bytes: usize,
    /// The most shard reads, and separately the most uploads.
    pub streams: usize,
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            calls: settings::CALLS_MAX,
            call_bytes: settings::CALL_BYTES_MAX,
            streams: settings::STREAMS_MAX,
        }
    }
}

/// The sender that a request's headers name. It is not trusted until the signature is verified.
pub(crate) struct ClaimedSender {
    key: CallKey,
    stamp: Stamp,
    peer: Arc<SessionPeer>,
}

/// An authenticated request.
pub(crate) struct Admitted {
    /// The session's key.
    pub key: CallKey,
    /// The call's number within the session.
    pub number: u64,
    /// The sender.
    pub peer: Arc<SessionPeer>,
}

/// The most nodes of other clusters whose names are kept.
const FOREIGN_CALLERS_MAX: usize = 64;

/// The server's state, shared by all its connections.
pub struct Host {
    config: HostConfig,
    level: SharedLevel,
    node: OnceLock<Arc<dyn Node>>,
    sessions: Mutex<Sessions>,
    foreign_callers: Mutex<BTreeSet<String>>,
    draining: watch::Sender<bool>,
    first_messages: FirstMessages,
    calls: Arc<Semaphore>,
    call_bytes: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
    exchanges: Arc<Semaphore>,
    /// When the log last reported a refused handshake.
    logged_micros: Mutex<Option<u64>>,
}

impl Host {
    /// A host whose drives are not open yet.
    #[must_use]
    pub fn new(config: HostConfig) -> Arc<Self> {
        let room = |places: usize| Arc::new(Semaphore::new(places.min(Semaphore::MAX_PERMITS)));
        let PeerLimits { calls, call_bytes, streams } = config.limits;
        let level = config.here.borrow().level.clone();
        Arc::new(Self {
            config,
            level,
            node: OnceLock::new(),
            sessions: Mutex::default(),
            foreign_callers: Mutex::default(),
            draining: watch::Sender::new(false),
            first_messages: FirstMessages::default(),
            calls: room(calls),
            call_bytes: room(call_bytes),
            reads: room(streams),
            uploads: room(streams),
            exchanges: room(settings::EXCHANGES_MAX),
            logged_micros: Mutex::default(),
        })
    }

    /// Gives peers access to the drives. It must be called only once.
    pub fn serve(&self, node: Arc<dyn Node>) {
        let first = self.node.set(node).is_ok();
        assert!(first, "a host's node is set only once");
    }

    /// The names of the processes that are connected to this one. A node's name is its URL.
    #[must_use]
    pub fn callers(&self) -> BTreeSet<String> {
        self.sessions.lock().connected()
    }

    /// A warning for each connected gateway whose shared settings differ from this node's.
    pub(crate) fn gateway_warnings(&self) -> BTreeSet<String> {
        self.sessions.lock().gateway_warnings()
    }

    /// The names of the processes of other clusters that were refused since the last call.
    #[must_use]
    pub fn take_foreign_callers(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.foreign_callers.lock())
    }

    /// Begins a shutdown: exchanges and read streams end once their requests in progress are
    /// complete, and uploads fail. This is needed because a connection closes only after its
    /// streams have ended.
    pub fn drain(&self) {
        self.draining.send_replace(true);
    }

    /// A receiver whose value becomes true when [`Self::drain`] is called.
    pub(crate) fn draining(&self) -> watch::Receiver<bool> {
        self.draining.subscribe()
    }

    /// Reports this node's cluster level, after storing the request's level on its drives.
    ///
    /// # Errors
    /// Those of [`Startup::mark_level`].
    pub async fn level(&self, request: v1::LevelRequest) -> Result<v1::LevelReply, DriveError> {
        self.config.startup.mark_level(&request).await?;
        let newest = protocol_of_level(ClusterLevel::NEWEST);
        Ok(v1::LevelReply {
            level: self.level.get().0.into(),
            newest: ClusterLevel::NEWEST.0.into(),
            older_peers: self.sessions.lock().connected_below(newest),
        })
    }

    /// Refuses a peer whose build is too old for the cluster level (INV-LEVEL-2).
    pub(crate) fn check_level(&self, peer: &SessionPeer) -> Result<(), Status> {
        let level = self.level.get();
        if peer.protocol >= protocol_of_level(level) {
            return Ok(());
        }
        let message = format!(
            "the cluster is at level {level}, which the release of {} does not support; upgrade it",
            peer.name
        );
        Err(refusal(ErrorClass::Unsupported, message))
    }

    /// The clock.
    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.config.clock
    }

    /// The drives.
    pub(crate) fn node(&self) -> Result<&Arc<dyn Node>, Status> {
        let starting = || refusal(ErrorClass::Unavailable, "the node is starting");
        self.node.get().ok_or_else(starting)
    }

    pub(crate) fn startup(&self) -> &Arc<dyn Startup> {
        &self.config.startup
    }

    /// Takes a permit for one call.
    pub(crate) fn admit_call(&self) -> Result<OwnedSemaphorePermit, Status> {
        let busy = |_| refusal(ErrorClass::Overloaded, "too many concurrent calls from peers");
        self.calls.clone().try_acquire_owned().map_err(busy)
    }

    /// Reserves memory for `bytes` of calls.
    pub(crate) fn admit_bytes(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Status> {
        let busy =
            |_| refusal(ErrorClass::Overloaded, "too much data in concurrent calls from peers");
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.call_bytes.clone().try_acquire_many_owned(bytes).map_err(busy)
    }

    /// Takes a permit for one upload. Uploads have their own limit, so that slow ones never cause a
    /// read to be refused.
    pub(crate) fn admit_upload(&self) -> Result<OwnedSemaphorePermit, Status> {
        let busy = |_| refusal(ErrorClass::Overloaded, "too many concurrent uploads from peers");
        self.uploads.clone().try_acquire_owned().map_err(busy)
    }

    /// Takes a permit for one shard read.
    pub(crate) fn admit_stream(&self) -> Result<OwnedSemaphorePermit, Status> {
        let busy = |_| refusal(ErrorClass::Overloaded, "too many concurrent streams from peers");
        self.reads.clone().try_acquire_owned().map_err(busy)
    }

    pub(crate) fn admit_exchange(&self) -> Result<OwnedSemaphorePermit, Status> {
        let busy = |_| refusal(ErrorClass::Overloaded, "too many connections from peers");
        self.exchanges.clone().try_acquire_owned().map_err(busy)
    }

    /// First messages of senders that are not authenticated.
    pub(crate) const fn first_messages(&self) -> &FirstMessages {
        &self.first_messages
    }

    /// Checks a request's headers before its body is read, so that no memory is spent on the body
    /// of a sender without a session.
    pub(crate) fn claim(&self, headers: &HeaderMap) -> Result<ClaimedSender, Status> {
        let stamp = auth::stamp_of(headers)?;
        let key = self.sessions.lock().key(stamp.session, stamp.number)?;
        let peer = self.sessions.lock().peer(stamp.session)?;
        check_clock(self.config.clock.wall_micros(), stamp.time_micros)?;
        Ok(ClaimedSender { key, stamp, peer })
    }

    /// Verifies the signature of a request within a session, and refuses a replay.
    pub(crate) fn authenticate(
        &self,
        path: &str,
        headers: &HeaderMap,
        first_message: &[u8],
        claim: ClaimedSender,
    ) -> Result<Admitted, Status> {
        let ClaimedSender { key, stamp, peer } = claim;
        auth::verify(&key, path, headers, first_message)?;
        self.sessions.lock().admit_call(stamp.session, stamp.number)?;
        self.check_level(&peer)?;
        Ok(Admitted { key, number: stamp.number, peer })
    }

    /// Verifies a handshake against the cluster secret. [`Self::shake_hands`] checks the
    /// handshake's time and nonce.
    pub(crate) fn authenticate_handshake(
        &self,
        path: &str,
        headers: &HeaderMap,
        message: &[u8],
    ) -> Result<(), Status> {
        Ok(auth::verify(&self.config.key, path, headers, message)?)
    }

    /// Whether to log a refused handshake. The log is rate-limited, because any client can replay a
    /// captured handshake without end.
    fn should_log_refusal(&self) -> bool {
        let now = self.config.clock.monotonic_micros();
        let mut logged = self.logged_micros.lock();
        let due = logged.is_none_or(|at| now.saturating_sub(at) >= REFUSAL_LOG_INTERVAL_MICROS);
        if due {
            *logged = Some(now);
        }
        due
    }

    /// Opens a session for a peer that knows the secret, if the clocks, versions and clusters
    /// agree.
    pub(crate) fn shake_hands(
        &self,
        asked: &v1::HandshakeRequest,
    ) -> Result<v1::HandshakeReply, Status> {
        let nonce = value::read_id(&asked.nonce, "nonce").map_err(|e| malformed(&e))?;
        let now = self.config.clock.wall_micros();
        let admitted = self.sessions.lock().admit_handshake(now, asked.wall_micros, nonce);
        let agreed = admitted.map_err(Status::from).and_then(|()| agree(asked));
        let protocol = agreed.inspect_err(|status| {
            if self.should_log_refusal() {
                tracing::warn!(peer = asked.name, "rejected a handshake: {}", status.message());
            }
        })?;
        let here = self.config.here.borrow().clone();
        check_cluster(here.cluster, asked).inspect_err(|_| {
            let mut callers = self.foreign_callers.lock();
            if callers.len() < FOREIGN_CALLERS_MAX {
                callers.insert(asked.name.clone());
            }
        })?;
        let differing_settings =
            here.settings.differing_settings(&self.config.key, &asked.settings);
        let peer = SessionPeer { name: asked.name.clone(), protocol, differing_settings };
        self.check_level(&peer)?;
        // Raise this node's level to the peer's, because the peer may send messages that need the
        // higher level. This node's level can be too low if all its drives were offline when the
        // level was raised, and the node has restarted since (INV-LEVEL-1).
        let is_member = here.cluster.is_some() && !asked.cluster.is_empty();
        if is_member {
            let levels = (0..=ClusterLevel::NEWEST.0).map(ClusterLevel);
            let reached = levels.filter(|level| protocol_of_level(*level) <= asked.protocol_min);
            self.level.raise(reached.max().unwrap_or_default());
        }
        let answer = self.config.random.next_u128().to_be_bytes();
        let session = self.config.random.next_u128();
        let key = self.config.key.of_session(&nonce, &answer);
        self.sessions.lock().open(session, key, peer);
        Ok(v1::HandshakeReply {
            protocol,
            cluster: here.cluster.map_or_else(Bytes::new, |id| value::id(id.to_bytes())),
            layout_generation: here.layout_generation,
            wall_micros: now,
            session: value::id(session.to_be_bytes()),
            nonce: value::id(answer),
            settings: here.compared().fingerprints(&self.config.key),
            name: here.name,
            serving: self.node.get().is_some(),
            proof: Bytes::copy_from_slice(&self.config.key.proof(&nonce, &answer)),
        })
    }
}

/// The newest version of the protocol that both nodes speak.
fn agree(asked: &v1::HandshakeRequest) -> Result<u32, Status> {
    if asked.protocol_max < PROTOCOL_MIN {
        return Err(too_old(&asked.name, asked.protocol_max));
    }
    let newest = asked.protocol_max.min(PROTOCOL_MAX);
    if newest >= asked.protocol_min {
        return Ok(newest);
    }
    let message = format!(
        "handshake with {} failed: it supports fabric protocol {} to {}, this node \
         {PROTOCOL_MIN} to {PROTOCOL_MAX}; run the same or consecutive releases on both",
        asked.name, asked.protocol_min, asked.protocol_max
    );
    Err(refusal(ErrorClass::Unsupported, message))
}

/// Refuses peers of another cluster. A peer that has no cluster yet is accepted.
fn check_cluster(ours: Option<ClusterId>, asked: &v1::HandshakeRequest) -> Result<(), Status> {
    let Some(ours) = ours.filter(|_| !asked.cluster.is_empty()) else { return Ok(()) };
    let theirs = value::read_id(&asked.cluster, "cluster").map_err(|e| malformed(&e))?;
    let theirs = ClusterId::from_bytes(theirs);
    if theirs == ours {
        return Ok(());
    }
    let message = format!(
        "handshake with {} failed: it belongs to cluster {theirs}, this node to {ours}; check \
         the volumes and addresses that both were started with",
        asked.name
    );
    Err(refusal(ErrorClass::Denied, message))
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc;
    use holdfast_types::seam::{ManualClock, SeededRandom};
    use http_body::Frame;
    use http_body_util::{BodyExt as _, StreamBody};
    use tower::ServiceExt as _;

    use super::*;
    use crate::{FabricService, client::exchange::EXCHANGE_PATH};

    struct NoDrives;

    #[dyn_async]
    impl Startup for NoDrives {
        async fn survey(
            &self,
            _: Vec<v1::DriveIncarnation>,
        ) -> Result<v1::SurveyReply, DriveError> {
            unreachable!()
        }

        async fn propose(&self, _: Bytes) -> Result<(), DriveError> {
            unreachable!()
        }

        async fn commit(&self, _: Bytes) -> Result<(), DriveError> {
            unreachable!()
        }

        fn witness(&self, _: &str) -> bool {
            unreachable!()
        }

        async fn mark_level(&self, _: &v1::LevelRequest) -> Result<(), DriveError> {
            Ok(())
        }

        fn progress(&self) -> &dyn ProgressWitness {
            unreachable!()
        }

        fn report(&self, _: &str) -> Result<BoxStream<'static, Result<Bytes, String>>, DriveError> {
            unreachable!()
        }
    }

    /// INV-LEVEL-2: a peer with the previous level's protocol is listed in `older_peers` while it
    /// is connected. Once the level is raised, the peer's next frame ends its exchange, and it
    /// cannot open another one. The test opens the session directly, because a handshake would
    /// refuse that protocol if it is below `PROTOCOL_MIN`.
    #[tokio::test]
    async fn older_peers_are_reported_and_then_refused() {
        let key = CallKey::of_secret(b"the secret of this cluster");
        let host = Host::new(HostConfig {
            key: key.clone(),
            here: watch::Sender::new(LocalNodeInfo::default()).subscribe(),
            startup: Arc::new(NoDrives),
            clock: Arc::new(ManualClock::at(0)),
            random: Arc::new(SeededRandom::new(1)),
            limits: PeerLimits::default(),
        });
        let empty = || Ok::<_, Status>(Frame::data(Bytes::from_static(&[0; 5])));
        let open_exchange = async |number| {
            let (more, frames) = mpsc::unbounded();
            more.unbounded_send(empty()).unwrap();
            let body = StreamBody::new(frames);
            let mut request = http::Request::post(EXCHANGE_PATH).body(body).unwrap();
            let stamp = Stamp { time_micros: 0, session: 7, number };
            auth::sign(&key, EXCHANGE_PATH, stamp, &[], request.headers_mut());
            (FabricService::new(host.clone()).oneshot(request).await.unwrap(), more)
        };
        let older = async || host.level(v1::LevelRequest::default()).await.unwrap().older_peers;
        let level = ClusterLevel::NEWEST;
        let protocol = protocol_of_level(level) - 1;
        let peer = SessionPeer { name: "old node".to_owned(), protocol, ..Default::default() };
        host.sessions.lock().open(7, key.clone(), peer);
        assert!(older().await.is_empty(), "a session without an exchange is not connected");
        let (exchange, more) = open_exchange(1).await;
        assert_eq!(older().await, ["old node"]);

        host.level.raise(level);
        let why = format!("at level {level}, which the release of old node does not support");
        more.unbounded_send(empty()).unwrap();
        let ended = exchange.into_body().collect().await.unwrap();
        let status = ended.trailers().and_then(Status::from_header_map).unwrap();
        assert!(status.message().contains(&why), "{status}");
        let (again, _) = open_exchange(2).await;
        let status = Status::from_header_map(again.headers()).unwrap();
        assert!(status.message().contains(&why), "{status}");
    }
}
