//! Adds commits and tags, under a hold (see `locks`) if they rely on files that are stored already.
//!
//! A commit's *list* is the stored document that names its files. A *hold* is an object that keeps
//! the files that a writer needs from being deleted.

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::Method;

use crate::{
    CommitFile, CommitHold, CommitList, HISTORY_HEADER, HubTag, REF_KIND_HEADER, RefKind,
    RepoStore,
    refs::{RefWrite, tag_refusal},
    store::{contended, replacing, was_written},
};

/// The most earlier commits in a tag's history (see [`HISTORY_HEADER`]). A replica whose files lag
/// by up to this many moves of the tag still finds a complete commit in the history.
const EARLIER_COMMITS_MAX: usize = 15;

/// A push looks for equal files only in the newest commits. A new file is in none of them, and a
/// training job can push thousands of times.
const SEARCHED_COMMITS_MAX: usize = 100;

impl<'a> RepoStore<'a> {
    /// Takes a hold on a commit that is about to be written. With `share`, each file in `list` that
    /// is not stored yet gets the location of an equal, intact file of another commit, if there is
    /// one.
    pub async fn hold_commit(
        self,
        commit: &str,
        list: &mut CommitList,
        share: bool,
    ) -> Result<CommitHold<'a>, CallError> {
        if !share {
            return CommitHold::acquire(self, commit, list).await;
        }
        point_to_equal_files(self, list, usize::MAX).await?;
        self.hold_shared_files(commit, list).await
    }

    /// Like [`Self::hold_commit`] with `share`, but searches only the newest commits.
    pub async fn hold_pushed_commit(
        self,
        commit: &str,
        list: &mut CommitList,
    ) -> Result<CommitHold<'a>, CallError> {
        point_to_equal_files(self, list, SEARCHED_COMMITS_MAX).await?;
        self.hold_shared_files(commit, list).await
    }

    async fn hold_shared_files(
        self,
        commit: &str,
        list: &mut CommitList,
    ) -> Result<CommitHold<'a>, CallError> {
        let hold = CommitHold::acquire(self, commit, list).await?;
        if let Err(error) = self.locate(commit, list).await {
            hold.release().await;
            return Err(error);
        }
        Ok(hold)
    }
}

