//! Errors of this crate. No message contains a key or plaintext.

/// Why ciphertext or a key ring could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CryptError {
    /// An authentication tag does not match.
    #[error("the key is wrong or the ciphertext was changed")]
    Authentication,
    /// The length of the ciphertext differs from the expected one.
    #[error("the ciphertext is truncated or too long")]
    Length,
    /// A stream header has the wrong length or first byte.
    #[error("the stream header is invalid")]
    Header,
    /// The bytes are not a key ring that this release can read.
    #[error("the key ring is invalid: {0}")]
    KeyRing(String),
}
