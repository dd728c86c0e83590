//! Reads a streamed body stripe by stripe, as verified blocks of the fewest possible shards.
//!
//! A *source* is a shard that is being read, and the other shards are *spares*. There are k
//! sources.
//!
//! - A source that fails, or has a corrupt block, is replaced by a spare at once.
//! - If a source is late, a spare is read in addition (a *hedge*), and the first k blocks are used.
//!   The late shard can become a source again after it has replied.
//! - If only part of a stripe is wanted, only the data blocks with wanted bytes are fetched. If one
//!   of them is late or fails, the stripe is decoded from any k blocks.
//! - A range of at most half a block may be fetched as *excerpts*: only the wanted bytes.
//! - While the network has no room (`link_load`), a stripe is *rationed*: its blocks are fetched
//!   and delivered one at a time.
//!
//! `read_ahead` decides how far to read ahead of the client.

use std::{
    collections::VecDeque,
    ops::Range,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::try_join_all, stream::FuturesUnordered};
use holdfast_disk_cache::StripeBlocks;
use holdfast_drive_api::ReadFlow;
use holdfast_engine_api::StoreError;
use holdfast_erasure::decode_stripe;
use holdfast_register::Candidate;
use holdfast_types::{Geometry, OperationId, limits};
use tokio::sync::oneshot;

use crate::{
    drives::{
        describe,
        health::{ReplyKind, Wait},
        preference,
    },
    task::{self, ReusedTimer},
};

use super::{
    Bodies,
    admission::Admission,
    block_fetch::{BlockFetch, Fetched, ShardStream, fetch, fetch_excerpt},
    buffer::{Buffer, buffer},
    cache::{CacheLookup, FetchTicket, ReadCache, StripeKey},
    hedge_budget::HedgeBudget,
    link_load::QUEUE_TIME,
    stored::{RegisterLocator, StoredBody, affects_only_one_block},
};

/// The wanted range of one stored body: an entry's own data, or one of its parts.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) operation: OperationId,
    pub(super) geometry: Geometry,
    pub(super) range: Range<u64>,
}

impl Piece {
    /// The number of shards that are read at a time.
    pub(super) fn streams(&self) -> u64 {
        self.geometry.data_shards.into()
    }

    /// About how many bytes are read from each of them.
    pub(super) fn stream_bytes(&self) -> u64 {
        (self.range.end - self.range.start) / self.streams()
    }
}

/// Cuts `range` of an entry's body into pieces of its own data or of its parts.
pub(super) fn pieces(candidate: &Candidate, range: &Range<u64>) -> Vec<Piece> {
    let entry = &candidate.entry;
    let size = entry.geometry.size;
    let own = Some(range.start..range.end.min(size)).filter(|range| !range.is_empty());
    let own =
        own.map(|range| Piece { operation: entry.operation, geometry: entry.geometry, range });
    let parts =
        entry.parts.within(range.start.saturating_sub(size)..range.end.saturating_sub(size));
    let parts = parts.map(|(index, range)| {
        let part = &entry.parts[index];
        Piece { operation: part.operation, geometry: part.geometry, range }
    });
    let found: Vec<Piece> = own.into_iter().chain(parts).collect();
    let bytes: u64 = found.iter().map(|piece| piece.range.end - piece.range.start).sum();
    assert_eq!(bytes, range.end - range.start, "the pieces cover the requested range");
    found
}

/// A source whose block was late.
struct LateSource {
    fetch: BlockFetch,
    /// The first stripe for which it may be a source again.
    back_at: u64,
}

/// Reads one body, or one part, stripe by stripe.
pub(super) struct StripeReader {
    body: Arc<StoredBody>,
    cache: Arc<ReadCache>,
    hedges: Arc<HedgeBudget>,
    admission: Arc<Admission>,
    /// Whether the current stripe is fetched one block at a time.
    is_rationed: bool,
    /// The stripe after the last one that the cache supplied, if it supplied any.
    after_hit: Option<u64>,
    /// The wanted bytes of the body.
    wanted: Range<u64>,
    /// The next stripe. `last` is the last one with wanted bytes.
    stripe: u64,
    last: u64,
    /// The next stripe, if it was read ahead.
    ahead: Option<Result<Vec<Bytes>, StoreError>>,
    /// While the client waits for a stripe: the number of its data blocks that are already in the
    /// buffer.
    delivered_blocks: Option<u8>,
    /// The k sources of the next stripe.
    ready: Vec<ShardStream>,
    spares: VecDeque<u8>,
    /// The shards with a corrupt block in the current stripe. They become the last spares for the
    /// next one, so the body is readable as long as every stripe has any k intact blocks.
    resting: Vec<u8>,
    /// Sources that were late for an earlier stripe.
    late: Vec<LateSource>,
    /// The number of times that each shard was late.
    lateness: [u8; 16],
    /// The last stripe that kept the client waiting, and a bit for each shard that was late for it.
    last_delay: (u64, u16),
    failures: Vec<(usize, String)>,
    /// Expires when a block is late enough for a hedge.
    spare_timer: ReusedTimer,
}

