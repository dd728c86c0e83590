//! The user metadata by which a mirror's object names its original.
//!
//! The value is the original's order in 16 hex digits, a dash, and a digest of its size, ETag,
//! headers and user metadata. Tags are left out, because they change without a new copy.
//! From cluster level 5 on, another dash and a hash of the source bucket's name follow.

use std::collections::BTreeMap;

use holdfast_engine::attributes::ObjectAttributes;
use holdfast_sigv4::sign::sha256_hex;
use holdfast_types::HybridTime;
use http::{HeaderMap, header::CONTENT_LENGTH};

pub(crate) const SOURCE_HEADER: &str = "x-amz-meta-holdfast-source";

/// The value counts against the mirror's limit for user metadata, so it is short.
const DIGEST_DIGITS: usize = 24;

const BUCKET_DIGITS: usize = 8;

pub(crate) fn source_value(
    bucket: Option<&str>,
    order: HybridTime,
    size: u64,
    etag: &str,
    attributes: &ObjectAttributes,
) -> String {
    let bucket = bucket.map(|name| format!("-{}", bucket_hash(name))).unwrap_or_default();
    format!("{:016x}-{}{bucket}", order.0, digest(size, etag, attributes))
}

/// Whether the response to a HEAD shows a copy from another bucket than this one.
pub(crate) fn is_of_other_bucket(headers: &HeaderMap, bucket: &str) -> bool {
    field(headers, 2).is_some_and(|found| found != bucket_hash(bucket))
}

/// The original's order, from the response to a HEAD.
pub(crate) fn recorded_order(headers: &HeaderMap) -> Option<HybridTime> {
    u64::from_str_radix(field(headers, 0)?, 16).ok().map(HybridTime)
}

/// Whether the response to a HEAD shows a copy of this object.
pub(crate) fn is_copy_of(
    headers: &HeaderMap,
    size: u64,
    etag: &str,
    attributes: &ObjectAttributes,
) -> bool {
    headers.get(CONTENT_LENGTH).is_none_or(|length| *length == size.to_string())
        && field(headers, 1).is_some_and(|found| found == digest(size, etag, attributes))
}

/// Whether the response to a HEAD shows a directory marker on a server that keeps neither metadata
/// nor tags for those, as SeaweedFS does.
pub(crate) fn is_bare_directory(headers: &HeaderMap, key: &[u8], size: u64) -> bool {
    key.ends_with(b"/") && size == 0 && field(headers, 1).is_none()
}

fn field(headers: &HeaderMap, index: usize) -> Option<&str> {
    headers.get(SOURCE_HEADER)?.to_str().ok()?.split('-').nth(index)
}

/// Unlike its ID, a bucket's name stays the same after a restore or a switch of sites.
fn bucket_hash(name: &str) -> String {
    sha256_hex(name.as_bytes())[..BUCKET_DIGITS].to_owned()
}

fn digest(size: u64, etag: &str, attributes: &ObjectAttributes) -> String {
    let sorted = [&attributes.headers, &attributes.user].map(BTreeMap::from_iter);
    let text = serde_json::json!([size, etag, sorted]).to_string();
    sha256_hex(text.as_bytes())[..DIGEST_DIGITS].to_owned()
}
