//! The signing key that is derived from a secret key.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};

use crate::ALGORITHM;

/// The key of one secret for one day, region and service.
#[derive(Clone)]
pub struct SigningKey {
    key: [u8; 32],
    /// `20130524/us-east-1/s3/aws4_request`
    scope: String,
}

impl SigningKey {
    /// Derives the key.
    #[must_use]
    pub fn new(secret: &str, day: &str, region: &str, service: &str) -> Self {
        let of_day = hmac(["AWS4", secret].concat().as_bytes(), day.as_bytes());
        let of_region = hmac(&of_day, region.as_bytes());
        let of_service = hmac(&of_region, service.as_bytes());
        let key = hmac(&of_service, b"aws4_request");
        Self { key, scope: [day, region, service, "aws4_request"].join("/") }
    }

    /// The scope, as it appears in the credential and in the string to sign.
    #[must_use]
    pub fn scope(&self) -> &str {
        &self.scope
    }

    /// The string to sign for a canonical request with the timestamp `date`.
    #[must_use]
    pub fn string_to_sign(&self, date: &str, canonical: &[u8]) -> String {
        let mut hash = [0; 64];
        hex::encode_to_slice(Sha256::digest(canonical), &mut hash).expect("the hex digest fits");
        [ALGORITHM, date, &self.scope, str::from_utf8(&hash).expect("digits are ASCII")].join("\n")
    }

    /// The signature of a text, in hexadecimal.
    #[must_use]
    pub fn sign(&self, text: &str) -> String {
        hex::encode(hmac(&self.key, text.as_bytes()))
    }

    /// Whether `signature` is valid for `text`. The comparison takes constant time.
    #[must_use]
    pub fn verifies(&self, text: &str, signature: &str) -> bool {
        let mut said = [0; 32];
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.key).expect("HMAC takes keys of any length");
        mac.update(text.as_bytes());
        hex::decode_to_slice(signature, &mut said).is_ok() && mac.verify_slice(&said).is_ok()
    }
}

impl std::fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SigningKey({}, ..)", self.scope)
    }
}

fn hmac(key: &[u8], message: &[u8]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(message);
    mac.finalize().into_bytes().into()
}
