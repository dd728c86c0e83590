//! The target of a warming request, and the keys that it currently covers.

use std::{collections::BTreeSet, fmt};

use bytes::Bytes;
use futures::TryStreamExt as _;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{GetObject, ListObjects},
};
use holdfast_hub_format::{CommitList, HubTag, Repository};
use serde::{Deserialize, Serialize};

/// The most objects of a request. Each costs memory, and a quorum read in every pass.
pub(super) const OBJECTS_MAX: usize = 100_000;

/// The size limit for a tag or a commit list. It exceeds the largest list of a commit's files.
const DOCUMENT_BYTES_MAX: u64 = 64 << 20;

/// The objects below a prefix, or a revision of a repository in the hub's bucket.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct WarmTarget {
    pub(super) bucket: String,
    /// For a repository, the start of all its keys.
    pub(super) prefix: String,
    /// The repository as `ORG/NAME`, and the revision: a tag, a commit or a plain directory.
    pub(super) revision: Option<(String, String)>,
}

/// The keys that a target stands for.
#[derive(Default)]
pub(super) struct TargetKeys {
    pub(super) keys: Vec<Bytes>,
    /// The number of a revision's files that pull-through has not fetched.
    pub(super) unfetched: usize,
}

impl fmt::Display for WarmTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.revision {
            Some((repository, revision)) => write!(f, "{repository}@{revision}"),
            None => write!(f, "s3://{}/{}", self.bucket, self.prefix),
        }
    }
}

impl WarmTarget {
    /// The current keys. A listing ends once it has more than `enough`.
    pub(super) async fn keys(
        &self,
        store: &dyn ObjectStore,
        enough: usize,
    ) -> Result<TargetKeys, StoreError> {
        let Some((name, revision)) = &self.revision else {
            return self.list(store, self.prefix.clone(), enough).await;
        };
        let invalid = |message| StoreError::InvalidRequest { message };
        let repository = Repository::parse(name);
        let repository = repository.ok_or_else(|| invalid(format!("{name} is not ORG/NAME")))?;
        let tag = self.read(store, repository.tag_key(revision)).await?;
        let tag = tag.and_then(|body| HubTag::parse(&body));
        let commit = tag.as_ref().map_or(revision, |tag| &tag.commit);
        let Some(json) = self.read(store, repository.commit_key(commit)).await? else {
            return self.list(store, repository.files_prefix(revision), enough).await;
        };
        let list = CommitList::parse(&json)
            .map_err(|why| invalid(format!("cannot read the files of commit {commit}: {why}")))?;
        // Only the objects show which files pull-through has fetched, and which it has evicted.
        let mut existing = BTreeSet::new();
        for directory in list.directories(commit).into_iter().filter(|_| list.on_demand) {
            let prefix = repository.files_prefix(&directory);
            existing.extend(self.list(store, prefix, usize::MAX).await?.keys);
        }
        let keys = list.files.iter().filter_map(|(path, file)| {
            let own = Bytes::from(repository.files_prefix(commit) + path);
            let listed = Bytes::from(repository.file_key(commit, path, file));
            match list.on_demand {
                true => [own, listed].into_iter().find(|key| existing.contains(key)),
                false => Some(listed),
            }
        });
        let keys: Vec<Bytes> = keys.collect();
        Ok(TargetKeys { unfetched: list.files.len() - keys.len(), keys })
    }

    async fn list(
        &self,
        store: &dyn ObjectStore,
        prefix: String,
        enough: usize,
    ) -> Result<TargetKeys, StoreError> {
        let bucket = self.bucket.clone();
        let mut list =
            ListObjects { bucket, prefix: prefix.into(), limit: 1_000, ..ListObjects::default() };
        let mut found = TargetKeys::default();
        while found.keys.len() <= enough {
            let page = match store.list_objects(list.clone()).await {
                Err(StoreError::NoSuchBucket { .. }) => break,
                page => page?,
            };
            found.keys.extend(page.objects.iter().map(|it| Bytes::copy_from_slice(&it.key)));
            let Some(next) = page.next else { break };
            list.after = next;
        }
        Ok(found)
    }

    /// Reads a tag or a commit list of the hub; `None` if it does not exist or is too large.
    async fn read(
        &self,
        store: &dyn ObjectStore,
        key: String,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let get =
            GetObject { bucket: self.bucket.clone(), key: key.into(), ..GetObject::default() };
        match store.get_object(get).await {
            Ok(object) if object.range.end <= DOCUMENT_BYTES_MAX => {
                Ok(Some(object.body.try_collect::<Vec<Bytes>>().await?.concat()))
            }
            Ok(_) | Err(StoreError::NoSuchKey { .. } | StoreError::NoSuchBucket { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
