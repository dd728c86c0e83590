//! Verifies a signature against the request as it was received.
//!
//! Clients differ in a few details of the canonical request, so each variant is tried. This is safe
//! because no variant changes how the request is interpreted: a signature that matches any of them
//! was made with the secret key, for this very request. The variants are:
//!
//! - The path is signed with AWS's escapes, or as it was sent.
//! - In header values, only ASCII white space is collapsed, or all Unicode white space is (as by
//!   Python's `split`).
//! - The values of a repeated parameter are sorted, or signed in the order sent (Go).
//! - A header that is not UTF-8 is Latin-1 on the wire and UTF-8 in the signature (Python's
//!   `http.client`).

use std::borrow::Cow;

use crate::{Claim, SigningKey, text};

/// The signed parts of a request, as the client sent them.
pub struct ReceivedRequest<'r> {
    /// `GET` and so on.
    pub method: &'r str,
    /// The path from the request line, not decoded.
    pub path: &'r str,
    /// Decoded names and values, without `X-Amz-Signature`.
    pub query: &'r [(Cow<'r, str>, Cow<'r, str>)],
    /// The headers that the request lists as signed, sorted by name, with one element for each
    /// value.
    pub headers: Vec<(&'r str, &'r [u8])>,
    /// The value of `x-amz-content-sha256`, or the text that is signed in its place.
    pub payload: &'r str,
    /// The request's timestamp, such as `20130524T000000Z`.
    pub date: &'r str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Spaces {
    Ascii,
    Unicode,
}

impl ReceivedRequest<'_> {
    /// Whether the signature that the request presents in `claim` was made with `key` for this
    /// request.
    #[must_use]
    pub fn is_signed(&self, key: &SigningKey, claim: &Claim<'_>) -> bool {
        let escaped = self.escaped_path();
        let raw = Some(self.path).filter(|raw| *raw != escaped);
        let folds = [Some(Spaces::Ascii), self.has_other_spaces().then_some(Spaces::Unicode)];
        let forms = || {
            folds.into_iter().flatten().flat_map(|spaces| {
                [Some(&*escaped), raw].into_iter().flatten().map(move |path| (path, spaces))
            })
        };
        let is_signed = |query: &str| {
            forms().any(|(path, spaces)| {
                let canonical = self.canonical_by(path, query, spaces);
                key.verifies(&key.string_to_sign(self.date, &canonical), claim.signature)
            })
        };
        let in_order = text::query(self.query);
        if is_signed(&in_order) {
            return true;
        }
        let as_sent = text::query_by_name(self.query);
        as_sent != in_order && is_signed(&as_sent)
    }

    /// Like [`Self::is_signed`], for a raw `query` that does not decode to UTF-8, such as `v=%E9`.
    /// Only AWS's own canonical form is tried.
    #[must_use]
    pub fn is_signed_as_bytes(&self, query: &str, key: &SigningKey, claim: &Claim<'_>) -> bool {
        let query = text::binary_query(query);
        let canonical = self.canonical_by(&self.escaped_path(), &query, Spaces::Ascii);
        key.verifies(&key.string_to_sign(self.date, &canonical), claim.signature)
    }

    /// The canonical request in AWS's own form, to help a user find out why a signature differs.
    #[must_use]
    pub fn canonical(&self) -> Vec<u8> {
        self.canonical_by(&self.escaped_path(), &text::query(self.query), Spaces::Ascii)
    }

    fn escaped_path(&self) -> Cow<'_, str> {
        if text::is_plain_path(self.path) {
            return self.path.into();
        }
        text::path(&text::decode_path(self.path)).into()
    }

    fn canonical_by(&self, path: &str, query: &str, spaces: Spaces) -> Vec<u8> {
        let by_name = self.headers.chunk_by(|one, next| one.0 == next.0);
        let mut headers = Vec::with_capacity(self.headers.len());
        headers.extend(by_name.map(|values| (values[0].0, folded(values, spaces))));
        text::request(self.method, path, query, &headers, self.payload)
    }

    fn has_other_spaces(&self) -> bool {
        self.headers.iter().any(|(_, value)| {
            let other = |c: char| c.is_whitespace() && c != ' ';
            !value.is_ascii() && utf8(value).contains(other)
        })
    }
}

/// The canonical form of one header's values: each is trimmed, runs of white space become one
/// space, and commas join the values.
fn folded<'v>(values: &[(&str, &'v [u8])], spaces: Spaces) -> Cow<'v, [u8]> {
    if let [(_, value)] = values
        && value.iter().all(u8::is_ascii_graphic)
    {
        return Cow::Borrowed(value);
    }
    let mut out = Vec::new();
    for (n, (_, value)) in values.iter().enumerate() {
        if n > 0 {
            out.push(b',');
        }
        let value = utf8(value);
        let is_space = |c: char| match spaces {
            Spaces::Ascii => c == ' ' || c == '\t',
            Spaces::Unicode => c.is_whitespace(),
        };
        let words = value.split(is_space).filter(|word| !word.is_empty());
        for (n, word) in words.enumerate() {
            if n > 0 {
                out.push(b' ');
            }
            out.extend_from_slice(word.as_bytes());
        }
    }
    out.into()
}

