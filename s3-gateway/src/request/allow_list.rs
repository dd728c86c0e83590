//! Refuses a request if ignoring one of its query parameters or headers would change its meaning
//! (INV-GATE-3). Everything else that an operation does not evaluate is ignored, as S3 does.
//!
//! s3s routes a request by the names that it knows. For example, it does not know annotations, so
//! it routes `PUT /bucket/key?annotation` to PutObject, and the annotation would replace the
//! object. This check runs after routing, and before the operation begins. It never sees the
//! names that [`crate::request::ignored`] has removed.
//!
//! | request | has | response |
//! |---|---|---|
//! | any | a subresource of another operation | 400 InvalidArgument |
//! | any | an unknown subresource, which is a word without a value | 501 NotImplemented |
//! | write | a significant parameter or header of another operation | 400 InvalidArgument |
//! | write | any other [significant](crate::headers::significance) one | 501 NotImplemented |
//!
//! GetObject and HeadObject are exempt from the second row: they ignore words that are not
//! subresources of S3. Unknown headers of GET and HEAD are ignored, because reads change nothing.
//! [`crate::request::validation`] refuses the headers of some unsupported features for all methods.

use holdfast_sigv4::version_2::SUB_RESOURCES;
use holdfast_types::replica;
use http::{HeaderMap, Method};
use s3s::{S3Error, S3Result, access::S3AccessContext};

use crate::{
    activity::shown::OF_LISTS,
    error::{header_not_implemented, invalid, not_implemented},
    headers::{minio_extensions, significance::is_significant},
    query::{Pair, pairs},
};

/// The operations that no subresource selects. s3s falls back to them.
const PLAIN: [&str; 11] = [
    "CopyObject",
    "CreateBucket",
    "DeleteBucket",
    "DeleteObject",
    "GetObject",
    "HeadBucket",
    "HeadObject",
    "ListBuckets",
    "ListObjects",
    "ListObjectsV2",
    "PutObject",
];

/// Subresources of objects that are newer than [`SUB_RESOURCES`]. `test_unknown.py` fails when a
/// new release of boto3 can read a subresource that neither list has.
const NEWER_OF_OBJECTS: [&str; 3] = ["annotation", "part", "renameObject"];

/// The ordinary writes that take a `versionId`. *Replica writes* can take one too: they store a
/// version under the ID and time that it has in another store.
const OF_VERSIONS: [&str; 7] = [
    "DeleteObject",
    "DeleteObjectTagging",
    "PutObjectAcl",
    "PutObjectLegalHold",
    "PutObjectRetention",
    "PutObjectTagging",
    "RestoreObject",
];

/// The operations that create an object. Requests that upload a part or complete an upload are
/// included because they need the customer's SSE-C key. S3 ignores the other object attributes in
/// those requests, because the object gets the attributes that its upload was created with.
const UPLOADS: &[&str] = &[
    "CompleteMultipartUpload",
    "CopyObject",
    "CreateMultipartUpload",
    "PutObject",
    "UploadPart",
    "UploadPartCopy",
];

/// Headers that look significant, and that every write accepts.
const EVERYWHERE: &[&str] = &[
    // The gateway evaluates these for every operation.
    "x-amz-content-sha256",
    "x-amz-expected-bucket-owner",
    "x-amz-source-expected-bucket-owner",
    // [`crate::request::validation`] refuses the unsupported values of these headers.
    "x-amz-object-annotation-directive",
    "x-amz-object-lock-event-hold",
    // These state a preference, or permit something that the operation may not need.
    "x-amz-bucket-object-lock-token",
    "x-amz-bypass-governance-retention",
    "x-amz-checksum-algorithm",
    "x-amz-checksum-mode",
    "x-amz-checksum-type",
    "x-amz-mfa",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-server-side-encryption-bucket-key-enabled",
    "x-minio-force-create",
    // These describe the client or its data.
    "x-amz-api-version",
    "x-amz-client-version",
    "x-amz-expires",
    "x-amz-sdk-version",
    "x-minio-deployment-id",
];

/// The headers for the ACL of an object or bucket.
pub(super) const ACL: &[&str] = &[
    "x-amz-acl",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
];

