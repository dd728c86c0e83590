//! Removes the headers and parameters of other operations from a request that they cannot change.
//!
//! Many clients send one set of headers with every request. ClickHouse, for example, sends its ACL
//! and its SSE-C key with deletes too, and MinIO ignores them there. They are removed before the
//! request is routed, so they cannot satisfy the condition of a policy either.
//!
//! What remains is checked by [`crate::request::allow_list`], which refuses a write if ignoring a
//! name could change its meaning (INV-GATE-3).

use holdfast_engine_api::checksum::Algorithm;
use http::{HeaderName, HeaderValue, Method, request::Parts};

use crate::{
    body::integrity_headers::header_name,
    context::Resource,
    headers::{minio_extensions::is_replica_write, original_headers::COPY_SOURCE},
    query::{Pair, value},
    request::allow_list::{ACL, BUCKET, OBJECT, SOURCE, is_subresource_of_write},
};

/// The parameters that select and page the entries of a listing.
const OF_LISTINGS: [&str; 14] = [
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "prefix",
    "start-after",
    "upload-id-marker",
];

/// What a request does, as far as that decides which headers concern it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Read,
    /// Creates an object, or completes a multipart upload.
    Upload,
    /// Starts a multipart upload.
    Start,
    Part,
    Abort,
    CreateBucket,
    SetAcl,
    OtherWrite,
}

/// Removes what cannot change an S3 request whose signature has been verified.
pub(super) fn remove(parts: &mut Parts, resource: &Resource, query: &mut Vec<Pair<'_>>) {
    if resource.is_admin() || is_replica_write(&parts.headers) {
        return;
    }
    let has_key = resource.key().is_some();
    query.retain(|pair| !is_ignored_parameter(&parts.method, has_key, pair));
    let kind = RequestKind::of(&parts.method, has_key, query);
    let is_copy = parts.headers.contains_key(COPY_SOURCE);
    let is_ignored = |name: &HeaderName, value: &HeaderValue| {
        (value.is_empty() && is_unset_if_empty(name.as_str()))
            || is_of_other_operations(name.as_str(), kind, is_copy)
    };
    // A repeated header stays if one of its values counts.
    let headers = &parts.headers;
    let names = headers.keys();
    let names = names.filter(|name| headers.get_all(*name).iter().all(|it| is_ignored(name, it)));
    let names: Vec<HeaderName> = names.cloned().collect();
    for name in names {
        parts.headers.remove(name);
    }
}

