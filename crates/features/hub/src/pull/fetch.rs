//! Starts or joins a file's *fetch*, its download from the upstream hub. This runs at the file's
//! *owner*, the node that fetches it for the whole cluster.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::RepoOrigin;
use holdfast_hub_source::{UpstreamCommit, UpstreamFile};

use super::{
    calls::FileRequest,
    commits,
    parts::{FileFetch, TAIL_BYTES},
    reader::{self, FIRST_ADVANCE},
    state::HubNode,
    transfer::{self, is_wasted},
};
use crate::response::{HubChunks, HubError, HubResult};

/// The pause before a file is fetched again after a lasting failure (see `is_wasted`). It outlasts
/// the retries of clients, which would otherwise have a corrupt or oversized file downloaded for
/// ever.
const PAUSE_MICROS: u64 = 30_000_000;

const RUNNING_MAX: usize = 1024;
const ENDED_MAX: usize = 100;

/// Serves [`super::calls::OwnerCall::File`].
pub(super) async fn serve_file(
    hub: &Arc<HubNode>,
    request: FileRequest,
    range: Option<Range<u64>>,
) -> HubResult<HubChunks> {
    let size = request.file.size;
    let fetch = join(hub, request).await?;
    if fetch.request.file.size != size {
        return Err(HubError::unavailable("another commit lists this content with another size"));
    }
    let (left, stop) = match range.filter(|range| range.start < range.end) {
        Some(range) => (range, size.saturating_sub(TAIL_BYTES)),
        None => (0..1, 0),
    };
    started(reader::read_fetch(hub, fetch, left, stop, Some(FIRST_ADVANCE))).await
}

/// Serves a small range: from the file's running fetch if those bytes have arrived, and otherwise
/// from upstream. A range that may resume an unverified download goes to [`serve_file`] instead.
pub(super) async fn peek(
    hub: &Arc<HubNode>,
    request: FileRequest,
    range: Range<u64>,
    may_resume: bool,
) -> HubResult<HubChunks> {
    // The client may have got the earlier bytes from an unverified fetch, so the end of the file is
    // held back until the hash has matched.
    if may_resume && has_unverified(hub, &request.key(), range.start) {
        return serve_file(hub, request, Some(range)).await;
    }
    let size = request.file.size;
    let running = hub.fetches.lock().running.get(&request.key()).cloned();
    let Some(fetch) = running.filter(|fetch| fetch.request.file.size == size) else {
        let file = open_upstream(hub, &request).await?;
        let began_micros = hub.now_micros();
        let chunks = started(reader::read_upstream(hub, &file, range)).await;
        hub.note_reach(began_micros, &chunks);
        return chunks;
    };
    let has = |offset| fetch.find(&fetch.progress.borrow(), &(offset..offset + 1)).is_some();
    if has(range.start) && has(range.end - 1) {
        return started(reader::read_fetch(hub, fetch, range, size, None)).await;
    }
    // If upstream ignores ranges, the fetch reads all parts from one long response. This request
    // then opens the file separately, so that it does not consume that response.
    let file = match fetch.upstream.has_ranges() {
        Some(false) => open_upstream(hub, &request).await?,
        _ => fetch.upstream.clone(),
    };
    started(reader::read_upstream(hub, &file, range)).await
}

/// Whether a running or failed fetch has got this many bytes of a file.
fn has_unverified(hub: &HubNode, key: &str, bytes: u64) -> bool {
    let fetches = hub.fetches.lock();
    let ended = || fetches.ended.iter().find(|it| it.request.key() == key);
    fetches.running.get(key).or_else(ended).is_some_and(|fetch| {
        let progress = fetch.progress.borrow();
        progress.fetched_bytes >= bytes && !matches!(progress.outcome, Some(Ok(())))
    })
}

