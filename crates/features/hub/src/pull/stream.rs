//! The bytes of a file that is not stored yet, for one client.
//!
//! The *owner* of a repository or file is the node that fetches it for the whole cluster. A
//! commit's *list* is the stored document that names its files.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::{CommitFile, Repository};
use http::Method;
use tokio::time::{sleep, timeout};

use super::{
    calls::{FileRequest, OwnerCall},
    state::{HubNode, OFF},
};
use crate::{
    bucket::{chunks_of, is_verified},
    client::HubClient,
    range,
    response::{HubChunks, HubError, HubResult},
};

/// How long a response's headers wait for the owner's reply. Clients wait only 10 seconds for a
/// byte, but a failure can be reported with a message only until the headers are sent.
const HEADERS_WAIT: Duration = Duration::from_secs(8);

/// The bytes that [`with_reserve`] holds back. While a fetch stalls, the client gets one of them in
/// each `RESERVE_INTERVAL`, so the reserve lasts for 17 minutes.
const RESERVE_BYTES: usize = 512;
const RESERVE_INTERVAL: Duration = Duration::from_secs(2);

/// A range up to this size probably reads the header or footer of a larger file. It neither starts
/// nor waits for that file's fetch, unless it resumes a download of unverified bytes.
const PEEK_BYTES: u64 = 1 << 20;

/// A response breaks off after this many calls in a row that bring no byte.
const CALLS_MAX: u32 = 4;
const CALL_PAUSE: Duration = Duration::from_secs(1);

/// A request for a file that is listed but not stored.
pub(crate) struct WantedFile<'a> {
    pub(crate) client: &'a HubClient,
    pub(crate) repository: &'a Repository,
    pub(crate) commit: &'a str,
    pub(crate) path: &'a str,
    pub(crate) file: &'a CommitFile,
    pub(crate) range: Option<Range<u64>>,
}

/// Reads a file from its owner, or from the next owner after a failure. Once the file is stored,
/// the rest is read from the stored object.
struct ClientReader {
    hub: Arc<HubNode>,
    client: HubClient,
    request: FileRequest,
    left: Range<u64>,
    /// When a fetch of this file last failed its hash check, as known when the response began.
    rejected_at: Option<u64>,
    chunks: HubChunks,
}

impl WantedFile<'_> {
    /// Returns the requested bytes as a stream, or `None` if the file has been stored in the
    /// meantime.
    pub(crate) async fn open(&self, hub: &Arc<HubNode>) -> HubResult<Option<HubChunks>> {
        let Self { client, file, .. } = *self;
        let request = FileRequest {
            repository: self.repository.clone(),
            commit: self.commit.to_owned(),
            path: self.path.to_owned(),
            file: file.clone(),
            user: client.access_key().unwrap_or_default().to_owned(),
            is_for_pull: false,
        };
        let key = request.named_key();
        let refusal = |why| HubError::forbidden(format!("{key} is not stored, and {why}"));
        let off = || refusal("pull-through is off; set HOLDFAST_HUB_UPSTREAM, or import the file");
        if !hub.can_fetch() {
            return Err(off());
        } else if !client.may_fetch(&key).await? {
            return Err(refusal("fetching it needs the permission s3:FetchModel"));
        }
        let mut left = self.range.clone().unwrap_or(0..file.size);
        let is_resumption = client.range().is_some_and(range::is_resumption);
        let is_peek = left.end - left.start <= PEEK_BYTES && file.size > PEEK_BYTES;
        let rejected_at = hub.rejected_at(&request.key()).await?;
        let call = match is_peek {
            true => OwnerCall::Peek(request.clone(), left.clone(), is_resumption),
            false => OwnerCall::File(request.clone(), Some(left.clone())),
        };
        // A client that leaves must not end the call, because it may be the start of the fetch.
        let caller = hub.clone();
        let calling = tokio::spawn(async move { caller.call(call).await });
        let late = || HubError::unavailable(format!("{key} is being fetched; try again"));
        let reply =
            timeout(HEADERS_WAIT, calling).await.ok().and_then(Result::ok).ok_or_else(late)?;
        let mut chunks = reply.map_err(|error| if error.code == OFF { off() } else { error })?;
        let Some(first) = chunks.try_next().await? else { return Ok(None) };
        left.start += first.len() as u64;
        let client = client.clone();
        let reader = ClientReader { hub: hub.clone(), client, request, left, rejected_at, chunks };
        let rest = stream::try_unfold(reader, |reader| reader.next_chunk().boxed());
        Ok(Some(with_reserve(stream::iter([Ok(first)]).chain(rest).boxed())))
    }
}

