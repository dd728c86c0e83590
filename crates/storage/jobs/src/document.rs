//! A cluster document in JSON.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    cached_document::{CachedDocument, DocumentOwner},
};
use holdfast_types::seam::Clock;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Mutex;

/// The most attempts at a change, which is retried if another node has written the document first.
const ATTEMPTS_MAX: u32 = 32;

/// A cluster document in JSON. Until it is first written, reads return `T::default()`.
pub struct JsonDocument<T> {
    name: &'static str,
    store: Arc<dyn ObjectStore>,
    cache: CachedDocument<Arc<T>>,
    /// Serializes this node's writers, which would otherwise make each other retry.
    writing: Mutex<()>,
}

impl<T> JsonDocument<T>
where
    T: Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync,
{
    /// Creates a handle for the cluster document `name`, without reading the document.
    #[must_use]
    pub fn new(name: &'static str, store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        Self { name, store, cache: CachedDocument::new(name, clock), writing: Mutex::default() }
    }

    /// The newest content.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn read(&self) -> Result<Arc<T>, StoreError> {
        Ok(self.cache.read(self).await?.content)
    }

    pub(crate) fn last_read(&self) -> Option<Arc<T>> {
        self.cache.last_read().map(|copy| copy.content)
    }

    /// Applies `edit` to the newest content, stores the result if it differs, and returns it.
    /// `edit` may be called again on a content that already has its change.
    ///
    /// # Errors
    /// When it cannot be read or written.
    pub async fn change(&self, edit: &(dyn Fn(&mut T) + Sync)) -> Result<Arc<T>, StoreError> {
        let _writing = self.writing.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let old = self.cache.read(self).await?;
            let mut new = old.content.clone();
            edit(Arc::make_mut(&mut new));
            if new == old.content {
                return Ok(new);
            }
            match self.cache.replace(self, old.version, &new).await {
                Ok(true) => return Ok(new),
                Ok(false) | Err(StoreError::Unknown { .. } | StoreError::ConditionalConflict) => {}
                Err(error) => return Err(error),
            }
        }
        let message = format!("cluster document {} was changed concurrently; retry", self.name);
        Err(StoreError::Overloaded { message })
    }
}

impl<T> DocumentOwner<Arc<T>> for JsonDocument<T>
where
    T: Default + Serialize + DeserializeOwned + Send + Sync,
{
    fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(self.store.clone())
    }

    async fn decode(&self, bytes: Option<Bytes>) -> Result<Arc<T>, StoreError> {
        let Some(bytes) = bytes else { return Ok(Arc::default()) };
        serde_json::from_slice(&bytes).map(Arc::new).map_err(|error| StoreError::Internal {
            message: format!("cannot read cluster document {}: {error}", self.name),
        })
    }

    async fn encode(&self, content: &Arc<T>) -> Result<Vec<u8>, StoreError> {
        Ok(serde_json::to_vec(&**content).expect("the maps of documents have text keys"))
    }
}
