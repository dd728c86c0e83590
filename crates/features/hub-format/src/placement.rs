//! Decides where the files of a new commit are stored, and which of them are there already.
//!
//! A commit's *list* is the stored document that names its files. Any writer of the bucket can
//! replace an object, so a key proves nothing. An object counts as a file only if a list records
//! its ETag, or if pull-through has marked it.

use std::collections::BTreeMap;

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;

use crate::{CommitList, RepoStore, read_tag};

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
            file.copy_location(known);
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
            file.copy_location(known);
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
