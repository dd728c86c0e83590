//! Deletes revisions, and the files that no list names.
//!
//! A commit's *list* is the stored document that names its files. A *hold* is an object that keeps
//! the files that a writer needs from being deleted.
//!
//! Tags are deleted first, then lists, then files, so a killed command leaves no commit without its
//! files. Holds are read before lists and tags. A writer releases its hold only after it has stored
//! its list and tag, so one of these reads sees the writer's commit.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use serde::Serialize;

use crate::{
    CommitList, CommitUses, FILES, RepoStore, delete_chunk_lists, is_commit,
    locks::{HOLD_SECONDS, SweepLock, clear_locks, is_full, read_holds},
    names::PIECES,
    read_tag,
};

const DELETES_AT_ONCE: usize = 16;

/// What was deleted, or would be.
#[derive(Default, Serialize)]
pub struct RemovalReport {
    /// The removed revisions.
    pub revisions: Vec<String>,
    /// The number of deleted objects.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// The number of objects that are kept, because other commits use them.
    pub kept_files: u64,
}

/// The rules that select the untagged commits that [`prune`] removes.
#[derive(Default)]
pub struct PruneRules {
    /// The number of most recently used commits to keep.
    pub keep: usize,
    /// The time for which a commit is kept after it was published, replaced, untagged or used.
    pub age_seconds: u64,
    /// The current time, in seconds since 1970.
    pub now_seconds: u64,
    /// When clients have last used the repository's commits.
    pub uses: CommitUses,
}

/// Deletes commits or plain directories with their tags. An import of one of them that is still
/// running will fail. [`FILES`] stands for all commits that are not published yet.
#[dyn_async]
pub async fn remove_revisions(
    repo: RepoStore<'_>,
    revisions: &[String],
) -> Result<RemovalReport, CallError> {
    Ok(remove(repo, revisions, true).await?.unwrap_or_default())
}

/// Like [`remove_revisions`], but returns `None` instead of deleting a revision that has a tag.
#[dyn_async]
pub async fn remove_untagged(
    repo: RepoStore<'_>,
    revision: &str,
) -> Result<Option<RemovalReport>, CallError> {
    remove(repo, &[revision.to_owned()], false).await
}

#[dyn_async]
async fn remove(
    repo: RepoStore<'_>,
    revisions: &[String],
    deletes_tags: bool,
) -> Result<Option<RemovalReport>, CallError> {
    let lock = SweepLock::new(repo)?;
    let removing = async {
        let mut cancelled = revisions.to_vec();
        if revisions.iter().any(|it| it == FILES) {
            let published = repo.list_names().await?.commits;
            let mut holds = read_holds(repo, 0).await?;
            holds.retain(|commit, _| !published.contains(commit));
            cancelled.extend(holds.into_keys());
        }
        clear_locks(repo, &cancelled).await?;
        for (tag, commit) in read_tags(repo).await? {
            if revisions.contains(&commit) {
                if !deletes_tags {
                    return Ok(None);
                }
                repo.delete(&repo.repository.tag_key(&tag)).await?;
            }
        }
        let files =
            find_files(repo, revisions, &|name, _| revisions.iter().any(|it| it == name)).await?;
        let unsaved = unpublish(repo, revisions).await?;
        let (report, keys) = select_unused(files, &named_keys(repo, &[], 0).await?);
        finish_removal(&lock, keys, unsaved).await?;
        Ok(Some(RemovalReport { revisions: revisions.to_vec(), ..report }))
    };
    lock.run(removing).await
}

/// Deletes each of `keys` that no list names or is about to name, and returns the deleted keys.
#[dyn_async]
pub async fn delete_unused(
    repo: RepoStore<'_>,
    keys: Vec<String>,
) -> Result<Vec<String>, CallError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let lock = SweepLock::new(repo)?;
    let deleting = async {
        let named = named_keys(repo, &[], 0).await?;
        let unused: Vec<String> = keys.into_iter().filter(|key| !named.contains(key)).collect();
        delete_all(&lock, unused.clone()).await?;
        Ok(unused)
    };
    lock.run(deleting).await
}

