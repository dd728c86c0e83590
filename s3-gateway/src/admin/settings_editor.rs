//! Edits a copy of a bucket's settings through the S3 operations, which validate each document.
//! Nothing is stored or authorized, and the bucket does not have to exist.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_macros::dyn_async;
use parking_lot::Mutex;

use super::{
    Permissions,
    bucket_documents::{BucketDocuments, KEPT},
    error::{AdminError, AdminResult, not_implemented},
};
use crate::ops::{Operations, public_access::new_bucket_settings};

/// Converts the documents of bucket settings to their stored form.
pub struct SettingsEditor {
    pub(crate) operations: Operations,
    /// Root's permissions.
    pub(crate) permissions: Permissions,
}

impl SettingsEditor {
    /// The settings that a new bucket starts with.
    #[must_use]
    pub fn new_bucket_settings(&self) -> BTreeMap<String, String> {
        new_bucket_settings(self.permissions.0.authorizer.ignored_acls)
    }

    /// Stores `document` in `texts` as the setting that `mc`'s export archives call `file`. Without
    /// a document, removes that setting.
    ///
    /// # Errors
    /// `NotImplemented` if `file` is unknown, or an error of the setting's PUT operation.
    #[dyn_async]
    pub async fn set(
        &self,
        bucket: &str,
        texts: &mut BTreeMap<String, String>,
        file: &str,
        document: Option<&str>,
    ) -> AdminResult<()> {
        let kept = KEPT.iter().find(|kept| kept.file == file);
        let kept = kept.ok_or_else(|| not_implemented(file))?;
        let Some(document) = document else {
            texts.remove(kept.setting);
            return Ok(());
        };
        let draft = Arc::new(Mutex::new(texts.clone()));
        let operations = self.operations.with_draft(draft.clone());
        let documents = BucketDocuments { operations: &operations, permissions: &self.permissions };
        documents.set(bucket, kept.setting, document.as_bytes(), None).await.map_err(AdminError)?;
        texts.clone_from(&draft.lock());
        Ok(())
    }
}
