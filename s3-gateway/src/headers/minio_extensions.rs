//! The headers and parameters with which MinIO's clients extend S3.
//!
//! Reads normally ignore unknown parameters that have a value. MinIO's parameters that select a
//! different operation must therefore be listed here in order to be refused.

use holdfast_types::replica;
use http::{HeaderMap, HeaderValue, Uri};
use s3s::{S3Error, S3Result};

use crate::{
    error::not_implemented,
    query::{self, Pair, value},
};

/// Deletes a bucket with all its objects, or an object with all keys below it.
pub(crate) const FORCE_DELETE: &str = "x-minio-force-delete";

/// Parameters that turn a read into a different operation, each with a description for the error.
const OTHER_READS: [(&str, &str); 6] = [
    ("events", "listening for events"),
    ("replication-check", "checking a stored replication configuration"),
    ("replication-metrics", "this replication request for an object"),
    ("replication-reset", "this replication request for an object"),
    ("replication-reset-status", "this replication request for an object"),
    ("lambdaArn", "transforming objects"),
];

/// Headers that, when `true`, ask the server to transform the object's data.
const TRANSFORMED: [(&str, &str); 2] = [
    ("x-minio-extract", "reading inside zip files"),
    ("x-amz-meta-snowball-auto-extract", "unpacking archives"),
];

/// Refuses requests for unsupported extensions, which would otherwise be served as a different
/// operation.
pub(crate) fn check(reads: bool, query: &[Pair<'_>], headers: &HeaderMap) -> S3Result<()> {
    let other = OTHER_READS.iter().find(|(name, _)| reads && value(query, name).is_some());
    let is_true = |name: &str| {
        headers.get(name).is_some_and(|sent| sent.as_bytes().eq_ignore_ascii_case(b"true"))
    };
    let transformed = || TRANSFORMED.iter().find(|(name, _)| is_true(name));
    other.or_else(transformed).map_or(Ok(()), |(_, what)| Err(not_implemented(what)))
}

/// Whether a query selects one of MinIO's own operations.
pub(crate) fn names_operation(query: &[Pair<'_>]) -> bool {
    OTHER_READS.iter().any(|(name, _)| value(query, name).is_some())
}

/// Whether a listing should include the headers and metadata of its objects.
pub(crate) fn wants_attributes(uri: &Uri) -> bool {
    let query = query::pairs(uri.query().unwrap_or_default());
    value(&query, "metadata") == Some("true")
}

/// Whether a GET or HEAD asks for the object's tags, as `mc cp -a` and `mc mirror -a` do.
pub(crate) fn wants_tags(headers: &HeaderMap) -> bool {
    headers.get("x-amz-tagging-directive").is_some_and(|sent| sent.as_bytes() == b"ACCESS")
}

/// Whether a request is a replica write, which stores a version exactly as another store has it.
pub(crate) fn is_replica_write(headers: &HeaderMap) -> bool {
    headers.get(replica::REQUEST).is_some_and(|sent| sent.as_bytes() == b"true")
}

/// Adds MinIO's readiness header to an error if the request asks for it. MinIO replicates a delete
/// marker only after a failed HEAD has reported that the target is ready.
pub(crate) fn with_readiness(mut error: S3Error, request: &HeaderMap) -> S3Error {
    if request.contains_key("x-minio-check-replication-ready") {
        let mut headers = error.headers().cloned().unwrap_or_default();
        headers.insert("x-minio-replication-ready", HeaderValue::from_static("true"));
        error.set_headers(headers);
    }
    error
}

/// Whether the request has [`FORCE_DELETE`] set to `true`.
pub(crate) fn is_forced(headers: &HeaderMap) -> bool {
    headers.get(FORCE_DELETE).is_some_and(|sent| sent.as_bytes() == b"true")
}
