//! Refuses requests that s3s would let through:
//!
//! - requests with an `x-amz-*` or `x-minio-*` header that the signature does not cover, because
//!   the holder of a presigned PUT could add `x-amz-copy-source` and read what the signer may read;
//! - presigned URLs whose unsigned body would say what is deleted, or who gets access;
//! - requests without a bucket whose operation needs one;
//! - headers whose features are not implemented, because ignoring them would falsely report
//!   success.
//!
//! [`crate::request::allow_list`] checks unknown headers and the query's parameters once s3s has
//! routed the request.

use http::{HeaderMap, HeaderName, HeaderValue, Method, Version, header, request::Parts};
use s3s::{S3Error, S3Result};

use crate::{
    admission::has_body,
    body::integrity_headers,
    context::Resource,
    error::{coded, denied, header_not_implemented, invalid},
    headers::minio_extensions,
    query::{Pair, pairs, value},
    request::{
        address::{Address, AddressingStyle},
        allow_list::{is_s3_header, is_subresource_of_write},
        authentication::{VerifiedRequest, not_signed, version_2, version_2_refused},
        ignored,
    },
};

/// Headers that proxies and browsers may add after signing, and that cannot change the operation.
/// The payload is compared with its hash whether or not the hash is signed.
const MAY_BE_UNSIGNED: [&str; 3] = ["x-amz-content-sha256", "x-amz-user-agent", "x-amz-cf-id"];

/// Holdfast's headers that change what a request reads or stores. The holder of a presigned URL
/// must not add them. Caches add the other `x-holdfast-*` headers, or they only set conditions.
const SIGNED_IN_URLS: [&str; 3] =
    ["x-holdfast-policy-rules", "x-holdfast-record", "x-holdfast-source"];

/// The subresources of an object whose body protects it or grants access.
const PROTECTIONS: [&str; 3] = ["acl", "legal-hold", "retention"];

/// Headers other than `x-amz-*` that signers move into the query of a URL (AWS SDK for JavaScript
/// 2). A moved content length is ignored, because there is no body yet when a URL is signed.
const MOVED: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-length",
    "content-md5",
    "content-type",
];

/// Headers with values that MinIO accepts in any letter case, each with the spelling of S3.
const KEYWORDS: [(&str, &[&str]); 4] = [
    ("x-amz-bucket-object-lock-enabled", &["true", "false"]),
    ("x-amz-bypass-governance-retention", &["true", "false"]),
    ("x-amz-checksum-type", &["COMPOSITE", "FULL_OBJECT"]),
    ("x-amz-server-side-encryption", &["AES256", "aws:kms"]),
];

/// Validates the headers and query of an authenticated request, and turns the headers that a
/// presigned URL carries in its query into real ones.
///
/// # Errors
/// When the request must be refused.
pub(crate) fn check(
    parts: &mut Parts,
    address: &Address,
    query: &mut Vec<Pair<'_>>,
    identity: &VerifiedRequest,
) -> S3Result<()> {
    if !identity.caller.is_anonymous() {
        refuse_unsigned(&parts.headers, identity)?;
    }
    if let Some(signed) = &identity.covered.resource {
        check_signed_resource(signed, &address.resource, query)?;
    }
    refuse_unrouted(query)?;
    let signs_md5 = identity.covers("content-md5")
        || query.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-md5"));
    move_query_to_headers(parts, query, identity)?;
    // The checksum is signed like every `x-amz-*` header. Admin requests verify neither digest.
    let has_digest = (signs_md5 && parts.headers.contains_key("content-md5"))
        || parts.headers.get("x-amz-checksum-sha256").is_some_and(|sum| !sum.is_empty());
    if address.resource.is_admin() || (!has_digest && has_decisive_body(&address.resource, query)) {
        refuse_unsigned_body(parts, identity)?;
    }
    ignored::remove(parts, &address.resource, query);
    if parts.method.is_safe() && address.resource.key().is_some() && !address.resource.is_admin() {
        // Neither `Signature` nor `events` means anything for an object. s3s would try to verify a
        // `Signature` that a CDN has added.
        query.retain(|(name, _)| name != "Signature" && name != "events");
    }
    let is_bare = query.iter().all(|(name, _)| name == "x-id") && !address.resource.is_admin();
    if parts.method == Method::POST && is_bare {
        // A POST without parameters is valid only as a form upload, which does not reach this check
        // as a POST.
        return Err(coded("MethodNotAllowed", http::StatusCode::METHOD_NOT_ALLOWED, ""));
    }
    if address.resource == Resource::Service {
        refuse_no_service(&parts.method, address, query)?;
    }
    respell_keywords(&mut parts.headers);
    // The creation of a multipart upload has decided its storage class.
    let is_of_upload = value(query, "uploadId").is_some();
    let headers = parts.headers.iter();
    refuse_unsupported(
        headers.filter(|(name, _)| !(is_of_upload && *name == "x-amz-storage-class")),
    )
}

