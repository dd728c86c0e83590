//! URLs that are signed by version 2: boto3 and aws-cli 1 make such ones for us-east-1 unless they are told otherwise.
//!
//! The signature names the bucket and the key, and no host. What the host means is not known here, so that
//! [`Covered::resource`] keeps what was signed for [`crate::request::validation`], which compares it with what the request
//! is about.

use std::collections::BTreeMap;

use holdfast_sigv4::{
    date,
    sent::utf8,
    text,
    version_2::{SignedUrl, verifies},
};
use http::{HeaderMap, request::Parts};
use s3s::{S3Error, S3Result};

use super::{CONTENT_HASH, Covered, VerifiedRequest, signer, version_2_refused};
use crate::{
    context::{Resource, Signature, asks_for_keys, is_bucket_name},
    error::{denied, invalid, refusal_log},
    identity::{Users, facts::SignatureFacts},
    query::{Pair, value},
    request::address::{in_path, without_port},
};

const ACCESS_KEY: &str = "AWSAccessKeyId";

/// The parameters of such a signature.
pub(crate) const PARAMETERS: [&str; 3] = [ACCESS_KEY, "Expires", "Signature"];

/// Signed headers that are none of S3's own.
const HEADERS: [&str; 2] = ["content-md5", "content-type"];

/// The longest name of a bucket.
const BUCKET_BYTES_MAX: usize = 63;

/// Headers by their names in lower case.
type Headers = BTreeMap<String, String>;

/// Whether a query says that somebody signed it so.
pub(crate) fn is_claimed(query: &[Pair<'_>]) -> bool {
    value(query, ACCESS_KEY).is_some()
}

/// Verifies the signature of a URL.
///
/// # Errors
/// Why nobody is known to have signed it.
pub(super) async fn verify(
    parts: &Parts,
    host: &str,
    query: &[Pair<'_>],
    users: &Users,
    now: i64,
) -> S3Result<VerifiedRequest> {
    if asks_for_keys(parts) {
        return Err(version_2_refused());
    }
    let [access_key, expires, signature] = claim(query)?;
    check_life(expires, now)?;
    let mut headers = signed_headers(&parts.headers, query)?;
    let token = headers.get("x-amz-security-token").map(String::as_str);
    let (caller, secret) = signer(users, access_key, token).await?;
    let [content_md5, content_type] = HEADERS.map(|name| headers.remove(name).unwrap_or_default());
    let of_s3: Vec<(String, String)> = headers.into_iter().collect();
    let (method, path) = (parts.method.as_str(), parts.uri.path());
    let url = SignedUrl {
        method,
        content_md5: &content_md5,
        content_type: &content_type,
        expires,
        headers: &of_s3,
        path,
        query,
    };
    let is_signed =
        |path: &String| verifies(&secret, &SignedUrl { path, ..url }.string_to_sign(), signature);
    let signed = signed_paths(host, path).find(is_signed).and_then(|path| resource_of(&path));
    if signed.is_none() {
        return Err(mismatch(host, &url, access_key, signature));
    }
    let payload = parts.headers.get(CONTENT_HASH).and_then(|name| name.to_str().ok());
    let covered = HEADERS.map(str::to_owned).into_iter().chain(of_s3.into_iter().map(|(n, _)| n));
    Ok(VerifiedRequest {
        access_key: access_key.to_owned(),
        covered: Covered { resource: signed, ..covered.collect() },
        signature: Signature(signature.to_owned()),
        signed: SignatureFacts {
            kind: Some("REST-QUERY-STRING"),
            version: Some("AWS"),
            signed_at: None,
            omits_payload: true,
        },
        caller,
        ..VerifiedRequest::of_nobody(payload)?
    })
}

/// Access key, end and signature.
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

/// Whether a URL that ends at `expires` is valid now. Unlike those of version 4 it may live as long as it likes.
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

/// The headers that are signed. Those that clients move into the URL count, unless the request has its own: so they are
/// obeyed, too.
fn signed_headers(headers: &HeaderMap, query: &[Pair<'_>]) -> S3Result<Headers> {
    let is_signed = |name: &str| name.starts_with("x-amz-") || HEADERS.contains(&name);
    let mut signed = Headers::new();
    for (name, value) in query {
        let name = name.to_ascii_lowercase();
        if !is_signed(&name) {
            continue;
        }
        // A line more would be another header.
        if value.contains(char::is_control) {
            return Err(invalid("InvalidArgument", format!("{name} is not a valid header value")));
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

/// The paths that the signature may be for: the one that was sent, and those in buckets that the host may begin with. That of
/// a bucket may end with a slash, as boto3 signs it.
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

/// Shows what this server took for signed, as the error for version 4 does.
fn mismatch(host: &str, url: &SignedUrl<'_>, access_key: &str, signature: &str) -> S3Error {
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
    use holdfast_sigv4::version_2::SUB_RESOURCES;

    use super::*;
    use crate::{activity::shown::OF_LISTS, request::allow_list};

    /// Goal: whoever has a URL makes no other operation of it. Method: every parameter that an operation takes. Those of lists
    /// need the same right whatever they say.
    #[test]
    fn what_chooses_an_operation_is_signed() {
        for name in allow_list::all_parameters() {
            let is_signed = SUB_RESOURCES.contains(&name);
            assert!(is_signed != OF_LISTS.contains(&name), "{name}");
        }
    }

    /// Goal: a signature is for one bucket, wherever it stands. Method: hosts that may begin with one, and a long one.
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
