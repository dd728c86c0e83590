//! Signature Version 2, in a presigned URL or in the `Authorization` header.
//!
//! Such a signature covers the bucket and key, but not the host. This module does not know whether
//! the host names a bucket, so it returns the signed resource in [`Covered::resource`].
//! [`crate::request::validation`] compares the signed resource with the resource that the request
//! addresses.

use std::collections::BTreeMap;

use holdfast_sigv4::{
    date,
    sent::utf8,
    text,
    version_2::{SUB_RESOURCES, SignedParts, verifies},
};
use http::{HeaderMap, HeaderName, Method, header, request::Parts};
use s3s::{S3Error, S3Result};

use super::{
    CONTENT_HASH, Covered, VerifiedRequest, check_clock, dated, normalize_date, not_signed, signer,
    version_2_refused,
};
use crate::{
    context::{Resource, Signature, is_bucket_name, is_sts_request},
    error::{denied, invalid, refusal_log},
    identity::{Users, facts::SignatureFacts},
    query::{Pair, value},
    request::address::{in_path, without_port},
};

const ACCESS_KEY: &str = "AWSAccessKeyId";

/// The query parameters of a presigned URL.
pub(crate) const PARAMETERS: [&str; 3] = [ACCESS_KEY, "Expires", "Signature"];

/// The signed headers besides `x-amz-*`.
const HEADERS: [&str; 2] = ["content-md5", "content-type"];

/// Subresources that are newer than Signature Version 2, and that boto3, mc or s3cmd do not sign. A
/// GET that is signed in its `Authorization` header may leave them out of its signature. A write
/// may not, because a captured PutObject could then be replayed as PutObjectRetention.
const OFTEN_UNSIGNED: [&str; 9] = [
    "attributes",
    "encryption",
    "intelligent-tiering",
    "legal-hold",
    "object-lock",
    "ownershipControls",
    "policyStatus",
    "publicAccessBlock",
    "retention",
];

/// The maximum length of a bucket name.
const BUCKET_BYTES_MAX: usize = 63;

/// Headers by their names in lower case.
type Headers = BTreeMap<String, String>;

/// Whether a query belongs to a presigned URL of this version.
pub(crate) fn is_claimed(query: &[Pair<'_>]) -> bool {
    value(query, ACCESS_KEY).is_some()
}

/// The `ACCESS_KEY:SIGNATURE` of an `Authorization` header of this version.
pub(crate) fn in_header(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(header::AUTHORIZATION)?.as_bytes().strip_prefix(b"AWS ")
}

/// A signature whose time is valid, but which is not verified yet.
struct UnverifiedSignature<'r> {
    access_key: &'r str,
    signature: &'r str,
    /// The texts that the client may have signed as the time. The first is the usual one.
    times: Vec<&'r str>,
    headers: Headers,
    facts: SignatureFacts,
}

impl<'r> UnverifiedSignature<'r> {
    fn from_url(headers: &HeaderMap, query: &'r [Pair<'_>], now: i64) -> S3Result<Self> {
        let [access_key, expires, signature] = claim(query)?;
        check_life(expires, now)?;
        let facts = SignatureFacts {
            kind: Some("REST-QUERY-STRING"),
            version: Some("AWS"),
            signed_at: None,
            omits_payload: true,
            fixes_range: false,
        };
        let headers = signed_headers(headers, query)?;
        Ok(Self { access_key, signature, times: vec![expires], headers, facts })
    }

    fn from_header(headers: &'r HeaderMap, query: &[Pair<'_>], now: i64) -> S3Result<Self> {
        let fields = in_header(headers).and_then(|fields| str::from_utf8(fields).ok());
        let Some((access_key, signature)) = fields.and_then(|it| it.trim().rsplit_once(':')) else {
            let message = "AWS authorization header is invalid.  Expected AwsAccessKeyId:signature";
            return Err(invalid("InvalidArgument", message));
        };
        // INV-GATE-2: `x-amz-*` query parameters are refused, because they would take effect as
        // headers although this signature does not cover them.
        let mut names = query.iter().map(|(name, _)| name.to_ascii_lowercase());
        if let Some(name) = names.find(|name| name.starts_with("x-amz-")) {
            return Err(not_signed(&name));
        }
        let signed_at = dated(headers)?;
        check_clock(&signed_at, now)?;
        // With `x-amz-date`, AWS signs an empty line for the time and MinIO signs `Date`. `Date` is
        // used only if it is a valid date. Otherwise the signature of a presigned URL could be
        // reused in a header, with the URL's `Expires` sent as `Date`.
        let empty = headers.contains_key("x-amz-date").then_some("");
        let sent = headers.get(header::DATE).and_then(|sent| sent.to_str().ok()).map(str::trim);
        let times = empty.into_iter().chain(sent.filter(|it| normalize_date(it).is_some()));
        let facts = SignatureFacts {
            kind: Some("REST-HEADER"),
            version: Some("AWS"),
            signed_at: date::parse(&signed_at),
            omits_payload: !headers.contains_key(CONTENT_HASH),
            fixes_range: false,
        };
        let headers = signed_headers(headers, &[])?;
        Ok(Self { access_key, signature, times: times.collect(), headers, facts })
    }
}

