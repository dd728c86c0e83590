//! Deletes a whole repository, or moves it to another name.
//!
//! A *hold* is an object that keeps the files that a writer needs from being deleted. A *sweep*
//! deletes files under a lock object, for which new writers wait.
//!
//! A move claims the new name, and copies the commits while pushes continue. Then, in a sweep, it
//! cancels the holds, copies what has been added, and deletes each branch and tag on the condition
//! that it has not moved. A push that was acknowledged is therefore in the copy, and any other push
//! fails. Each step can be repeated.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::{CallError, expect_root};
use http::Method;

use crate::{
    CommitFile, CommitHold, CommitList, FILES, HubReader, HubTag, RepoStore, Repository, is_commit,
    is_revision,
    locks::{SweepLock, clear_locks, read_holds},
    names::{COMMITS, TAGS},
    read_history, ref_kind,
    refs::RefWrite,
    removal::read_untagged,
    remove_revisions,
    store::{contended, was_written},
};

/// A round is repeated only for a writer that was already past its last check.
const ROUNDS_MAX: usize = 5;

/// Copies objects within the hub's bucket.
#[dyn_async]
pub trait FileCopier: Sync {
    /// Copies the object of `file` if it still has the file's ETag, and returns the copy's ETag.
    /// An object at `to` that has the file's content is kept, because a list may have its ETag.
    async fn copy(&self, from: &str, to: &str, file: &CommitFile) -> Result<String, CallError>;
}

/// The repository that the object at [`Repository::moved_key`] or
/// [`Repository::incoming_key`] names.
#[dyn_async]
pub async fn read_other_name(
    repo: RepoStore<'_>,
    key: &str,
) -> Result<Option<Repository>, CallError> {
    let (_, body) = repo.read(key).await?.unwrap_or_default();
    let id = str::from_utf8(body.trim_ascii()).unwrap_or_default();
    Ok(Repository::new(repo.repository.kind, id))
}

/// Whether the repository has the marker that makes it private.
#[dyn_async]
pub async fn has_private_marker(repo: RepoStore<'_>) -> Result<bool, CallError> {
    Ok(repo.read(&repo.repository.private_key()).await?.is_some())
}

/// Writes or deletes that marker. The caller has checked the cluster level.
#[dyn_async]
pub async fn set_private(repo: RepoStore<'_>, is_private: bool) -> Result<(), CallError> {
    let key = repo.repository.private_key();
    match (has_private_marker(repo).await?, is_private) {
        (false, true) => repo.put(&key, Bytes::new()).await,
        (true, false) => repo.delete(&key).await,
        _ => Ok(()),
    }
}

/// Whether deleted objects may remain as old versions. True if the caller may not find out.
#[dyn_async]
pub async fn may_have_versions(bucket: &dyn HubReader) -> Result<bool, CallError> {
    match bucket.get("", &[("versioning", "")]).await {
        Err(error) if error.has_code("NoSuchBucket") => Ok(false),
        Err(error) if error.has_code("AccessDenied") => Ok(true),
        body => Ok(expect_root(&body?, "VersioningConfiguration")?.child("Status").is_some()),
    }
}

/// The last step of deleting a repository. It stays private if it `may_have_files`, which are old
/// versions, or those that writers can still store. Returns whether a move had marked the name.
#[dyn_async]
pub async fn delete_markers(repo: RepoStore<'_>, may_have_files: bool) -> Result<bool, CallError> {
    delete_if_present(repo, &repo.repository.local_key()).await?;
    if !may_have_files {
        set_private(repo, false).await?;
    }
    let was_source = delete_if_present(repo, &repo.repository.moved_key()).await?;
    Ok(delete_if_present(repo, &repo.repository.incoming_key()).await? || was_source)
}

/// Deletes a repository, or what a move has copied to it so far. Returns false if there was none.
/// `has_versions` is the result of [`may_have_versions`].
#[dyn_async]
pub async fn delete_repository(repo: RepoStore<'_>, has_versions: bool) -> Result<bool, CallError> {
    let incoming = repo.repository.incoming_key();
    if read_revisions(repo).await?.is_empty() && repo.read(&incoming).await?.is_none() {
        return Ok(false);
    }
    let lock = SweepLock::new(repo)?;
    let deleting = async {
        let had_writers = cancel_holds(repo).await?;
        remove_everything(repo).await?;
        delete_markers(repo, had_writers || has_versions).await.map(|_| true)
    };
    lock.run(deleting).await
}

/// The move of a repository to a name that has no other repository.
pub struct RepoMove<'a> {
    /// The repository.
    pub from: RepoStore<'a>,
    /// Its new name.
    pub to: RepoStore<'a>,
    /// Copies its files.
    pub copier: &'a dyn FileCopier,
}

