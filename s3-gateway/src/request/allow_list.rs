//! The query parameters and `x-amz-*` headers that each operation accepts. A request with any
//! others is refused, because executing only a part of it would do something that the client did
//! not intend.
//!
//! s3s routes a request by the names that it knows and ignores the rest. For example, it does not
//! know annotations, so it routes `PUT /bucket/key?annotation` to PutObject, and the annotation
//! would replace the object. The gateway therefore checks every routed request against its
//! operation's lists (INV-GATE-3), and refuses operations that have none. The check runs after the
//! signature was verified and before the operation begins.
//!
//! | request | parameter | response |
//! |---|---|---|
//! | PUT, POST, DELETE | belongs to another S3 operation | 400 InvalidArgument |
//! | PUT, POST, DELETE | unknown | 501 NotImplemented |
//! | GET, HEAD | another subresource, written as `name` or `name=` | as above |
//! | GET, HEAD | any other, such as a cache buster | ignored, as S3 does |
//!
//! On PUT, POST and DELETE, `x-amz-*` headers and HTTP's conditional headers are checked in the
//! same way, because an ignored condition would look fulfilled. GET and HEAD change nothing, and
//! [`crate::request::validation`] refuses those of their headers that would change the response.

use holdfast_sigv4::version_2::SUB_RESOURCES;
use holdfast_types::replica;
use http::{HeaderMap, Method};
use s3s::{S3Result, access::S3AccessContext};

use crate::{
    error::{header_not_implemented, invalid, not_implemented},
    headers::{minio_extensions, replica::STATUS},
    query::{Pair, pairs},
    request::unserved,
};

/// The parameters and headers that an operation accepts.
struct AllowedNames {
    operation: &'static str,
    query: &'static [&'static str],
    /// The headers that a writing operation accepts besides [`HARMLESS`].
    headers: &'static [&'static [&'static str]],
}

/// Headers that every operation accepts. Most of them have no effect on the operation,
///
/// - because they describe only the transfer;
/// - because they ask for the default: [`crate::request::validation`] refuses other values, such as
///   `x-amz-storage-class: GLACIER`;
/// - or because they refer to something that does not exist here: annotations, MFA devices, or the
///   source of a request that is not a copy.
const HARMLESS: [&str; 22] = [
    "x-amz-api-version",
    "x-amz-bucket-namespace",
    // Only operations that could break a retention need this header, and they read it themselves.
    "x-amz-bypass-governance-retention",
    "x-amz-cf-id",
    "x-amz-checksum-mode",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-decoded-content-length",
    "x-amz-expected-bucket-owner",
    // A header of copies. s3fs and s3cmd send it with uploads, too.
    "x-amz-metadata-directive",
    "x-amz-mfa",
    "x-amz-object-annotation-directive",
    "x-amz-object-lock-event-hold",
    // Holdfast has no Requester Pays buckets.
    "x-amz-request-payer",
    "x-amz-sdk-checksum-algorithm",
    // Verified with the signature.
    "x-amz-security-token",
    "x-amz-server-side-encryption-bucket-key-enabled",
    "x-amz-source-expected-bucket-owner",
    "x-amz-storage-class",
    "x-amz-tagging-directive",
    "x-amz-trailer",
    "x-amz-user-agent",
];

