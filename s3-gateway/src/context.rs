//! Per-request state that all layers of the gateway share: the request's ID, the resource that it
//! addresses, and whether its client waits for `100 Continue`.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use holdfast_sigv4::text;
use http::{HeaderMap, HeaderValue, Method, Uri, Version, header, request::Parts};
use parking_lot::Mutex;

use crate::{activity::RequestActivity, proxies::ClientOrigin, query};

/// The first segment of admin paths, in the position of a bucket name.
pub(crate) const ADMIN_BUCKET: &str = "_admin";

/// The path prefixes of MinIO's admin API and KMS API.
const MINIO_APIS: [&str; 2] = ["/minio/admin/", "/minio/kms/"];

/// Whether a path belongs to MinIO's own APIs. No new bucket can be called `minio`.
pub(crate) fn is_minio_api(path: &str) -> bool {
    MINIO_APIS.iter().any(|begins| path.starts_with(begins))
}

/// Whether a request is for STS ([`crate::sts`]). STS can use `POST /` because S3 has no such
/// operation. MinIO's clients name the action in the URL instead of sending a form.
pub(crate) fn is_sts_request(parts: &Parts) -> bool {
    let kind = parts.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let is_form = kind.is_some_and(|kind| kind.starts_with(b"application/x-www-form-urlencoded"));
    let names_action = || {
        let query = query::pairs(parts.uri.query().unwrap_or_default());
        query::value(&query, "Action").is_some()
    };
    parts.method == Method::POST && parts.uri.path() == "/" && (is_form || names_action())
}

/// The resource that a request addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Resource {
    Service,
    /// The full path of a request to MinIO's own APIs.
    MinioApi(String),
    Bucket(String),
    Object {
        bucket: String,
        key: String,
    },
}

impl Resource {
    pub(crate) fn of(bucket: &str, key: &str) -> Self {
        if key.is_empty() {
            return Self::Bucket(bucket.to_owned());
        }
        Self::Object { bucket: bucket.to_owned(), key: key.to_owned() }
    }

    pub(crate) fn bucket(&self) -> Option<&str> {
        match self {
            Self::Service | Self::MinioApi(_) => None,
            Self::Bucket(bucket) | Self::Object { bucket, .. } => Some(bucket),
        }
    }

    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            Self::Object { key, .. } => Some(key),
            _ => None,
        }
    }

    /// Whether the path belongs to an admin API.
    pub(crate) fn is_admin(&self) -> bool {
        let is_ours = self.bucket() == Some(ADMIN_BUCKET) && self.key().is_some();
        is_ours || matches!(self, Self::MinioApi(_))
    }

    /// Whether `uri` is exactly this object's [`Self::path`], without escapes. Most request targets
    /// are, and need no rewriting.
    pub(crate) fn is_plain_target(&self, uri: &Uri) -> bool {
        let Self::Object { bucket, key } = self else { return false };
        let names = uri.path().strip_prefix('/').and_then(|path| path.split_once('/'));
        uri.authority().is_none()
            && uri.query().is_none()
            && names == Some((bucket.as_str(), key.as_str()))
            && text::is_plain_path(uri.path())
    }

    /// The resource's canonical path: path-style and percent-encoded.
    pub(crate) fn path(&self) -> String {
        match self {
            Self::Service => "/".to_owned(),
            Self::MinioApi(path) => text::path(path.as_bytes()),
            Self::Bucket(bucket) => text::path(format!("/{bucket}").as_bytes()),
            Self::Object { bucket, key } => text::path(["/", bucket, "/", key].concat().as_bytes()),
        }
    }
}

/// A request's signature in a normalized form, which is the same for every replay of the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Signature(pub(crate) String);

/// The host and port as the client named them.
pub(crate) fn host_of(headers: &HeaderMap, uri: &Uri) -> String {
    let host = headers.get(header::HOST).map(HeaderValue::as_bytes);
    // HTTP/2 carries the host in the URI instead of a header.
    let host = host.or_else(|| uri.authority().map(|host| host.as_str().as_bytes()));
    String::from_utf8_lossy(host.unwrap_or_default()).into_owned()
}

