//! The encrypted bodies of MinIO's admin API. The password is the caller's secret key, so only the
//! caller and the cluster can read and write them. In this module, to *seal* is to encrypt and to
//! *open* is to decrypt.
//!
//! ```text
//! 32-byte salt | 1-byte kind | 8-byte nonce | pieces of up to 16 KiB, each plus a 16-byte tag
//! ```
//!
//! | kind | key derivation from password and salt | cipher |
//! |---|---|---|
//! | 0 | Argon2id | AES-256-GCM |
//! | 1 | Argon2id | ChaCha20-Poly1305 |
//! | 2 | PBKDF2 | AES-256-GCM |
//!
//! The associated data of each piece says whether it is the last one, and includes the tag of an
//! empty piece 0, which is not sent. The nonce includes the piece's number. A piece that is added,
//! dropped or moved is therefore detected.

#[cfg(debug_assertions)]
pub mod fuzzing;

use std::sync::Arc;

use aes_gcm::{
    Aes256Gcm, KeyInit,
    aead::{Aead, Payload},
};
use chacha20poly1305::ChaCha20Poly1305;
use holdfast_s3_gateway::admin::error::{AdminError, AdminResult, invalid};
use holdfast_types::seam::Random;
use sha2::Sha256;
use tokio::sync::Semaphore;

const SALT_BYTES: usize = 32;
const NONCE_BYTES: usize = 8;
const HEAD_BYTES: usize = SALT_BYTES + 1 + NONCE_BYTES;
const PIECE_BYTES: usize = 16 << 10;
const TAG_BYTES: usize = 16;

/// Argon2id: one pass over 64 MiB in four lanes.
const ARGON_KIB: u32 = 64 << 10;
const ARGON_PASSES: u32 = 1;
const ARGON_LANES: u32 = 4;

const PBKDF2_ROUNDS: u32 = 8192;

/// The most keys that are derived at once. With Argon2id, each takes 64 MiB, and a CPU for tens of
/// milliseconds.
const DERIVED_AT_ONCE: usize = 2;

/// The key derivation and cipher of a body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SealKind {
    ArgonAes,
    ArgonChaCha,
    Pbkdf2Aes,
}

impl SealKind {
    const ALL: [Self; 3] = [Self::ArgonAes, Self::ArgonChaCha, Self::Pbkdf2Aes];

    /// Derives the key for one body.
    fn key(self, password: &[u8], salt: &[u8]) -> [u8; 32] {
        #[cfg(debug_assertions)]
        if let Some(key) = fuzzing::fast_key(self, password, salt) {
            return key;
        }
        let mut key = [0; 32];
        if self == Self::Pbkdf2Aes {
            pbkdf2::pbkdf2_hmac::<Sha256>(password, salt, PBKDF2_ROUNDS, &mut key);
            return key;
        }
        let params = argon2::Params::new(ARGON_KIB, ARGON_PASSES, ARGON_LANES, Some(key.len()));
        let params = params.expect("the parameters are within Argon2's limits");
        let argon =
            argon2::Argon2::new(argon2::Algorithm::Argon2id, argon2::Version::V0x13, params);
        argon.hash_password_into(password, salt, &mut key).expect("the salt is long enough");
        key
    }
}

/// Encrypts and decrypts the pieces of one body.
struct PieceCipher {
    cipher: Cipher,
    nonce: [u8; NONCE_BYTES],
    /// The tag of the first piece, which is empty and not sent.
    first_tag: Vec<u8>,
}

enum Cipher {
    Aes(Box<Aes256Gcm>),
    ChaCha(ChaCha20Poly1305),
}

impl PieceCipher {
    fn new(kind: SealKind, password: &[u8], salt: &[u8], nonce: [u8; NONCE_BYTES]) -> Self {
        let key = kind.key(password, salt);
        let cipher = match kind {
            SealKind::ArgonAes | SealKind::Pbkdf2Aes => {
                Cipher::Aes(Box::new(Aes256Gcm::new(&key.into())))
            }
            SealKind::ArgonChaCha => Cipher::ChaCha(ChaCha20Poly1305::new(&key.into())),
        };
        let mut pieces = Self { cipher, nonce, first_tag: Vec::new() };
        let whole = pieces.nonce_of(0);
        let nothing = Payload { msg: &[], aad: &[] };
        let first_tag = match &pieces.cipher {
            Cipher::Aes(cipher) => cipher.encrypt(&whole.into(), nothing),
            Cipher::ChaCha(cipher) => cipher.encrypt(&whole.into(), nothing),
        };
        pieces.first_tag = first_tag.expect("an empty message is within the cipher's size limit");
        pieces
    }

