//! Reads and writes the documents of one repository: commit lists and aliases.
//!
//! A commit's *list* is the stored document that names its files. *Pull-through* fetches missing
//! files from another hub, the *upstream*.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::Method;

use crate::{
    CommitFile, CommitList, FILES, HubListing, HubObject, HubReader, Repository, is_commit,
    is_revision,
};

/// The most attempts to update a list. An attempt is repeated only if another writer's update has
/// succeeded, so this many concurrent writers can all finish.
const ATTEMPTS_MAX: usize = 200;

/// The shortest commit ID that huggingface.co accepts.
const SHORT_DIGITS_MIN: usize = 5;

/// Sends one user's requests for whole documents to the hub's bucket.
#[dyn_async]
pub trait HubStore: HubReader {
    /// The ETag and the body of a successful response.
    async fn request(
        &self,
        method: Method,
        key: &str,
        headers: &[(&'static str, &str)],
        body: Bytes,
    ) -> Result<(String, Bytes), CallError>;

    /// Whether the cluster's level allows lists of version 3, whose files are named by their
    /// content. False is safe at any level.
    fn stores_by_content(&self) -> bool {
        false
    }
}

/// One repository in the bucket.
#[derive(Clone, Copy)]
pub struct RepoStore<'a> {
    /// The bucket.
    pub store: &'a dyn HubStore,
    /// The repository's name.
    pub repository: &'a Repository,
}

/// The names in a repository.
#[derive(Default)]
pub struct RepoIndex {
    /// The names of the tags.
    pub tags: BTreeSet<String>,
    /// The IDs of the published commits.
    pub commits: BTreeSet<String>,
}

/// Where the revisions of a repository come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RepoOrigin {
    /// It does not exist.
    Absent,
    /// Pushed, imported or written with S3. Nothing of it is ever requested from upstream.
    Local,
    /// Pull-through fetches what is missing.
    Upstream,
}

type ListChange<'a> = dyn Fn(&mut CommitList) + Sync + 'a;

impl RepoIndex {
    /// The commit whose ID starts with `digits`. `None` unless exactly one commit matches and there
    /// are at least `SHORT_DIGITS_MIN` digits.
    #[must_use]
    pub fn expand(&self, digits: &str) -> Option<&str> {
        let digits = digits.to_ascii_lowercase();
        let mut found = self.commits.iter().filter(|commit| commit.starts_with(&digits));
        let first = found.next()?;
        (digits.len() >= SHORT_DIGITS_MIN && found.next().is_none()).then_some(first)
    }
}