/// The headers for the settings of a new bucket.
pub(super) const BUCKET: &[&str] = &["x-amz-bucket-object-lock-enabled", "x-amz-object-ownership"];

/// The headers for a new object's lock and encryption.
pub(super) const OBJECT: &[&str] = &[
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-context",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-server-side-encryption-customer-key",
    "x-amz-server-side-encryption-customer-key-md5",
];

/// The source of a copy.
pub(super) const SOURCE: &[&str] = &[
    "x-amz-copy-source",
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-if-modified-since",
    "x-amz-copy-source-if-none-match",
    "x-amz-copy-source-if-unmodified-since",
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
];

/// Groups of headers, each with the operations that accept it.
type HeaderTable = [(&'static [&'static str], &'static [&'static str])];

/// The headers that both ordinary writes and replica writes accept.
const OF_WRITES: &HeaderTable = &[
    (OBJECT, UPLOADS),
    (ACL, UPLOADS),
    // The Java SDK 1.x sends the headers of a HEAD response back as an object's metadata.
    (&["x-amz-version-id"], UPLOADS),
    (&["x-amz-mp-object-size"], &["CompleteMultipartUpload"]),
    (ACL, &["CreateBucket", "PutBucketAcl", "PutObjectAcl"]),
    (BUCKET, &["CreateBucket"]),
];

/// The headers that ordinary writes accept in addition to [`OF_WRITES`]. An operation's handler may
/// still refuse a conditional header that it does not support.
const OF_CLIENTS: &HeaderTable = &[
    (
        &["if-match", "if-none-match"],
        &["CompleteMultipartUpload", "CopyObject", "CreateMultipartUpload", "PutObject"],
    ),
    (SOURCE, &["CopyObject", "UploadPartCopy"]),
    (&["x-amz-copy-source-range"], &["UploadPartCopy"]),
    (&["if-match", "x-amz-if-match-last-modified-time", "x-amz-if-match-size"], &["DeleteObject"]),
    (&["x-amz-if-match-initiated-time"], &["AbortMultipartUpload"]),
    (&[minio_extensions::FORCE_DELETE], &["DeleteBucket", "DeleteObject"]),
];

/// The operations that store a replica's identity and times.
const REPLICA_WRITES: &[&str] = &[
    "CompleteMultipartUpload",
    "CopyObject",
    "CreateMultipartUpload",
    "DeleteObject",
    "PutObject",
];

/// The headers that replica writes accept in addition to [`OF_WRITES`].
const OF_REPLICAS: &HeaderTable = &[
    (
        &[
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
            // This header can be ignored, because it differs from the body's size only with SSE-C.
            // MinIO's SSE-C replicas are refused because of their other headers.
            "x-minio-replication-actual-object-size",
        ],
        REPLICA_WRITES,
    ),
    (&[replica::REQUEST], &["UploadPart"]),
    (&["x-amz-copy-source"], &["CopyObject"]),
    (OBJECT, &["DeleteObject"]),
    (ACL, &["DeleteObject"]),
    (&[replica::DELETE_MARKER, "x-amz-version-id"], &["DeleteObject"]),
    (&[replica::CHECK], &["DeleteObject", "PutObject"]),
    (&[replica::SINGLE_PART], &["CompleteMultipartUpload"]),
];

/// Checks a request that s3s has routed to a supported operation.
pub(crate) fn check(context: &S3AccessContext<'_>) -> S3Result<()> {
    let query = pairs(context.uri().query().unwrap_or_default());
    judge(context.s3_op().name(), context.method(), &query, context.headers())
}

