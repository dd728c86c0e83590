//! The envelope of an object: its *object key* (the key that encrypts its body), wrapped and bound
//! to that object.

use bytes::Bytes;
use prost::Message;

use crate::{error::CryptError, key::Key, stream};

/// The kind of key that wraps an object key. The numbers are part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Mode {
    /// SSE-S3: the key ring's default key.
    S3 = 0,
    /// SSE-KMS: the ring key that the request or the bucket's settings name, or else the default
    /// key.
    Kms = 1,
    /// SSE-C: a key that the client sends with every request.
    Customer = 2,
}

/// The object that an envelope belongs to.
#[derive(Clone, Copy, Debug)]
pub struct ObjectName<'a> {
    /// The ID of its bucket, which changes if the bucket is deleted and created again.
    pub bucket: u128,
    /// The object's S3 key, that is, its name in the bucket.
    pub key: &'a [u8],
}

/// The wrapped key of one object or multipart upload. Never reuse a field number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Envelope {
    /// See [`Mode`].
    #[prost(enumeration = "Mode", tag = "1")]
    pub mode: i32,
    /// The ring key that wraps the object key, as `NAME` or an ARN. Empty for SSE-C.
    #[prost(string, tag = "2")]
    pub key_id: String,
    /// The ID of the ring key's version. Zero for SSE-C.
    #[prost(fixed64, tag = "3")]
    pub key_version: u64,
    /// The encryption context of SSE-KMS, as the client sent it.
    #[prost(string, tag = "4")]
    pub context: String,
    /// The object key, as [`stream::encrypt`] returns it.
    #[prost(bytes = "bytes", tag = "5")]
    pub wrapped: Bytes,
}

impl Envelope {
    /// Returns this envelope with `object_key` in it, wrapped by `wrapping_key`.
    #[must_use]
    pub fn wrap(self, wrapping_key: &Key, object: ObjectName<'_>, object_key: &Key) -> Self {
        let wrapped = stream::encrypt(wrapping_key, &self.binding(object), object_key.expose());
        Self { wrapped: wrapped.into(), ..self }
    }

    /// Unwraps the object key.
    ///
    /// # Errors
    /// When `wrapping_key` is wrong, or the envelope is corrupt or was created for another object,
    /// mode or context.
    pub fn open(&self, wrapping_key: &Key, object: ObjectName<'_>) -> Result<Key, CryptError> {
        let bytes = stream::decrypt(wrapping_key, &self.binding(object), &self.wrapped)?;
        Key::from_slice(&bytes).ok_or(CryptError::Length)
    }

    /// The associated data that binds the wrapped key to its object. The object's name is preceded
    /// by its length, so that the boundary between the name and the context is unambiguous.
    fn binding(&self, object: ObjectName<'_>) -> Vec<u8> {
        let fields: [&[u8]; 6] = [
            b"holdfast object key 1",
            &self.mode.to_be_bytes(),
            &object.bucket.to_be_bytes(),
            &(object.key.len() as u32).to_be_bytes(),
            object.key,
            self.context.as_bytes(),
        ];
        fields.concat()
    }
}