/// Checksums of a body. [`crate::body::integrity_headers`] checks the algorithm.
const CHECKSUM: &[&str] = &["x-amz-checksum-*"];
/// Checksums that the server is to compute.
const ALGORITHM: &[&str] = &["x-amz-checksum-algorithm", "x-amz-checksum-type"];
/// Attributes of a new object. S3 ignores them on parts and completions, because the object gets
/// the attributes that its upload was created with.
const OBJECT: &[&str] = &[
    "x-amz-acl",
    "x-amz-grant-*",
    "x-amz-meta-*",
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-context",
    // Parts and completions do need the customer's key.
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-server-side-encryption-customer-key",
    "x-amz-server-side-encryption-customer-key-md5",
    "x-amz-tagging",
    "x-amz-website-redirect-location",
];
/// The headers that set an ACL.
const ACL: &[&str] = &["x-amz-acl", "x-amz-grant-*"];
const NEW_BUCKET: &[&str] = &["x-amz-bucket-object-lock-enabled", "x-amz-object-ownership"];
/// This confirmation has no effect, because root can always change a bucket's policy.
const CONFIRMED: &[&str] = &["x-amz-confirm-remove-self-bucket-access"];
/// The source of a copy.
const SOURCE: &[&str] = &[
    "x-amz-copy-source",
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-if-modified-since",
    "x-amz-copy-source-if-none-match",
    "x-amz-copy-source-if-unmodified-since",
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
];
/// Conditions on the object that is replaced.
const CONDITIONS: &[&str] = &["if-match", "if-none-match"];
const RANGE: &[&str] = &["x-amz-copy-source-range"];
const WHOLE: &[&str] = &["x-amz-mp-object-size"];
/// The conditions of DeleteObject. The operation itself refuses those that it does not support.
const DELETED: &[&str] = &["if-match", "x-amz-if-match-last-modified-time", "x-amz-if-match-size"];
/// An extension of MinIO. It has no effect, because creating a bucket that the caller already owns
/// succeeds anyway.
const FORCE_CREATE: &[&str] = &["x-minio-force-create"];
const FORCE_DELETE: &[&str] = &[minio_extensions::FORCE_DELETE];
const TRANSITION: &[&str] = &["x-amz-transition-default-minimum-object-size"];
const INITIATED: &[&str] = &["x-amz-if-match-initiated-time"];
/// A placeholder for reads, whose headers are not checked.
const READS: &[&[&str]] = &[];

const READ: &[&str] = &[
    "partNumber",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "versionId",
];
const RETENTION: &[&str] = &["retention", "versionId"];
const LEGAL_HOLD: &[&str] = &["legal-hold", "versionId"];
const PART: &[&str] = &["partNumber", "uploadId"];
/// `allow-unordered` is an extension of Ceph. An ordered listing satisfies it.
const LIST_1: &[&str] =
    &["allow-unordered", "delimiter", "encoding-type", "marker", "max-keys", "prefix"];
const LIST_2: &[&str] = &[
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "list-type",
    "max-keys",
    "prefix",
    "start-after",
];
const LIST_VERSIONS: &[&str] = &[
    "delimiter",
    "encoding-type",
    "key-marker",
    "max-keys",
    "prefix",
    "version-id-marker",
    "versions",
];
const LIST_UPLOADS: &[&str] = &[
    "delimiter",
    "encoding-type",
    "key-marker",
    "max-uploads",
    "prefix",
    "upload-id-marker",
    "uploads",
];
const LIST_BUCKETS: &[&str] = &["bucket-region", "continuation-token", "max-buckets", "prefix"];
const LIST_PARTS: &[&str] = &["encoding-type", "max-parts", "part-number-marker", "uploadId"];

/// The headers that carry a replica's identity and times.
const REPLICA: &[&str] = &[
    replica::REQUEST,
    replica::ORDER,
    replica::EXACT_ORDER,
    replica::MODIFIED,
    replica::ETAG,
    replica::READ_TIME,
    replica::OWNER,
    replica::TAGS_TIME,
    replica::ACL_TIME,
    replica::RETENTION_TIME,
    replica::LEGAL_HOLD_TIME,
    STATUS,
    // This size differs from the body's size only with SSE-C, whose other headers are refused.
    "x-minio-replication-actual-object-size",
];

