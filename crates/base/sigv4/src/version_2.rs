//! Signature version 2, which older clients use: HMAC-SHA1 under the secret key itself.
//!
//! The signature covers the method, `Content-MD5`, `Content-Type`, the time, the bucket, the key,
//! `x-amz-*` headers and [`SUB_RESOURCES`]. It does not cover the host, the body or other
//! parameters. Source: S3 user guide, "Signing and authenticating REST requests".

use std::borrow::Cow;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha1::Sha1;

/// The query parameters that are signed: those that select the operation, and those that override
/// response headers. Anyone who has a signed URL can add other parameters.
pub const SUB_RESOURCES: [&str; 43] = [
    "accelerate",
    "acl",
    "analytics",
    "attributes",
    "cors",
    "defaultObjectAcl",
    "delete",
    "encryption",
    "intelligent-tiering",
    "inventory",
    "legal-hold",
    "lifecycle",
    "location",
    "logging",
    "metrics",
    "notification",
    "object-lock",
    "ownershipControls",
    "partNumber",
    "policy",
    "policyStatus",
    "publicAccessBlock",
    "replication",
    "requestPayment",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "restore",
    "retention",
    "select",
    "select-type",
    "storageClass",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
];

/// The signed parts of a request.
#[derive(Debug, Clone, Copy)]
pub struct SignedParts<'r> {
    /// The HTTP method.
    pub method: &'r str,
    /// The value of `Content-MD5`; empty if there is none.
    pub content_md5: &'r str,
    /// The value of `Content-Type`; empty if there is none.
    pub content_type: &'r str,
    /// `Expires` of a presigned URL, or else the `Date` header.
    pub time: &'r str,
    /// The `x-amz-*` headers, sorted by their lower-case names.
    pub headers: &'r [(String, String)],
    /// `/BUCKET/KEY`, escaped as it was sent.
    pub path: &'r str,
    /// Decoded names and values of the query.
    pub query: &'r [(Cow<'r, str>, Cow<'r, str>)],
}

impl SignedParts<'_> {
    /// The string to sign for this request.
    #[must_use]
    pub fn string_to_sign(&self) -> String {
        let mut text = [self.method, self.content_md5, self.content_type, self.time].join("\n");
        text.push('\n');
        for (name, value) in self.headers {
            text.extend([name, ":", value, "\n"]);
        }
        text.push_str(self.path);
        let signed = self.query.iter().filter(|(name, _)| SUB_RESOURCES.contains(&name.as_ref()));
        let mut signed: Vec<_> = signed.collect();
        signed.sort_by(|(one, _), (other, _)| one.cmp(other));
        for (at, (name, value)) in signed.into_iter().enumerate() {
            text.extend([if at == 0 { "?" } else { "&" }, name]);
            if !value.is_empty() {
                text.extend(["=", value]);
            }
        }
        text
    }
}

/// Whether `signature` was made with `secret` for `text`. The comparison takes constant time.
#[must_use]
pub fn verifies(secret: &str, text: &str, signature: &str) -> bool {
    let mac = Hmac::<Sha1>::new_from_slice(secret.as_bytes());
    let mut mac = mac.expect("HMAC takes keys of any length");
    mac.update(text.as_bytes());
    let said = BASE64_STANDARD.decode(signature);
    said.is_ok_and(|said| mac.verify_slice(&said).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The URL in AWS's "Query string request authentication alternative" verifies. The
    /// verification fails if a signed part changes.
    #[test]
    fn the_published_url() {
        let secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
        let published = SignedParts {
            method: "GET",
            content_md5: "",
            content_type: "",
            time: "1175139620",
            headers: &[],
            path: "/johnsmith/photos/puppy.jpg",
            query: &[],
        };
        let is_signed = |url: SignedParts<'_>| {
            verifies(secret, &url.string_to_sign(), "NpgCjnDzrM+WFzoENXmpNDUsSn8=")
        };
        assert!(is_signed(published));
        let acl = [("acl".into(), "".into())];
        let copied = [("x-amz-copy-source".to_owned(), "/other/key".to_owned())];
        for changed in [
            SignedParts { method: "PUT", ..published },
            SignedParts { time: "1175139621", ..published },
            SignedParts { path: "/johnsmith/photos/kitten.jpg", ..published },
            SignedParts { content_type: "text/html", ..published },
            SignedParts { query: &acl, ..published },
            SignedParts { headers: &copied, ..published },
        ] {
            assert!(!is_signed(changed), "{changed:?}");
        }
        assert!(!verifies(secret, &published.string_to_sign(), "no base64"));
        assert!(!verifies("another", &published.string_to_sign(), "NpgCjnDzrM+WFzoENXmpNDUsSn8="));
    }

    /// The string to sign contains the `x-amz-` headers and the sorted subresources, but no other
    /// query parameters.
    #[test]
    fn headers_and_parameters_have_their_place() {
        let pair = |name: &'static str, value: &'static str| (name.into(), value.into());
        let query = [
            pair("versionId", "null"),
            pair("prefix", "p"),
            pair("acl", ""),
            pair("response-content-type", "text/plain; charset=utf-8"),
        ];
        let headers = ["x-amz-acl", "x-amz-meta-a"].map(|name| (name.to_owned(), "v".to_owned()));
        let url = SignedParts {
            method: "PUT",
            content_md5: "md5",
            content_type: "text/x",
            time: "1",
            headers: &headers,
            path: "/b/a%20b",
            query: &query,
        };
        let expected = "PUT\nmd5\ntext/x\n1\nx-amz-acl:v\nx-amz-meta-a:v\n\
                        /b/a%20b?acl&response-content-type=text/plain; charset=utf-8&versionId=null";
        assert_eq!(url.string_to_sign(), expected);
    }
}
