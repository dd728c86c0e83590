//! Refuses the S3 writes and deletions that would damage a published commit.
//!
//! A file is *needed* while a commit's list names it, or the *hold* of a writer who is about to
//! publish one. The hub's own commands delete lists before files, and so do S3 tools that delete a
//! whole repository, because `.commits/` sorts first. This guards against mistakes only: a user who
//! may delete a list can delete its commit.
//!
//! A deletion of files is a *sweep* like those of the hub's commands: it stores a lock before it
//! reads the holds, so a writer whose hold it misses waits until the files are gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use holdfast_engine_api::{StoreError, api::DeleteKey};
use holdfast_hub_format::{
    CommitFile, HASH_HEADER, HOLD_SECONDS, HubTag, Repository, SWEEP_HEADER, SWEEP_SECONDS,
    is_commit, short_hash,
};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::view::{ViewedDeletion, ViewedWrite};
use holdfast_types::{fifo_cache::FifoCache, seam::Clock};
use http::header::{IF_MATCH, IF_NONE_MATCH};
use parking_lot::Mutex;

use super::{
    commits::{CommitPath, CommitReader, has_content, places_of, split_repository},
    lock::DeletionLock,
};

/// A deletion does not renew its lock, so it must end well before that expires.
const LOCKED_TIME_MAX: Duration = Duration::from_secs(SWEEP_SECONDS / 2);

/// A prune deletes a repository's files one by one, and need not read all lists for each.
const CACHE_BYTES: usize = 64 << 20;

/// The memory of a needed file, beside its key.
const ENTRY_BYTES: usize = 400;

pub(super) struct CommitGuard {
    reader: CommitReader,
    clock: Arc<dyn Clock>,
    /// By the repository's prefix.
    listed: Mutex<FifoCache<String, Arc<ListedFiles>>>,
}

/// The files that the lists of one repository name.
#[derive(Default)]
struct ListedFiles {
    /// A hash of the names and ETags of those lists.
    version: String,
    commits: BTreeSet<String>,
    /// For each key, one of the commits that need it, and its entry there.
    files: BTreeMap<String, (String, CommitFile)>,
    /// Why a list is unreadable. It may name any file.
    damage: Option<String>,
}

/// All that may not be deleted in one repository.
struct NeededKeys {
    listed: Arc<ListedFiles>,
    /// The commit of a hold, by each key that it names.
    held: BTreeMap<String, String>,
}

impl CommitGuard {
    pub(super) fn new(reader: CommitReader, clock: Arc<dyn Clock>) -> Self {
        Self { reader, clock, listed: Mutex::new(FifoCache::new(CACHE_BYTES)) }
    }

    /// Files go last, because the same request may delete the lists that name them.
    pub(super) async fn delete_unneeded(
        &self,
        deletion: &ViewedDeletion<'_>,
    ) -> Result<Vec<Option<String>>, StoreError> {
        let mut refusals = vec![None; deletion.keys.len()];
        let mut files: BTreeMap<String, (Repository, Vec<usize>)> = BTreeMap::new();
        let mut others = Vec::new();
        for (at, delete) in deletion.keys.iter().enumerate() {
            let key = key_of(delete);
            match split_repository(key) {
                Some((repository, _)) if is_file(&repository, key) => {
                    files.entry(repository.prefix()).or_insert((repository, Vec::new())).1.push(at);
                    continue;
                }
                Some((repository, _)) if deletion.headers.is_none() => {
                    refusals[at] = self.refuse_expiry(&repository, key).await?;
                }
                _ => {}
            }
            others.extend(refusals[at].is_none().then_some(at));
        }
        if !others.is_empty() {
            (deletion.delete)(others).await?;
        }
        let is_sweep = deletion.headers.is_some_and(|it| it.contains_key(SWEEP_HEADER));
        for (repository, places) in files.into_values() {
            // Loading many lists takes long, so it is done before writers have to wait.
            let listed = self.listed_files(&repository).await?;
            if is_sweep {
                let needed = NeededKeys { listed, held: BTreeMap::new() };
                self.delete_files(&repository, &needed, deletion, &places, &mut refusals).await?;
                continue;
            }
            let mut left = &places[..];
            while !left.is_empty() {
                let sweeping = self.sweep(&repository, deletion, left, &mut refusals);
                let late = |_| StoreError::Unknown {
                    message: format!("deleting files of {repository} took too long; retry"),
                };
                let count =
                    tokio::time::timeout(LOCKED_TIME_MAX, sweeping).await.map_err(late)??;
                left = &left[count..];
            }
        }
        Ok(refusals)
    }