/// What [`prune`] would delete now. It writes nothing.
#[dyn_async]
pub async fn plan_prune(
    repo: RepoStore<'_>,
    rules: &PruneRules,
) -> Result<RemovalReport, CallError> {
    let holds_since = rules.now_seconds.saturating_sub(HOLD_SECONDS);
    let commits = expired_commits(repo, rules, holds_since).await?;
    Ok(select_pruned(repo, rules, commits, holds_since).await?.0)
}

/// Removes those of the `planned` commits that the rules still select, and then unused files.
#[dyn_async]
pub async fn prune(
    repo: RepoStore<'_>,
    rules: &PruneRules,
    planned: &[String],
) -> Result<RemovalReport, CallError> {
    let lock = SweepLock::new(repo)?;
    let pruning = async {
        clear_locks(repo, &[]).await?;
        let mut commits = expired_commits(repo, rules, 0).await?;
        commits.retain(|commit| planned.contains(commit));
        let (report, keys) = select_pruned(repo, rules, commits, 0).await?;
        let unsaved = unpublish(repo, &report.revisions).await?;
        finish_removal(&lock, keys, unsaved).await?;
        Ok(report)
    };
    lock.run(pruning).await
}

async fn expired_commits(
    repo: RepoStore<'_>,
    rules: &PruneRules,
    holds_since: u64,
) -> Result<Vec<String>, CallError> {
    let mut in_use: BTreeSet<String> = read_holds(repo, holds_since).await?.into_keys().collect();
    in_use.extend(read_tags(repo).await?.into_values());
    let mut replaced_at = read_untagged(repo).await?;
    let mut unused = Vec::new();
    let mut lineage = crate::history::Lineage::default();
    for object in repo.list(&repo.repository.commit_key("")).await? {
        if is_commit(&object.path)
            && let Some(list) = repo.read_list(&object.path).await?
        {
            let created = list.created.unwrap_or(object.modified_seconds()?);
            lineage.add(&object.path, &list);
            let pins = &rules.uses.cache_pins;
            let is_pinned = list.is_pinned(&object.path)
                || pins.has_revision(&object.path)
                || pins.overlaps(&repo.repository.files_prefix(&object.path));
            if !in_use.contains(&object.path) && !is_pinned {
                unused.push((created, object.modified, object.path));
            }
            if let Some(parent) = list.parent {
                let latest = replaced_at.entry(parent).or_insert(created);
                *latest = created.max(*latest);
            }
        }
    }
    for (used_at, _, commit) in &mut unused {
        let known = [replaced_at.get(commit), rules.uses.used_at.get(commit)];
        *used_at = known.into_iter().flatten().fold(*used_at, |latest, at| latest.max(*at));
    }
    let depths = lineage.depths();
    unused.sort_by_cached_key(|(at, modified, commit)| (*at, modified.clone(), depths.get(commit)));
    unused.truncate(unused.len().saturating_sub(rules.keep));
    let age = |used_at: u64| rules.now_seconds.saturating_sub(used_at.max(rules.uses.known_since));
    unused.retain(|(used_at, ..)| age(*used_at) >= rules.age_seconds);
    Ok(unused.into_iter().map(|(_, _, commit)| commit).collect())
}

/// When a tag has last left each commit, in seconds since 1970. The copy that a move has made has
/// that time as its content.
#[dyn_async]
pub(crate) async fn read_untagged(repo: RepoStore<'_>) -> Result<BTreeMap<String, u64>, CallError> {
    let mut times = BTreeMap::new();
    for object in repo.list(&repo.repository.untagged_key("")).await? {
        let mut seconds = object.modified_seconds()?;
        if object.size > 0
            && let Some((_, body)) = repo.read(&repo.repository.untagged_key(&object.path)).await?
        {
            seconds = String::from_utf8_lossy(&body).parse().unwrap_or(seconds);
        }
        times.insert(object.path, seconds);
    }
    Ok(times)
}