/// A header's value as text: UTF-8, or else Latin-1, in which every byte is a character.
#[must_use]
pub fn utf8(value: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(value) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(value.iter().copied().map(char::from).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
    const CREDENTIAL: &str = "AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request";
    const DATE: &str = "20130524T000000Z";

    fn key() -> SigningKey {
        SigningKey::new(SECRET, "20130524", "us-east-1", "s3")
    }

    fn sent<'r>(path: &'r str, value: &'r [u8]) -> ReceivedRequest<'r> {
        let headers = vec![("host", &b"h"[..]), ("x-amz-meta-a", value)];
        let payload = crate::UNSIGNED_PAYLOAD;
        ReceivedRequest { method: "PUT", path, query: &[], headers, payload, date: DATE }
    }

    /// The presigned URL in AWS's "Authenticating Requests: Using Query Parameters" verifies, and a
    /// modified one does not.
    #[test]
    fn the_published_url() {
        let mut query: Vec<(Cow<'_, str>, Cow<'_, str>)> = [
            ("X-Amz-SignedHeaders", "host"),
            ("X-Amz-Algorithm", crate::ALGORITHM),
            ("X-Amz-Credential", CREDENTIAL),
            ("X-Amz-Date", DATE),
            ("X-Amz-Expires", "86400"),
        ]
        .map(|(name, value)| (name.into(), value.into()))
        .to_vec();
        let signature = "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404";
        let claim = Claim::new(CREDENTIAL, "host", signature).unwrap();
        let is_signed = |query: &[(Cow<'_, str>, Cow<'_, str>)]| {
            let headers = vec![("host", &b"examplebucket.s3.amazonaws.com"[..])];
            let payload = crate::UNSIGNED_PAYLOAD;
            let sent = ReceivedRequest {
                method: "GET",
                path: "/test.txt",
                query,
                headers,
                payload,
                date: DATE,
            };
            sent.is_signed(&key(), &claim)
        };
        assert!(is_signed(&query));
        query[4].1 = "86401".into();
        assert!(!is_signed(&query));
    }

    /// The values of a repeated parameter may be signed in sorted order or in the order sent, but
    /// in no other. `mc watch` repeats a parameter for its events.
    #[test]
    fn parameters_that_come_several_times() {
        let pairs = |text: &'static str| -> Vec<(Cow<'static, str>, Cow<'static, str>)> {
            text.split('&')
                .filter_map(|p| p.split_once('='))
                .map(|(n, v)| (n.into(), v.into()))
                .collect()
        };
        let query = pairs("e=c&e=b&a=1&e=d");
        for (signed, expected) in
            [("a=1&e=b&e=c&e=d", true), ("a=1&e=c&e=b&e=d", true), ("a=1&e=d&e=b&e=c", false)]
        {
            let headers = [("host", b"h".to_vec())];
            let canonical = text::request("GET", "/b", signed, &headers, crate::UNSIGNED_PAYLOAD);
            let signature = key().sign(&key().string_to_sign(DATE, &canonical));
            let claim = Claim::new(CREDENTIAL, "host", &signature).unwrap();
            let headers = vec![("host", &b"h"[..])];
            let payload = crate::UNSIGNED_PAYLOAD;
            let sent = ReceivedRequest {
                method: "GET",
                path: "/b",
                query: &query,
                headers,
                payload,
                date: DATE,
            };
            assert_eq!(sent.is_signed(&key(), &claim), expected, "{signed}");
        }
    }

    /// Signatures verify in the canonical forms that other clients use, but never for a different
    /// request. For example, the names of screenshots contain U+202F, which only some clients fold
    /// to a space.
    #[test]
    fn forms_of_other_clients() {
        let screenshot = "9.41\u{202f}AM  b".as_bytes();
        let rows: [(&str, &str, &[u8], &str, bool); 8] = [
            ("/b/a%2Bb", "/b/a%2Bb", b"v", "v", true),
            ("/b/a+b", "/b/a%2Bb", b"v", "v", true),
            ("/b/a+b", "/b/a+b", b"v", "v", true),
            ("/b/k", "/b/k", screenshot, "9.41\u{202f}AM b", true),
            ("/b/k", "/b/k", screenshot, "9.41 AM b", true),
            ("/b/k", "/b/k", b"\xe9", "\u{e9}", true),
            ("/b/k", "/b/k", b"a b", "ab", false),
            ("/b/a%20b", "/b/a+b", b"v", "v", false),
        ];
        for (path, signed_path, value, signed_value, expected) in rows {
            let headers =
                [("host", b"h".to_vec()), ("x-amz-meta-a", signed_value.as_bytes().to_vec())];
            let canonical =
                text::request("PUT", signed_path, "", &headers, crate::UNSIGNED_PAYLOAD);
            let signature = key().sign(&key().string_to_sign(DATE, &canonical));
            let claim = Claim::new(CREDENTIAL, "host;x-amz-meta-a", &signature).unwrap();
            assert_eq!(sent(path, value).is_signed(&key(), &claim), expected, "{path} {value:?}");
        }
    }
}