    /// Deals with the files at `places` under a lock, and returns their number. A full bucket
    /// refuses the lock, and holds too. Any deletion may free enough space for a writer to start,
    /// so only the first file is dealt with then.
    async fn sweep(
        &self,
        repository: &Repository,
        deletion: &ViewedDeletion<'_>,
        places: &[usize],
        refusals: &mut [Option<String>],
    ) -> Result<usize, StoreError> {
        let lock = DeletionLock::acquire(&self.reader, repository).await?;
        let places = if lock.is_some() { places } else { &places[..1] };
        let outcome = match self.needed_keys(repository).await {
            Ok(needed) => self.delete_files(repository, &needed, deletion, places, refusals).await,
            Err(error) => Err(error),
        };
        // While a deletion may still be in flight, the lock is left to expire.
        if let Some(lock) = lock
            && !matches!(outcome, Ok(false) | Err(StoreError::Unknown { .. }))
        {
            lock.release(&self.reader).await;
        }
        outcome.map(|_| places.len())
    }

    /// Returns false if the outcome of a deletion is unknown.
    async fn delete_files(
        &self,
        repository: &Repository,
        needed: &NeededKeys,
        deletion: &ViewedDeletion<'_>,
        places: &[usize],
        refusals: &mut [Option<String>],
    ) -> Result<bool, StoreError> {
        let mut free = Vec::new();
        for &at in places {
            let delete = &deletion.keys[at];
            refusals[at] = self.refuse_delete(repository, needed, key_of(delete), delete).await?;
            free.extend(refusals[at].is_none().then_some(at));
        }
        if free.is_empty() { Ok(true) } else { (deletion.delete)(free).await }
    }
}

#[dyn_async]
impl CommitGuard {
    /// A file that is missing or damaged may be written, so that a backup can be restored in any
    /// order.
    pub(super) async fn refuse_write(
        &self,
        write: &ViewedWrite<'_>,
    ) -> Result<Option<String>, StoreError> {
        let key = write.key;
        let Some((repository, _)) = split_repository(key).filter(|it| is_file(&it.0, key)) else {
            return Ok(None);
        };
        if is_verified_write(write) {
            return Ok(None);
        }
        let current = self.reader.head(key).await?;
        let at = CommitPath::parse(key);
        let published = match &at {
            Some(at) => self.reader.published(&repository, at.commit).await?,
            None => None,
        };
        let is_harmless = if current.is_some() { write.is_self_copy } else { published.is_none() };
        if is_harmless {
            return Ok(None);
        }
        let listed = self.listed_files(&repository).await?;
        if let Some((commit, file)) = listed.files.get(key) {
            let is_intact = current.is_some_and(|object| has_content(&object.meta, file));
            return Ok(is_intact.then(|| needed_by(&repository, commit, key)));
        }
        let Some((at, Ok(snapshot))) = at.zip(published) else {
            return Ok(listed.damage.clone().filter(|_| current.is_some()));
        };
        // A tool that copies one directory after the other may restore a file's copy before its
        // content.
        let is_awaited = snapshot.list.files.contains_key(at.path)
            && self.reader.find_file(&repository, &snapshot, at.path).await?.is_none();
        Ok((!is_awaited).then(|| unchangeable(&repository, at.commit)))
    }

    /// A rule knows the age of a commit, but not its last use, so only a prune deletes commits. A
    /// tag keeps its commit from a prune, but one that follows upstream can be fetched again.
    async fn refuse_expiry(
        &self,
        repository: &Repository,
        key: &str,
    ) -> Result<Option<String>, StoreError> {
        if key == repository.private_key() {
            return Ok(Some("the repository would become public".to_owned()));
        }
        if key.starts_with(&repository.commit_key("")) {
            return Ok(Some("only a prune deletes commits".to_owned()));
        }
        if !key.starts_with(&repository.tag_key("")) {
            return Ok(None);
        }
        let (_, body) = self.reader.read(key).await?.unwrap_or_default();
        let tag = HubTag::parse(&body).filter(|tag| !tag.follows_upstream);
        Ok(tag.map(|tag| format!("it keeps the commit {}", tag.commit)))
    }

    async fn refuse_delete(
        &self,
        repository: &Repository,
        needed: &NeededKeys,
        key: &str,
        delete: &DeleteKey,
    ) -> Result<Option<String>, StoreError> {
        let listed = &needed.listed;
        let user = listed.files.get(key).map(|(commit, _)| commit).or(needed.held.get(key));
        let refusal = user.map(|commit| needed_by(repository, commit, key));
        let refusal = refusal.or_else(|| listed.damage.clone());
        let published = CommitPath::parse(key).filter(|at| listed.commits.contains(at.commit));
        if refusal.is_none() && published.is_none() {
            return Ok(None);
        }
        match self.reader.store.head_object(self.reader.request(key)).await {
            Ok(current) => {
                Ok(refusal.filter(|_| delete.version.is_none_or(|it| it == current.info.version)))
            }
            // The removal of a delete marker restores the file.
            Err(StoreError::NoSuchKey { delete_marker: Some(_) }) => Ok(None),
            Err(StoreError::NoSuchKey { .. }) => {
                Ok(published.map(|at| unchangeable(repository, at.commit)))
            }
            Err(error) => Err(error),
        }
    }