/// Gives the values in [`KEYWORDS`] their usual spelling, which policies then see too.
fn respell_keywords(headers: &mut HeaderMap) {
    for (name, value) in headers {
        let Some((_, words)) = KEYWORDS.iter().find(|(known, _)| name == *known) else { continue };
        let is_meant = |word: &&&str| word.as_bytes().eq_ignore_ascii_case(value.as_bytes());
        if let Some(word) = words.iter().find(is_meant) {
            *value = HeaderValue::from_static(word);
        }
    }
}

/// Whether the body is the data of an object or part. Other bodies are XML, which is read before
/// the operation begins.
pub(crate) fn has_object_body(method: &Method, resource: &Resource, query: &[Pair<'_>]) -> bool {
    let subresources = ["acl", "legal-hold", "retention", "tagging"];
    let is_of_object = |(name, _): &Pair<'_>| subresources.contains(&name.as_ref());
    *method == Method::PUT && resource.key().is_some() && !query.iter().any(is_of_object)
}

/// Whether a request is a PUT that names no subresource. On a bucket, that is CreateBucket.
pub(crate) fn may_create_bucket(parts: &Parts) -> bool {
    let names_nothing = |(name, value): &Pair<'_>| {
        name.to_ascii_lowercase().starts_with("x-amz-") || !is_subresource_of_write(name, value)
    };
    parts.method == Method::PUT
        && pairs(parts.uri.query().unwrap_or_default()).iter().all(names_nothing)
}

/// Refuses `x-amz-*` and `x-minio-*` headers that the signature does not cover, except for those in
/// [`MAY_BE_UNSIGNED`] (INV-GATE-2).
fn refuse_unsigned(headers: &HeaderMap, identity: &VerifiedRequest) -> S3Result<()> {
    let mut names = headers.keys().map(HeaderName::as_str);
    let unsigned = names.find(|name| {
        let must_be_signed = (is_s3_header(name) && !MAY_BE_UNSIGNED.contains(name))
            || (SIGNED_IN_URLS.contains(name) && identity.signed.is_presigned());
        must_be_signed && !identity.covers(name)
    });
    unsigned.map_or(Ok(()), |name| Err(not_signed(name)))
}