impl StripeReader {
    /// A reader of one piece of a candidate's body.
    pub(super) fn new(
        register: &RegisterLocator,
        bodies: &Bodies,
        candidate: &Candidate,
        piece: &Piece,
        flow: ReadFlow,
    ) -> Self {
        let Piece { operation, geometry, range } = piece.clone();
        assert!(
            !range.is_empty() && range.end <= geometry.size,
            "a piece is a non-empty range of its body"
        );
        let k = geometry.data_shards;
        let shards = preference::for_body(&register.drives, &register.route, candidate, k);
        let mut spares: VecDeque<u8> = shards.into();
        let chosen = spares.drain(..usize::from(k).min(spares.len()));
        let ready = chosen.map(ShardStream::of).collect();
        Self {
            body: Arc::new(StoredBody { register: register.clone(), operation, geometry, flow }),
            cache: bodies.cache.clone(),
            hedges: bodies.hedges.clone(),
            admission: bodies.admission.clone(),
            is_rationed: false,
            after_hit: None,
            stripe: range.start / geometry.stripe_bytes(),
            last: (range.end - 1) / geometry.stripe_bytes(),
            wanted: range,
            ahead: None,
            delivered_blocks: None,
            ready,
            spares,
            resting: Vec::new(),
            late: Vec::new(),
            lateness: [0; 16],
            last_delay: (0, 0),
            failures: Vec::new(),
            spare_timer: ReusedTimer::default(),
        }
    }

    pub(super) fn stripe_bytes(&self) -> u64 {
        self.body.geometry.stripe_bytes()
    }

    /// The number of stripes that are not in the buffer yet.
    pub(super) const fn stripes_left(&self) -> u64 {
        self.last + 1 - self.stripe
    }

    /// Reads the next stripe and keeps it, while the previous piece is still being delivered.
    pub(super) async fn read_ahead(&mut self, buffer: &Buffer) {
        if self.admission.link.has_room() {
            self.ahead = Some(self.read_stripe(self.stripe, buffer).await);
        }
    }

    /// The blocks of every stripe, from the drives and without any cache.
    pub(super) async fn fetch_all(mut self) -> Result<Vec<Vec<Bytes>>, StoreError> {
        let (unused, _client) = buffer(0);
        let mut stripes = Vec::new();
        for stripe in self.stripe..=self.last {
            stripes.push(self.fetch_stripe(stripe, self.needed(stripe), &unused, None).await?);
        }
        Ok(stripes)
    }

    /// Puts the next stripe's wanted bytes into the buffer.
    pub(super) async fn deliver_stripe(&mut self, buffer: &Buffer) -> Result<(), StoreError> {
        let stripe = self.stripe;
        self.delivered_blocks = Some(0);
        let mut chunks = match self.ahead.take() {
            Some(ahead) => ahead?,
            None => self.read_stripe(stripe, buffer).await?,
        };
        let came: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        let wanted = self.wanted_of(stripe);
        assert_eq!(came, wanted.end - wanted.start, "a stripe yields exactly the requested bytes");
        self.stripe += 1;
        // There is one chunk for each needed block.
        buffer.put(chunks.split_off(self.delivered_blocks.take().unwrap_or(0).into()));
        Ok(())
    }

