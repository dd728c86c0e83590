//! Access to single objects directly from the browser: downloads, media previews and share links.

use bytes::Bytes;
use holdfast_sigv4::text;
use http::{HeaderValue, Method, Response, Uri, header, request::Parts};
use serde::Deserialize;
use serde_json::json;

use crate::{
    client::{StoreRequest, UserClient},
    message::{ConsoleBody, ConsoleError, ConsoleResult, FormValues, attachment, json_response},
};

/// The longest life of a presigned URL in S3: 7 days.
const SHARE_SECONDS_MAX: u64 = 604_800;

/// Responds to `api/object?bucket=&key=&versionId=` with the object's bytes.
///
/// The response is always an attachment, and never has a type that a browser runs as a script or a
/// style sheet. `<img>`, `<audio>` and `<video>` display an attachment anyway and find its format
/// in the bytes. Only SVG needs its real content type, which the parameter `svg` requests. An SVG
/// runs no scripts in `<img>`.
pub(crate) async fn download(client: &UserClient, browser: &Parts) -> ConsoleResult {
    let parameters = FormValues::parse(browser.uri.query().unwrap_or_default());
    let key = parameters.require("key")?;
    let path = object_path(parameters.require("bucket")?, key)?;
    let version = parameters.get("versionId").map(|id| ("versionId", id));
    let mut request = StoreRequest::new(Method::GET, &path, version.as_slice());
    if let Some(range) = browser.headers.get(header::RANGE) {
        request.headers.insert(header::RANGE, range.clone());
        // A resumed download fails if the object changed, and does not join two versions.
        let condition = browser.headers.get(header::IF_RANGE);
        if let Some(etag) = condition.filter(|value| value.as_bytes().starts_with(b"\"")) {
            request.headers.insert(header::IF_MATCH, etag.clone());
        }
    }
    let (stored, body) = client.send(request, Bytes::new()).await?.into_parts();
    let mut response = Response::new(ConsoleBody::new(body));
    *response.status_mut() = stored.status;
    let headers = response.headers_mut();
    for name in ["accept-ranges", "content-length", "content-range", "etag"] {
        if let Some(value) = stored.headers.get(name) {
            headers.insert(name, value.clone());
        }
    }
    let is_svg = parameters.get("svg").is_some();
    let content_type = if is_svg { "image/svg+xml" } else { "application/octet-stream" };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::CONTENT_DISPOSITION, attachment(key.rsplit('/').next().unwrap_or(key)));
    Ok(response)
}

/// The values that the user entered in the share dialog.
#[derive(Deserialize)]
pub(crate) struct ShareForm {
    bucket: String,
    key: String,
    seconds: u64,
    /// The S3 URL that the link begins with.
    endpoint: String,
}

/// Responds with a presigned URL. A URL that is signed with temporary credentials expires no later
/// than `session_end`.
pub(crate) async fn share(
    client: &UserClient,
    form: &ShareForm,
    session_end: u64,
) -> ConsoleResult {
    if !(1..=SHARE_SECONDS_MAX).contains(&form.seconds) {
        return Err(ConsoleError::invalid("a link can be valid for 1 second to 7 days"));
    }
    let endpoint = form.endpoint.parse::<Uri>().ok();
    let origin = endpoint.as_ref().and_then(|url| Some((url.scheme_str()?, url.authority()?)));
    let (scheme, host) =
        origin.ok_or_else(|| ConsoleError::invalid("the S3 endpoint is not a URL"))?;
    let path = object_path(&form.bucket, &form.key)?;
    // This GET records the sharing in the audit log, and fails if the user cannot read the object.
    drop(client.send(StoreRequest::new(Method::GET, &path, &[]), Bytes::new()).await?);
    let now = client.config.now_seconds();
    let seconds = match client.keys.token {
        Some(_) => form.seconds.min(session_end.saturating_sub(now)),
        None => form.seconds,
    };
    let path = link_path(&path);
    let url = format!("{scheme}://{host}{path}?{}", client.presign(host.as_str(), &path, seconds));
    Ok(json_response(&json!({ "url": url, "expires_at": now + seconds })))
}

/// An object that a page asks about.
#[derive(Deserialize)]
pub(crate) struct NamedObject {
    bucket: String,
    key: String,
}

/// Responds with the status that `client` gets for an object. For an anonymous client, that shows
/// whether a website's visitors get it.
pub(crate) async fn status(client: &UserClient, object: &NamedObject) -> ConsoleResult {
    let request = StoreRequest::new(Method::HEAD, &object_path(&object.bucket, &object.key)?, &[]);
    let request = request.with_body(Bytes::new())?;
    let status = client.config.gateway.call_as(&client.caller, request).await.status();
    Ok(json_response(&json!({ "status": status.as_u16() })))
}

/// The path of an object. It must not be an admin path, because downloads need no CSRF token.
pub(crate) fn object_path(bucket: &str, key: &str) -> ConsoleResult<String> {
    let path = format!("/{bucket}/{key}");
    let is_name = !bucket.is_empty() && !bucket.starts_with('_') && !bucket.contains('/');
    if !is_name || path.starts_with("/minio/admin/") || path.starts_with("/minio/kms/") {
        return Err(ConsoleError::invalid("this is not the bucket and key of an object"));
    }
    Ok(path)
}

/// Escapes a path. If it has `.` or `..` segments, which browsers remove, slashes are escaped too.
fn link_path(path: &str) -> String {
    let escaped = text::path(path.as_bytes());
    if path.split('/').any(|segment| segment == "." || segment == "..") {
        return format!("/{}", escaped[1..].replace('/', "%2F"));
    }
    escaped
}
