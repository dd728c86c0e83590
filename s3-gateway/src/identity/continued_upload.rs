//! Supplies a multipart upload's encryption to policy conditions, for requests that upload a part
//! or complete the upload.
//!
//! Clients send the encryption headers only when they create an upload, so the values come from the
//! upload's record. The record is read only if a condition needs one of them.

use std::sync::OnceLock;

use holdfast_engine_api::{
    ObjectStore, StoreError,
    meta::{Envelope, Mode},
};
use holdfast_types::OperationId;

/// The condition keys whose values come from the upload.
pub(super) const ALGORITHM: &str = "s3:x-amz-server-side-encryption";
pub(super) const KEY_ID: &str = "s3:x-amz-server-side-encryption-aws-kms-key-id";

/// The upload that a request sends a part of, or completes.
#[derive(Debug, Clone)]
pub(super) struct ContinuedUpload {
    id: OperationId,
    /// Set once a condition has asked for a value.
    wanted: OnceLock<()>,
    envelope: OnceLock<Option<Envelope>>,
}

impl ContinuedUpload {
    pub(super) const fn new(id: OperationId) -> Self {
        Self { id, wanted: OnceLock::new(), envelope: OnceLock::new() }
    }

    /// The value of [`ALGORITHM`] or [`KEY_ID`].
    pub(super) fn value(&self, key: &str) -> Option<String> {
        self.wanted.get_or_init(|| ());
        let envelope = self.envelope.get()?.as_ref()?;
        match (envelope.mode(), key) {
            (Mode::S3, ALGORITHM) => Some("AES256".to_owned()),
            (Mode::Kms, ALGORITHM) => Some("aws:kms".to_owned()),
            (Mode::Kms, _) => Some(envelope.key_id.clone()),
            (Mode::S3 | Mode::Customer, _) => None,
        }
    }

    /// Whether a condition was evaluated without the record. The decision must then be made again.
    pub(super) fn is_needed(&self) -> bool {
        self.wanted.get().is_some() && self.envelope.get().is_none()
    }

    pub(super) async fn read(
        &self,
        store: &dyn ObjectStore,
        bucket: &str,
        key: &str,
    ) -> Result<(), StoreError> {
        let envelope = store.upload_envelope(bucket, key.as_bytes(), self.id).await?;
        self.envelope.get_or_init(|| envelope);
        Ok(())
    }
}
