//! The target of a warming request, and the keys that it currently covers.

use std::{cmp::Reverse, collections::BTreeSet, fmt};

use bytes::Bytes;
use futures::TryStreamExt as _;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{GetObject, ListObjects},
};
use holdfast_hub_format::{
    CommitFile, CommitList, FILES, FilePatterns, HubTag, Repository, is_commit,
};
use holdfast_s3_gateway::admin::Permissions;
use serde::{Deserialize, Serialize};

use crate::read_access::may_read_prefix;

/// The most objects of a request. Each costs memory, and a quorum read in every pass.
pub(super) const OBJECTS_MAX: usize = 100_000;

/// The size limit for a tag or a commit list. It exceeds the largest list of a commit's files.
const DOCUMENT_BYTES_MAX: u64 = 64 << 20;

/// A note names at most this many files.
const NAMED_FILES_MAX: usize = 3;

/// The objects below a prefix, or a revision of a repository in the hub's bucket. The hub reads the
/// stored form too, because it must not evict what is pinned.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct WarmTarget {
    pub(super) bucket: String,
    /// For a repository, the start of all its keys.
    pub(super) prefix: String,
    /// The repository as `ORG/NAME`, and the revision: a tag, a commit or a plain directory.
    pub(super) revision: Option<(String, String)>,
    /// Which of its files are wanted. They are not displayed.
    #[serde(default, skip_serializing_if = "FilePatterns::is_empty")]
    pub(super) patterns: FilePatterns,
}

