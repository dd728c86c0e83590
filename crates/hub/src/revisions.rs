//! Finds the files of a revision: a tag, a published commit, or a plain directory.
//!
//! A directory's commit ID is a hash of its name followed by a hash of its listing. Any node can
//! therefore find the directory of such a commit, and check that it has not changed.
//!
//! The cache is shared by all users. Nothing from it is shown before an S3 request of the caller
//! has succeeded.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_hub_format::{
    COMMIT_FILES_MAX, CommitFile, CommitList, HubListing, HubReader as _, Repository, is_commit,
    is_file_path, is_revision, read_tag, short_hash,
};
use holdfast_types::{fifo_cache::FifoCache, seam::Clock};
use http::Method;
use parking_lot::RwLock;

use crate::{
    client::{HubClient, etag_of, read_document},
    response::{HubError, HubResult, is_hidden},
};

/// Holds a revision with the most files.
const CACHE_BYTES: usize = 64 << 20;

/// The memory of a cached file or name, beside its path.
const ENTRY_BYTES: usize = 320;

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
    /// The start of the files' keys.
    pub(crate) prefix: String,
    pub(crate) list: CommitList,
    /// The ETag of the stored list; `None` for a plain directory.
    pub(crate) list_etag: Option<String>,
}

pub(crate) struct SnapshotCache {
    /// By the key of the commit's list, whether that is stored or not.
    commits: RwLock<FifoCache<String, Arc<RepoSnapshot>>>,
    /// By a directory's prefix: its last commit, and until when that may be reused.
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

/// One repository, as one caller sees it.
pub(crate) struct RepoAccess<'a> {
    pub(crate) client: &'a HubClient<'a>,
    pub(crate) repository: &'a Repository,
    pub(crate) cache: &'a SnapshotCache,
    pub(crate) clock: &'a dyn Clock,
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
            // A caller who may not list can still know the repository by its tag.
            _ => {}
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

    /// The commit of each directory and tag.
    pub(crate) async fn named_commits(&self) -> HubResult<BTreeMap<String, String>> {
        let mut commits = BTreeMap::new();
        for name in self.directories().await? {
            let snapshot = self.list_directory(&name).await?;
            commits.extend(snapshot.map(|snapshot| (name, snapshot.commit.clone())));
        }
        let mut tags = HubListing::new(self.client, self.repository.tag_key(""));
        while let Some(tag) = tags.next_entry().await? {
            let commit = read_tag(self.client, self.repository, &tag.path).await?;
            commits.extend(commit.map(|commit| (tag.path, commit)));
        }
        Ok(commits)
    }

    /// A commit that may have been removed, and that the caller may not be allowed to see.
    pub(crate) fn cached(&self, commit: &str) -> Option<Arc<RepoSnapshot>> {
        self.cache.commits.read().get(&self.repository.commit_key(commit)).cloned()
    }

    async fn find_name(
        &self,
        name: &str,
        only_path: Option<&str>,
    ) -> HubResult<Option<Arc<RepoSnapshot>>> {
        match read_tag(self.client, self.repository, name).await {
            Ok(Some(commit)) => return self.find_commit(&commit).await,
            Err(error) if !is_hidden(&error) => return Err(error.into()),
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
                let file = CommitFile { size: object.size, oid, sha256: None, etag: object.etag };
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
        // Responses hold their snapshot until they are sent, so equal ones must share memory.
        if let Some(cached) = self.cached(&snapshot.commit).filter(|it| **it == snapshot) {
            return cached;
        }
        let key = self.repository.commit_key(&snapshot.commit);
        let names = snapshot.list.files.keys().chain([&key, &snapshot.prefix]);
        let bytes = names.map(|name| ENTRY_BYTES + name.len()).sum();
        let snapshot = Arc::new(snapshot);
        self.cache.commits.write().insert(key, snapshot.clone(), bytes);
        snapshot
    }
}
