//! Stores the new files of a commit. No object appears before all of them were verified.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use holdfast_hub_format::{CommitFile, HASH_HEADER, replacing};
use holdfast_hub_source::{ContentStream, HashingReader, blob_hash};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{MultipartUpload, S3Sender as _, UploadedPart};
use http::Method;

use super::{
    changes::{CommitChanges, CommitFiles, check_size},
    request::{PushResult, RepoPush, check_parent},
    staging::{PieceRange, StagedUploads},
};
use crate::{
    bucket::{chunks_of, etag_of, has_status, header_of},
    response::HubError,
};

/// Marks the uploads of a commit's files, so that they expire if their node stops.
pub(super) const PUSH_HEADER: &str = "x-amz-meta-hub-push";

const FILES_AT_ONCE: usize = 8;

/// Where the content of a commit's added files is.
pub(super) struct FileSources<'a> {
    push: &'a RepoPush,
    branch: &'a str,
    staged: &'a StagedUploads<'a>,
    changes: &'a CommitChanges,
    /// The size and the source of each large file, by its SHA-256.
    large: BTreeMap<String, (u64, LargeSource)>,
}

enum LargeSource {
    Staged { key: String, ranges: Vec<PieceRange> },
    Object { key: String, etag: String },
}

/// A verified file whose object is not written yet.
struct PendingFile {
    path: String,
    key: String,
    /// The ETag of the wrong object that is in its place.
    replaces: Option<String>,
    /// The ID and the parts of its upload; `None` for a file that is inside the commit.
    upload: Option<(String, Vec<UploadedPart>)>,
}

impl<'a> FileSources<'a> {
    /// Looks for each large file among the staged ones, and then in the repository's commits.
    pub(super) async fn find(
        push: &'a RepoPush,
        branch: &'a str,
        staged: &'a StagedUploads<'a>,
        changes: &'a CommitChanges,
    ) -> PushResult<Self> {
        let mut sources = Self { push, branch, staged, changes, large: BTreeMap::new() };
        let mut missing = BTreeSet::new();
        for (sha256, _) in changes.large.values() {
            let Some((key, ranges)) = staged.recipe(sha256).await? else {
                missing.insert(sha256.clone());
                continue;
            };
            let size = ranges.iter().map(|it| it.1.end - it.1.start).sum();
            sources.large.insert(sha256.clone(), (size, LargeSource::Staged { key, ranges }));
        }
        if !missing.is_empty() {
            sources.find_in_commits(missing).await?;
        }
        for (path, (sha256, size)) in &changes.large {
            let found = sources.large.get(sha256).filter(|it| size.is_none_or(|size| size == it.0));
            let (size, _) = found.ok_or_else(|| {
                HubError::bad_request(format!(
                    "{path} was not uploaded with this SHA-256 and size, or has expired; push again"
                ))
            })?;
            check_size(path, *size)?;
        }
        Ok(sources)
    }
}

