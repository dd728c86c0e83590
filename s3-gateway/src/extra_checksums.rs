//! Supports the five of S3's ten checksum algorithms that s3s has no fields for. Such a checksum
//! passes through s3s in the SHA-256 field, prefixed with the name of its algorithm. This module
//! converts between the wire form (left) and that form (right):
//!
//! ```text
//! <ChecksumXXHASH3>v</ChecksumXXHASH3> <--> <ChecksumSHA256>XXHASH3:v</ChecksumSHA256>
//! x-amz-checksum-xxhash3: v            <--- x-amz-checksum-sha256: XXHASH3:v
//! ```
//!
//! The prefix is unambiguous because Base64 has no colon. Request headers need no conversion,
//! because the operations read them directly ([`crate::body::integrity_headers`]).

use bytes::Bytes;
use holdfast_engine_api::{api::NamedChecksum, checksum::Algorithm, meta::Checksum};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::body::integrity_headers::header_name;

/// The algorithm whose field in s3s also carries the checksums of [`OTHERS`].
const PLACE: Algorithm = Algorithm::Sha256;

/// Algorithms without a field of their own.
const OTHERS: [Algorithm; 5] =
    [Algorithm::Sha512, Algorithm::Md5, Algorithm::Xxh64, Algorithm::Xxh3, Algorithm::Xxh128];

/// Returns `checksum` in the form `NAME:value`, for s3s's field of `algorithm`. Returns `None`
/// unless that field is the SHA-256 field and the checksum is one of [`OTHERS`].
pub(crate) fn stand_in(checksum: &Checksum, algorithm: &str) -> Option<String> {
    let is_other = OTHERS.iter().any(|other| other.name() == checksum.algorithm);
    let stands = algorithm == PLACE.name() && is_other;
    stands.then(|| format!("{}:{}", checksum.algorithm, checksum.value))
}

/// Decodes the value of the field of `algorithm`, which may carry another algorithm's checksum.
pub(crate) fn named(algorithm: Algorithm, value: String) -> NamedChecksum {
    let other = value.split_once(':').filter(|_| algorithm == PLACE);
    let other = other.and_then(|(name, value)| Some((Algorithm::by_name(name)?, value.to_owned())));
    let (algorithm, value) = other.unwrap_or((algorithm, value));
    NamedChecksum { algorithm, value }
}

/// Moves a prefixed checksum in a response's headers to the header of its own algorithm.
pub(crate) fn restore_headers(headers: &mut HeaderMap) {
    let place = header_name(PLACE);
    let value = headers.get(place).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let Some((name, value)) = value.as_deref().and_then(|value| value.split_once(':')) else {
        return;
    };
    let found = Algorithm::by_name(name).zip(HeaderValue::from_str(value).ok());
    headers.remove(place);
    if let Some((algorithm, value)) = found {
        headers.insert(HeaderName::from_static(header_name(algorithm)), value);
    }
}

/// Moves prefixed checksums in a response's XML to their own elements; `None` if there are none.
pub(crate) fn restore_xml(xml: &str) -> Option<String> {
    let place = format!("Checksum{}", PLACE.name());
    let (open, close) = (format!("<{place}>"), format!("</{place}>"));
    let mut pieces = xml.split(&open);
    let mut written = pieces.next()?.to_owned();
    let mut is_changed = false;
    for piece in pieces {
        let (value, behind) = piece.split_once(&close)?;
        let (name, value) = value.split_once(':').unwrap_or((PLACE.name(), value));
        is_changed |= name != PLACE.name();
        written.push_str(&format!("<Checksum{name}>{value}</Checksum{name}>{behind}"));
    }
    is_changed.then_some(written)
}

/// Rewrites a request's XML so that it has only checksum elements that s3s knows.
pub(crate) fn for_s3s(xml: Bytes) -> Bytes {
    let has_others = |text: &&str| OTHERS.iter().any(|other| text.contains(&element(*other)));
    let Some(text) = str::from_utf8(&xml).ok().filter(has_others) else { return xml };
    let place = format!("Checksum{}", PLACE.name());
    let renamed = OTHERS.iter().fold(text.to_owned(), |text, other| {
        let (name, element) = (other.name(), element(*other));
        text.replace(&format!("<{element}>"), &format!("<{place}>{name}:"))
            .replace(&format!("</{element}>"), &format!("</{place}>"))
    });
    renamed.into()
}

fn element(algorithm: Algorithm) -> String {
    format!("Checksum{}", algorithm.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checksum of every algorithm survives the round trip through s3s's form. The five
    /// algorithms that s3s has fields for are not rewritten.
    #[test]
    fn every_kind_has_its_name() {
        for algorithm in Algorithm::ALL {
            let name = algorithm.name();
            let xml = format!("<Part><Checksum{name}>dg==</Checksum{name}><ETag>e</ETag></Part>");
            let inside = for_s3s(xml.clone().into());
            assert_eq!(inside != xml, OTHERS.contains(&algorithm), "{name}");
            let inside = str::from_utf8(&inside).expect("text");
            assert_eq!(restore_xml(inside).unwrap_or_else(|| inside.to_owned()), xml);
            let checksum =
                Checksum { algorithm: name.to_owned(), value: "dg==".into(), composite: false };
            let Some(value) = stand_in(&checksum, PLACE.name()) else { continue };
            let read = named(PLACE, value.clone());
            assert_eq!((read.algorithm, read.value.as_str()), (algorithm, "dg=="));
            let mut headers = HeaderMap::new();
            headers.insert(header_name(PLACE), value.parse().expect("a value"));
            restore_headers(&mut headers);
            assert_eq!(
                (headers.len(), &headers[header_name(algorithm)]),
                (1, &"dg==".parse().unwrap())
            );
        }
    }
}
