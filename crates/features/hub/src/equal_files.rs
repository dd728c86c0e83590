//! Recognises the files that a new commit has not changed.
//!
//! A push, an import or a pull copies them into the new commit's directory, for `s3://` readers.
//! Caches would take each copy for new data. Two objects of a repository count as equal if they
//! have the same recorded hash, size and ETag. A writer can record any hash, but the store
//! calculates the ETag, and nobody can make other bytes with the MD5 of a given file.

use std::collections::BTreeMap;

use holdfast_engine_api::{ObjectMeta, ObjectStore, StoreError, api::ListObjects};
use holdfast_hub_format::{HASH_HEADER, Repository, is_commit};
use holdfast_macros::dyn_async;

use crate::bucket::metadata;

/// A smaller file is not worth a search.
const FILE_BYTES_MIN: u64 = 1 << 20;

/// The write times and keys of equal objects, oldest first, by their ETag.
pub(crate) type CopiesByEtag = BTreeMap<String, Vec<(u64, String)>>;

/// A name that only equal objects share. `None` for an object that is not compared with others.
pub(crate) fn content_name(key: &str, meta: &ObjectMeta) -> Option<String> {
    let (repository, commit, _) = Repository::split_key(key)?;
    let hash = metadata(&meta.user, HASH_HEADER);
    // The ETag of an encrypted object says nothing about its bytes.
    let is_comparable = meta.size >= FILE_BYTES_MIN && meta.encryption.is_none();
    // A replica has the ETag that its sender has named, so it can equal only another replica.
    let is_replica = meta.origin.is_some();
    (is_comparable && is_commit(commit) && !hash.is_empty())
        .then(|| format!("{} {is_replica} {} {} {hash}", repository.prefix(), meta.size, meta.etag))
}

/// The objects of a repository that may equal a large file of `commit`. They are listed without
/// regard to any caller's permissions.
#[dyn_async]
pub(crate) async fn find_copies(
    store: &dyn ObjectStore,
    bucket: &str,
    repository: &Repository,
    commit: &str,
) -> Result<CopiesByEtag, StoreError> {
    let mut list = ListObjects {
        bucket: bucket.to_owned(),
        prefix: repository.prefix().into(),
        limit: 1_000,
        ..ListObjects::default()
    };
    let mut copies = CopiesByEtag::new();
    loop {
        let page = store.list_objects(list.clone()).await?;
        for object in page.objects.into_iter().filter(|it| it.meta.size >= FILE_BYTES_MIN) {
            let key = String::from_utf8_lossy(&object.key).into_owned();
            let copy = (object.meta.modified_micros, key);
            copies.entry(object.meta.etag).or_default().push(copy);
        }
        let Some(next) = page.next else { break };
        list.after = next;
    }
    let own = repository.files_prefix(commit);
    copies.retain(|_, all| all.len() > 1 && all.iter().any(|(_, key)| key.starts_with(&own)));
    copies.values_mut().for_each(|all| all.sort_unstable());
    Ok(copies)
}