impl FileSources<'_> {
    /// The entries of the large files, without a location.
    pub(super) fn large_files(&self) -> CommitFiles {
        let entries = self.changes.large.iter().map(|(path, (sha256, _))| {
            let size = self.large[sha256].0;
            let mut file = CommitFile { size, sha256: Some(sha256.clone()), ..Default::default() };
            file.oid = blob_hash(file.lfs_pointer().unwrap_or_default());
            (path.clone(), file)
        });
        entries.collect()
    }

    pub(super) fn recipe_keys(&self) -> impl Iterator<Item = String> {
        self.large.values().filter_map(|(_, source)| match source {
            LargeSource::Staged { key, .. } => Some(key.clone()),
            LargeSource::Object { .. } => None,
        })
    }

    /// Stores the files that are not stored, and records their ETags.
    #[dyn_async]
    pub(super) async fn store_missing(
        &self,
        commit: &str,
        files: &mut CommitFiles,
    ) -> PushResult<()> {
        let mut pending = Vec::new();
        let storing = async {
            for (path, file) in files.iter_mut() {
                if !file.is_stored() {
                    self.prepare(commit, path, file, &mut pending).await?;
                }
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
                for (written, etag) in batch.iter().zip(join_all(writes).await) {
                    let file = files.get_mut(&written.path).expect("the path is from this map");
                    file.etag = etag?;
                }
            }
            Ok(())
        };
        let stored: PushResult<()> = storing.await;
        if stored.is_err() {
            for PendingFile { key, upload, .. } in &pending {
                if let Some((id, _)) = upload {
                    // If this fails too, the upload expires.
                    let _ = self.push.client.bucket.abort_upload(key, id).await;
                }
            }
        }
        stored
    }

    #[dyn_async]
    async fn find_in_commits(&mut self, missing: BTreeSet<String>) -> PushResult<()> {
        let mut missing = missing;
        let RepoPush { client, repository, .. } = self.push;
        let repo = self.push.repo();
        for commit in repo.list_names().await?.commits {
            for (path, file) in repo.read_with_fetched(&commit).await?.unwrap_or_default().files {
                let key = repository.file_key(&commit, &path, &file);
                if let Some(sha256) = file.sha256.filter(|it| missing.contains(it))
                    && client.current_etag(&key).await?.as_ref() == Some(&file.etag)
                {
                    missing.remove(&sha256);
                    let source = LargeSource::Object { key, etag: file.etag };
                    self.large.insert(sha256, (file.size, source));
                }
            }
            if missing.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Verifies a file and adds it to `pending`, unless an earlier attempt has stored it.
    #[dyn_async]
    async fn prepare(
        &self,
        commit: &str,
        path: &str,
        file: &mut CommitFile,
        pending: &mut Vec<PendingFile>,
    ) -> PushResult<()> {
        let RepoPush { client, repository, .. } = self.push;
        let key = repository.file_key(commit, path, file);
        if pending.iter().any(|it| it.key == key) {
            return Ok(());
        }
        let present = self.inspect(&key, file).await?;
        if let Some((etag, true)) = present {
            file.etag = etag;
            return Ok(());
        }
        let replaces = present.map(|it| it.0);
        let mut entry = PendingFile { path: path.to_owned(), key, replaces, upload: None };
        if self.changes.inline.contains_key(path) {
            pending.push(entry);
            return Ok(());
        }
        let mut reader = HashingReader::from_stream(self.open(path).await?, path, file.size, true);
        let create = client.bucket.call(Method::POST, &entry.key).header(PUSH_HEADER, "1");
        let create = create.header(HASH_HEADER, file.content_hash());
        let (id, _) = MultipartUpload::create(client, create).await?;
        let upload = client.bucket.upload(&entry.key, &id);
        entry.upload = Some((id, Vec::new()));
        let (_, parts) = pending.push_mut(entry).upload.as_mut().expect("it was just set");
        let mut part = reader.next_part().await?;
        while parts.is_empty() || !part.is_empty() {
            let number = parts.len() as u32 + 1;
            let call = upload.part_call(number);
            let (etag, next) = futures::try_join!(client.put(&call, part), reader.next_part())?;
            parts.push(UploadedPart { number, etag, checksum: None });
            part = next;
        }
        let found = reader.finish().await?;
        let named = file.content_hash();
        if found == named {
            return Ok(());
        }
        if let Some((_, LargeSource::Staged { key, .. })) = self.large.get(named) {
            self.staged.release(&BTreeSet::from([key.clone()])).await;
        }
        let message = format!("{path} has the SHA-256 {found} instead of {named}; push it again");
        Err(HubError::bad_request(message).into())
    }

    /// The ETag of the object at `key`, and whether it has the file's content.
    async fn inspect(&self, key: &str, file: &CommitFile) -> PushResult<Option<(String, bool)>> {
        let object = match self.push.client.send(Method::GET, key, &[], &[]).await {
            Err(error) if has_status(&error, 404) => return Ok(None),
            object => object?,
        };
        let etag = etag_of(&object);
        if header_of(&object, "content-length") != Some(&file.size.to_string()) {
            return Ok(Some((etag, false)));
        }
        let is_lfs = file.sha256.is_some();
        let reader = HashingReader::from_stream(chunks_of(object), key, file.size, is_lfs);
        Ok(Some((etag, reader.finish().await? == file.content_hash())))
    }

    async fn open(&self, path: &str) -> PushResult<ContentStream<'_>> {
        let RepoPush { client, repository, .. } = self.push;
        let (sha256, _) = self.changes.large.get(path).ok_or_else(|| {
            HubError::conflict(format!(
                "the branch's {path} is missing or has changed; delete it in the commit, or run \
                 `adminctl hub verify --repair {}`",
                repository.url_path()
            ))
        })?;
        match &self.large[sha256].1 {
            LargeSource::Staged { ranges, .. } => Ok(self.staged.read(ranges)),
            LargeSource::Object { key, etag } => {
                Ok(chunks_of(client.send(Method::GET, key, &[], &[("if-match", etag)]).await?))
            }
        }
    }

    /// Writes the object, and returns its ETag. With encryption, the same bytes can get another
    /// ETag, so an unconditional write could break the commit that an equal push has published.
    async fn complete(&self, file: &PendingFile) -> PushResult<String> {
        let client = &self.push.client;
        let (condition, value) = replacing(file.replaces.as_deref());
        let call = |method| client.bucket.call(method, &file.key).header(condition, value);
        let Some((id, parts)) = &file.upload else {
            let (listed, content) = &self.changes.inline[&file.path];
            let put = call(Method::PUT).header(HASH_HEADER, &listed.oid);
            return Ok(client.put(&put, content.clone()).await?);
        };
        let upload = MultipartUpload::new(client, call(Method::PUT), id);
        Ok(upload.complete(call(Method::POST), parts).await?)
    }
}
