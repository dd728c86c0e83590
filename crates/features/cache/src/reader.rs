//! The body of a response that the upstream has authorized: from the cache, or from a fetch.
//!
//! If a piece turns out to be missing or corrupt, or a node fails in the middle of a fetch, the
//! reader sends the client's request again, and continues only if the object is still the same.
//! Otherwise it continues with a spare response, if there is one.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use holdfast_remote::{StreamFailure, StreamedBody};
use http::{HeaderValue, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    task::JoinHandle,
};

use crate::{
    content::{piece_at, pieces},
    fetch::SharedFetch,
    limits::{
        BLOCK_BYTES, LEAVE_FETCH_EVERY_BYTES, LONG_RUN_BYTES, READ_AHEAD_RUNS, REFETCHES_MAX,
        SKIPPED_BYTES_MIN, STALLS_MAX,
    },
    memory::CachedPiece,
    plan::{PlannedRead, ReaderSources},
    request::CacheableGet,
};

struct ResponseReader {
    sources: Arc<ReaderSources>,
    get: CacheableGet,
    read: PlannedRead,
    /// The fetch that the reader is using.
    fetch: Option<Arc<SharedFetch>>,
    /// The offset of the client's next byte.
    offset: u64,
    /// The pieces from `offset` up to here were found cached, and are not checked again.
    first_missing: u64,
    /// Lookups of the following runs.
    ahead: VecDeque<(Range<u64>, JoinHandle<Vec<CachedPiece>>)>,
    /// Without it, each run has one piece.
    long_runs: Option<Arc<OwnedSemaphorePermit>>,
}

/// The frames of one run, and the permit that covers their memory until they are sent.
type SentRun = (Vec<Result<Frame<Bytes>, StreamFailure>>, Option<Arc<OwnedSemaphorePermit>>);

impl ReaderSources {
    /// The body for `get`. It is read by a task of its own, because a connection stops polling its
    /// body while the client pauses, and a fetch that this body had locked would pause with it.
    pub(crate) fn body(self: Arc<Self>, get: CacheableGet, mut read: PlannedRead) -> StreamedBody {
        let (sender, mut receiver) = mpsc::channel(1);
        let offset = read.range.start;
        let fetch = (!read.fetches.is_empty()).then(|| read.fetches.remove(0));
        let mut reader = ResponseReader {
            sources: self,
            get,
            read,
            fetch,
            offset,
            first_missing: 0,
            ahead: VecDeque::new(),
            long_runs: None,
        };
        tokio::spawn(async move {
            tokio::select! {
                () = reader.send_all(&sender) => {}
                () = sender.closed() => {}
            }
            reader.record_read();
        });
        let runs = stream::poll_fn(move |cx| receiver.poll_recv(cx));
        StreamedBody::new(StreamBody::new(runs.flat_map(|(frames, permit): SentRun| {
            stream::iter(frames).inspect(move |_| {
                let _held = &permit;
            })
        })))
    }
}

impl ResponseReader {
    async fn send_all(&mut self, sender: &mpsc::Sender<SentRun>) {
        while self.offset < self.read.range.end {
            let Ok(slot) = sender.reserve().await else { return };
            self.leave_needless_fetch();
            match self.next_bytes().await {
                Ok(mut run) => {
                    for bytes in &mut run {
                        bytes.truncate((self.read.range.end - self.offset) as usize);
                        self.offset += bytes.len() as u64;
                    }
                    if let Some(held) = &mut self.read.held {
                        held.release_before(self.offset);
                    }
                    let frames = run.into_iter().map(|bytes| Ok(Frame::data(bytes)));
                    slot.send((frames.collect(), self.long_runs.clone()));
                }
                Err(why) => {
                    let name = &self.get.name;
                    tracing::warn!("a download of {name} was aborted and must be retried: {why}");
                    return slot.send((vec![Err(why.into())], None));
                }
            }
        }
    }

    /// Keeps one missing block, a short bypass of the disk, or the unfinished work of the warmer
    /// from bringing all of a long file over the network.
    fn leave_needless_fetch(&mut self) {
        if self.fetch.is_none() || !self.offset.is_multiple_of(LEAVE_FETCH_EVERY_BYTES) {
            return;
        }
        let PlannedRead { content, range, held, spares, .. } = &mut self.read;
        self.first_missing = self.first_missing.max(self.offset);
        while self.first_missing < range.end {
            let piece = piece_at(self.first_missing, range);
            if !self.sources.blocks.may_have(*content, &piece) {
                break;
            }
            self.first_missing = piece.end;
        }
        let is_complete = self.first_missing == range.end;
        let is_long = self.first_missing - self.offset >= SKIPPED_BYTES_MIN;
        if !(is_complete || (is_long && self.get.can_narrow())) {
            return;
        }
        self.first_missing = 0;
        let Some(fetch) = self.fetch.take() else { return };
        if is_complete && held.is_none() {
            *held = self.sources.blocks.hold(*content, &(self.offset..range.end));
        }
        if !is_complete || held.is_none() {
            spares.add(fetch);
        }
    }

