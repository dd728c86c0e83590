//! Whether the cluster has taken over from MinIO.
//!
//! The applications of such a cluster expect MinIO's rules for their session policies, which are
//! not stored and so cannot be imported. Other clusters follow AWS's rules.

use bytes::Bytes;
use holdfast_engine_api::{ObjectStore, StoreError, api::Document};
use holdfast_types::OperationId;

use crate::Users;

/// The document that exists once an import from MinIO has started.
pub const DOCUMENT: &str = "minio-origin";

/// The content of [`DOCUMENT`].
pub const CONTENT: &[u8] = b"{}";

/// Records that the cluster imports from MinIO.
///
/// # Errors
/// When the document cannot be written.
pub async fn record(store: &dyn ObjectStore) -> Result<(), StoreError> {
    // The write is refused only if the document exists.
    store.replace_document(DOCUMENT, OperationId::NIL, Bytes::from_static(CONTENT)).await.map(drop)
}

/// Whether the cluster of these users has imported from MinIO.
///
/// # Errors
/// When the document cannot be read.
pub async fn is_recorded(users: &Users) -> Result<bool, StoreError> {
    let document = users.store.document(DOCUMENT, OperationId::NIL).await?;
    Ok(matches!(document, Document::Changed(..)))
}
