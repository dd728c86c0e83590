//! The bytes of a file that is still being fetched, for one client.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::{CommitFile, Repository};
use holdfast_hub_source::{ContentStream, UpstreamCommit};
use holdfast_remote::s3::CallError;
use http::{Method, StatusCode};
use tokio::{sync::watch, time::timeout};

use super::{
    fetch::FileFetch,
    lookup::check_restricted,
    record::{FetchRecord, FetchState, RecordSlot, forbids_resuming},
    staging,
    state::PullThrough,
};
use crate::{
    bucket::chunks_of,
    client::HubClient,
    range,
    response::{HubError, HubResult},
};

/// Clients wait 10 seconds for a byte. Until the headers are sent, a failure can have a message.
const HEADERS_WAIT: Duration = Duration::from_secs(8);

/// The bytes that [`with_reserve`] holds back. While a fetch stalls, the client gets one of them in
/// each `RESERVE_INTERVAL`, which lasts for 17 minutes.
const RESERVE_BYTES: usize = 512;
const RESERVE_INTERVAL: Duration = Duration::from_secs(2);

/// A range up to this size starts no fetch of a larger file: it reads a header or a footer.
const PEEK_BYTES: u64 = 1 << 20;

/// A range up to this size comes from upstream if the fetch does not reach it in time.
const PASSED_BYTES_MAX: u64 = 16 << 20;

/// Limits the retries for a missing piece. Pieces are deleted shortly before readers learn that the
/// file is stored.
const PIECE_RETRIES_MAX: u32 = 100;
const PIECE_RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A request for a file that is listed but not stored.
pub(crate) struct WantedFile<'a> {
    pub(crate) client: &'a HubClient,
    pub(crate) repository: &'a Repository,
    pub(crate) commit: &'a str,
    pub(crate) path: &'a str,
    pub(crate) file: &'a CommitFile,
    /// Becomes `None` if the client must get the whole file instead.
    pub(crate) range: Option<Range<u64>>,
}

impl WantedFile<'_> {
    /// `None` if the file has been stored in the meantime.
    pub(crate) async fn open(
        &mut self,
        pull: &Arc<PullThrough>,
    ) -> HubResult<Option<ContentStream<'static>>> {
        let fetch = self.prepare(pull).await?;
        let source = fetch.source.clone();
        let size = self.file.size;
        let mut range = self.range.clone().unwrap_or(0..size);
        let length = range.end - range.start;
        let is_resumption = self.client.range().is_some_and(range::is_resumption);
        let may_pass = !is_resumption && length < size && length <= PASSED_BYTES_MAX;
        if may_pass && length <= PEEK_BYTES && size > PEEK_BYTES {
            let found = RecordSlot::read(&pull.bucket, fetch.blank.key()).await;
            if found.map_err(HubError::unavailable)?.1.is_none() {
                return self.pass_upstream(pull, &source, range).await.map(Some);
            }
        }
        let mut progress = fetch.join()?;
        let now = pull.bucket.now_seconds();
        let restarts = |it: &FetchRecord| is_resumption && forbids_resuming(it.discarded_at, now);
        let is_ready = |it: &FetchRecord| {
            it.state != FetchState::Running || it.fetched_bytes > range.start || restarts(it)
        };
        let is_late = timeout(HEADERS_WAIT, progress.wait_for(is_ready)).await.is_err();
        let record = progress.borrow().clone();
        match record.state {
            FetchState::Stored => return Ok(None),
            FetchState::Failed => return Err(failure(record)),
            // The end of a file waits for the hash, also for a client that asks range by range.
            _ if is_late && may_pass && range.end < size => {
                return self.pass_upstream(pull, &source, range).await.map(Some);
            }
            _ if record.generation == 0 => {
                return Err(HubError::unavailable("the file waits for other fetches; try again"));
            }
            FetchState::Running => {}
        }
        if restarts(&record) {
            self.range = None;
            range = 0..size;
        }
        let reader = FetchReader {
            client: self.client.clone(),
            generation: record.generation,
            is_at_piece: range.start == 0,
            left: range,
            chunks: None,
            progress,
        };
        Ok(Some(with_reserve(stream::try_unfold(reader, FetchReader::next_chunk).boxed())))
    }

    async fn prepare(&self, pull: &Arc<PullThrough>) -> HubResult<FileFetch> {
        let Self { client, repository, commit, path, file, .. } = *self;
        let settings = &pull.config.settings;
        let key = repository.file_key(commit, path, file);
        let refuse = |why| Err(HubError::forbidden(format!("{key} is not stored yet, and {why}")));
        if !client.may_fetch(&key).await? {
            return refuse("fetching it needs the permission s3:FetchModel");
        } else if !settings.allows(repository, false) {
            return refuse("its repository is not in HOLDFAST_HUB_ALLOW");
        } else if !pull.is_pulled(repository).await? {
            return refuse("its repository is local; add the file with `adminctl hub import`");
        }
        // Any writer of the bucket can store a list, so the list does not prove what the token may
        // be used for.
        if pull.upstream.token.is_some() {
            let found = pull.ask(repository, commit).await.map_err(HubError::never_missing)?;
            check_restricted(client, &found, &found.id.file_key(commit, path, file)).await?;
        }
        let blank = FetchRecord {
            repository: repository.url_path(),
            commit: commit.to_owned(),
            path: path.to_owned(),
            size: file.size,
            node: pull.config.node.clone(),
            user: client.access_key().unwrap_or_default().to_owned(),
            started_at: pull.bucket.now_seconds(),
            ..FetchRecord::default()
        };
        let hub = pull.upstream.clone();
        let source = UpstreamCommit { hub, repository: repository.clone(), commit: commit.into() };
        Ok(FileFetch { pull: pull.clone(), source, file: file.clone(), blank })
    }

    async fn pass_upstream(
        &self,
        pull: &PullThrough,
        source: &UpstreamCommit,
        range: Range<u64>,
    ) -> HubResult<ContentStream<'static>> {
        let counters = pull.config.counters.clone();
        let mut chunks =
            source.read_range(self.path, self.file.size, range).inspect_ok(move |chunk| {
                counters.bytes.fetch_add(chunk.len() as u64, Relaxed);
            });
        let first = chunks.try_next().await.map_err(HubError::unavailable)?;
        Ok(stream::iter(first.map(Ok)).chain(chunks).boxed())
    }
}

