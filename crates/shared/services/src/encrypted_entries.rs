//! A cluster document that is a JSON object of named entries with encrypted secrets.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use holdfast_iam::directory::SealingKeys;
use holdfast_types::{OperationId, seam::Clock};
use tokio::sync::Mutex;

use crate::users::Users;

/// The entries as they are stored, by name.
pub(crate) type SealedEntries<T> = BTreeMap<String, T>;

pub(crate) struct EncryptedEntries<T> {
    document: JsonDocument<SealedEntries<T>>,
    /// The version of the document that `refresh` applied last.
    applied: Mutex<OperationId>,
}

impl<T: Clone + PartialEq + Send + Sync> EncryptedEntries<T> {
    pub(crate) fn new(
        format: DocumentFormat<SealedEntries<T>>,
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { document: JsonDocument::new(format, store, clock), applied: OperationId::NIL.into() }
    }

    /// Calls `apply` if the document has changed. `apply` may re-encrypt entries that an old
    /// cluster secret encrypted, and the document is then written back.
    pub(crate) async fn refresh(
        &self,
        users: &Users,
        apply: &(dyn Fn(&SealingKeys, &mut BTreeMap<String, T>) + Sync),
    ) -> Result<(), StoreError> {
        let mut applied = self.applied.lock().await;
        let stored = self.document.read_copy().await?;
        if stored.version == *applied {
            return Ok(());
        }
        let mut resealed = stored.content.clone();
        apply(users.keys().await?, Arc::make_mut(&mut resealed));
        if resealed != stored.content {
            self.document.replace(&stored, &resealed).await?;
        }
        *applied = stored.version;
        Ok(())
    }

    /// Stores a change. `edit` is called again if another writer came first.
    pub(crate) async fn change<R>(
        &self,
        edit: impl Fn(&mut SealedEntries<T>) -> Result<R, StoreError>,
    ) -> Result<R, StoreError> {
        self.document.try_change(edit).await
    }
}