async fn select_pruned(
    repo: RepoStore<'_>,
    rules: &PruneRules,
    commits: Vec<String>,
    holds_since: u64,
) -> Result<(RemovalReport, Vec<String>), CallError> {
    let tags = read_tags(repo).await?;
    let known = repo.list_names().await?.commits;
    if let Some((tag, commit)) = tags.iter().find(|(_, commit)| !known.contains(*commit)) {
        return Err(CallError::Invalid(format!(
            "the files of the tag {tag} are unknown, because {} is missing; restore it, or remove \
             the tag",
            repo.repository.commit_key(commit)
        )));
    }
    // A restore, replication or an older adminctl writes files before their list, without a hold.
    // Files that have no list are therefore kept for at least as long as a hold lasts.
    let age_seconds = rules.age_seconds.max(HOLD_SECONDS);
    let is_abandoned = |directory: &str, written: u64| {
        let is_old = rules.now_seconds.saturating_sub(written) >= age_seconds;
        // Earlier releases stored a running fetch in pieces. A replica or a restored backup can
        // still have the pieces after the fetch has ended, and no node would clean them up.
        let has_no_list = is_commit(directory) && !known.contains(directory);
        is_old && (directory == PIECES || directory == FILES || has_no_list)
    };
    let files = find_files(repo, &commits, &is_abandoned).await?;
    let (report, keys) = select_unused(files, &named_keys(repo, &commits, holds_since).await?);
    Ok((RemovalReport { revisions: commits, ..report }, keys))
}

/// Returns the size of each file of `commits` by key, and whether it counts as kept if another
/// commit uses it. Other files are included if `also` returns true for their directory and
/// modification time.
async fn find_files(
    repo: RepoStore<'_>,
    commits: &[String],
    also: &(dyn Fn(&str, u64) -> bool + Sync),
) -> Result<BTreeMap<String, (u64, bool)>, CallError> {
    let mut named = BTreeSet::new();
    for commit in commits {
        let list = repo.read_valid_list(commit).await?.unwrap_or_default();
        named.extend(list.keys(repo.repository, commit));
    }
    let prefix = repo.repository.prefix();
    let mut files = BTreeMap::new();
    for object in repo.list(&prefix).await? {
        let Some((directory, _)) = object.path.split_once('/') else { continue };
        let key = format!("{prefix}{}", object.path);
        let is_named = named.contains(&key);
        if is_named || also(directory, object.modified_seconds()?) {
            files.insert(key, (object.size, is_named || directory != FILES));
        }
    }
    Ok(files)
}

fn select_unused(
    mut files: BTreeMap<String, (u64, bool)>,
    named: &BTreeSet<String>,
) -> (RemovalReport, Vec<String>) {
    let kept = files.iter().filter(|(key, (_, counts))| *counts && named.contains(*key)).count();
    files.retain(|key, _| !named.contains(key));
    let report = RemovalReport {
        revisions: Vec::new(),
        files: files.len() as u64,
        bytes: files.values().map(|(size, _)| size).sum(),
        kept_files: kept as u64,
    };
    (report, files.into_keys().collect())
}

/// Returns the keys that holds and commit lists name, ignoring the lists of `removed` commits.
/// Fails if a list is unreadable, because such a list may name any file.
async fn named_keys(
    repo: RepoStore<'_>,
    removed: &[String],
    holds_since: u64,
) -> Result<BTreeSet<String>, CallError> {
    let mut holds = read_holds(repo, holds_since).await?;
    let mut named = BTreeSet::new();
    for commit in repo.list_names().await?.commits {
        if !removed.contains(&commit)
            && let Some(list) = repo.read_list(&commit).await?
        {
            named.extend(list.keys(repo.repository, &commit));
            // A published list never gains a key, so it already names every file that the commit
            // can use. The commit's holds can therefore be ignored.
            holds.remove(&commit);
        }
    }
    named.extend(holds.into_values().flatten());
    Ok(named)
}