#[dyn_async]
impl RepoStore<'_> {
    /// `None` if the commit is not published.
    pub async fn read_list(&self, commit: &str) -> Result<Option<CommitList>, CallError> {
        let key = self.repository.commit_key(commit);
        self.read(&key).await?.map(|(_, json)| parse_list(&key, &json)).transpose()
    }

    /// Like [`Self::read_list`], but returns `None` for a corrupt list instead of an error.
    pub async fn read_valid_list(&self, commit: &str) -> Result<Option<CommitList>, CallError> {
        let stored = self.read(&self.repository.commit_key(commit)).await?;
        Ok(stored.and_then(|(_, json)| CommitList::parse(&json).ok()))
    }

    /// Changes a list without losing concurrent changes. `None` if the commit was removed.
    pub async fn update_list(
        &self,
        commit: &str,
        change: &ListChange<'_>,
    ) -> Result<Option<CommitList>, CallError> {
        let key = self.repository.commit_key(commit);
        for _ in 0..ATTEMPTS_MAX {
            let Some((etag, json)) = self.read(&key).await? else { return Ok(None) };
            let stored = parse_list(&key, &json)?;
            let mut list = stored.clone();
            change(&mut list);
            if list == stored || self.replace(&key, Some(&etag), list.to_json().into()).await? {
                return Ok(Some(list));
            }
        }
        Err(contended(&key))
    }

    /// Records that a verified file is now stored at its [`Repository::fetch_key`].
    pub async fn record_file(
        &self,
        commit: &str,
        path: &str,
        etag: &str,
    ) -> Result<Option<CommitList>, CallError> {
        let record = |list: &mut CommitList| {
            if let Some(file) = list.files.get_mut(path) {
                file.directory = None;
                etag.clone_into(&mut file.etag);
            }
        };
        self.update_list(commit, &record).await
    }

    /// Records the new ETags of verified objects, given by key, in every list that names them.
    pub async fn replace_etags(
        &self,
        verified: &BTreeMap<String, CommitFile>,
    ) -> Result<(), CallError> {
        for commit in self.list_names().await?.commits {
            let record = |list: &mut CommitList| {
                for (path, file) in &mut list.files {
                    let object = verified.get(&self.repository.file_key(&commit, path, file));
                    if let Some(object) = object.filter(|it| it.has_same_content(file)) {
                        file.etag.clone_from(&object.etag);
                    }
                }
            };
            if self.read_valid_list(&commit).await?.is_some() {
                self.update_list(&commit, &record).await?;
            }
        }
        Ok(())
    }

    /// Lists the repository's tags and published commits.
    pub async fn list_names(&self) -> Result<RepoIndex, CallError> {
        let tags = self.list(&self.repository.tag_key("")).await?;
        let commits = self.list(&self.repository.commit_key("")).await?;
        Ok(RepoIndex {
            tags: tags.into_iter().map(|it| it.path).filter(|it| is_revision(it)).collect(),
            commits: commits.into_iter().map(|it| it.path).filter(|it| is_commit(it)).collect(),
        })
    }

    /// Whether the repository has a commit or a directory.
    pub async fn exists(&self) -> Result<bool, CallError> {
        let listing = HubListing::new(self.store, self.repository.prefix());
        let mut listing = listing.shallow().in_small_pages();
        while let Some(entry) = listing.next_entry().await? {
            let name = entry.path.strip_suffix('/').unwrap_or_default();
            if name == crate::names::COMMITS || is_revision(name) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Finds out where the repository's revisions come from. A repository with a plain directory
    /// (one that is not named by a commit ID) counts as local, because a fetched tag could hide
    /// that directory.
    pub async fn origin(&self) -> Result<RepoOrigin, CallError> {
        let has_marker = self.read(&self.repository.upstream_key()).await?.is_some();
        // This spares each push the listing below, which grows with the number of commits.
        if !has_marker && self.is_first_commit_local().await? {
            return Ok(RepoOrigin::Local);
        }
        let mut listing = HubListing::new(self.store, self.repository.prefix()).shallow();
        let mut first_directory = None;
        let mut has_commits = false;
        let mut is_stopped = false;
        loop {
            let entry = match listing.next_entry().await {
                Err(error) if error.has_code("NoSuchBucket") => None,
                entry => entry?,
            };
            let Some(entry) = entry else { break };
            let name = entry.path.strip_suffix('/').unwrap_or_default();
            is_stopped |= entry.path == crate::names::LOCAL;
            if name == crate::names::COMMITS {
                has_commits = true;
            } else if is_commit(name) || name == FILES {
                first_directory.get_or_insert_with(|| name.to_owned());
            } else if is_revision(name) {
                return Ok(RepoOrigin::Local);
            }
        }
        // The `.upstream` marker is written before the first commit, so it must be read again after
        // the listing.
        if has_marker || self.read(&self.repository.upstream_key()).await?.is_some() {
            return Ok(RepoOrigin::Upstream);
        }
        if !has_commits && first_directory.is_none() {
            return Ok(RepoOrigin::Absent);
        }
        let is_fetched = !is_stopped && self.has_only_fetched_commits(first_directory).await?;
        Ok(if is_fetched { RepoOrigin::Upstream } else { RepoOrigin::Local })
    }

    /// Whether the commit with the lowest ID was pushed or imported.
    async fn is_first_commit_local(&self) -> Result<bool, CallError> {
        let listing = HubListing::new(self.store, self.repository.commit_key(""));
        let first = match listing.in_small_pages().next_entry().await {
            Err(error) if error.has_code("NoSuchBucket") => None,
            first => first?,
        };
        let Some(first) = first.filter(|it| is_commit(&it.path)) else { return Ok(false) };
        Ok(self.read_valid_list(&first.path).await?.is_some_and(|list| !list.on_demand))
    }

    /// Recognizes a repository whose `.upstream` marker was lost, for example to a lifecycle rule.
    async fn has_only_fetched_commits(&self, directory: Option<String>) -> Result<bool, CallError> {
        let commits = self.list_names().await?.commits;
        for commit in &commits {
            if !self.read_valid_list(commit).await?.is_some_and(|list| list.on_demand) {
                return Ok(false);
            }
        }
        let Some(directory) = directory.filter(|_| commits.is_empty()) else {
            return Ok(!commits.is_empty());
        };
        let prefix = self.repository.files_prefix(&directory);
        let first = HubListing::new(self.store, prefix).with_metadata().next_entry().await?;
        Ok(first.is_some_and(|object| !object.verified.is_empty()))
    }

    /// The repository that this name, in any letter case, stands for.
    pub async fn read_alias(&self) -> Result<Option<Repository>, CallError> {
        let (_, body) = self.read(&self.repository.alias_key()).await?.unwrap_or_default();
        let id = str::from_utf8(body.trim_ascii()).unwrap_or_default();
        Ok(Repository::new(self.repository.kind, id))
    }

    /// Lets `name` stand for this repository. Returns false if `name` already stands for another
    /// repository that exists.
    pub async fn add_alias(&self, name: &Repository) -> Result<bool, CallError> {
        let name = name.to_lowercase();
        // The hub needs no alias for a name that differs only in letter case.
        if name == self.repository.to_lowercase() {
            return Ok(true);
        }
        let current = RepoStore { store: self.store, repository: &name }.read_alias().await?;
        let current =
            RepoStore { store: self.store, repository: current.as_ref().unwrap_or(&name) };
        if current.repository == self.repository {
            return Ok(true);
        }
        if current.exists().await? {
            return Ok(false);
        }
        self.put(&name.alias_key(), self.repository.to_string().into()).await?;
        Ok(true)
    }

    /// The objects whose keys start with `prefix`.
    pub async fn list(&self, prefix: &str) -> Result<Vec<HubObject>, CallError> {
        let mut listing = HubListing::new(self.store, prefix.to_owned());
        let mut objects = Vec::new();
        while let Some(object) = listing.next_entry().await? {
            objects.push(object);
        }
        Ok(objects)
    }

    /// An object's ETag and content; `None` if it does not exist.
    pub async fn read(&self, key: &str) -> Result<Option<(String, Bytes)>, CallError> {
        match self.store.request(Method::GET, key, &[], Bytes::new()).await {
            Err(error) if error.has_code("NoSuchKey") || error.has_code("NoSuchBucket") => Ok(None),
            found => found.map(Some),
        }
    }

    /// Deletes an object if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), CallError> {
        self.store.request(Method::DELETE, key, &[], Bytes::new()).await.map(drop)
    }

    pub(crate) async fn put(&self, key: &str, body: Bytes) -> Result<(), CallError> {
        self.store.request(Method::PUT, key, &[], body).await.map(drop)
    }

    /// Writes a JSON document if the stored object still has `etag` or, when `etag` is `None`, if
    /// there is still no object. Returns whether the document was written.
    pub(crate) async fn replace(
        &self,
        key: &str,
        etag: Option<&str>,
        json: Bytes,
    ) -> Result<bool, CallError> {
        let headers = [("content-type", "application/json"), replacing(etag)];
        was_written(self.store.request(Method::PUT, key, &headers, json).await.map(drop))
    }
}

/// The header that lets a write replace only the object with `etag`, or only a missing object.
#[must_use]
pub fn replacing(etag: Option<&str>) -> (&'static str, &str) {
    etag.map_or(("if-none-match", "*"), |etag| ("if-match", etag))
}

/// False if a conditional write has lost to another writer.
pub(crate) fn was_written(outcome: Result<(), CallError>) -> Result<bool, CallError> {
    let lost = ["PreconditionFailed", "ConditionalRequestConflict", "NoSuchKey"];
    match outcome {
        Err(error) if lost.iter().any(|code| error.has_code(code)) => Ok(false),
        written => written.map(|()| true),
    }
}

fn parse_list(key: &str, json: &[u8]) -> Result<CommitList, CallError> {
    CommitList::parse(json).map_err(|why| {
        CallError::Invalid(format!("cannot read {key}: {why}; restore it or remove the commit"))
    })
}

pub(crate) fn contended(key: &str) -> CallError {
    CallError::Invalid(format!("other commands are changing {key} at the same time; try again"))
}
