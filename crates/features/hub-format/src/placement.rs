//! Decides where the files of a new commit are stored, and which of them are there already.
//!
//! A commit's *list* is the stored document that names its files. Any writer of the bucket can
//! replace an object, so a key proves nothing. An object counts as a file only if a list records
//! its ETag, or if pull-through has marked it.

use std::collections::BTreeMap;

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;

use crate::{CommitFile, CommitList, RepoStore, Repository, read_tag};

impl CommitList {
    /// The files that are not stored, with their paths, by key. Of equal files it has only one.
    #[must_use]
    pub fn unstored(
        &self,
        repository: &Repository,
        commit: &str,
    ) -> BTreeMap<String, (String, CommitFile)> {
        let files = self.files.iter().filter(|(_, file)| !file.is_stored());
        files
            .map(|(path, it)| (repository.file_key(commit, path, it), (path.clone(), it.clone())))
            .collect()
    }

    /// The ETags of the objects that are named by their content, by content hash.
    pub(crate) fn content_etags(&self) -> BTreeMap<String, String> {
        let files = self.files.values().filter(|file| file.by_content && file.is_stored());
        files.map(|file| (file.content_hash().to_owned(), file.etag.clone())).collect()
    }

    /// Gives the files without an ETag one of [`Self::content_etags`].
    pub(crate) fn fill_etags(&mut self, etags: &BTreeMap<String, String>) {
        for file in self.files.values_mut().filter(|file| file.by_content && !file.is_stored()) {
            file.etag = etags.get(file.content_hash()).cloned().unwrap_or_default();
        }
    }

    /// Records what another writer of the same commit has stored. The list gains no key.
    pub(crate) fn merge_files(&mut self, other: &Self) {
        for (path, file) in &mut self.files {
            let Some(new) = other.files.get(path).filter(|it| it.has_same_content(file)) else {
                continue;
            };
            let has_known_key = new.by_content == file.by_content
                && (new.directory.is_none() || new.directory == file.directory);
            if new.is_stored() && has_known_key {
                copy_location(new, file);
            }
            file.xet_hash = file.xet_hash.take().or_else(|| new.xet_hash.clone());
        }
    }
}

/// Gives each file its location, with the ETag that an earlier list has recorded for it. A file
/// that is stored outside the commit's own directory keeps its location.
#[dyn_async]
pub(crate) async fn place_files(
    repo: RepoStore<'_>,
    commit: &str,
    list: &mut CommitList,
) -> Result<(), CallError> {
    if list.files.is_empty() {
        return Ok(());
    }
    if let Some(published) = repo.read_with_fetched(commit).await?
        && published.fingerprint() == list.fingerprint()
    {
        for (known, file) in published.files.values().zip(list.files.values_mut()) {
            copy_location(known, file);
        }
        return Ok(());
    }
    // The first commit of another tag usually resembles `main`.
    let base_commit = match list.parent.clone() {
        None => read_tag(repo.store, repo.repository, "main").await?,
        parent => parent,
    };
    let by_content = repo.store.stores_by_content();
    let mut base = CommitList::default();
    // Release 0.5 serves `s3://` readers only what is in a commit's own directory. Its pull-through
    // shares files nevertheless.
    if let Some(base_commit) = base_commit.as_ref().filter(|_| by_content || list.on_demand) {
        base = repo.read_with_fetched(base_commit).await?.unwrap_or_default();
    }
    for (path, file) in &mut list.files {
        if file.is_stored() && (file.by_content || file.directory.is_some()) {
            continue;
        }
        let known = base.files.get(path).filter(|it| it.is_stored() && it.has_same_content(file));
        if let Some(known) = known.filter(|it| !it.by_content) {
            copy_location(known, file);
            file.directory = file.directory.take().or_else(|| base_commit.clone());
        } else {
            file.clear_location();
            file.by_content = by_content;
        }
    }
    list.fill_etags(&list.content_etags());
    list.fill_etags(&base.content_etags());
    Ok(())
}

/// Leaves an ETag only to the files whose objects have it now. For the keys of the others, returns
/// the ETag that older lists may record.
#[dyn_async]
pub(crate) async fn check_files(
    repo: RepoStore<'_>,
    commit: &str,
    list: &mut CommitList,
) -> Result<BTreeMap<String, String>, CallError> {
    let objects = repo.find_objects(commit, list).await?;
    list.add_fetched(repo.repository, commit, &objects);
    let mut earlier_etags = BTreeMap::new();
    for (path, file) in &mut list.files {
        file.directory.take_if(|directory| directory == commit);
        let key = repo.repository.file_key(commit, path, file);
        let found = objects.get(&key).map(|it| it.etag.clone()).unwrap_or_default();
        if found == file.etag {
            continue;
        }
        let earlier = if file.is_stored() { std::mem::take(&mut file.etag) } else { found };
        earlier_etags.insert(key, earlier);
        // Other files are stored again where they were, which repairs the commits that share them.
        if list.on_demand {
            file.clear_location();
        }
    }
    Ok(earlier_etags)
}

fn copy_location(from: &CommitFile, to: &mut CommitFile) {
    to.etag.clone_from(&from.etag);
    to.directory.clone_from(&from.directory);
    to.by_content = from.by_content;
}