async fn read_tags(repo: RepoStore<'_>) -> Result<BTreeMap<String, String>, CallError> {
    let mut commits = BTreeMap::new();
    for tag in repo.list_names().await?.tags {
        let commit = read_tag(repo.store, repo.repository, &tag).await?;
        commits.extend(commit.map(|commit| (tag, commit)));
    }
    Ok(commits)
}

/// Deletes the lists of `commits`, and stores in place of each a *fingerprint*, the hash of its
/// paths and contents. Returns the key and content of the fingerprints that could not be stored
/// because the bucket is full.
async fn unpublish(
    repo: RepoStore<'_>,
    commits: &[String],
) -> Result<Vec<(String, String)>, CallError> {
    crate::history::bridge_history(repo, commits).await?;
    let mut unsaved = Vec::new();
    for commit in commits {
        // The ID of a pushed commit is a hash of its files, and can never stand for others.
        let has_foreign_id =
            |list: &CommitList| list.fingerprint() != *commit && list.commit_id() != *commit;
        let list = repo.read_valid_list(commit).await?.filter(has_foreign_id);
        if let Some(fingerprint) = list.map(|list| list.fingerprint()) {
            let key = repo.repository.removed_key(commit);
            match repo.put(&key, fingerprint.clone().into()).await {
                Err(error) if is_full(&error) => unsaved.push((key, fingerprint)),
                saved => saved?,
            }
        }
        repo.delete(&repo.repository.commit_key(commit)).await?;
    }
    for object in repo.list(&repo.repository.untagged_key("")).await? {
        if commits.contains(&object.path) {
            repo.delete(&repo.repository.untagged_key(&object.path)).await?;
        }
    }
    if !commits.is_empty() {
        delete_images(repo).await?;
    }
    Ok(unsaved)
}

/// Deletes the registry's images of commits without a list. That includes those of plain
/// directories, which the next pull of a tag builds again.
async fn delete_images(repo: RepoStore<'_>) -> Result<(), CallError> {
    let images = repo.list(&repo.repository.image_key("")).await?;
    if images.is_empty() {
        return Ok(());
    }
    let published = repo.list_names().await?.commits;
    for image in images {
        if !image.path.split_once('/').is_some_and(|(commit, _)| published.contains(commit)) {
            repo.delete(&repo.repository.image_key(&image.path)).await?;
        }
    }
    Ok(())
}

async fn finish_removal(
    lock: &SweepLock<'_>,
    keys: Vec<String>,
    unsaved: Vec<(String, String)>,
) -> Result<(), CallError> {
    delete_all(lock, keys).await?;
    for (key, fingerprint) in unsaved {
        lock.repo.put(&key, fingerprint.into()).await.map_err(|why| {
            CallError::Invalid(format!(
                "the files are deleted, but a later import may reuse the commit's ID for other \
                 files, because {key} cannot be written: {why}"
            ))
        })?;
    }
    Ok(())
}

/// Deletes the objects in batches. It waits for all requests of a batch, so that none is in flight
/// after an error.
async fn delete_all(lock: &SweepLock<'_>, mut keys: Vec<String>) -> Result<(), CallError> {
    let repo = lock.repo;
    delete_chunk_lists(repo, &keys).await?;
    while !keys.is_empty() {
        let mut batch_size = DELETES_AT_ONCE;
        if lock.retry_if_refused().await? {
            let named = named_keys(repo, &[], 0).await?;
            keys.retain(|key| !named.contains(key));
            // The bucket was too full for the lock. Any deletion may free enough space for a writer
            // to start, so delete one object and then check again.
            batch_size = 1;
        }
        let batch = keys.split_off(keys.len().saturating_sub(batch_size));
        let deletes: Vec<_> = batch.iter().map(|key| lock.delete_file(key)).collect();
        join_all(deletes).await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}
