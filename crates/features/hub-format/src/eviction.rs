//! Decides which fetched files may be evicted, and deletes them under a sweep's lock (see `locks`).
//!
//! A commit's *list* is the stored document that names its files. A *hold* is an object that keeps
//! the files that a writer needs from being deleted. A *sweep* deletes files under a lock object.
//!
//! Eviction deletes no lists, so an evicted file is fetched from the upstream hub again instead of
//! being reported as absent.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;

use crate::{
    CachePins, HubTag, RepoOrigin, RepoStore, Repository, is_commit,
    locks::{HOLD_SECONDS, SweepLock, read_holds},
};

/// Deletes the object with this key.
type DeleteFile<'a> = dyn Fn(String) -> BoxFuture<'a, Result<(), CallError>> + Sync + 'a;

/// The fetched files of one repository.
pub struct FetchedFiles<'a> {
    /// The repository.
    pub repo: RepoStore<'a>,
    /// The keys to decide on. Each has a version with [`crate::VERIFIED_HEADER`].
    pub keys: BTreeSet<String>,
    /// All keys whose current version has that header.
    pub current: &'a BTreeSet<String>,
    /// What gateways have pinned.
    pub cache_pins: CachePins,
    /// The current time, in seconds since 1970.
    pub now_seconds: u64,
}

#[dyn_async]
impl FetchedFiles<'_> {
    /// The keys that may be evicted, each with the commits that use it. Files under a hold or a
    /// cache's pin are left out. So are the files of commits that are pinned, imported or pushed,
    /// or that have a tag that does not follow the upstream hub. Fails if a list is unreadable,
    /// because that list may name any file.
    pub async fn evictable(&self) -> Result<BTreeMap<String, Vec<String>>, CallError> {
        let repo = self.repo;
        let repository = repo.repository;
        let mut users = BTreeMap::new();
        if repo.origin().await? != RepoOrigin::Upstream {
            return Ok(users);
        }
        let pins = &self.cache_pins;
        for key in self.keys.iter().filter(|key| !pins.overlaps(key)) {
            let owner = Repository::split_key(key).map(|it| it.1).filter(|it| is_commit(it));
            users.insert(key.clone(), Vec::from_iter(owner.map(str::to_owned)));
        }
        // Holds are read before tags and lists. A writer releases its hold only after it has stored
        // its list and tag, so one of these reads sees the writer's commit.
        let mut kept = BTreeSet::new();
        for (commit, keys) in
            read_holds(repo, self.now_seconds.saturating_sub(HOLD_SECONDS)).await?
        {
            keys.iter().for_each(|key| drop(users.remove(key)));
            kept.insert(commit);
        }
        let names = repo.list_names().await?;
        for name in &names.tags {
            let (_, body) = repo.read(&repository.tag_key(name)).await?.unwrap_or_default();
            let is_pinned = |tag: &HubTag| !tag.follows_upstream || pins.has_revision(name);
            kept.extend(HubTag::parse(&body).filter(is_pinned).map(|it| it.commit));
        }
        for commit in names.commits {
            let Some(list) = repo.read_list(&commit).await? else { continue };
            for (path, file) in &list.files {
                let mut key = repository.fetch_key(&commit, path, file);
                if !(list.on_demand && self.current.contains(&key)) {
                    key = repository.file_key(&commit, path, file);
                }
                if pins.overlaps(&(repository.files_prefix(&commit) + path)) {
                    users.remove(&key);
                } else if let Some(commits) = users.get_mut(&key)
                    && commits.last() != Some(&commit)
                {
                    commits.push(commit.clone());
                }
            }
            if !list.on_demand
                || list.imported
                || list.is_pinned(&commit)
                || pins.has_revision(&commit)
            {
                kept.insert(commit);
            }
        }
        users.retain(|_, commits| !commits.iter().any(|commit| kept.contains(commit)));
        Ok(users)
    }

    /// Takes the sweep's lock, so that no writer can start to rely on a file, and deletes those of
    /// the `victims` that are still evictable.
    pub async fn evict(
        &self,
        victims: Vec<String>,
        delete: &DeleteFile<'_>,
    ) -> Result<(), CallError> {
        let lock = SweepLock::new(self.repo)?;
        let deleting = async {
            let mut evictable = self.evictable().await?;
            for key in victims {
                if lock.retry_if_refused().await? {
                    evictable = self.evictable().await?;
                }
                if evictable.contains_key(&key) {
                    delete(key).await?;
                }
            }
            Ok(())
        };
        lock.run(deleting).await
    }
}