    /// Holds are read before lists. A writer releases its hold only after it has stored its list,
    /// so one of these reads sees the writer's commit.
    async fn needed_keys(&self, repository: &Repository) -> Result<NeededKeys, StoreError> {
        let mut held = self.held_keys(repository).await?;
        let listed = self.listed_files(repository).await?;
        held.retain(|_, commit| !listed.commits.contains(commit));
        Ok(NeededKeys { listed, held })
    }

    async fn held_keys(
        &self,
        repository: &Repository,
    ) -> Result<BTreeMap<String, String>, StoreError> {
        let now = self.clock.wall_micros();
        let mut holds = Vec::new();
        for (name, lock) in self.reader.list_all(&repository.lock_key("")).await? {
            let age_seconds = now.saturating_sub(lock.meta.modified_micros) / 1_000_000;
            let owner = name.split('.').next().unwrap_or_default().to_owned();
            if is_commit(&owner) && age_seconds < HOLD_SECONDS {
                holds.push((owner, repository.lock_key(&name)));
            }
        }
        let prefix = repository.prefix();
        let mut held = BTreeMap::new();
        for (commit, key) in holds {
            let (_, json) = self.reader.read(&key).await?.unwrap_or_default();
            let paths: Vec<String> = serde_json::from_slice(&json).unwrap_or_default();
            held.extend(paths.iter().map(|path| (format!("{prefix}{path}"), commit.clone())));
        }
        Ok(held)
    }

    async fn listed_files(&self, repository: &Repository) -> Result<Arc<ListedFiles>, StoreError> {
        let mut lists = self.reader.list_all(&repository.commit_key("")).await?;
        lists.retain(|(name, _)| is_commit(name));
        let names: String =
            lists.iter().flat_map(|(name, it)| [name.as_str(), it.meta.etag.as_str()]).collect();
        let version = short_hash(&names);
        let prefix = repository.prefix();
        let cached = self.listed.lock().get(&prefix).cloned();
        if let Some(cached) = cached.filter(|it| it.version == version) {
            return Ok(cached);
        }
        let mut listed = ListedFiles { version, ..ListedFiles::default() };
        let mut is_as_listed = true;
        for (commit, object) in lists {
            match self.reader.load(repository, &commit, &object.meta.etag).await? {
                Some(Ok(snapshot)) => {
                    for (path, file) in &snapshot.list.files {
                        for key in places_of(repository, &snapshot, path, file) {
                            listed
                                .files
                                .entry(key)
                                .or_insert_with(|| (commit.clone(), file.clone()));
                        }
                    }
                }
                Some(Err(damage)) => listed.damage = Some(damage),
                None => {
                    is_as_listed = false;
                    continue;
                }
            }
            listed.commits.insert(commit);
        }
        let keys = listed.files.keys().chain(&listed.commits).chain([&prefix]);
        let bytes = keys.map(|key| ENTRY_BYTES + key.len()).sum();
        let listed = Arc::new(listed);
        if is_as_listed {
            self.listed.lock().insert(prefix, listed.clone(), bytes);
        }
        Ok(listed)
    }
}

fn key_of(delete: &DeleteKey) -> &str {
    str::from_utf8(&delete.key).unwrap_or_default()
}

/// Whether a key is among those in which a repository's commits have their files.
pub(super) fn is_file(repository: &Repository, key: &str) -> bool {
    key.starts_with(&repository.content_key("")) || CommitPath::parse(key).is_some()
}

/// Whether one of the hub's writers stores content whose hash it has checked. It names that hash,
/// and the object that it expects to replace. An upload has one of the two in each of its requests.
fn is_verified_write(write: &ViewedWrite<'_>) -> bool {
    let has_hash = write.headers.contains_key(HASH_HEADER);
    let has_condition = [IF_MATCH, IF_NONE_MATCH].iter().any(|it| write.headers.contains_key(it));
    match write.operation {
        "CreateMultipartUpload" => has_hash,
        "CompleteMultipartUpload" => has_condition,
        _ => has_hash && has_condition,
    }
}

fn needed_by(repository: &Repository, commit: &str, key: &str) -> String {
    let name = repository.url_path();
    format!("a commit needs {key}; to delete the commit, run `adminctl hub remove {name}@{commit}`")
}

fn unchangeable(repository: &Repository, commit: &str) -> String {
    let name = repository.url_path();
    format!(
        "the files of a published commit never change; push a new commit, or run `adminctl hub \
         remove {name}@{commit}`"
    )
}