/// Verifies the signature of a request.
///
/// # Errors
/// When the payload hash, signature or credentials are invalid or expired, the request needs
/// Version 4, or the users cannot be read.
pub(super) async fn verify(
    parts: &Parts,
    host: &str,
    query: &[Pair<'_>],
    users: &Users,
    now: i64,
) -> S3Result<VerifiedRequest> {
    if is_sts_request(parts) || query.iter().any(hides_subresource) {
        return Err(version_2_refused());
    }
    let is_presigned = is_claimed(query);
    let unverified = match is_presigned {
        true => UnverifiedSignature::from_url(&parts.headers, query, now)?,
        false => UnverifiedSignature::from_header(&parts.headers, query, now)?,
    };
    let UnverifiedSignature { access_key, signature, times, mut headers, facts } = unverified;
    let token = headers.get("x-amz-security-token").map(String::as_str);
    let (caller, secret) = signer(users, access_key, token).await?;
    let [content_md5, content_type] = HEADERS.map(|name| headers.remove(name).unwrap_or_default());
    let of_s3: Vec<(String, String)> = headers.into_iter().collect();
    let sent = SignedParts {
        method: parts.method.as_str(),
        content_md5: &content_md5,
        content_type: &content_type,
        time: times.first().copied().unwrap_or_default(),
        headers: &of_s3,
        path: parts.uri.path(),
        query,
    };
    let signed_resource = |query: &[Pair<'_>]| {
        let is_signed = |path: &String| {
            let mut forms = times.iter().map(|time| SignedParts { time, path, query, ..sent });
            forms.any(|form| verifies(&secret, &form.string_to_sign(), signature))
        };
        signed_paths(host, sent.path).find(is_signed).and_then(|path| resource_of(&path))
    };
    let mut resource = signed_resource(query);
    if resource.is_none() && !is_presigned {
        let mut older = query.to_vec();
        older.retain(|(name, _)| !OFTEN_UNSIGNED.contains(&name.as_ref()));
        resource = signed_resource(&older);
        if resource.is_some() && parts.method != Method::GET {
            return Err(version_2_refused());
        }
    }
    if resource.is_none() {
        return Err(mismatch(host, &sent, access_key, signature));
    }
    let payload = parts.headers.get(CONTENT_HASH).and_then(|name| name.to_str().ok());
    let covered = HEADERS.map(str::to_owned).into_iter().chain(of_s3.into_iter().map(|(n, _)| n));
    Ok(VerifiedRequest {
        access_key: access_key.to_owned(),
        covered: Covered { resource, ..covered.collect() },
        signature: Signature(signature.to_owned()),
        signed: facts,
        caller,
        ..VerifiedRequest::anonymous_request(payload)?
    })
}

/// Whether the value of a signed parameter is signed like a further one. Values are signed without
/// escapes, so `versionId` could be moved into the value before it, where it selects no version.
fn hides_subresource((name, value): &Pair<'_>) -> bool {
    let mut further = value.split('&').skip(1).filter_map(|pair| pair.split('=').next());
    SUB_RESOURCES.contains(&name.as_ref()) && further.any(|name| SUB_RESOURCES.contains(&name))
}

/// The access key, expiry time and signature of a presigned URL.
fn claim<'q>(query: &'q [Pair<'_>]) -> S3Result<[&'q str; 3]> {
    for name in PARAMETERS {
        let mut values = query.iter().filter(|(known, _)| known == name);
        if values.next().is_none_or(|(_, value)| value.is_empty()) {
            let message = "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters";
            return Err(denied("AccessDenied", Some(message), &[]));
        }
        if values.next().is_some() {
            return Err(twice(name));
        }
    }
    Ok(PARAMETERS.map(|name| value(query, name).unwrap_or_default()))
}

fn twice(name: &str) -> S3Error {
    invalid("InvalidArgument", format!("{name} appears twice in the URL"))
}

/// Checks that a presigned URL has not expired. Unlike in Version 4, its validity has no upper
/// limit.
fn check_life(expires: &str, now: i64) -> S3Result<()> {
    let ends = expires.parse::<u64>().ok().and_then(|ends| i64::try_from(ends).ok());
    let Some(ends) = ends else {
        let message = format!("Invalid date (should be seconds since epoch): {expires}");
        return Err(denied("AccessDenied", Some(&message), &[]));
    };
    if now <= ends {
        return Ok(());
    }
    let elements = [("Expires", &*date::text(ends)), ("ServerTime", &*date::text(now))];
    Err(denied("AccessDenied", Some("Request has expired"), &elements))
}

/// Collects the signed headers, including those that the client moved into the URL. A real header
/// overrides a moved one, as it does when the request is executed.
fn signed_headers(headers: &HeaderMap, query: &[Pair<'_>]) -> S3Result<Headers> {
    let is_signed = |name: &str| name.starts_with("x-amz-") || HEADERS.contains(&name);
    let mut signed = Headers::new();
    for (name, value) in query {
        let name = name.to_ascii_lowercase();
        if !is_signed(&name) {
            continue;
        }
        // A line break would inject another header into the signed text.
        if value.contains(char::is_control) || HeaderName::from_bytes(name.as_bytes()).is_err() {
            return Err(invalid("InvalidArgument", format!("{name:?} is not a valid header")));
        }
        if signed.insert(name.clone(), value.to_string()).is_some() {
            return Err(twice(&name));
        }
    }
    for name in headers.keys().filter(|name| is_signed(name.as_str())) {
        let values = headers.get_all(name).iter();
        let values: Vec<String> =
            values.map(|value| utf8(value.as_bytes()).trim().to_owned()).collect();
        signed.insert(name.as_str().to_owned(), values.join(","));
    }
    Ok(signed)
}

/// The paths that the client may have signed: the path as sent, and that path below each bucket
/// name that the host may begin with. A bucket's path is also tried with a trailing slash, which
/// boto3 signs.
fn signed_paths(host: &str, path: &str) -> impl Iterator<Item = String> {
    let host = without_port(host);
    let ends = host.match_indices('.').map(|(at, _)| at).take_while(|at| *at <= BUCKET_BYTES_MAX);
    let buckets = ends.map(|at| &host[..at]).filter(|front| is_bucket_name(front));
    let in_host: Vec<String> = buckets.map(|bucket| format!("/{bucket}{path}")).collect();
    let is_bucket = path.len() > 1 && !path[1..].contains('/');
    let ended = is_bucket.then(|| format!("{path}/"));
    std::iter::once(path.to_owned()).chain(ended).chain(in_host)
}

fn resource_of(path: &str) -> Option<Resource> {
    let decoded = String::from_utf8(text::decode_path(path).into_owned()).ok()?;
    decoded.strip_prefix('/').map(in_path)
}

/// Builds the `SignatureDoesNotMatch` error with the text that the server signed, as for Version 4.
fn mismatch(host: &str, url: &SignedParts<'_>, access_key: &str, signature: &str) -> S3Error {
    refusal_log::note_signature(host, url.path);
    let detail = "check the secret key, and that Content-Type, Content-MD5 and x-amz-* \
                  headers are those that were signed; S3 cannot be served below a path prefix";
    let elements = [
        ("AWSAccessKeyId", access_key),
        ("StringToSign", &url.string_to_sign()),
        ("SignatureProvided", signature),
        ("Host", host),
        ("Path", url.path),
        ("Detail", detail),
    ];
    denied("SignatureDoesNotMatch", None, &elements)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a signature covers one bucket, whether the host or the path names it. Method: hosts
    /// that may begin with a bucket name, and a very long host.
    #[test]
    fn buckets_that_hosts_may_begin_with() {
        let of = |host: &str, path| signed_paths(host, path).collect::<Vec<_>>().join(" ");
        assert_eq!(of("node1:9000", "/a/k"), "/a/k");
        assert_eq!(of("node1:9000", "/a"), "/a /a/");
        assert_eq!(of("Data.store.example:9000", "/a/k"), "/a/k /data/a/k /data.store/a/k");
        assert_eq!(of("data.store", "/"), "/ /data/");
        assert!(signed_paths(&"a.".repeat(30_000), "/k").count() <= 33);
    }
}
