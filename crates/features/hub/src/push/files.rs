//! Stores the new files of a commit. No object appears before all of them were verified.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_hub_format::{CommitFile, CommitList, HASH_HEADER, replacing};
use holdfast_hub_source::HashingReader;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{MultipartUpload, S3Sender as _, UploadedPart};
use http::Method;

use super::{
    assembly::{AssembledFile, FileAssembly, not_uploaded},
    changes::CommitChanges,
    memory::MemoryLease,
    request::{PushError, PushResult, RepoPush, check_parent},
    sessions::{FinishedWork, find_unneeded},
    sources::FileSources,
    space::{CountedPushes, check_quota},
    staging::{SourceRange, StagedUploads, abort_all},
};
use crate::{
    bucket::{chunks_of, etag_of, has_status, header_of},
    response::HubError,
};

/// Marks the uploads of a commit's files, so that they expire if their node stops.
pub(super) const PUSH_HEADER: &str = "x-amz-meta-hub-push";

const FILES_AT_ONCE: usize = 8;

/// What one attempt at a commit stores its files from.
pub(super) struct FileWriter<'a> {
    pub(super) push: &'a RepoPush,
    pub(super) branch: &'a str,
    pub(super) changes: &'a CommitChanges,
    pub(super) staged: &'a StagedUploads<'a>,
    pub(super) sources: &'a FileSources<'a>,
}

/// What the attempts at one commit have in common.
pub(super) struct CommitProgress {
    /// The recipes that they have used.
    pub(super) used: FinishedWork,
    /// The keys of the stored files from which those recipes take chunks.
    pub(super) offered: BTreeSet<String>,
    /// The ETags of the objects that they have written, by key.
    pub(super) written: BTreeMap<String, String>,
    pub(super) memory: MemoryLease,
}

/// A file whose object is not written yet.
struct PendingFile<'a> {
    path: String,
    file: CommitFile,
    key: String,
    /// The ETag of the wrong object that is in its place.
    replaces: Option<String>,
    content: PendingContent<'a>,
    /// The ID and the parts of the upload of a large file.
    upload: Option<(String, Vec<UploadedPart>)>,
}

#[derive(Clone, Copy)]
enum PendingContent<'a> {
    Inline(&'a Bytes),
    Large(&'a [SourceRange]),
}

#[dyn_async]
impl FileWriter<'_> {
    /// Stores the files that are not stored, and records their ETags.
    pub(super) async fn store_missing(
        &self,
        commit: &str,
        list: &mut CommitList,
        progress: &mut CommitProgress,
    ) -> PushResult<()> {
        let inline = self.changes.inline.values().map(|(file, content)| (&*file.oid, content));
        let inline: BTreeMap<&str, &Bytes> = inline.collect();
        let mut pending = Vec::new();
        let mut etags = Vec::new();
        for (key, (path, file)) in list.unstored(&self.push.repository, commit) {
            let present = self.inspect(&key, &file, progress.written.get(&key)).await?;
            if let Some((etag, true)) = present {
                etags.push((path, etag));
                continue;
            }
            let hash = file.content_hash();
            let content = match (inline.get(hash), self.sources.get(hash)) {
                (Some(content), _) => PendingContent::Inline(content),
                (None, Some(source)) => {
                    let ranges = source.ranges.as_deref();
                    PendingContent::Large(ranges.ok_or_else(|| not_uploaded(&path))?)
                }
                (None, None) => return Err(self.damaged(&path)),
            };
            let replaces = present.map(|it| it.0);
            pending.push(PendingFile { path, file, key, replaces, content, upload: None });
        }
        let bytes = pending.iter().map(|it| it.file.size).sum();
        check_quota(self.push, bytes, CountedPushes::None).await?;
        let stored = self.store(&mut pending, progress).await;
        if stored.is_err() {
            // The next attempt has the same keys only if they are named by content.
            pending.retain(|it| !it.file.by_content);
            let uploads = pending.into_iter().filter_map(|it| Some((it.key, it.upload?.0)));
            let uploads = uploads.collect();
            abort_all(&self.push.client.bucket, uploads).await;
            return stored;
        }
        etags.extend(pending.into_iter().map(|it| (it.path, progress.written[&it.key].clone())));
        for (path, etag) in etags {
            list.files.get_mut(&path).expect("the path is from this list").etag = etag;
        }
        Ok(())
    }
}

