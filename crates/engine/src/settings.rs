//! Settings of a bucket, and the terms that a request goes by because of them.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use holdfast_types::OperationId;

use crate::{error::StoreError, meta::ObjectMeta};

/// Bytes of all settings of one bucket. They are read with the bucket's record, and remembered by every node.
pub const SETTINGS_BYTES_MAX: usize = 256 << 10;

/// What clients have set for a bucket. The store keeps the texts, and knows nothing of what they mean.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketSettings {
    /// The change that these are of, or the creation; nil for a bucket that never had any. Equal ids have equal settings.
    pub id: OperationId,
    /// By name.
    pub texts: BTreeMap<String, String>,
}

impl BucketSettings {
    /// One of them.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    /// The bytes that they take.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.texts.iter().map(|(name, text)| name.len() + text.len()).sum()
    }
}

/// A change of settings; what it answers with an error is not carried out.
pub type Edit<'a> =
    dyn Fn(&mut BTreeMap<String, String>) -> Result<(), StoreError> + Send + Sync + 'a;

/// What a request may do, by the settings of the buckets that it comes to.
///
/// It is asked with the settings that a request goes out under, and again whenever drives know newer ones. So what was
/// decided for a bucket as it was is never done in the bucket as it is (INV-BUCKET-5).
#[async_trait]
pub trait Terms: Send + Sync + 'static {
    /// Whether the request may go on.
    ///
    /// # Errors
    /// What its client is told when it may not.
    async fn check(&self, bucket: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError>;

    /// Whether the request may copy what was found at a key. It is the word on the very object that is copied.
    ///
    /// # Errors
    /// What its client is told when it may not.
    async fn check_source(
        &self,
        bucket: &str,
        key: &[u8],
        found: &ObjectMeta,
    ) -> Result<(), StoreError>;
}
