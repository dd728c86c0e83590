//! Bodies on their way out: verified blocks of just enough shards, stripe by stripe, in order; a shard that is
//! late, rotten or gone is replaced by a spare.
//!
//! ```text
//!  k sources --fetch stripe s--> payloads --k of them--> decode --> buffer --> client
//!      ^            | late: hedge with a spare, first k win; a late one that answered takes its place again
//!      `-- spares --+ error, rot: a spare at once
//! ```
//!
//! Of a stripe that is wanted in part, only the data blocks with wanted bytes are fetched while their
//! drives serve; when one is late or fails, the stripe is restored from any k. How far is read ahead of the client
//! is the read-ahead control's (`read_ahead`).

use std::{
    collections::VecDeque,
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use holdfast_drive_api::{DriveError, node::BlockStream};
use holdfast_erasure::decode_stripe;
use holdfast_register::Candidate;
use holdfast_types::{Geometry, OperationId};
use tokio::sync::oneshot;

use crate::{
    drives::{
        describe,
        health::{AnswerKind, Wait},
        preference,
    },
    error::StoreError,
    task,
};

use super::{
    buffer::Buffer,
    stored::{RegisterAt, StoredBody, is_of_block},
};

/// One body, or one part of one, and what of it is wanted.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) operation: OperationId,
    pub(super) geometry: Geometry,
    pub(super) range: Range<u64>,
}

/// Cuts `range` of an entry's body into pieces of its own data or of its parts.
pub(super) fn pieces(candidate: &Candidate, range: &Range<u64>) -> Vec<Piece> {
    let entry = &candidate.entry;
    let own = entry.geometry.has_data().then_some((entry.operation, entry.geometry));
    let parts = entry.parts.iter().map(|part| (part.operation, part.geometry));
    let mut start = 0;
    let mut found = Vec::new();
    for (operation, geometry) in own.into_iter().chain(parts) {
        let end = start + geometry.size;
        let from = range.start.clamp(start, end) - start;
        let to = range.end.clamp(start, end) - start;
        if from < to {
            found.push(Piece { operation, geometry, range: from..to });
        }
        start = end;
    }
    let bytes: u64 = found.iter().map(|piece| piece.range.end - piece.range.start).sum();
    assert_eq!(bytes, range.end - range.start, "all that is wanted lies in some piece");
    found
}

/// One shard's stream of blocks.
struct ShardStream {
    shard: u8,
    /// Opened at the first fetch.
    stream: Option<OpenStream>,
}

/// An open stream of blocks.
struct OpenStream {
    /// The block that comes next, and the last one.
    next: u64,
    last: u64,
    blocks: BlockStream,
}

impl ShardStream {
    const fn of(shard: u8) -> Self {
        Self { shard, stream: None }
    }
}

type Fetched = (u8, Duration, Result<(ShardStream, Bytes), DriveError>);

/// A block on its way.
struct BlockFetch {
    shard: u8,
    fetched: BoxFuture<'static, Fetched>,
}

impl Future for BlockFetch {
    type Output = Fetched;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Fetched> {
        self.fetched.poll_unpin(context)
    }
}

/// A source whose block was late.
struct LateSource {
    fetch: BlockFetch,
    /// The first stripe that it may be read for again.
    back_at: u64,
}

/// Reads one body, or one part, stripe by stripe.
pub(super) struct StripeReader {
    body: Arc<StoredBody>,
    /// Bytes of the body that are wanted.
    wanted: Range<u64>,
    /// The next stripe, and the last one with wanted bytes.
    stripe: u64,
    last: u64,
    /// The k sources of the next stripe.
    ready: Vec<ShardStream>,
    spares: VecDeque<u8>,
    /// Shards of which a block of this stripe is rotten. From the next one on they are spares again,
    /// behind all others: as long as every stripe has k good blocks, whosever they are, it is read.
    resting: Vec<u8>,
    /// Sources that were late for an earlier stripe.
    late: Vec<LateSource>,
    /// How often each shard was late.
    lateness: [u8; 16],
    failures: Vec<(usize, String)>,
}

impl StripeReader {
    /// A reader of one piece of a candidate's body.
    pub(super) fn new(register: &RegisterAt, candidate: &Candidate, piece: &Piece) -> Self {
        let Piece { operation, geometry, range } = piece.clone();
        assert!(!range.is_empty() && range.end <= geometry.size, "a piece lies in its body");
        let k = geometry.data_shards;
        let shards = preference::for_body(&register.drives, &register.route, candidate, k);
        let mut spares: VecDeque<u8> = shards.into();
        let chosen = spares.drain(..usize::from(k).min(spares.len()));
        let ready = chosen.map(ShardStream::of).collect();
        Self {
            body: Arc::new(StoredBody { register: register.clone(), operation, geometry }),
            stripe: range.start / geometry.stripe_bytes(),
            last: (range.end - 1) / geometry.stripe_bytes(),
            wanted: range,
            ready,
            spares,
            resting: Vec::new(),
            late: Vec::new(),
            lateness: [0; 16],
            failures: Vec::new(),
        }
    }