fn judge(
    operation: &str,
    method: &Method,
    query: &[Pair<'_>],
    headers: &HeaderMap,
) -> S3Result<()> {
    let reads = *method == Method::GET || *method == Method::HEAD;
    minio_extensions::check(reads, query, headers)?;
    check_subresources(operation, reads, query)?;
    if reads {
        return refuse_list_type(operation, query);
    }
    let is_replica = minio_extensions::is_replica_write(headers)
        && (REPLICA_WRITES.contains(&operation) || operation == "UploadPart");
    for (name, value) in query {
        check_parameter(operation, is_replica, name, value)?;
    }
    headers.keys().try_for_each(|name| check_header(operation, is_replica, name.as_str()))
}

/// Checks that a query has no subresource but the one that selected its operation. The selecting
/// subresource must be in [`SUB_RESOURCES`], the list that Signature Version 2 signs. Otherwise the
/// holder of a Version 2 presigned URL could change the operation.
fn check_subresources(operation: &str, reads: bool, query: &[Pair<'_>]) -> S3Result<()> {
    let is_plain = PLAIN.contains(&operation);
    let mut selecting = None;
    for (name, value) in query {
        let name = name.as_ref();
        let is_known = SUB_RESOURCES.contains(&name) || NEWER_OF_OBJECTS.contains(&name);
        let is_subresource = match operation {
            _ if !reads => is_subresource_of_write(name, value),
            _ if is_argument(name) || OF_LISTS.contains(&name) => false,
            // Web pages add all kinds of words to the URLs of objects.
            "GetObject" | "HeadObject" => is_known && value.is_empty(),
            // If an unknown subresource were ignored, the client would get a listing of the bucket,
            // and would parse it as an empty configuration.
            _ => (is_known && !is_plain) || (is_word(name) && value.is_empty()),
        };
        if !is_subresource {
            continue;
        }
        // On an object, `encryption` selects UpdateObjectEncryption, which s3s does not know.
        if !SUB_RESOURCES.contains(&name) || (is_plain && name == "encryption") {
            return Err(unknown_parameter(operation, name));
        }
        if is_plain {
            return Err(misplaced(operation, "query parameter", name));
        }
        let first = *selecting.get_or_insert(name);
        if first != name {
            let message = format!("the subresources {first} and {name} cannot be combined");
            return Err(invalid("InvalidArgument", message));
        }
    }
    Ok(())
}

/// Whether a parameter only passes a value to an operation, instead of selecting the operation.
fn is_argument(name: &str) -> bool {
    matches!(name, "partNumber" | "versionId" | "x-id") || name.starts_with("response-")
}

/// Whether a name looks like a subresource. A fixed list is not enough, because S3 adds
/// subresources every year.
fn is_word(name: &str) -> bool {
    name.len() >= "acl".len() && name.bytes().all(|it| it.is_ascii_alphabetic() || it == b'-')
}

/// Whether a parameter of a write may select an operation. If such a parameter were ignored, the
/// write would replace or delete its object. Cache busters such as `v` and `1723456789` select no
/// operation.
pub(super) fn is_subresource_of_write(name: &str, value: &str) -> bool {
    let is_known = SUB_RESOURCES.contains(&name) || NEWER_OF_OBJECTS.contains(&name);
    let is_name = name.len() >= "acl".len() && name.contains(char::is_alphabetic);
    !is_argument(name) && (is_known || (is_name && value.is_empty()))
}

/// Checks a parameter of a write, whose subresource has been checked.
fn check_parameter(operation: &str, is_replica: bool, name: &str, value: &str) -> S3Result<()> {
    let is_taken = match name {
        "versionId" if is_replica => operation != "UploadPart",
        "versionId" => OF_VERSIONS.contains(&operation),
        "partNumber" => operation.starts_with("UploadPart"),
        // SDKs name the intended operation in `x-id`. s3s may route a newer operation to an older
        // one, if their requests differ only in something that s3s does not read.
        "x-id" if value != operation => {
            return Err(not_implemented(&format!("{value}, requested as {operation},")));
        }
        // Bun adds `response-*` to presigned uploads.
        _ if SUB_RESOURCES.contains(&name) || name.starts_with("response-") => true,
        _ => {
            let is_misspelled = SUB_RESOURCES.iter().any(|known| letters(known).eq(letters(name)));
            if is_misspelled || is_significant(name) {
                return Err(unknown_parameter(operation, name));
            }
            true
        }
    };
    if is_taken { Ok(()) } else { Err(misplaced(operation, "query parameter", name)) }
}

/// A name without its letter case and separators, so that `upload-id` equals `uploadId`.
fn letters(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase())
}

/// Refuses an invalid `list-type`, such as 3, which s3s would serve as version 1.
fn refuse_list_type(operation: &str, query: &[Pair<'_>]) -> S3Result<()> {
    if operation == "ListObjects" && query.iter().any(|(name, _)| name == "list-type") {
        return Err(invalid("InvalidArgument", "list-type must be 2 and appear only once"));
    }
    Ok(())
}

/// Checks a header of a write.
fn check_header(operation: &str, is_replica: bool, name: &str) -> S3Result<()> {
    // `content-range` would mean that the body is only a part of the object (RFC 9110, 14.5).
    let is_of_http = name.starts_with("if-") || name == "content-range";
    if !(is_of_http || is_s3_header(name))
        || name.starts_with("x-amz-meta-")
        || EVERYWHERE.contains(&name)
    {
        return Ok(());
    }
    if name.starts_with("x-amz-checksum-") {
        // Copies have no body to compare with a checksum. For other operations,
        // [`crate::body::integrity_headers`] refuses unknown algorithms.
        let is_unverified = matches!(operation, "CopyObject" | "UploadPartCopy");
        return if is_unverified { Err(misplaced(operation, "header", name)) } else { Ok(()) };
    }
    let rows = OF_WRITES.iter().chain(if is_replica { OF_REPLICAS } else { OF_CLIENTS });
    let mut rows = rows.filter(|(group, _)| group.contains(&name)).peekable();
    let is_known = rows.peek().is_some();
    if rows.any(|(_, operations)| operations.contains(&operation)) {
        Ok(())
    } else if is_known && !is_of_http {
        Err(misplaced(operation, "header", name))
    } else if is_significant(name) {
        Err(header_not_implemented(&format!("header {name:?} of {operation}")))
    } else {
        Ok(())
    }
}

/// Whether a header belongs to S3 or MinIO rather than to HTTP.
pub(crate) fn is_s3_header(name: &str) -> bool {
    name.starts_with("x-amz-") || name.starts_with("x-minio-")
}

fn unknown_parameter(operation: &str, name: &str) -> S3Error {
    not_implemented(&format!("query parameter {name:?} of {operation}"))
}

fn misplaced(operation: &str, kind: &str, name: &str) -> S3Error {
    let hint = match name {
        "partNumber" | "uploadId" => ": a part of an upload needs both partNumber and uploadId",
        _ => "",
    };
    invalid("InvalidArgument", format!("{operation} does not take the {kind} {name}{hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ops, request::unserved};

    fn judged(operation: &str, method: &Method, query: &str, headers: &[&'static str]) -> String {
        let value = || http::HeaderValue::from_static("x");
        let headers = headers.iter().map(|name| (name.parse().expect("a name"), value()));
        let headers: HeaderMap = headers.collect();
        let served = ops::served(operation).ok_or_else(|| unserved::refused(operation));
        match served.and_then(|_| judge(operation, method, &pairs(query), &headers)) {
            Ok(()) => String::new(),
            Err(error) => error.code().as_str().to_owned(),
        }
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

    /// Goal: the holder of a Version 2 URL cannot turn it into another operation. Method: a
    /// subresource that this version does not sign is refused, whichever operation it selects.
    #[test]
    fn what_chooses_an_operation_is_signed() {
        for (operation, _) in ops::all_served() {
            for method in [Method::GET, Method::PUT] {
                let code = judged(operation, &method, "renameObject", &[]);
                assert_eq!(code, "NotImplemented", "{operation}");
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
            ("PutObject", &put, "v=2&id=7&utm_source=x&trace-id=1", ""),
            ("PutObject", &put, "invented", "NotImplemented"),
            ("PutObject", &put, "invented_v2=", "NotImplemented"),
            ("PutObject", &put, "append=true", "NotImplemented"),
            ("PutObject", &put, "ifGenerationMatch=0", "NotImplemented"),
            ("PutObject", &put, "restore=1", "InvalidArgument"),
            ("PutObjectAcl", &put, "acl=1&tagging=1", "InvalidArgument"),
            ("PutObjectAcl", &put, "acl&invented", "NotImplemented"),
            ("DeleteObject", &delete, "dryRun=true", "NotImplemented"),
            ("DeleteObject", &delete, "uploadid=u", "NotImplemented"),
            ("DeleteObject", &delete, "upload_id=u", "NotImplemented"),
            ("PutObject", &put, "part-number=1&upload-id=u", "NotImplemented"),
            ("DeleteBucket", &delete, "prefix=a", "NotImplemented"),
            ("DeleteBucketMetricsConfiguration", &delete, "metrics&id=a", ""),
            ("AbortMultipartUpload", &delete, "uploadId=u&partNumber=1", "InvalidArgument"),
            ("PutObject", &put, "response-content-type=text/plain", ""),
            ("PutObject", &put, "response-expires=1", ""),
            ("PutObject", &put, "uploadId=u", "InvalidArgument"),
            ("PutObject", &put, "versionId=v", "InvalidArgument"),
            ("UploadPart", &put, "uploadId=u&partNumber=1", ""),
            ("DeleteObject", &delete, "versionId=v", ""),
            ("DeleteObject", &delete, "acl", "InvalidArgument"),
            ("DeleteObject", &delete, "legal-hold=", "InvalidArgument"),
            ("DeleteBucket", &delete, "versioning", "InvalidArgument"),
            ("DeleteObjectTagging", &delete, "tagging", ""),
            ("PutObjectTagging", &put, "tagging", ""),
            ("RestoreObject", &Method::POST, "restore&versionId=v", ""),
            ("GetObject", &get, "v=2&utm_source=x&prefix=p", ""),
            ("GetObject", &get, "x-id=Another&versionId", ""),
            ("GetObject", &get, "annotation&annotationName=n", "NotImplemented"),
            ("GetObject", &get, "1723456789&v=&download&id=", ""),
            ("PutObject", &put, "1723456789", ""),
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
            ("PutObject", &put, "x-amz-invented-tomorrow", ""),
            ("PutObject", &put, "if-invented", "NotImplemented"),
            ("PutObject", &put, "x-amz-if-invented", "NotImplemented"),
            ("PutObject", &put, "x-amz-server-side-encryption-invented", "NotImplemented"),
            ("PutObject", &put, "x-amz-object-lock-invented", "NotImplemented"),
            ("PutObject", &put, "x-amz-acl-invented", "NotImplemented"),
            ("PutObject", &put, "x-amz-rename-source", "NotImplemented"),
            ("PutObject", &put, "x-amz-expected-invented", "NotImplemented"),
            ("PutObject", &put, "x-amz-meta-lock", ""),
            ("PutObject", &put, "x-minio-meta-colour", "NotImplemented"),
            ("CopyObject", &put, "x-amz-checksum-crc32", "InvalidArgument"),
            ("CopyObject", &put, "x-amz-version-id", ""),
            ("CopyObject", &put, "x-amz-replication-status", ""),
            ("DeleteObject", &Method::DELETE, "x-amz-version-id", "InvalidArgument"),
            ("PutObject", &put, "x-minio-source-mtime", "NotImplemented"),
            ("DeleteObject", &Method::DELETE, "x-minio-force-delete", ""),
            ("PutObject", &put, "x-amz-copy-source-range", "InvalidArgument"),
            ("UploadPart", &put, "x-amz-meta-colour", ""),
            ("DeleteObject", &Method::DELETE, "x-amz-meta-colour", ""),
            ("UploadPart", &put, "if-match", "NotImplemented"),
            ("CreateBucket", &put, "x-amz-bucket-namespace", ""),
            ("CopyObject", &put, "x-amz-object-annotation-directive", ""),
            ("PutObject", &put, "x-amz-metadata-directive", ""),
            ("PutObject", &put, "x-amz-grant-read", ""),
            ("CreateBucket", &put, "x-amz-object-ownership", ""),
            ("PutBucketCors", &put, "x-amz-acl", "InvalidArgument"),
            ("DeleteObject", &Method::DELETE, "x-amz-tagging", ""),
            ("GetObject", &get, "x-amz-invented-tomorrow", ""),
            ("GetObject", &get, "if-modified-since", ""),
        ];
        for (operation, method, name, code) in rows {
            assert_eq!(judged(operation, method, "", &[name]), code, "{operation} {name}");
        }
    }
}
