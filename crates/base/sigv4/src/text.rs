//! The canonical forms of paths, queries and requests, and the decoding of URL escapes.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

/// Characters that a query must escape: all but A-Z, a-z, 0-9, `-`, `.`, `_`, `~`.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Characters that a path must escape.
const PATH: &AsciiSet = &QUERY.remove(b'/');

/// Percent-encodes a decoded path.
#[must_use]
pub fn path(decoded: &[u8]) -> String {
    Cow::from(percent_encode(decoded, PATH)).into_owned()
}

/// Whether a path has nothing to decode and nothing to escape, so that all its forms are equal.
#[must_use]
pub fn is_plain_path(path: &str) -> bool {
    percent_encode(path.as_bytes(), PATH).next().is_none_or(|unescaped| unescaped == path)
}

/// The canonical query for decoded names and values: percent-encoded, and sorted by name and value.
#[must_use]
pub fn query<N: AsRef<str>, V: AsRef<str>>(pairs: &[(N, V)]) -> String {
    let mut escaped = escaped(pairs);
    escaped.sort_unstable();
    joined(&escaped)
}

/// Like [`query`], but the values of a repeated parameter keep their order.
#[must_use]
pub(crate) fn query_by_name<N: AsRef<str>, V: AsRef<str>>(pairs: &[(N, V)]) -> String {
    let mut escaped = escaped(pairs);
    escaped.sort_by(|(one, _), (other, _)| one.cmp(other));
    joined(&escaped)
}

/// The canonical form of a raw query whose escapes need not decode to UTF-8. It omits
/// `X-Amz-Signature`.
pub(crate) fn binary_query(sent: &str) -> String {
    let escape = |text| percent_encode(&decode_query(text), QUERY).to_string();
    let pairs = sent.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let mut pairs: Vec<_> = pairs.map(|(name, value)| (escape(name), escape(value))).collect();
    pairs.retain(|(name, _)| name != "X-Amz-Signature");
    pairs.sort();
    joined(&pairs)
}

fn escaped<N: AsRef<str>, V: AsRef<str>>(pairs: &[(N, V)]) -> Vec<(String, String)> {
    let escape = |text: &str| percent_encode(text.as_bytes(), QUERY).to_string();
    pairs.iter().map(|(name, value)| (escape(name.as_ref()), escape(value.as_ref()))).collect()
}

fn joined(pairs: &[(String, String)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

/// Decodes a name or value of a query. As in HTML's "URL-encoded form data", S3 reads a plus in a
/// query as a space.
#[must_use]
pub fn decode_query(text: &str) -> Cow<'_, [u8]> {
    if text.contains('+') {
        let spaced = text.replace('+', " ");
        return Cow::Owned(percent_decode(spaced.as_bytes()).collect());
    }
    percent_decode(text.as_bytes()).into()
}

/// Decodes a path. A plus stays a plus.
#[must_use]
pub fn decode_path(text: &str) -> Cow<'_, [u8]> {
    percent_decode(text.as_bytes()).into()
}

/// The canonical request. `headers` must be sorted, with the white space in their values already
/// normalized.
#[must_use]
pub fn request(
    method: &str,
    path: &str,
    query: &str,
    headers: &[(&str, impl AsRef<[u8]>)],
    payload: &str,
) -> Vec<u8> {
    let of_headers: usize =
        headers.iter().map(|(name, it)| 2 * name.len() + it.as_ref().len() + 3).sum();
    let of_others = method.len() + path.len() + query.len() + payload.len() + 5;
    let mut text = Vec::with_capacity(of_headers + of_others);
    for line in [method, path, query] {
        text.extend_from_slice(line.as_bytes());
        text.push(b'\n');
    }
    for (name, value) in headers {
        text.extend_from_slice(name.as_bytes());
        text.push(b':');
        text.extend_from_slice(value.as_ref());
        text.push(b'\n');
    }
    text.push(b'\n');
    for (index, (name, _)) in headers.iter().enumerate() {
        text.extend((index > 0).then_some(b';'));
        text.extend_from_slice(name.as_bytes());
    }
    text.push(b'\n');
    text.extend_from_slice(payload.as_bytes());
    text
}
