//! Headers and user metadata of an object, in requests and responses.

use std::collections::HashMap;

use holdfast_engine_api::{api::ObjectAttributes, meta::ObjectMeta};
use holdfast_sigv4::sent::utf8;
use holdfast_types::limits::USER_METADATA_BYTES_MAX;
use http::{HeaderMap, HeaderValue};
use s3s::{S3Result, dto::Metadata};

use crate::{
    error::invalid,
    headers::original_headers::{KEPT, OriginalHeaders},
};

/// The request headers that give an object its ACL and its tags.
pub(crate) const ACL: &str = "x-amz-acl";
pub(crate) const TAGGING: &str = "x-amz-tagging";

/// Reads the headers and metadata of a new object from a PUT, a new multipart upload, or a copy
/// that replaces the source's metadata.
pub(crate) fn from_request(
    original: &OriginalHeaders<'_>,
    metadata: Option<Metadata>,
) -> S3Result<ObjectAttributes> {
    let mut kept = HashMap::new();
    for name in KEPT {
        let Some(value) = original.get(name) else { continue };
        let value = std::str::from_utf8(value.as_bytes())
            .map_err(|_| invalid("InvalidArgument", format!("header {name} is not UTF-8")))?;
        let value = if name == "content-encoding" { own_encodings(value) } else { value.into() };
        if !value.is_empty() {
            kept.insert(name.to_owned(), value);
        }
    }
    // Use the original header values. s3s decodes text that looks like RFC 2047 and drops the rest
    // of the value, whereas S3 returns ASCII text as it was sent.
    let as_sent = |(name, read): (String, String)| {
        let sent = original.get(&format!("x-amz-meta-{name}"));
        let sent = sent.map(|value| utf8(value.as_bytes()).trim().to_owned());
        (name, sent.unwrap_or(read))
    };
    let user: HashMap<String, String> =
        metadata.unwrap_or_default().into_iter().map(as_sent).collect();
    let bytes: usize = user.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > USER_METADATA_BYTES_MAX {
        let message = format!(
            "user metadata has {bytes} bytes of names and values, but the limit is \
             {USER_METADATA_BYTES_MAX}"
        );
        return Err(invalid("MetadataTooLarge", message));
    }
    Ok(ObjectAttributes { headers: kept, user, ..ObjectAttributes::default() })
}

fn own_encodings(value: &str) -> String {
    if !value.to_ascii_lowercase().contains("aws-chunked") {
        return value.to_owned();
    }
    let own: Vec<&str> = value
        .split(',')
        .map(str::trim)
        .filter(|encoding| !encoding.eq_ignore_ascii_case("aws-chunked") && !encoding.is_empty())
        .collect();
    own.join(", ")
}

/// The value of the object's stored header `name`.
pub(crate) fn header(meta: &ObjectMeta, name: &str) -> Option<String> {
    meta.headers.get(name).cloned()
}

/// The content type that GET and HEAD show.
pub(crate) fn content_type(meta: &ObjectMeta) -> String {
    header(meta, "content-type")
        .unwrap_or_else(|| holdfast_services::events::DEFAULT_CONTENT_TYPE.to_owned())
}

/// User metadata that GET and HEAD show.
pub(crate) fn user(meta: &ObjectMeta) -> Option<Metadata> {
    (!meta.user.is_empty())
        .then(|| meta.user.iter().map(|(name, value)| (name.clone(), value.clone())).collect())
}

/// The `Expires` header as it was sent. s3s's field for it can hold only a valid date.
pub(crate) fn expires(meta: &ObjectMeta) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let value = meta.headers.get("expires").and_then(|value| HeaderValue::from_str(value).ok());
    if let Some(value) = value {
        headers.insert(http::header::EXPIRES, value);
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aws_chunked_is_not_the_objects_encoding() {
        for (sent, kept) in [("aws-chunked", ""), ("gzip, aws-chunked", "gzip"), ("a,b", "a,b")] {
            assert_eq!(own_encodings(sent), kept);
        }
    }

    #[test]
    fn metadata_is_bounded() {
        let (headers, extensions) = (HeaderMap::new(), http::Extensions::new());
        let original = OriginalHeaders::new(&headers, &extensions);
        let of = |bytes: usize| Metadata::from_iter([("k".to_owned(), "v".repeat(bytes - 1))]);
        assert!(from_request(&original, Some(of(USER_METADATA_BYTES_MAX))).is_ok());
        let error = from_request(&original, Some(of(USER_METADATA_BYTES_MAX + 1))).unwrap_err();
        assert_eq!(error.code().as_str(), "MetadataTooLarge");
    }
}
