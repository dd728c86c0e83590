//! Secret keys.

use std::fmt;

use rand::{TryRngCore as _, rngs::OsRng};
use ring::hmac;

/// A 256-bit key. It is never printed.
#[derive(Clone)]
pub struct Key([u8; 32]);

impl Key {
    /// A new key from the operating system's random source.
    #[must_use]
    pub fn generate() -> Self {
        Self(random())
    }

    /// The key with these bytes, or `None` if there are not exactly 32.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// The HMAC-SHA256 of `purpose`, keyed with `secret`: one independent key for each purpose.
    #[must_use]
    pub fn derive(secret: &[u8], purpose: &str) -> Self {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose.as_bytes());
        Self::from_slice(tag.as_ref()).expect("SHA-256 has 32 bytes")
    }

    /// The secret bytes.
    #[must_use]
    pub const fn expose(&self) -> &[u8; 32] {
        &self.0
    }

    /// Identifies the key without revealing it: 16 hexadecimal digits.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        hex::encode(&Self::derive(&self.0, "holdfast key fingerprint 1").0[..8])
    }

    /// The ETag of a body whose MD5 must stay secret. The same key and body must give the same
    /// ETag, because a client may send a part twice and complete the upload with the first ETag.
    #[must_use]
    pub fn keyed_etag(&self, md5_hex: &str) -> String {
        let key = Self::derive(&self.0, "holdfast etag 1");
        hex::encode(&Self::derive(&key.0, md5_hex).0[..16])
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

/// Unpredictable bytes from the operating system. The `Random` trait that other crates use is
/// seeded in tests, so it must never supply keys or nonces.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    OsRng.try_fill_bytes(&mut bytes).expect("getrandom does not fail once the system is up");
    bytes
}
