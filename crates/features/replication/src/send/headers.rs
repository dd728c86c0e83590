//! The headers and documents that describe a version to any kind of destination.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta,
    attributes::Tags,
    meta::{Checksum, Mode},
};
use holdfast_remote::s3::XmlElement;
use http::HeaderMap;

pub(super) type HeaderList = Vec<(String, String)>;

pub(super) const SSE: &str = "x-amz-server-side-encryption";

pub(super) fn owned(headers: Vec<(&str, String)>) -> HeaderList {
    headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// The standard headers and the user metadata.
pub(super) fn content(meta: &ObjectMeta) -> HeaderList {
    let user = meta.user.iter().map(|(name, value)| (format!("x-amz-meta-{name}"), value.clone()));
    let mut headers: HeaderList = meta.headers.clone().into_iter().chain(user).collect();
    headers.sort_unstable();
    headers
}

/// The headers that make the destination encrypt the copy in the same mode. With SSE-KMS, the
/// destination uses its own key of the same name.
pub(super) fn encryption(meta: &ObjectMeta) -> HeaderList {
    let Some(envelope) = meta.envelope() else { return Vec::new() };
    if envelope.mode() != Mode::Kms {
        return vec![(SSE.to_owned(), "AES256".to_owned())];
    }
    let mut headers = vec![
        (SSE.to_owned(), "aws:kms".to_owned()),
        (format!("{SSE}-aws-kms-key-id"), envelope.key_id.clone()),
        (format!("{SSE}-context"), envelope.context.clone()),
    ];
    headers.retain(|(_, value)| !value.is_empty());
    headers
}

pub(super) fn checksum(checksum: Option<&Checksum>) -> HeaderList {
    let header = |sum: &Checksum| {
        (format!("x-amz-checksum-{}", sum.algorithm.to_ascii_lowercase()), sum.value.clone())
    };
    checksum.map(header).into_iter().collect()
}

/// A header of a response; empty if it is missing.
pub(super) fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Whether a response's `Last-Modified` is after `micros`. That header has only whole seconds, so a
/// later write within the same second does not count.
pub(super) fn is_later(found: &HeaderMap, micros: u64) -> bool {
    let modified = httpdate::parse_http_date(text(found, "last-modified"));
    modified.is_ok_and(|time| time > UNIX_EPOCH + Duration::from_micros(micros))
}

pub(super) fn leaf(name: &str, text: &str) -> XmlElement {
    XmlElement { name: name.to_owned(), text: text.to_owned(), children: Vec::new() }
}

fn element(name: &str, children: Vec<XmlElement>) -> XmlElement {
    XmlElement { children, ..leaf(name, "") }
}

pub(super) fn document(root: &str, children: &[XmlElement]) -> Bytes {
    let content: String = children.iter().map(XmlElement::to_xml).collect();
    format!(r#"<{root} xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{content}</{root}>"#).into()
}

/// The body of PutObjectTagging.
pub(super) fn tagging(tags: &Tags) -> Bytes {
    let tags = tags.iter().map(|(key, value)| vec![leaf("Key", key), leaf("Value", value)]);
    document("Tagging", &[element("TagSet", tags.map(|tag| element("Tag", tag)).collect())])
}