    fn nonce_of(&self, number: u32) -> [u8; 12] {
        let mut whole = [0; 12];
        whole[..NONCE_BYTES].copy_from_slice(&self.nonce);
        whole[NONCE_BYTES..].copy_from_slice(&number.to_le_bytes());
        whole
    }

    /// The associated data of a piece.
    fn context(&self, is_last: bool) -> Vec<u8> {
        let mut context = vec![if is_last { 0x80 } else { 0 }];
        context.extend_from_slice(&self.first_tag);
        context
    }

    fn seal(&self, number: u32, is_last: bool, piece: &[u8]) -> Vec<u8> {
        let (nonce, context) = (self.nonce_of(number), self.context(is_last));
        let payload = Payload { msg: piece, aad: &context };
        let sealed = match &self.cipher {
            Cipher::Aes(cipher) => cipher.encrypt(&nonce.into(), payload),
            Cipher::ChaCha(cipher) => cipher.encrypt(&nonce.into(), payload),
        };
        sealed.expect("a piece is within the cipher's size limit")
    }

    /// Decrypts a piece. Returns `None` if its authentication fails.
    fn open(&self, number: u32, is_last: bool, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, context) = (self.nonce_of(number), self.context(is_last));
        let payload = Payload { msg: sealed, aad: &context };
        match &self.cipher {
            Cipher::Aes(cipher) => cipher.decrypt(&nonce.into(), payload).ok(),
            Cipher::ChaCha(cipher) => cipher.decrypt(&nonce.into(), payload).ok(),
        }
    }
}

fn seal(
    kind: SealKind,
    password: &[u8],
    salt: [u8; SALT_BYTES],
    nonce: [u8; NONCE_BYTES],
    plain: &[u8],
) -> Vec<u8> {
    let pieces = PieceCipher::new(kind, password, &salt, nonce);
    let count = plain.len().div_ceil(PIECE_BYTES).max(1);
    let mut sealed = Vec::with_capacity(HEAD_BYTES + plain.len() + count * TAG_BYTES);
    sealed.extend_from_slice(&salt);
    sealed.push(kind as u8);
    sealed.extend_from_slice(&nonce);
    for number in 1..=count {
        let begin = (number - 1) * PIECE_BYTES;
        let piece = &plain[begin..plain.len().min(begin + PIECE_BYTES)];
        sealed.extend(pieces.seal(number as u32, number == count, piece));
    }
    sealed
}

/// Decrypts a body. Returns `None` if it is malformed, or was encrypted with another password.
fn open(password: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (head, body) = sealed.split_at_checked(HEAD_BYTES)?;
    let (salt, head) = head.split_at(SALT_BYTES);
    let kind = SealKind::ALL.into_iter().find(|kind| *kind as u8 == head[0])?;
    let nonce = head[1..].try_into().expect("the rest of the header is one nonce");
    // A body that is shorter than a tag is rejected before the costly key derivation.
    let count = Some(body.len()).filter(|length| *length >= TAG_BYTES)?;
    let count = count.div_ceil(PIECE_BYTES + TAG_BYTES);
    let pieces = PieceCipher::new(kind, password, salt, nonce);
    let mut plain = Vec::with_capacity(body.len());
    for (at, piece) in body.chunks(PIECE_BYTES + TAG_BYTES).enumerate() {
        plain.extend(pieces.open(at as u32 + 1, at + 1 == count, piece)?);
    }
    Some(plain)
}

/// Encrypts and decrypts bodies, at most [`DERIVED_AT_ONCE`] at a time.
pub(crate) struct SealedBodies(Arc<Semaphore>);

