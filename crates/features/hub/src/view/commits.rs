//! Finds a commit's list and the objects of its files, without regard to anyone's permissions.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::{GetObject, ListObjects, ListedObject, ObjectInfo},
};
use holdfast_hub_format::{CommitFile, CommitList, RepoKind, Repository, is_commit};
use holdfast_macros::dyn_async;

use crate::{
    bucket::{DOCUMENT_BYTES_MAX, is_verified},
    revisions::{RepoSnapshot, SnapshotCache},
};

/// A commit's list, or the reason why it is unreadable.
pub(super) type StoredCommit = Result<Arc<RepoSnapshot>, String>;

/// A key or prefix in a commit's directory, or that directory's name with or without its slash.
pub(super) struct CommitPath<'a> {
    pub(super) repository: Repository,
    pub(super) commit: &'a str,
    pub(super) path: &'a str,
}

#[derive(Clone)]
pub(super) struct CommitReader {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) bucket: String,
    pub(super) cache: Arc<SnapshotCache>,
}

impl<'a> CommitPath<'a> {
    pub(super) fn parse(key: &'a str) -> Option<Self> {
        let (repository, rest) = split_repository(key)?;
        let (commit, path) = rest.split_once('/').unwrap_or((rest, ""));
        is_commit(commit).then_some(Self { repository, commit, path })
    }
}

/// Splits a key or prefix into its repository and the rest.
pub(super) fn split_repository(key: &str) -> Option<(Repository, &str)> {
    let mut parts = key.splitn(4, '/');
    let kind = RepoKind::from_plural(parts.next()?)?;
    let repository = Repository::new(kind, &format!("{}/{}", parts.next()?, parts.next()?))?;
    Some((repository, parts.next()?))
}

/// Splits a key below `.files/` into its repository and the content hash.
pub(super) fn split_content(key: &str) -> Option<(Repository, &str)> {
    let (repository, _) = split_repository(key)?;
    let hash = key.strip_prefix(&repository.content_key(""))?;
    Some((repository, hash))
}

/// Whether an object was verified to have a file's content.
pub(super) fn has_content(meta: &ObjectMeta, file: &CommitFile) -> bool {
    let has_etag = meta.size == file.size && file.etag.trim_matches('"') == meta.etag;
    has_etag || is_verified(meta, file)
}

/// The keys at which the object of a file can be, the preferred one first. Pull-through fetches a
/// shared file that was evicted into the commit's own directory.
pub(super) fn places_of(
    repository: &Repository,
    snapshot: &RepoSnapshot,
    path: &str,
    file: &CommitFile,
) -> impl Iterator<Item = String> + use<> {
    let may_be_own = snapshot.list.on_demand && file.directory.is_some();
    let own = may_be_own.then(|| format!("{}{path}", snapshot.prefix));
    own.into_iter().chain([repository.file_key(&snapshot.commit, path, file)])
}

#[dyn_async]
impl CommitReader {
    /// `None` if the commit is not published.
    pub(super) async fn published(
        &self,
        repository: &Repository,
        commit: &str,
    ) -> Result<Option<StoredCommit>, StoreError> {
        match self.head(&repository.commit_key(commit)).await? {
            Some(list) => self.load(repository, commit, &list.meta.etag).await,
            None => Ok(None),
        }
    }

    /// Like [`Self::published`], for a list that has just been seen with this ETag.
    pub(super) async fn load(
        &self,
        repository: &Repository,
        commit: &str,
        etag: &str,
    ) -> Result<Option<StoredCommit>, StoreError> {
        let key = repository.commit_key(commit);
        let cached = self.cache.get(&key);
        let cached_etag = cached.as_ref().and_then(|it| it.list_etag.as_deref());
        if cached_etag.is_some_and(|it| it.trim_matches('"') == etag) {
            return Ok(cached.map(Ok));
        }
        let Some((etag, json)) = self.read(&key).await? else { return Ok(None) };
        let snapshot = CommitList::parse(&json).map(|list| RepoSnapshot {
            commit: commit.to_owned(),
            prefix: repository.files_prefix(commit),
            list,
            list_etag: Some(format!("\"{etag}\"")),
        });
        Ok(Some(snapshot.map(|it| self.cache.insert(repository, it)).map_err(|why| {
            let name = repository.url_path();
            let fix = format!("restore it, or run `adminctl hub remove {name}@{commit}`");
            format!("cannot read {key}: {why}; {fix}")
        })))
    }

