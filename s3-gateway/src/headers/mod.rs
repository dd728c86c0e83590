//! Request headers that both validation and the operations read.
//!
//! | module | holds |
//! |---|---|
//! | `conditions` | entity tags and dates that a request depends on |
//! | `minio_extensions` | what MinIO's clients ask of S3 beyond S3 |
//! | `original_headers` | headers that s3s reads otherwise than S3 |
//! | `replica` | the ID, times and ETag that a replica write keeps |

pub(crate) mod conditions;
pub(crate) mod minio_extensions;
pub(crate) mod original_headers;
pub(crate) mod replica;
