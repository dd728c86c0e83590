//! Removes secrets from a request's path and query before they are logged.
//!
//! Logs are kept for a long time and have many readers, and a client may put a secret anywhere. A
//! query value is therefore shown only if its parameter is known to be harmless.

use std::borrow::Cow;

use holdfast_sigv4::version_2::SUB_RESOURCES;

/// The parameters of S3's listings, and a few other S3 parameters that are not in
/// [`SUB_RESOURCES`].
pub(crate) const OF_LISTS: [&str; 20] = [
    "allow-unordered",
    "bucket-region",
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "id",
    "key-marker",
    "list-type",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "prefix",
    "start-after",
    "upload-id-marker",
    "version-id-marker",
    "x-id",
];

/// The harmless parameters of presigned URLs and of STS.
const OF_SIGNERS: [&str; 11] = [
    "Action",
    "AWSAccessKeyId",
    "DurationSeconds",
    "Expires",
    "Version",
    "X-Amz-Algorithm",
    "X-Amz-Content-Sha256",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-SignedHeaders",
];

/// The harmless parameters of the admin APIs.
const OF_ADMINISTRATION: [&str; 34] = [
    "accessKey",
    "all",
    "bucket",
    "bytes",
    "dead",
    "drive",
    "dry-run",
    "err",
    "filter",
    "forceStart",
    "forceStop",
    "fullRevoke",
    "group",
    "id",
    "isGroup",
    "key",
    "key-id",
    "limit",
    "listType",
    "millis",
    "name",
    "node",
    "pattern",
    "policyName",
    "register",
    "root",
    "set",
    "status",
    "subSys",
    "threshold",
    "user",
    "userOrGroup",
    "users",
    "version-marker",
];

/// The question mark that starts a query: plain, escaped once, and escaped twice.
const QUERY_BEGINS: [&str; 5] = ["?", "%3F", "%3f", "%253F", "%253f"];

/// The ends of parameter names whose values would let a reader replay a request or impersonate a
/// user.
const SECRET_PARAMETERS: [&str; 4] = ["signature=", "token=", "password=", "secret="];

/// Returns `query` with every value that may be a secret replaced by `...`.
pub(super) fn query(query: &str) -> String {
    let shown = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, value)) if !value.is_empty() && !is_harmless(name) => {
            Cow::from(format!("{name}=..."))
        }
        _ => Cow::from(pair),
    });
    shown.collect::<Vec<_>>().join("&")
}

fn is_harmless(name: &str) -> bool {
    let name = percent_encoding::percent_decode_str(name).decode_utf8_lossy();
    let known = SUB_RESOURCES.iter().chain(&OF_LISTS).chain(&OF_SIGNERS).chain(&OF_ADMINISTRATION);
    known.into_iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Redacts a path or key that contains the credentials of a presigned URL. They end up there when a
/// client escapes the URL's question mark, and a reader of the log could still use them. Other
/// names with a question mark are returned unchanged.
pub(crate) fn path(path: &str) -> Cow<'_, str> {
    if !path.bytes().any(|byte| byte == b'?' || byte == b'%') {
        return path.into();
    }
    let ends = QUERY_BEGINS.iter().filter_map(|mark| path.find(mark).map(|at| at + mark.len()));
    let Some((name, query)) = ends.min().map(|at| path.split_at(at)) else { return path.into() };
    let query = query.to_ascii_lowercase().replace("%253d", "=").replace("%3d", "=");
    let has_proof = SECRET_PARAMETERS.iter().any(|proof| query.contains(proof));
    if has_proof { format!("{name}...").into() } else { path.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Harmless query values are shown. Credentials and the values of unknown parameters are
    /// redacted.
    #[test]
    fn only_harmless_values_are_shown() {
        let rows = [
            ("", ""),
            ("uploads", "uploads"),
            ("prefix=a%2Fb&max-keys=2", "prefix=a%2Fb&max-keys=2"),
            ("X-Amz-Date=d&X-Amz-Signature=abc", "X-Amz-Date=d&X-Amz-Signature=..."),
            ("x-amz-security-token=t&uploadId=b", "x-amz-security-token=...&uploadId=b"),
            ("X%2DAmz%2DSignature=abc", "X%2DAmz%2DSignature=..."),
            ("AWSAccessKeyId=a&Expires=1&Signature=s", "AWSAccessKeyId=a&Expires=1&Signature=..."),
            (
                "Action=AssumeRoleWithWebIdentity&WebIdentityToken=eyJ",
                "Action=AssumeRoleWithWebIdentity&WebIdentityToken=...",
            ),
            ("LDAPUsername=ann&LDAPPassword=p", "LDAPUsername=...&LDAPPassword=..."),
            ("Token=t=&ticket=t&unknown=", "Token=...&ticket=...&unknown="),
            (
                "x-amz-server-side-encryption-customer-key=k",
                "x-amz-server-side-encryption-customer-key=...",
            ),
            ("accessKey=ann&status=enabled", "accessKey=ann&status=enabled"),
        ];
        for (text, shown) in rows {
            assert_eq!(query(text), shown);
        }
    }

    /// The credentials of a presigned URL are redacted if its query has become part of the key.
    /// Other names with a question mark are unchanged.
    #[test]
    fn no_signature_is_shown_in_a_name() {
        for (text, shown) in [
            ("/bkt/a%20key", "/bkt/a%20key"),
            ("/bkt/index.php%3Fid=5&page=2", "/bkt/index.php%3Fid=5&page=2"),
            ("why?", "why?"),
            ("/bkt/k%3FX-Amz-Date=d&X-Amz-Signature=abc", "/bkt/k%3F..."),
            ("/bkt/k%3fAWSAccessKeyId%3Da%26Signature%3Dabc", "/bkt/k%3f..."),
            ("/bkt/k%253FX-Amz-Signature%253Dabc", "/bkt/k%253F..."),
            ("k?X-Amz-Security-Token=t", "k?..."),
        ] {
            assert_eq!(path(text), shown);
        }
    }
}
