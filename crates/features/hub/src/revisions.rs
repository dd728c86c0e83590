//! Finds the files of a revision: a tag, a published commit, or a plain directory.
//!
//! A commit's *list* is the stored document that names its files.
//!
//! A *plain directory* is a prefix in a repository whose objects are served without such a list.
//! Its commit ID is a hash of its name followed by a hash of its listing. Any node can therefore
//! find the directory from the ID, and check that the directory has not changed.
//!
//! The cache is shared by all users. Nothing from it is shown before an S3 request of the caller
//! has succeeded.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_hub_format::{
    COMMIT_FILES_MAX, CommitFile, CommitList, HubListing, HubReader as _, RepoIndex, Repository,
    TAG_RANGE, is_commit, is_file_path, is_revision, short_hash,
};
use holdfast_types::{fifo_cache::FifoCache, seam::Clock};
use http::Method;
use parking_lot::RwLock;

use crate::{
    bucket::{etag_of, read_document},
    client::HubClient,
    pull::{
        lookup,
        state::HubNode,
        tags::{self, StoredTag},
    },
    response::{HubError, HubResult, is_hidden},
    route::is_commit_prefix,
};

/// Large enough for a revision with the maximum number of files.
const CACHE_BYTES: usize = 80 << 20;

/// The memory of a cached file or name, beside its path.
const ENTRY_BYTES: usize = 480;

/// Requests for files reuse a directory's listing for a second, plus this long for each file in it.
/// The share of time that a node spends listing is then the same for directories of any size.
const REUSE_MICROS_PER_FILE: u64 = 1_000;
const REUSE_MICROS_MIN: u64 = 1_000_000;

/// The digits of a directory's commit ID that come from its name.
const NAME_DIGITS: usize = 8;

/// The files of one commit.
#[derive(PartialEq, Eq)]
pub(crate) struct RepoSnapshot {
    pub(crate) commit: String,
    /// The key prefix of the revision's directory. A commit's objects can be stored elsewhere.
    pub(crate) prefix: String,
    pub(crate) list: CommitList,
    /// The ETag of the stored list; `None` for a plain directory.
    pub(crate) list_etag: Option<String>,
}

impl RepoSnapshot {
    /// The key by which clients, policies and the audit log name a file. The gateway finds its
    /// object.
    pub(crate) fn named_key(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }
}

pub(crate) struct SnapshotCache {
    /// The snapshots by the key of the commit's list, even if no list is stored under that key.
    commits: RwLock<FifoCache<String, Arc<RepoSnapshot>>>,
    /// For each plain directory, by prefix: the commit ID of its last listing, and the monotonic
    /// time until which that listing may be reused.
    directories: RwLock<FifoCache<String, (String, u64)>>,
}

impl Default for SnapshotCache {
    fn default() -> Self {
        Self {
            commits: RwLock::new(FifoCache::new(CACHE_BYTES)),
            directories: RwLock::new(FifoCache::new(CACHE_BYTES / 16)),
        }
    }
}

impl SnapshotCache {
    /// The snapshot of the commit whose list has this key.
    pub(crate) fn get(&self, key: &str) -> Option<Arc<RepoSnapshot>> {
        self.commits.read().get(&key.to_owned()).cloned()
    }

    pub(crate) fn insert(&self, repository: &Repository, new: RepoSnapshot) -> Arc<RepoSnapshot> {
        let key = repository.commit_key(&new.commit);
        // Responses hold their snapshot until they are sent, so equal ones must share memory.
        if let Some(cached) = self.get(&key).filter(|it| **it == new) {
            return cached;
        }
        let names = new.list.files.keys().chain([&key, &new.prefix]);
        let bytes = names.map(|name| ENTRY_BYTES + name.len()).sum();
        let new = Arc::new(new);
        self.commits.write().insert(key, new.clone(), bytes);
        new
    }
}

/// One repository, as one caller sees it.
pub(crate) struct RepoAccess<'a> {
    pub(crate) client: &'a HubClient,
    pub(crate) repository: &'a Repository,
    pub(crate) cache: &'a SnapshotCache,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) node: &'a Arc<HubNode>,
}