fn failure(record: FetchRecord) -> HubError {
    let status = StatusCode::from_u16(record.status).ok().filter(StatusCode::is_server_error);
    HubError::new(status.unwrap_or(StatusCode::SERVICE_UNAVAILABLE), "FetchFailed", record.error)
}

/// Reads the pieces of one generation, and then the stored file.
struct FetchReader {
    client: HubClient,
    progress: watch::Receiver<FetchRecord>,
    generation: u64,
    left: Range<u64>,
    /// Whether a piece starts at `left.start`.
    is_at_piece: bool,
    chunks: Option<ContentStream<'static>>,
}

impl FetchReader {
    async fn next_chunk(mut self) -> Result<Option<(Bytes, Self)>, CallError> {
        let mut failures = 0;
        while !self.left.is_empty() {
            let opened = match self.chunks.take() {
                Some(chunks) => Ok(chunks),
                None => {
                    let record = self.wait().await?;
                    Box::pin(self.open(&record)).await
                }
            };
            let mut chunks = opened.unwrap_or_else(|error| stream::iter([Err(error)]).boxed());
            match chunks.next().await {
                Some(Ok(chunk)) => {
                    self.left.start += chunk.len() as u64;
                    self.is_at_piece = false;
                    self.chunks = Some(chunks);
                    return Ok(Some((chunk, self)));
                }
                None => self.is_at_piece = true,
                Some(Err(error)) if failures == PIECE_RETRIES_MAX => return Err(error),
                Some(Err(_)) => {
                    failures += 1;
                    tokio::time::sleep(PIECE_RETRY_PAUSE).await;
                }
            }
        }
        Ok(None)
    }

    async fn wait(&mut self) -> Result<FetchRecord, CallError> {
        let record = self.progress.wait_for(|it| {
            it.state != FetchState::Running
                || it.generation != self.generation
                || it.fetched_bytes > self.left.start
        });
        let record = record.await.ok().map(|record| record.clone());
        record
            .filter(|it| it.generation == self.generation && it.state != FetchState::Failed)
            .ok_or_else(|| CallError::Invalid("the fetch has failed".to_owned()))
    }

    /// The stored file is read as the client, which puts the download in the audit log.
    async fn open(&mut self, record: &FetchRecord) -> Result<ContentStream<'static>, CallError> {
        let Range { start, end } = self.left;
        let range_from = |base: u64| format!("bytes={}-{}", start - base, end - 1 - base);
        if record.state == FetchState::Stored {
            let range = range_from(0);
            let headers = [("if-match", &*record.etag), ("range", &range)];
            let response = self.client.send(Method::GET, &record.file_key(), &[], &headers).await;
            return response.map(chunks_of);
        }
        let bucket = &self.client.bucket;
        let mut base = start;
        if !self.is_at_piece {
            let pieces = staging::list(bucket, record).await?;
            base = pieces.iter().find(|it| it.contains(&start)).map_or(start, |it| it.start);
        }
        let key = record.piece_key(base);
        let range = range_from(base);
        bucket.send(Method::GET, &key, &[], &[("range", &range)], Bytes::new()).await.map(chunks_of)
    }
}

/// Holds back the newest bytes, and sends them one by one during a stall, so that the client does
/// not time out.
fn with_reserve(chunks: ContentStream<'static>) -> ContentStream<'static> {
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