    /// The next stripe's wanted bytes; `None` behind the last one. What came before lies in the buffer.
    pub(super) async fn next_stripe(
        &mut self,
        buffer: &Buffer,
    ) -> Option<Result<Vec<Bytes>, StoreError>> {
        if self.stripe > self.last {
            return None;
        }
        let stripe = self.stripe;
        self.stripe += 1;
        let read = self.read_stripe(stripe, buffer).await;
        if let Ok(chunks) = &read {
            let came: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
            let wanted = self.wanted_of(stripe);
            assert_eq!(came, wanted.end - wanted.start, "the next stripe's bytes follow at once");
        }
        Some(read)
    }

    /// The wanted bytes of a stripe, counted from its beginning.
    fn wanted_of(&self, stripe: u64) -> Range<u64> {
        let geometry = self.body.geometry;
        let start = stripe * geometry.stripe_bytes();
        let end = start + geometry.stripe_len(stripe);
        self.wanted.start.clamp(start, end) - start..self.wanted.end.clamp(start, end) - start
    }

    async fn read_stripe(
        &mut self,
        stripe: u64,
        buffer: &Buffer,
    ) -> Result<Vec<Bytes>, StoreError> {
        let needed = self.needed(stripe);
        self.take_back(stripe);
        let payloads = self.gather(stripe, needed.clone(), buffer).await?;
        let geometry = self.body.geometry;
        let start = stripe * geometry.stripe_bytes();
        let here =
            |shards: Range<u8>| shards.into_iter().all(|s| payloads[usize::from(s)].is_some());
        if here(needed.clone()) {
            let len = u64::from(geometry.payload_len(stripe));
            let from = start + u64::from(needed.start) * len;
            let data = needed.filter_map(|shard| payloads[usize::from(shard)].clone());
            return Ok(trim(data.collect(), from, &self.wanted));
        }
        let damaged = |e| StoreError::Internal { message: format!("decode stripe failed: {e}") };
        let bytes = if geometry.stripe_len(stripe) > HEAVY_BYTES {
            let decode = move || decode_stripe(&geometry, stripe, &payloads);
            task::heavy(decode).await.map_err(damaged)?
        } else {
            decode_stripe(&geometry, stripe, &payloads).map_err(damaged)?
        };
        Ok(trim(bytes, start, &self.wanted))
    }

    /// The data shards whose blocks of a stripe have wanted bytes.
    fn needed(&self, stripe: u64) -> Range<u8> {
        let wanted = self.wanted_of(stripe);
        let len = u64::from(self.body.geometry.payload_len(stripe));
        (wanted.start / len) as u8..wanted.end.div_ceil(len) as u8
    }

    /// The last block of a data shard with wanted bytes: all but the first and the last stripe are wanted
    /// whole.
    fn last_needed(&self, shard: u8) -> u64 {
        let last = self.last;
        if self.needed(last).contains(&shard) { last } else { last.saturating_sub(1) }
    }

