//! The cluster document that lets any node resume a multipart upload to a destination.
//!
//! ListMultipartUploads would not do: it shows neither who began an upload nor for which version.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use holdfast_types::seam::Clock;
use serde::{Deserialize, Serialize};

/// A corrupt document only makes transfers start over.
pub(crate) const DOCUMENT: DocumentFormat<UploadsByName> =
    DocumentFormat::json("replication-uploads").replacing_corrupt(BTreeMap::new);

/// Keeps the document small while a destination refuses a large backlog.
const PER_DESTINATION_MAX: usize = 128;

/// An entry this old is dropped, because its change or its destination probably no longer exists.
const KEPT_MICROS: u64 = 30 * 86_400 * 1_000_000;

/// An open multipart upload at a destination.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DestinationUpload {
    pub(super) destination: String,
    pub(super) id: String,
    /// The order of the version that it is for.
    pub(super) order: u64,
    pub(super) created_micros: u64,
}

/// The open uploads, by a digest of the destination, bucket, key and version.
type UploadsByName = BTreeMap<String, DestinationUpload>;

pub(super) struct SavedUploads {
    document: JsonDocument<UploadsByName>,
}

impl SavedUploads {
    pub(super) fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        Self { document: JsonDocument::new(DOCUMENT, store, clock) }
    }

    pub(super) async fn get(&self, name: &str) -> Result<Option<DestinationUpload>, StoreError> {
        Ok(self.document.read().await?.get(name).cloned())
    }

    /// Stores an entry, or removes it.
    pub(super) async fn set(
        &self,
        name: &str,
        upload: Option<&DestinationUpload>,
    ) -> Result<(), StoreError> {
        let edit = |all: &mut UploadsByName| {
            all.remove(name);
            let Some(upload) = upload else { return Ok(()) };
            all.retain(|_, other| other.created_micros + KEPT_MICROS > upload.created_micros);
            let others = all.values().filter(|other| other.destination == upload.destination);
            if others.count() >= PER_DESTINATION_MAX {
                let message = "the destination has too many unfinished uploads".to_owned();
                return Err(StoreError::Overloaded { message });
            }
            all.insert(name.to_owned(), upload.clone());
            Ok(())
        };
        self.document.try_change(edit).await
    }
}
