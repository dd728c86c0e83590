//! Parses, authenticates and validates a request before its operation runs.
//!
//! | module | holds |
//! |---|---|
//! | `authentication` | the verification of signatures in headers and in URLs |
//! | `caller` | the authentication of requests outside the S3 API |
//! | `address`, `host_resolver` | finding the bucket and key in the path and the host |
//! | `validation` | checks before s3s routes a request: unsigned headers, unsupported values |
//! | `ignored` | removing the headers and parameters that cannot change a request |
//! | `allow_list` | the check after routing: parameters and headers that must not be ignored |
//! | `unserved` | the errors for unsupported S3 operations |
//! | `access` | the hooks that s3s calls for access checks and bucket names |

pub(crate) mod access;
pub(crate) mod address;
mod allow_list;
pub(crate) mod authentication;
pub(crate) mod caller;
pub(crate) mod host_resolver;
mod ignored;
mod unserved;
pub(crate) mod validation;
