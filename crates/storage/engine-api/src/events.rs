//! The types of bucket notifications.
//!
//! A write carries an [`EventNote`]. If the write takes effect, the note becomes one [`Event`] for
//! each recipient. The engine's feed keeps those until an [`EventSink`] has delivered them.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_types::{HybridTime, VersionId};
use prost::Message;

use crate::meta::ObjectMeta;

/// The standard headers that MinIO's events have in addition to Content-Type.
const EVENT_HEADERS: [&str; 4] =
    ["cache-control", "content-disposition", "content-encoding", "content-language"];

/// The last second of the year 9999, after which RFC 3339 has no dates.
const DATE_MAX: Duration = Duration::from_secs(253_402_300_799);

/// What a write does to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectChange {
    /// A PUT, a copy or a completed multipart upload.
    Created,
    /// An object, a version or a delete marker is deleted permanently.
    Removed,
    /// A delete marker is added.
    MarkerCreated,
    /// The tags are replaced or deleted.
    Tags,
    /// The ACL is replaced.
    Acl,
    /// The retention is replaced.
    Retention,
    /// The legal hold is turned on or off.
    LegalHold,
}

/// The event that a write causes if it takes effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventNote {
    /// The event's name, which the engine does not interpret.
    pub name: String,
    /// The rules and targets that get the event.
    pub recipients: Vec<EventRecipient>,
    /// Details of the request, which the engine does not interpret. They stay in the version's
    /// metadata, so they should be short.
    pub context: Bytes,
}

/// A rule that matches a write, and its target.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EventRecipient {
    /// The target's name.
    #[prost(string, tag = "1")]
    pub target: String,
    /// The rule's ID.
    #[prost(string, tag = "2")]
    pub rule: String,
}

/// A write that took effect, for one recipient.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// See [`EventNote::name`].
    pub name: String,
    /// See [`EventRecipient::rule`].
    pub rule: String,
    /// See [`EventNote::context`].
    pub context: Bytes,
    /// The bucket's name.
    pub bucket: String,
    /// The object's key.
    pub key: Bytes,
    /// The version that was written or deleted; `None` in a bucket that never had versioning.
    pub version: Option<VersionId>,
    /// 48 hex digits that increase with each write to a key, and are equal in duplicates of an
    /// event. A change of tags, ACL or lock has the sequencer of its version (INV-FEED-3).
    pub sequencer: String,
    /// When the write was made, in microseconds since the Unix epoch.
    pub time_micros: u64,
    /// The object's size. This field and the following ones are empty for deletes.
    pub size: u64,
    /// Its ETag, without quotes.
    pub etag: String,
    /// Its Content-Type.
    pub content_type: String,
    /// Its user metadata.
    pub user_metadata: BTreeMap<String, String>,
    /// See [`event_headers`].
    pub headers: BTreeMap<String, String>,
}

/// The sequencer of an event that is not stored. Such an event has no entry whose order could be
/// used, so the sequencer is derived from the time `micros`.
#[must_use]
pub fn sequencer_at(micros: u64) -> String {
    format!("{:016X}{:032X}", HybridTime::from_micros(micros).0, 0)
}

/// The content headers and the lock of an object, as its events show them.
#[must_use]
pub fn event_headers(meta: &ObjectMeta) -> BTreeMap<String, String> {
    let stored = |name: &str| Some((name.to_owned(), meta.headers.get(name)?.clone()));
    let mut headers: BTreeMap<_, _> = EVENT_HEADERS.into_iter().filter_map(stored).collect();
    let mut add = |name: &str, value: &str| {
        headers.insert(format!("x-amz-object-lock-{name}"), value.to_owned());
    };
    if let Some(retention) = meta.lock.retention {
        let until = UNIX_EPOCH + Duration::from_micros(retention.until_micros).min(DATE_MAX);
        add("mode", retention.mode.name());
        add("retain-until-date", &humantime::format_rfc3339_millis(until).to_string());
    }
    if let Some(is_on) = meta.lock.legal_hold {
        add("legal-hold", if is_on { "ON" } else { "OFF" });
    }
    headers
}

/// Delivers events to notification targets.
#[dyn_async]
pub trait EventSink: Send + Sync + 'static {
    /// Sends events to a target, and returns one flag per event, which is true if the event was
    /// delivered. If the result is shorter than `events`, the rest count as not delivered. The feed
    /// retries events, so the sink does not.
    ///
    /// An event that the target rejects must not keep the others from being sent. Calls for one
    /// target may overlap.
    async fn deliver(&self, target: &str, events: &[Event]) -> Vec<bool>;
}

/// The events that wait for one target, in the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetBacklog {
    /// The target's name.
    pub target: String,
    /// The number of waiting events.
    pub events: u64,
    /// Whether there are more than were counted.
    pub is_lower_bound: bool,
    /// When the oldest was stored, in microseconds since the Unix epoch.
    pub oldest_micros: u64,
}

/// The stored form of an [`EventNote`], with the other fields of the event that cannot be derived
/// from the entry. Never reuse a field number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredNote {
    /// The event's name in S3, such as `ObjectCreated:Put`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The targets that get the event.
    #[prost(message, repeated, tag = "2")]
    pub recipients: Vec<EventRecipient>,
    /// See [`EventNote::context`].
    #[prost(bytes = "bytes", tag = "3")]
    pub context: Bytes,
    /// The bucket's name.
    #[prost(string, tag = "4")]
    pub bucket: String,
    /// The time of the write, in microseconds since the Unix epoch.
    #[prost(uint64, tag = "5")]
    pub time_micros: u64,
    /// Whether the bucket's versioning is enabled or suspended.
    #[prost(bool, tag = "6")]
    pub has_versions: bool,
    /// The ID by which clients know the version that a tombstone deletes, big-endian.
    #[prost(bytes = "vec", tag = "7")]
    pub deleted_version: Vec<u8>,
    /// An encoded `ReplicationNote`.
    #[prost(bytes = "vec", optional, tag = "8")]
    pub replication: Option<Vec<u8>>,
}
