//! One session with one peer: its connections and its key.
//!
//! An *exchange* is a long-lived stream of *calls*, and a call is a batch of requests to drives. A
//! *read stream* is a long-lived stream that carries many shard reads. A *bulk connection* carries
//! uploads and large reports.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use holdfast_drive_api::{ShardRead, node::BlockStream};
use holdfast_proto::{
    PROTOCOL_MAX, PROTOCOL_MIN, protocol_of_level,
    v1::{self, control_client::ControlClient, startup_client::StartupClient},
};
use holdfast_types::{ClusterId, ErrorClass, node_url::UNKNOWN_HOST_SUFFIX};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use crate::{
    RemoteConfig, settings,
    shared_settings::{SEPARATIONS, describe_difference},
    wire::{
        auth::check_clock,
        fault::{CallFault, refusal, too_old},
    },
};

use super::{
    dial::{PeerActivity, channel},
    exchange::Exchange,
    probe_times::ProbeTimes,
    reads::ReadStreams,
    signer::{CallSigner, SignedChannel},
};

/// A bulk connection and the number of its streams.
struct BulkConnection {
    channel: Channel,
    streams: Arc<AtomicUsize>,
}

/// Counts one stream on a bulk connection until this permit is dropped.
#[derive(Default)]
pub struct StreamPermit(Arc<AtomicUsize>);

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The facts that the peer sent in the handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    /// The name that it reports.
    pub name: String,
    /// The protocol version of this session.
    pub protocol: u32,
    /// Its cluster; nil while it knows none.
    pub cluster: ClusterId,
    /// The generation of its layout.
    pub layout_generation: u32,
    /// Whether its drives can be called.
    pub serving: bool,
    /// The shared settings whose values differ between the two nodes.
    pub differing_settings: Vec<&'static str>,
}

impl PeerInfo {
    /// A sentence about the settings that differ, for an operator.
    #[must_use]
    pub(crate) fn settings_warning(&self, url: &str) -> Option<String> {
        describe_difference(url, &self.differing_settings)
    }
}

/// An open session.
pub struct ClientSession {
    control: SignedChannel,
    exchanges: Vec<Exchange>,
    bulk: Vec<BulkConnection>,
    reads: ReadStreams,
    broken: watch::Sender<bool>,
    pub(super) probe_times: Mutex<ProbeTimes>,
    /// Signs the session's requests.
    pub signer: CallSigner,
    /// The peer.
    pub peer: PeerInfo,
}

impl ClientSession {
    /// Connects and shakes hands. The session must not be used before [`Self::compare_progress`].
    ///
    /// # Errors
    /// When the peer is unreachable or refuses, or its reply fails a check, such as that of its
    /// secret, release or clock.
    pub(super) async fn open(
        config: Arc<RemoteConfig>,
        heard: &PeerActivity,
    ) -> Result<Self, Status> {
        let endpoint = endpoint(&config.url, config.read_chunk_bytes as u32)?;
        let dial = || channel(&endpoint, &config.dialer, heard);
        let control = dial();
        let (peer, signer) = shake_hands(control.clone(), &config).await?;
        let broken = watch::Sender::new(false);
        let more = (1..settings::CONTROL_CONNECTIONS).map(|_| dial());
        let channels = std::iter::once(control.clone()).chain(more);
        let open = |channel| Exchange::open(channel, &signer, broken.clone());
        let exchanges = futures::future::try_join_all(channels.map(open)).await?;
        let control = SignedChannel::new(control, signer.clone());
        let bulk = (0..settings::BULK_CONNECTIONS)
            .map(|_| BulkConnection { channel: dial(), streams: Arc::default() });
        // HTTP/2 frames may be as large as a message, because a message that arrives in two frames
        // has to be copied.
        let for_reads = endpoint
            .clone()
            .initial_stream_window_size(settings::READ_STREAM_WINDOW_BYTES)
            .max_frame_size(settings::MESSAGE_BYTES_MAX as u32);
        let channels =
            (0..settings::READ_CONNECTIONS).map(|_| channel(&for_reads, &config.dialer, heard));
        let window_bytes = 2 * config.read_chunk_bytes as u64;
        Ok(Self {
            reads: ReadStreams::new(&config.url, channels, window_bytes),
            control,
            exchanges,
            bulk: bulk.collect(),
            broken,
            probe_times: Mutex::default(),
            signer,
            peer,
        })
    }

    /// INV-MEMBER-3: swaps progress marks with the peer, if this process has drives. On success,
    /// each node has closed those of its drives that the other node's marks show to be stale.
    pub(super) async fn compare_progress(&self, config: &RemoteConfig) -> Result<(), Status> {
        if let Some(witness) = &config.progress {
            let report = v1::ProgressReport { own: Vec::new(), stored: witness.stored() };
            let reply = StartupClient::new(self.control()).progress(report).await?;
            witness.receive(reply.get_ref());
        }
        Ok(())
    }

    /// The channel for the `Startup` service.
    pub fn control(&self) -> SignedChannel {
        self.control.clone()
    }

    /// The exchange for a call. Large calls, and calls with large replies, use the last exchange,
    /// so that they delay no small ones. Small calls share the first exchange until its queue is
    /// long, and then spill over to the next one.
    pub fn exchange(&self, is_large: bool) -> &Exchange {
        let (last, small) = self.exchanges.split_last().expect("a session has exchanges");
        if is_large {
            return last;
        }
        let free = small.iter().find(|exchange| exchange.waiting() < settings::CALLS_SHARING);
        free.or_else(|| small.iter().min_by_key(|exchange| exchange.waiting())).unwrap_or(last)
    }

