//! The files of `web/`, embedded in the program.

use std::{io::Write as _, sync::LazyLock};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use ring::digest::{Context, SHA256};

use crate::message::{ConsoleResponse, full_response};

macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../web/", $name))),)*]
    };
}

/// The name and content of each embedded file.
const FILES: &[(&str, &str)] = embed![
    "access.js",
    "api.js",
    "bucket-policy.js",
    "chart.js",
    "cluster.js",
    "conflicts.js",
    "losses.js",
    "console.css",
    "copy.js",
    "cors.js",
    "crc32c.js",
    "csv.js",
    "dialogs.js",
    "dom.js",
    "encodings.js",
    "encryption.js",
    "event-rules.js",
    "event-target.js",
    "format.js",
    "hub-fetches.js",
    "hub-token.js",
    "health.js",
    "icon.svg",
    "index.html",
    "ldap-policies.js",
    "lifecycle-rule.js",
    "lifecycle.js",
    "main.js",
    "markdown.js",
    "model-actions.js",
    "model-card.js",
    "object-actions.js",
    "object-lock.js",
    "own-prefixes.js",
    "parquet.js",
    "password.js",
    "policy.js",
    "preview.js",
    "progress.js",
    "public-access.js",
    "quota.js",
    "router.js",
    "rules.js",
    "s3.js",
    "setting.js",
    "tags.js",
    "transfer.js",
    "uploads.js",
    "versioning.js",
    "versions.js",
    "warming.js",
    "website.js",
    "xml.js",
    "pages/buckets.js",
    "pages/caches.js",
    "pages/deleted.js",
    "pages/drives.js",
    "pages/events.js",
    "pages/groups.js",
    "pages/jobs.js",
    "pages/keys.js",
    "pages/kms.js",
    "pages/model.js",
    "pages/models.js",
    "pages/object.js",
    "pages/objects.js",
    "pages/overview.js",
    "pages/policies.js",
    "pages/pools.js",
    "pages/repair.js",
    "pages/replication.js",
    "pages/settings.js",
    "pages/tiers.js",
    "pages/trace.js",
    "pages/users.js",
];

/// The contents of [`FILES`] compressed with gzip. All files are compressed together, on first use.
static GZIPPED: LazyLock<Vec<Vec<u8>>> =
    LazyLock::new(|| FILES.iter().map(|(_, content)| gzip(content)).collect());

/// One ETag for all files. It changes when any file does, so a browser reloads every file after an
/// upgrade of the console.
static ETAG: LazyLock<HeaderValue> = LazyLock::new(|| {
    let mut hash = Context::new(&SHA256);
    FILES.iter().for_each(|(_, content)| hash.update(content.as_bytes()));
    let tag = format!("W/\"{}\"", URL_SAFE_NO_PAD.encode(&hash.finish().as_ref()[..12]));
    HeaderValue::from_str(&tag).expect("base64 is a header value")
});

/// The response for a path, if it names a file.
pub(crate) fn serve(path: &str, request: &HeaderMap) -> Option<ConsoleResponse> {
    let name = match path {
        // The OpenID callback has MinIO's path, which may already be registered at the provider.
        "/" | "/oauth_callback" => "index.html",
        _ => path.strip_prefix('/')?,
    };
    let index = FILES.iter().position(|(known, _)| *known == name)?;
    let content_type = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    let encodings = request.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let takes_gzip = encodings.is_some_and(|all| all.split(',').any(|one| one.trim() == "gzip"));
    let mut response = full_response(content_type, Bytes::new());
    if request.get(header::IF_NONE_MATCH) == Some(&*ETAG) {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else if takes_gzip {
        response = full_response(content_type, Bytes::from_static(&GZIPPED[index]));
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    } else {
        response = full_response(content_type, Bytes::from_static(FILES[index].1.as_bytes()));
    }
    response.headers_mut().insert(header::ETAG, ETAG.clone());
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    Some(response)
}

fn gzip(content: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let written = encoder.write_all(content.as_bytes()).and_then(|()| encoder.finish());
    written.expect("writing to memory does not fail")
}
