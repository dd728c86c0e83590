//! Stores a commit, in three steps. A command that is killed after any of them can be repeated.
//!
//! 1. The files. The hub does not serve them yet.
//! 2. The commit's list. The commit can now be loaded by its ID.
//! 3. The tag.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use holdfast_hub_format::{CommitList, RepoKind, Repository};
use holdfast_remote::s3::CallError;
use http::Method;
use serde::Serialize;

use super::{
    bucket::HubBucket,
    content::{ContentSource, FILES_AT_ONCE},
    note,
    upload::{FileUpload, HASH_HEADER},
};
use crate::tables::bytes;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// `huggingface_hub` refuses to download a larger file over plain HTTP.
const CLIENT_FILE_BYTES_MAX: u64 = 50_000_000_000;

/// The result of an import or a push.
#[derive(Serialize)]
pub(super) struct Publication {
    repository: String,
    commit: String,
    tag: Option<String>,
    files: usize,
    bytes: u64,
    copied_bytes: u64,
    s3_url: String,
    #[serde(skip)]
    download_arguments: String,
}

impl Publication {
    pub(super) fn describe(&self, endpoint: &str) -> String {
        let Self { repository, commit, files, s3_url, download_arguments, .. } = self;
        let tag = self.tag.as_ref().map_or("without a tag".to_owned(), |tag| format!("as {tag}"));
        format!(
            "published {repository}@{commit} {tag}: {files} files, {} ({} copied)\n\
             load it: HF_ENDPOINT={}/_hub hf download {download_arguments}\n\
             or from: {s3_url}",
            bytes(self.bytes),
            bytes(self.copied_bytes),
            endpoint.trim_end_matches('/'),
        )
    }
}

pub(super) async fn run(
    bucket: &HubBucket,
    repository: &Repository,
    source: &dyn ContentSource,
    list: CommitList,
    wanted_commit: &str,
    tag: Option<&str>,
) -> Result<Publication, CallError> {
    for (path, _) in list.files.iter().filter(|(_, file)| file.size > CLIENT_FILE_BYTES_MAX) {
        note(&format!("warning: {path} is above 50 GB, so clients can load it only from s3://"));
    }
    bucket.create_if_missing().await?;
    let commit = choose_commit(bucket, repository, &list, wanted_commit).await?;
    let key = repository.commit_key(&commit);
    let prefix = repository.files_prefix(&commit);
    let published = read_list(bucket, &key).await?;
    if published.as_ref().is_some_and(|published| published.fingerprint() != list.fingerprint()) {
        return Err(conflict(&key));
    }
    let (list, copied_bytes) =
        copy_files(bucket, source, &prefix, published.as_ref().unwrap_or(&list)).await?;
    if published.as_ref() != Some(&list) {
        write_list(bucket, &key, &list, published.is_none()).await?;
    }
    if let Some(tag) = tag {
        bucket.set_tag(repository, tag, &commit).await?;
    }
    delete_leftovers(bucket, &prefix, &list).await?;
    let kind = if repository.kind == RepoKind::Dataset { " --repo-type dataset" } else { "" };
    Ok(Publication {
        repository: repository.url_path(),
        download_arguments: format!("{repository}{kind} --revision {}", tag.unwrap_or(&commit)),
        commit,
        tag: tag.map(str::to_owned),
        files: list.files.len(),
        bytes: total_bytes(&list),
        copied_bytes,
        s3_url: format!("s3://{}/{prefix}", bucket.name),
    })
}

/// Clients cache the file list of a commit, so an ID that was ever published keeps its files.
async fn choose_commit(
    bucket: &HubBucket,
    repository: &Repository,
    list: &CommitList,
    wanted: &str,
) -> Result<String, CallError> {
    let fingerprint = list.fingerprint();
    let is_free = match read_list(bucket, &repository.commit_key(wanted)).await? {
        Some(published) => published.fingerprint() == fingerprint,
        None => {
            let removed = bucket.read(&repository.removed_key(wanted)).await?;
            removed.is_none_or(|removed| removed == fingerprint)
        }
    };
    if is_free {
        return Ok(wanted.to_owned());
    }
    note(&format!(
        "warning: commit {wanted} was imported before with other files, which clients may have \
         cached, so these files get the commit {fingerprint}. To reuse the upstream ID instead, \
         first run `adminctl hub remove --forget {}@{wanted}`",
        repository.url_path()
    ));
    Ok(fingerprint)
}