    /// Delivers the next verified blocks of a large or rationed stripe before it is complete.
    ///
    /// A large stripe waits until enough streams are open. Drives keep the shards of open streams,
    /// so an overwrite cannot then cut the response short. A rationed stripe is pinned instead.
    /// Nothing is delivered early after a shard has failed, nor of a large stripe while a drive is
    /// down, so that the client gets an error status if the stripe cannot be decoded.
    fn deliver_early(
        &mut self,
        stripe: u64,
        payloads: &[Option<Bytes>],
        opened: &AtomicU8,
        buffer: &Buffer,
        ticket: Option<&FetchTicket<'_>>,
    ) {
        let needed = self.needed(stripe);
        let drives = self.body.drives();
        let is_due = self.is_rationed
            || (self.stripe_bytes() >= drives.knobs.large_stripe_bytes
                && drives.health.down_count() == 0
                && usize::from(opened.load(Relaxed)) >= needed.len());
        if !is_due || !self.failures.is_empty() {
            return;
        }
        let ready = payloads[needed.start.into()..needed.end.into()].iter().cloned();
        let ready: Vec<Bytes> = ready.map_while(|payload| payload).collect();
        self.deliver_first_blocks(stripe, &ready, buffer);
        if let Some(ticket) = ticket.filter(|_| self.is_rationed && ready.len() < needed.len()) {
            ticket.pass_on(ready.into());
        }
    }

    /// Delivers those of the first needed `blocks` of a stripe that the client does not have yet.
    fn deliver_first_blocks(&mut self, stripe: u64, blocks: &[Bytes], buffer: &Buffer) {
        let Some(delivered) = self.delivered_blocks else { return };
        if blocks.len() > delivered.into() {
            self.delivered_blocks = Some(blocks.len() as u8);
            let start = self.block_start(stripe, self.needed(stripe).start + delivered);
            buffer.put(trim(blocks[delivered.into()..].to_vec(), start, &self.wanted));
        }
    }

    /// Where in the body a data shard's block of a stripe begins.
    fn block_start(&self, stripe: u64, shard: u8) -> u64 {
        let payload = u64::from(self.body.geometry.payload_len(stripe));
        stripe * self.stripe_bytes() + u64::from(shard) * payload
    }

    /// The wanted bytes of a stripe, relative to its start.
    fn wanted_of(&self, stripe: u64) -> Range<u64> {
        let geometry = self.body.geometry;
        let start = stripe * geometry.stripe_bytes();
        let end = start + geometry.stripe_len(stripe);
        self.wanted.start.clamp(start, end) - start..self.wanted.end.clamp(start, end) - start
    }

    /// The wanted bytes of a stripe, from memory, the disk cache or the drives.
    async fn read_stripe(
        &mut self,
        stripe: u64,
        buffer: &Buffer,
    ) -> Result<Vec<Bytes>, StoreError> {
        let StoredBody { operation, geometry, .. } = *self.body;
        let needed = self.needed(stripe);
        let start = self.block_start(stripe, needed.start);
        let cache = self.cache.clone();
        let key = StripeKey { operation, geometry, stripe, blocks: needed.clone() };
        let on_disk = StripeBlocks { operation, geometry, stripe, blocks: needed.clone() };
        let disk = || cache.disk.get().filter(|disk| disk.may_have(&on_disk));
        if self.suits_excerpts(stripe) && disk().is_none() && cache.bypass_first_read(&key) {
            return self.fetch_excerpts(stripe, buffer).await;
        }
        let on_first_blocks = |blocks: &[Bytes]| {
            // This reader has no open stream, and has to fetch the rest if the other one stops.
            buffer.ask_for_pins();
            self.deliver_first_blocks(stripe, blocks, buffer);
        };
        let blocks = match cache.lookup(key, on_first_blocks).await {
            CacheLookup::Hit(blocks) => self.use_cached(stripe, blocks, buffer),
            CacheLookup::Miss(ticket) => {
                let mut stored = None;
                if let Some(disk) = disk() {
                    // First make the drives keep the later stripes, because the body may be
                    // overwritten during the read from the disk cache.
                    self.pin_later_stripes(stripe, buffer);
                    stored = disk.read(&on_disk).await;
                }
                let blocks = match stored {
                    Some(blocks) => self.use_cached(stripe, blocks, buffer),
                    None => {
                        cache.disk.get().inspect(|disk| disk.record_miss(&on_disk));
                        self.fetch_stripe(stripe, needed, buffer, ticket.as_ref()).await?
                    }
                };
                match ticket {
                    Some(ticket) => ticket.fulfil(blocks).await,
                    None => blocks,
                }
            }
        };
        if let Some(disk) = cache.disk.get() {
            disk.fill(&on_disk, &blocks, &self.wanted);
        }
        Ok(trim(blocks, start, &self.wanted))
    }