impl RequestKind {
    /// A request with several subresources is refused later, whichever kind it gets here.
    fn of(method: &Method, has_key: bool, query: &[Pair<'_>]) -> Self {
        if method.is_safe() {
            return Self::Read;
        }
        let has = |name| value(query, name).is_some();
        let is_plain = !query.iter().any(|(name, value)| is_subresource_of_write(name, value));
        match *method {
            Method::PUT if has("uploadId") => Self::Part,
            Method::DELETE if has("uploadId") => Self::Abort,
            Method::PUT if has("acl") => Self::SetAcl,
            Method::PUT if is_plain && has_key => Self::Upload,
            Method::PUT if is_plain => Self::CreateBucket,
            Method::POST if has_key && has("uploads") => Self::Start,
            Method::POST if !has("delete") => Self::Upload,
            _ => Self::OtherWrite,
        }
    }
}

fn is_ignored_parameter(method: &Method, has_key: bool, (name, value): &Pair<'_>) -> bool {
    if method.is_safe() {
        let needs_value = name.starts_with("max-") && OF_LISTINGS.contains(&name.as_ref());
        return value.is_empty() && (needs_value || name == "fetch-owner" || name == "partNumber");
    }
    // The sender may expect that only a part of the bucket is deleted.
    let narrows_delete = *method == Method::DELETE
        && !has_key
        && name.eq_ignore_ascii_case("prefix")
        && !value.is_empty();
    !narrows_delete && OF_LISTINGS.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Whether an empty value means that an option is not set, which is how SDKs send an option that is
/// set to "". An empty key, range or condition is more likely a mistake, and is not listed.
fn is_unset_if_empty(name: &str) -> bool {
    ACL.contains(&name)
        || BUCKET.contains(&name)
        || name.starts_with("x-amz-checksum-")
        || name.starts_with("x-amz-object-lock-event-hold")
        || matches!(
            name,
            "x-amz-storage-class"
                | "x-amz-decoded-content-length"
                | "x-amz-mp-object-size"
                | "x-amz-object-annotation-directive"
                | "x-amz-expected-bucket-owner"
                | "x-amz-source-expected-bucket-owner"
        )
}

/// Whether a header describes something that this kind of request does not create or read.
fn is_of_other_operations(name: &str, kind: RequestKind, is_copy: bool) -> bool {
    use RequestKind::{Abort, CreateBucket, Part, Read, SetAcl, Start, Upload};

    let stores_data = matches!(kind, Upload | Start | Part);
    match name {
        "x-amz-storage-class" => !stores_data,
        // Reads ignore the other headers anyway.
        _ if kind == Read => false,
        // These concern the object, which only the completion of the upload changes.
        "if-match" | "if-none-match" | "if-unmodified-since" => matches!(kind, Part | Abort),
        "x-amz-mp-object-size" => matches!(kind, Part | Abort),
        // SDKs repeat the digest of the whole file here, although the request has none of its data.
        "content-md5" => kind == Start,
        _ if kind == Start && Algorithm::ALL.map(header_name).contains(&name) => true,
        _ if ACL.contains(&name) => !(stores_data || kind == CreateBucket || kind == SetAcl),
        _ if BUCKET.contains(&name) => kind != CreateBucket,
        _ if OBJECT.contains(&name) => !stores_data,
        _ => !is_copy && (SOURCE.contains(&name) || name == "x-amz-copy-source-range"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::pairs;

    /// Each row is a request, a header, and whether the header reaches the operation.
    #[test]
    fn headers_stay_with_the_operations_that_they_can_change() {
        let key = "x-amz-server-side-encryption-customer-key";
        let rows = [
            ("PUT /b/k", key, true),
            ("PUT /b/k?prefix=", key, true),
            ("PUT /b/k?uploadId=u&partNumber=1", key, true),
            ("POST /b/k?uploads", key, true),
            ("POST /b/k?uploads", "content-md5", false),
            ("POST /b/k?uploads", "x-amz-checksum-crc32", false),
            ("POST /b/k?uploads", "x-amz-checksum-type", true),
            ("POST /b/k?uploadId=u", "x-amz-checksum-crc32", true),
            ("POST /b/?delete&uploads", "content-md5", true),
            ("GET /b/k", key, true),
            ("DELETE /b/k", key, false),
            ("POST /b/?delete", key, false),
            ("PUT /b/k?tagging", "x-amz-acl", false),
            ("PUT /b/k?acl", "x-amz-acl", true),
            ("PUT /b/", "x-amz-acl", true),
            ("PUT /b/k", "x-amz-object-ownership", false),
            ("DELETE /b/k", "if-none-match", true),
            ("DELETE /b/k?uploadId=u", "if-none-match", false),
            ("DELETE /b/k", "x-amz-version-id", true),
            ("GET /b/k", "x-amz-storage-class", false),
        ];
        for (line, name, stays) in rows {
            let (method, target) = line.split_once(" /b/").expect("a method and a target");
            let (key, query) = target.split_once('?').unwrap_or((target, ""));
            let request = http::Request::builder().method(method).header(name, "x").body(());
            let (mut parts, ()) = request.expect("a request").into_parts();
            remove(&mut parts, &Resource::of("b", key), &mut pairs(query));
            assert_eq!(parts.headers.contains_key(name), stays, "{line} {name}");
        }
    }
}
