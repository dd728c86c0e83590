//! Copies a file from upstream into the parts of an upload, which is completed only if the hash
//! matches. A file of one part is a plain PUT.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use holdfast_hub_format::{CommitFile, HASH_HEADER, VERIFIED_HEADER, delete_unused, replacing};
use holdfast_hub_source::{ContentStream, HashingReader};
use holdfast_remote::s3::{CallError, MultipartUpload, S3Call, S3Sender as _, UploadedPart};
use http::{Method, StatusCode};
use tokio::sync::SemaphorePermit;

use super::{
    calls::{FileRequest, SpaceClaim},
    documents::HubRules,
    parts::{FileFetch, FilePart},
    reader, space,
    state::{HubNode, NO_RESUMING_MICROS, RATE_LIMITS_MAX},
};
use crate::{
    bucket::{ServedBucket, chunks_of, metadata},
    response::{HubError, HubResult},
};

/// Files up to this size never queue for memory.
const SMALL_BYTES: u64 = 1 << 20;

struct FileTransfer<'a> {
    hub: &'a Arc<HubNode>,
    bucket: &'a ServedBucket,
    fetch: &'a Arc<FileFetch>,
    request: &'a FileRequest,
    key: String,
}

pub(super) fn copy_file<'a>(
    hub: &'a Arc<HubNode>,
    fetch: &'a Arc<FileFetch>,
) -> BoxFuture<'a, HubResult<()>> {
    let request = &fetch.request;
    let key = request.key();
    let bucket = &*hub.bucket;
    Box::pin(FileTransfer { hub, bucket, fetch, request, key }.run())
}