/// The details of a request that are needed to process it and to complete its response.
pub(crate) struct RequestInfo {
    pub(crate) request_id: String,
    pub(crate) method: Method,
    /// The host and port as the client named them.
    pub(crate) host: String,
    pub(crate) path: String,
    /// Whether the request is for STS.
    pub(crate) is_sts: bool,
    pub(crate) origin: ClientOrigin,
    /// The resource, once it is known.
    pub(crate) resource: OnceLock<Resource>,
    /// The buckets in which the request names a key with a leading slash, and whether the slash was
    /// dropped.
    pub(crate) slash_decisions: Mutex<Vec<(String, bool)>>,
    /// Whether the client waits for `100 Continue`.
    waits: bool,
    has_no_body: bool,
    /// Whether the gateway has started to read the body, which sends `100 Continue` to the client.
    pub(crate) is_body_asked_for: Arc<AtomicBool>,
    pub(crate) activity: Arc<RequestActivity>,
}

impl RequestInfo {
    pub(crate) fn new(
        parts: &Parts,
        request_id: String,
        activity: Arc<RequestActivity>,
        origin: ClientOrigin,
    ) -> Self {
        let is = |name, value: &str| {
            let sent = parts.headers.get(name).map(HeaderValue::as_bytes);
            sent.is_some_and(|sent| sent.eq_ignore_ascii_case(value.as_bytes()))
        };
        Self {
            request_id,
            method: parts.method.clone(),
            host: host_of(&parts.headers, &parts.uri),
            path: parts.uri.path().to_owned(),
            is_sts: is_sts_request(parts),
            origin,
            resource: OnceLock::new(),
            slash_decisions: Mutex::default(),
            waits: parts.version < Version::HTTP_2 && is(header::EXPECT, "100-continue"),
            has_no_body: is(header::CONTENT_LENGTH, "0"),
            is_body_asked_for: Arc::default(),
            activity,
        }
    }

    /// The scheme of URLs in the response.
    pub(crate) const fn scheme(&self) -> &'static str {
        if self.origin.is_tls { "https" } else { "http" }
    }

    /// Whether the request is to MinIO's own APIs, whose errors are JSON.
    pub(crate) fn is_minio_api(&self) -> bool {
        let known = self.resource.get();
        known.map_or(is_minio_api(&self.path), |known| matches!(known, Resource::MinioApi(_)))
    }

    /// Whether the client waits for a `100 Continue` that will not be sent. The response must then
    /// close the connection, because the server cannot know whether the next bytes are the body
    /// (RFC 9110, 10.1.1).
    ///
    /// This includes empty bodies, for which hyper sends no `100 Continue` although S3 does.
    /// botocore expects `100 Continue` for empty files too, and on a reused connection would
    /// mistake this response for the response to its *next* upload.
    pub(crate) fn is_left_waiting(&self) -> bool {
        self.waits && (self.has_no_body || !self.is_body_asked_for.load(Ordering::Relaxed))
    }
}

/// Whether `name` follows the S3 user guide's "Bucket naming rules". s3s alone would allow labels
/// that begin or end with a hyphen.
#[must_use]
pub fn is_bucket_name(name: &str) -> bool {
    let is_label = |label: &str| !label.starts_with('-') && !label.ends_with('-');
    s3s::path::check_bucket_name(name) && name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request target counts as plain only if rewriting would not change it. Each rejected target
    /// shows a different reason for rewriting.
    #[test]
    fn only_a_target_that_needs_no_rewriting_is_plain() {
        let is_plain = |key, uri| Resource::of("b", key).is_plain_target(&Uri::from_static(uri));
        assert!(is_plain("dir/a-1_~.bin", "/b/dir/a-1_~.bin"));
        let others = [
            ("a+b", "/b/a+b"),
            ("%41", "/b/%41"),
            ("A", "/b/%41"),
            ("b/k", "/b/k"),
            ("k", "/b/k?X-Amz-Signature=0"),
            ("k", "http://host/b/k"),
        ];
        for (key, uri) in others {
            assert!(!is_plain(key, uri), "{key} as {uri}");
        }
    }
}
