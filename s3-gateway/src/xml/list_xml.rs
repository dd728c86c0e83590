//! [`ListXml`]: the objects of a list as XML.
//!
//! s3s writes an element with a string for each field, which costs more than finding the object did. The gateway
//! therefore writes the objects of a page here in one go, and puts them into the response that s3s made without them.

use std::{fmt::Write as _, time::Duration};

use holdfast_engine::api::{ListedObject, ObjectAttributes};
use http::Response;
use quick_xml::escape::escape;
use s3s::dto::Owner;

use crate::convert::{KeyText, checksum_type};

/// The XML of one object, roughly, without its key.
const ROW_BYTES: usize = 256;

/// What the elements of a list are called.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ElementKind {
    /// `Contents` of ListObjects, both versions.
    Objects,
    /// `Version` of ListObjectVersions.
    Versions,
}

/// The elements of a list's objects, on their way into the answer.
#[derive(Clone)]
pub(crate) struct ListXml(String);

impl ListXml {
    /// Writes `objects`, with their owner if there is one.
    pub(crate) fn new(
        form: ElementKind,
        objects: &[ListedObject],
        keys: KeyText,
        owner: Option<&Owner>,
    ) -> Self {
        let names = objects.iter().map(|object| object.key.len()).sum::<usize>();
        let owner = owner.map(owner_element).unwrap_or_default();
        let mut rows = String::with_capacity(names + objects.len() * (ROW_BYTES + owner.len()));
        for object in objects {
            // Writing to a string does not fail.
            let _ = write_row(&mut rows, form, object, keys, &owner);
        }
        Self(rows)
    }

    /// Inserts the elements into the list that s3s wrote without them. They come last, for no reader depends on their
    /// order among the others.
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

fn write_row(
    out: &mut String,
    form: ElementKind,
    object: &ListedObject,
    keys: KeyText,
    owner: &str,
) -> std::fmt::Result {
    let meta = &object.meta;
    let key = keys.shown(&object.key);
    let name = if form == ElementKind::Objects { "Contents" } else { "Version" };
    // Text is copied without a formatter, which would cost more than the copy.
    out.extend(["<", name, ">"]);
    if let Some(checksum) = &meta.checksum {
        let kind = checksum_type(checksum.composite);
        let algorithm = escape(&checksum.algorithm[..]);
        out.extend(["<ChecksumAlgorithm>", &algorithm, "</ChecksumAlgorithm>"]);
        out.extend(["<ChecksumType>", kind.as_str(), "</ChecksumType>"]);
    }
    out.extend([
        "<ETag>\"",
        &escape(&meta.etag[..]),
        "\"</ETag><Key>",
        &escape(&key[..]),
        "</Key>",
    ]);
    // Whole seconds, as in the headers of an object.
    let modified = std::time::UNIX_EPOCH + Duration::from_secs(meta.modified_micros / 1_000_000);
    write!(out, "<LastModified>{}</LastModified>", humantime::format_rfc3339_millis(modified))?;
    out.push_str(owner);
    write!(out, "<Size>{}</Size><StorageClass>STANDARD</StorageClass>", meta.size)?;
    if let Some(attributes) = &object.attributes {
        write_attributes(out, attributes);
    }
    if form == ElementKind::Versions {
        write!(out, "<IsLatest>true</IsLatest><VersionId>{}</VersionId>", object.version)?;
    }
    out.extend(["</", name, ">"]);
    Ok(())
}

/// An extension of MinIO: headers and metadata as elements, which its clients search.
fn write_attributes(out: &mut String, attributes: &ObjectAttributes) {
    let headers = attributes.headers.iter().map(|(name, value)| (name.clone(), value));
    let user = attributes.user.iter().map(|(name, value)| (user_header(name), value));
    let mut all: Vec<(String, &String)> = headers.chain(user).collect();
    // Metadata may have names that no element can have.
    let is_element =
        |name: &str| name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
    all.retain(|(name, _)| is_element(name));
    all.sort_unstable();
    out.push_str("<UserMetadata>");
    for (name, value) in all {
        out.extend(["<", &name, ">", &escape(&value[..]), "</", &name, ">"]);
    }
    out.push_str("</UserMetadata>");
}

/// The header of user metadata as Go writes it: each word begins with a capital.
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
        let value = value.as_deref().map(|value| format!("<{tag}>{}</{tag}>", escape(value)));
        value.unwrap_or_default()
    };
    let (name, id) = (field("DisplayName", &owner.display_name), field("ID", &owner.id));
    format!("<Owner>{name}{id}</Owner>")
}
