//! Bucket settings, and the authorization hook ([`AuthorizationHook`]) that checks a request
//! against them.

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

/// The limit on the total size of one bucket's settings. They are read with the bucket's record,
/// and every node caches them.
pub const SETTINGS_BYTES_MAX: usize = 256 << 10;

/// The name of the setting that holds a bucket's [`Versioning`].
pub const VERSIONING: &str = "versioning";

/// The name of the setting that holds a bucket's [`BucketLock`](crate::bucket_lock::BucketLock).
pub const OBJECT_LOCK: &str = "object-lock";

/// The name of the setting that holds a bucket's quota: a decimal number of bytes.
pub const QUOTA: &str = "quota";

/// The name of the setting that marks a bucket while it is imported.
///
/// During the import, the bucket's objects are changed only by replica writes, which store versions
/// from another store. The bucket's quota and lifecycle rules do not apply.
pub const IMPORTING: &str = "importing";

/// The name of the setting that takes the place of [`IMPORTING`] when the import is finished.
pub const IMPORTED: &str = "imported";

/// The name of the setting with which a bucket drops the leading slash of keys, as MinIO does.
pub const LEADING_SLASH: &str = "leading-slash";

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

/// Whether a bucket keeps versions. Clients cannot return a bucket to `Unversioned`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Versioning {
    /// Never enabled: each key has only the version `null`, and there are no delete markers.
    #[default]
    Unversioned,
    /// Each write adds a version, and each delete without a version ID adds a delete marker.
    Enabled,
    /// Writes, and deletes without a version ID, replace the version `null`. Other versions stay.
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

/// A bucket's settings. The store keeps them as texts, and interprets only a few.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketSettings {
    /// The ID of the change, or of the bucket creation, that produced these settings. It is nil if
    /// the bucket never had any. Equal IDs mean equal settings.
    pub id: OperationId,
    /// The settings by name.
    pub texts: BTreeMap<String, String>,
}

impl BucketSettings {
    /// The text of one setting.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    /// Whether the bucket keeps versions.
    #[must_use]
    pub fn versioning(&self) -> Versioning {
        Versioning::of(&self.texts)
    }

    /// Whether a write that was decided under these settings would be the same under `other`.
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

    /// Whether the bucket has the setting [`IMPORTING`].
    #[must_use]
    pub fn is_importing(&self) -> bool {
        self.texts.contains_key(IMPORTING)
    }

    /// Whether the bucket has the setting [`LEADING_SLASH`].
    #[must_use]
    pub fn drops_leading_slash(&self) -> bool {
        self.texts.contains_key(LEADING_SLASH)
    }

    /// Whether lifecycle rules and notifications pause, because clients cannot write: the bucket is
    /// being imported, or its site is read-only.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.is_importing() || SiteSetting::of(&self.texts).is_some_and(|it| !it.accepts_writes())
    }

    /// The total length of all names and texts.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.texts.iter().map(|(name, text)| name.len() + text.len()).sum()
    }
}

/// A change of a bucket's settings. If it returns an error, nothing is changed.
pub type Edit<'a> =
    dyn Fn(&mut BTreeMap<String, String>) -> Result<(), StoreError> + Send + Sync + 'a;

/// The authorization hook of one request, which decides from a bucket's settings what the request
/// may do there.
///
/// The engine calls it with the settings under which the request is sent to the drives, and again
/// whenever drives report newer ones. A request therefore never proceeds under settings for which
/// it was not authorized (INV-BUCKET-5).
#[dyn_async]
pub trait AuthorizationHook: Send + Sync + 'static {
    /// Checks that the request may proceed under these settings.
    ///
    /// # Errors
    /// The error for the client, if it may not.
    async fn check(&self, bucket: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError>;

    /// Checks that the request may copy the object `found`. This is the very version that is
    /// copied, so an overwrite cannot bypass the check.
    ///
    /// # Errors
    /// The error for the client, if it may not.
    async fn check_source(
        &self,
        bucket: &str,
        key: &[u8],
        found: &ObjectMeta,
    ) -> Result<(), StoreError>;

    /// Whether the request deletes a whole prefix or bucket. Such deletes are replicated only to a
    /// standby site.
    fn is_forced_delete(&self) -> bool {
        false
    }

    /// The event that the request causes if it makes this change to a key. This is called only for
    /// a bucket that has the setting [`NOTIFICATION`] and is not paused.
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