impl RepoAccess<'_> {
    /// The files of a revision. With `only_path`, a recent listing of a directory is enough if it
    /// is still right about that file.
    pub(crate) async fn resolve(
        &self,
        revision: &str,
        only_path: Option<&str>,
    ) -> HubResult<Arc<RepoSnapshot>> {
        let found = if is_commit(revision) {
            self.find_commit(revision).await
        } else if is_revision(revision) {
            self.find_name(revision, only_path).await
        } else {
            Ok(None)
        };
        match found {
            Ok(Some(snapshot)) => return Ok(snapshot),
            Err(error) if !error.is_no_repository() => return Err(error),
            // A denied listing also gives `RepoNotFound`. Continue, because the caller may still be
            // able to read the tag `main`, and then gets `RevisionNotFound` below.
            _ => {}
        }
        if is_commit_prefix(revision)
            && let Some(commit) = self.stored_names().await?.expand(revision)
            && let Some(snapshot) = self.find_commit(commit).await?
        {
            return Ok(snapshot);
        }
        self.check_visible().await?;
        Err(HubError::no_revision(format!(
            "{} has no revision {revision}; `adminctl hub list` shows its revisions",
            self.repository
        )))
    }

    /// Fails unless the caller can read the repository's tag `main`, or list its revisions.
    pub(crate) async fn check_visible(&self) -> HubResult<()> {
        if self.client.current_etag(&self.repository.tag_key("main")).await?.is_none() {
            self.directories().await?;
        }
        Ok(())
    }

    /// The names of the plain directories. Fails if the repository has no revision of any kind.
    async fn directories(&self) -> HubResult<Vec<String>> {
        let prefix = self.repository.prefix();
        let mut listing = HubListing::new(self.client, prefix.clone()).shallow();
        let mut names = Vec::new();
        let mut has_commits = false;
        while let Some(entry) = listing.next_entry().await? {
            has_commits |= format!("{prefix}{}", entry.path) == self.repository.commit_key("");
            let name = entry.path.strip_suffix('/').filter(|it| is_revision(it) && !is_commit(it));
            names.extend(name.map(str::to_owned));
        }
        if has_commits || !names.is_empty() { Ok(names) } else { Err(HubError::no_repository()) }
    }

    /// The commit of each plain directory and tag that the caller can read, including the upstream
    /// hub's branches and tags.
    pub(crate) async fn named_commits(&self) -> HubResult<BTreeMap<String, String>> {
        let mut commits = lookup::upstream_refs(self.node, self.client, self.repository).await?;
        let directories = self.directories().await;
        for name in directories.iter().flatten() {
            let snapshot = self.list_directory(name).await?;
            commits.extend(snapshot.map(|snapshot| (name.clone(), snapshot.commit.clone())));
        }
        let stored = self.client.bucket.repository(self.repository);
        let mut tags = stored.list(&self.repository.tag_key("")).await?;
        tags.retain(|tag| is_revision(&tag.path));
        for object in tags {
            let tag = object.path;
            commits.extend(self.current_tag(&tag).await?.map(|it| (tag, it.served)));
        }
        match directories {
            Err(error) if commits.is_empty() || !error.is_no_repository() => Err(error),
            _ => Ok(commits),
        }
    }

    /// The repository's tags and commits. The hub lists them itself, so that callers need only
    /// `s3:GetObject`.
    async fn stored_names(&self) -> HubResult<RepoIndex> {
        Ok(self.client.bucket.repository(self.repository).list_names().await?)
    }

    async fn current_tag(&self, name: &str) -> HubResult<Option<StoredTag>> {
        let mut tag = self.read_tag(name).await?;
        if tag.as_ref().is_some_and(|tag| tag.target.follows_upstream) {
            Box::pin(lookup::recheck_tag(self.node, self.client, self.repository, name)).await?;
            tag = self.read_tag(name).await?;
        }
        Ok(tag)
    }

    async fn read_tag(&self, name: &str) -> HubResult<Option<StoredTag>> {
        let key = self.repository.tag_key(name);
        match self.client.send(Method::GET, &key, &[], &[("range", TAG_RANGE)]).await {
            Err(error) if is_hidden(&error) || error.has_code("InvalidRange") => Ok(None),
            response => tags::parse_tag(self.node, self.repository, response?).await,
        }
    }

    /// The cached commit. It may have been removed, and the caller's permissions are not checked.
    fn cached(&self, commit: &str) -> Option<Arc<RepoSnapshot>> {
        self.cache.get(&self.repository.commit_key(commit))
    }

    async fn find_name(
        &self,
        name: &str,
        only_path: Option<&str>,
    ) -> HubResult<Option<Arc<RepoSnapshot>>> {
        match self.current_tag(name).await? {
            // Only a standby waits for replication to bring the tag's files. At a site that accepts
            // writes they may never arrive, but that site can fetch them from upstream.
            Some(tag) if !tag.has_arrived && self.node.check_writable().await.is_err() => {
                return Err(HubError::unavailable(format!(
                    "this standby does not have all files of {name} (commit {}); try again, or run \
                     `adminctl hub pull` at the primary",
                    tag.served
                )));
            }
            Some(tag) => return self.find_commit(&tag.served).await,
            _ if name.contains('/') => return Ok(None),
            _ => {}
        }
        if let Some((path, recent)) = only_path.zip(self.recent_listing(name)) {
            self.check_may_list(&recent.prefix).await?;
            let listed = recent.list.files.get(path).map(|file| &file.etag);
            let key = format!("{}{path}", recent.prefix);
            if !is_file_path(path) || self.client.current_etag(&key).await?.as_ref() == listed {
                return Ok(Some(recent));
            }
        }
        self.list_directory(name).await
    }

    async fn find_commit(&self, commit: &str) -> HubResult<Option<Arc<RepoSnapshot>>> {
        let key = self.repository.commit_key(commit);
        if let Some(cached) = self.cached(commit) {
            if cached.list_etag.is_none() {
                self.check_may_list(&cached.prefix).await?;
                return Ok(Some(cached));
            }
            if self.client.current_etag(&key).await? == cached.list_etag {
                return Ok(Some(cached));
            }
        }
        let response = match self.client.send(Method::GET, &key, &[], &[]).await {
            Err(error) if is_hidden(&error) => return self.find_directory_of(commit).await,
            response => response?,
        };
        let list_etag = Some(etag_of(&response));
        let list = CommitList::parse(&read_document(response).await?).map_err(|why| {
            HubError::no_revision(format!("cannot read {key}: {why}; remove it and publish again"))
        })?;
        let prefix = self.repository.files_prefix(commit);
        Ok(Some(self.store(RepoSnapshot { commit: commit.to_owned(), prefix, list, list_etag })))
    }

    async fn find_directory_of(&self, commit: &str) -> HubResult<Option<Arc<RepoSnapshot>>> {
        for name in self.directories().await? {
            if commit.starts_with(&short_hash(&name)[..NAME_DIGITS])
                && let Some(snapshot) = self.list_directory(&name).await?
                && snapshot.commit == commit
            {
                return Ok(Some(snapshot));
            }
        }
        Ok(None)
    }

    async fn list_directory(&self, name: &str) -> HubResult<Option<Arc<RepoSnapshot>>> {
        let prefix = self.repository.files_prefix(name);
        let mut listing = HubListing::new(self.client, prefix.clone());
        let mut files = BTreeMap::new();
        while let Some(object) = listing.next_entry().await? {
            if is_file_path(&object.path) {
                let oid = short_hash(&format!("{} {}", object.etag, object.size));
                let file = CommitFile {
                    size: object.size,
                    oid,
                    etag: object.etag,
                    ..CommitFile::default()
                };
                files.insert(object.path, file);
            }
            if files.len() > COMMIT_FILES_MAX {
                let message = format!("{prefix} has more than {COMMIT_FILES_MAX} files; split it");
                return Err(HubError::bad_request(message));
            }
        }
        if files.is_empty() {
            return Ok(None);
        }
        let reuse_micros = REUSE_MICROS_MIN + REUSE_MICROS_PER_FILE * files.len() as u64;
        let list = CommitList::new(files);
        let mut commit = list.fingerprint();
        commit.replace_range(..NAME_DIGITS, &short_hash(name)[..NAME_DIGITS]);
        let latest = (commit.clone(), self.clock.monotonic_micros() + reuse_micros);
        self.cache.directories.write().insert(prefix.clone(), latest, ENTRY_BYTES + prefix.len());
        Ok(Some(self.store(RepoSnapshot { commit, prefix, list, list_etag: None })))
    }

    fn recent_listing(&self, name: &str) -> Option<Arc<RepoSnapshot>> {
        let prefix = self.repository.files_prefix(name);
        let (commit, until_micros) = self.cache.directories.read().get(&prefix).cloned()?;
        self.cached(&commit).filter(|_| self.clock.monotonic_micros() < until_micros)
    }

    async fn check_may_list(&self, prefix: &str) -> HubResult<()> {
        self.client.get("", &[("list-type", "2"), ("max-keys", "0"), ("prefix", prefix)]).await?;
        Ok(())
    }

    fn store(&self, snapshot: RepoSnapshot) -> Arc<RepoSnapshot> {
        self.cache.insert(self.repository, snapshot)
    }
}