    /// Closes the streams, because a cache has supplied the blocks that they would send.
    fn use_cached(&mut self, stripe: u64, blocks: Vec<Bytes>, buffer: &Buffer) -> Vec<Bytes> {
        self.ready.iter_mut().for_each(ShardStream::close);
        self.after_hit = Some(stripe + 1);
        self.pin_later_stripes(stripe, buffer);
        blocks
    }

    fn pin_later_stripes(&self, stripe: u64, buffer: &Buffer) {
        if stripe < self.last {
            buffer.ask_for_pins();
        }
    }

    /// Whether the piece is at most half a block long, and all data shards that it needs are
    /// sources.
    fn suits_excerpts(&self, stripe: u64) -> bool {
        let wanted = self.wanted.end - self.wanted.start;
        2 * wanted <= u64::from(self.body.geometry.payload_len(stripe))
            && self.needed(stripe).all(|shard| self.ready.iter().any(|s| s.shard == shard))
    }

    /// Fetches only the wanted bytes of a stripe. If they are late or their fetch fails, whole
    /// blocks are fetched instead. Only that second fetch reports a shard that cannot be read.
    async fn fetch_excerpts(
        &mut self,
        stripe: u64,
        buffer: &Buffer,
    ) -> Result<Vec<Bytes>, StoreError> {
        let body = &self.body.clone();
        let needed = self.needed(stripe);
        let wanted = self.wanted_of(stripe);
        let read = |shard| fetch_excerpt(body, shard, stripe, &wanted);
        let mut excerpts = pin!(try_join_all(needed.clone().map(read)).fuse());
        self.hedges.earn(needed.len() as u64);
        let timeout = body.drives().deadline(Wait::Spare(ReplyKind::Block));
        for calm in (0..=HEDGE_DEFERRALS_MAX).rev() {
            match self.spare_timer.timeout(timeout, &mut excerpts).await {
                Some(Ok(chunks)) => return Ok(chunks),
                Some(Err(_)) => break,
                None if calm == 0 || self.hedges.try_spend(body.geometry.data_shards.into()) => {
                    self.replace_with_spares(&needed);
                    break;
                }
                None => {}
            }
        }
        let start = self.block_start(stripe, needed.start);
        // If the late excerpts arrive before the whole blocks, they are used only for the last
        // stripe. Using them cancels `fetch_stripe`, which drops the sources that a further stripe
        // would need.
        let is_last = stripe == self.last;
        tokio::select! {
            biased;
            Ok(chunks) = excerpts, if is_last => Ok(chunks),
            blocks = Box::pin(self.fetch_stripe(stripe, needed, buffer, None)) => {
                Ok(trim(blocks?, start, &self.wanted))
            }
        }
    }

    /// Switches the sources that read `shards` to spare shards. The replaced shards go to the end
    /// of the list of spares.
    fn replace_with_spares(&mut self, shards: &Range<u8>) {
        for source in self.ready.iter_mut().filter(|source| shards.contains(&source.shard)) {
            self.spares.push_back(source.shard);
            *source = ShardStream::of(self.spares.pop_front().expect("a spare was just added"));
        }
    }

    /// The verified payloads of the `needed` data shards of a stripe, restored if necessary.
    async fn fetch_stripe(
        &mut self,
        stripe: u64,
        needed: Range<u8>,
        buffer: &Buffer,
        ticket: Option<&FetchTicket<'_>>,
    ) -> Result<Vec<Bytes>, StoreError> {
        self.reinstate_late_sources(stripe);
        self.hedges.earn(needed.len() as u64);
        let admission = self.admission.clone();
        self.is_rationed = self.delivered_blocks.is_some()
            && !self.ready.iter().any(|source| source.is_at(stripe))
            && !admission.link.has_room();
        if self.is_rationed && (needed.len() > 1 || stripe < self.last) {
            buffer.ask_for_pins();
        }
        let awaited = admission.link.await_bytes(self.bytes_in_flight(stripe, &needed));
        let payloads = self.gather(stripe, needed.clone(), buffer, ticket).await?;
        drop(awaited);
        let needed = usize::from(needed.start)..usize::from(needed.end);
        if let Some(data) = payloads[needed.clone()].iter().cloned().collect() {
            return Ok(data);
        }
        let geometry = self.body.geometry;
        let damaged = |e| StoreError::Internal { message: format!("decode stripe failed: {e}") };
        let data = if geometry.stripe_len(stripe) > HEAVY_BYTES {
            let decode = move || decode_stripe(&geometry, stripe, &payloads);
            task::heavy(decode).await.map_err(damaged)?
        } else {
            decode_stripe(&geometry, stripe, &payloads).map_err(damaged)?
        };
        Ok(data[needed].to_vec())
    }