impl FileWriter<'_> {
    async fn store(
        &self,
        pending: &mut [PendingFile<'_>],
        progress: &mut CommitProgress,
    ) -> PushResult<()> {
        let mut large = Vec::new();
        for file in &*pending {
            if let PendingContent::Large(ranges) = file.content {
                large.push(ranges);
            }
        }
        let mut unneeded = BTreeSet::new();
        if pending.iter().all(|it| it.file.by_content) {
            unneeded = find_unneeded(self.staged, &progress.used).await?;
        }
        let assembly =
            FileAssembly::new(self.push, self.staged, (&large, &unneeded), &mut progress.memory)
                .await;
        for file in &mut *pending {
            self.copy(&assembly, file).await?;
        }
        // Verifying takes long, and a locked bucket would keep the files of a refused commit.
        if let Some(parent) = &self.changes.parent {
            let current = self.push.read_branch(self.branch).await?.map(|(_, commit)| commit);
            check_parent(current.as_deref(), parent)?;
        }
        for batch in pending.chunks(FILES_AT_ONCE) {
            let mut writes = Vec::new();
            for file in batch {
                writes.push(self.complete(file));
            }
            let mut outcome = Ok(());
            for (file, etag) in batch.iter().zip(join_all(writes).await) {
                match etag {
                    Ok(etag) => drop(progress.written.insert(file.key.clone(), etag)),
                    Err(error) => outcome = Err(error),
                }
            }
            outcome?;
        }
        Ok(())
    }

    /// Copies a large file into an upload, and verifies it.
    async fn copy(
        &self,
        assembly: &FileAssembly<'_>,
        pending: &mut PendingFile<'_>,
    ) -> PushResult<()> {
        let PendingContent::Large(ranges) = pending.content else { return Ok(()) };
        let client = &self.push.client;
        let PendingFile { path, file, key, upload, .. } = pending;
        let named = file.content_hash();
        let create = client.bucket.call(Method::POST, key).header(PUSH_HEADER, "1");
        let (id, _) = MultipartUpload::create(client, create.header(HASH_HEADER, named)).await?;
        let (upload_id, parts) = upload.insert((id, Vec::new()));
        let found;
        (*parts, found) = assembly.copy(&AssembledFile { path, key, upload_id, ranges }).await?;
        if found == named {
            return Ok(());
        }
        let message = format!("{path} has the SHA-256 {found} instead of {named}; push it again");
        Err(HubError::bad_request(message).into())
    }

    /// The ETag of the object at `key`, and whether it has the file's content. An object with the
    /// `verified` ETag is not read.
    async fn inspect(
        &self,
        key: &str,
        file: &CommitFile,
        verified: Option<&String>,
    ) -> PushResult<Option<(String, bool)>> {
        let object = match self.push.client.send(Method::GET, key, &[], &[]).await {
            Err(error) if has_status(&error, 404) => return Ok(None),
            object => object?,
        };
        let etag = etag_of(&object);
        let has_size = header_of(&object, "content-length") == Some(&file.size.to_string());
        if !has_size || verified == Some(&etag) {
            return Ok(Some((etag, has_size)));
        }
        let is_lfs = file.sha256.is_some();
        let reader = HashingReader::from_stream(chunks_of(object), key, file.size, is_lfs);
        Ok(Some((etag, reader.finish().await? == file.content_hash())))
    }

    /// Writes the object, and returns its ETag. With encryption, the same bytes can get another
    /// ETag, so an unconditional write could break the commit that an equal push has published.
    async fn complete(&self, pending: &PendingFile<'_>) -> PushResult<String> {
        let client = &self.push.client;
        let (condition, value) = replacing(pending.replaces.as_deref());
        let call = |method| client.bucket.call(method, &pending.key).header(condition, value);
        if let PendingContent::Inline(content) = pending.content {
            let put = call(Method::PUT).header(HASH_HEADER, &pending.file.oid);
            return Ok(client.put(&put, content.clone()).await?);
        }
        let (id, parts) = pending.upload.as_ref().expect("every large file was copied");
        let upload = MultipartUpload::new(client, call(Method::PUT), id);
        Ok(upload.complete(call(Method::POST), parts).await?)
    }

    fn damaged(&self, path: &str) -> PushError {
        HubError::conflict(format!(
            "the branch's {path} is missing or has changed; delete it in the commit, or run \
             `adminctl hub verify --repair {}`",
            self.push.repository.url_path()
        ))
        .into()
    }
}
