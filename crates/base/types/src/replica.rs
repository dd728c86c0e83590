//! The headers and error codes of a *replica write*, which stores a copy of another store's version
//! with its original ID and times (`docs/internals/protocol/replication.md`). Names that start with
//! `x-minio-` are those of MinIO's replication.

/// `true` makes a request a replica write.
pub const REQUEST: &str = "x-minio-source-replication-request";

/// The time that ranks the version among those of its key, in RFC 3339.
pub const ORDER: &str = "x-minio-source-mtime";

/// The version's Last-Modified in RFC 3339. The default is the time of the version's order.
pub const MODIFIED: &str = "x-amz-holdfast-last-modified";

/// The version's ETag, without quotes.
pub const ETAG: &str = "x-minio-source-etag";

/// `true` makes a DELETE store a delete marker with the given ID instead of removing that version.
pub const DELETE_MARKER: &str = "x-minio-source-deletemarker";

/// The version's order as a decimal [`HybridTime`](crate::HybridTime), instead of [`ORDER`].
pub const EXACT_ORDER: &str = "x-amz-holdfast-order";

/// When the sender began to read the state that it sends, in RFC 3339. Only Holdfast sends it.
pub const READ_TIME: &str = "x-amz-holdfast-read-time";

/// When the tags were last changed, in RFC 3339.
pub const TAGS_TIME: &str = "x-minio-source-replication-tagging-timestamp";

/// When the retention was last changed, in RFC 3339.
pub const RETENTION_TIME: &str = "x-minio-source-replication-retention-timestamp";

/// When the legal hold was last changed, in RFC 3339.
pub const LEGAL_HOLD_TIME: &str = "x-minio-source-replication-legalhold-timestamp";

/// When the ACL was last changed, in RFC 3339.
pub const ACL_TIME: &str = "x-amz-holdfast-acl-timestamp";

/// The version's owner in Base64, if that is not the bucket's owner.
pub const OWNER: &str = "x-amz-holdfast-owner";

/// Completes an upload as an object without parts. The value is the object's checksum as
/// `ALGORITHM:BASE64`, or `none`.
pub const SINGLE_PART: &str = "x-amz-holdfast-single-part";

/// `true` makes a PUT or DELETE a *trial*, which checks that the write is allowed and stores
/// nothing.
pub const CHECK: &str = "x-minio-source-replication-check";

/// The cluster's ID, in the response to a trial.
pub const CLUSTER_ID: &str = "x-amz-holdfast-cluster-id";

/// The bucket's ID, in the response to a trial.
pub const BUCKET_ID: &str = "x-amz-holdfast-bucket-id";

/// The error code, with status 400, of a trial that is allowed.
pub const CHECK_PASSED: &str = "ReplicationPermissionCheck";

/// The error code, with status 409, that makes the sender read the version again and retry.
pub const STALE: &str = "StaleReplica";

/// The error code, with status 409, of a change that the receiver's own object lock forbids.
pub const LOCK_CONFLICT: &str = "ReplicaLockConflict";
