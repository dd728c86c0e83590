//! Chooses the response to a visitor's request: an object, a redirect or an error.
//!
//! A response of the gateway holds an admission permit, so each one is dropped before the next
//! request is sent. Visitors could otherwise hold all permits while they wait for another.

use holdfast_macros::dyn_async;
use holdfast_s3_gateway::{GatewayService, website::Website};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request::Parts};

use crate::{
    objects::SiteObjects,
    paths,
    response::{self, WebsiteBody, WebsiteResponse, error_page, redirect},
};

/// The header of an object that stands for a redirect.
const REDIRECT: &str = "x-amz-website-redirect-location";

/// The type of the objects with which file system clients, such as s3fs, mark directories.
const DIRECTORY_TYPE: &[u8] = b"application/x-directory";

/// A response, or the status of a failure for which the caller chooses the page.
type PageResult = Result<WebsiteResponse, StatusCode>;

/// Serves a request for the website of `bucket`, which may be any text.
#[dyn_async]
pub async fn serve(
    gateway: &GatewayService,
    bucket: &str,
    visitor: &Parts,
) -> Response<WebsiteBody> {
    let response = respond(&SiteObjects { gateway, bucket, visitor }).await;
    if visitor.method == Method::HEAD { response::without_body(response) } else { response }
}

async fn respond(site: &SiteObjects<'_>) -> WebsiteResponse {
    let Parts { method, uri, .. } = site.visitor;
    if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(method) {
        let message = "This host serves a website. Send S3 requests to the S3 endpoint.";
        let mut response = error_page(StatusCode::METHOD_NOT_ALLOWED, message);
        let allowed = HeaderValue::from_static("GET, HEAD, OPTIONS");
        response.headers_mut().insert(header::ALLOW, allowed);
        return response;
    }
    let (index, error) = match site.gateway.website(site.visitor, site.bucket).await {
        Ok(Some(Website::Documents { index, error })) => (index, error),
        Ok(Some(Website::Redirect { host, protocol })) => {
            let location = paths::host_location(protocol.as_deref(), &host, uri);
            return redirect(StatusCode::MOVED_PERMANENTLY, &location);
        }
        Ok(None) => {
            let message = "There is no website at this host. To publish a bucket, run `aws s3 \
                           website s3://BUCKET --index-document index.html`.";
            return error_page(StatusCode::NOT_FOUND, message);
        }
        Err(cause) => {
            tracing::debug!(bucket = site.bucket, cause, "cannot look up a website");
            return explain(StatusCode::SERVICE_UNAVAILABLE, "");
        }
    };
    let Some(mut key) = paths::key_of(uri) else { return explain(StatusCode::BAD_REQUEST, "") };
    let page = if key.is_empty() || key.ends_with('/') {
        key += &index;
        read_object(site, &key).await
    } else {
        read_object_or_directory(site, &key, &index).await
    };
    match page {
        Ok(response) => response,
        Err(status) => {
            let document = read_error_document(site, status, error.as_deref()).await;
            document.unwrap_or_else(|| explain(status, &key))
        }
    }
}

/// Serves the object `key`, or else redirects to `key/` if that directory has an index document.
async fn read_object_or_directory(site: &SiteObjects<'_>, key: &str, index: &str) -> PageResult {
    let failure = match read_object(site, key).await {
        Ok(response) if !is_directory_marker(response.headers()) => return Ok(response),
        Ok(_) => StatusCode::NOT_FOUND,
        Err(status) if is_hidden(status) => status,
        Err(status) => return Err(status),
    };
    let status = site.plain(&Method::HEAD, &format!("{key}/{index}")).await?.status();
    if status.is_success() {
        return Ok(redirect(StatusCode::FOUND, &paths::directory_location(key, &site.visitor.uri)));
    }
    // Whether the directory exists is unknown if the store failed.
    Err(if status.is_server_error() { status } else { failure })
}

/// Serves an object, or the redirect that it stands for.
async fn read_object(site: &SiteObjects<'_>, key: &str) -> PageResult {
    let location_of = |headers: &HeaderMap| {
        let target = str::from_utf8(headers.get(REDIRECT)?.as_bytes()).ok()?;
        paths::object_location(target, &site.visitor.uri)
    };
    let moved = |location: String| redirect(StatusCode::MOVED_PERMANENTLY, &location);
    let object = site.requested(key).await?;
    let status = object.status();
    if status.is_success() {
        return Ok(location_of(object.headers()).map_or_else(|| response::object(object), moved));
    }
    if !matches!(status.as_u16(), 304 | 412 | 416) {
        return Err(status);
    }
    // These responses lack the object's metadata. A page that a copy turned into a redirect keeps
    // its ETag, so browsers that have cached it would never be redirected.
    let mut unmet = response::without_body(response::object(object));
    let head = site.plain(&Method::HEAD, key).await?;
    if let Some(location) = location_of(head.headers()) {
        return Ok(moved(location));
    }
    // RFC 9110, 15.4.5: a 304 says how long the cached page stays fresh.
    for name in [header::CACHE_CONTROL, header::EXPIRES] {
        if let Some(value) = head.headers().get(&name).filter(|_| status.as_u16() == 304) {
            unmet.headers_mut().insert(name, value.clone());
        }
    }
    unmet.headers_mut().remove(header::CONTENT_LENGTH);
    unmet.headers_mut().remove(header::CONTENT_TYPE);
    Ok(unmet)
}

/// The site's own page for a missing or forbidden object, if it has one that the visitor may read.
async fn read_error_document(
    site: &SiteObjects<'_>,
    status: StatusCode,
    key: Option<&str>,
) -> Option<WebsiteResponse> {
    let method = &site.visitor.method;
    let key = key.filter(|_| is_hidden(status) && method != Method::OPTIONS)?;
    let page = site.plain(method, key).await.ok().filter(|page| page.status().is_success())?;
    Some(response::error_document(status, page))
}

/// Whether an object is missing or forbidden. Without permission to list, both get 403.
fn is_hidden(status: StatusCode) -> bool {
    status == StatusCode::NOT_FOUND || status == StatusCode::FORBIDDEN
}

fn is_directory_marker(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(DIRECTORY_TYPE))
}

/// The built-in page for a failed request.
fn explain(status: StatusCode, key: &str) -> WebsiteResponse {
    let message = match status.as_u16() {
        404 => format!("{key} does not exist."),
        403 => format!(
            "{key} does not exist or is not public. A website needs a bucket policy that allows \
             s3:GetObject for everyone."
        ),
        400..500 => "The request cannot be served. A path must be UTF-8 of at most 1,024 bytes, \
                     and its object must not be encrypted with a customer's key (SSE-C)."
            .to_owned(),
        _ => "The store is busy or unavailable. Try again.".to_owned(),
    };
    error_page(status, &message)
}
