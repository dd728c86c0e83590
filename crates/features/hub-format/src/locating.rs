//! Finds out which files of a commit are stored now. A fetch usually does not change the commit's
//! list, so only the objects themselves show which files have been fetched.
//!
//! A commit's *list* is the stored document that names its files. *Pull-through* fetches missing
//! files from another hub, the *upstream*.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;

use crate::{CommitList, HubListing, HubObject, RepoStore, Repository};

impl CommitList {
    /// The commits in whose directories the files of `commit` can be.
    #[must_use]
    pub fn directories(&self, commit: &str) -> BTreeSet<String> {
        let others = self.files.values().filter_map(|file| file.directory.clone());
        others.chain([commit.to_owned()]).collect()
    }

    /// Adds the locations of fetched files to an `on_demand` list. If a file's object is gone and
    /// the commit was not imported, clears the file's location, because pull-through would fetch
    /// the file again. `objects` maps keys to objects, as [`RepoStore::list_by_key`] returns them.
    pub fn add_fetched(
        &mut self,
        repository: &Repository,
        commit: &str,
        objects: &BTreeMap<String, HubObject>,
    ) {
        if !self.on_demand {
            return;
        }
        for (path, file) in &mut self.files {
            let own = objects.get(&(repository.files_prefix(commit) + path));
            let listed = objects.get(&repository.file_key(commit, path, file));
            if let Some(object) = own.filter(|it| it.verified == file.content_hash()) {
                file.directory = None;
                file.etag.clone_from(&object.etag);
            } else if let Some(object) = listed.filter(|it| it.verified == file.content_hash()) {
                file.etag.clone_from(&object.etag);
            } else if listed.is_none() && !self.imported {
                file.clear_location();
            }
        }
    }
}

#[dyn_async]
impl RepoStore<'_> {
    /// Lists the objects below `prefix` by their whole keys, including the metadata that marks
    /// fetched files.
    pub async fn list_by_key(
        &self,
        prefix: &str,
    ) -> Result<BTreeMap<String, HubObject>, CallError> {
        let mut listing = HubListing::new(self.store, prefix.to_owned()).with_metadata();
        let mut objects = BTreeMap::new();
        while let Some(object) = listing.next_entry().await? {
            objects.insert(format!("{prefix}{}", object.path), object);
        }
        Ok(objects)
    }

    /// Changes `list`, so that exactly the files that can be read now have a location.
    pub async fn locate(&self, commit: &str, list: &mut CommitList) -> Result<(), CallError> {
        let mut objects = BTreeMap::new();
        for directory in list.directories(commit) {
            objects.extend(self.list_by_key(&self.repository.files_prefix(&directory)).await?);
        }
        list.add_fetched(self.repository, commit, &objects);
        for (path, file) in &mut list.files {
            let object = objects.get(&self.repository.file_key(commit, path, file));
            if object.is_none_or(|object| object.etag != file.etag) {
                file.clear_location();
            }
            file.directory.take_if(|directory| directory == commit);
        }
        Ok(())
    }

    /// A commit's list with the files that pull-through has fetched; `None` if the list is missing
    /// or corrupt. A list that is not `on_demand` is returned with the locations that it records.
    pub async fn read_with_fetched(&self, commit: &str) -> Result<Option<CommitList>, CallError> {
        let mut list = self.read_valid_list(commit).await?;
        if let Some(list) = list.as_mut().filter(|list| list.on_demand) {
            self.locate(commit, list).await?;
        }
        Ok(list)
    }
}
