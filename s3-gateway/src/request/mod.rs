//! Reads, verifies and checks a request before s3s sees it.
//!
//! | module | holds |
//! |---|---|
//! | `authentication` | whose signature a request has, in headers or in the URL |
//! | `caller` | who sends a request that is none of S3's |
//! | `address`, `host_resolver` | what is a bucket and what an object, in the path and in the host |
//! | `validation` | refusals before s3s: unsigned headers, values that are not implemented |
//! | `allow_list` | the parameters and headers that each operation takes; refusals of all others, once s3s has routed a request |
//! | `unserved` | operations of S3 that are not served, and what there is instead |
//! | `access` | what s3s asks: permission, bucket names |

pub(crate) mod access;
pub(crate) mod address;
mod allow_list;
pub(crate) mod authentication;
pub(crate) mod caller;
pub(crate) mod host_resolver;
mod unserved;
pub(crate) mod validation;