async fn open_upstream(hub: &Arc<HubNode>, request: &FileRequest) -> HubResult<Arc<UpstreamFile>> {
    let FileRequest { repository, commit, path, file, .. } = request;
    let upstream = hub.upstream()?.clone();
    let refuse =
        |why| Err(HubError::forbidden(format!("{} is not stored, and {why}", request.named_key())));
    if !hub.allows(repository, false).await? {
        return refuse("its repository is not in HOLDFAST_HUB_ALLOW");
    } else if hub.origin(repository).await? != RepoOrigin::Upstream {
        return refuse("its repository is local; add the file with `adminctl hub import`");
    }
    // Any writer of the bucket can store a commit's list of files, so a list does not prove that
    // the upstream token may be used for this repository.
    if upstream.token.is_some() {
        let found = commits::resolve(hub, repository, commit).await;
        let found = found.map_err(|error| error.context("FetchFailed", path))?;
        commits::check_allowed(hub, repository, &found).await?;
    }
    let source =
        UpstreamCommit { hub: upstream, repository: repository.clone(), commit: commit.clone() };
    Ok(source.file(path, file.size))
}

/// Returns the file's running fetch, or starts one. The fetch continues if the caller leaves.
async fn join(hub: &Arc<HubNode>, request: FileRequest) -> HubResult<Arc<FileFetch>> {
    let key = request.key();
    if let Some(fetch) = hub.fetches.lock().running.get(&key) {
        return Ok(fetch.clone());
    }
    let upstream = open_upstream(hub, &request).await?;
    let mut fetches = hub.fetches.lock();
    if let Some(fetch) = fetches.running.get(&key) {
        return Ok(fetch.clone());
    }
    if let Some(last) = fetches.ended.iter().find(|it| it.request.key() == key) {
        let progress = last.progress.borrow();
        if let Some(Err(error)) = &progress.outcome
            && is_wasted(error)
            && !request.is_for_pull
            && hub.now_micros() - progress.ended_micros < PAUSE_MICROS
        {
            return Err(error.clone());
        }
    }
    if fetches.running.len() >= RUNNING_MAX {
        return Err(HubError::unavailable("too many files are being fetched; try again"));
    }
    let fetch = Arc::new(FileFetch::new(request, upstream, hub.bucket.now_seconds()));
    fetches.running.insert(key, fetch.clone());
    hub.config.counters.running.fetch_add(1, Relaxed);
    let hub = hub.clone();
    let running = fetch.clone();
    tokio::spawn(async move {
        let workers = &hub.bucket.gateway.services().workers;
        let outcome = workers.catch_panic("hub-cleanup", transfer::copy_file(&hub, &running)).await;
        end(&hub, running, outcome.unwrap_or_else(|panic| Err(HubError::unavailable(panic))));
    });
    Ok(fetch)
}

fn end(hub: &HubNode, fetch: Arc<FileFetch>, outcome: HubResult<()>) {
    let FileRequest { repository, path, .. } = &fetch.request;
    let what = || format!("cannot fetch {path} of {}", repository.url_path());
    let outcome = outcome.map_err(|error| error.context("FetchFailed", what()));
    let counters = &hub.config.counters;
    counters.running.fetch_sub(1, Relaxed);
    if let Err(error) = &outcome {
        counters.failed.fetch_add(1, Relaxed);
        tracing::warn!("{error}");
    }
    let key = fetch.request.key();
    let mut fetches = hub.fetches.lock();
    fetch.progress.send_modify(|progress| {
        progress.parts = Vec::new();
        progress.waits_for = "";
        progress.outcome = Some(outcome);
        progress.ended_micros = hub.now_micros();
    });
    fetches.running.remove(&key);
    fetches.ended.retain(|it| it.request.key() != key);
    if fetches.ended.len() == ENDED_MAX {
        fetches.ended.pop_front();
    }
    fetches.ended.push_back(fetch);
}

/// Waits for the first chunk, so that an early failure becomes the call's error.
async fn started(mut chunks: HubChunks) -> HubResult<HubChunks> {
    Ok(match chunks.try_next().await? {
        Some(first) => stream::iter([Ok(first)]).chain(chunks).boxed(),
        None => stream::empty().boxed(),
    })
}