    /// About how many bytes the drives send at once if `stripe` is fetched.
    fn bytes_in_flight(&self, stripe: u64, needed: &Range<u8>) -> u64 {
        let geometry = self.body.geometry;
        let block = u64::from(geometry.payload_len(stripe));
        if self.is_rationed {
            return block;
        }
        let ReadFlow { window_bytes, has_room_for_large_chunks } = self.body.flow;
        let extra = self.body.drives().knobs.extra_window_bytes;
        let stream = (self.stream_end(stripe) + 1 - stripe) * block;
        // A drive sends the whole of a chunk that begins within the window.
        let has_large_chunks = extra > 0 || has_room_for_large_chunks;
        let window = if has_large_chunks && stream <= limits::CHUNK_BYTES_LARGE as u64 {
            stream
        } else {
            (limits::READ_WINDOW_BYTES_MIN + extra).min(window_bytes.unwrap_or(u64::MAX))
        };
        let later = stream.min(window).saturating_sub(block);
        needed.len() as u64 * block + u64::from(geometry.data_shards) * later
    }

    /// The last block of a stream that is opened for `stripe`. After a cache hit, other readers
    /// are probably fetching the next stripes, so streams start short and double in length.
    fn stream_end(&self, stripe: u64) -> u64 {
        if self.is_rationed {
            return stripe;
        }
        self.after_hit.map_or(self.last, |after_hit| self.last.min(2 * stripe - after_hit))
    }

    /// The data shards whose blocks of a stripe have wanted bytes.
    fn needed(&self, stripe: u64) -> Range<u8> {
        let wanted = self.wanted_of(stripe);
        let len = u64::from(self.body.geometry.payload_len(stripe));
        (wanted.start / len) as u8..wanted.end.div_ceil(len) as u8
    }

    /// The last block of a data shard that has wanted bytes. Only the first and the last stripe can
    /// be wanted in part.
    fn last_needed(&self, shard: u8) -> u64 {
        let last = self.last;
        if self.needed(last).contains(&shard) { last } else { last.saturating_sub(1) }
    }

    /// Moves the fetches that are late for `stripe` to tasks of their own. Other requests may wait
    /// for resources that these fetches hold, so the fetches must continue even if this body's
    /// client pauses.
    ///
    /// Each time a shard is late, it is left out for twice as many stripes. Otherwise, a drive that
    /// is always late would delay every second stripe.
    fn detach_late_fetches(&mut self, stripe: u64, running: FuturesUnordered<BlockFetch>) {
        for BlockFetch { shard, fetched } in running {
            let times = &mut self.lateness[usize::from(shard)];
            let back_at = stripe + (1 << *times);
            *times = (*times + 1).min(32);
            let (mut answer, answered) = oneshot::channel();
            task::detach(async move {
                tokio::select! {
                    fetched = fetched => drop(answer.send(fetched)),
                    () = answer.closed() => {}
                }
            });
            let body = self.body.clone();
            let gone = move |_| (shard, Duration::ZERO, Err(body.late(shard)));
            let fetched = answered.map(move |fetched| fetched.unwrap_or_else(gone)).boxed();
            self.late.push(LateSource { fetch: BlockFetch { shard, fetched }, back_at });
        }
    }

    /// Reinstates late shards as sources once they have replied. They replace parity shards first,
    /// because reading a parity shard requires decoding.
    fn reinstate_late_sources(&mut self, stripe: u64) {
        for mut late in std::mem::take(&mut self.late) {
            if stripe < late.back_at {
                self.late.push(late);
                continue;
            }
            match (&mut late.fetch).now_or_never() {
                None => self.late.push(late),
                Some(fetched) => {
                    self.take(fetched, &mut []);
                }
            }
        }
        let k = usize::from(self.body.geometry.data_shards);
        self.ready.sort_unstable_by_key(|source| source.shard);
        for source in self.ready.drain(k.min(self.ready.len())..) {
            self.spares.push_front(source.shard);
        }
    }

    fn reinstate_resting_shards(&mut self) {
        let rested: Vec<usize> = self.resting.iter().map(|s| self.body.slot_of(*s)).collect();
        self.failures.retain(|(slot, _)| !rested.contains(slot));
        self.spares.extend(self.resting.drain(..));
    }

