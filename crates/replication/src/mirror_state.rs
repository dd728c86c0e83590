//! The user metadata by which a mirror's object names its original.
//!
//! The value is the original's order in 16 hex digits, a dash, and a digest of its size, ETag,
//! headers and user metadata. Tags are left out, because they change without a new copy.

use std::collections::BTreeMap;

use holdfast_engine::attributes::ObjectAttributes;
use holdfast_sigv4::sign::sha256_hex;
use holdfast_types::HybridTime;
use http::{HeaderMap, header::CONTENT_LENGTH};

pub(crate) const SOURCE_HEADER: &str = "x-amz-meta-holdfast-source";

/// The value counts against the mirror's limit for user metadata, so it is short.
const DIGEST_DIGITS: usize = 24;

pub(crate) fn source_value(
    order: HybridTime,
    size: u64,
    etag: &str,
    attributes: &ObjectAttributes,
) -> String {
    format!("{:016x}-{}", order.0, digest(size, etag, attributes))
}

/// The original's order, from the response to a HEAD.
pub(crate) fn recorded_order(headers: &HeaderMap) -> Option<HybridTime> {
    u64::from_str_radix(recorded(headers)?.0, 16).ok().map(HybridTime)
}

/// Whether the response to a HEAD shows a copy of this object.
pub(crate) fn is_copy_of(
    headers: &HeaderMap,
    size: u64,
    etag: &str,
    attributes: &ObjectAttributes,
) -> bool {
    headers.get(CONTENT_LENGTH).is_none_or(|length| *length == size.to_string())
        && recorded(headers).is_some_and(|(_, found)| found == digest(size, etag, attributes))
}

/// Whether the response to a HEAD shows a directory marker on a server that keeps neither metadata
/// nor tags for those, as SeaweedFS does.
pub(crate) fn is_bare_directory(headers: &HeaderMap, key: &[u8], size: u64) -> bool {
    key.ends_with(b"/") && size == 0 && recorded(headers).is_none()
}

fn recorded(headers: &HeaderMap) -> Option<(&str, &str)> {
    headers.get(SOURCE_HEADER)?.to_str().ok()?.split_once('-')
}

fn digest(size: u64, etag: &str, attributes: &ObjectAttributes) -> String {
    let sorted = [&attributes.headers, &attributes.user].map(BTreeMap::from_iter);
    let text = serde_json::json!([size, etag, sorted]).to_string();
    sha256_hex(text.as_bytes())[..DIGEST_DIGITS].to_owned()
}
