//! [`PeerMachine`]: what the fills and the peer port of one cache share.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use holdfast_macros::dyn_async;
use holdfast_types::seam::Clock;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::{
    limits::{
        HELD_CONTENTS_MAX, LISTED_PER_SECOND, RELIST_SECONDS, TICKET_SECONDS, TRACKER_TIMEOUT,
    },
    messages::{ChainJoin, HeldContent, PeerAnnouncement, PeerBytes, SharedContent, TrackerReply},
    progress::{FillProgress, ProgressSender},
    remote::RemotePeer,
    seams::PeerHost,
    wire::random_bytes,
};

/// The settings of a peer port.
#[derive(Clone, Copy, Debug)]
pub struct PeerSettings {
    /// The address to which other machines connect.
    pub address: SocketAddr,
    /// The limit for all uploads together. It is not zero.
    pub upload_bytes_per_second: u64,
}

/// What a machine has exchanged since it started, and what is wrong.
#[derive(Clone, Debug)]
pub struct PeerStats {
    /// Its peer port.
    pub address: SocketAddr,
    /// Verified bytes from peers.
    pub received_bytes: u64,
    /// Bytes to peers.
    pub sent_bytes: u64,
    /// The peers that it passes over, each with the rest of a sentence such as "is slow".
    pub passed_over: Vec<(SocketAddr, &'static str)>,
    /// Why the last announcement has failed, or that none has ended.
    pub problem: Option<String>,
}

/// A cache that shares with others.
pub struct PeerMachine {
    pub(crate) settings: PeerSettings,
    pub(crate) host: Arc<dyn PeerHost>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) secret: PeerBytes,
    instance: String,
    tracker: Mutex<TrackerContact>,
    fills: Mutex<Vec<(SharedContent, Weak<ProgressSender>)>>,
    peers: Mutex<HashMap<SocketAddr, Arc<RemotePeer>>>,
    pub(crate) received_bytes: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
}

#[derive(Default)]
struct TrackerContact {
    /// The tracker's time in its last reply, and the time since this machine's boot, in seconds.
    replied: Option<(u64, u64)>,
    /// The list that the tracker has, and the time since this machine's boot at which it was sent.
    held: Option<(Vec<HeldContent>, u64)>,
    /// Whether the last call has timed out. Fills then leave it to announcements to try again.
    is_silent: bool,
    problem: Option<String>,
}

#[dyn_async]
impl PeerMachine {
    /// A machine that shares nothing until [`Self::announce`] has succeeded.
    #[must_use]
    pub fn new(
        settings: PeerSettings,
        host: Arc<dyn PeerHost>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings,
            host,
            clock,
            secret: PeerBytes(random_bytes()),
            instance: hex::encode(&random_bytes()[..8]),
            tracker: Mutex::default(),
            fills: Mutex::default(),
            peers: Mutex::default(),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
        })
    }

    /// Tells the tracker what this machine has. Call it every
    /// [`ANNOUNCE_INTERVAL`](crate::ANNOUNCE_INTERVAL).
    pub async fn announce(&self) {
        self.peers.lock().retain(|_, peer| peer.tidy_up() || Arc::strong_count(peer) > 1);
        let held = self.held();
        let now = self.boot_seconds();
        let mut is_sent = self.tracker.lock().held.as_ref().is_none_or(|(known, at)| {
            let changed_seconds = (held.len() / LISTED_PER_SECOND) as u64;
            now >= at + if *known == held { RELIST_SECONDS } else { changed_seconds }
        });
        let mut outcome = self.call(is_sent.then(|| held.clone()), None).await;
        if !is_sent && outcome.as_ref().is_ok_and(|reply| reply.needs_held) {
            is_sent = true;
            outcome = self.call(Some(held.clone()), None).await;
        }
        let mut tracker = self.tracker.lock();
        if is_sent {
            tracker.held = outcome.is_ok().then_some((held, now));
        }
        let problem = outcome.err();
        match (&tracker.problem, &problem) {
            (None, Some(why)) => tracing::warn!("this cache cannot find peers: {why}"),
            (Some(_), None) => tracing::info!("this cache can find peers again"),
            _ => {}
        }
        tracker.problem = problem;
    }

    /// The current figures.
    #[must_use]
    pub fn stats(&self) -> PeerStats {
        let faulty = |peer: &Arc<RemotePeer>| Some((peer.address, peer.fault()?.text()));
        let mut passed_over = Vec::from_iter(self.peers.lock().values().filter_map(faulty));
        passed_over.sort();
        let tracker = self.tracker.lock();
        let waiting = || tracker.replied.is_none().then(|| "the store has not replied yet".into());
        PeerStats {
            address: self.settings.address,
            received_bytes: self.received_bytes.load(Relaxed),
            sent_bytes: self.sent_bytes.load(Relaxed),
            passed_over,
            problem: tracker.problem.clone().or_else(waiting),
        }
    }

    /// Whether the store has had a tracker lately, which MinIO never has.
    #[must_use]
    pub fn has_tracker(&self) -> bool {
        let replied = self.tracker.lock().replied;
        replied.is_some_and(|(_, at)| self.boot_seconds() < at + TICKET_SECONDS)
    }
}

