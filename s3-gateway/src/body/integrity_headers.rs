//! Parses what a client declares about its body: the length, Content-MD5, and an additional
//! checksum in a header or a trailer.

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use holdfast_engine_api::{
    api::NamedChecksum,
    checksum::{Algorithm, Digester},
};
use http::HeaderMap;
use s3s::S3Result;

use crate::error::invalid;

/// The prefix of headers that hold a body's checksum.
const CHECKSUM_PREFIX: &str = "x-amz-checksum-";

/// Headers with that prefix that hold no checksum.
const NO_CHECKSUMS: [&str; 3] =
    ["x-amz-checksum-algorithm", "x-amz-checksum-mode", "x-amz-checksum-type"];

/// Where the value of the additional checksum comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChecksumSource {
    /// A header: the value is known.
    Header(String),
    /// A trailer after the body.
    Trailer,
    /// The client sends no value, and the gateway computes one.
    Computed,
}

/// The declared length and digests of one body.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct IntegrityHeaders {
    pub(crate) length: Option<u64>,
    /// In hex, like an ETag.
    pub(crate) md5: Option<String>,
    pub(crate) checksum: Option<(Algorithm, ChecksumSource)>,
}

impl IntegrityHeaders {
    /// Reads the headers of a PUT or of a request with an XML body.
    pub(crate) fn from_headers(headers: &HeaderMap) -> S3Result<Self> {
        Ok(Self { length: length(headers)?, md5: md5(headers)?, checksum: checksum(headers)? })
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim)
}

/// The name of the header that holds a checksum of this algorithm.
pub(crate) fn header_name(algorithm: Algorithm) -> &'static str {
    match algorithm {
        Algorithm::Crc32 => "x-amz-checksum-crc32",
        Algorithm::Crc32c => "x-amz-checksum-crc32c",
        Algorithm::Crc64Nvme => "x-amz-checksum-crc64nvme",
        Algorithm::Sha1 => "x-amz-checksum-sha1",
        Algorithm::Sha256 => "x-amz-checksum-sha256",
        Algorithm::Sha512 => "x-amz-checksum-sha512",
        Algorithm::Md5 => "x-amz-checksum-md5",
        Algorithm::Xxh64 => "x-amz-checksum-xxhash64",
        Algorithm::Xxh3 => "x-amz-checksum-xxhash3",
        Algorithm::Xxh128 => "x-amz-checksum-xxhash128",
    }
}

/// The checksum of the whole object in the headers of a multipart request. A request with several
/// checksums is refused, because only one is stored and can be compared.
pub(crate) fn named(headers: &HeaderMap) -> S3Result<Option<NamedChecksum>> {
    let mut found = Algorithm::ALL.into_iter().filter_map(|algorithm| {
        let value = text(headers, header_name(algorithm))?.to_owned();
        Some(NamedChecksum { algorithm, value })
    });
    match (found.next(), found.next()) {
        (first, None) => Ok(first),
        _ => Err(several()),
    }
}

fn several() -> s3s::S3Error {
    let message =
        "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.";
    invalid("InvalidRequest", message)
}

/// Whether `name: value` is the checksum of an empty body.
pub(crate) fn is_empty_body_checksum(name: &str, value: &str) -> bool {
    let algorithm = Algorithm::ALL.into_iter().find(|algorithm| header_name(*algorithm) == name);
    algorithm.is_some_and(|algorithm| {
        let nothing = Digester::new(Some(algorithm)).finish().checksum;
        nothing.is_some_and(|nothing| nothing.value == value)
    })
}

/// The length of the decoded data. The Content-Length of an aws-chunked body includes the framing.
fn length(headers: &HeaderMap) -> S3Result<Option<u64>> {
    let hash = text(headers, "x-amz-content-sha256").unwrap_or_default();
    let name = match hash.starts_with("STREAMING-") {
        true => "x-amz-decoded-content-length",
        false => "content-length",
    };
    let Some(length) = text(headers, name) else { return Ok(None) };
    let bad = |_| invalid("InvalidArgument", format!("content length {length:?} is not a number"));
    length.parse().map(Some).map_err(bad)
}

fn md5(headers: &HeaderMap) -> S3Result<Option<String>> {
    let Some(value) = headers.get("content-md5") else { return Ok(None) };
    let digest = BASE64.decode(value.as_bytes()).ok().filter(|raw| raw.len() == 16);
    digest
        .map(|raw| Some(hex::encode(raw)))
        .ok_or_else(|| invalid("InvalidDigest", "Content-MD5 is not 16 bytes in base64"))
}

/// Refuses checksums of unknown algorithms. They cannot be verified, and the client would believe
/// that they were.
fn refuse_unknown(headers: &HeaderMap) -> S3Result<()> {
    let sent = headers.keys().map(http::HeaderName::as_str);
    let announced = headers.get_all("x-amz-trailer").iter().filter_map(|names| names.to_str().ok());
    let announced = announced.flat_map(|names| names.split(',')).map(str::trim);
    for name in sent.chain(announced) {
        let Some(kind) = name.get(..CHECKSUM_PREFIX.len()) else { continue };
        let is_checksum = kind.eq_ignore_ascii_case(CHECKSUM_PREFIX);
        let of_known = Algorithm::ALL.into_iter().map(header_name);
        let known = || of_known.chain(NO_CHECKSUMS).any(|known| known.eq_ignore_ascii_case(name));
        if is_checksum && !known() {
            let message = format!("{name}: this checksum algorithm is not supported");
            return Err(invalid("InvalidRequest", message));
        }
    }
    Ok(())
}