    /// The key and the object of a file; `None` if no object is known to have its content.
    pub(super) async fn find_file(
        &self,
        repository: &Repository,
        snapshot: &RepoSnapshot,
        path: &str,
    ) -> Result<Option<(String, ObjectInfo)>, StoreError> {
        let Some(file) = snapshot.list.files.get(path) else { return Ok(None) };
        for key in places_of(repository, snapshot, path, file) {
            if let Some(object) = self.head(&key).await?.filter(|it| has_content(&it.meta, file)) {
                return Ok(Some((key, object)));
            }
        }
        Ok(None)
    }

    /// The keys of all commits' files with this content hash. `None` if there are none, and every
    /// list is readable.
    pub(super) async fn keys_with_hash(
        &self,
        repository: &Repository,
        hash: &str,
    ) -> Result<Option<Vec<String>>, StoreError> {
        let mut lists = self.list_all(&repository.commit_key("")).await?;
        lists.retain(|(name, _)| is_commit(name));
        let mut keys = Vec::new();
        let mut has_damage = false;
        for (commit, object) in lists {
            match self.load(repository, &commit, &object.meta.etag).await? {
                Some(Ok(snapshot)) => {
                    let files = snapshot.list.files.iter();
                    let equal = files.filter(|(_, file)| file.content_hash() == hash);
                    keys.extend(equal.map(|(path, _)| format!("{}{path}", snapshot.prefix)));
                }
                Some(Err(_)) => has_damage = true,
                None => {}
            }
        }
        Ok((has_damage || !keys.is_empty()).then_some(keys))
    }

    /// The current version of an object; `None` if it is missing.
    pub(super) async fn head(&self, key: &str) -> Result<Option<ObjectInfo>, StoreError> {
        match self.store.head_object(self.request(key)).await {
            Err(StoreError::NoSuchKey { .. } | StoreError::NoSuchBucket { .. }) => Ok(None),
            found => Ok(Some(found?.info)),
        }
    }

    /// The ETag and the body of a document, which is empty if it is too large to be one.
    pub(super) async fn read(&self, key: &str) -> Result<Option<(String, Vec<u8>)>, StoreError> {
        let object = match self.store.get_object(self.request(key)).await {
            Err(StoreError::NoSuchKey { .. } | StoreError::NoSuchBucket { .. }) => return Ok(None),
            object => object?,
        };
        let mut body = Vec::new();
        if object.range.end <= DOCUMENT_BYTES_MAX as u64 {
            body = object.body.try_collect::<Vec<Bytes>>().await?.concat();
        }
        Ok(Some((object.info.meta.etag, body)))
    }

    /// The objects below `prefix`, each with the rest of its key.
    pub(super) async fn list_all(
        &self,
        prefix: &str,
    ) -> Result<Vec<(String, ListedObject)>, StoreError> {
        let mut list = ListObjects {
            bucket: self.bucket.clone(),
            prefix: prefix.to_owned().into(),
            limit: 1_000,
            ..ListObjects::default()
        };
        let mut all = Vec::new();
        loop {
            let page = self.store.list_objects(list.clone()).await?;
            for object in page.objects {
                all.push((String::from_utf8_lossy(&object.key[prefix.len()..]).into(), object));
            }
            let Some(next) = page.next else { return Ok(all) };
            list.after = next;
        }
    }

    pub(super) fn request(&self, key: &str) -> GetObject {
        GetObject {
            bucket: self.bucket.clone(),
            key: key.to_owned().into(),
            ..GetObject::default()
        }
    }
}