/// Returns the list with the objects' ETags, and the bytes that had to be copied.
async fn copy_files(
    bucket: &HubBucket,
    source: &dyn ContentSource,
    prefix: &str,
    list: &CommitList,
) -> Result<(CommitList, u64), CallError> {
    let copied_bytes = &Cell::new(0);
    let skipped_bytes = &Cell::new(0);
    let uploads = stream::iter(&list.files).map(|(path, file)| async move {
        let key = format!("{prefix}{path}");
        let upload = FileUpload { bucket, source, key, path, file, copied_bytes, skipped_bytes };
        let mut stored = file.clone();
        stored.etag = Box::pin(upload.run()).await?;
        Ok::<_, CallError>((path.clone(), stored))
    });
    let mut uploads = uploads.buffer_unordered(FILES_AT_ONCE);
    let mut stored = Vec::new();
    let started = Instant::now();
    let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
    loop {
        tokio::select! {
            next = uploads.next() => match next {
                Some(file) => stored.push(file?),
                None => break,
            },
            _ = ticks.tick() => note(&format!(
                "{} of {} files, {} of {}, {}/s",
                stored.len(),
                list.files.len(),
                bytes(copied_bytes.get() + skipped_bytes.get()),
                bytes(total_bytes(list)),
                bytes(copied_bytes.get() / started.elapsed().as_secs().max(1)),
            )),
        }
    }
    Ok((CommitList::new(stored.into_iter().collect()), copied_bytes.get()))
}

async fn read_list(bucket: &HubBucket, key: &str) -> Result<Option<CommitList>, CallError> {
    let list = bucket.read(key).await?.map(|json| CommitList::parse(&json)).transpose();
    list.map_err(|why| CallError::Invalid(format!("cannot read {key}: {why}; remove the commit")))
}

/// A list that is not new differs from the stored one only in the ETags of restored files.
async fn write_list(
    bucket: &HubBucket,
    key: &str,
    list: &CommitList,
    is_new: bool,
) -> Result<(), CallError> {
    let call = bucket.call(Method::PUT, key).header("content-type", "application/json");
    let call = if is_new { call.header("if-none-match", "*") } else { call };
    let json = serde_json::to_vec(list).expect("it is a plain value");
    match bucket.s3.fetch(&call, json.into()).await {
        Err(error) if error.has_code("PreconditionFailed") => {
            let is_same = read_list(bucket, key).await?.as_ref() == Some(list);
            if is_same { Ok(()) } else { Err(conflict(key)) }
        }
        written => written.map(drop),
    }
}

/// Readers of `s3://` would otherwise load what a killed import with other patterns has left.
async fn delete_leftovers(
    bucket: &HubBucket,
    prefix: &str,
    list: &CommitList,
) -> Result<(), CallError> {
    bucket.abort_uploads(prefix).await;
    let mut keys = bucket.keys_below(prefix).await?;
    keys.retain(|key| !list.files.contains_key(&key[prefix.len()..]));
    for key in keys {
        let head = bucket.s3.probe(&bucket.call(Method::HEAD, &key), &[404]).await?;
        if head.headers.contains_key(HASH_HEADER) {
            note(&format!("deleting {key}, which an unfinished import has left"));
            bucket.delete(&[key]).await?;
        } else {
            note(&format!("warning: {key} is not part of the commit, and is not served"));
        }
    }
    Ok(())
}

fn total_bytes(list: &CommitList) -> u64 {
    list.files.values().map(|file| file.size).sum()
}

fn conflict(key: &str) -> CallError {
    CallError::Invalid(format!("another command has written {key} with other files"))
}
