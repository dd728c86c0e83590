//! The headers of a replica write, which stores a version as another store had it
//! (`docs/protocol.md`). All but [`MODIFIED`] are those of MinIO's replication.

/// `true` makes a request a replica write.
pub const REQUEST: &str = "x-minio-source-replication-request";

/// The time that ranks the version among those of its key, in RFC 3339.
pub const ORDER: &str = "x-minio-source-mtime";

/// The version's Last-Modified in RFC 3339, if that differs from [`ORDER`].
pub const MODIFIED: &str = "x-amz-holdfast-last-modified";

/// The version's ETag, without quotes.
pub const ETAG: &str = "x-minio-source-etag";

/// `true` makes a DELETE store a delete marker with the given ID instead of removing that version.
pub const DELETE_MARKER: &str = "x-minio-source-deletemarker";
