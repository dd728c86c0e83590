//! Tink's AES-GCM-HKDF streaming AEAD with AES-256, SHA-256 and segments of 64 KiB:
//! <https://developers.google.com/tink/streaming-aead/aes_gcm_hkdf_streaming>.
//!
//! ```text
//! header      its length, 40 (1 byte) | salt (32 bytes) | nonce prefix (7 bytes)
//! stream key  HKDF-SHA256(key, salt, info = associated data)
//! nonce       nonce prefix | segment number (u32, big-endian) | 1 if it is the last, else 0
//! ```
//!
//! Every [`Encryptor`] generates a random header, so no pair of stream key and nonce is used twice
//! (INV-CRYPT-1).

use std::ops::Range;

use bytes::{Buf, Bytes};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf,
};

use crate::{
    error::CryptError,
    key::{Key, random},
    segments::{self, HEADER_BYTES, TAG_BYTES},
};

const SALT: Range<usize> = 1..33;
const NONCE_PREFIX: Range<usize> = 33..HEADER_BYTES;

/// Encrypts a short message. The result is the header followed by the segments.
#[must_use]
pub fn encrypt(key: &Key, associated: &[u8], mut plain: &[u8]) -> Vec<u8> {
    let size = plain.len() as u64;
    let mut encryptor = Encryptor::new(key, associated, Some(size));
    let mut message = Vec::with_capacity(HEADER_BYTES + segments::stored_len(size) as usize);
    message.extend_from_slice(encryptor.header());
    while let Some(segment) = encryptor.push(&mut plain) {
        message.extend_from_slice(&segment);
    }
    message.extend_from_slice(&encryptor.finish());
    message
}

/// Decrypts what [`encrypt`] returned.
///
/// # Errors
/// When the key or the associated data is wrong, or the message was changed.
pub fn decrypt(key: &Key, associated: &[u8], message: &[u8]) -> Result<Vec<u8>, CryptError> {
    let (header, mut stored) = message.split_at_checked(HEADER_BYTES).ok_or(CryptError::Length)?;
    let size = segments::plain_len(stored.len() as u64).ok_or(CryptError::Length)?;
    let mut decryptor = Decryptor::new(key, associated, header, size, 0..size)?;
    let mut plain = Vec::with_capacity(size as usize);
    while let Some(piece) = decryptor.push(&mut stored)? {
        plain.extend_from_slice(&piece);
    }
    Ok(plain)
}

/// Encrypts one stream, holding at most one segment.
pub struct Encryptor {
    cipher: SegmentCipher,
    size_hint: Option<u64>,
    index: u64,
    pending: Vec<u8>,
}

impl Encryptor {
    /// Starts a stream with a new salt and nonce prefix. `size_hint` only sizes the buffers.
    #[must_use]
    pub fn new(key: &Key, associated: &[u8], size_hint: Option<u64>) -> Self {
        let mut header: [u8; HEADER_BYTES] = random();
        header[0] = HEADER_BYTES as u8;
        let cipher = SegmentCipher::new(key, associated, header);
        Self { cipher, size_hint, index: 0, pending: Vec::new() }
    }

    /// The header, which the caller stores.
    #[must_use]
    pub const fn header(&self) -> &[u8; HEADER_BYTES] {
        &self.cipher.header
    }

    /// Takes bytes from `plain` until a segment is ready, and returns that segment encrypted.
    /// Returns `None` when `plain` is used up.
    ///
    /// A full segment is held back until another byte arrives, because a segment's nonce says
    /// whether it is the last segment.
    pub fn push(&mut self, plain: &mut impl Buf) -> Option<Bytes> {
        let start = segments::start(self.index);
        let full = segments::start(self.index + 1) - start;
        if self.pending.capacity() == 0 && plain.has_remaining() {
            let expected = self.size_hint.map_or(full, |size| size.saturating_sub(start).min(full));
            self.pending.reserve_exact(expected as usize + TAG_BYTES);
        }
        fill(&mut self.pending, full as usize, plain);
        plain.has_remaining().then(|| self.encrypt_pending(false))
    }

    /// The last segment.
    #[must_use]
    pub fn finish(mut self) -> Bytes {
        self.encrypt_pending(true)
    }