#[dyn_async]
impl RepoStore<'_> {
    /// Publishes a commit whose files are fetched on demand, or shared with other commits. Returns
    /// the stored list, which is another writer's if that writer published the commit first.
    pub async fn create_commit(
        &self,
        commit: &str,
        list: CommitList,
    ) -> Result<CommitList, CallError> {
        let mut list = list;
        point_to_equal_files(*self, &mut list, usize::MAX).await?;
        // Without shared files there is nothing to hold.
        if !list.files.values().any(CommitFile::is_stored) {
            let key = self.repository.commit_key(commit);
            if self.replace(&key, None, list.to_json().into()).await? {
                return Ok(list);
            }
            return self.read_list(commit).await?.ok_or_else(|| contended(&key));
        }
        let hold = self.hold_shared_files(commit, &mut list).await?;
        let stored = hold.publish(list).await;
        hold.release().await;
        stored
    }

    /// Stores a tag. `condition` is a header, such as `If-Match`, that makes the write conditional.
    pub async fn write_tag(
        &self,
        name: &str,
        tag: &HubTag,
        condition: Option<(&'static str, &str)>,
    ) -> Result<(), CallError> {
        self.write_ref(name, tag, condition, RefWrite::Move(RefKind::Branch)).await
    }

    pub(crate) async fn write_ref(
        &self,
        name: &str,
        tag: &HubTag,
        condition: Option<(&'static str, &str)>,
        reason: RefWrite,
    ) -> Result<(), CallError> {
        let list = self.read_with_fetched(&tag.commit).await?.unwrap_or_default();
        let (files, bytes) = list.stored_totals();
        let key = self.repository.tag_key(name);
        let old = self.list_by_key(&key).await?.remove(&key);
        let kind = reason.kind_after(old.as_ref().map(|it| it.ref_kind.unwrap_or_default()));
        let kind = kind.ok_or_else(|| CallError::Invalid(tag_refusal(self.repository, name)))?;
        let mut earlier = old.map(|object| object.history).unwrap_or_default();
        // A tag that an earlier release wrote has no history.
        if earlier.is_empty()
            && let Some(old) = self.read(&key).await?.and_then(|(_, body)| HubTag::parse(&body))
        {
            earlier = format!("{}:0:0", old.commit);
        }
        let mut entries = vec![format!("{}:{files}:{bytes}", tag.commit)];
        let others = earlier.split_whitespace().filter(|it| !it.starts_with(&tag.commit));
        entries.extend(others.take(EARLIER_COMMITS_MAX).map(str::to_owned));
        let history = entries.join(" ");
        let metadata = [(HISTORY_HEADER, history.as_str()), (REF_KIND_HEADER, kind.as_str())];
        let headers = [&metadata, condition.as_slice()].concat();
        self.store.request(Method::PUT, &key, &headers, tag.to_string().into()).await.map(drop)
    }

    /// Points a branch or a tag to a commit on purpose, and returns whether that commit exists. The
    /// name keeps its kind. A new name becomes a tag, unless it is `main`.
    pub async fn tag_commit(&self, tag: &str, commit: &str) -> Result<bool, CallError> {
        self.name_commit(tag, commit, None).await
    }

    /// Like [`Self::tag_commit`]. With a `kind`, the name gets that kind.
    pub async fn name_commit(
        &self,
        name: &str,
        commit: &str,
        kind: Option<RefKind>,
    ) -> Result<bool, CallError> {
        let usual = if name == "main" { RefKind::Branch } else { RefKind::Tag };
        let reason = kind.map_or(RefWrite::Move(usual), RefWrite::Set);
        let target = HubTag { commit: commit.to_owned(), follows_upstream: false };
        let hold = CommitHold::acquire(*self, commit, &CommitList::default()).await?;
        let tagged = match self.read_list(commit).await {
            Ok(Some(_)) => self.write_ref(name, &target, None, reason).await.map(|()| true),
            missing => missing.map(|_| false),
        };
        hold.release().await;
        tagged
    }
}

#[dyn_async]
impl CommitHold<'_> {
    /// Stores `list` unless the commit already has a list, and returns the stored list.
    pub async fn publish(&self, list: CommitList) -> Result<CommitList, CallError> {
        let key = self.repo.repository.commit_key(&self.commit);
        self.confirm().await?;
        let is_first = self.repo.replace(&key, None, list.to_json().into()).await?;
        if let Err(error) = self.confirm().await {
            // The `adminctl hub remove` that cancelled the hold may have missed this list.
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

    /// Points a branch to the published commit, and fails if the name is that of a tag. The branch
    /// is not updated from the upstream hub.
    pub async fn set_tag(&self, tag: &str) -> Result<(), CallError> {
        let target = HubTag { commit: self.commit.clone(), follows_upstream: false };
        self.repo.write_ref(tag, &target, None, RefWrite::Push).await
    }

    /// Like [`Self::set_tag`], if the tag's object still has `etag` or, when `etag` is `None`, if
    /// there is still no such tag. Returns whether the tag was written.
    pub async fn move_tag(&self, tag: &str, etag: Option<&str>) -> Result<bool, CallError> {
        let target = HubTag { commit: self.commit.clone(), follows_upstream: false };
        was_written(self.repo.write_ref(tag, &target, Some(replacing(etag)), RefWrite::Push).await)
    }
}

#[dyn_async]
async fn point_to_equal_files(
    repo: RepoStore<'_>,
    list: &mut CommitList,
    commits_max: usize,
) -> Result<(), CallError> {
    let mut others = repo.list(&repo.repository.commit_key("")).await?;
    others.retain(|other| crate::is_commit(&other.path));
    others.sort_by(|a, b| b.modified.cmp(&a.modified));
    others.truncate(commits_max);
    for commit in others.into_iter().map(|other| other.path).collect::<Vec<_>>() {
        if list.files.values().all(CommitFile::is_stored) {
            break;
        }
        for (path, stored) in repo.read_with_fetched(&commit).await?.unwrap_or_default().files {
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