/// The lists that replace those of [`OPERATIONS`] for replica writes. None accepts conditions.
const REPLICA_OPERATIONS: &[AllowedNames] = &[
    AllowedNames {
        operation: "PutObject",
        query: &["versionId"],
        headers: &[CHECKSUM, OBJECT, REPLICA, &[replica::CHECK]],
    },
    AllowedNames {
        operation: "CopyObject",
        query: &["versionId"],
        headers: &[OBJECT, REPLICA, &["x-amz-copy-source"]],
    },
    AllowedNames {
        operation: "DeleteObject",
        query: &["versionId"],
        headers: &[OBJECT, REPLICA, &[replica::DELETE_MARKER, replica::CHECK]],
    },
    AllowedNames {
        operation: "CreateMultipartUpload",
        query: &["uploads", "versionId"],
        headers: &[CHECKSUM, OBJECT, REPLICA],
    },
    AllowedNames {
        operation: "UploadPart",
        query: PART,
        headers: &[CHECKSUM, &[replica::REQUEST]],
    },
    AllowedNames {
        operation: "CompleteMultipartUpload",
        query: &["uploadId", "versionId"],
        headers: &[CHECKSUM, WHOLE, OBJECT, REPLICA, &[replica::SINGLE_PART]],
    },
];

/// The operations of [`crate::ops`], under the names that both s3s and S3 use.
#[rustfmt::skip]
const OPERATIONS: &[AllowedNames] = &[
    AllowedNames {
        operation: "CreateBucket",
        query: &[],
        headers: &[ACL, NEW_BUCKET, CHECKSUM, FORCE_CREATE],
    },
    AllowedNames { operation: "HeadBucket", query: &[], headers: READS },
    AllowedNames { operation: "ListBuckets", query: LIST_BUCKETS, headers: READS },
    AllowedNames { operation: "DeleteBucket", query: &[], headers: &[FORCE_DELETE] },
    AllowedNames { operation: "GetBucketLocation", query: &["location"], headers: READS },

    AllowedNames { operation: "PutObject", query: &[], headers: &[CHECKSUM, OBJECT, CONDITIONS] },
    AllowedNames { operation: "GetObject", query: READ, headers: READS },
    AllowedNames { operation: "HeadObject", query: READ, headers: READS },
    AllowedNames { operation: "GetObjectAttributes", query: &["attributes", "versionId"], headers: READS },
    AllowedNames { operation: "CopyObject", query: &[], headers: &[ALGORITHM, OBJECT, CONDITIONS, SOURCE] },
    AllowedNames { operation: "DeleteObject", query: &["versionId"], headers: &[DELETED, FORCE_DELETE] },
    AllowedNames { operation: "DeleteObjects", query: &["delete"], headers: &[CHECKSUM] },

    AllowedNames { operation: "ListObjects", query: LIST_1, headers: READS },
    AllowedNames { operation: "ListObjectsV2", query: LIST_2, headers: READS },
    AllowedNames { operation: "ListObjectVersions", query: LIST_VERSIONS, headers: READS },

    AllowedNames { operation: "CreateMultipartUpload", query: &["uploads"], headers: &[ALGORITHM, OBJECT] },
    AllowedNames { operation: "CompleteMultipartUpload", query: &["uploadId"], headers: &[CHECKSUM, OBJECT, WHOLE, CONDITIONS] },
    AllowedNames { operation: "AbortMultipartUpload", query: &["uploadId"], headers: &[INITIATED] },
    AllowedNames { operation: "ListMultipartUploads", query: LIST_UPLOADS, headers: READS },
    AllowedNames { operation: "UploadPart", query: PART, headers: &[CHECKSUM, OBJECT] },
    AllowedNames { operation: "UploadPartCopy", query: PART, headers: &[OBJECT, SOURCE, RANGE] },
    AllowedNames { operation: "ListParts", query: LIST_PARTS, headers: READS },

    AllowedNames { operation: "GetBucketAcl", query: &["acl"], headers: READS },
    AllowedNames { operation: "PutBucketAcl", query: &["acl"], headers: &[ACL, CHECKSUM] },
    AllowedNames { operation: "GetObjectAcl", query: &["acl", "versionId"], headers: READS },
    AllowedNames { operation: "PutObjectAcl", query: &["acl", "versionId"], headers: &[ACL, CHECKSUM] },
    AllowedNames { operation: "GetBucketPolicy", query: &["policy"], headers: READS },
    AllowedNames { operation: "GetBucketPolicyStatus", query: &["policyStatus"], headers: READS },
    AllowedNames { operation: "PutBucketPolicy", query: &["policy"], headers: &[CONFIRMED, CHECKSUM] },
    AllowedNames { operation: "DeleteBucketPolicy", query: &["policy"], headers: &[] },
    AllowedNames { operation: "GetPublicAccessBlock", query: &["publicAccessBlock"], headers: READS },
    AllowedNames { operation: "PutPublicAccessBlock", query: &["publicAccessBlock"], headers: &[CHECKSUM] },
    AllowedNames { operation: "DeletePublicAccessBlock", query: &["publicAccessBlock"], headers: &[] },
    AllowedNames { operation: "GetBucketOwnershipControls", query: &["ownershipControls"], headers: READS },
    AllowedNames { operation: "PutBucketOwnershipControls", query: &["ownershipControls"], headers: &[CHECKSUM] },
    AllowedNames { operation: "DeleteBucketOwnershipControls", query: &["ownershipControls"], headers: &[] },
    AllowedNames { operation: "GetBucketTagging", query: &["tagging"], headers: READS },
    AllowedNames { operation: "PutBucketTagging", query: &["tagging"], headers: &[CHECKSUM] },
    AllowedNames { operation: "DeleteBucketTagging", query: &["tagging"], headers: &[] },
    AllowedNames { operation: "GetObjectTagging", query: &["tagging", "versionId"], headers: READS },
    AllowedNames { operation: "PutObjectTagging", query: &["tagging", "versionId"], headers: &[CHECKSUM] },
    AllowedNames { operation: "DeleteObjectTagging", query: &["tagging", "versionId"], headers: &[] },
    AllowedNames { operation: "GetBucketEncryption", query: &["encryption"], headers: READS },
    AllowedNames { operation: "PutBucketEncryption", query: &["encryption"], headers: &[CHECKSUM] },
    AllowedNames { operation: "DeleteBucketEncryption", query: &["encryption"], headers: &[] },
    AllowedNames { operation: "GetBucketCors", query: &["cors"], headers: READS },
    AllowedNames { operation: "PutBucketCors", query: &["cors"], headers: &[CHECKSUM] },
    AllowedNames { operation: "DeleteBucketCors", query: &["cors"], headers: &[] },
    AllowedNames { operation: "GetBucketLifecycleConfiguration", query: &["lifecycle"], headers: READS },
    AllowedNames { operation: "PutBucketLifecycleConfiguration", query: &["lifecycle"], headers: &[CHECKSUM, TRANSITION] },
    AllowedNames { operation: "DeleteBucketLifecycle", query: &["lifecycle"], headers: &[] },

    AllowedNames { operation: "GetBucketVersioning", query: &["versioning"], headers: READS },
    AllowedNames { operation: "PutBucketVersioning", query: &["versioning"], headers: &[CHECKSUM] },

    AllowedNames { operation: "GetBucketLogging", query: &["logging"], headers: READS },
    AllowedNames { operation: "GetBucketNotificationConfiguration", query: &["notification"], headers: READS },
    AllowedNames { operation: "GetBucketRequestPayment", query: &["requestPayment"], headers: READS },
    AllowedNames { operation: "GetBucketAccelerateConfiguration", query: &["accelerate"], headers: READS },
    AllowedNames { operation: "GetBucketWebsite", query: &["website"], headers: READS },
    AllowedNames { operation: "GetBucketReplication", query: &["replication"], headers: READS },
    AllowedNames {
        operation: "PutBucketReplication",
        query: &["replication"],
        headers: &[CHECKSUM, &["x-amz-bucket-object-lock-token"]],
    },
    AllowedNames { operation: "GetObjectLockConfiguration", query: &["object-lock"], headers: READS },
    AllowedNames {
        operation: "PutObjectLockConfiguration",
        query: &["object-lock"],
        // S3 does not need this token to enable object lock on an existing bucket.
        headers: &[CHECKSUM, &["x-amz-bucket-object-lock-token"]],
    },
    AllowedNames { operation: "GetObjectRetention", query: RETENTION, headers: READS },
    AllowedNames { operation: "PutObjectRetention", query: RETENTION, headers: &[CHECKSUM] },
    AllowedNames { operation: "GetObjectLegalHold", query: LEGAL_HOLD, headers: READS },
    AllowedNames { operation: "PutObjectLegalHold", query: LEGAL_HOLD, headers: &[CHECKSUM] },

    AllowedNames { operation: "PutBucketLogging", query: &["logging"], headers: &[CHECKSUM] },
    AllowedNames {
        operation: "PutBucketNotificationConfiguration",
        query: &["notification"],
        headers: &[CHECKSUM, &["x-amz-skip-destination-validation"]],
    },
    AllowedNames {
        operation: "PutBucketRequestPayment",
        query: &["requestPayment"],
        headers: &[CHECKSUM],
    },

    AllowedNames { operation: "DeleteBucketWebsite", query: &["website"], headers: &[] },
    AllowedNames { operation: "DeleteBucketReplication", query: &["replication"], headers: &[] },

    AllowedNames { operation: "GetBucketAnalyticsConfiguration", query: &["analytics", "id"], headers: READS },
    AllowedNames { operation: "ListBucketAnalyticsConfigurations", query: &["analytics", "continuation-token"], headers: READS },
    AllowedNames { operation: "DeleteBucketAnalyticsConfiguration", query: &["analytics", "id"], headers: &[] },
    AllowedNames { operation: "GetBucketIntelligentTieringConfiguration", query: &["intelligent-tiering", "id"], headers: READS },
    AllowedNames { operation: "ListBucketIntelligentTieringConfigurations", query: &["intelligent-tiering", "continuation-token"], headers: READS },
    AllowedNames { operation: "DeleteBucketIntelligentTieringConfiguration", query: &["intelligent-tiering", "id"], headers: &[] },
    AllowedNames { operation: "GetBucketInventoryConfiguration", query: &["inventory", "id"], headers: READS },
    AllowedNames { operation: "ListBucketInventoryConfigurations", query: &["inventory", "continuation-token"], headers: READS },
    AllowedNames { operation: "DeleteBucketInventoryConfiguration", query: &["inventory", "id"], headers: &[] },
    AllowedNames { operation: "GetBucketMetricsConfiguration", query: &["metrics", "id"], headers: READS },
    AllowedNames { operation: "ListBucketMetricsConfigurations", query: &["metrics", "continuation-token"], headers: READS },
    AllowedNames { operation: "DeleteBucketMetricsConfiguration", query: &["metrics", "id"], headers: &[] },
];