impl ClientReader {
    async fn next_chunk(mut self) -> HubResult<Option<(Bytes, Self)>> {
        let mut calls = 0;
        while self.left.start < self.left.end {
            if let Ok(Some(chunk)) = self.chunks.try_next().await {
                self.left.start += chunk.len() as u64;
                return Ok(Some((chunk, self)));
            }
            self.chunks = loop {
                calls += 1;
                if calls > CALLS_MAX {
                    return Err(HubError::unavailable("the fetch has failed"));
                }
                // `reopen` takes locks that other requests need, so it runs in its own task. This
                // reader is not polled while its client pauses, and would keep those locks.
                let (task, reopening) =
                    async move { (self.reopen().await, self) }.boxed().remote_handle();
                tokio::spawn(task);
                let (reopened, reader) = reopening.await;
                self = reader;
                match reopened {
                    Err(error) if error.is_transient() => {
                        sleep(error.wait_seconds.map_or(CALL_PAUSE, Duration::from_secs)).await;
                    }
                    chunks => break chunks?,
                }
            };
        }
        Ok(None)
    }

    /// Opens the remaining range, from the stored file or else from the owner. The stored file is
    /// read with the client's identity, which puts the download in the audit log.
    async fn reopen(&mut self) -> HubResult<HubChunks> {
        let key = self.request.key();
        let chunks = match self.stored_etag(&key).await? {
            Some(etag) => {
                let range = format!("bytes={}-{}", self.left.start, self.left.end - 1);
                let headers = [("if-match", etag.as_str()), ("range", &range)];
                let named = self.request.named_key();
                let response = self.client.send(Method::GET, &named, &[], &headers).await;
                let chunks = chunks_of(response.map_err(HubError::unavailable)?);
                chunks.map_err(HubError::unavailable).boxed()
            }
            None => {
                self.hub
                    .call(OwnerCall::File(self.request.clone(), Some(self.left.clone())))
                    .await?
            }
        };
        // If a fetch has failed its hash check since the response began, the bytes already sent may
        // be wrong. Check this last, to also notice a failure during the calls above.
        if self.hub.rejected_at(&key).await?.is_some_and(|at| Some(at) != self.rejected_at) {
            return Err(HubError::bad_request("the bytes that were sent may be wrong"));
        }
        Ok(chunks)
    }

    async fn stored_etag(&mut self, key: &str) -> HubResult<Option<String>> {
        let FileRequest { repository, commit, path, file, .. } = &self.request;
        let bucket = &self.hub.bucket;
        let Some(meta) = bucket.describe(key).await? else { return Ok(None) };
        if is_verified(&meta, file) {
            return Ok(Some(format!("\"{}\"", meta.etag)));
        }
        // An import or a node of an earlier release may have stored it, with its ETag in the list.
        let list = bucket.repository(repository).read_valid_list(commit).await?;
        let listed = list.and_then(|mut list| list.files.remove(path)).map(|file| file.etag);
        Ok(listed.filter(|etag| etag.trim_matches('"') == meta.etag))
    }
}

/// Holds back the newest bytes, and sends them one by one during a stall, so that the client does
/// not time out.
fn with_reserve(chunks: HubChunks) -> HubChunks {
    let steps =
        stream::unfold((chunks.fuse(), Bytes::new()), |(mut chunks, mut reserve)| async move {
            let ready = match timeout(RESERVE_INTERVAL, chunks.next()).await {
                Ok(Some(Ok(mut chunk))) => {
                    if chunk.len() < RESERVE_BYTES {
                        chunk = [std::mem::take(&mut reserve), chunk].concat().into();
                    }
                    let newest = chunk.split_off(chunk.len().saturating_sub(RESERVE_BYTES));
                    vec![
                        Ok(std::mem::replace(&mut reserve, Bytes::copy_from_slice(&newest))),
                        Ok(chunk),
                    ]
                }
                Ok(Some(Err(error))) => vec![Err(error)],
                Ok(None) if reserve.is_empty() => return None,
                Ok(None) => vec![Ok(std::mem::take(&mut reserve))],
                Err(_) => vec![Ok(reserve.split_to(reserve.len().min(1)))],
            };
            Some((stream::iter(ready), (chunks, reserve)))
        });
    steps.flatten().try_filter(|chunk| std::future::ready(!chunk.is_empty())).boxed()
}
