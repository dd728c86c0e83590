//! The entry points for `testbed/fuzz`. Release builds do not have them.

use std::cell::Cell;

use sha2::{Digest as _, Sha256};

use super::{NONCE_BYTES, SALT_BYTES, SealKind, open, seal};

thread_local! {
    static HAS_FAST_KEYS: Cell<bool> = const { Cell::new(false) };
}

/// Replaces the slow key derivation with one hash, on this thread only.
pub fn use_fast_keys() {
    HAS_FAST_KEYS.set(true);
}

/// Encrypts a body as a client does. Its length selects the algorithm.
#[must_use]
pub fn encrypt_body(password: &str, plain: &[u8]) -> Vec<u8> {
    let kind = SealKind::ALL[plain.len() % SealKind::ALL.len()];
    seal(kind, password.as_bytes(), [1; SALT_BYTES], [2; NONCE_BYTES], plain)
}

/// Decrypts a body, unless it is malformed.
#[must_use]
pub fn decrypt_body(password: &str, body: &[u8]) -> Option<Vec<u8>> {
    open(password.as_bytes(), body)
}

pub(super) fn fast_key(kind: SealKind, password: &[u8], salt: &[u8]) -> Option<[u8; 32]> {
    HAS_FAST_KEYS.get().then(|| Sha256::digest([password, salt, &[kind as u8]].concat()).into())
}
