//! Reads a running fetch at its owner: from memory, and from the parts of its upload.
//!
//! The *owner* of a repository or file is the node that fetches it for the whole cluster.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::StoreError;
use holdfast_hub_source::UpstreamFile;
use http::StatusCode;
use tokio::time::timeout;

use super::{
    parts::{FileFetch, PartBytes},
    state::HubNode,
};
use crate::response::{HubChunks, HubError, HubResult};

/// The size of an *advance*: bytes that a reader gets straight from upstream while its part of the
/// fetch is queued. The first advance lets the response begin. Later ones refill the buffer from
/// which the client gets single bytes, so that it does not time out (see `with_reserve` in
/// `stream`).
const ADVANCE_BYTES: u64 = 1 << 10;
pub(super) const FIRST_ADVANCE: Duration = Duration::from_secs(3);
const NEXT_ADVANCE: Duration = Duration::from_secs(300);

/// One reader's place in a fetch.
struct FetchReader {
    hub: Arc<HubNode>,
    fetch: Arc<FileFetch>,
    left: Range<u64>,
    /// The offset from which the reader waits for the end of the fetch.
    stop: u64,
    /// The wait before the next advance. `None` if the reader gets no advances. The reader that
    /// computes the hash gets none, because it must see exactly the bytes that are stored.
    advance_after: Option<Duration>,
    chunks: HubChunks,
}

pub(super) fn read_upstream(
    hub: &HubNode,
    file: &Arc<UpstreamFile>,
    range: Range<u64>,
) -> HubChunks {
    let counters = hub.config.counters.clone();
    let chunks = file.read(range).inspect_ok(move |chunk| {
        counters.bytes.fetch_add(chunk.len() as u64, Relaxed);
    });
    chunks.err_into().boxed()
}

/// Streams the bytes of `left` below `stop`, and waits for the end of the fetch if `left` goes
/// beyond `stop`. The stream ends early once the file is stored, and fails if the fetch fails.
pub(super) fn read_fetch(
    hub: &Arc<HubNode>,
    fetch: Arc<FileFetch>,
    left: Range<u64>,
    stop: u64,
    advance_after: Option<Duration>,
) -> HubChunks {
    let chunks = stream::empty().boxed();
    let reader = FetchReader { hub: hub.clone(), fetch, left, stop, advance_after, chunks };
    stream::try_unfold(reader, |reader| reader.next_chunk().boxed()).boxed()
}

impl FetchReader {
    async fn next_chunk(mut self) -> HubResult<Option<(Bytes, Self)>> {
        while self.left.start < self.left.end {
            match self.chunks.try_next().await {
                Ok(Some(chunk)) => {
                    self.left.start += chunk.len() as u64;
                    self.advance_after = self.advance_after.and(Some(NEXT_ADVANCE));
                    return Ok(Some((chunk, self)));
                }
                Ok(None) => match self.open().await? {
                    Some(chunks) => self.chunks = chunks,
                    None => break,
                },
                // The parts of an upload vanish when it is completed or aborted.
                Err(error) if error.code == "PartUnreadable" && self.advance_after.is_some() => {
                    let mut progress = self.fetch.progress.subscribe();
                    let ended = progress.wait_for(|it| it.outcome.is_some());
                    let outcome = timeout(FIRST_ADVANCE, ended).await.ok().and_then(Result::ok);
                    return outcome.and_then(|it| it.outcome.clone()).ok_or(error)?.map(|()| None);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Waits for the next bytes. `None` once the file is stored.
    async fn open(&mut self) -> HubResult<Option<HubChunks>> {
        let fetch = &self.fetch;
        let range = self.left.start..self.left.end.min(self.stop);
        let is_held_back = range.start >= range.end;
        let mut progress = fetch.progress.subscribe();
        if !is_held_back {
            fetch.want(range.start);
        }
        loop {
            let mut found = None;
            let arriving = progress.wait_for(|it| {
                found = if is_held_back { None } else { fetch.find(it, &range) };
                found.is_some() || it.outcome.is_some()
            });
            let arrived = timeout(self.advance_after.unwrap_or(NEXT_ADVANCE), arriving).await;
            if let Some(outcome) = arrived.ok().and_then(|it| it.ok()?.outcome.clone()) {
                return outcome.map(|()| None);
            }
            let may_advance = self.advance_after.is_some()
                && !is_held_back
                && fetch.upstream.has_ranges() != Some(false);
            match found {
                Some(bytes) => return Ok(Some(self.read_part(bytes))),
                None if may_advance && fetch.is_queued(range.start) => {
                    let advance = range.start..range.end.min(range.start + ADVANCE_BYTES);
                    return Ok(Some(read_upstream(&self.hub, &fetch.upstream, advance)));
                }
                None => {}
            }
        }
    }

    fn read_part(&self, bytes: PartBytes) -> HubChunks {
        let (upload, number, etag, range) = match bytes {
            PartBytes::Memory(chunk) => return stream::iter([Ok(chunk)]).boxed(),
            PartBytes::Upload { upload, number, etag, range } => (upload, number, etag, range),
        };
        let bucket = self.hub.bucket.clone();
        let key = self.fetch.request.key();
        let opening = async move {
            let reading =
                bucket.store().read_part(&bucket.name, key.as_bytes(), upload, number, range);
            let (found, body) = reading.await?;
            // Another owner may have written the part again.
            let is_same = found.part.etag == etag.trim_matches('"');
            if is_same { Ok(body) } else { Err(StoreError::InvalidPart { number }) }
        };
        let unreadable = |error: StoreError| {
            HubError::new(StatusCode::SERVICE_UNAVAILABLE, "PartUnreadable", error.to_string())
        };
        opening.try_flatten_stream().map_err(unreadable).boxed()
    }
}
