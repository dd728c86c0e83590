//! Works around the headers that s3s refuses or misreads when it builds an operation's input:
//!
//! - ranges that must be ignored (several ranges, units other than bytes, malformed ones);
//! - lists of ETags, dates in the older formats, invalid dates, and `Expires` with arbitrary text;
//! - copy sources;
//! - values that are not ASCII, are not UTF-8, or occur twice.
//!
//! The signature has already been verified, so the gateway can normalize such a header or replace
//! it with a *stand-in*, a placeholder that s3s accepts. Operations must read a header that can
//! have a stand-in through [`OriginalHeaders`], never from their s3s input.

use std::borrow::Cow;

use holdfast_engine_api::meta::REDIRECT;
use holdfast_sigv4::{sent::utf8, text};
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method, header, request::Parts};
use s3s::{
    S3Request, S3Result,
    dto::{Range, Timestamp, TimestampFormat},
};

use crate::{error::invalid, query::Pair};

pub(crate) const COPY_SOURCE: &str = "x-amz-copy-source";

/// Headers that are stored with an object as they were sent. The exception is `aws-chunked` in
/// `content-encoding`, which is removed because it describes only the transfer.
pub(crate) const KEPT: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    REDIRECT,
];

/// The headers that stand-ins replaced.
#[derive(Clone)]
struct Originals(HeaderMap);

/// The value of `response-expires`, which overrides the response's `Expires` header.
#[derive(Clone)]
pub(crate) struct AskedExpires(pub(crate) HeaderValue);

/// Validates the `response-*` parameters of a read, and moves `response-expires` to the request's
/// extensions. That value may be any text, but s3s can only handle a date.
///
/// # Errors
/// When a parameter is not a valid header value.
pub(crate) fn take_response_headers(parts: &mut Parts, query: &mut Vec<Pair<'_>>) -> S3Result<()> {
    if parts.method != Method::GET && parts.method != Method::HEAD {
        return Ok(());
    }
    for (name, value) in query.iter().filter(|(name, _)| name.starts_with("response-")) {
        let bad = |_| invalid("InvalidArgument", format!("{name} is not a valid header value"));
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(bad)?;
        if name == "response-expires" {
            parts.extensions.insert(AskedExpires(value));
        }
    }
    query.retain(|(name, _)| name != "response-expires");
    Ok(())
}

/// The headers of a request after normalization, with the originals in place of their stand-ins.
pub(crate) struct OriginalHeaders<'r> {
    headers: &'r HeaderMap,
    originals: Option<&'r Originals>,
}

impl<'r> OriginalHeaders<'r> {
    pub(crate) fn new(headers: &'r HeaderMap, extensions: &'r Extensions) -> Self {
        Self { headers, originals: extensions.get() }
    }

    pub(crate) fn of<T>(request: &'r S3Request<T>) -> Self {
        Self::new(&request.headers, &request.extensions)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&'r HeaderValue> {
        let original = self.originals.and_then(|originals| originals.0.get(name));
        original.or_else(|| self.headers.get(name))
    }
}

/// All headers of a request, with the originals in place of their stand-ins.
pub(crate) fn as_sent(parts: &Parts) -> HeaderMap {
    let mut headers = parts.headers.clone();
    if let Some(Originals(originals)) = parts.extensions.get() {
        headers.extend(originals.clone());
    }
    headers
}

/// Replaces what s3s would misread in a verified request.
///
/// # Errors
/// When the copy source is invalid.
pub(crate) fn replace_misread(parts: &mut Parts) -> S3Result<()> {
    // The signature is already verified. s3s would verify it again, and would look for a bucket in
    // the host.
    parts.headers.remove(header::AUTHORIZATION);
    parts.headers.remove(header::HOST);
    if let Some(source) = parts.headers.get(COPY_SOURCE) {
        let source = copy_source(&utf8(source.as_bytes()))?;
        parts.headers.insert(COPY_SOURCE, source);
    }
    for (name, value) in normalized_values(&parts.headers) {
        parts.headers.insert(name, value);
    }
    let misread: Vec<(HeaderName, StandIn)> = misread(&parts.method, &parts.headers)
        .map(|(name, _, stand_in)| (name.clone(), stand_in))
        .collect();
    if misread.is_empty() {
        return Ok(());
    }
    let mut originals = HeaderMap::new();
    for (name, stand_in) in misread {
        let original = match stand_in {
            StandIn::Nothing => parts.headers.remove(&name),
            StandIn::Value(text) => {
                parts.headers.insert(name.clone(), HeaderValue::from_static(text))
            }
        };
        originals.extend(original.map(|original| (name, original)));
    }
    parts.extensions.insert(Originals(originals));
    Ok(())
}

