//! Finds the content of the large files that a commit names by their SHA-256.

use std::collections::BTreeMap;

use holdfast_hub_format::{CommitFile, HubStore as _};
use holdfast_hub_source::blob_hash;
use holdfast_macros::dyn_async;
use http::Method;

use super::{
    assembly::not_uploaded,
    changes::{CommitChanges, CommitFiles, check_size},
    request::{BranchHead, PushResult, RepoPush},
    staging::{RangeSource, RepoObject, SourceRange, StagedUpload, StagedUploads, stored_files},
};
use crate::bucket::{has_status, header_of};

/// Where a large file is.
pub(super) struct FileSource<'a> {
    size: u64,
    /// `None` if the only copy is the object that is named by this content.
    pub(super) ranges: Option<Vec<SourceRange>>,
    pub(super) recipe: Option<&'a StagedUpload>,
}

/// The sources that were found, by SHA-256.
pub(super) type FileSources<'a> = BTreeMap<String, FileSource<'a>>;

impl FileSource<'_> {
    fn stored(object: RepoObject, size: u64) -> Self {
        let range = (size > 0).then_some(SourceRange(RangeSource::Object(object), 0..size));
        Self { size, ranges: Some(Vec::from_iter(range)), recipe: None }
    }
}

/// Looks for each file in the branch, among the staged ones, and among the repository's objects.
pub(super) async fn find<'a>(
    push: &RepoPush,
    head: &BranchHead,
    staged: &'a StagedUploads<'a>,
    changes: &CommitChanges,
) -> PushResult<FileSources<'a>> {
    let mut in_branch = stored_files(push, head);
    let mut sources = FileSources::new();
    let mut older = Vec::new();
    for (sha256, size) in changes.large.values() {
        if sources.contains_key(sha256) {
            continue;
        }
        let source = if let Some((object, size)) = in_branch.remove(sha256) {
            FileSource::stored(object, size)
        } else if let Some((recipe, ranges)) = staged.find_recipe(sha256).await? {
            let size = ranges.iter().map(SourceRange::length).sum();
            FileSource { size, ranges: Some(ranges), recipe: Some(recipe) }
        } else if let Some(size) = size_of_content(push, sha256).await? {
            FileSource { size, ranges: None, recipe: None }
        } else {
            // A copy may name a file of any revision, and has no size.
            if size.is_none() || !push.client.stores_by_content() {
                older.push(sha256.clone());
            }
            continue;
        };
        sources.insert(sha256.clone(), source);
    }
    for (sha256, (object, size)) in find_in_directories(push, older).await? {
        sources.insert(sha256, FileSource::stored(object, size));
    }
    Ok(sources)
}

/// The entries of the commit's large files, without a location. Fails if one was not found.
pub(super) fn describe(
    changes: &CommitChanges,
    sources: &FileSources<'_>,
) -> PushResult<CommitFiles> {
    let mut files = CommitFiles::new();
    for (path, (sha256, named_size)) in &changes.large {
        let size = sources.get(sha256).map(|source| source.size);
        let size = size.filter(|size| named_size.is_none_or(|it| it == *size));
        let size = size.ok_or_else(|| not_uploaded(path))?;
        check_size(path, size)?;
        let mut file = CommitFile { size, sha256: Some(sha256.clone()), ..Default::default() };
        file.oid = blob_hash(file.lfs_pointer().unwrap_or_default());
        files.insert(path.clone(), file);
    }
    Ok(files)
}

#[dyn_async]
async fn size_of_content(push: &RepoPush, sha256: &str) -> PushResult<Option<u64>> {
    match push.client.send(Method::HEAD, &push.repository.content_key(sha256), &[], &[]).await {
        Err(error) if has_status(&error, 404) => Ok(None),
        object => Ok(header_of(&object?, "content-length").and_then(|it| it.parse().ok())),
    }
}

/// Files that were stored below cluster level 8 can only be found in the lists of their commits.
#[dyn_async]
async fn find_in_directories(
    push: &RepoPush,
    wanted: Vec<String>,
) -> PushResult<BTreeMap<String, (RepoObject, u64)>> {
    let mut wanted = wanted;
    let mut found = BTreeMap::new();
    if wanted.is_empty() {
        return Ok(found);
    }
    for commit in push.repo().list_names().await?.commits {
        let list = push.repo().read_with_fetched(&commit).await?.unwrap_or_default();
        let older = BranchHead { tag_etag: None, commit: Some(commit), list };
        for (sha256, (object, size)) in stored_files(push, &older) {
            if wanted.contains(&sha256)
                && push.client.current_etag(&object.key(push)).await?.as_ref() == Some(&object.etag)
            {
                wanted.retain(|it| *it != sha256);
                found.insert(sha256, (object, size));
            }
        }
        if wanted.is_empty() {
            break;
        }
    }
    Ok(found)
}
