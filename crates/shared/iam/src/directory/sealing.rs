//! Secrets, and the keys that encrypt stored secrets and session tokens. In this module, to *seal*
//! means to encrypt with AES-256-GCM.

use std::fmt;

use aes_gcm::{
    Aes256Gcm, KeyInit,
    aead::{Aead, Payload},
};
use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

/// Fills a buffer with unpredictable random bytes.
pub type FillRandom<'a> = &'a mut dyn FnMut(&mut [u8]);

const NONCE_BYTES: usize = 12;

/// A secret key or a token. Its `Debug` output hides the value.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    /// Wraps a secret text.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The keys that are derived from one cluster secret.
#[derive(Clone)]
pub struct SealingKey {
    /// The key ID, which is stored with the encrypted data.
    pub(super) number: u64,
    /// Encrypts the secrets in the stored directory, and the values of [`SealingKeys::seal_value`].
    pub(super) stored: Aes256Gcm,
    /// Encrypts session tokens.
    pub(super) tokens: Aes256Gcm,
    /// The HMAC key from which the secret keys of sessions are derived.
    pub(super) session_secrets: [u8; 32],
}

impl SealingKey {
    /// Derives the keys from a cluster secret, a separate one for each purpose.
    #[must_use]
    pub fn of_secret(cluster_secret: &[u8]) -> Self {
        let derive = |label: &str| mac(cluster_secret, &["holdfast identity 1: ", label]);
        let number = derive("number").first_chunk().copied().expect("a MAC has 32 bytes");
        Self {
            number: u64::from_be_bytes(number),
            stored: Aes256Gcm::new(&derive("stored secrets").into()),
            tokens: Aes256Gcm::new(&derive("session tokens").into()),
            session_secrets: derive("session secrets"),
        }
    }
}

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealingKey(..)")
    }
}

/// The cluster's keys. After a rotation of the cluster secret, the old key is needed in `earlier`
/// until the directory has been rewritten and the sessions issued with the old key have expired.
#[derive(Clone, Debug)]
pub struct SealingKeys {
    /// Encrypts and decrypts.
    pub current: SealingKey,
    /// The keys of previous cluster secrets, which only decrypt.
    pub earlier: Vec<SealingKey>,
}

impl SealingKeys {
    /// The keys of a cluster that has one secret.
    #[must_use]
    pub fn of_secret(cluster_secret: &[u8]) -> Self {
        Self { current: SealingKey::of_secret(cluster_secret), earlier: Vec::new() }
    }

    /// Encrypts a value that is stored outside the directory. `context` names where it is stored,
    /// and must be the same for decryption.
    #[must_use]
    pub fn seal_value(&self, context: &str, plain: &[u8], random: FillRandom<'_>) -> Vec<u8> {
        seal(&self.current.stored, context, plain, random)
    }

    /// Decrypts the result of [`Self::seal_value`]. Returns the value and whether the current key
    /// encrypted it, or `None` if no key can decrypt it.
    #[must_use]
    pub fn open_value(&self, context: &str, sealed: &[u8]) -> Option<(Vec<u8>, bool)> {
        let mut keys = std::iter::once(&self.current).chain(&self.earlier).enumerate();
        keys.find_map(|(at, key)| Some((open(&key.stored, context, sealed)?, at == 0)))
    }

    /// The key with this ID.
    pub(super) fn find(&self, number: u64) -> Option<&SealingKey> {
        std::iter::once(&self.current).chain(&self.earlier).find(|key| key.number == number)
    }
}

/// Encrypts `plain` with `context` as associated data. Returns the nonce, ciphertext and tag.
pub(super) fn seal(
    key: &Aes256Gcm,
    context: &str,
    plain: &[u8],
    random: FillRandom<'_>,
) -> Vec<u8> {
    let mut nonce = [0; NONCE_BYTES];
    random(&mut nonce);
    let payload = Payload { msg: plain, aad: context.as_bytes() };
    let sealed = key.encrypt(&nonce.into(), payload).expect("the payload is under 64 GiB");
    [&nonce[..], &sealed].concat()
}

/// Reverses [`seal`]. `None` if the key or context differs, or the bytes were modified.
pub(super) fn open(key: &Aes256Gcm, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, sealed) = sealed.split_first_chunk::<NONCE_BYTES>()?;
    key.decrypt(&(*nonce).into(), Payload { msg: sealed, aad: context.as_bytes() }).ok()
}

/// HMAC-SHA256 of the concatenation of `parts`.
pub(super) fn mac<T: AsRef<[u8]>>(key: &[u8], parts: &[T]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    parts.iter().for_each(|part| mac.update(part.as_ref()));
    mac.finalize().into_bytes().into()
}
