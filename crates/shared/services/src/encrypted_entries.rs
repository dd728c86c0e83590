//! A cluster document that is a JSON object of named entries with encrypted secrets.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    cached_document::{CachedDocument, DocumentCopy, DocumentOwner},
};
use holdfast_iam::directory::SealingKeys;
use holdfast_types::{OperationId, seam::Clock};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Mutex;

use crate::users::Users;

/// The entries as they are stored, by name.
pub(crate) type SealedEntries<T> = Arc<BTreeMap<String, T>>;

pub(crate) struct EncryptedEntries<T> {
    name: &'static str,
    store: Arc<dyn ObjectStore>,
    document: CachedDocument<SealedEntries<T>>,
    /// The version of the document that `refresh` applied last.
    applied: Mutex<OperationId>,
}

impl<T: Clone + PartialEq + Serialize + DeserializeOwned + Send + Sync> EncryptedEntries<T> {
    pub(crate) fn new(
        name: &'static str,
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let document = CachedDocument::new(name, clock);
        Self { name, store, document, applied: OperationId::NIL.into() }
    }

    /// Calls `apply` if the document has changed. `apply` may re-encrypt entries that an old
    /// cluster secret encrypted, and the document is then written back.
    pub(crate) async fn refresh(
        &self,
        users: &Users,
        apply: &(dyn Fn(&SealingKeys, &mut BTreeMap<String, T>) + Sync),
    ) -> Result<(), StoreError> {
        let mut applied = self.applied.lock().await;
        let DocumentCopy { content: stored, version, .. } = self.document.read(self).await?;
        if version == *applied {
            return Ok(());
        }
        let mut resealed = stored.clone();
        apply(users.keys().await?, Arc::make_mut(&mut resealed));
        if resealed != stored {
            self.document.replace(self, version, &resealed).await?;
        }
        *applied = version;
        Ok(())
    }

    /// Stores a change. `edit` is called again if another writer came first.
    pub(crate) async fn change<R>(
        &self,
        edit: impl Fn(&mut SealedEntries<T>) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        self.document.change(self, edit).await
    }
}

impl<T: Serialize + DeserializeOwned + Send + Sync> DocumentOwner<SealedEntries<T>>
    for EncryptedEntries<T>
{
    fn store(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        Ok(self.store.clone())
    }

    async fn decode(&self, bytes: Option<Bytes>) -> Result<SealedEntries<T>, StoreError> {
        parse(self.name, bytes.as_deref())
    }

    async fn encode(&self, stored: &SealedEntries<T>) -> Result<Vec<u8>, StoreError> {
        Ok(serde_json::to_vec(&**stored).expect("the value serializes to JSON"))
    }
}

pub(crate) fn parse<T: DeserializeOwned>(
    name: &str,
    bytes: Option<&[u8]>,
) -> Result<SealedEntries<T>, StoreError> {
    let Some(bytes) = bytes else { return Ok(Arc::default()) };
    serde_json::from_slice(bytes).map(Arc::new).map_err(|error| StoreError::Internal {
        message: format!("cannot read cluster document {name}: {error}"),
    })
}
