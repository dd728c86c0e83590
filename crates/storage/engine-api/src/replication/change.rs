//! The changes that wait for a destination, and the interface of their sender.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_types::{BucketId, Entry, HybridTime, VersionId, codec::CodecError};
use prost::{Enumeration, Message};

use crate::meta::ObjectMeta;

/// A change with a larger body than this waits in [`ChangeQueue::Large`].
pub const LARGE_BODY_BYTES: u64 = 8 << 20;

/// The time of a waiting change whose true time is unknown, because the clock was set back.
pub const UNDATED_MICROS: u64 = 0;

/// What happened to a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum ChangeKind {
    /// The version was created, as an object or as a delete marker.
    Written = 0,
    /// Its tags, ACL or lock changed.
    Revised = 1,
    /// It was deleted permanently.
    Removed = 2,
    /// A verification of the destination found the version missing or different there.
    Repair = 3,
}

/// Why a write cannot reach its destination, however often it is retried.
///
/// A delete is normally sent after all earlier writes. It need not wait for an obstructed write,
/// unless that write may be a renamed copy of the deleted object (INV-FEED-9).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum SendObstacle {
    /// None is known.
    Unknown = 0,
    /// The source cannot read the version, or the destination cannot store its key.
    Unsendable = 1,
    /// The destination is full, which stops the other writes too.
    NoSpace = 2,
}

/// A change of one version. Unless it is a removal, the sender sends the version's present state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionChange {
    /// The bucket's name.
    pub bucket: String,
    /// The bucket's ID, because names are reused.
    pub bucket_id: BucketId,
    /// The object's key.
    pub key: Bytes,
    /// The ID that clients know the version by.
    pub version: VersionId,
    /// What happened.
    pub kind: ChangeKind,
    /// The size of the body; 0 for a removal.
    pub size: u64,
    /// The version's order. For a delete in a bucket without versioning, that of its tombstone.
    pub order: HybridTime,
    /// When it happened, in microseconds since the Unix epoch.
    pub time_micros: u64,
    /// Whether the version is a delete marker.
    pub is_delete_marker: bool,
    /// The last lock, attribute times and origin of a version that was deleted by its ID.
    pub removed: Option<Box<ObjectMeta>>,
    /// When a sender found that the version is *gone*, or 0. A version is gone if it was deleted,
    /// or given up with `adminctl replicate unblock`, before it reached the destination.
    pub gone_micros: u64,
    /// The order of the current object that a lifecycle rule has deleted or hidden.
    pub expired_order: Option<HybridTime>,
    /// What has stopped the last attempt to send this write.
    pub obstacle: SendObstacle,
}

/// A version or delete marker as a sender reads it.
#[derive(Clone, Debug)]
pub struct LocalVersion {
    /// The ID that clients know it by.
    pub version: VersionId,
    /// Its rank among the versions of its key.
    pub order: HybridTime,
    /// Whether it is a delete marker.
    pub is_delete_marker: bool,
    /// Its metadata as it is stored. The checksums of an encrypted object are not decrypted, so
    /// they are missing here.
    pub meta: ObjectMeta,
}

/// The queues of a destination. They are separate so that a long transfer delays no small object,
/// and so that a search for deletes does not have to read the writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeQueue {
    /// Deletes and delete markers. A sender gets them as if they came from [`Self::Small`].
    Deletes,
    /// Small bodies, and changes without a body.
    Small,
    /// Bodies above [`LARGE_BODY_BYTES`].
    Large,
}

impl ChangeQueue {
    /// The prefix of the queue's name in the feed. That name cannot collide with the name of a
    /// notification target, which has no slash.
    const fn prefix(self) -> &'static str {
        match self {
            Self::Deletes => "deletes/",
            Self::Small => "small/",
            Self::Large => "large/",
        }
    }

    /// The name of this queue of a destination in the feed.
    #[must_use]
    pub fn target(self, destination: &str) -> String {
        [self.prefix(), destination].concat()
    }

    /// The inverse of [`Self::target`]. `None` for a notification target.
    #[must_use]
    pub fn of_target(target: &str) -> Option<(Self, &str)> {
        [Self::Deletes, Self::Small, Self::Large]
            .into_iter()
            .find_map(|queue| Some((queue, target.strip_prefix(queue.prefix())?)))
    }

    /// The most changes in one record of the feed, which are sent together. With the longest keys
    /// they take 40 KiB.
    #[must_use]
    pub const fn record_changes_max(self) -> usize {
        match self {
            Self::Deletes | Self::Small => 32,
            Self::Large => 1,
        }
    }
}

/// The result of sending a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// The change has arrived, or is no longer needed.
    Done,
    /// The change is retried later. Other changes are still sent.
    Failed,
    /// The destination accepts no changes. It gets only probes until it recovers.
    Unavailable,
    /// The change is retried later. A full destination gets only probes until it accepts a write.
    Obstructed(SendObstacle),
    /// The change turns out to need a large body, and moves to [`ChangeQueue::Large`].
    TooLarge,
    /// The version has changed at the source meanwhile. The corrected change in this variant
    /// replaces the original one in the feed.
    Replaced(Box<VersionChange>),
}

/// Sends changes to replication destinations.
#[dyn_async]
pub trait ChangeSink: Send + Sync + 'static {
    /// Whether this node knows of any destination. Without one, the feed is rarely scanned.
    fn has_destinations(&self) -> bool;

    /// Whether a probe of the destination gets no response within a few seconds.
    async fn is_cut_off(&self, _destination: &str) -> bool {
        false
    }

    /// Sends one change. Hundreds of calls overlap, and each may take long but must end.
    async fn send(
        &self,
        destination: &str,
        change: &VersionChange,
        queue: ChangeQueue,
    ) -> SendOutcome;

    /// Sends a delete although earlier writes are held up by a [`SendObstacle`]. The delete is not
    /// sent if one of those writes may need the object that would be deleted.
    async fn send_early(
        &self,
        _destination: &str,
        _change: &VersionChange,
        _queue: ChangeQueue,
    ) -> SendOutcome {
        SendOutcome::Failed
    }

    /// The time at which an operator last ran `adminctl replicate unblock` for the destination.
    /// After that command, changes that have failed are retried at once.
    fn unblocked_micros(&self, _destination: &str) -> u64 {
        0
    }
}

