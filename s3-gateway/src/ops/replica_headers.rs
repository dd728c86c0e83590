//! The headers with which this cluster sends a replica write to another Holdfast.
//!
//! A *replica write* stores a version under the ID and time that it has in another store.

use std::time::{Duration, UNIX_EPOCH};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_engine_api::{
    attributes::{AttributeTimes, encode_tags},
    meta::ObjectMeta,
};
use holdfast_types::{BucketId, HybridTime, ObjectLock, replica};

use crate::{
    headers::replica::SOURCE,
    ops::{
        object_lock,
        object_metadata::{ACL, TAGGING},
    },
};

/// A header in the response to a trial write, a request that only checks that replica writes are
/// allowed, and to ListBuckets. The header says how many times the cluster has declared an erasure
/// set lost or accepted a set's loss.
pub const LOSSES: &str = "x-amz-holdfast-losses";

/// Describes a version or delete marker, except for its content headers, user metadata, checksum
/// and encryption. `read_micros` is the time at which the sender began to read `meta`.
#[must_use]
pub fn of_version(
    meta: &ObjectMeta,
    order: HybridTime,
    read_micros: u64,
) -> Vec<(&'static str, String)> {
    let mut headers = of_deletion(order, meta.lock, meta.times, read_micros);
    headers.push((replica::MODIFIED, rfc_3339(meta.modified_micros)));
    headers.extend((!meta.etag.is_empty()).then(|| (replica::ETAG, meta.etag.clone())));
    headers.extend((!meta.tags.is_empty()).then(|| (TAGGING, encode_tags(&meta.tags))));
    headers.extend(meta.acl.is_public().then(|| (ACL, meta.acl.name().to_owned())));
    headers.extend(meta.owner.as_ref().map(|owner| (replica::OWNER, STANDARD.encode(owner))));
    headers
}

/// Describes a deleted version by its order and its last lock.
#[must_use]
pub fn of_deletion(
    order: HybridTime,
    lock: ObjectLock,
    times: AttributeTimes,
    read_micros: u64,
) -> Vec<(&'static str, String)> {
    let mut headers = object_lock::headers::describe(lock);
    headers.push((replica::REQUEST, "true".to_owned()));
    headers.push((replica::READ_TIME, rfc_3339(read_micros)));
    headers.push((replica::EXACT_ORDER, order.0.to_string()));
    for (name, micros) in [
        (replica::TAGS_TIME, times.tags),
        (replica::ACL_TIME, times.acl),
        (replica::RETENTION_TIME, times.retention),
        (replica::LEGAL_HOLD_TIME, times.legal_hold),
    ] {
        headers.extend((micros > 0).then(|| (name, rfc_3339(micros))));
    }
    headers
}

/// The number that identifies a source bucket in its replicas. Bucket IDs are random, so the number
/// differs between clusters, and between a deleted bucket and a new one of the same name.
#[must_use]
pub const fn source_number(bucket: BucketId) -> u64 {
    bucket.0 as u64
}

/// Names the bucket that sends a replica.
#[must_use]
pub fn of_source(bucket: BucketId) -> (&'static str, String) {
    (SOURCE, source_number(bucket).to_string())
}

fn rfc_3339(micros: u64) -> String {
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(micros)).to_string()
}
