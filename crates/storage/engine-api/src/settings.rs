//! Settings of a bucket, and the terms that a request goes by because of them.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_macros::dyn_async;
use holdfast_types::OperationId;

use crate::{
    error::StoreError,
    events::{EventNote, ObjectChange},
    meta::ObjectMeta,
    site_setting::SiteSetting,
};

pub use crate::site_setting::SITE;

/// Bytes of all settings of one bucket. They are read with the bucket's record, and remembered by every node.
pub const SETTINGS_BYTES_MAX: usize = 256 << 10;

/// The name of the setting that holds a bucket's [`Versioning`].
pub const VERSIONING: &str = "versioning";

/// The name of the setting that holds a bucket's [`BucketLock`](crate::bucket_lock::BucketLock).
pub const OBJECT_LOCK: &str = "object-lock";

/// The name of the setting that holds a bucket's quota: a decimal number of bytes.
pub const QUOTA: &str = "quota";

/// The name of the setting that marks a bucket while it is imported. Only replica writes change
/// its objects then, and its quota and lifecycle rules do not apply.
pub const IMPORTING: &str = "importing";

/// The name of the setting that lists the access keys that may replicate into a bucket, one on
/// each line.
pub const REPLICA_WRITERS: &str = "replica-writers";

/// The name of the setting that holds a bucket's notification rules. Writes to a bucket without it
/// have no events.
pub const NOTIFICATION: &str = "notification";

/// The name of the setting that holds a bucket's
/// [`ReplicationConfig`](crate::replication::ReplicationConfig).
pub const REPLICATION: &str = "replication";

/// The settings that determine whether a write is stored, how, and where.
const WRITE_SETTINGS: [&str; 6] = [VERSIONING, OBJECT_LOCK, QUOTA, NOTIFICATION, REPLICATION, SITE];

/// Whether a bucket keeps versions. A bucket never becomes `Unversioned` again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Versioning {
    /// Never enabled: each key has only the version `null`, and there are no delete markers.
    #[default]
    Unversioned,
    /// Each write adds a version, and each delete adds a delete marker.
    Enabled,
    /// Writes and deletes replace the version `null`. Other versions stay.
    Suspended,
}

impl Versioning {
    /// The state that these settings contain.
    #[must_use]
    pub fn of(texts: &BTreeMap<String, String>) -> Self {
        match texts.get(VERSIONING).map(String::as_str) {
            Some("Enabled") => Self::Enabled,
            Some("Suspended") => Self::Suspended,
            _ => Self::Unversioned,
        }
    }

    /// S3's `Status`, which is also the text of the setting.
    #[must_use]
    pub const fn status(self) -> Option<&'static str> {
        match self {
            Self::Unversioned => None,
            Self::Enabled => Some("Enabled"),
            Self::Suspended => Some("Suspended"),
        }
    }
}

/// What clients have set for a bucket. The store keeps the texts, and interprets only a few.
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

    /// Whether the bucket keeps versions.
    #[must_use]
    pub fn versioning(&self) -> Versioning {
        Versioning::of(&self.texts)
    }

    /// Whether a write that was decided under these settings is the same under `other`.
    pub fn writes_like(&self, other: &Self) -> bool {
        WRITE_SETTINGS.iter().all(|name| self.get(name) == other.get(name))
    }

    /// The most bytes that the bucket's versions may have together.
    #[must_use]
    pub fn quota(&self) -> Option<u64> {
        self.get(QUOTA)?.parse().ok()
    }

    /// The access keys that may replicate into the bucket.
    pub fn replica_writers(&self) -> impl Iterator<Item = &str> {
        self.get(REPLICA_WRITERS).unwrap_or_default().lines()
    }

    /// Whether the bucket has the mark [`IMPORTING`].
    #[must_use]
    pub fn is_importing(&self) -> bool {
        self.texts.contains_key(IMPORTING)
    }

    /// Whether lifecycle rules and notifications pause, because clients cannot write: the bucket is
    /// being imported, or its site is read-only.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.is_importing() || SiteSetting::of(&self.texts).is_some_and(|it| !it.accepts_writes())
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
#[dyn_async]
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

    /// Whether the request deletes a whole prefix or bucket, which only a standby site follows.
    fn is_forced_delete(&self) -> bool {
        false
    }

    /// The event that the request causes if it makes this change to a key. It is asked only in a
    /// bucket that has the setting [`NOTIFICATION`] and is not paused.
    fn event_note(
        &self,
        _bucket: &str,
        _settings: &Arc<BucketSettings>,
        _key: &[u8],
        _change: ObjectChange,
    ) -> Option<EventNote> {
        None
    }
}
