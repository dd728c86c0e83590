//! Finds the first stored copy of each large file of a commit.
//!
//! A push, an import or a pull copies unchanged files into the new commit's directory, for `s3://`
//! readers. A gateway's caches take each copy for new data. Gateways and caches are therefore
//! served from the oldest copy in the repository, which stays the same when a commit changes only
//! other files.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::TryStreamExt as _;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{GetObject, ListObjects, ListedObject},
};
use holdfast_hub_format::{CommitList, HASH_HEADER, Repository, VERIFIED_HEADER};
use holdfast_macros::dyn_async;

use crate::bucket::{DOCUMENT_BYTES_MAX, metadata};

/// A smaller file is not worth the search.
pub(crate) const FILE_BYTES_MIN: u64 = 1 << 20;

/// An object that was verified to have a file's content.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileCopy {
    written_micros: u64,
    /// The object's key.
    pub key: String,
    /// Its ETag, with the quotes.
    pub etag: String,
    /// The ETags that the commit's list records for files with this content.
    pub(crate) listed_etags: Vec<String>,
}

/// The first copies of files, by their content hashes.
pub type FirstCopies = BTreeMap<String, FileCopy>;

/// Finds the first copy of each large file of `list`. The repository's other commits are read
/// without regard to any caller's permissions.
///
/// # Errors
/// When the bucket cannot be read.
#[dyn_async]
pub async fn find_first_copies(
    store: &dyn ObjectStore,
    bucket: &str,
    repository: &Repository,
    list: &CommitList,
) -> Result<FirstCopies, StoreError> {
    let large = list.files.values().filter(|file| file.size >= FILE_BYTES_MIN);
    let sizes: BTreeMap<&str, u64> = large.map(|file| (file.content_hash(), file.size)).collect();
    let mut first = FirstCopies::new();
    if sizes.is_empty() {
        return Ok(first);
    }
    let mut directories = BTreeSet::new();
    // The key, the content hash and the ETag of each file, as the lists record them.
    let mut recorded = BTreeSet::new();
    let prefix = repository.commit_key("");
    for object in list_all(store, bucket, prefix.clone()).await? {
        let commit = String::from_utf8_lossy(&object.key[prefix.len()..]).into_owned();
        if object.has_customer_key() {
            continue;
        }
        let Some(other) = read_list(store, bucket, object.key).await? else { continue };
        for (path, file) in other.files.iter().filter(|it| sizes.contains_key(it.1.content_hash()))
        {
            directories.extend([commit.clone()].into_iter().chain(file.directory.clone()));
            let key = repository.file_key(&commit, path, file);
            recorded.insert((key, file.content_hash().to_owned(), file.etag.clone()));
        }
    }
    for directory in directories {
        for object in list_all(store, bucket, repository.files_prefix(&directory)).await? {
            let user = object.attributes.unwrap_or_default().user;
            let hash = metadata(&user, HASH_HEADER).to_owned();
            let key = String::from_utf8_lossy(&object.key).into_owned();
            let etag = format!("\"{}\"", object.meta.etag);
            let is_verified = metadata(&user, VERIFIED_HEADER) == hash
                || recorded.contains(&(key.clone(), hash.clone(), etag.clone()));
            let copy = FileCopy {
                written_micros: object.meta.modified_micros,
                key,
                etag,
                listed_etags: Vec::new(),
            };
            if is_verified
                && sizes.get(hash.as_str()) == Some(&object.meta.size)
                && first.get(&hash).is_none_or(|known| copy < *known)
            {
                first.insert(hash, copy);
            }
        }
    }
    for file in list.files.values() {
        if let Some(copy) = first.get_mut(file.content_hash()) {
            copy.listed_etags.push(file.etag.clone());
        }
    }
    Ok(first)
}

async fn list_all(
    store: &dyn ObjectStore,
    bucket: &str,
    prefix: String,
) -> Result<Vec<ListedObject>, StoreError> {
    let mut list = ListObjects {
        bucket: bucket.to_owned(),
        prefix: prefix.into(),
        limit: 1_000,
        with_attributes: true,
        ..ListObjects::default()
    };
    let mut objects = Vec::new();
    loop {
        let page = store.list_objects(list.clone()).await?;
        objects.extend(page.objects);
        let Some(next) = page.next else { return Ok(objects) };
        list.after = next;
    }
}

/// `None` if the list is gone or unusable, because one damaged commit must not affect the others.
pub(crate) async fn read_list(
    store: &dyn ObjectStore,
    bucket: &str,
    key: Bytes,
) -> Result<Option<CommitList>, StoreError> {
    let get = GetObject { bucket: bucket.to_owned(), key, ..GetObject::default() };
    match store.get_object(get).await {
        Ok(object) if object.range.end <= DOCUMENT_BYTES_MAX as u64 => {
            let json = object.body.try_collect::<Vec<Bytes>>().await?.concat();
            Ok(CommitList::parse(&json).ok())
        }
        Ok(_) | Err(StoreError::NoSuchKey { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