/// The keys that a target stands for.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TargetKeys {
    pub(super) keys: Vec<String>,
    /// Whether the revision has weights, and pull-through has fetched none of them.
    pub(super) lacks_weights: bool,
    /// What the keys leave out.
    pub(super) notes: Vec<String>,
    /// Names a pattern that selects no file.
    #[serde(skip)]
    pub(super) unused_pattern: Option<String>,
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
    /// Whether a caller may list and read all of it. Both are needed because warming copies the
    /// data to other machines, and shows its size.
    pub(super) async fn is_readable(
        &self,
        store: &dyn ObjectStore,
        permissions: &Permissions,
    ) -> Result<bool, StoreError> {
        may_read_prefix(store, permissions, (&self.bucket, &self.prefix)).await
    }

    /// The end of a sentence that names those permissions.
    pub(super) fn needs(&self) -> String {
        format!("needs s3:ListBucket and s3:GetObject for {}/{}*", self.bucket, self.prefix)
    }

    /// The current keys. A listing ends once it has more than `enough`, whatever the patterns.
    pub(super) async fn keys(
        &self,
        store: &dyn ObjectStore,
        enough: usize,
    ) -> Result<TargetKeys, StoreError> {
        let Some((name, revision)) = &self.revision else {
            return self.keys_of_prefix(store, enough).await;
        };
        let invalid = |message| StoreError::InvalidRequest { message };
        let repository = Repository::parse(name);
        let repository = repository.ok_or_else(|| invalid(format!("{name} is not ORG/NAME")))?;
        let tag = self.read(store, repository.tag_key(revision)).await?;
        let tag = tag.and_then(|body| HubTag::parse(&body));
        let commit = tag.as_ref().map_or(revision, |tag| &tag.commit);
        let Some(json) = self.read(store, repository.commit_key(commit)).await? else {
            return self.list_selected(store, &repository.files_prefix(revision), enough).await;
        };
        let list = CommitList::parse(&json)
            .map_err(|why| invalid(format!("cannot read the files of commit {commit}: {why}")))?;
        self.keys_of_commit(store, &repository, commit, &list).await
    }

    /// A prefix in a commit's directory stands for files of its list, which are stored elsewhere.
    async fn keys_of_prefix(
        &self,
        store: &dyn ObjectStore,
        enough: usize,
    ) -> Result<TargetKeys, StoreError> {
        let key = format!("{}/", self.prefix);
        if let Some((repository, commit, _)) = Repository::split_key(&key)
            && is_commit(commit)
            && let Some(json) = self.read(store, repository.commit_key(commit)).await?
            && let Ok(mut list) = CommitList::parse(&json)
        {
            let directory = repository.files_prefix(commit);
            list.files.retain(|path, _| format!("{directory}{path}").starts_with(&self.prefix));
            return self.keys_of_commit(store, &repository, commit, &list).await;
        }
        self.list_selected(store, &self.prefix, enough).await
    }

    async fn list_selected(
        &self,
        store: &dyn ObjectStore,
        prefix: &str,
        enough: usize,
    ) -> Result<TargetKeys, StoreError> {
        let mut found = self.list(store, prefix.to_owned(), enough).await?;
        if found.keys.len() <= enough {
            let paths = found.keys.iter().map(|key| path_below(prefix, key));
            found.unused_pattern = self.patterns.check_used(&paths).err();
            found.keys.retain(|key| self.patterns.selects(path_below(prefix, key)));
        }
        Ok(found)
    }

    /// The commit's stored files.
    async fn keys_of_commit(
        &self,
        store: &dyn ObjectStore,
        repository: &Repository,
        commit: &str,
        list: &CommitList,
    ) -> Result<TargetKeys, StoreError> {
        // Only the objects show which files pull-through has fetched, and which it has evicted.
        let mut existing = BTreeSet::new();
        let mut directories = list.directories(commit);
        directories.insert(FILES.to_owned());
        for directory in directories.into_iter().filter(|_| list.on_demand) {
            let prefix = repository.files_prefix(&directory);
            existing.extend(self.list(store, prefix, usize::MAX).await?.keys);
        }
        let mut keys = BTreeSet::new();
        let mut unfetched = Vec::new();
        let mut has_weights = false;
        let directory = repository.files_prefix(commit);
        let start = if self.revision.is_some() { &directory } else { &self.prefix };
        let relative = |path: &String| path_below(start, &format!("{directory}{path}")).to_owned();
        let unused_pattern = self.patterns.check_used(&list.files.keys().map(relative)).err();
        for (path, file) in list.files.iter().filter(|it| self.patterns.selects(&relative(it.0))) {
            let listed = repository.file_key(commit, path, file);
            let stored = match list.on_demand {
                true => [repository.fetch_key(commit, path, file), listed]
                    .into_iter()
                    .find(|key| existing.contains(key)),
                false => Some(listed),
            };
            let Some(stored) = stored else {
                unfetched.push((path, file));
                continue;
            };
            has_weights |= file.is_weights(path);
            keys.insert(stored);
        }
        let lacks_weights = !has_weights && unfetched.iter().any(|(path, it)| it.is_weights(path));
        let notes = Vec::from_iter(describe_unfetched(unfetched));
        Ok(TargetKeys { keys: keys.into_iter().collect(), lacks_weights, notes, unused_pattern })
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
            found.keys.extend(
                page.objects.iter().map(|it| String::from_utf8_lossy(&it.key).into_owned()),
            );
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

/// The path that patterns see: the key without the directory that `prefix` names or ends in.
fn path_below<'a>(prefix: &str, key: &'a str) -> &'a str {
    let directory = prefix.rfind('/').map_or(0, |at| at + 1);
    let below = key.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/'));
    below.or(key.get(directory..)).unwrap_or(key)
}

/// Names the largest of the files that pull-through has not fetched.
fn describe_unfetched(mut files: Vec<(&String, &CommitFile)>) -> Option<String> {
    files.sort_by_key(|(_, file)| Reverse(file.size));
    let named = Vec::from_iter(files.iter().take(NAMED_FILES_MAX).map(|(path, _)| path.as_str()));
    let more = match files.len() - named.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let names = named.join(", ");
    (!files.is_empty()).then(|| {
        format!("left out {names}{more}, which the hub has not stored; see `adminctl hub pull`")
    })
}