impl PeerMachine {
    pub(crate) async fn call(
        &self,
        held: Option<Vec<HeldContent>>,
        join: Option<ChainJoin>,
    ) -> Result<TrackerReply, String> {
        const SILENT: &str = "the store does not respond";
        if join.is_some() && self.tracker.lock().is_silent {
            return Err(SILENT.into());
        }
        let instance = self.instance.clone();
        let address = self.settings.address;
        let announcement = PeerAnnouncement { instance, address, secret: self.secret, held, join };
        let outcome = timeout(TRACKER_TIMEOUT, self.host.announce(announcement)).await;
        self.tracker.lock().is_silent = outcome.is_err();
        let reply = outcome.map_err(|_| SILENT)??;
        self.tracker.lock().replied = Some((reply.now_seconds, self.boot_seconds()));
        Ok(reply)
    }

    /// Goes by the tracker's time, so this machine's may be wrong.
    pub(crate) fn has_expired(&self, expires_at: u64) -> bool {
        let replied = self.tracker.lock().replied;
        replied.is_none_or(|(then, at)| {
            self.boot_seconds().saturating_sub(at) >= expires_at.saturating_sub(then)
        })
    }

    pub(crate) fn peer(&self, address: SocketAddr) -> Arc<RemotePeer> {
        let new = || Arc::new(RemotePeer::new(address, self.clock.clone()));
        self.peers.lock().entry(address).or_insert_with(new).clone()
    }

    /// Shows a fill to peers until the result is dropped.
    pub(crate) fn add_fill(&self, content: SharedContent) -> Arc<ProgressSender> {
        let progress = Arc::new(ProgressSender::default());
        let mut fills = self.fills.lock();
        fills.retain(|(_, fill)| fill.strong_count() > 0);
        fills.push((content, Arc::downgrade(&progress)));
        progress
    }

    /// A directory and the warmer can fetch one content at once.
    pub(crate) fn fills_of(&self, content: SharedContent) -> Vec<watch::Receiver<FillProgress>> {
        let fills = self.fills.lock();
        let matching = fills.iter().filter(|(of, _)| *of == content);
        matching.filter_map(|(_, fill)| Some(fill.upgrade()?.subscribe())).collect()
    }

    fn held(&self) -> Vec<HeldContent> {
        let mut ranks = BTreeMap::new();
        for (content, fill) in &*self.fills.lock() {
            let rank = fill.upgrade().and_then(|fill| fill.borrow().rank);
            ranks.extend(rank.map(|rank| (content.id, Some(rank))));
        }
        for id in self.host.held().into_iter().take(HELD_CONTENTS_MAX.saturating_sub(ranks.len())) {
            ranks.entry(id).or_default();
        }
        ranks.into_iter().map(|(id, rank)| HeldContent { id, rank }).collect()
    }

    fn boot_seconds(&self) -> u64 {
        self.clock.boottime_micros() / 1_000_000
    }
}
