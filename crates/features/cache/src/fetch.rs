//! Lets readers of the same bytes share one response of the upstream.
//!
//! A *fetch* has no task of its own. The reader that is furthest ahead pulls the next bytes, and
//! the others find them in the cache. A reader that pauses or leaves therefore delays no other, and
//! the fetch ends with its last reader.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::{
    blocks::PieceStore,
    content::{NamedContent, piece_at},
    limits::{JOIN_DISTANCE_BYTES, SHARE_TIMEOUT},
    memory::CachedPiece,
    node::UpstreamBody,
    pace::FetchPace,
    upstream::UpstreamNodes,
};

/// The fetches in progress, and the requests that will probably become one.
#[derive(Default)]
pub(crate) struct SharedFetches {
    /// Each with the range of the group that it is reserved for, if any.
    running: Mutex<Vec<(Weak<SharedFetch>, Option<Range<u64>>)>>,
    /// A channel closes when the request's response has begun.
    requested: Mutex<HashMap<String, watch::Receiver<()>>>,
}

/// Makes equal requests wait until it is dropped.
pub(crate) struct FetchClaim<'a> {
    fetches: &'a SharedFetches,
    name: String,
    _open: watch::Sender<()>,
}

pub(crate) struct SharedFetch {
    content: NamedContent,
    range: Range<u64>,
    /// The offset that its first reader needs. A signed range may begin long before that.
    needed_from: u64,
    current: Mutex<ArrivingPiece>,
    /// Set while it is so silent or slow that its readers try to replace it.
    is_stalled: AtomicBool,
    /// Locked by the reader that waits for the upstream.
    source: tokio::sync::Mutex<FetchSource>,
}

/// The piece that is being received. After a failure, it starts at the end of the range.
struct ArrivingPiece {
    start: u64,
    bytes: Vec<u8>,
}

struct FetchSource {
    body: UpstreamBody,
    /// Received bytes that follow those of the current piece.
    rest: Bytes,
    pace: FetchPace,
}

impl SharedFetches {
    /// Announces a request. If another one with this name awaits its response, this waits for that
    /// response instead, and returns `None`.
    pub(crate) async fn claim(&self, name: String) -> Option<FetchClaim<'_>> {
        let mut other = {
            let mut requested = self.requested.lock();
            let Some(other) = requested.get(&name) else {
                let (open, closed) = watch::channel(());
                requested.insert(name.clone(), closed);
                return Some(FetchClaim { fetches: self, name, _open: open });
            };
            other.clone()
        };
        let _ = timeout(SHARE_TIMEOUT, other.changed()).await;
        None
    }

    /// Lets other readers find a fetch: those of `group`, or else all.
    pub(crate) fn share(&self, fetch: &Arc<SharedFetch>, group: Option<&Range<u64>>) {
        let mut running = self.running.lock();
        running.retain(|(fetch, _)| fetch.strong_count() > 0);
        running.push((Arc::downgrade(fetch), group.cloned()));
    }

    /// A fetch that will soon bring `piece` to a reader in `group`.
    pub(crate) fn find(
        &self,
        content: NamedContent,
        piece: &Range<u64>,
        group: Option<&Range<u64>>,
    ) -> Option<Arc<SharedFetch>> {
        let is_near = |fetch: &Arc<SharedFetch>| {
            fetch.content == content && piece.end <= fetch.range.end && !fetch.is_stalled() && {
                let start = fetch.position();
                (start..=start.max(fetch.needed_from) + JOIN_DISTANCE_BYTES).contains(&piece.start)
            }
        };
        let running = self.running.lock();
        let open = running.iter().filter(|(_, only)| only.is_none() || only.as_ref() == group);
        open.filter_map(|(fetch, _)| fetch.upgrade()).find(is_near)
    }

    /// The bytes of `content` that each fetch has yet to bring.
    pub(crate) fn rests(&self, content: NamedContent) -> Vec<Range<u64>> {
        let running = self.running.lock();
        let fetches = running.iter().filter_map(|(fetch, _)| fetch.upgrade());
        let rests = fetches.filter(|it| it.content == content).map(|it| it.position()..it.end());
        rests.filter(|rest| !rest.is_empty()).collect()
    }
}

impl Drop for FetchClaim<'_> {
    fn drop(&mut self) {
        self.fetches.requested.lock().remove(&self.name);
    }
}

