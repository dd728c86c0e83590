//! Adds commits and tags, each under a hold.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;

use crate::{CommitFile, CommitHold, CommitList, RepoStore, store::contended};

impl<'a> RepoStore<'a> {
    /// Holds a commit that is about to be written. With `share`, its files that are not stored yet
    /// are pointed to equal, intact files of other commits.
    pub async fn hold_commit(
        self,
        commit: &str,
        list: &mut CommitList,
        share: bool,
    ) -> Result<CommitHold<'a>, CallError> {
        if !share {
            return CommitHold::acquire(self, commit, list).await;
        }
        point_to_equal_files(self, list).await?;
        let hold = CommitHold::acquire(self, commit, list).await?;
        if let Err(error) = drop_broken_pointers(self, commit, list).await {
            hold.release().await;
            return Err(error);
        }
        Ok(hold)
    }
}

#[dyn_async]
impl RepoStore<'_> {
    /// Publishes a commit whose files are fetched on demand, or shared with other commits. Returns
    /// the stored list, which is another writer's if that was first.
    pub async fn create_commit(
        &self,
        commit: &str,
        list: CommitList,
    ) -> Result<CommitList, CallError> {
        let mut list = list;
        let hold = self.hold_commit(commit, &mut list, true).await?;
        let stored = hold.publish(list).await;
        hold.release().await;
        stored
    }

    /// The entry of a stored file that some commit has at `path` with the content of `unstored`.
    pub async fn find_equal_file(
        &self,
        path: &str,
        unstored: &CommitFile,
    ) -> Result<Option<CommitFile>, CallError> {
        let mut list = CommitList::new([(path.to_owned(), unstored.clone())].into());
        point_to_equal_files(*self, &mut list).await?;
        Ok(list.files.remove(path).filter(CommitFile::is_stored))
    }

    /// Points a tag to a commit, and returns whether that commit exists.
    pub async fn tag_commit(&self, tag: &str, commit: &str) -> Result<bool, CallError> {
        let hold = CommitHold::acquire(*self, commit, &CommitList::default()).await?;
        let tagged = match self.read_list(commit).await {
            Ok(Some(_)) => hold.set_tag(tag).await.map(|()| true),
            missing => missing.map(|_| false),
        };
        hold.release().await;
        tagged
    }
}

#[dyn_async]
impl CommitHold<'_> {
    /// Stores the commit's list unless it has one, and returns the stored list.
    pub async fn publish(&self, list: CommitList) -> Result<CommitList, CallError> {
        let key = self.repo.repository.commit_key(&self.commit);
        self.confirm().await?;
        let is_first = self.repo.replace(&key, None, list.to_json().into()).await?;
        if let Err(error) = self.confirm().await {
            // The `remove` that cancelled the hold may have missed this list.
            if is_first && !error.is_transient() {
                self.repo.delete(&key).await?;
            }
            return Err(error);
        }
        if is_first {
            return Ok(list);
        }
        self.repo.read_list(&self.commit).await?.ok_or_else(|| contended(&key))
    }

    /// Points a tag to the published commit. Such a tag does not follow upstream.
    pub async fn set_tag(&self, tag: &str) -> Result<(), CallError> {
        self.repo.put(&self.repo.repository.tag_key(tag), self.commit.clone().into()).await
    }
}

#[dyn_async]
async fn point_to_equal_files(repo: RepoStore<'_>, list: &mut CommitList) -> Result<(), CallError> {
    let mut others = repo.list(&repo.repository.commit_key("")).await?;
    others.retain(|other| crate::is_commit(&other.path));
    others.sort_by(|a, b| b.modified.cmp(&a.modified));
    for commit in others.into_iter().map(|other| other.path).collect::<Vec<_>>() {
        if list.files.values().all(CommitFile::is_stored) {
            break;
        }
        for (path, stored) in repo.read_valid_list(&commit).await?.unwrap_or_default().files {
            if let Some(file) = list.files.get_mut(&path)
                && !file.is_stored()
                && stored.is_stored()
                && file.has_same_content(&stored)
            {
                file.etag = stored.etag;
                file.directory = stored.directory.or_else(|| Some(commit.clone()));
            }
        }
    }
    Ok(())
}

#[dyn_async]
async fn drop_broken_pointers(
    repo: RepoStore<'_>,
    commit: &str,
    list: &mut CommitList,
) -> Result<(), CallError> {
    let directories: BTreeSet<String> =
        list.files.values().filter_map(|file| file.directory.clone()).collect();
    let mut etags = BTreeMap::new();
    for directory in directories {
        let prefix = repo.repository.files_prefix(&directory);
        for object in repo.list(&prefix).await? {
            etags.insert(format!("{prefix}{}", object.path), object.etag);
        }
    }
    for (path, file) in list.files.iter_mut().filter(|(_, file)| file.directory.is_some()) {
        if etags.get(&repo.repository.file_key(commit, path, file)) != Some(&file.etag) {
            file.clear_location();
        }
        file.directory.take_if(|directory| directory == commit);
    }
    Ok(())
}
