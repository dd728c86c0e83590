//! Conversions between s3s's values and the store's.

use std::borrow::Cow;

use holdfast_engine_api::{
    StoreError, api::NamedChecksum, checksum::Algorithm, meta::Checksum, remote_body::RemoteBody,
};
use holdfast_types::{OperationId, VersionId};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::{
    S3Result,
    dto::{ChecksumType, ETag},
};

use crate::{error::invalid, extra_checksums};

pub(crate) fn etag(tag: &str) -> ETag {
    ETag::Strong(tag.to_owned())
}

pub(crate) fn version(id: Option<&str>) -> S3Result<Option<VersionId>> {
    let Some(id) = id.filter(|id| !id.is_empty()) else { return Ok(None) };
    let version =
        id.parse().map_err(|_| invalid("InvalidArgument", "Invalid version id specified"))?;
    Ok(Some(version))
}

/// The value of `x-amz-version-id` for a new object. S3 omits it unless versioning is enabled.
pub(crate) fn version_header(version: VersionId) -> Option<String> {
    (version != VersionId::NULL).then(|| version.to_string())
}

/// Parses an upload ID. A malformed one cannot have been issued, so it gives `NoSuchUpload`.
pub(crate) fn upload_id(id: &str) -> S3Result<OperationId> {
    id.parse().map_err(|_| crate::error::s3_error(StoreError::NoSuchUpload))
}

pub(crate) fn part_number(number: i32) -> S3Result<u16> {
    let parts_max = holdfast_types::limits::PARTS_MAX;
    u16::try_from(number)
        .ok()
        .filter(|number| (1..=parts_max).contains(&usize::from(*number)))
        .ok_or_else(|| {
            let message =
                format!("Part number must be an integer between 1 and {parts_max}, inclusive");
            invalid("InvalidArgument", message)
        })
}

pub(crate) fn checksum_type(composite: bool) -> ChecksumType {
    let name = if composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT };
    ChecksumType::from_static(name)
}

/// The value to put in the field that s3s has for `algorithm`. It is `None` if `checksum` belongs
/// in another field. The SHA-256 field also carries the algorithms that have no field of their own
/// (see [`extra_checksums`]).
pub(crate) fn value_of(checksum: &Checksum, algorithm: &str) -> Option<String> {
    if checksum.algorithm == algorithm {
        return Some(checksum.value.clone());
    }
    extra_checksums::stand_in(checksum, algorithm)
}

/// Fills the five checksum fields that many of s3s's outputs have.
macro_rules! set_checksum {
    ($target:expr, $checksum:expr) => {
        if let Some(checksum) = $checksum {
            $target.checksum_crc32 = $crate::convert::value_of(checksum, "CRC32");
            $target.checksum_crc32c = $crate::convert::value_of(checksum, "CRC32C");
            $target.checksum_crc64nvme = $crate::convert::value_of(checksum, "CRC64NVME");
            $target.checksum_sha1 = $crate::convert::value_of(checksum, "SHA1");
            $target.checksum_sha256 = $crate::convert::value_of(checksum, "SHA256");
        }
    };
}
pub(crate) use set_checksum;

/// The one checksum among the five fields of a request's element.
macro_rules! any_checksum {
    ($source:expr) => {
        $crate::convert::named_checksum([
            (Algorithm::Crc32, $source.checksum_crc32),
            (Algorithm::Crc32c, $source.checksum_crc32c),
            (Algorithm::Crc64Nvme, $source.checksum_crc64nvme),
            (Algorithm::Sha1, $source.checksum_sha1),
            (Algorithm::Sha256, $source.checksum_sha256),
        ])?
    };
}
pub(crate) use any_checksum;

/// Returns the one checksum among `fields`. Fails if there are several, because only one is stored
/// and can be compared.
pub(crate) fn named_checksum(
    fields: [(Algorithm, Option<String>); 5],
) -> S3Result<Option<NamedChecksum>> {
    let mut given = fields
        .into_iter()
        .filter_map(|(algorithm, value)| Some(extra_checksums::named(algorithm, value?)));
    match (given.next(), given.next()) {
        (first, None) => Ok(first),
        _ => Err(invalid("InvalidRequest", "expected one checksum, but got several")),
    }
}

/// The bytes to percent-encode: all except unreserved characters and the slash, as in S3.
pub(crate) const URL: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');

/// How keys appear in a listing: unchanged, or percent-encoded with `encoding-type=url`.
#[derive(Clone, Copy)]
pub(crate) struct KeyText {
    url: bool,
}

impl KeyText {
    pub(crate) fn new(encoding: Option<&str>) -> S3Result<Self> {
        match encoding {
            None | Some("") => Ok(Self { url: false }),
            Some("url") => Ok(Self { url: true }),
            Some(_) => {
                Err(invalid("InvalidArgument", "Invalid Encoding Method specified in Request"))
            }
        }
    }

    pub(crate) fn text(self, key: &str) -> String {
        if self.url { utf8_percent_encode(key, URL).to_string() } else { key.to_owned() }
    }

    /// As [`Self::text`], for a stored key. The store keeps bytes, but keys arrive as UTF-8.
    pub(crate) fn bytes(self, key: &[u8]) -> String {
        self.text(&String::from_utf8_lossy(key))
    }

    /// Appends [`Self::bytes`], escaped for XML.
    pub(crate) fn write_xml(self, key: &[u8], out: &mut String) {
        // `from_utf8` is tried first, because it is faster than `from_utf8_lossy`.
        let text = str::from_utf8(key).map_or_else(|_| String::from_utf8_lossy(key), Cow::from);
        if self.url {
            out.extend(utf8_percent_encode(&text, URL));
        } else {
            out.push_str(&escape_xml(&text));
        }
    }
}

/// Escapes text for XML. Most text needs no escapes, which a vectorized check finds out first.
pub(crate) fn escape_xml(text: &str) -> Cow<'_, str> {
    let is_special = |byte: u8| (byte <= b'\'') | (byte == b'<') | (byte == b'>');
    let has_special = text.bytes().fold(false, |found, byte| found | is_special(byte));
    if has_special { quick_xml::escape::escape(text) } else { Cow::Borrowed(text) }
}

/// The storage class of a version: the name of its tier, which needs no escaping, if it has one.
pub(crate) fn storage_class(remote: Option<&RemoteBody>) -> &str {
    remote.map_or("STANDARD", |remote| &remote.tier)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xml_escaping_agrees_with_the_library_on_every_character() {
        for text in ('\0'..='\u{ff}').map(|character| format!("a{character}b")) {
            assert_eq!(escape_xml(&text), quick_xml::escape::escape(text.as_str()));
        }
    }

    #[test]
    fn url_encoding_leaves_slashes_and_encodes_plus_and_space() {
        let url = KeyText::new(Some("url")).unwrap();
        assert_eq!(url.text("a b+c/\u{e9}%"), "a%20b%2Bc/%C3%A9%25");
        assert!(KeyText::new(Some("rot13")).is_err());
    }
}