    async fn next_bytes(&mut self) -> Result<Vec<Bytes>, String> {
        let sources = self.sources.clone();
        let content = self.read.content;
        let piece = piece_at(self.offset, &self.read.range);
        let rest = self.offset..piece.end;
        let mut failure = "the cache is too small to share a fetch".to_owned();
        let mut refetches = 0;
        let mut stalls = 0;
        let mut claim = None;
        let mut has_waited = false;
        loop {
            if let Some(fetch) = self.fetch.clone().filter(|it| it.will_bring(rest.start)) {
                claim = None;
                let impatient = (stalls < STALLS_MAX).then_some((&sources.upstream, stalls));
                match fetch.read(&sources.blocks, rest.start, impatient).await {
                    Ok(Some(bytes)) => return Ok(vec![bytes]),
                    Ok(None) => {}
                    Err(why) => failure = why,
                }
                if fetch.is_stalled() {
                    stalls += 1;
                    self.fetch = None;
                    self.read.spares.add(fetch);
                }
            }
            // The fetches come first, because a piece moves from there to the blocks.
            let fetch = sources.fetches.find(content, &rest, self.read.spares.group.as_ref());
            let mut cached = self.read_cached(&piece).await;
            if let Some(first) = cached.first_mut() {
                *first = first.slice(&rest);
                return Ok(cached.into_iter().map(|piece| piece.bytes).collect());
            }
            if fetch.is_some() {
                self.fetch = fetch;
            } else if !has_waited {
                // The readers that shared a failed fetch also share the next one.
                has_waited = true;
                claim = sources.fetches.claim(format!("{:?} {piece:?}", content.id)).await;
            } else if refetches < REFETCHES_MAX {
                refetches += 1;
                self.fetch = None;
                if let Err(why) = self.refetch(piece.start, stalls > 0).await {
                    failure = why;
                    refetches = REFETCHES_MAX;
                }
                drop(claim.take());
            } else if let Some(spare) = self.read.spares.take(rest.start) {
                // Nothing could replace it, so it may take as long as it needs.
                stalls = STALLS_MAX;
                self.fetch = Some(spare);
            } else {
                return Err(failure);
            }
        }
    }

    /// The run that begins with `piece`. It is empty if that is not cached.
    async fn read_cached(&mut self, piece: &Range<u64>) -> Vec<CachedPiece> {
        let PlannedRead { content, range, .. } = &self.read;
        let content = *content;
        if self.long_runs.is_none() && piece.end < range.end {
            let permit = self.sources.long_readers.clone().try_acquire_owned();
            self.long_runs = permit.ok().map(Arc::new);
        }
        let started = self.ahead.pop_front().filter(|(run, _)| run.start == piece.start);
        if started.is_none() {
            self.ahead.clear();
        }
        let run = started.as_ref().map(|(run, _)| run.clone()).or_else(|| self.run_at(piece.start));
        let run = run.unwrap_or_else(|| piece.clone());
        let mut next = self.ahead.back().map_or(run.end, |(last, _)| last.end);
        while self.ahead.len() < READ_AHEAD_RUNS
            && let Some(run) = self.run_at(next)
            && !pieces(&run).all(|piece| self.sources.blocks.is_in_memory(content, &piece))
        {
            next = run.end;
            let sources = self.sources.clone();
            let key = run.clone();
            let wanted = range.clone();
            let lookup = async move { sources.blocks.get(content, &run, &wanted).await };
            self.ahead.push_back((key, tokio::spawn(lookup)));
        }
        if let Some((_, lookup)) = started
            && let Ok(found) = lookup.await
            && !found.is_empty()
        {
            return found;
        }
        self.sources.blocks.get(content, &run, range).await
    }

    /// The run that begins at `start`, if that is cached. It ends at a multiple of its longest
    /// length, so that the reader stops wherever it may leave its fetch.
    fn run_at(&self, start: u64) -> Option<Range<u64>> {
        let PlannedRead { content, range, .. } = &self.read;
        let bytes_max = if self.long_runs.is_some() { LONG_RUN_BYTES } else { BLOCK_BYTES };
        let longest = start..(start + 1).next_multiple_of(bytes_max).min(range.end);
        let cached = pieces(&longest).take_while(|it| self.sources.blocks.may_have(*content, it));
        Some(start..cached.last()?.end)
    }

    /// Sends the client's request again. It starts at `start`, if its range can be changed.
    async fn refetch(&mut self, start: u64, has_stalled: bool) -> Result<(), String> {
        let end = self.read.range.end;
        let mut request = self.get.request.clone();
        if self.get.can_narrow() {
            let range = HeaderValue::try_from(format!("bytes={start}-{}", end - 1));
            request.headers.insert(header::RANGE, range.expect("digits are a valid value"));
        }
        let upstream = &self.sources.upstream;
        let response = if has_stalled {
            upstream.send_unpooled(&request).await
        } else {
            upstream.send(&request, Bytes::new()).await
        };
        let (head, body) = response.map_err(|error| error.to_string())?.into_parts();
        match self.get.content_of(head.status, &head.headers) {
            Some((content, range))
                if content == self.read.content && range.start <= start && end <= range.end =>
            {
                let pace = self.sources.pace.watch(false);
                let fetch = SharedFetch::new(content, range, start, body, pace);
                self.sources.fetches.share(&fetch, self.read.spares.group.as_ref());
                self.fetch = Some(fetch);
                // The reader has a response of its own again.
                drop(self.read.spares.take(self.offset));
                Ok(())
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
