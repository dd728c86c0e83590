//! Compares a commit's list with the objects that it names. A fetch usually does not change the
//! list, so only the objects show which files have been fetched.
//!
//! A commit's *list* is the stored document that names its files. *Pull-through* fetches missing
//! files from another hub, the *upstream*.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::Method;

use crate::{CommitList, FILES, HubListing, HubObject, RepoStore, Repository};

/// For more objects than this, a listing is cheaper than a request for each.
const LOOKUPS_MAX: usize = 64;
const LOOKUPS_AT_ONCE: usize = 16;

/// A listing also shows the files of all other commits. It is given up after this many rows for
/// each wanted object, or after one page if that is more.
const ROWS_PER_OBJECT: usize = 20;
const PAGE_ROWS: usize = 1_000;

impl CommitList {
    /// The commits in whose directories the files of `commit` can be.
    #[must_use]
    pub fn directories(&self, commit: &str) -> BTreeSet<String> {
        let files = self.files.values().filter(|file| !file.by_content);
        let names = files.flat_map(|file| [file.directory.as_deref().unwrap_or(commit), commit]);
        names.map(str::to_owned).collect()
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
            let fetched = objects.get(&repository.fetch_key(commit, path, file));
            let listed = objects.get(&repository.file_key(commit, path, file));
            if let Some(object) = fetched.filter(|it| it.verified == file.content_hash()) {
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
        let objects = self.find_objects(commit, list).await?;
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

    /// The objects that `list` can name, by key. The number of requests is limited by the number of
    /// its files, however many other commits there are.
    pub(crate) async fn find_objects(
        &self,
        commit: &str,
        list: &CommitList,
    ) -> Result<BTreeMap<String, HubObject>, CallError> {
        let repository = self.repository;
        let mut objects = BTreeMap::new();
        for directory in list.directories(commit) {
            objects.extend(self.list_by_key(&repository.files_prefix(&directory)).await?);
        }
        let files = list.files.values().filter(|file| file.by_content);
        let mut keys: BTreeSet<String> =
            files.map(|file| repository.content_key(file.content_hash())).collect();
        if list.on_demand || keys.len() > LOOKUPS_MAX {
            objects.extend(self.list_contents(&mut keys).await?);
        }
        let keys = Vec::from_iter(keys);
        for batch in keys.chunks(LOOKUPS_AT_ONCE) {
            let mut lookups = Vec::new();
            for key in batch {
                lookups.push(self.find_object(key, list.on_demand));
            }
            for (key, object) in batch.iter().zip(try_join_all(lookups).await?) {
                objects.extend(object.map(|object| (key.clone(), object)));
            }
        }
        Ok(objects)
    }

    /// Looks for `keys` in a listing of limited length, and leaves those that it has not reached.
    async fn list_contents(
        &self,
        keys: &mut BTreeSet<String>,
    ) -> Result<BTreeMap<String, HubObject>, CallError> {
        let prefix = self.repository.files_prefix(FILES);
        let mut listing = HubListing::new(self.store, prefix.clone()).with_metadata();
        let mut objects = BTreeMap::new();
        let mut rows_left = PAGE_ROWS.max(keys.len() * ROWS_PER_OBJECT);
        while rows_left > 0 && !keys.is_empty() {
            rows_left -= 1;
            let Some(object) = listing.next_entry().await? else {
                keys.clear();
                break;
            };
            let key = format!("{prefix}{}", object.path);
            while keys.first().is_some_and(|missing| *missing < key) {
                keys.pop_first();
            }
            if keys.remove(&key) {
                objects.insert(key, object);
            }
        }
        Ok(objects)
    }

    /// Only the ETag is set, unless the caller needs the mark of a fetched file.
    async fn find_object(
        &self,
        key: &str,
        needs_mark: bool,
    ) -> Result<Option<HubObject>, CallError> {
        if needs_mark {
            return Ok(self.list_by_key(key).await?.remove(key));
        }
        match self.store.request(Method::HEAD, key, &[], Bytes::new()).await {
            Err(CallError::Refused { status, .. }) if status == 404 => Ok(None),
            found => Ok(Some(HubObject { etag: found?.0, ..HubObject::default() })),
        }
    }
}
