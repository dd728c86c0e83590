//! What the responses to HEAD and GetObjectTagging say about a copy. This module does no I/O.

use holdfast_engine_api::{
    api::ListedObject,
    attributes::{ObjectAttributes, Tags},
};
use holdfast_remote::s3::{XmlElement, md5_in};
use http::HeaderMap;

use crate::mirror_state::SOURCE_HEADER;

/// Empty if the header is missing.
pub(super) fn header_text<'a>(found: &'a HeaderMap, name: &str) -> &'a str {
    found.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

pub(super) fn etag_of(found: &HeaderMap) -> &str {
    header_text(found, "etag").trim_start_matches("W/").trim_matches('"')
}

/// The ETag, if it is the MD5 of the body.
pub(super) fn md5_of(found: &HeaderMap) -> Option<&str> {
    let is_plain = ["", "AES256"].contains(&header_text(found, "x-amz-server-side-encryption"));
    Some(etag_of(found)).filter(|etag| is_plain && md5_in(etag).is_some())
}

/// The size in `Content-Length`. Some cloud providers leave that header out for a compressed
/// object.
pub(super) fn stored_size(found: &HeaderMap) -> Option<u64> {
    header_text(found, "content-length").parse().ok()
}

pub(super) fn is_gzip(object: &ListedObject) -> bool {
    let encoding = object.attributes.as_ref().and_then(|it| it.headers.get("content-encoding"));
    encoding.is_some_and(|names| names.to_ascii_lowercase().contains("gzip"))
}

/// Whether the headers of a copy have the metadata in `attributes`.
///
/// Servers encode values that are not ASCII, so only the presence of such a value is compared.
/// Folded spaces and added default headers are tolerated. `Expires` and the redirect location are
/// not compared.
pub(super) fn has_metadata(found: &HeaderMap, attributes: &ObjectAttributes) -> bool {
    let is_kept = |name: &str, value: &str| {
        let words = header_text(found, name).split_ascii_whitespace();
        name == SOURCE_HEADER
            || value.is_empty()
            || words.eq(value.split_ascii_whitespace())
            || (found.contains_key(name) && !value.is_ascii())
    };
    let is_compared = |name: &str| name.starts_with("content-") || name == "cache-control";
    let is_encoded = !["", "identity"].contains(&header_text(found, "content-encoding"));
    let names = found.keys().filter(|name| name.as_str() != SOURCE_HEADER);
    let mut names = names.filter_map(|name| name.as_str().strip_prefix("x-amz-meta-"));
    names.all(|name| attributes.user.contains_key(name))
        && (!is_encoded || attributes.headers.contains_key("content-encoding"))
        && attributes.user.iter().all(|(name, value)| is_kept(&format!("x-amz-meta-{name}"), value))
        && attributes.headers.iter().all(|(name, value)| !is_compared(name) || is_kept(name, value))
}

pub(super) fn tags_in(tagging: &XmlElement) -> Tags {
    let tags = tagging.items("TagSet").iter();
    tags.map(|it| (it.text_of("Key").into(), it.text_of("Value").into())).collect()
}
