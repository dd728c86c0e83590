//! Converts a form's fields into the headers of the equivalent PUT.
//!
//! Only fields on an allow list become headers. Otherwise a form could set `x-amz-copy-source`, and
//! read an object without permission.

use holdfast_sigv4::text;
use http::{HeaderMap, HeaderName, HeaderValue};
use s3s::{
    S3Result,
    dto::Tagging,
    xml::{Deserialize as _, Deserializer},
};

use crate::{
    error::{invalid, not_implemented},
    headers::significance::is_significant,
    post_form::fields::{Fields, argument},
};

/// Fields that become the header of the same name.
const HEADERS: [&str; 16] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "expires",
    "if-match",
    "if-none-match",
    "x-amz-acl",
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-website-redirect-location",
];

/// A field that starts with one of these prefixes also becomes the header of the same name.
const GROUPS: [&str; 4] =
    ["x-amz-checksum-", "x-amz-grant-", METADATA, "x-amz-server-side-encryption"];

const METADATA: &str = "x-amz-meta-";

/// Builds the headers. The PUT validates their values later, including the 2 KB limit for metadata.
/// As in S3, fields that have no meaning for S3 are ignored.
pub(super) fn of(fields: &Fields) -> S3Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (field, value) in fields.iter() {
        let (name, value) = match field {
            "acl" => ("x-amz-acl", value.to_owned()),
            "tagging" => ("x-amz-tagging", tags(value)?),
            _ if is_header(field) => (field, value.to_owned()),
            _ if is_unsupported_feature_field(field) => {
                return Err(not_implemented(&format!("the form field {field}")));
            }
            _ => continue,
        };
        // An input that the user left empty counts as absent, unless it is metadata.
        if value.is_empty() && !name.starts_with(METADATA) {
            continue;
        }
        let bad = || argument(format!("the form field {field} is not a valid header"), field);
        let header = HeaderName::from_bytes(name.as_bytes()).map_err(|_| bad())?;
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| bad())?;
        if headers.insert(header, value).is_some() {
            return Err(invalid("InvalidArgument", format!("the form sets {name} in two fields")));
        }
    }
    Ok(headers)
}

fn is_header(field: &str) -> bool {
    HEADERS.contains(&field) || GROUPS.iter().any(|group| field.starts_with(group))
}

/// Whether a field outside the allow list may change the upload's meaning. It is refused, so that
/// the client does not believe that it took effect (INV-GATE-3).
fn is_unsupported_feature_field(field: &str) -> bool {
    let begins = field.starts_with("x-amz-") || field.starts_with("x-minio-");
    begins && is_significant(field)
}

/// Converts the XML of the `tagging` field into the query string that `x-amz-tagging` takes.
fn tags(xml: &str) -> S3Result<String> {
    if xml.is_empty() {
        return Ok(String::new());
    }
    let mut reader = Deserializer::new(xml.as_bytes());
    let tagging =
        Tagging::deserialize(&mut reader).and_then(|tags| reader.expect_eof().map(|()| tags));
    let tagging = tagging.map_err(|_| {
        invalid("MalformedXML", "the form field tagging is not a valid Tagging document")
    })?;
    let pairs = tagging.tag_set.into_iter();
    let pairs = pairs.map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()));
    Ok(text::query(&pairs.collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the fields that describe the object become headers, and the form's other fields do
    /// not. Method: all kinds of fields at once.
    #[test]
    fn fields_become_headers() {
        let tagging = "<Tagging><TagSet><Tag><Key>a b</Key><Value>1&amp;2</Value></Tag><Tag><Key>c</Key><Value/></Tag></TagSet></Tagging>";
        let fields = Fields::from([
            ("key", "k"),
            ("acl", "private"),
            ("tagging", tagging),
            ("content-type", "text/plain"),
            ("content-disposition", "attachment; filename=\"\u{e9}.txt\""),
            ("cache-control", ""),
            ("x-amz-meta-a", "b"),
            ("x-amz-meta-empty", ""),
            ("x-amz-checksum-crc32", "AAAAAA=="),
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-credential", "c"),
            ("x-amz-security-token", "t"),
            ("success_action_status", "201"),
            ("content-length", "5"),
            ("host", "h"),
            ("x-amz-invented", "1"),
            ("submit", "Send"),
        ]);
        let headers = of(&fields).expect("headers");
        let mut said: Vec<_> = headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes())))
            .collect();
        said.sort_unstable();
        let expected = [
            "content-disposition: attachment; filename=\"\u{e9}.txt\"",
            "content-type: text/plain",
            "x-amz-acl: private",
            "x-amz-checksum-crc32: AAAAAA==",
            "x-amz-meta-a: b",
            "x-amz-meta-empty: ",
            "x-amz-server-side-encryption: AES256",
            "x-amz-tagging: a%20b=1%262&c=",
        ];
        assert_eq!(said, expected);
    }

    /// Goal: no field turns the upload into another operation, and no field that requests a feature
    /// is silently dropped. Method: fields of other operations, and values that would inject
    /// another header.
    #[test]
    fn fields_that_are_refused() {
        for (fields, code) in [
            (Fields::from([("x-amz-copy-source", "/other/secret")]), "NotImplemented"),
            ([("x-amz-write-offset-bytes", "1")].into(), "NotImplemented"),
            ([("x-amz-content-sha256", "UNSIGNED-PAYLOAD")].into(), "NotImplemented"),
            ([("x-minio-extract", "true")].into(), "NotImplemented"),
            ([("x-amz-meta-a", "b\r\nx-amz-acl: public-read")].into(), "InvalidArgument"),
            ([("x-amz-meta-a b", "c")].into(), "InvalidArgument"),
            (Fields::from([("acl", "private"), ("x-amz-acl", "public-read")]), "InvalidArgument"),
            ([("tagging", "a=b")].into(), "MalformedXML"),
        ] {
            let error = of(&fields).expect_err(code);
            assert_eq!(error.code().as_str(), code, "{fields:?}");
        }
    }
}