impl SharedFetch {
    /// The fetch of a body that carries `range` of `content`.
    pub(crate) fn new(
        content: NamedContent,
        range: Range<u64>,
        needed_from: u64,
        body: UpstreamBody,
        pace: FetchPace,
    ) -> Arc<Self> {
        let current = Mutex::new(ArrivingPiece::at(range.start));
        let source = FetchSource { body, rest: Bytes::new(), pace }.into();
        let is_stalled = AtomicBool::new(false);
        Arc::new(Self { content, range, needed_from, current, is_stalled, source })
    }

    /// The start of the piece that is being received.
    pub(crate) fn position(&self) -> u64 {
        self.current.lock().start
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Relaxed)
    }

    pub(crate) const fn end(&self) -> u64 {
        self.range.end
    }

    /// Whether the byte at `offset` is still to come, or in the current piece.
    pub(crate) fn will_bring(&self, offset: u64) -> bool {
        (self.position()..self.range.end).contains(&offset)
    }

    /// Some bytes from `offset` on, as soon as they arrive. `None` if the fetch has passed them.
    /// Every complete piece is added to `blocks`. Cancelling this call loses nothing. With
    /// `impatient`, which has the reader's earlier stalls, the call also fails if the fetch stalls.
    /// The fetch can still be read after that.
    pub(crate) async fn read(
        &self,
        blocks: &PieceStore,
        offset: u64,
        impatient: Option<(&UpstreamNodes, u32)>,
    ) -> Result<Option<Bytes>, String> {
        if let Some(arrived) = self.copy_arrived(offset) {
            return Ok(Some(arrived));
        }
        let check_stall = || match impatient {
            Some(_) if self.is_stalled() => Err("the response has stalled".to_owned()),
            _ => Ok(()),
        };
        check_stall()?;
        let mut source = self.source.lock().await;
        while self.will_bring(offset) {
            if let Some(arrived) = self.copy_arrived(offset) {
                return Ok(Some(arrived));
            }
            if source.rest.is_empty() {
                check_stall()?;
                let fail = |_: &String| *self.current.lock() = ArrivingPiece::at(self.range.end);
                let began_micros = source.pace.now_micros();
                let chunk = match impatient {
                    Some((nodes, stalls)) => nodes.unless_stalled(&mut source.body, stalls).await,
                    None => Some(source.body.next_chunk().await),
                };
                self.is_stalled.store(chunk.is_none(), Relaxed);
                let Some(chunk) = chunk else { continue };
                source.rest = chunk.inspect_err(fail)?;
                let bytes = source.rest.len() as u64;
                let left_bytes = (self.range.end - offset).saturating_sub(bytes);
                let total_bytes = self.range.end - self.range.start;
                if source.pace.is_crawling(began_micros, bytes, left_bytes, total_bytes) {
                    self.is_stalled.store(true, Relaxed);
                }
            }
            let added = self.append(blocks, &mut source.rest);
            if offset < added.range().end {
                return Ok(Some(added.slice(&(offset..added.range().end)).bytes));
            }
        }
        Ok(None)
    }

    fn copy_arrived(&self, offset: u64) -> Option<Bytes> {
        let current = self.current.lock();
        let arrived = current.bytes.get(offset.checked_sub(current.start)? as usize..)?;
        (!arrived.is_empty()).then(|| Bytes::copy_from_slice(arrived))
    }

    /// Moves as much of `rest` into the current piece as belongs there, and returns that.
    fn append(&self, blocks: &PieceStore, rest: &mut Bytes) -> CachedPiece {
        let mut current = self.current.lock();
        let piece = piece_at(current.start, &self.range);
        let start = piece.start + current.bytes.len() as u64;
        let missing = (piece.end - start) as usize;
        let added = rest.split_to(missing.min(rest.len()));
        current.bytes.reserve_exact(missing);
        current.bytes.extend_from_slice(&added);
        if added.len() == missing {
            // The lock is kept, so that no reader finds the piece in neither place.
            let bytes = std::mem::replace(&mut *current, ArrivingPiece::at(piece.end)).bytes.into();
            blocks.insert(self.content, CachedPiece { start: piece.start, bytes }, &self.range);
        }
        CachedPiece { start, bytes: added }
    }
}

impl ArrivingPiece {
    const fn at(start: u64) -> Self {
        Self { start, bytes: Vec::new() }
    }
}