impl FileTransfer<'_> {
    async fn run(self) -> HubResult<()> {
        let FileRequest { repository, commit, file, is_for_pull, .. } = self.request;
        if self.bucket.fetched_etag(&self.key, file).await?.is_some() {
            return Ok(());
        }
        self.hub.check_writable().await?;
        // An import, a restore or an earlier release may have stored the file. Other commits may
        // name the ETag of that object, so it must stay.
        let replaced = match self.inspect_stored().await? {
            Some((etag, true)) => return self.publish(Some(&etag)).await,
            other => other.map(|(etag, _)| etag),
        };
        let claim = SpaceClaim {
            name: self.key.clone(),
            commit_prefix: repository.files_prefix(commit),
            bytes: file.size,
            is_pull: false,
            is_for_pull: *is_for_pull,
        };
        let waiting = || self.admit("it waits for other fetches to make space");
        let storing = Box::pin(self.store(replaced.as_deref()));
        let outcome = space::with_space(self.hub, claim, &waiting, storing).await;
        let stored_elsewhere = if outcome.is_err() { self.find_intact().await } else { None };
        let upload = self.fetch.progress.borrow().upload.filter(|_| outcome.is_err());
        // Abort the upload if another writer has stored the file, or if the failure would recur.
        // Otherwise keep the upload, so that the next fetch can continue it.
        if let Some(upload) = upload
            && (stored_elsewhere.is_some() || outcome.as_ref().is_err_and(is_wasted))
            && let Err(error) = self.bucket.abort_upload(&self.key, &upload.to_string()).await
        {
            tracing::warn!("cannot abort the upload of {}: {error}", self.key);
        }
        self.hub.config.counters.stored.fetch_add(outcome.is_ok().into(), Relaxed);
        let needs_entry = outcome.is_err();
        let etag = stored_elsewhere.map_or(outcome, Ok)?;
        if replaced.is_some() {
            // An imported commit knows its files only by their ETags.
            let verified = [(self.key.clone(), CommitFile { etag: etag.clone(), ..file.clone() })];
            let repo = self.bucket.repository(repository);
            repo.replace_etags(&verified.into()).await.map_err(HubError::of_store)?;
        }
        self.publish(needs_entry.then_some(&etag)).await
    }

    /// The file's ETag, if another node or an import has stored it during this fetch.
    async fn find_intact(&self) -> Option<String> {
        if let Ok(Some(etag)) = self.bucket.fetched_etag(&self.key, &self.request.file).await {
            return Some(etag);
        }
        let (etag, is_intact) = self.inspect_stored().await.ok()??;
        is_intact.then_some(etag)
    }

    /// Finishes a fetch. If `etag` is given, it is recorded in the commit's list of files. That is
    /// needed if the object lacks `VERIFIED_HEADER`. If the commit was removed meanwhile, this
    /// fails, and deletes the object unless another commit uses it.
    async fn publish(&self, etag: Option<&str>) -> HubResult<()> {
        let FileRequest { repository, commit, path, .. } = self.request;
        let repo = self.bucket.repository(repository);
        if let Some(etag) = etag {
            repo.record_file(commit, path, etag).await.map_err(HubError::of_store)?;
        }
        if self.bucket.describe(&repository.commit_key(commit)).await?.is_some() {
            return Ok(());
        }
        delete_unused(repo, vec![self.key.clone()]).await.map_err(HubError::of_store)?;
        Err(HubError::no_revision("its commit has been removed".to_owned()))
    }

    fn admit(&self, waits_for: &'static str) {
        self.fetch.progress.send_modify(|progress| {
            progress.is_admitted = true;
            progress.waits_for = waits_for;
        });
    }

    /// Returns the stored file's ETag.
    async fn store(&self, replaced: Option<&str>) -> HubResult<String> {
        let file = &self.request.file;
        let has_parts = self.fetch.progress.borrow().parts.len() > 1;
        let is_continued = has_parts && self.continue_upload().await?;
        if has_parts {
            let left = file.size - self.fetch.progress.borrow().fetched_bytes;
            space::check_drives(self.hub, left).await?;
        }
        if has_parts && !is_continued {
            let created = MultipartUpload::create(self.bucket, self.create(Method::POST)).await;
            let (id, _) = created.map_err(HubError::of_store)?;
            let upload = id.parse().map_err(HubError::unavailable)?;
            self.fetch.progress.send_modify(|progress| progress.upload = Some(upload));
        }
        // Hash the same bytes that clients get, including the parts that an earlier fetch stored.
        let chunks =
            reader::read_fetch(self.hub, self.fetch.clone(), 0..file.size, file.size, None);
        let hashing = self.hash(chunks.map_err(|it| CallError::Invalid(it.to_string())).boxed());
        let (_memory, hash) = futures::try_join!(self.load_parts(), hashing)?;
        if hash != file.content_hash() {
            return Err(self.reject(&hash).await?);
        }
        let mut etags = Vec::new();
        let mut whole = Bytes::new();
        for part in &self.fetch.progress.borrow().parts {
            match part {
                FilePart::Stored(etag) => etags.push(etag.clone()),
                FilePart::Loaded(bytes) => whole = bytes.clone(),
                FilePart::Missing | FilePart::Loading(_) => unreachable!("all parts are loaded"),
            }
        }
        let (condition, value) = replacing(replaced);
        let stored = match self.upload() {
            Some(upload) => {
                let call = self.bucket.call(Method::POST, &self.key).header(condition, value);
                upload.complete(call, &UploadedPart::numbered(etags)).await
            }
            None => {
                self.bucket.put(&self.create(Method::PUT).header(condition, value), whole).await
            }
        };
        stored.map_err(HubError::of_store)
    }

    fn create(&self, method: Method) -> S3Call {
        let hash = self.request.file.content_hash();
        self.bucket.call(method, &self.key).header(HASH_HEADER, hash).header(VERIFIED_HEADER, hash)
    }

    fn upload(&self) -> Option<MultipartUpload<'_>> {
        let id = self.fetch.progress.borrow().upload?;
        Some(self.bucket.upload(&self.key, &id.to_string()))
    }

    /// Records a wrong hash, and returns the error for it. The record is stored before any client
    /// learns of the failure, so that none can resume with the wrong bytes.
    async fn reject(&self, hash: &str) -> HubResult<HubError> {
        let now = self.bucket.clock.wall_micros();
        let record = |rules: &mut HubRules| {
            rules.wrong_hashes.retain(|_, at| now.saturating_sub(*at) < NO_RESUMING_MICROS);
            rules.wrong_hashes.insert(self.key.clone(), now);
        };
        self.hub.rules.change(&record).await?;
        let listed = self.request.file.content_hash();
        let message = format!("upstream sent bytes with the hash {hash} instead of {listed}");
        Ok(HubError::new(StatusCode::BAD_GATEWAY, "FetchFailed", message))
    }

    /// Takes over the upload of an interrupted fetch. Returns whether there is one.
    async fn continue_upload(&self) -> HubResult<bool> {
        let hash = self.request.file.content_hash();
        let uploads = self.bucket.open_uploads(&self.key).await?;
        let Some(upload) = uploads.iter().find_map(|it| {
            let fits = it.key == self.key && metadata(&it.attributes.user, VERIFIED_HEADER) == hash;
            fits.then_some(it.upload)
        }) else {
            return Ok(false);
        };
        self.fetch.progress.send_modify(|progress| progress.upload = Some(upload));
        let parts = self.bucket.parts_of(&self.key, upload).await?;
        self.fetch.progress.send_modify(|progress| {
            for part in parts.into_iter().map(|it| it.part) {
                let index = part.number as usize - 1;
                let range = self.fetch.range_of(index);
                if index < progress.parts.len() && part.size == range.end - range.start {
                    progress.fetched_bytes += part.size;
                    progress.set(index, FilePart::Stored(part.etag));
                }
            }
        });
        Ok(true)
    }

    /// Downloads the missing parts. Each takes its memory from the node's budget, first come first
    /// served, so all files make progress. Returns the permit of a part that is still in memory.
    async fn load_parts(&self) -> HubResult<Option<SemaphorePermit<'_>>> {
        let Self { hub, fetch, .. } = self;
        let budget_kib = hub.config.budget_kib();
        let mut changes = fetch.progress.subscribe();
        let mut loading = FuturesUnordered::new();
        let mut kept = None;
        self.admit("");
        loop {
            let mut next = None;
            // A file loads several parts at once only while more than half of the budget is free,
            // which leaves memory for the first parts of other files.
            let is_idle = hub.memory.available_permits() > budget_kib / 2;
            if loading.is_empty() || (is_idle && loading.len() < fetch.upstream.ranges_at_once()) {
                let is_in_order = fetch.upstream.has_ranges() == Some(false);
                fetch.progress.send_if_modified(|progress| {
                    next = progress.next_missing(is_in_order);
                    false
                });
            }
            if let Some(index) = next {
                let range = fetch.range_of(index);
                let length = range.end - range.start;
                let is_small = self.request.file.size <= SMALL_BYTES;
                let kib = if is_small { 0 } else { (length >> 10).min(budget_kib as u64) as u32 };
                let permit = match hub.memory.try_acquire_many(kib) {
                    Err(_) if loading.is_empty() => hub.memory.acquire_many(kib).await.ok(),
                    permit => permit.ok(),
                };
                if let Some(permit) = permit {
                    let buffer = BytesMut::with_capacity(length as usize);
                    fetch.progress.send_modify(|it| it.set(index, FilePart::Loading(buffer)));
                    loading.push(Box::pin(self.load_part(index, range, permit)));
                    continue;
                }
            }
            tokio::select! {
                biased;
                done = loading.next() => match done {
                    Some(permit) => kept = permit?,
                    None => return Ok(kept),
                },
                _ = changes.changed() => {}
            }
        }
    }

    async fn load_part<'p>(
        &self,
        index: usize,
        mut left: Range<u64>,
        permit: SemaphorePermit<'p>,
    ) -> HubResult<Option<SemaphorePermit<'p>>> {
        let progress = &self.fetch.progress;
        let mut failures = 0;
        while let Err(error) = self.receive(index, &mut left).await {
            failures += 1;
            // If the fetch already has bytes, it waits out a rate limit, so that its clients stay
            // connected. Otherwise it fails, and the clients are told to wait.
            let may_wait = progress.borrow().fetched_bytes > 0 && failures < RATE_LIMITS_MAX;
            let seconds = error.wait_seconds.filter(|_| may_wait).ok_or(error)?;
            self.admit("it waits for upstream's rate limit");
            tokio::time::sleep(Duration::from_secs(seconds + 1)).await;
            self.admit("");
        }
        let mut bytes = Bytes::new();
        progress.send_modify(|progress| {
            if let FilePart::Loading(buffer) = &mut progress.parts[index] {
                bytes = std::mem::take(buffer).freeze();
            }
            progress.set(index, FilePart::Loaded(bytes.clone()));
        });
        let Some(upload) = self.upload() else { return Ok(Some(permit)) };
        let stored = self.bucket.put(&upload.part_call(index as u32 + 1), bytes).await;
        let etag = stored.map_err(HubError::of_store)?;
        progress.send_modify(|progress| progress.set(index, FilePart::Stored(etag)));
        Ok(None)
    }

    /// Appends the bytes of `left` to a part's buffer.
    async fn receive(&self, index: usize, left: &mut Range<u64>) -> HubResult<()> {
        if left.is_empty() {
            return Ok(());
        }
        let mut chunks = reader::read_upstream(self.hub, &self.fetch.upstream, left.clone());
        let mut began_micros = Some(self.hub.now_micros());
        loop {
            let next = chunks.try_next().await;
            if let Some(began_micros) = began_micros.take() {
                self.hub.note_reach(began_micros, &next);
            }
            let Some(chunk) = next? else { return Ok(()) };
            left.start += chunk.len() as u64;
            self.fetch.progress.send_modify(|progress| {
                if let FilePart::Loading(buffer) = &mut progress.parts[index] {
                    buffer.extend_from_slice(&chunk);
                }
                progress.fetched_bytes += chunk.len() as u64;
            });
        }
    }

    /// The ETag of the object at the file's key, and whether its content is right.
    async fn inspect_stored(&self) -> HubResult<Option<(String, bool)>> {
        let file = &self.request.file;
        let Some(meta) = self.bucket.describe(&self.key).await? else { return Ok(None) };
        let etag = format!("\"{}\"", meta.etag);
        if meta.size != file.size {
            return Ok(Some((etag, false)));
        }
        let condition = [("if-match", etag.as_str())];
        let is_intact =
            match self.bucket.send(Method::GET, &self.key, &[], &condition, Bytes::new()).await {
                Ok(stored) => self.hash(chunks_of(stored)).await? == file.content_hash(),
                Err(error) if error.is_transient() => return Err(HubError::unavailable(error)),
                Err(_) => false,
            };
        Ok(Some((etag, is_intact)))
    }

    async fn hash(&self, chunks: ContentStream<'static>) -> HubResult<String> {
        let FileRequest { path, file, .. } = self.request;
        let reader = HashingReader::from_stream(chunks, path, file.size, file.sha256.is_some());
        reader.finish().await.map_err(HubError::unavailable)
    }
}

/// Whether a failure would recur after another download, such as a wrong hash or a refused write.
/// The upload of such a fetch is aborted.
pub(super) fn is_wasted(error: &HubError) -> bool {
    error.code == "FetchFailed" && !error.is_transient()
}