/// Normalizes a copy source to its percent-encoded form. A plus sign is read as a space, as AWS
/// does, because s5cmd and the Java SDK encode spaces that way.
fn copy_source(sent: &str) -> S3Result<HeaderValue> {
    let (path, version) = sent.split_once("?versionId=").unwrap_or((sent, ""));
    let decoded = text::decode_query(path);
    // Only access points are named by ARN, and Holdfast has none.
    if decoded.starts_with(b"arn:") {
        return Err(no_source());
    }
    let path = decoded.strip_prefix(b"/").unwrap_or(&decoded);
    let is_object =
        path.iter().position(|byte| *byte == b'/').is_some_and(|at| at + 1 < path.len());
    if !is_object {
        return Err(no_source());
    }
    let version = text::path(&text::decode_query(version));
    let version = if version.is_empty() { version } else { format!("?versionId={version}") };
    let source = format!("{}{version}", text::path(path));
    HeaderValue::from_str(&source).map_err(|_| no_source())
}

fn no_source() -> s3s::S3Error {
    let message = "Copy Source must mention the source bucket and key: sourcebucket/sourcekey";
    invalid("InvalidArgument", message)
}

/// Returns new values for the headers that need normalizing. Bytes that are not UTF-8 are read as
/// Latin-1, and repeated metadata headers are joined with commas (S3 user guide, "Working with
/// object metadata").
fn normalized_values(headers: &HeaderMap) -> Vec<(HeaderName, HeaderValue)> {
    if headers.len() == headers.keys_len() && headers.values().all(|it| it.as_bytes().is_ascii()) {
        return Vec::new();
    }
    let changed = headers.keys().filter_map(|name| {
        let values = headers.get_all(name);
        let is_joined = name.as_str().starts_with("x-amz-meta-") && values.iter().nth(1).is_some();
        let is_other = values.iter().any(|value| str::from_utf8(value.as_bytes()).is_err());
        if !is_joined && !is_other {
            return None;
        }
        let texts: Vec<Cow<'_, str>> = values.iter().map(|value| utf8(value.as_bytes())).collect();
        let value = HeaderValue::from_bytes(texts.join(",").as_bytes()).ok()?;
        Some((name.clone(), value))
    });
    changed.collect()
}

/// What s3s sees instead of a header.
enum StandIn {
    Nothing,
    Value(&'static str),
}

/// An arbitrary date in the format that s3s accepts.
const SOME_DATE: &str = "Thu, 01 Jan 1970 00:00:00 GMT";

/// The headers that need a stand-in. Repeated headers are skipped, because s3s refuses them itself.
fn misread<'h>(
    method: &Method,
    headers: &'h HeaderMap,
) -> impl Iterator<Item = (&'h HeaderName, &'h HeaderValue, StandIn)> {
    let reads = *method == Method::GET || *method == Method::HEAD;
    headers
        .iter()
        .filter_map(move |(name, value)| Some((name, value, stand_in(reads, name, value)?)))
        .filter(|(name, ..)| headers.get_all(*name).iter().count() == 1)
}