#[dyn_async]
impl RepoMove<'_> {
    /// Moves the repository, or continues an interrupted move. The old name keeps its marker of
    /// privacy, so that a late push to it does not publish the files.
    pub async fn run(&self) -> Result<(), CallError> {
        let Self { from, to, .. } = *self;
        self.claim().await?;
        self.copy_commits().await?;
        self.copy_images().await?;
        let lock = SweepLock::new(from)?;
        let finishing = async {
            cancel_holds(from).await?;
            for _ in 0..ROUNDS_MAX {
                self.copy_untagged().await?;
                self.copy_commits().await?;
                if self.move_refs().await? {
                    return remove_everything(from).await;
                }
            }
            Err(contended(&from.repository.prefix()))
        };
        lock.run(finishing).await?;
        delete_if_present(to, &to.repository.moved_key()).await?;
        to.delete(&to.repository.incoming_key()).await
    }

    /// Marks the new name as taken by this move.
    async fn claim(&self) -> Result<(), CallError> {
        let Self { from, to, .. } = *self;
        if let Some(older) = read_other_name(from, &from.repository.incoming_key()).await? {
            return Err(CallError::Invalid(format!(
                "the move of {older} to {} has not ended; repeat that move first",
                from.repository
            )));
        }
        self.check_no_directory().await?;
        let key = to.repository.incoming_key();
        if to.read(&key).await?.is_none() && !to.exists().await? {
            to.replace(&key, None, from.repository.to_string().into()).await?;
        }
        if read_other_name(to, &key).await?.as_ref() != Some(from.repository) {
            return Err(CallError::Invalid(format!(
                "{} exists already; choose another name, or delete it",
                to.repository
            )));
        }
        Ok(())
    }

    /// No hold protects the writer of a plain directory, so a move could lose its objects.
    async fn check_no_directory(&self) -> Result<(), CallError> {
        let prefix = self.from.repository.prefix();
        let names = crate::list_directories(self.from.store, prefix.clone()).await?;
        match names.iter().find(|name| is_revision(name) && !is_commit(name)) {
            Some(name) => Err(CallError::Invalid(format!(
                "{prefix}{name}/ is a plain directory; move it with an S3 client first"
            ))),
            None => Ok(()),
        }
    }

    /// Copies the commits that the new name lacks, after the marker of privacy.
    async fn copy_commits(&self) -> Result<(), CallError> {
        let Self { from, to, .. } = *self;
        if has_private_marker(from).await? {
            set_private(to, true).await?;
        }
        let copied = to.list_names().await?.commits;
        let mut missing = from.list_names().await?.commits;
        missing.retain(|commit| !copied.contains(commit));
        if missing.is_empty() {
            return Ok(());
        }
        let mut etags = BTreeMap::new();
        for commit in &copied {
            etags.extend(to.read_valid_list(commit).await?.unwrap_or_default().content_etags());
        }
        for commit in &missing {
            let Some(original) = from.read_list(commit).await? else { continue };
            if original.on_demand {
                return Err(CallError::Invalid(format!(
                    "{}@{commit} was pulled through from another hub; remove that commit first",
                    from.repository
                )));
            }
            let mut list = original.clone();
            for file in list.files.values_mut() {
                file.clear_location();
                file.by_content = true;
            }
            list.fill_etags(&etags);
            let hold = to.hold_commit(commit, &mut list).await?;
            let published = self.copy_commit(&hold, &original, list).await;
            hold.release().await;
            match published {
                Ok(list) => etags.extend(list.content_etags()),
                // A prune has removed the commit meanwhile.
                Err(_) if from.read_list(commit).await?.is_none() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Without these times, a prune would take a commit that has just lost its tag for unused.
    async fn copy_untagged(&self) -> Result<(), CallError> {
        let Self { from, to, .. } = *self;
        let copied = read_untagged(to).await?;
        for (commit, seconds) in read_untagged(from).await? {
            if copied.get(&commit).is_none_or(|known| *known < seconds) {
                to.put(&to.repository.untagged_key(&commit), seconds.to_string().into()).await?;
            }
        }
        Ok(())
    }

    /// Without these, a client that has pinned a digest could not pull it.
    async fn copy_images(&self) -> Result<(), CallError> {
        let Self { from, to, .. } = *self;
        for image in from.list(&from.repository.image_key("")).await? {
            if let Some((_, json)) = from.read(&from.repository.image_key(&image.path)).await? {
                to.put(&to.repository.image_key(&image.path), json).await?;
            }
        }
        Ok(())
    }

    async fn copy_commit(
        &self,
        hold: &CommitHold<'_>,
        original: &CommitList,
        mut list: CommitList,
    ) -> Result<CommitList, CallError> {
        for (key, (path, _)) in list.unstored(self.to.repository, &hold.commit) {
            let Some((source, file)) = original.files.get(&path).zip(list.files.get_mut(&path))
            else {
                continue;
            };
            let from = self.from.repository.file_key(&hold.commit, &path, source);
            file.etag = self.copier.copy(&from, &key, source).await?;
        }
        hold.publish(list).await
    }

    /// Copies all branches and tags, and then deletes the originals. Returns false if one of them
    /// has changed meanwhile.
    async fn move_refs(&self) -> Result<bool, CallError> {
        let Self { from, to, .. } = *self;
        self.check_no_directory().await?;
        let names = from.list_names().await?;
        let mut copied = Vec::new();
        for name in &names.tags {
            let key = from.repository.tag_key(name);
            let Some((etag, body)) = from.read(&key).await? else { continue };
            let tag = HubTag::parse(&body).filter(|it| names.commits.contains(&it.commit));
            let Some(HubTag { commit, .. }) = tag else {
                return Err(CallError::Invalid(format!(
                    "{}@{name} has no commit; move or remove it with `adminctl hub`, and repeat",
                    from.repository
                )));
            };
            let hold = CommitHold::acquire(to, &commit, &CommitList::default()).await?;
            let written = self.copy_ref(name, commit, &names.commits).await;
            hold.release().await;
            if !written? {
                return Ok(false);
            }
            copied.push((key, etag));
        }
        if !names.commits.is_subset(&to.list_names().await?.commits) {
            return Ok(false);
        }
        from.put(&from.repository.moved_key(), to.repository.to_string().into()).await?;
        for (key, etag) in copied {
            let condition = [("if-match", etag.as_str())];
            let deleted = from.store.request(Method::DELETE, &key, &condition, Bytes::new()).await;
            if !was_written(deleted.map(drop))? {
                return Ok(false);
            }
        }
        Ok(from.list_names().await?.tags.is_empty())
    }

    /// Never replaces the work of a push to the destination. `own` has the commits of the source.
    /// Returns false if the destination has changed meanwhile.
    async fn copy_ref(
        &self,
        name: &str,
        commit: String,
        own: &BTreeSet<String>,
    ) -> Result<bool, CallError> {
        let Self { from, to, .. } = *self;
        let present = to.read(&to.repository.tag_key(name)).await?;
        let other = present.as_ref().and_then(|(_, body)| HubTag::parse(body));
        // After an interrupted move, pushes may have continued under either name.
        if let Some(other) = other.map(|it| it.commit).filter(|it| *it != commit) {
            let is_ahead = descends(to, &other, &commit).await?;
            if is_ahead && !own.contains(&other) {
                return Ok(true);
            }
            if !is_ahead && !descends(to, &commit, &other).await? {
                return Err(CallError::Invalid(format!(
                    "{} and {} both have {name}, with different histories; remove one of the two \
                     with `adminctl hub remove ORG/NAME@{name}`, and repeat",
                    from.repository, to.repository
                )));
            }
        }
        if to.read_list(&commit).await?.is_none() {
            return Ok(false);
        }
        let kind = RefWrite::Set(ref_kind(from, name).await?.unwrap_or_default());
        let condition = crate::replacing(present.as_ref().map(|(etag, _)| etag.as_str()));
        let tag = HubTag { commit, follows_upstream: false };
        was_written(to.write_ref(name, &tag, Some(condition), kind).await)
    }
}

async fn descends(repo: RepoStore<'_>, commit: &str, ancestor: &str) -> Result<bool, CallError> {
    Ok(read_history(repo, commit, usize::MAX).await?.iter().any(|it| it.commit == ancestor))
}

/// Makes every writer that has begun fail, and returns whether there was one.
async fn cancel_holds(repo: RepoStore<'_>) -> Result<bool, CallError> {
    let commits: Vec<String> = read_holds(repo, 0).await?.into_keys().collect();
    clear_locks(repo, &commits).await?;
    Ok(!commits.is_empty())
}

/// The commits and the directories that have any object.
async fn read_revisions(repo: RepoStore<'_>) -> Result<Vec<String>, CallError> {
    let mut names = crate::list_directories(repo.store, repo.repository.prefix()).await?;
    if names.iter().any(|name| name == COMMITS) {
        names.extend(repo.list_names().await?.commits);
    }
    names.retain(|name| is_revision(name) || name == FILES || name == TAGS);
    names.sort();
    names.dedup();
    Ok(names)
}

/// The caller has a sweep's lock and has cancelled the holds, so nothing is added meanwhile.
async fn remove_everything(repo: RepoStore<'_>) -> Result<(), CallError> {
    delete_below(repo, &repo.repository.tag_key("")).await?;
    remove_revisions(repo, &read_revisions(repo).await?).await?;
    delete_below(repo, &crate::chunk_list_key(repo.repository, "")).await?;
    delete_below(repo, &repo.repository.image_key("")).await?;
    delete_below(repo, &repo.repository.untagged_key("")).await
}

async fn delete_below(repo: RepoStore<'_>, prefix: &str) -> Result<(), CallError> {
    for object in repo.list(prefix).await? {
        repo.delete(&format!("{prefix}{}", object.path)).await?;
    }
    Ok(())
}

/// In a versioned bucket, deleting a missing object would add a delete marker.
async fn delete_if_present(repo: RepoStore<'_>, key: &str) -> Result<bool, CallError> {
    let is_present = repo.read(key).await?.is_some();
    if is_present {
        repo.delete(key).await?;
    }
    Ok(is_present)
}