    fn encrypt_pending(&mut self, is_last: bool) -> Bytes {
        let mut segment = std::mem::take(&mut self.pending);
        let nonce = self.cipher.nonce(self.index, is_last);
        let done = self.cipher.key.seal_in_place_append_tag(nonce, Aad::empty(), &mut segment);
        done.expect("a segment is within AES-GCM's size limit");
        self.index += 1;
        segment.into()
    }
}

/// Decrypts a range of one stream, holding at most one segment. It returns no byte of a segment
/// before the segment's tag is verified (INV-CRYPT-2).
pub struct Decryptor {
    cipher: SegmentCipher,
    size: u64,
    range: Range<u64>,
    /// The segments that are still to come.
    segments: Range<u64>,
    pending: Vec<u8>,
}

impl Decryptor {
    /// Starts to decrypt `range` of a plaintext of `size` bytes. [`Self::push`] must then be given
    /// the stored bytes that [`segments::stored_range`] names for that range.
    ///
    /// # Errors
    /// When the header is invalid, or `size` exceeds the maximum length of a stream.
    pub fn new(
        key: &Key,
        associated: &[u8],
        header: &[u8],
        size: u64,
        range: Range<u64>,
    ) -> Result<Self, CryptError> {
        let header: [u8; HEADER_BYTES] = header.try_into().map_err(|_| CryptError::Header)?;
        if usize::from(header[0]) != HEADER_BYTES {
            return Err(CryptError::Header);
        }
        if segments::count(size) > u64::from(u32::MAX) {
            return Err(CryptError::Length);
        }
        let cipher = SegmentCipher::new(key, associated, header);
        let segments = segments::covering(size, &range);
        Ok(Self { cipher, size, range, segments, pending: Vec::new() })
    }

    /// Whether the whole range was returned.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.segments.is_empty()
    }

    /// Takes bytes from `stored` until a segment is complete, and returns the part of its plaintext
    /// that is in the range. Returns `None` when `stored` is used up or the range is done.
    ///
    /// # Errors
    /// [`CryptError::Authentication`] when the key or the associated data is wrong, or the segment
    /// was changed or moved.
    pub fn push(&mut self, stored: &mut impl Buf) -> Result<Option<Bytes>, CryptError> {
        if self.is_done() || !stored.has_remaining() {
            return Ok(None);
        }
        let index = self.segments.start;
        let start = segments::start(index);
        let end = segments::start(index + 1).min(self.size);
        let length = (end - start) as usize + TAG_BYTES;
        self.pending.reserve_exact(length - self.pending.len());
        fill(&mut self.pending, length, stored);
        if self.pending.len() < length {
            return Ok(None);
        }
        let mut segment = std::mem::take(&mut self.pending);
        let nonce = self.cipher.nonce(index, end == self.size);
        let opened = self.cipher.key.open_in_place(nonce, Aad::empty(), &mut segment);
        opened.map_err(|_| CryptError::Authentication)?;
        self.segments.start += 1;
        segment.truncate((self.range.end.min(end) - start) as usize);
        let mut plain = Bytes::from(segment);
        plain.advance(self.range.start.saturating_sub(start) as usize);
        Ok(Some(plain))
    }
}

/// The key and the nonces of one stream.
struct SegmentCipher {
    key: LessSafeKey,
    header: [u8; HEADER_BYTES],
}

impl SegmentCipher {
    fn new(key: &Key, associated: &[u8], header: [u8; HEADER_BYTES]) -> Self {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &header[SALT]).extract(key.expose());
        let info = [associated];
        let derived = secret.expand(&info, &AES_256_GCM).expect("HKDF yields 32 bytes");
        Self { key: LessSafeKey::new(UnboundKey::from(derived)), header }
    }

    fn nonce(&self, index: u64, is_last: bool) -> Nonce {
        let index = u32::try_from(index).expect("a stream is shorter than 256 TiB");
        let mut nonce = [0; NONCE_LEN];
        nonce[..7].copy_from_slice(&self.header[NONCE_PREFIX]);
        nonce[7..11].copy_from_slice(&index.to_be_bytes());
        nonce[11] = u8::from(is_last);
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Moves bytes from `source` until `buffer` has `length` of them or `source` has none.
fn fill(buffer: &mut Vec<u8>, length: usize, source: &mut impl Buf) {
    while buffer.len() < length && source.has_remaining() {
        let chunk = source.chunk();
        let taken = chunk.len().min(length - buffer.len());
        buffer.extend_from_slice(&chunk[..taken]);
        source.advance(taken);
    }
}
