//! AWS Signature Version 4 as S3 has it: of requests, of URLs and of the chunks of a body, made and verified. Of version 2
//! there is only the verification.
//!
//! Owns the texts that are signed. Knows no HTTP library, no clock and no store of secrets, and never decides
//! who may do what. Sources: the S3 API's "Authenticating Requests (AWS Signature Version 4)" with its examples,
//! which are this crate's tests.
//!
//! | module | holds |
//! |---|---|
//! | [`claim`] | what a request says of its signature, and what is wrong with it in AWS's words |
//! | [`sent`] | a request as it came, and whether a claim about it is true |
//! | [`chunks`] | signatures of chunks and trailers, each of which covers the one before |
//! | [`sign`] | the same from the client's side |
//! | [`text`] | canonical forms: escapes, queries, requests |
//! | [`date`] | `20130524T000000Z` |
//! | [`token`] | tokens that are sealed with a secret key, for who reads metrics |
//! | [`version_2`] | requests, URLs and forms of older clients |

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
pub use claim::{Claim, ClaimFlaw};
pub use key::SigningKey;
pub use sent::Sent;

/// The one algorithm.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// What a body that is not signed is signed as.
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// SHA-256 of nothing.
pub(crate) const HASH_OF_NOTHING: &str =
    "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