    /// A source that is late for `stripe` goes on by itself: others may wait for what it holds, and must not wait for this body's
    /// client. Each time it rests twice as long, or a drive that is always late would hold up every other stripe.
    fn put_off(&mut self, stripe: u64, running: FuturesUnordered<BlockFetch>) {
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

    /// Sources that were late and have answered since take their places again, from parity shards first: what is read of these
    /// has to be restored.
    fn take_back(&mut self, stripe: u64) {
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

    /// Verified payloads of one stripe, by shard: the `needed` ones, or any k.
    async fn gather(
        &mut self,
        stripe: u64,
        needed: Range<u8>,
        buffer: &Buffer,
    ) -> Result<Vec<Option<Bytes>>, StoreError> {
        let k = usize::from(self.body.geometry.data_shards);
        let rested: Vec<usize> = self.resting.iter().map(|s| self.body.slot_of(*s)).collect();
        self.failures.retain(|(slot, _)| !rested.contains(slot));
        self.spares.extend(self.resting.drain(..));
        let mut payloads: Vec<Option<Bytes>> = vec![None; usize::from(self.body.drives().n())];
        let mut running: FuturesUnordered<BlockFetch> = FuturesUnordered::new();
        // Sources whose blocks are not wanted, as long as all is well.
        let mut idle = Vec::new();
        let ready = std::mem::take(&mut self.ready);
        let lean = needed.clone().all(|shard| ready.iter().any(|source| source.shard == shard));
        for source in ready {
            if lean && !needed.contains(&source.shard) {
                idle.push(source);
            } else {
                let last = if lean { self.last_needed(source.shard) } else { self.last };
                running.push(fetch(self.body.clone(), source, stripe, last.max(stripe)));
            }
        }
        let (mut enough, mut calm) = (if lean { needed.len() } else { k }, CALM);
        loop {
            if self.ready.len() >= enough {
                let here = |source: &ShardStream| payloads[usize::from(source.shard)].is_some();
                assert!(self.ready.iter().all(here), "each source has brought its payload");
                self.ready.append(&mut idle);
                self.put_off(stripe, running);
                return Ok(payloads);
            }
            let timeout = self.body.drives().deadline(Wait::Spare(AnswerKind::Block));
            let well = match tokio::time::timeout(timeout, running.next()).await {
                Ok(Some(fetched)) => {
                    calm = CALM;
                    self.take(fetched, &mut payloads)
                }
                Err(_) if calm > 0 && buffer.lying() > 0 => {
                    calm -= 1;
                    true
                }
                Err(_) if self.spares.is_empty() && self.late.is_empty() && idle.is_empty() => {
                    // Nobody is left to ask: wait for those that were asked.
                    let Some(fetched) = running.next().await else { return Err(self.too_few()) };
                    self.take(fetched, &mut payloads)
                }
                Ok(None) if self.spares.is_empty() && self.late.is_empty() && idle.is_empty() => {
                    return Err(self.too_few());
                }
                Err(_) | Ok(None) => false,
            };
            if !well {
                enough = k;
                for source in idle.drain(..) {
                    running.push(fetch(self.body.clone(), source, stripe, self.last));
                }
                self.call_spare(stripe, &running);
            }
        }
    }

    /// Takes what a source fetched; false when it failed.
    fn take(&mut self, fetched: Fetched, payloads: &mut [Option<Bytes>]) -> bool {
        let (shard, took, result) = fetched;
        let (drives, slot) = (self.body.drives(), self.body.slot_of(shard));
        match result {
            Ok((source, payload)) => {
                drives.health.sample(slot, AnswerKind::Block, took);
                // Of an earlier stripe it has no place any more.
                if let Some(place) = payloads.get_mut(usize::from(shard)) {
                    *place = Some(payload);
                }
                self.ready.push(source);
                true
            }
            Err(error) => {
                tracing::warn!(
                    set = %drives.index, drive = %drives.place(slot), shard,
                    operation = %self.body.operation, %error, "shard not read"
                );
                self.body.unreadable(shard, &error);
                drives.learn(slot, &Err(error.clone()));
                self.failures.push((slot, describe(&error)));
                self.resting.extend(is_of_block(&error).then_some(shard));
                false
            }
        }
    }

    /// Asks one more: a spare, or else a source that was late before and may not be now.
    fn call_spare(&mut self, stripe: u64, running: &FuturesUnordered<BlockFetch>) {
        let late = &mut self.late;
        if let Some(shard) = self.spares.pop_front().or_else(|| Some(late.pop()?.fetch.shard)) {
            running.push(fetch(self.body.clone(), ShardStream::of(shard), stripe, self.last));
        }
    }

    fn too_few(&self) -> StoreError {
        let need = self.body.geometry.data_shards;
        self.body.drives().below_quorum(need, self.ready.len() as u8, &self.failures)
    }
}

/// Of the dozen blocks of a stripe one is late every few stripes, by the measure of single ones. While the client has bytes to
/// take it may be late so many times over: only what stands out is worth a spare's block.
const CALM: u8 = 3;

/// From this size on restoring a stripe takes longer than a task may hold a worker.
const HEAVY_BYTES: u64 = 256 << 10;

/// The next block of a source, verified: the one of `stripe`.
fn fetch(body: Arc<StoredBody>, source: ShardStream, stripe: u64, last: u64) -> BlockFetch {
    let shard = source.shard;
    let fetched = async move {
        let clock = &body.drives().clock;
        let begun = clock.monotonic_micros();
        let idle = body.drives().deadline(Wait::Stream);
        let fetched = tokio::time::timeout(idle, fetch_block(&body, source, stripe, last)).await;
        let took = clock.monotonic_micros().saturating_sub(begun);
        let fetched = fetched.unwrap_or_else(|_| Err(body.late(shard)));
        (shard, Duration::from_micros(took), fetched)
    };
    BlockFetch { shard, fetched: fetched.boxed() }
}

async fn fetch_block(
    body: &StoredBody,
    mut source: ShardStream,
    stripe: u64,
    last: u64,
) -> Result<(ShardStream, Bytes), DriveError> {
    let mut opened = match source.stream.take() {
        Some(opened) if opened.next == stripe && stripe <= opened.last => opened,
        _ => {
            let blocks = body.open_blocks(source.shard, stripe, last).await?;
            OpenStream { next: stripe, last, blocks }
        }
    };
    let block = body.next_block(source.shard, stripe, &mut opened.blocks).await?;
    opened.next += 1;
    source.stream = Some(opened);
    Ok((source, block))
}

/// Cuts a stripe's pieces, which begin at `start` of the body, down to what is wanted of it.
fn trim(pieces: Vec<Bytes>, start: u64, wanted: &Range<u64>) -> Vec<Bytes> {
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
