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
//! | `lock` | making writers wait while files are deleted |
//! | `quota` | counting staged data against the quota of S3 writes |

mod commits;
mod guard;
mod lock;
mod pages;
mod quota;

use std::sync::{Arc, Weak};

use holdfast_engine_api::{StoreError, api::ListObjects};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::view::{
    BucketView, ViewReader, ViewedDeletion, ViewedListing, ViewedObject, ViewedWrite,
};

use self::{
    commits::{CommitPath, CommitReader, split_content, split_repository},
    guard::{CommitGuard, is_file},
    quota::StagedQuota,
};
use crate::{
    pull::{state::HubNode, uses},
    revisions::SnapshotCache,
};

pub(crate) struct CommitView {
    reader: CommitReader,
    guard: CommitGuard,
    quota: StagedQuota,
    /// Weak, because the node holds the gateway, which holds this view.
    node: Weak<HubNode>,
}

impl CommitView {
    pub(crate) fn new(node: &Arc<HubNode>, cache: Arc<SnapshotCache>) -> Self {
        let bucket = &node.bucket;
        let reader =
            CommitReader { store: bucket.store().clone(), bucket: bucket.name.clone(), cache };
        let guard = CommitGuard::new(reader.clone(), bucket.clock.clone());
        Self { reader, guard, quota: StagedQuota::default(), node: Arc::downgrade(node) }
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
        if let Some(message) = self.guard.refuse_write(write).await? {
            return Err(StoreError::InvalidBucketState { message });
        }
        let Some(node) = self.node.upgrade() else { return Ok(()) };
        self.quota.check(&node, write).await
    }

    fn guards(&self, key: &str) -> bool {
        split_repository(key).is_some_and(|(repository, _)| is_file(&repository, key))
    }

    async fn delete_unneeded(
        &self,
        deletion: &ViewedDeletion<'_>,
    ) -> Result<Vec<Option<String>>, StoreError> {
        self.guard.delete_unneeded(deletion).await
    }
}
