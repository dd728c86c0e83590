//! The two ways to read a policy: AWS's and MinIO's.
//!
//! Both use the same JSON, but MinIO checks other actions for some requests, matches resources
//! differently, and gives some condition keys other values. Sources: `cmd/auth-handler.go`,
//! `cmd/bucket-policy.go` and the handlers in minio/minio, and `policy/` in minio/pkg v3.1.3.

use serde::{Deserialize, Serialize};

use crate::ask::{PermissionQuery, Principal};

/// The rules by which a policy is evaluated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Dialect {
    /// The default for policies set through S3, STS and adminctl.
    #[default]
    Aws,
    /// For policies written for MinIO, such as those from its admin API, archives or Helm chart.
    Minio,
}

/// Whether an operation creates an object, or starts to.
pub(crate) fn writes_object(operation: &str) -> bool {
    matches!(
        operation,
        "PutObject" | "CopyObject" | "CreateMultipartUpload" | "CompleteMultipartUpload"
    )
}

/// The values that a condition key has in MinIO, which ignores the prefix of a key: `aws:groups`,
/// `jwt:groups` and `ldap:groups` are the same there.
pub(crate) fn minio_values(ask: &PermissionQuery<'_>, key: &str) -> Option<Vec<String>> {
    let either = |first, second| ask.values(first).or_else(|| ask.values(second));
    let name = || either("aws:username", "aws:principalaccount").or_else(empty);
    let is_presigned =
        || ask.values("s3:authtype").is_some_and(|kind| kind == ["REST-QUERY-STRING"]);
    match key {
        "aws:groups" | "jwt:groups" | "ldap:groups" => {
            either("jwt:groups", "aws:groups").or_else(|| ask.values("ldap:groups"))
        }
        "aws:username" | "ldap:username" => ask.values("ldap:username").or_else(name),
        "aws:userid" => ask.values("ldap:user").or_else(name),
        "sts:durationseconds" | "svc:durationseconds" => {
            either("sts:durationseconds", "svc:durationseconds")
        }
        "aws:principaltype"
            if matches!(ask.principal, Principal::User(_)) && ask.facts.has_derived_key() =>
        {
            Some(vec!["AssumedRole".to_owned()])
        }
        "aws:referer"
        | "aws:useragent"
        | "s3:versionid"
        | "s3:authtype"
        | "s3:signatureversion" => ask.values(key).or_else(empty),
        "s3:signatureage" => ask.values(key).filter(|_| is_presigned()),
        "s3:x-amz-content-sha256" => ask.values(key).filter(|_| !is_presigned()),
        // MinIO compares the header as it was sent, and only some clients send a leading slash.
        "s3:x-amz-copy-source" => {
            let source = ask.values(key)?.pop()?;
            Some(vec![format!("/{source}"), source])
        }
        _ => match key.strip_prefix("s3:existingobjecttag/") {
            // For a write MinIO looks at the tags of the new object.
            Some(tag) if sets_tags(ask) => ask.values(&format!("s3:requestobjecttag/{tag}")),
            _ => ask.values(key),
        },
    }
}

/// Whether MinIO treats the tags in this request as if they were the existing object's tags.
pub(crate) fn sets_tags(ask: &PermissionQuery<'_>) -> bool {
    writes_object(ask.facts.operation()) && !ask.action.starts_with("s3:Get")
}

/// MinIO sets some keys for every request, to the empty string if the request has no value.
fn empty() -> Option<Vec<String>> {
    Some(vec![String::new()])
}