fn stand_in(reads: bool, name: &HeaderName, value: &HeaderValue) -> Option<StandIn> {
    let text = std::str::from_utf8(value.as_bytes()).ok()?;
    let is_date = || Timestamp::parse(TimestampFormat::HttpDate, text).is_ok();
    match name.as_str() {
        // RFC 9110, 14.2: a malformed range is ignored. A range beyond the object gets 416.
        "range" if reads && Range::parse(text).is_err() => Some(StandIn::Nothing),
        // RFC 9110, 13.1.3: an invalid date is ignored; 5.6.7: dates have three formats.
        "if-modified-since" | "if-unmodified-since" if reads && !is_date() => {
            Some(StandIn::Value(SOME_DATE))
        }
        // A write's condition must never be ignored, so an invalid date is left for s3s to refuse.
        "x-amz-copy-source-if-modified-since" | "x-amz-copy-source-if-unmodified-since"
            if !is_date() && httpdate::parse_http_date(text).is_ok() =>
        {
            Some(StandIn::Value(SOME_DATE))
        }
        "if-match"
        | "if-none-match"
        | "x-amz-copy-source-if-match"
        | "x-amz-copy-source-if-none-match"
            if text.contains(',') =>
        {
            Some(StandIn::Value("*"))
        }
        "expires" if !reads && !is_date() => Some(StandIn::Value(SOME_DATE)),
        // s3s drops the text between RFC 2047 encoded words, and refuses some of their character
        // sets.
        metadata if metadata.starts_with("x-amz-meta-") && text.trim_start().starts_with("=?") => {
            Some(StandIn::Value(""))
        }
        // S3 keeps file names in UTF-8 as they are. s3s requires ASCII.
        kept if !reads && KEPT.contains(&kept) && !text.is_ascii() => {
            Some(StandIn::Value("binary/octet-stream"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_misread(method: &Method, name: &str, value: &str) -> bool {
        let mut headers = HeaderMap::new();
        let name: HeaderName = name.parse().expect("a name");
        headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).expect("a value"));
        misread(method, &headers).next().is_some()
    }

    /// Only headers that s3s would misread get stand-ins.
    #[test]
    fn what_goes_round() {
        let (get, put) = (Method::GET, Method::PUT);
        let rfc_850 = "Sunday, 06-Nov-94 08:49:37 GMT";
        let rows = [
            (&get, "range", "bytes=0-5", false),
            (&get, "range", "bytes=-5", false),
            (&get, "range", "bytes=900-", false),
            (&get, "range", "bytes=0-5,10-12", true),
            (&get, "range", "items=0-5", true),
            (&get, "range", "bytes=abc", true),
            (&get, "range", "bytes=5-2", true),
            (&put, "range", "bytes=5-2", false),
            (&get, "if-modified-since", SOME_DATE, false),
            (&get, "if-modified-since", rfc_850, true),
            (&get, "if-unmodified-since", "rubbish", true),
            (&put, "if-unmodified-since", "rubbish", false),
            (&put, "x-amz-copy-source-if-modified-since", rfc_850, true),
            (&put, "x-amz-copy-source-if-modified-since", "rubbish", false),
            (&get, "if-none-match", "\"a\"", false),
            (&get, "if-none-match", "\"a\", \"b\"", true),
            (&put, "expires", SOME_DATE, false),
            (&put, "expires", "soon", true),
            (&put, "content-disposition", "attachment; filename=\"e.txt\"", false),
            (&put, "content-disposition", "attachment; filename=\"\u{e9}.txt\"", true),
            (&put, "x-amz-meta-name", "\u{e9}", false),
        ];
        for (method, name, value, expected) in rows {
            assert_eq!(is_misread(method, name, value), expected, "{method} {name}: {value}");
        }
        assert_eq!(misread(&Method::GET, &HeaderMap::new()).count(), 0);
    }

    /// A copy source names the same object as at AWS, however it is encoded. Otherwise s5cmd would
    /// copy the wrong object, and then delete the right one.
    #[test]
    fn sources_of_copies() {
        for (sent, expected) in [
            ("b/run+7/m", "b/run%207/m"),
            ("/b/run%207/m", "b/run%207/m"),
            ("b/run%2B7/m", "b/run%2B7/m"),
            ("b%2Fa/\u{e9}", "b/a/%C3%A9"),
            ("b//k", "b//k"),
            ("b/k?versionId=null", "b/k?versionId=null"),
            ("b/k%3FversionId=1?versionId=a%2Fb", "b/k%3FversionId%3D1?versionId=a/b"),
        ] {
            assert_eq!(copy_source(sent).expect("a source"), expected, "{sent}");
        }
        for none in ["", "/", "b", "b/", "/b/"] {
            assert!(copy_source(none).is_err(), "{none}");
        }
    }
}