/// The HTTP headers that a write must obey or refuse. `content-range` would mean that the body is
/// only a part of the object (RFC 9110, 14.5).
const HTTP: [&str; 6] = [
    "content-range",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
];

/// S3 parameters that none of [`OPERATIONS`] accepts. S3 would refuse them with a client error.
const OTHERS_OF_S3: [&str; 4] = ["restore", "select", "select-type", "torrent"];

/// Subresources of objects that are newer than [`SUB_RESOURCES`]. `test_unknown.py` fails when a
/// new release of boto3 can read a subresource that neither list has.
const NEWER_OF_OBJECTS: [&str; 3] = ["annotation", "part", "renameObject"];

/// Checks a request that s3s has routed.
pub(crate) fn check(context: &S3AccessContext<'_>) -> S3Result<()> {
    let query = pairs(context.uri().query().unwrap_or_default());
    judge(context.s3_op().name(), context.method(), &query, context.headers())
}

/// The operation's name as a static string, if the gateway serves it.
pub(crate) fn served(operation: &str) -> Option<&'static str> {
    OPERATIONS.iter().map(|takes| takes.operation).find(|name| *name == operation)
}

/// The parameters of all operations that are served.
#[cfg(test)]
pub(crate) fn all_parameters() -> impl Iterator<Item = &'static str> {
    OPERATIONS.iter().flat_map(|takes| takes.query).copied()
}

