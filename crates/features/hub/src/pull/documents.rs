//! The hub's cluster documents. They are not replicated, so each site has its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    cached_document::{CachedDocument, DocumentOwner},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::bucket::ServedBucket;

/// The document `hub`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HubRules {
    pub(super) limit_bytes: Option<u64>,
    /// The repositories that `adminctl hub pull` has allowed, in lower case.
    pub(super) allowed: BTreeSet<String>,
    /// By object key, when the file's download from upstream last failed its hash check, in
    /// microseconds since 1970.
    pub(super) wrong_hashes: BTreeMap<String, u64>,
}

/// The document `hub-uses`. Times are in microseconds since 1970.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UseRecord {
    /// The time of each commit's last use, by the prefix of the commit's files.
    pub(super) used_at: BTreeMap<String, u64>,
    /// Uses before this time may be missing.
    pub(super) known_since: u64,
    /// The site's term when recording last started or restarted. A *term* numbers a period in which
    /// one site is the primary. The field is 0 until all nodes run a release that records uses.
    pub(super) term: u64,
}

pub(super) struct HubDocument<T> {
    name: &'static str,
    store: Arc<dyn ObjectStore>,
    cache: CachedDocument<Arc<T>>,
}

impl<T: Clone + Default + Serialize + DeserializeOwned + Send + Sync> HubDocument<T> {
    pub(super) fn new(name: &'static str, bucket: &ServedBucket) -> Self {
        let cache = CachedDocument::new(name, bucket.clock.clone());
        Self { name, store: bucket.store().clone(), cache }
    }

    pub(super) async fn read(&self) -> Result<Arc<T>, StoreError> {
        Ok(self.cache.read(self).await?.content)
    }

    pub(super) async fn change(&self, edit: impl Fn(&mut T) + Sync) -> Result<(), StoreError> {
        let edit = |content: &mut Arc<T>| {
            edit(Arc::make_mut(content));
            Ok(())
        };
        self.cache.change(self, edit).await
    }
}

impl<T: Default + Serialize + DeserializeOwned + Send + Sync> DocumentOwner<Arc<T>>
    for HubDocument<T>
{
    fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(self.store.clone())
    }

    async fn decode(&self, bytes: Option<Bytes>) -> Result<Arc<T>, StoreError> {
        let content = bytes.map_or_else(|| Ok(T::default()), |it| serde_json::from_slice(&it));
        content.map(Arc::new).map_err(|error| StoreError::Internal {
            message: format!("read the cluster document {}: {error}", self.name),
        })
    }

    async fn encode(&self, content: &Arc<T>) -> Result<Vec<u8>, StoreError> {
        Ok(serde_json::to_vec(&**content).expect("the value serializes to JSON"))
    }
}
