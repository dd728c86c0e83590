//! Request headers that both validation and the operations read.
//!
//! | module | holds |
//! |---|---|
//! | `conditions` | conditional headers with ETags and dates |
//! | `minio_extensions` | MinIO's extensions of S3 |
//! | `original_headers` | headers that s3s parses differently from S3 |
//! | `replica` | the ID, times and ETag that a replica write keeps |
//! | `significance` | the unknown names that may change the meaning of a write |

pub(crate) mod conditions;
pub(crate) mod minio_extensions;
pub(crate) mod original_headers;
pub(crate) mod replica;
pub(crate) mod significance;