/// The names of all operations that are served.
#[cfg(test)]
pub(crate) fn all_served() -> impl Iterator<Item = &'static str> {
    OPERATIONS.iter().map(|takes| takes.operation)
}

fn judge(
    operation: &str,
    method: &Method,
    query: &[Pair<'_>],
    headers: &HeaderMap,
) -> S3Result<()> {
    let is_replica = minio_extensions::is_replica_write(headers);
    let of_replica = if is_replica { REPLICA_OPERATIONS } else { &[] };
    let takes = of_replica.iter().chain(OPERATIONS).find(|takes| takes.operation == operation);
    let takes = takes.ok_or_else(|| unserved::refused(operation))?;
    let reads = *method == Method::GET || *method == Method::HEAD;
    minio_extensions::check(reads, query, headers)?;
    for (name, value) in query {
        let is_ignored = may_stay(name) || (reads && !is_subresource(operation, name, value));
        if !is_ignored && !takes.query.contains(&name.as_ref()) {
            return Err(unwanted(operation, name, is_of_s3(name), "query parameter"));
        }
    }
    if reads {
        return refuse_list_type(operation, query);
    }
    refuse_another_meaning(operation, query)?;
    refuse_headers(takes, headers)
}

/// Whether every operation accepts a parameter: those of signatures, headers that were moved into
/// the query, the SDKs' `x-id`, and `response-*` (Bun adds them to presigned uploads).
fn may_stay(name: &str) -> bool {
    let is_header = name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"));
    let overrides_response = name.starts_with("response-") && READ.contains(&name);
    is_header || name == "x-id" || overrides_response
}

/// Whether a parameter of a read selects an operation. For an object only known names do, because
/// web pages add all kinds of words to object URLs. For other reads any word does, because S3 adds
/// bucket subresources every year. If such a word were ignored, the response would be a listing,
/// which SDKs would parse as an empty configuration.
fn is_subresource(operation: &str, name: &str, value: &str) -> bool {
    if !value.is_empty() {
        return false;
    }
    if matches!(operation, "GetObject" | "HeadObject") {
        return SUB_RESOURCES.contains(&name) || NEWER_OF_OBJECTS.contains(&name);
    }
    name.len() >= "acl".len() && name.bytes().all(|it| it.is_ascii_alphabetic() || it == b'-')
}

/// Refuses a request whose `x-id`, in which SDKs name the intended operation, differs from the
/// routed operation. A newer operation may differ from an older one only in something that s3s does
/// not read.
fn refuse_another_meaning(operation: &str, query: &[Pair<'_>]) -> S3Result<()> {
    match query.iter().find(|(name, value)| name == "x-id" && value != operation) {
        Some((_, meant)) => Err(not_implemented(&format!("{meant}, requested as {operation},"))),
        None => Ok(()),
    }
}

/// Refuses an invalid `list-type`, such as 3, which s3s would serve as version 1.
fn refuse_list_type(operation: &str, query: &[Pair<'_>]) -> S3Result<()> {
    if operation == "ListObjects" && query.iter().any(|(name, _)| name == "list-type") {
        return Err(invalid("InvalidArgument", "list-type must be 2 and appear only once"));
    }
    Ok(())
}

fn refuse_headers(takes: &AllowedNames, headers: &HeaderMap) -> S3Result<()> {
    let names = headers.keys().map(http::HeaderName::as_str);
    let judged = names.filter(|name| is_s3_header(name) || HTTP.contains(name));
    let taken = |name: &str| takes.headers.iter().any(|group| holds(group, name));
    let Some(name) = judged.filter(|name| !HARMLESS.contains(name)).find(|name| !taken(name))
    else {
        return Ok(());
    };
    let of_s3 = !HTTP.contains(&name)
        && OPERATIONS.iter().flat_map(|takes| takes.headers).any(|group| holds(group, name));
    Err(unwanted(takes.operation, name, of_s3, "header"))
}

/// Whether a header belongs to S3 or MinIO rather than to HTTP.
pub(crate) fn is_s3_header(name: &str) -> bool {
    name.starts_with("x-amz-") || name.starts_with("x-minio-")
}

/// Whether `name` is in `group`, where a trailing `*` matches any suffix.
fn holds(group: &[&str], name: &str) -> bool {
    group.iter().any(|held| match held.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => *held == name,
    })
}

fn is_of_s3(name: &str) -> bool {
    // On an object, `encryption` selects UpdateObjectEncryption, which s3s does not know.
    name != "encryption"
        && (OPERATIONS.iter().any(|takes| takes.query.contains(&name))
            || OTHERS_OF_S3.contains(&name))
}

fn unwanted(operation: &str, name: &str, of_s3: bool, kind: &str) -> s3s::S3Error {
    if !of_s3 {
        let what = format!("{kind} {name:?} of {operation}");
        return match kind {
            "header" => header_not_implemented(&what),
            _ => not_implemented(&what),
        };
    }
    let hint = match name {
        "partNumber" | "uploadId" => ": a part of an upload needs both partNumber and uploadId",
        _ => "",
    };
    invalid("InvalidArgument", format!("{operation} does not take the {kind} {name}{hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(operation: &str, method: &Method, query: &str, headers: &[&'static str]) -> String {
        let value = || http::HeaderValue::from_static("x");
        let headers = headers.iter().map(|name| (name.parse().expect("a name"), value()));
        let headers: HeaderMap = headers.collect();
        match judge(operation, method, &pairs(query), &headers) {
            Ok(()) => String::new(),
            Err(error) => error.code().as_str().to_owned(),
        }
    }

    /// Goal: every operation that is served has an allow list, and every allow list has an
    /// operation. Method: parse the table of operations from its source text.
    #[test]
    fn every_operation_has_its_list() {
        let code = include_str!("../ops/mod.rs").lines().filter(|line| !line.starts_with("//"));
        let served = code.filter_map(|line| {
            let (_, input) = line.split_once(": ")?;
            Some(input.split_once("Input => ")?.0)
        });
        let served: Vec<&str> = served.collect();
        let listed: Vec<&str> = OPERATIONS.iter().map(|takes| takes.operation).collect();
        assert_eq!(served, listed);
    }

    /// Goal: every header that SDKs may send is accepted, or is refused as a known unsupported
    /// feature. Method: the headers in the SDKs' newest model of the S3 API.
    #[test]
    fn headers_of_the_newest_model_are_known() {
        let model = include_str!("../../tests/gateway/data/headers.txt");
        for line in model.lines().filter(|line| !line.starts_with('#')) {
            let mut words = line.split(' ');
            let operation = words.next().expect("a name");
            for name in words {
                let header = name.strip_prefix("x-amz-").unwrap_or_default();
                let is_refused = crate::request::validation::unsupported(header, "x").is_some();
                let judged = judged(operation, &Method::PUT, "", &[name]);
                assert!(is_refused || judged.is_empty(), "{operation} {name}: {judged}");
            }
        }
    }

    /// Goal: an operation refuses parameters that request another operation. Method: a table of
    /// names.
    #[test]
    fn parameters_of_other_operations_are_refused() {
        let (put, delete, get) = (Method::PUT, Method::DELETE, Method::GET);
        let rows = [
            ("PutObject", &put, "", ""),
            ("PutObject", &put, "x-id=PutObject&X-Amz-Date=d&x-amz-meta-a=b", ""),
            ("PutObject", &put, "x-id=PutObjectNote", "NotImplemented"),
            ("PutObject", &put, "annotation&annotationName=n", "NotImplemented"),
            ("PutObject", &put, "v=2", "NotImplemented"),
            ("PutObject", &put, "response-content-type=text/plain", ""),
            ("PutObject", &put, "response-invented=1", "NotImplemented"),
            ("PutObject", &put, "uploadId=u", "InvalidArgument"),
            ("PutObject", &put, "versionId=v", "InvalidArgument"),
            ("UploadPart", &put, "uploadId=u&partNumber=1", ""),
            ("DeleteObject", &delete, "versionId=v", ""),
            ("DeleteObject", &delete, "acl", "InvalidArgument"),
            ("DeleteObject", &delete, "legal-hold=", "InvalidArgument"),
            ("DeleteBucket", &delete, "versioning", "InvalidArgument"),
            ("DeleteObjectTagging", &delete, "tagging", ""),
            ("PutObjectTagging", &put, "tagging", ""),
            ("RestoreObject", &Method::POST, "restore", "NotImplemented"),
            ("GetObject", &get, "v=2&utm_source=x&prefix=p", ""),
            ("GetObject", &get, "x-id=Another&versionId", ""),
            ("GetObject", &get, "annotation&annotationName=n", "NotImplemented"),
            ("GetObject", &get, "1723456789&v=&download&id=", ""),
            ("PutObject", &put, "1723456789", "NotImplemented"),
            ("ListObjects", &get, "1723456789&v=", ""),
            ("ListObjects", &get, "invented-tomorrow", "NotImplemented"),
            ("GetObject", &get, "uploads=", "InvalidArgument"),
            ("ListObjects", &get, "events=s3:ObjectCreated:*&ping=10", "NotImplemented"),
            ("ListObjects", &get, "replication-metrics=2", "NotImplemented"),
            ("ListObjects", &get, "list-type=3", "InvalidArgument"),
            ("ListObjects", &get, "prefix&marker=", ""),
        ];
        for (operation, method, query, code) in rows {
            assert_eq!(judged(operation, method, query, &[]), code, "{operation} {query}");
        }
    }

    /// Goal: a write never ignores a header that requests a feature. Method: a table of names.
    #[test]
    fn headers_of_other_operations_are_refused() {
        let (put, get) = (Method::PUT, Method::GET);
        let rows = [
            ("PutObject", &put, "x-amz-meta-colour", ""),
            ("PutObject", &put, "x-amz-checksum-crc32", ""),
            ("PutObject", &put, "if-none-match", ""),
            ("PutObject", &put, "if-unmodified-since", "NotImplemented"),
            ("PutObject", &put, "content-range", "NotImplemented"),
            ("PutObject", &put, "x-amz-invented-tomorrow", "NotImplemented"),
            ("PutObject", &put, "x-minio-source-mtime", "NotImplemented"),
            ("DeleteObject", &Method::DELETE, "x-minio-force-delete", ""),
            ("PutObject", &put, "x-amz-copy-source-range", "InvalidArgument"),
            ("UploadPart", &put, "x-amz-meta-colour", ""),
            ("DeleteObject", &Method::DELETE, "x-amz-meta-colour", "InvalidArgument"),
            ("UploadPart", &put, "if-match", "NotImplemented"),
            ("CreateBucket", &put, "x-amz-bucket-namespace", ""),
            ("CopyObject", &put, "x-amz-object-annotation-directive", ""),
            ("PutObject", &put, "x-amz-metadata-directive", ""),
            ("PutObject", &put, "x-amz-grant-read", ""),
            ("CreateBucket", &put, "x-amz-object-ownership", ""),
            ("PutBucketCors", &put, "x-amz-acl", "InvalidArgument"),
            ("DeleteObject", &Method::DELETE, "x-amz-tagging", "InvalidArgument"),
            ("GetObject", &get, "x-amz-invented-tomorrow", ""),
            ("GetObject", &get, "if-modified-since", ""),
        ];
        for (operation, method, name, code) in rows {
            assert_eq!(judged(operation, method, "", &[name]), code, "{operation} {name}");
        }
    }
}
