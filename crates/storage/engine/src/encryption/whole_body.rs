//! Decrypts a whole body synchronously.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_crypt::{CryptError, Key, segments::HEADER_BYTES, stream::Decryptor};
use holdfast_engine_api::ObjectMeta;

use super::{
    checksums::reveal,
    object_key::{ObjectKey, WHOLE_OBJECT, body_binding},
};

/// Turns the stored bytes of an object into authenticated plaintext (INV-CRYPT-2).
pub struct BodyDecryptor {
    streams: VecDeque<Decryptor>,
}

impl BodyDecryptor {
    /// Authenticates the size and the parts in `meta`, and fills in its checksums.
    ///
    /// # Errors
    /// When `key` is not the object's encryption key, or `meta` is corrupt or not encrypted.
    pub fn new(key: &Key, meta: &mut ObjectMeta) -> Result<Self, CryptError> {
        let envelope = meta.envelope().ok_or(CryptError::Header)?.clone();
        let object_key = ObjectKey { key: key.clone(), envelope };
        reveal(&object_key, meta).map_err(|_| CryptError::Authentication)?;
        let headers = &meta.encryption.as_ref().ok_or(CryptError::Header)?.headers;
        let whole = meta.parts.is_empty().then_some((WHOLE_OBJECT, meta.size));
        let parts = whole.into_iter().chain(meta.parts.iter().map(|it| (it.number, it.size)));
        let streams = parts.zip(headers.chunks(HEADER_BYTES)).map(|((part, size), header)| {
            Decryptor::new(key, &body_binding(part), header, size, 0..size)
        });
        Ok(Self { streams: streams.collect::<Result<_, _>>()? })
    }

    /// Takes bytes from `stored` and returns the next plaintext, or `None` if it needs more.
    ///
    /// # Errors
    /// When the bytes are not those that were encrypted.
    pub fn push(&mut self, stored: &mut &[u8]) -> Result<Option<Bytes>, CryptError> {
        while self.streams.front().is_some_and(Decryptor::is_done) {
            self.streams.pop_front();
        }
        match self.streams.front_mut() {
            Some(stream) => stream.push(stored),
            None if stored.is_empty() => Ok(None),
            None => Err(CryptError::Length),
        }
    }
}
