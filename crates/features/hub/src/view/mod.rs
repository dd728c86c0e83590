//! What S3 clients see of the hub's bucket: every published commit is a complete directory.
//!
//! A commit's *list* is the stored document that names its files. The gateway calls [`CommitView`]
//! in the middle of a request, so it reads the store directly instead of sending S3 requests.
//!
//! | module | holds |
//! |---|---|
//! | `commits` | finding a commit's list and the objects of its files |
//! | `pages` | listings of a commit's directory, and of a repository's commits |
//! | `guard` | refusing the writes and deletions that would damage a commit |

mod commits;
mod guard;
mod pages;

use std::sync::{Arc, Weak};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{DeleteKey, ListObjects},
};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::view::{BucketView, ViewReader, ViewedListing, ViewedObject, ViewedWrite};
use holdfast_types::seam::Clock;

use self::{
    commits::{CommitPath, CommitReader, split_content},
    guard::CommitGuard,
};
use crate::{
    pull::{state::HubNode, uses},
    revisions::SnapshotCache,
};

pub(crate) struct CommitView {
    reader: CommitReader,
    guard: CommitGuard,
    /// Weak, because the node holds the gateway, which holds this view.
    node: Weak<HubNode>,
}

impl CommitView {
    pub(crate) fn new(node: &Arc<HubNode>, cache: Arc<SnapshotCache>) -> Self {
        let bucket = &node.bucket;
        let reader =
            CommitReader { store: bucket.store().clone(), bucket: bucket.name.clone(), cache };
        let guard = CommitGuard::new(reader.clone(), bucket.clock.clone());
        Self { reader, guard, node: Arc::downgrade(node) }
    }

    /// The view of a bucket that only other nodes serve as the hub. It records no uses.
    pub(crate) fn without_hub(
        store: Arc<dyn ObjectStore>,
        bucket: &str,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let reader = CommitReader { store, bucket: bucket.to_owned(), cache: Arc::default() };
        let guard = CommitGuard::new(reader.clone(), clock);
        Self { reader, guard, node: Weak::new() }
    }
}

#[dyn_async]
impl BucketView for CommitView {
    fn bucket(&self) -> &str {
        &self.reader.bucket
    }

    async fn resolve(
        &self,
        key: &str,
        reader: ViewReader,
    ) -> Result<Option<ViewedObject>, StoreError> {
        let Some(at) = CommitPath::parse(key) else { return Ok(None) };
        let Some(Ok(snapshot)) = self.reader.published(&at.repository, at.commit).await? else {
            return Ok(None);
        };
        let Some(file) = snapshot.list.files.get(at.path) else { return Ok(None) };
        // An object in its own place is read as it is, so that it can be verified and repaired.
        let is_shared = file.directory.as_deref().is_some_and(|it| it != at.commit);
        if !(file.by_content || (is_shared && reader == ViewReader::Client)) {
            return Ok(Some(ViewedObject::StoredAt(key.to_owned())));
        }
        if let Some((key, _)) = self.reader.find_file(&at.repository, &snapshot, at.path).await? {
            return Ok(Some(ViewedObject::StoredAt(key)));
        }
        let name = at.repository.url_path();
        Ok(Some(ViewedObject::Unavailable(match snapshot.list.on_demand {
            true => format!("{key} is not fetched; run `adminctl hub pull {name}@{}`", at.commit),
            false => format!("{key} is damaged; run `adminctl hub verify --repair {name}`"),
        })))
    }

    async fn list(
        &self,
        list: &ListObjects,
        reader: ViewReader,
    ) -> Result<ViewedListing, StoreError> {
        let prefix = String::from_utf8_lossy(&list.prefix);
        if let Some(at) = CommitPath::parse(&prefix)
            && let Some(snapshot) = self.reader.published(&at.repository, at.commit).await?
        {
            if reader == ViewReader::Writer
                && !snapshot.iter().any(|it| it.list.files.values().any(|file| file.by_content))
            {
                return Ok(ViewedListing::Prefixes(Vec::new()));
            }
            let snapshot =
                snapshot.map_err(|message| StoreError::InvalidBucketState { message })?;
            let page = pages::list_files(&self.reader, &at.repository, &snapshot, list).await?;
            return Ok(ViewedListing::Page(page));
        }
        Ok(ViewedListing::Prefixes(pages::list_commits(&self.reader, &prefix, list).await?))
    }

    fn directory_of_content(&self, key: &str) -> Option<String> {
        split_content(key).map(|(repository, _)| repository.prefix())
    }

    async fn keys_of_content(&self, key: &str) -> Result<Option<Vec<String>>, StoreError> {
        let Some((repository, hash)) = split_content(key) else { return Ok(None) };
        self.reader.keys_with_hash(&repository, hash).await
    }

    fn note_read(&self, key: &str) {
        if let Some((at, node)) = CommitPath::parse(key).zip(self.node.upgrade()) {
            uses::note_use(&node, &at.repository, at.commit);
        }
    }

    async fn check_write(&self, write: &ViewedWrite<'_>) -> Result<(), StoreError> {
        let refusal = self.guard.refuse_write(write).await?;
        refusal.map_or(Ok(()), |message| Err(StoreError::InvalidBucketState { message }))
    }

    async fn refuse_deletes(
        &self,
        keys: &[DeleteKey],
        is_expiry: bool,
    ) -> Result<Vec<Option<String>>, StoreError> {
        self.guard.refuse_deletes(keys, is_expiry).await
    }
}
