//! The pages of listings that come from commit lists.

use std::{collections::BTreeSet, ops::Bound};

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{ListObjects, ListedObject, ObjectInfo, ObjectPage},
};
use holdfast_hub_format::{CommitList, Repository, is_commit};
use holdfast_types::VersionId;

use super::commits::{CommitReader, split_repository};
use crate::revisions::RepoSnapshot;

/// How many objects of a page are looked up at once.
const LOOKUPS_AT_ONCE: usize = 64;

/// The ETag of a file that has no object. No object has this ETag.
const UNAVAILABLE_ETAG: &str = "unavailable";

/// The names in one page of a directory.
#[derive(Default)]
struct PageNames<'a> {
    paths: Vec<&'a str>,
    prefixes: Vec<Bytes>,
    next: Option<Bytes>,
}

/// A page of a commit's directory. It also has the files that are not fetched or are damaged, so
/// that a loader fails on them instead of starting with a part of the model.
pub(super) async fn list_files(
    reader: &CommitReader,
    repository: &Repository,
    snapshot: &RepoSnapshot,
    list: &ListObjects,
) -> Result<ObjectPage, StoreError> {
    let fetched = match snapshot.list.has_unknown_selection() {
        true => Some(list_fetched(reader, &snapshot.prefix, list).await?),
        false => None,
    };
    let PageNames { paths, prefixes, next } =
        select(&snapshot.list, fetched.as_ref(), &snapshot.prefix, list);
    let mut objects = Vec::new();
    for batch in paths.chunks(LOOKUPS_AT_ONCE) {
        let mut lookups = Vec::new();
        for path in batch {
            lookups.push(describe(reader, repository, snapshot, path));
        }
        for (ObjectInfo { version, meta }, path) in
            try_join_all(lookups).await?.into_iter().zip(batch)
        {
            objects.push(ListedObject {
                key: format!("{}{path}", snapshot.prefix).into(),
                version,
                attributes: list.with_attributes.then(|| meta.clone().into()),
                envelope: None,
                meta: meta.into(),
            });
        }
    }
    Ok(ObjectPage { objects, prefixes, next, resume_at: None })
}

/// The paths of the objects in a commit's own directory that match a listing's prefix. The commit's
/// list does not record which files are fetched.
async fn list_fetched(
    reader: &CommitReader,
    directory: &str,
    list: &ListObjects,
) -> Result<BTreeSet<String>, StoreError> {
    let prefix = str::from_utf8(&list.prefix).unwrap_or_default();
    let start = prefix.strip_prefix(directory).unwrap_or_default();
    let objects = reader.list_all(&format!("{directory}{start}")).await?;
    Ok(objects.into_iter().map(|(rest, _)| format!("{start}{rest}")).collect())
}

/// What a HEAD of the file returns or, if that fails, what the list knows.
async fn describe(
    reader: &CommitReader,
    repository: &Repository,
    snapshot: &RepoSnapshot,
    path: &str,
) -> Result<ObjectInfo, StoreError> {
    let file = &snapshot.list.files[path];
    let own_key = format!("{}{path}", snapshot.prefix);
    let found = match repository.file_key(&snapshot.commit, path, file) == own_key {
        true => reader.head(&own_key).await?,
        false => reader.find_file(repository, snapshot, path).await?.map(|(_, object)| object),
    };
    Ok(found.unwrap_or_else(|| ObjectInfo {
        version: VersionId::NULL,
        meta: ObjectMeta {
            size: file.size,
            etag: UNAVAILABLE_ETAG.to_owned(),
            modified_micros: snapshot.list.created.unwrap_or(0) * 1_000_000,
            ..ObjectMeta::default()
        },
    }))
}

/// Applies a listing's prefix, delimiter, marker and limit to the files in `directory`. With
/// `fetched`, it takes only those paths and the files that the list records as stored.
fn select<'a>(
    commit: &'a CommitList,
    fetched: Option<&BTreeSet<String>>,
    directory: &str,
    list: &ListObjects,
) -> PageNames<'a> {
    let start = list.prefix.clone().max(list.after.clone());
    let start = start.strip_prefix(directory.as_bytes()).unwrap_or_default();
    let start = start.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let mut page = PageNames::default();
    let mut last = list.after.clone();
    let mut key = directory.as_bytes().to_vec();
    let files = commit.files.range::<str, _>((Bound::Included(start), Bound::Unbounded));
    let shown = files.filter(|&(path, file)| match fetched {
        Some(fetched) => file.is_stored() || fetched.contains(path),
        None => !commit.is_left_out(path, file),
    });
    for (path, _) in shown {
        key.truncate(directory.len());
        key.extend_from_slice(path.as_bytes());
        let Some(rest) = key.strip_prefix(&list.prefix[..]) else { continue };
        let delimiter = &list.delimiter[..];
        let found = match delimiter.len() {
            0 => None,
            length => rest.windows(length).position(|window| window == delimiter),
        };
        let entry = found.map_or(&key[..], |at| &key[..list.prefix.len() + at + delimiter.len()]);
        if entry <= &last[..] {
            continue;
        }
        if page.paths.len() + page.prefixes.len() == list.limit {
            page.next = (list.limit > 0).then_some(last);
            break;
        }
        last = Bytes::copy_from_slice(entry);
        match found {
            Some(_) => page.prefixes.push(last.clone()),
            None => page.paths.push(path),
        }
    }
    page
}

/// The directories of the published commits that a listing of one level of a repository shows.
pub(super) async fn list_commits(
    reader: &CommitReader,
    prefix: &str,
    list: &ListObjects,
) -> Result<Vec<Bytes>, StoreError> {
    let mut directories = Vec::new();
    let Some((repository, digits)) = split_repository(prefix) else { return Ok(directories) };
    if list.delimiter != "/" || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(directories);
    }
    let lists = repository.commit_key("");
    // Without its last character, the marker sorts before the list of any later directory.
    let marker = list.after.strip_prefix(repository.prefix().as_bytes()).unwrap_or_default();
    let marker = &marker[..marker.len().saturating_sub(1)];
    let mut request = ListObjects {
        bucket: list.bucket.clone(),
        prefix: repository.commit_key(digits).into(),
        after: [lists.as_bytes(), marker].concat().into(),
        limit: (list.limit + 2).min(1_000),
        ..ListObjects::default()
    };
    while directories.len() <= list.limit {
        let page = reader.store.list_objects(request.clone()).await?;
        let names =
            page.objects.iter().filter_map(|it| str::from_utf8(&it.key[lists.len()..]).ok());
        let found = names.filter(|it| is_commit(it)).map(|it| repository.files_prefix(it).into());
        directories.extend(found.filter(|directory: &Bytes| *directory > list.after));
        let Some(next) = page.next else { break };
        request.after = next;
    }
    Ok(directories)
}
