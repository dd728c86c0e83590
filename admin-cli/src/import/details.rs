//! Converts a version's *details* (metadata, tags and lock) and its encryption to and from HTTP
//! headers.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use holdfast_sigv4::{sent::utf8, text};
use holdfast_types::view::VersionDetails;
use http::HeaderMap;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The standard headers that belong to an object.
const KEPT: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];
pub(super) const METADATA_PREFIX: &str = "x-amz-meta-";
const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";
pub(super) const SSE: &str = "x-amz-server-side-encryption";
const SSE_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const SSE_CUSTOMER: &str = "x-amz-server-side-encryption-customer-algorithm";

/// The last microsecond that RFC 3339 can express.
const MICROS_MAX: u64 = 253_402_300_799_999_999;

/// How the source has encrypted a version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum SourceEncryption {
    #[default]
    None,
    S3,
    /// SSE-KMS, with the ID of the key. The ETag is not an MD5.
    Kms(String),
    /// SSE-C. Only a client has the key.
    Customer,
}

/// The attributes of a version at the source, other than its size, time and ETag.
#[derive(Debug, Clone, Default)]
pub(super) struct SourceDetails {
    pub(super) details: VersionDetails,
    pub(super) encryption: SourceEncryption,
    pub(super) has_unknown_tags: bool,
    /// Whether it may have a retention or legal hold that `details` lacks.
    pub(super) has_unknown_lock: bool,
    /// Whether it has metadata with an empty name, which Holdfast does not store.
    pub(super) has_unnamed_metadata: bool,
}

impl SourceDetails {
    /// Reads the headers of a GET or HEAD response, which lack the tags.
    pub(super) fn of_headers(headers: &HeaderMap) -> Self {
        let pairs = headers
            .iter()
            .map(|(name, value)| (name.as_str(), utf8(value.as_bytes()).into_owned()));
        Self::of_pairs(pairs)
    }

    pub(super) fn of_pairs<'a>(pairs: impl Iterator<Item = (&'a str, String)>) -> Self {
        let mut all: BTreeMap<String, String> = BTreeMap::new();
        for (name, value) in pairs {
            let joined = all.entry(name.to_ascii_lowercase()).or_default();
            joined.extend([if joined.is_empty() { "" } else { "," }, value.trim()]);
        }
        if let Some(codings) =
            all.get_mut("content-encoding").filter(|it| it.contains("aws-chunked"))
        {
            // `aws-chunked` only described the upload, and Holdfast does not store it.
            let own = codings.split(',').map(str::trim).filter(|coding| *coding != "aws-chunked");
            *codings = own.collect::<Vec<_>>().join(", ");
        }
        let get = |name: &str| all.get(name).filter(|value| !value.is_empty());
        let until = get(UNTIL).and_then(|date| parse_micros(date));
        let retention = get(MODE).zip(until).map(|(mode, at)| (mode.to_uppercase(), at / 1000));
        let has_unknown_lock = get(MODE).is_some() && retention.is_none();
        let legal_hold = get(HOLD).map(|status| status.eq_ignore_ascii_case("ON"));
        let encryption = match get(SSE) {
            _ if get(SSE_CUSTOMER).is_some() => SourceEncryption::Customer,
            None => SourceEncryption::None,
            Some(algorithm) if algorithm == "AES256" => SourceEncryption::S3,
            Some(_) => SourceEncryption::Kms(get(SSE_KEY).cloned().unwrap_or_default()),
        };
        let has_unnamed_metadata = all.remove(METADATA_PREFIX).is_some();
        all.retain(|name, value| {
            name.starts_with(METADATA_PREFIX)
                || (KEPT.contains(&name.as_str()) && !value.is_empty())
        });
        let details = VersionDetails { headers: all, tags: BTreeMap::new(), retention, legal_hold };
        Self {
            details,
            encryption,
            has_unknown_tags: false,
            has_unknown_lock,
            has_unnamed_metadata,
        }
    }

    /// The details that the copy should have. Tags and locks that are unknown at the source keep
    /// their `stored` values.
    pub(super) fn or_stored(self, stored: &VersionDetails) -> VersionDetails {
        let mut details = self.details;
        if self.has_unknown_tags {
            details.tags.clone_from(&stored.tags);
        }
        if self.has_unknown_lock {
            details.retention = details.retention.or_else(|| stored.retention.clone());
            details.legal_hold = details.legal_hold.or(stored.legal_hold);
        }
        details
    }

    pub(super) const fn is_kms(&self) -> bool {
        matches!(self.encryption, SourceEncryption::Kms(_))
    }

    /// The headers that give a new object these details and this encryption. `kms_key` replaces the
    /// source's KMS key.
    pub(super) fn request_headers(&self, kms_key: Option<&str>) -> Vec<(String, String)> {
        let mut headers = request_headers(&self.details);
        let mut add = |name: &str, value: &str| headers.push((name.to_owned(), value.to_owned()));
        match &self.encryption {
            SourceEncryption::None | SourceEncryption::Customer => {}
            SourceEncryption::S3 => add(SSE, "AES256"),
            SourceEncryption::Kms(key) => {
                add(SSE, "aws:kms");
                if let Some(key) = kms_key.or(Some(key.as_str())).filter(|key| !key.is_empty()) {
                    add(SSE_KEY, key);
                }
            }
        }
        headers
    }
}

