//! A fill's place in its chain, and the store's hashes of the blocks that it is about to need.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use tokio::{task::JoinSet, time::timeout};

use crate::{
    limits::{
        ANNOUNCE_INTERVAL, HASH_TIMEOUT, PEER_BLOCK_BYTES, RENEW_INTERVAL, SEGMENT_BYTES,
        SEGMENTS_AHEAD,
    },
    machine::PeerMachine,
    messages::{ChainJoin, HashRequest, OfferedPeer, SharedContent},
};

const SEGMENT_BLOCKS: u64 = SEGMENT_BYTES / PEER_BLOCK_BYTES;
const HASH_BYTES: usize = 32;

/// `None` if the store has not sent them.
type PendingHashes = Shared<BoxFuture<'static, Option<Bytes>>>;

pub(crate) struct ChainMembership {
    machine: Arc<PeerMachine>,
    content: SharedContent,
    ticket: String,
    pub(crate) rank: Option<u64>,
    pub(crate) peers: Vec<OfferedPeer>,
    /// The monotonic time at which a new ticket is due.
    renew_micros: u64,
    segments: BTreeMap<u64, PendingHashes>,
}

/// The hashes of some consecutive blocks.
pub(crate) struct BlockHashes {
    first: u64,
    bytes: Vec<u8>,
}

impl ChainMembership {
    pub(crate) const fn new(machine: Arc<PeerMachine>, content: SharedContent) -> Self {
        Self {
            machine,
            content,
            ticket: String::new(),
            rank: None,
            peers: Vec::new(),
            renew_micros: 0,
            segments: BTreeMap::new(),
        }
    }

    pub(crate) fn needs_ticket(&self) -> bool {
        self.machine.clock.monotonic_micros() >= self.renew_micros
    }

    /// A store that is busy must not get more load, so without a ticket the keys last until they
    /// expire. Then the store's own refusal ends the fill.
    pub(crate) async fn renew(&mut self, ticket: Option<String>) {
        let mut pause = ANNOUNCE_INTERVAL;
        if let Some(ticket) = ticket {
            let join = ChainJoin { ticket: ticket.clone(), rank: self.rank };
            let place = self.machine.call(None, Some(join)).await.ok().and_then(|it| it.place);
            if let Some(mut place) = place.filter(|place| place.content == self.content) {
                // A tracker that has just taken over does not know all machines yet.
                let is_new =
                    |old: &OfferedPeer| place.peers.iter().all(|it| it.address != old.address);
                self.peers.retain(|old| is_new(old) && !self.machine.has_expired(old.expires_at));
                place.peers.append(&mut self.peers);
                self.peers = place.peers;
                self.rank = Some(place.rank);
                self.ticket = ticket;
                pause = RENEW_INTERVAL;
            }
        }
        self.segments.retain(|_, hashes| !matches!(hashes.peek(), Some(None)));
        self.renew_micros = self.machine.clock.monotonic_micros() + pause.as_micros() as u64;
    }

    /// Requests the hashes of `blocks` and of what follows them. The result borrows nothing.
    pub(crate) fn hashes(
        &mut self,
        blocks: &Range<u64>,
    ) -> BoxFuture<'static, Option<BlockHashes>> {
        let needed = blocks.start / SEGMENT_BLOCKS..blocks.end.div_ceil(SEGMENT_BLOCKS);
        self.segments.retain(|number, _| number + 1 >= needed.start);
        let count = self.content.size.div_ceil(SEGMENT_BYTES);
        for number in needed.start..count.min(needed.end + SEGMENTS_AHEAD) {
            if !self.segments.contains_key(&number) {
                self.segments.insert(number, self.request(number));
            }
        }
        let first = needed.start * SEGMENT_BLOCKS;
        let pending = Vec::from_iter(self.segments.range(needed).map(|(_, it)| it.clone()));
        Box::pin(async move {
            let mut bytes = Vec::new();
            for segment in pending {
                bytes.extend_from_slice(&segment.await?);
            }
            Some(BlockHashes { first, bytes })
        })
    }

    /// Makes a segment whose hashes have failed be requested again soon.
    pub(crate) fn renew_soon(&mut self) {
        let soon = self.machine.clock.monotonic_micros() + ANNOUNCE_INTERVAL.as_micros() as u64;
        self.renew_micros = self.renew_micros.min(soon);
    }

    /// The request runs in a task, which ends when nothing needs its result.
    fn request(&self, segment: u64) -> PendingHashes {
        let host = self.machine.host.clone();
        let request = HashRequest { ticket: self.ticket.clone(), segment };
        let bytes = self.content.segment(segment);
        let length = (bytes.end - bytes.start).div_ceil(PEER_BLOCK_BYTES) as usize * HASH_BYTES;
        let mut task = JoinSet::new();
        task.spawn(async move {
            // The node that hashes the segment may have just stopped.
            for _ in 0..2 {
                match timeout(HASH_TIMEOUT, host.hashes(request.clone())).await.ok()? {
                    Ok(hashes) => return Some(hashes).filter(|it| it.len() == length),
                    Err(error) => tracing::debug!(error, "cannot get the hashes of a segment"),
                }
            }
            None
        });
        async move { task.join_next().await?.ok()? }.boxed().shared()
    }
}

impl BlockHashes {
    pub(crate) fn of(&self, block: u64) -> &[u8] {
        &self.bytes[(block - self.first) as usize * HASH_BYTES..][..HASH_BYTES]
    }
}
