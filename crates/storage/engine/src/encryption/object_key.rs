//! The encryption key of one object or multipart upload, called its *object key*.

use holdfast_crypt::{
    CryptError, Envelope, Key, Mode, ObjectName,
    key_ring::{KeyVersionId, key_name},
};
use holdfast_engine_api::{StoreError, api::Sse, keys::KeyRing};
use holdfast_types::BucketId;

/// The part number of an object that was not uploaded in parts.
pub(crate) const WHOLE_OBJECT: u32 = 0;

/// An object key and its envelope. It is boxed, so that the futures of requests without encryption
/// stay small.
pub(crate) struct ObjectKey {
    pub(super) key: Key,
    pub(crate) envelope: Envelope,
}

impl ObjectKey {
    /// A new key, if the object is to be encrypted.
    pub(crate) async fn create(
        keys: &KeyRing,
        sse: Option<&Sse>,
        (bucket, key): (BucketId, &[u8]),
    ) -> Result<Option<Box<Self>>, StoreError> {
        let Some(sse) = sse else { return Ok(None) };
        let (envelope, wrapping_key) = Box::pin(empty_envelope(keys, sse)).await?;
        let object_key = Key::generate();
        let object = ObjectName { bucket: bucket.0, key };
        let envelope = envelope.wrap(&wrapping_key, object, &object_key);
        Ok(Some(Box::new(Self { key: object_key, envelope })))
    }

    /// The key that authenticates the list of parts when an SSE-C upload is completed without the
    /// customer's key. The upload's record stores the completion key in the clear, so that key must
    /// never encrypt a secret.
    pub(crate) fn completion_key(&self) -> Key {
        Key::derive(self.key.expose(), "holdfast completion key 1")
    }

    /// Unwraps the key in an envelope, if there is one. This is also what verifies a customer's
    /// key.
    pub(crate) async fn open(
        keys: &KeyRing,
        envelope: Option<&Envelope>,
        customer_key: Option<&Key>,
        (bucket, key): (BucketId, &[u8]),
    ) -> Result<Option<Box<Self>>, StoreError> {
        let object = ObjectName { bucket: bucket.0, key };
        let refused = |message: &str| StoreError::InvalidRequest { message: message.to_owned() };
        let is_customers = envelope.is_some_and(|envelope| envelope.mode() == Mode::Customer);
        if customer_key.is_some() && !is_customers {
            return Err(refused("the object is not encrypted with SSE-C; omit the customer key"));
        }
        let Some(envelope) = envelope else { return Ok(None) };
        let key = match customer_key {
            Some(key) => envelope.open(key, object).map_err(|_| StoreError::InvalidArgument {
                message: "the customer key is not the one that the object is encrypted with".into(),
            })?,
            None if is_customers => {
                return Err(refused("the object is encrypted with SSE-C; send its customer key"));
            }
            None => {
                let version = KeyVersionId(envelope.key_version);
                let ring_key = Box::pin(keys.key(key_name(&envelope.key_id), version)).await?;
                envelope.open(&ring_key, object).map_err(undecryptable)?
            }
        };
        Ok(Some(Box::new(Self { key, envelope: envelope.clone() })))
    }

    /// Whether a new object with `sse` would have its key wrapped as this one is: in the same mode,
    /// with the same context, and by the same version of the same key.
    pub(crate) async fn is_wrapped_as(
        &self,
        keys: &KeyRing,
        sse: &Sse,
        (bucket, key): (BucketId, &[u8]),
    ) -> bool {
        let Ok((new, wrapping_key)) = empty_envelope(keys, sse).await else { return false };
        let old = &self.envelope;
        (new.mode, &new.context) == (old.mode, &old.context)
            && key_name(&new.key_id) == key_name(&old.key_id)
            && old.open(&wrapping_key, ObjectName { bucket: bucket.0, key }).is_ok()
    }
}

/// Rewraps the object key. The envelope names a key of the key ring, whose current version is used.
/// `None` if the object key is already wrapped with that version, or with a customer's key.
pub(crate) async fn rewrap(
    keys: &KeyRing,
    envelope: &Envelope,
    (bucket, key): (BucketId, &[u8]),
) -> Result<Option<Envelope>, StoreError> {
    if envelope.mode() == Mode::Customer {
        return Ok(None);
    }
    let (version, wrapping_key) = keys.for_writing(key_name(&envelope.key_id)).await?;
    if version.0 == envelope.key_version {
        return Ok(None);
    }
    let opened = ObjectKey::open(keys, Some(envelope), None, (bucket, key)).await?;
    let object = ObjectName { bucket: bucket.0, key };
    let envelope = Envelope { key_version: version.0, ..envelope.clone() };
    Ok(opened.map(|opened| envelope.wrap(&wrapping_key, object, &opened.key)))
}

/// The envelope for a new object, still without its object key, and the key that will wrap the
/// object key.
async fn empty_envelope(keys: &KeyRing, sse: &Sse) -> Result<(Envelope, Key), StoreError> {
    let (mode, key_id, context) = match sse {
        Sse::Customer(key) => {
            let envelope = Envelope { mode: Mode::Customer.into(), ..Envelope::default() };
            return Ok((envelope, key.clone()));
        }
        Sse::S3 => (Mode::S3, None, String::new()),
        Sse::Kms { key_id, context } => (Mode::Kms, key_id.clone(), context.clone()),
    };
    let key_id = key_id.unwrap_or_else(|| keys.default_key());
    let (KeyVersionId(key_version), key) = keys.for_writing(key_name(&key_id)).await?;
    Ok((Envelope { mode: mode.into(), key_id, key_version, context, ..Envelope::default() }, key))
}

/// The associated data of a body. It prevents one part from being swapped for another.
pub(super) fn body_binding(part: u32) -> Vec<u8> {
    [&b"body"[..], &part.to_be_bytes()].concat()
}

/// The error for stored bytes that passed their block checksums, but cannot be decrypted.
pub(super) fn undecryptable(error: CryptError) -> StoreError {
    StoreError::Internal { message: format!("cannot decrypt the object: {error}") }
}