/// The headers that give a version these details.
pub(super) fn request_headers(details: &VersionDetails) -> Vec<(String, String)> {
    let mut headers: Vec<_> = details.headers.clone().into_iter().collect();
    if !details.tags.is_empty() {
        let tags: Vec<_> = details.tags.iter().collect();
        headers.push(("x-amz-tagging".to_owned(), text::query(&tags)));
    }
    if let Some((mode, until_millis)) = &details.retention {
        headers.push((MODE.to_owned(), mode.clone()));
        headers.push((UNTIL.to_owned(), format_micros(until_millis * 1000)));
    }
    if let Some(is_on) = details.legal_hold {
        headers.push((HOLD.to_owned(), if is_on { "ON" } else { "OFF" }.to_owned()));
    }
    headers
}

/// The size of the user metadata, as S3 counts it.
pub(super) fn metadata_bytes(details: &VersionDetails) -> usize {
    let bytes = |(name, value): (&String, &String)| {
        Some(name.strip_prefix(METADATA_PREFIX)?.len() + value.len())
    };
    details.headers.iter().filter_map(bytes).sum()
}

/// Names the details that differ; `None` if they are equal.
pub(super) fn difference(source: &VersionDetails, stored: &VersionDetails) -> Option<String> {
    let parts = [
        ("metadata", source.headers != stored.headers),
        ("tags", source.tags != stored.tags),
        ("retention", source.retention != stored.retention),
        ("legal hold", source.legal_hold != stored.legal_hold),
    ];
    let names: Vec<_> =
        parts.iter().filter(|(_, differs)| *differs).map(|(name, _)| *name).collect();
    (!names.is_empty()).then(|| format!("different {}", names.join(", ")))
}

/// Whether MinIO's listing, which never shows `Expires`, agrees with what is stored.
pub(super) fn listing_agrees(listed: &VersionDetails, stored: &VersionDetails) -> bool {
    let is_listed = |(name, _): &(&String, &String)| *name != "expires";
    listed.headers.iter().filter(is_listed).eq(stored.headers.iter().filter(is_listed))
        && listed.tags == stored.tags
        && listed.retention == stored.retention
        && listed.legal_hold == stored.legal_hold
}

/// Reads tags in the form of a URL query.
pub(super) fn parse_tags(query: &str) -> BTreeMap<String, String> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (url_decoded(name), url_decoded(value))).collect()
}

pub(super) fn url_decoded(encoded: &str) -> String {
    String::from_utf8_lossy(&text::decode_query(encoded)).into_owned()
}

/// Reads an RFC 3339 time. Those before 1970 become 0.
pub(super) fn parse_micros(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(u64::try_from(time.unix_timestamp_nanos() / 1000).unwrap_or(0))
}

pub(super) fn format_micros(micros: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_micros(micros.min(MICROS_MAX));
    humantime::format_rfc3339_micros(time).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_survive_the_way_through_headers() {
        let sent = [
            ("Content-Encoding", "aws-chunked,gzip"),
            ("X-Amz-Meta-Foo_x", "b  ar"),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
            (MODE, "governance"),
            (UNTIL, "2030-01-01T00:00:00.123Z"),
            (HOLD, ""),
            (SSE, "aws:kms"),
            (SSE_KEY, "arn:aws:kms:k1"),
        ];
        let mut read = SourceDetails::of_pairs(sent.into_iter().map(|(n, v)| (n, v.to_owned())));
        read.details.tags = parse_tags("a+b=c%2Bd&e=");
        let expected = [
            ("content-encoding", "gzip"),
            ("x-amz-meta-foo_x", "b  ar"),
            ("x-amz-tagging", "a%20b=c%2Bd&e="),
            (MODE, "GOVERNANCE"),
            (UNTIL, "2030-01-01T00:00:00.123000Z"),
            (SSE, "aws:kms"),
            (SSE_KEY, "other"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(read.request_headers(Some("other")), expected);
    }
}