    /// Fetches verified payloads of one stripe, by shard index: the `needed` ones, or else any k.
    async fn gather(
        &mut self,
        stripe: u64,
        needed: Range<u8>,
        buffer: &Buffer,
        ticket: Option<&FetchTicket<'_>>,
    ) -> Result<Vec<Option<Bytes>>, StoreError> {
        let k = usize::from(self.body.geometry.data_shards);
        self.reinstate_resting_shards();
        let mut payloads: Vec<Option<Bytes>> = vec![None; usize::from(self.body.drives().n())];
        let mut running: FuturesUnordered<BlockFetch> = FuturesUnordered::new();
        let opened = Arc::new(AtomicU8::new(0));
        // The sources that are not read yet. Those that a lean read does not need come last, and
        // are read only if a needed block is late or fails.
        let mut idle = std::mem::take(&mut self.ready);
        let lean = needed.clone().all(|shard| idle.iter().any(|source| source.shard == shard));
        idle.sort_unstable_by_key(|source| (!needed.contains(&source.shard), source.shard));
        let timeout = self.body.drives().deadline(Wait::Spare(ReplyKind::Block));
        let mut enough = if lean { needed.len() } else { k };
        let mut timeouts = 0;
        loop {
            let missing = enough.saturating_sub(self.ready.len());
            let at_once = if self.is_rationed { missing.min(1) } else { missing };
            for source in idle.drain(..at_once.saturating_sub(running.len()).min(idle.len())) {
                let last = if lean { self.last_needed(source.shard) } else { self.last };
                let last = last.clamp(stripe, self.stream_end(stripe));
                running.push(fetch(self.body.clone(), source, stripe..=last, opened.clone()));
            }
            if missing == 0 {
                let here = |source: &ShardStream| payloads[usize::from(source.shard)].is_some();
                assert!(self.ready.iter().all(here), "every source has delivered its payload");
                self.ready.append(&mut idle);
                self.detach_late_fetches(stripe, running);
                return Ok(payloads);
            }
            self.deliver_early(stripe, &payloads, &opened, buffer, ticket);
            let has_spare = !(self.spares.is_empty() && self.late.is_empty() && idle.is_empty());
            let waited = (timeouts, timeout);
            let well = match self.spare_timer.timeout(timeout, running.next()).await.ok_or(()) {
                Ok(Some(fetched)) => {
                    timeouts = 0;
                    self.take(fetched, &mut payloads)
                }
                Err(()) if !self.may_hedge(stripe, &running, idle.len(), waited, buffer) => {
                    timeouts += 1;
                    true
                }
                Err(()) if !has_spare => {
                    let Some(fetched) = running.next().await else { return Err(self.too_few()) };
                    self.take(fetched, &mut payloads)
                }
                Ok(None) if !has_spare => return Err(self.too_few()),
                Err(()) | Ok(None) => false,
            };
            if !well {
                enough = k;
                for source in idle.drain(..) {
                    let blocks = stripe..=self.stream_end(stripe);
                    running.push(fetch(self.body.clone(), source, blocks, opened.clone()));
                }
                self.call_spare(stripe, &running, &opened);
            }
        }
    }

    /// Whether late blocks justify reading a spare and the `idle` sources, after this many earlier
    /// `timeouts`. Blocks that are very late always do. Otherwise the client's buffer must be
    /// empty. The hedge is free if the same few shards were also late the last time. Otherwise the
    /// set's [`HedgeBudget`] must pay for the blocks that the new streams read ahead.
    ///
    /// Blocks that are only queued on the link get just the free hedge, because any hedge lengthens
    /// that queue.
    fn may_hedge(
        &mut self,
        stripe: u64,
        running: &FuturesUnordered<BlockFetch>,
        idle: usize,
        (timeouts, timeout): (u32, Duration),
        buffer: &Buffer,
    ) -> bool {
        let is_queued = self.is_queued(running, timeouts, timeout);
        if timeouts >= HEDGE_DEFERRALS_MAX && !is_queued {
            return true;
        }
        if buffer.buffered_bytes() > 0 {
            return false;
        }
        let late = running.iter().fold(0_u16, |shards, fetch| shards | (1 << fetch.shard));
        let (earlier, late_then) = std::mem::replace(&mut self.last_delay, (stripe, late));
        let are_few = running.len() <= usize::from(self.body.geometry.data_shards.div_ceil(3));
        let stands_out = are_few && earlier < stripe && late & !late_then == 0;
        let blocks = (self.stream_end(stripe) + 1 - stripe).min(BLOCKS_AHEAD);
        stands_out || (!is_queued && self.hedges.try_spend(blocks * (idle as u64 + 1)))
    }

