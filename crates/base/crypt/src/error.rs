//! Errors of this crate. No message contains a key or plaintext.

/// Why bytes could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CryptError {
    /// A tag does not match.
    #[error("the key is wrong or the ciphertext was changed")]
    Authentication,
    /// The ciphertext has another length than its record says.
    #[error("the ciphertext is truncated or too long")]
    Length,
    /// A stream header is not one of ours.
    #[error("the stream header is invalid")]
    Header,
    /// The bytes are not a key ring that this release can read.
    #[error("the key ring is invalid: {0}")]
    KeyRing(String),
}
