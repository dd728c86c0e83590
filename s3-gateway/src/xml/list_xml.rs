//! [`ListXml`]: the objects of a listing as XML.
//!
//! s3s allocates a string for each field of each object, which costs more than finding the object.
//! The gateway therefore writes all objects of a page into one string, and inserts it into the
//! response that s3s built without them.

use std::{fmt::Write as _, time::Duration};

use holdfast_engine_api::{
    api::{ListedObject, ListedVersion, ObjectAttributes},
    attributes::encode_tags,
};
use http::Response;
use s3s::dto::Owner;

use crate::convert::{KeyText, checksum_type, escape_xml, storage_class};

/// The approximate length of one object's XML, without its key.
const ROW_BYTES: usize = 256;

/// The XML of a listing's objects. It travels as a response extension until [`Self::put_into`].
#[derive(Clone)]
pub(crate) struct ListXml(String);

impl ListXml {
    /// Writes `objects`. If `owner` is given, it is shown as the owner of each object.
    pub(crate) fn of_objects(
        objects: &[ListedObject],
        keys: KeyText,
        owner: Option<&Owner>,
    ) -> Self {
        let names = objects.iter().map(|object| object.key.len()).sum::<usize>();
        let owner = owner.map(owner_element).unwrap_or_default();
        let mut rows = String::with_capacity(names + objects.len() * (ROW_BYTES + owner.len()));
        for object in objects {
            rows.push_str("<Contents>");
            // Whole seconds, as on AWS. `aws s3 sync` sets the times of downloaded files in whole
            // seconds, and would download them again if the listing had a fraction
            // (aws/aws-cli#5369).
            let modified = Duration::from_secs(object.meta.modified_micros / 1_000_000);
            // Writing to a string does not fail.
            let _ = write_object(&mut rows, object, modified, keys, &owner);
            if let Some(attributes) = &object.attributes {
                write_attributes(&mut rows, attributes);
            }
            rows.push_str("</Contents>");
        }
        Self(rows)
    }

    /// Writes versions and delete markers in the order of `versions`. Clients rely on that order.
    pub(crate) fn of_versions(
        versions: &[ListedVersion],
        keys: KeyText,
        owner: &Owner,
        with_digests: bool,
    ) -> Self {
        let owner = owner_element(owner);
        let mut rows = String::with_capacity(versions.len() * (2 * ROW_BYTES + owner.len()));
        for version in versions {
            // Writing to a string does not fail.
            let _ = write_version(&mut rows, version, keys, &owner, with_digests);
        }
        Self(rows)
    }

    /// Inserts the elements before the closing tag of the response that s3s wrote. No client
    /// depends on their position among the other elements.
    pub(crate) fn put_into(self, answer: &mut Response<s3s::Body>) {
        let Some(body) = answer.body_mut().take_bytes() else { return };
        let end = body.iter().rposition(|byte| *byte == b'<').unwrap_or(body.len());
        let mut whole = Vec::with_capacity(body.len() + self.0.len());
        whole.extend_from_slice(&body[..end]);
        whole.extend_from_slice(self.0.as_bytes());
        whole.extend_from_slice(&body[end..]);
        answer.headers_mut().remove(http::header::CONTENT_LENGTH);
        *answer.body_mut() = whole.into();
    }
}

fn write_version(
    out: &mut String,
    ListedVersion { object, is_latest, is_delete_marker }: &ListedVersion,
    keys: KeyText,
    owner: &str,
    with_digest: bool,
) -> std::fmt::Result {
    let name = if *is_delete_marker { "DeleteMarker" } else { "Version" };
    out.extend(["<", name, ">"]);
    // With milliseconds, as in MinIO, because rclone and mc tell versions apart by their time.
    let modified = Duration::from_micros(object.meta.modified_micros);
    match is_delete_marker {
        true => write_entry(out, object, modified, keys, owner)?,
        false => write_object(out, object, modified, keys, owner)?,
    }
    match object.attributes.as_ref().filter(|_| !is_delete_marker) {
        Some(attributes) if with_digest => {
            out.extend(["<AttributesDigest>", &attributes.digest(), "</AttributesDigest>"]);
        }
        Some(attributes) => write_attributes(out, attributes),
        None => {}
    }
    write!(
        out,
        "<IsLatest>{is_latest}</IsLatest><VersionId>{}</VersionId></{name}>",
        object.version
    )
}

fn write_object(
    out: &mut String,
    object: &ListedObject,
    modified: Duration,
    keys: KeyText,
    owner: &str,
) -> std::fmt::Result {
    let meta = &object.meta;
    // Text is copied without a formatter, which would cost more than the copy.
    if let Some(checksum) = &meta.checksum {
        let kind = checksum_type(checksum.composite);
        let algorithm = escape_xml(&checksum.algorithm);
        out.extend(["<ChecksumAlgorithm>", &algorithm, "</ChecksumAlgorithm>"]);
        out.extend(["<ChecksumType>", kind.as_str(), "</ChecksumType>"]);
    }
    out.extend(["<ETag>\"", &escape_xml(&meta.etag), "\"</ETag>"]);
    write_entry(out, object, modified, keys, owner)?;
    write!(out, "<Size>{}</Size><StorageClass>", meta.size)?;
    out.extend([storage_class(meta.remote.as_deref()), "</StorageClass>"]);
    Ok(())
}

/// Writes the elements that objects and delete markers have in common.
fn write_entry(
    out: &mut String,
    object: &ListedObject,
    modified: Duration,
    keys: KeyText,
    owner: &str,
) -> std::fmt::Result {
    out.push_str("<Key>");
    keys.write_xml(&object.key, out);
    let modified = humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + modified);
    write!(out, "</Key><LastModified>{modified}</LastModified>{owner}")
}

/// Writes the headers, metadata and tags. This is an extension of MinIO, whose clients search them.
fn write_attributes(out: &mut String, attributes: &ObjectAttributes) {
    let headers = attributes.headers.iter().map(|(name, value)| (name.clone(), value));
    let user = attributes.user.iter().map(|(name, value)| (user_header(name), value));
    let mut all: Vec<(String, &String)> = headers.chain(user).collect();
    // Skip metadata whose name is not valid as an element name.
    let is_element =
        |name: &str| name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    all.retain(|(name, _)| is_element(name));
    all.sort_unstable();
    out.push_str("<UserMetadata>");
    for (name, value) in all {
        out.extend(["<", &name, ">", &escape_xml(value), "</", &name, ">"]);
    }
    out.push_str("</UserMetadata>");
    if !attributes.tags.is_empty() {
        out.extend(["<UserTags>", &escape_xml(&encode_tags(&attributes.tags)), "</UserTags>"]);
    }
}

/// The header name for user metadata in Go's canonical form, in which each word is capitalized.
fn user_header(name: &str) -> String {
    let capital = |word: &str| {
        let mut letters = word.chars();
        let first = letters.next().map(|letter| letter.to_ascii_uppercase());
        first.into_iter().chain(letters).collect::<String>()
    };
    let words: Vec<String> = name.split('-').map(capital).collect();
    format!("X-Amz-Meta-{}", words.join("-"))
}

fn owner_element(owner: &Owner) -> String {
    let field = |tag: &str, value: &Option<String>| {
        let value = value.as_deref().map(|value| format!("<{tag}>{}</{tag}>", escape_xml(value)));
        value.unwrap_or_default()
    };
    let (name, id) = (field("DisplayName", &owner.display_name), field("ID", &owner.id));
    format!("<Owner>{name}{id}</Owner>")
}