    /// The bulk connection with the fewest streams.
    pub fn bulk(&self) -> (Channel, StreamPermit) {
        let least = self.bulk.iter().min_by_key(|c| c.streams.load(Ordering::Relaxed));
        let least = least.expect("a session has bulk connections");
        least.streams.fetch_add(1, Ordering::Relaxed);
        (least.channel.clone(), StreamPermit(least.streams.clone()))
    }

    /// Opens a read on one of the read streams.
    pub(super) async fn read_shard(&self, read: &ShardRead) -> Result<BlockStream, CallFault> {
        let opening = async {
            let sent = self.reads.send(&self.signer, read).await.map_err(|e| CallFault::of(&e));
            if matches!(sent, Err(CallFault::NotSent(_) | CallFault::Lost(_))) {
                self.give_up();
            }
            sent?.blocks(read).await
        };
        let idle = settings::STREAM_IDLE;
        let late = |_| Err(CallFault::Lost(format!("no response within {idle:?}")));
        tokio::select! {
            biased;
            opened = tokio::time::timeout(idle, opening) => opened.unwrap_or_else(late),
            () = self.over() => Err(CallFault::Lost("the connection was lost".to_owned())),
        }
    }

    /// Ends the session, because its peer is unreachable or does not know the session.
    pub fn give_up(&self) {
        self.broken.send_replace(true);
    }

    /// Returns when the session is over.
    pub async fn over(&self) {
        let mut broken = self.broken.subscribe();
        // `self` keeps the sender alive, so only a change of the value ends the wait.
        let _ = broken.wait_for(|broken| *broken).await;
    }
}

fn endpoint(url: &str, chunk_bytes: u32) -> Result<Endpoint, Status> {
    let endpoint = Endpoint::from_shared(url.to_owned()).map_err(|error| {
        refusal(ErrorClass::Invalid, format!("invalid node URL {url}: {error}"))
    })?;
    Ok(endpoint
        .connect_timeout(settings::CONNECT_TIMEOUT)
        .initial_stream_window_size(settings::response_window_bytes(chunk_bytes))
        .initial_connection_window_size(settings::CONNECTION_WINDOW_BYTES)
        .max_frame_size(chunk_bytes)
        .http2_adaptive_window(false)
        .http2_keep_alive_interval(settings::KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(settings::KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .tcp_nodelay(true))
}

async fn shake_hands(
    channel: Channel,
    config: &Arc<RemoteConfig>,
) -> Result<(PeerInfo, CallSigner), Status> {
    if config.url.ends_with(UNKNOWN_HOST_SUFFIX) {
        let why = "it has not started at its new address yet";
        return Err(refusal(ErrorClass::Unavailable, why));
    }
    let nonce = config.random.next_u128().to_be_bytes();
    let here = config.here.borrow().clone();
    let cluster =
        here.cluster.map_or_else(Bytes::new, |id| holdfast_proto::value::id(id.to_bytes()));
    let asked = v1::HandshakeRequest {
        protocol_min: protocol_of_level(here.level.get()),
        protocol_max: PROTOCOL_MAX,
        cluster,
        layout_generation: here.layout_generation,
        wall_micros: config.clock.wall_micros(),
        nonce: Bytes::copy_from_slice(&nonce),
        name: here.name.clone(),
        settings: here.settings.fingerprints(&config.key),
    };
    let opener = CallSigner::new(config.key.clone(), 0, 0, config.clone());
    let channel = SignedChannel::new(channel, opener);
    let reply = ControlClient::new(channel).handshake(asked).await?.into_inner();
    if !config.key.proves(&nonce, &reply.nonce, &reply.proof) {
        let why = "the response does not prove knowledge of the cluster secret; something else is \
             listening at this address";
        return Err(refusal(ErrorClass::Denied, why));
    }
    if reply.protocol < PROTOCOL_MIN {
        return Err(too_old(&config.url, reply.protocol));
    }
    check_clock(config.clock.wall_micros(), reply.wall_micros)?;
    let differing_settings = here.compared().differing_settings(&config.key, &reply.settings);
    if differing_settings.contains(&SEPARATIONS) {
        let why = "one of the two nodes belongs to a restored or moved copy of the cluster, and \
             the other to the original; correct the volumes, or give the node that is to change \
             sides empty disks";
        return Err(refusal(ErrorClass::Denied, why));
    }
    let known = |bytes: &[u8], field| {
        holdfast_proto::value::read_id(bytes, field)
            .map_err(|error| crate::wire::fault::malformed(&error))
    };
    let cluster = match reply.cluster.len() {
        0 => ClusterId::NIL,
        _ => ClusterId::from_bytes(known(&reply.cluster, "cluster")?),
    };
    let key = config.key.of_session(&nonce, &reply.nonce);
    let session = u128::from_be_bytes(known(&reply.session, "session")?);
    let signer = CallSigner::new(key, session, 1, config.clone());
    let peer = PeerInfo {
        name: reply.name,
        protocol: reply.protocol,
        cluster,
        layout_generation: reply.layout_generation,
        serving: reply.serving,
        differing_settings,
    };
    Ok((peer, signer))
}