/// Whether the body of a write names the objects to delete, or is a bucket's setting or one of an
/// object's [`PROTECTIONS`]. Other bodies only fill the object that the URL names.
fn has_decisive_body(resource: &Resource, query: &[Pair<'_>]) -> bool {
    query.iter().any(|(name, value)| match resource.key() {
        Some(_) => PROTECTIONS.contains(&name.as_ref()),
        None => is_subresource_of_write(name, value),
    })
}

/// Refuses a presigned URL that comes with a body whose SHA-256 it does not sign.
///
/// # Errors
/// When the URL's holder could have chosen the body.
pub(crate) fn refuse_unsigned_body(parts: &Parts, identity: &VerifiedRequest) -> S3Result<()> {
    if !identity.signed.is_presigned() || identity.covered.body || !has_body(&parts.method) {
        return Ok(());
    }
    let length = parts.headers.get(header::CONTENT_LENGTH);
    let is_empty = length.map_or(parts.version < Version::HTTP_2, |length| length == "0");
    if is_empty && !parts.headers.contains_key(header::TRANSFER_ENCODING) {
        return Ok(());
    }
    let detail = "this presigned URL does not sign its body, so its holder could send any; sign \
                  the request in its headers, or sign X-Amz-Content-Sha256 or, for S3, Content-MD5";
    Err(denied("AccessDenied", None, &[("Detail", detail)]))
}

/// Checks that a Version 2 signature names the request's resource. Admin requests are refused,
/// because Version 2 does not sign their query parameters.
fn check_signed_resource(
    signed: &Resource,
    resource: &Resource,
    query: &[Pair<'_>],
) -> S3Result<()> {
    // MinIO's operations on buckets are selected by parameters that Version 2 does not sign.
    let is_extension = resource.key().is_none() && minio_extensions::names_operation(query);
    if resource.is_admin() || is_extension {
        return Err(version_2_refused());
    }
    if signed == resource {
        return Ok(());
    }
    let detail = "the signature is for a different bucket or key than the host and path refer to";
    Err(denied("SignatureDoesNotMatch", None, &[("Detail", detail)]))
}

fn refuse_unrouted(query: &[Pair<'_>]) -> S3Result<()> {
    // `allow-unordered` is an extension of Ceph, and an ordered listing satisfies it. It cannot be
    // combined with a delimiter, because common prefixes need an ordered listing.
    if value(query, "allow-unordered") == Some("true") && value(query, "delimiter").is_some() {
        let message = "allow-unordered and delimiter cannot be used together";
        return Err(invalid("InvalidArgument", message));
    }
    Ok(())
}

/// Refuses every request without a bucket except ListBuckets, the only operation on the service.
/// Such a request probably had its bucket in a host whose domain is not configured.
fn refuse_no_service(method: &Method, address: &Address, query: &[Pair<'_>]) -> S3Result<()> {
    // Other parameters of listings are ignored, because s3cmd and WinSCP send them for ListBuckets.
    let is_for_a_bucket = |(name, value): &Pair<'_>| {
        (name == "x-id" && value != "ListBuckets") || name == "list-type" || name == "versions"
    };
    if *method == Method::GET && !query.iter().any(is_for_a_bucket) {
        return Ok(());
    }
    if matches!(address.style, AddressingStyle::Ambiguous(_)) {
        return Err(ambiguous_host());
    }
    if *method == Method::GET {
        let message = "listing objects requires a bucket name";
        return Err(invalid("InvalidArgument", message));
    }
    Err(coded(
        "MethodNotAllowed",
        http::StatusCode::METHOD_NOT_ALLOWED,
        "the request has no bucket name",
    ))
}

/// The error for a host that may begin with a bucket's name.
pub(crate) fn ambiguous_host() -> S3Error {
    let detail = "this may be a virtual-hosted-style request; start the nodes with --domain \
         (HOLDFAST_DOMAIN) set to the cluster's domain name, or with HOLDFAST_PUBLIC_URL if this \
         host is the endpoint";
    invalid("InvalidHostHeader", detail)
}

/// Removes the signature's parameters from the query, and converts the headers that SDKs moved
/// there back into headers. The signature of a presigned URL covers these moved headers. A real
/// header takes precedence only if it is signed too. Checksums of an empty body are dropped,
/// because SDKs add them when they sign a URL without having the body.
fn move_query_to_headers(
    parts: &mut Parts,
    query: &mut Vec<Pair<'_>>,
    identity: &VerifiedRequest,
) -> S3Result<()> {
    let is_version_2 = version_2::is_claimed(query);
    let is_presigned = is_version_2 || value(query, "X-Amz-Signature").is_some();
    let writes = parts.method == Method::PUT || parts.method == Method::POST;
    let mut kept = Vec::with_capacity(query.len());
    for (name, value) in query.drain(..) {
        if is_version_2 && version_2::PARAMETERS.contains(&name.as_ref()) {
            continue;
        }
        let lower = name.to_ascii_lowercase();
        let is_moved = is_presigned && MOVED.contains(&lower.as_str());
        if !is_moved && !lower.starts_with("x-amz-") {
            kept.push((name, value));
            continue;
        }
        let counts = if is_moved { writes && lower != "content-length" } else { is_meant(&lower) };
        if is_moved && counts && !identity.covers(&lower) {
            parts.headers.remove(&lower);
        }
        let is_nothing = integrity_headers::is_empty_body_checksum(&lower, &value);
        if !counts || is_nothing || parts.headers.contains_key(&lower) {
            continue;
        }
        let bad = |_| {
            invalid("InvalidArgument", format!("query parameter {lower} is not a valid header"))
        };
        let header = HeaderName::from_bytes(lower.as_bytes()).map_err(|_| bad(()))?;
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| bad(()))?;
        parts.headers.insert(header, value);
    }
    *query = kept;
    Ok(())
}

/// Whether an `x-amz-*` parameter represents a header. The parameters that describe the signature
/// or the SDK do not.
fn is_meant(name: &str) -> bool {
    let of_signature = [
        "x-amz-algorithm",
        "x-amz-content-sha256",
        "x-amz-credential",
        "x-amz-date",
        "x-amz-expires",
        "x-amz-signature",
        "x-amz-signedheaders",
        "x-amz-user-agent",
    ];
    !of_signature.contains(&name) && !name.starts_with("x-amz-sdk-")
}

fn refuse_unsupported<'h>(
    headers: impl Iterator<Item = (&'h HeaderName, &'h HeaderValue)>,
) -> S3Result<()> {
    for (name, value) in headers {
        let Some(rest) = name.as_str().strip_prefix("x-amz-") else { continue };
        if let Some(refusal) = unsupported(rest, value.to_str().unwrap_or_default()) {
            return Err(refusal);
        }
    }
    Ok(())
}

/// The error for `x-amz-{name}: {value}` if it is not supported. Values that ask for the default
/// are accepted.
pub(crate) fn unsupported(name: &str, value: &str) -> Option<S3Error> {
    let is_off = value.eq_ignore_ascii_case("false") || value == "OFF";
    match name {
        "object-lock-event-hold" if is_off => None,
        _ if name.starts_with("object-lock-event-hold") => {
            Some(header_not_implemented("an event hold"))
        }
        "bucket-namespace" if value != "global" => {
            Some(header_not_implemented("a bucket namespace other than global"))
        }
        "object-annotation-directive" if !matches!(value, "COPY" | "EXCLUDE") => {
            Some(header_not_implemented("this annotation directive"))
        }
        "write-offset-bytes" => Some(header_not_implemented("appending to objects")),
        // `REDUCED_REDUNDANCY` permits less redundancy but does not require it, so such objects are
        // stored like others.
        "storage-class" if !matches!(value, "STANDARD" | "REDUCED_REDUNDANCY") => {
            let detail = format!("storage class {value} is not available; use STANDARD");
            Some(invalid("InvalidStorageClass", detail))
        }
        _ => None,
    }
}