impl SealedBodies {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(DERIVED_AT_ONCE)))
    }

    /// Encrypts a body with the secret key `secret`.
    pub(crate) async fn seal(
        &self,
        secret: String,
        plain: String,
        random: &dyn Random,
    ) -> AdminResult<Vec<u8>> {
        let mut salt = [0; SALT_BYTES];
        salt[..16].copy_from_slice(&random.next_u128().to_le_bytes());
        salt[16..].copy_from_slice(&random.next_u128().to_le_bytes());
        let nonce = random.next_u64().to_le_bytes();
        let work =
            move || seal(SealKind::ArgonAes, secret.as_bytes(), salt, nonce, plain.as_bytes());
        self.derive(work).await
    }

    /// Decrypts a body that was encrypted with the secret key `secret`.
    pub(crate) async fn open(&self, secret: String, sealed: bytes::Bytes) -> AdminResult<Vec<u8>> {
        let opened = self.derive(move || open(secret.as_bytes(), &sealed)).await?;
        let message = "the body is not encrypted with the secret key that signed the request";
        opened.ok_or_else(|| invalid("XMinioAdminConfigBadJSON", message))
    }

    async fn derive<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> AdminResult<T> {
        let place = self.0.clone().acquire_owned().await.expect("the semaphore is never closed");
        // The permit is held until the work ends, even if the client disconnects before that.
        let work = holdfast_blocking::spawn(move || {
            let _place = place;
            work()
        });
        work.await.map_err(|error| {
            let message = format!("cannot encrypt or decrypt the body: {error}");
            AdminError::from(holdfast_engine_api::StoreError::Internal { message })
        })
    }
}

#[cfg(test)]
mod tests {
    use sha2::Digest as _;

    use super::*;

    const PASSWORD: &[u8] = b"rootpassword";

    fn salt() -> [u8; SALT_BYTES] {
        std::array::from_fn(|at| at as u8)
    }

    fn sealed(kind: SealKind, plain: &[u8]) -> Vec<u8> {
        seal(kind, PASSWORD, salt(), [0, 1, 2, 3, 4, 5, 6, 7], plain)
    }

    /// Encryption and decryption match test vectors from MinIO's clients, for each algorithm and
    /// for bodies of several pieces.
    #[test]
    fn bodies_are_those_of_minios_clients() {
        let key = "3f9d4613de23c8155f6a4ff74372dfb743492dd24e2131aa2a2ab879f3161a06";
        assert_eq!(hex::encode(SealKind::ArgonAes.key(PASSWORD, &salt())), key);
        for (kind, expected) in [
            (
                SealKind::ArgonAes,
                "8596c41233feb0a5660e358aed91431abe3467ed21f00fd54aea770e2ac6b7b720",
            ),
            (
                SealKind::ArgonChaCha,
                "3fac140c298f27f9b25c82164a63132abe34811bd9aac20b2d0c81b7de8b1aabc6",
            ),
            (
                SealKind::Pbkdf2Aes,
                "ce37b86a1104b66450bb0473e35eb033f84523089ccc7210057d66c95994b49b94",
            ),
        ] {
            let body = sealed(kind, br#"{"accounts":null}"#);
            assert_eq!(hex::encode(&body[HEAD_BYTES..]), expected, "{kind:?}");
            assert_eq!(open(PASSWORD, &body).as_deref(), Some(&br#"{"accounts":null}"#[..]));
        }
        for (length, bytes, hash) in [
            (40_000, 40_089, "b83cc785de011bd4782e2bf9d734ab36906620d112545143e8592e05b4ea3c98"),
            (32_768, 32_841, "93be1eca3f236e61d26aa784d74589b1fc534dbfda83375fcfbb1ae5fbebb179"),
        ] {
            let plain = vec![b'a'; length];
            let body = sealed(SealKind::ArgonAes, &plain);
            assert_eq!((body.len(), hex::encode(Sha256::digest(&body)).as_str()), (bytes, hash));
            assert_eq!(open(PASSWORD, &body), Some(plain));
        }
    }

    /// Decryption fails with a wrong password, a flipped bit, swapped or missing pieces, or an
    /// unknown algorithm.
    #[test]
    fn changed_bodies_are_refused() {
        let body = sealed(SealKind::Pbkdf2Aes, &vec![b'a'; 40_000]);
        assert_eq!(open(b"rootpasswore", &body), None);
        let piece = PIECE_BYTES + TAG_BYTES;
        let mut flipped = body.clone();
        flipped[HEAD_BYTES + piece] ^= 1;
        let (first, rest) = body[HEAD_BYTES..].split_at(piece);
        let (second, last) = rest.split_at(piece);
        let head = &body[..HEAD_BYTES];
        let exchanged = [head, second, first, last].concat();
        let shorter = [head, first, second].concat();
        let other_kind = [&head[..SALT_BYTES], &[3], &body[SALT_BYTES + 1..]].concat();
        for broken in [&flipped, &exchanged, &shorter, &other_kind, &body[..HEAD_BYTES].to_vec()] {
            assert_eq!(open(PASSWORD, broken), None);
        }
        assert_eq!(open(PASSWORD, &sealed(SealKind::Pbkdf2Aes, b"")), Some(Vec::new()));
        assert_eq!(open(PASSWORD, b""), None);
    }
}
