//! [`PeerFill`]: takes each range of a content from the nearest peer that has it or is about to,
//! and otherwise from the store.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{
    limits::{PEER_BLOCK_BYTES, RENEW_TIMEOUT, SHARED_BYTES_MIN, TRACKER_TIMEOUT, TRIAL_TIMEOUT},
    machine::PeerMachine,
    membership::{BlockHashes, ChainMembership},
    messages::{OfferedPeer, SharedContent, hash_block},
    progress::ProgressSender,
    remote::RemotePeer,
    seams::FillOrigin,
    wire::BlockRequest,
};

/// One machine's fetch of one content. Peers wait for its blocks, so it must not wait for any other
/// fill, and should fetch its ranges about in order.
pub struct PeerFill {
    machine: Arc<PeerMachine>,
    content: SharedContent,
    progress: Arc<ProgressSender>,
    membership: tokio::sync::Mutex<ChainMembership>,
}

/// One range. During a trial two sources add to it, and the first copy of each block counts.
struct RangeFetch<'a, E> {
    fill: &'a PeerFill,
    origin: &'a dyn FillOrigin<Error = E>,
    blocks: Range<u64>,
    arrived: Mutex<Vec<Bytes>>,
}

/// The peers for a range, and what is needed to ask them.
struct RangeSources {
    rank: u64,
    peers: Vec<(OfferedPeer, Arc<RemotePeer>)>,
    hashes: BlockHashes,
}

impl PeerFill {
    /// `None` if the content is small.
    #[must_use]
    pub fn begin(machine: &Arc<PeerMachine>, content: SharedContent) -> Option<Self> {
        (content.size >= SHARED_BYTES_MIN).then(|| Self {
            machine: machine.clone(),
            content,
            progress: machine.add_fill(content),
            membership: ChainMembership::new(machine.clone(), content).into(),
        })
    }

    /// The blocks of `range`, which must consist of whole blocks. Peers read them from memory while
    /// they live, so keep them until the disk has them.
    ///
    /// # Errors
    /// If no peer has some of them, and the store does not send them.
    pub async fn fetch<E: Send>(
        &self,
        range: Range<u64>,
        origin: &dyn FillOrigin<Error = E>,
    ) -> Result<Vec<Bytes>, E> {
        let blocks = range.start / PEER_BLOCK_BYTES..range.end.div_ceil(PEER_BLOCK_BYTES);
        self.progress.send_modify(|it| it.wanted_end = it.wanted_end.max(blocks.end));
        let fetch = RangeFetch { fill: self, origin, blocks, arrived: Mutex::default() };
        if let Some(sources) = fetch.find_sources().await {
            fetch.ask_peers(&sources).await;
        }
        let take_back = |_: &E| self.progress.send_modify(|it| it.take_back(fetch.blocks.clone()));
        fetch.ask_store(&AtomicU64::new(0)).await.inspect_err(take_back)?;
        Ok(fetch.arrived.into_inner())
    }
}

impl<E: Send> RangeFetch<'_, E> {
    fn missing(&self) -> Range<u64> {
        self.blocks.start + self.arrived.lock().len() as u64..self.blocks.end
    }

    /// Returns whether the block was missing, and then counts it in `brought`.
    fn add(&self, number: u64, block: Bytes, brought: &AtomicU64) -> bool {
        let mut arrived = self.arrived.lock();
        let is_next = number == self.blocks.start + arrived.len() as u64;
        if is_next {
            brought.fetch_add(block.len() as u64, Relaxed);
            self.fill.progress.send_modify(|progress| arrived.push(progress.add(number, block)));
        }
        is_next
    }

    /// `None` without peers, so a machine that is alone makes the store hash nothing.
    async fn find_sources(&self) -> Option<RangeSources> {
        let PeerFill { machine, progress, membership, .. } = self.fill;
        let mut member = membership.lock().await;
        if member.needs_ticket() && machine.has_tracker() {
            let limit = if member.peers.is_empty() { TRACKER_TIMEOUT } else { RENEW_TIMEOUT };
            member.renew(timeout(limit, self.origin.ticket()).await.ok().flatten()).await;
            progress.send_modify(|progress| progress.rank = member.rank);
        }
        let rank = member.rank?;
        let offers = member.peers.iter().filter(|offer| !machine.has_expired(offer.expires_at));
        let peers = offers.map(|offer| (*offer, machine.peer(offer.address)));
        let peers = Vec::from_iter(peers.filter(|(_, peer)| peer.fault().is_none()));
        if peers.is_empty() {
            return None;
        }
        let hashes = member.hashes(&self.blocks);
        drop(member);
        let Some(hashes) = hashes.await else {
            membership.lock().await.renew_soon();
            return None;
        };
        Some(RangeSources { rank, peers, hashes })
    }

    async fn ask_peers(&self, sources: &RangeSources) {
        let brought = AtomicU64::new(0);
        for at in 0..sources.peers.len() {
            tokio::select! {
                biased;
                () = self.ask_peer(sources, at, &brought) => {}
                () = self.run_trials(sources, at) => {}
            }
        }
    }

    /// Returns once a trial has brought the rest of the range before the peer at `at` has.
    async fn run_trials(&self, sources: &RangeSources, at: usize) {
        let count = sources.peers.len();
        loop {
            let trial = sources.peers[at].1.next_trial().await;
            let brought = AtomicU64::new(0);
            let asking = async {
                for other in at + 1 + trial.number % (count - at)..count {
                    self.ask_peer(sources, other, &brought).await;
                }
                self.ask_store(&brought).await.is_ok()
            };
            let is_complete = timeout(TRIAL_TIMEOUT, asking).await == Ok(true);
            trial.finish(brought.into_inner());
            if is_complete {
                return;
            }
        }
    }

    /// INV-CACHE-6: a block from a peer is added only if it has the store's hash.
    async fn ask_peer(&self, sources: &RangeSources, at: usize, brought: &AtomicU64) {
        let PeerFill { machine, content, .. } = self.fill;
        let (OfferedPeer { key, expires_at, .. }, peer) = &sources.peers[at];
        let blocks = self.missing();
        if blocks.is_empty() {
            return;
        }
        let check = |number: u64, block: Bytes| {
            let length = block.len() as u64;
            let is_right = hash_block(&block) == sources.hashes.of(number);
            if is_right && self.add(number, block, brought) {
                machine.received_bytes.fetch_add(length, Relaxed);
            }
            is_right
        };
        let request =
            BlockRequest { content: *content, expires_at: *expires_at, rank: sources.rank, blocks };
        peer.ask(&*machine.host, (request, *key), &check).await;
    }

    async fn ask_store(&self, brought: &AtomicU64) -> Result<(), E> {
        let blocks = self.missing();
        if blocks.is_empty() {
            return Ok(());
        }
        let range = self.fill.content.bytes_of(&blocks);
        let numbers = Mutex::new(blocks);
        let sink = |block: Bytes| {
            if let Some(number) = numbers.lock().next() {
                self.add(number, block, brought);
            }
        };
        self.origin.fetch(range, &sink).await
    }
}
