//! Keeps a browser from running stored bytes with the origin of the S3 endpoint.
//!
//! A proxy may serve the console from that origin, and cookies are shared by all ports of a host.
//! An uploaded page could then act as the signed-in user, or replace their cookie. In a sandbox it
//! has an origin of its own, without cookies, storage or service workers.

use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body::Body;

/// Reports keep their scripts, links and downloads. `allow-same-origin` would undo the sandbox.
const POLICY: &str = "sandbox allow-scripts allow-forms allow-modals allow-downloads allow-popups \
                      allow-popups-to-escape-sandbox";

/// Types in which a browser that opens them runs no scripts. Some browsers show no PDF in a
/// sandbox, and a worker's script would pass the sandbox on to the worker.
const PASSIVE_TYPES: [&str; 7] = [
    "application/javascript",
    "application/json",
    "application/octet-stream",
    "application/pdf",
    "binary/octet-stream",
    "text/javascript",
    "text/plain",
];

/// Groups whose types are passive too, unless they are XML, as SVG is.
const PASSIVE_GROUPS: [&str; 3] = ["audio", "image", "video"];

/// Puts a response into a sandbox, unless its type is known to be passive.
pub(super) fn apply<B: Body>(response: &mut Response<B>) {
    // A 304 has no type. A browser would add its policy to the cached response, even to a PDF.
    let is_empty = response.status() == StatusCode::NOT_MODIFIED || response.body().is_end_stream();
    let has_type = response.headers().contains_key(header::CONTENT_TYPE);
    if (is_empty && !has_type) || is_passive(response.headers()) {
        return;
    }
    // A cache's upstream may have sent policies. Browsers enforce all of them.
    let headers = response.headers_mut();
    if !headers.get_all(header::CONTENT_SECURITY_POLICY).iter().any(|sent| sent == POLICY) {
        headers.append(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    }
}

/// Whether there is exactly one type, and it is passive. Browsers use the last type of a list.
fn is_passive(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(header::CONTENT_TYPE).iter();
    let (Some(value), None) = (values.next(), values.next()) else { return false };
    let Some(text) = value.to_str().ok().filter(|text| !text.contains(',')) else { return false };
    let name = text.split(';').next().unwrap_or_default().trim();
    if PASSIVE_TYPES.iter().any(|known| known.eq_ignore_ascii_case(name)) {
        return true;
    }
    let Some((group, subtype)) = name.split_once('/') else { return false };
    // XML types end in `+xml`.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    PASSIVE_GROUPS.iter().any(|known| known.eq_ignore_ascii_case(group))
        && !subtype.is_empty()
        && subtype.bytes().all(is_plain)
}