/// The changes that wait for one destination, in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeBacklog {
    /// The number of waiting changes.
    pub changes: u64,
    /// The size of their bodies.
    pub bytes: u64,
    /// Whether there are more than were counted.
    pub is_lower_bound: bool,
    /// When the oldest was stored, in microseconds since the Unix epoch.
    pub oldest_micros: Option<u64>,
}

/// The unsent writes that are ignored in a search for the oldest unsent write.
#[derive(Clone, Debug, Default)]
pub struct IgnoredWrites {
    /// Ignore the writes to these buckets.
    pub buckets: BTreeSet<String>,
    /// Whether to ignore the writes whose version is gone. Those stay in the feed until all writes
    /// from before [`VersionChange::gone_micros`] have arrived.
    pub gone: bool,
}

impl VersionChange {
    /// If this change may remove or hide an object, returns a time: all writes from before that
    /// time must reach the destination before this change is sent. `None` for other changes.
    #[must_use]
    pub fn deleted_micros(&self) -> Option<u64> {
        (self.is_delete() || self.gone_micros > 0).then_some(self.time_micros.max(self.gone_micros))
    }

    /// Whether it removes a version, or concerns a delete marker.
    #[must_use]
    pub fn is_delete(&self) -> bool {
        self.kind == ChangeKind::Removed || self.is_delete_marker
    }

    /// The bytes that probably have to be sent.
    pub fn body_bytes(&self) -> u64 {
        if self.kind == ChangeKind::Revised { 0 } else { self.size }
    }

    /// The queue that stores the change.
    pub fn queue(&self) -> ChangeQueue {
        if self.is_delete() {
            ChangeQueue::Deletes
        } else if self.body_bytes() > LARGE_BODY_BYTES {
            ChangeQueue::Large
        } else {
            ChangeQueue::Small
        }
    }
}

/// The order of a version: from its register's version ID, or from its entry if the ID is `null`.
/// The ID takes precedence, because the entry of a replica has only the order of the local write.
pub fn order_of(register: VersionId, entry: &Entry) -> HybridTime {
    register.order().unwrap_or(entry.order).time
}

/// The part of an entry's note that is for replication.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReplicationNote {
    /// The IDs of the destinations that get the change.
    #[prost(string, repeated, tag = "1")]
    pub destinations: Vec<String>,
    /// The change, without the fields that can be derived from the entry.
    #[prost(message, required, tag = "2")]
    pub change: StoredChange,
}

/// The stored form of a [`VersionChange`] (`docs/internals/format/feed.md`). Never reuse a field
/// number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredChange {
    #[prost(string, tag = "1")]
    bucket: String,
    #[prost(bytes = "vec", tag = "2")]
    bucket_id: Vec<u8>,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(bytes = "vec", tag = "4")]
    version: Vec<u8>,
    #[prost(enumeration = "ChangeKind", tag = "5")]
    kind: i32,
    #[prost(uint64, tag = "6")]
    size: u64,
    #[prost(uint64, tag = "7")]
    order: u64,
    #[prost(uint64, tag = "8")]
    time_micros: u64,
    #[prost(bool, tag = "9")]
    is_delete_marker: bool,
    #[prost(bytes = "bytes", optional, tag = "10")]
    removed: Option<Bytes>,
    #[prost(uint64, tag = "11")]
    gone_micros: u64,
    #[prost(uint64, optional, tag = "12")]
    expired_order: Option<u64>,
    #[prost(enumeration = "SendObstacle", tag = "13")]
    obstacle: i32,
}

impl From<VersionChange> for StoredChange {
    fn from(change: VersionChange) -> Self {
        Self {
            bucket: change.bucket,
            bucket_id: change.bucket_id.to_bytes().to_vec(),
            key: change.key,
            version: change.version.0.to_be_bytes().to_vec(),
            kind: change.kind.into(),
            size: change.size,
            order: change.order.0,
            time_micros: change.time_micros,
            is_delete_marker: change.is_delete_marker,
            removed: change.removed.map(|meta| meta.to_bytes()),
            gone_micros: change.gone_micros,
            expired_order: change.expired_order.map(|order| order.0),
            obstacle: change.obstacle.into(),
        }
    }
}

impl TryFrom<StoredChange> for VersionChange {
    type Error = CodecError;

    fn try_from(stored: StoredChange) -> Result<Self, CodecError> {
        let id = |bytes: &[u8]| {
            bytes.try_into().map(u128::from_be_bytes).map_err(|_| CodecError::Unknown("ID"))
        };
        let removed = stored.removed.as_deref().map(ObjectMeta::from_bytes).transpose()?;
        Ok(Self {
            kind: stored.kind(),
            obstacle: stored.obstacle(),
            bucket: stored.bucket,
            bucket_id: BucketId(id(&stored.bucket_id)?),
            key: stored.key,
            version: VersionId(id(&stored.version)?),
            size: stored.size,
            order: HybridTime(stored.order),
            time_micros: stored.time_micros,
            is_delete_marker: stored.is_delete_marker,
            removed: removed.map(Box::new),
            gone_micros: stored.gone_micros,
            expired_order: stored.expired_order.map(HybridTime),
        })
    }
}