    /// Whether late blocks are probably queued behind others: the link's queue is long enough, and
    /// no late drive has been silent for longer than such a queue takes.
    fn is_queued(
        &self,
        running: &FuturesUnordered<BlockFetch>,
        timeouts: u32,
        timeout: Duration,
    ) -> bool {
        let drives = self.body.drives();
        let now = drives.clock.monotonic_micros();
        let ago = |time: Duration| now.saturating_sub(time.as_micros() as u64);
        let waited = timeout * (timeouts + 1);
        let lately = waited.min(timeout * (HEDGE_DEFERRALS_MAX + 1));
        let delivers = |fetch: &BlockFetch| {
            self.hedges.has_delivered_since(self.body.slot_of(fetch.shard), ago(QUEUE_TIME))
        };
        waited < drives.deadline(Wait::Stuck)
            && (waited < QUEUE_TIME || running.iter().all(delivers))
            && self.admission.link.explains(waited, ago(lately))
    }

    /// Handles the result of a fetch. Returns `false` if the fetch failed.
    fn take(&mut self, fetched: Fetched, payloads: &mut [Option<Bytes>]) -> bool {
        let (shard, took, result) = fetched;
        let (drives, slot) = (self.body.drives(), self.body.slot_of(shard));
        match result {
            Ok((source, payload)) => {
                drives.health.sample(slot, ReplyKind::Block, took);
                let now = drives.clock.monotonic_micros();
                self.hedges.record_delivery(slot, now);
                self.admission.link.record_delivery(payload.len(), now);
                // `payloads` is empty if the block belongs to an earlier stripe.
                if let Some(place) = payloads.get_mut(usize::from(shard)) {
                    *place = Some(payload);
                }
                self.ready.push(source);
                true
            }
            Err(error) => {
                tracing::warn!(
                    set = %drives.index, drive = %drives.address(slot), shard,
                    operation = %self.body.operation, %error, "shard not read"
                );
                self.body.unreadable(shard, &error);
                drives.learn(slot, &Err(error.clone()));
                self.failures.push((slot, describe(&error)));
                self.resting.extend(affects_only_one_block(&error).then_some(shard));
                false
            }
        }
    }

    /// Starts to read one more shard: a spare, or else a shard that was late before.
    fn call_spare(
        &mut self,
        stripe: u64,
        running: &FuturesUnordered<BlockFetch>,
        opened: &Arc<AtomicU8>,
    ) {
        let late = &mut self.late;
        if let Some(shard) = self.spares.pop_front().or_else(|| Some(late.pop()?.fetch.shard)) {
            let blocks = stripe..=self.stream_end(stripe);
            running.push(fetch(self.body.clone(), ShardStream::of(shard), blocks, opened.clone()));
        }
    }

    fn too_few(&self) -> StoreError {
        let need = self.body.geometry.data_shards;
        self.body.drives().below_quorum(need, self.ready.len() as u8, &self.failures)
    }
}

/// How many more timeouts a late block is given before a hedge, if `may_hedge` refuses one. A
/// stripe has about a dozen blocks, so one is slightly late every few stripes, and only a much
/// longer delay is worth an extra read.
const HEDGE_DEFERRALS_MAX: u32 = 3;

/// About this many blocks are read as soon as a stream is opened.
const BLOCKS_AHEAD: u64 = 16;

/// Larger stripes are decoded on a blocking thread, so that they do not stall a runtime worker.
const HEAVY_BYTES: u64 = 256 << 10;

/// Trims consecutive `pieces`, which begin at the offset `start` of the body, to the `wanted`
/// range.
pub(super) fn trim(pieces: Vec<Bytes>, start: u64, wanted: &Range<u64>) -> Vec<Bytes> {
    let mut at = start;
    let mut kept = Vec::with_capacity(pieces.len());
    for piece in pieces {
        let end = at + piece.len() as u64;
        let from = wanted.start.clamp(at, end) - at;
        let to = wanted.end.clamp(at, end) - at;
        if from < to {
            kept.push(piece.slice(from as usize..to as usize));
        }
        at = end;
    }
    kept
}