fn checksum(headers: &HeaderMap) -> S3Result<Option<(Algorithm, ChecksumSource)>> {
    refuse_unknown(headers)?;
    let by_header: Vec<Algorithm> = Algorithm::ALL
        .into_iter()
        .filter(|algorithm| headers.contains_key(header_name(*algorithm)))
        .collect();
    let by_trailer = trailer(headers);
    let asked = asked(headers)?;
    let found = match (by_header.as_slice(), by_trailer) {
        ([], None) if is_lost(headers) => {
            let message = "x-amz-sdk-checksum-algorithm specified, but no corresponding \
                           x-amz-checksum-* or x-amz-trailer headers were found";
            return Err(invalid("InvalidRequest", message));
        }
        ([], None) => asked.map(|algorithm| (algorithm, ChecksumSource::Computed)),
        ([], Some(algorithm)) => Some((algorithm, ChecksumSource::Trailer)),
        ([algorithm], None) => {
            let value = text(headers, header_name(*algorithm)).unwrap_or_default();
            if algorithm.parse_value(value).is_none() {
                let name = header_name(*algorithm);
                let message = format!("Value for {name} header is invalid.");
                return Err(invalid("BadDigest", message));
            }
            Some((*algorithm, ChecksumSource::Header(value.to_owned())))
        }
        _ => return Err(several()),
    };
    match (&found, asked) {
        (Some((algorithm, _)), Some(asked)) if *algorithm != asked => Err(invalid(
            "InvalidRequest",
            format!(
                "checksum algorithm {} was declared, but {} was sent",
                asked.name(),
                algorithm.name()
            ),
        )),
        _ => Ok(found),
    }
}

/// For a request without a checksum: whether it has `x-amz-sdk-checksum-algorithm`, but no
/// Content-MD5 that could protect the body instead.
fn is_lost(headers: &HeaderMap) -> bool {
    let said = text(headers, "x-amz-sdk-checksum-algorithm").is_some_and(|name| !name.is_empty());
    said && !headers.contains_key("content-md5")
}

fn trailer(headers: &HeaderMap) -> Option<Algorithm> {
    let names = text(headers, "x-amz-trailer")?;
    names.split(',').find_map(|name| {
        let name = name.trim();
        Algorithm::ALL
            .into_iter()
            .find(|algorithm| header_name(*algorithm).eq_ignore_ascii_case(name))
    })
}

/// The algorithm that a client requests. The header `x-amz-sdk-checksum-algorithm`, which is sent
/// with uploaded data, takes precedence over `x-amz-checksum-algorithm`.
pub(crate) fn asked(headers: &HeaderMap) -> S3Result<Option<Algorithm>> {
    let name = text(headers, "x-amz-sdk-checksum-algorithm")
        .or_else(|| text(headers, "x-amz-checksum-algorithm"));
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(None) };
    Algorithm::by_name(&name.to_ascii_uppercase())
        .map(Some)
        .ok_or_else(|| invalid("InvalidRequest", format!("checksum algorithm {name} is unknown")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn sources_of_a_checksum() {
        let crc = Algorithm::Crc32;
        let cases = [
            (
                &[("x-amz-checksum-crc32", "AAAAAA==")][..],
                ChecksumSource::Header("AAAAAA==".into()),
            ),
            (&[("x-amz-trailer", "x-amz-checksum-crc32")], ChecksumSource::Trailer),
            (&[("x-amz-checksum-algorithm", "crc32")], ChecksumSource::Computed),
        ];
        for (given, source) in cases {
            let found = IntegrityHeaders::from_headers(&headers(given)).unwrap().checksum;
            assert_eq!(found, Some((crc, source)));
        }
    }

    #[test]
    fn contradictions_are_refused() {
        let cases: [(&[(&str, &str)], &str); 8] = [
            (&[("x-amz-sdk-checksum-algorithm", "CRC32")], "InvalidRequest"),
            (&[("x-amz-checksum-sha3", "abcd")], "InvalidRequest"),
            (&[("x-amz-trailer", "x-amz-checksum-blake3")], "InvalidRequest"),
            (&[("x-amz-checksum-crc32", "AAAA")], "BadDigest"),
            (
                &[("x-amz-checksum-crc32", "AAAAAA=="), ("x-amz-checksum-crc32c", "AAAAAA==")],
                "InvalidRequest",
            ),
            (
                &[("x-amz-checksum-crc32", "AAAAAA=="), ("x-amz-sdk-checksum-algorithm", "SHA1")],
                "InvalidRequest",
            ),
            (&[("content-md5", "rubbish")], "InvalidDigest"),
            (&[("content-md5", "AAAA")], "InvalidDigest"),
        ];
        for (given, code) in cases {
            let given: HeaderMap = given
                .iter()
                .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
                .collect::<HeaderMap>();
            let error = IntegrityHeaders::from_headers(&given).unwrap_err();
            assert_eq!(error.code().as_str(), code, "{given:?}");
        }
    }
}
