//! The one writer of commits and tags, for clients' pushes, `adminctl` and pull-through.
//!
//! A commit's *list* is the stored document that names its files. A *hold* is an object that keeps
//! the files that a writer needs from being deleted (see `locks`).

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::Method;

use crate::{
    CommitFile, CommitHold, CommitList, HISTORY_HEADER, HubTag, RefKind, RepoStore, is_commit,
    is_full,
    placement::{check_files, place_files},
    read_tag,
    refs::{REF_KIND_HEADER, RefWrite, tag_refusal},
    store::{contended, replacing, was_written},
};

/// The most earlier commits in a tag's history (see [`HISTORY_HEADER`]). A replica whose files lag
/// by up to this many moves of the tag still finds a complete commit in the history.
const EARLIER_COMMITS_MAX: usize = 15;

impl<'a> RepoStore<'a> {
    /// Takes a hold on a commit that is about to be written, and gives each file its location. A
    /// file gets an ETag if the list's parent shows that its object is intact.
    ///
    /// The caller then stores [`CommitList::unstored`], and calls [`CommitHold::publish`]. If there
    /// is an object at such a key, the caller must hash it, and replace it only if it is wrong.
    pub async fn hold_commit(
        self,
        commit: &str,
        list: &mut CommitList,
    ) -> Result<CommitHold<'a>, CallError> {
        place_files(self, commit, list).await?;
        self.hold_placed_files(commit, list).await
    }

    async fn hold_placed_files(
        self,
        commit: &str,
        list: &mut CommitList,
    ) -> Result<CommitHold<'a>, CallError> {
        let mut hold = CommitHold::acquire(self, commit, list).await?;
        match check_files(self, commit, list).await {
            Ok(earlier_etags) => hold.earlier_etags = earlier_etags,
            Err(error) => {
                hold.release().await;
                return Err(error);
            }
        }
        Ok(hold)
    }
}

#[dyn_async]
impl RepoStore<'_> {
    /// Publishes a commit whose files are fetched on demand. Returns the stored list, which is
    /// another writer's if that writer published the commit first.
    pub async fn create_commit(
        &self,
        commit: &str,
        list: CommitList,
    ) -> Result<CommitList, CallError> {
        let mut list = list;
        place_files(*self, commit, &mut list).await?;
        // Without stored files there is nothing to hold.
        if !list.files.values().any(CommitFile::is_stored) {
            drop_newer_fields(*self, &mut list);
            let key = self.repository.commit_key(commit);
            if self.replace(&key, None, list.to_json().into()).await? {
                return Ok(list);
            }
            return self.read_list(commit).await?.ok_or_else(|| contended(&key));
        }
        let hold = self.hold_placed_files(commit, &mut list).await?;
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
        if let Some((old, _)) = earlier.split_once(':').filter(|it| it.0 != tag.commit) {
            self.note_untagged(old).await?;
        }
        let mut entries = vec![format!("{}:{files}:{bytes}", tag.commit)];
        let others = earlier.split_whitespace().filter(|it| !it.starts_with(&tag.commit));
        entries.extend(others.take(EARLIER_COMMITS_MAX).map(str::to_owned));
        let history = entries.join(" ");
        let metadata = [(HISTORY_HEADER, history.as_str()), (REF_KIND_HEADER, kind.as_str())];
        let headers = [&metadata, condition.as_slice()].concat();
        self.store.request(Method::PUT, &key, &headers, tag.to_string().into()).await.map(drop)
    }

    /// Deletes a tag. That counts as a use of its commit.
    pub async fn delete_tag(&self, name: &str) -> Result<(), CallError> {
        if let Some(commit) = read_tag(self.store, self.repository, name).await? {
            self.note_untagged(&commit).await?;
        }
        self.delete(&self.repository.tag_key(name)).await
    }

    /// Must precede the change of the tag, so that a prune sees the tag or this object. A full
    /// bucket may refuse it, because deleting a tag is the first step to free space.
    pub(crate) async fn note_untagged(&self, commit: &str) -> Result<(), CallError> {
        if !is_commit(commit) {
            return Ok(());
        }
        match self.put(&self.repository.untagged_key(commit), Bytes::new()).await {
            Err(error) if is_full(&error) => Ok(()),
            written => written,
        }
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
            Ok(Some(_)) => hold.write_confirmed(name, &target, None, reason).await.map(|()| true),
            missing => missing.map(|_| false),
        };
        hold.release().await;
        tagged
    }
}

#[dyn_async]
impl CommitHold<'_> {
    /// Stores `list`, and returns the stored list. If the commit has a list already, that one only
    /// gets the new ETags. So do the other commits whose objects the caller has replaced.
    pub async fn publish(&self, list: CommitList) -> Result<CommitList, CallError> {
        let key = self.repo.repository.commit_key(&self.commit);
        let mut list = list;
        list.fill_etags(&list.content_etags());
        drop_newer_fields(self.repo, &mut list);
        if let Some((path, _)) = list.files.iter().find(|it| !list.on_demand && !it.1.is_stored()) {
            return Err(CallError::Invalid(format!("{path} was not stored; push it again")));
        }
        let replaced = replaced_objects(self, &list);
        if !replaced.is_empty() {
            self.repo.replace_etags(&replaced).await?;
        }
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
        let merge = |published: &mut CommitList| published.merge_files(&list);
        self.repo.update_list(&self.commit, &merge).await?.ok_or_else(|| contended(&key))
    }

    /// Points a branch to the published commit, and fails if the name is that of a tag. The branch
    /// is not updated from the upstream hub.
    pub async fn set_tag(&self, tag: &str) -> Result<(), CallError> {
        let target = HubTag { commit: self.commit.clone(), follows_upstream: false };
        self.write_confirmed(tag, &target, None, RefWrite::Push).await
    }

    /// Like [`Self::set_tag`], if the tag's object still has `etag` or, when `etag` is `None`, if
    /// there is still no such tag. Returns whether the tag was written.
    pub async fn move_tag(&self, tag: &str, etag: Option<&str>) -> Result<bool, CallError> {
        let target = HubTag { commit: self.commit.clone(), follows_upstream: false };
        was_written(self.repo.write_ref(tag, &target, Some(replacing(etag)), RefWrite::Push).await)
    }
}

/// The stored files for whose objects other lists may record another ETag, by key.
fn replaced_objects(hold: &CommitHold<'_>, list: &CommitList) -> BTreeMap<String, CommitFile> {
    let stored = list.files.iter().filter(|(_, file)| file.is_stored());
    let replaced = stored.filter_map(|(path, file)| {
        let key = hold.repo.repository.file_key(&hold.commit, path, file);
        (*hold.earlier_etags.get(&key)? != file.etag).then(|| (key, file.clone()))
    });
    replaced.collect()
}

/// Below cluster level 8, leaves out what release 0.5 would drop when it changes the list.
fn drop_newer_fields(repo: RepoStore<'_>, list: &mut CommitList) {
    if repo.store.stores_by_content() {
        return;
    }
    list.author = None;
    list.message = None;
    for file in list.files.values_mut() {
        file.xet_hash = None;
    }
}
