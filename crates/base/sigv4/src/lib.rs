//! Creates and verifies AWS Signature Version 4 as S3 uses it: for requests, presigned URLs and the
//! chunks of a body. Signature Version 2 is only verified.
//!
//! This crate owns the strings that are signed. It has no HTTP library, clock or store of secrets,
//! and does not authorize requests. It follows "Authenticating Requests (AWS Signature Version 4)"
//! in the S3 API reference, whose examples are its tests.
//!
//! | module | contents |
//! |---|---|
//! | [`claim`] | parsing the signature fields of a request, with AWS's error messages |
//! | [`sent`] | verifying a signature against the request as it was received |
//! | [`chunks`] | the chained signatures of chunks and trailers |
//! | [`sign`] | signing requests and chunks as a client |
//! | `key` | the signing key that is derived from a secret key |
//! | [`text`] | the canonical forms of paths, queries and requests |
//! | [`date`] | timestamps such as `20130524T000000Z` |
//! | [`token`] | bearer tokens for metrics scrapers, signed with a secret key |
//! | [`version_2`] | verifying the requests, URLs and forms of older clients |

pub mod chunks;
pub mod claim;
pub mod date;
mod key;
pub mod sent;
pub mod sign;
pub mod text;
pub mod token;
pub mod version_2;

pub use chunks::Chain;
pub use claim::{Claim, ClaimError};
pub use key::SigningKey;
pub use sent::ReceivedRequest;

/// The only supported algorithm of Signature Version 4.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// Replaces the body's hash in the canonical request if the body is not signed.
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// The SHA-256 of the empty string.
pub(crate) const EMPTY_PAYLOAD_SHA256: &str =
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
