//! The body of a response that the upstream has authorized: from the cache, or from a fetch.
//!
//! If a piece turns out to be missing or corrupt, or a node fails in the middle of a fetch, the
//! reader sends the client's request again, and continues only if the object is still the same.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::stream;
use holdfast_remote::{StreamFailure, StreamedBody};
use http::{HeaderValue, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::{sync::mpsc, task::JoinHandle};

use crate::{
    blocks::PieceStore,
    content::{NamedContent, piece_at},
    fetch::{SharedFetch, SharedFetches},
    limits::{LEAVE_FETCH_EVERY_BYTES, READ_AHEAD_PIECES, REFETCHES_MAX},
    memory::CachedPiece,
    request::CacheableGet,
    upstream::UpstreamNodes,
};

/// The places that bytes can come from.
pub(crate) struct ReaderSources {
    pub(crate) blocks: PieceStore,
    pub(crate) fetches: SharedFetches,
    pub(crate) upstream: UpstreamNodes,
}

/// Bytes to read, and the fetch to begin with if some are not cached.
pub(crate) struct PlannedRead {
    pub(crate) content: NamedContent,
    pub(crate) range: Range<u64>,
    pub(crate) fetch: Option<Arc<SharedFetch>>,
}

struct ResponseReader {
    sources: Arc<ReaderSources>,
    get: CacheableGet,
    read: PlannedRead,
    /// The offset of the client's next byte.
    offset: u64,
    /// The pieces from `offset` up to here were found cached, and are not checked again.
    first_missing: u64,
    /// Lookups of the following pieces.
    ahead: VecDeque<(Range<u64>, JoinHandle<Option<CachedPiece>>)>,
}

impl ReaderSources {
    /// A plan, if every piece of `range` is cached or about to arrive.
    pub(crate) fn plan(&self, content: NamedContent, range: Range<u64>) -> Option<PlannedRead> {
        let mut first_fetch = None;
        let mut offset = range.start;
        while offset < range.end {
            let piece = piece_at(offset, &range);
            offset = piece.end;
            if self.blocks.may_have(content, &piece) {
                continue;
            }
            match self.fetches.find(content, &piece) {
                Some(fetch) => {
                    offset = fetch.end();
                    first_fetch.get_or_insert(fetch);
                }
                // A fetch may have completed the piece between the two lookups.
                None if self.blocks.may_have(content, &piece) => {}
                None => return None,
            }
        }
        Some(PlannedRead { content, range, fetch: first_fetch })
    }

    /// The body for `get`. It is read by a task of its own, because a connection stops polling its
    /// body while the client pauses, and a fetch that this body had locked would pause with it.
    pub(crate) fn body(self: Arc<Self>, get: CacheableGet, read: PlannedRead) -> StreamedBody {
        let (sender, mut receiver) = mpsc::channel(1);
        let offset = read.range.start;
        let mut reader = ResponseReader {
            sources: self,
            get,
            read,
            offset,
            first_missing: 0,
            ahead: VecDeque::new(),
        };
        tokio::spawn(async move {
            tokio::select! {
                () = reader.send_all(&sender) => {}
                () = sender.closed() => {}
            }
            reader.record_read();
        });
        StreamedBody::new(StreamBody::new(stream::poll_fn(move |cx| receiver.poll_recv(cx))))
    }
}

impl ResponseReader {
    async fn send_all(&mut self, sender: &mpsc::Sender<Result<Frame<Bytes>, StreamFailure>>) {
        while self.offset < self.read.range.end {
            let Ok(slot) = sender.reserve().await else { return };
            self.leave_needless_fetch();
            match self.next_bytes().await {
                Ok(mut bytes) => {
                    bytes.truncate((self.read.range.end - self.offset) as usize);
                    self.offset += bytes.len() as u64;
                    slot.send(Ok(Frame::data(bytes)));
                }
                Err(why) => {
                    let name = &self.get.name;
                    tracing::warn!("a download of {name} was aborted and must be retried: {why}");
                    return slot.send(Err(why.into()));
                }
            }
        }
    }

    /// Keeps one missing block, or a short bypass of the disk, from bringing the whole rest of a
    /// long file over the network.
    fn leave_needless_fetch(&mut self) {
        if self.read.fetch.is_none() || !self.offset.is_multiple_of(LEAVE_FETCH_EVERY_BYTES) {
            return;
        }
        let PlannedRead { content, range, .. } = &self.read;
        self.first_missing = self.first_missing.max(self.offset);
        while self.first_missing < range.end {
            let piece = piece_at(self.first_missing, range);
            if !self.sources.blocks.may_have(*content, &piece) {
                return;
            }
            self.first_missing = piece.end;
        }
        self.first_missing = 0;
        self.read.fetch = None;
    }

    async fn next_bytes(&mut self) -> Result<Bytes, String> {
        let sources = self.sources.clone();
        let content = self.read.content;
        let piece = piece_at(self.offset, &self.read.range);
        let rest = self.offset..piece.end;
        let mut failure = "the cache is too small to share a fetch".to_owned();
        let mut refetches = 0;
        let mut claim = None;
        let mut has_waited = false;
        loop {
            if let Some(fetch) = self.read.fetch.as_ref().filter(|it| it.will_bring(rest.start)) {
                claim = None;
                // A second stall means that the store is slow, not the connection.
                let impatient = (!has_waited).then_some(&sources.upstream);
                match fetch.read(&sources.blocks, rest.start, impatient).await {
                    Ok(Some(bytes)) => return Ok(bytes),
                    Ok(None) => {}
                    Err(why) => failure = why,
                }
            }
            // The fetches come first, because a piece moves from there to the blocks.
            let fetch = sources.fetches.find(content, &rest);
            if let Some(cached) = self.read_cached(&piece).await {
                return Ok(cached.slice(&rest).bytes);
            }
            if fetch.is_some() {
                self.read.fetch = fetch;
            } else if !has_waited {
                // The readers that shared a failed fetch also share the next one.
                has_waited = true;
                claim = sources.fetches.claim(format!("{:?} {piece:?}", content.id)).await;
            } else if refetches < REFETCHES_MAX {
                refetches += 1;
                self.read.fetch = None;
                self.read.fetch = Some(self.refetch(piece.start).await?);
                drop(claim.take());
            } else {
                return Err(failure);
            }
        }
    }

    async fn read_cached(&mut self, piece: &Range<u64>) -> Option<CachedPiece> {
        let PlannedRead { content, range, .. } = &self.read;
        let content = *content;
        let started = self.ahead.pop_front().filter(|(started, _)| started == piece);
        if started.is_none() {
            self.ahead.clear();
        }
        let mut next = self.ahead.back().map_or(piece.end, |(last, _)| last.end);
        while next < range.end && self.ahead.len() < READ_AHEAD_PIECES {
            let piece = piece_at(next, range);
            if !self.sources.blocks.may_have(content, &piece) {
                break;
            }
            next = piece.end;
            let sources = self.sources.clone();
            let key = piece.clone();
            let wanted = range.clone();
            let lookup = async move { sources.blocks.get(content, &piece, &wanted).await };
            self.ahead.push_back((key, tokio::spawn(lookup)));
        }
        if let Some((_, lookup)) = started
            && let Ok(Some(found)) = lookup.await
        {
            return Some(found);
        }
        self.sources.blocks.get(content, piece, range).await
    }

    /// Sends the client's request again. It starts at `start`, unless its range is signed.
    async fn refetch(&mut self, start: u64) -> Result<Arc<SharedFetch>, String> {
        let end = self.read.range.end;
        let mut request = self.get.request.clone();
        if !request.signs("range") {
            let range = HeaderValue::try_from(format!("bytes={start}-{}", end - 1));
            request.headers.insert(header::RANGE, range.expect("digits are a valid value"));
        }
        let response = self.sources.upstream.send(&request, Bytes::new()).await;
        let (head, body) = response.map_err(|error| error.to_string())?.into_parts();
        match NamedContent::of_response(&self.get.name, head.status, &head.headers) {
            Some((content, range))
                if content == self.read.content && range.start <= start && end <= range.end =>
            {
                Ok(self.sources.fetches.start(content, range, start, body))
            }
            _ if head.status.is_success() => Err("the object has changed".to_owned()),
            _ => Err(format!("the upstream returned {} for the rest", head.status)),
        }
    }

    fn record_read(&self) {
        let taken = self.read.range.start..self.offset;
        if let Some(disk) = self.sources.blocks.disk.as_ref().filter(|_| !taken.is_empty()) {
            disk.record_read(self.read.content, &taken);
        }
    }
}
