//! Encrypted multipart uploads. An upload has one encryption key, and each part is encrypted
//! separately.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use holdfast_crypt::{Envelope, Key, Mode};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{CompleteUpload, PartInfo},
    keys::KeyRing,
};

use crate::encryption::{self, ObjectKey, RecordKey};

use super::{
    assembly::{self, Assembled, FrozenPart, PartRecord},
    parts::{FoundPart, UploadLocator},
    record::UploadRecord,
};

/// The key of an upload, if it is encrypted.
pub(super) async fn key_of(
    keys: &KeyRing,
    at: &UploadLocator,
    upload: &UploadRecord,
    customer_key: Option<&Key>,
) -> Result<Option<Box<ObjectKey>>, StoreError> {
    ObjectKey::open(keys, upload.envelope.as_ref(), customer_key, (at.stamp.id, &at.key)).await
}

/// The [`UploadRecord::completion_key`] of a new upload. In S3, CompleteMultipartUpload needs the
/// customer's key only if the upload was created with a checksum algorithm.
pub(super) fn completion_key(upload: &UploadRecord, key: Option<&ObjectKey>) -> Bytes {
    key.filter(|key| is_sse_c(&key.envelope) && upload.checksum_algorithm.is_none())
        .map(|key| Bytes::copy_from_slice(key.completion_key().expose()))
        .unwrap_or_default()
}

/// As [`assembly::assemble`], for an upload that may be encrypted.
pub(super) async fn assemble(
    keys: &KeyRing,
    at: &UploadLocator,
    upload: &UploadRecord,
    mut parts: BTreeMap<u16, FrozenPart>,
    complete: &CompleteUpload,
) -> Result<Assembled, StoreError> {
    // A part that was in flight when the upload got its key is not encrypted, so it is left out.
    parts.retain(|_, part| part.record.encryption.is_some() == upload.envelope.is_some());
    if complete.customer_key.is_none()
        && let Some(envelope) = &upload.envelope
        && let Some(key) = Key::from_slice(&upload.completion_key)
    {
        check_without_key(complete)?;
        parts.values_mut().for_each(|part| part.record.part.checksum = None);
        return assemble_with(RecordKey::Completion(&key, envelope), upload, &parts, complete);
    }
    let Some(key) = key_of(keys, at, upload, complete.customer_key.as_ref()).await? else {
        return assemble_plain(upload, &parts, complete);
    };
    parts.values_mut().try_for_each(|part| reveal(&key, &mut part.record))?;
    assemble_with(RecordKey::Object(&key), upload, &parts, complete)
}

/// Fails unless this request can complete an SSE-C upload without the customer's key.
fn check_without_key(complete: &CompleteUpload) -> Result<(), StoreError> {
    let has_part_checksums = complete.parts.iter().any(|part| part.checksum.is_some());
    if has_part_checksums || complete.announced.checksum.is_some() {
        let message = "the checksums of an SSE-C upload are encrypted; send its customer key";
        return Err(StoreError::InvalidRequest { message: message.to_owned() });
    }
    Ok(())
}

/// Assembles the object with plaintext checksums. If the upload is encrypted, the caller encrypts
/// them afterwards.
fn assemble_plain(
    upload: &UploadRecord,
    parts: &BTreeMap<u16, FrozenPart>,
    complete: &CompleteUpload,
) -> Result<Assembled, StoreError> {
    let mut made = assembly::assemble(upload, parts, &complete.parts, &complete.announced)?;
    if let Some(single) = complete.replica.as_ref().and_then(|it| it.single_part.as_ref()) {
        made.meta.checksum.clone_from(&single.checksum);
    }
    Ok(made)
}

fn assemble_with(
    key: RecordKey<'_>,
    upload: &UploadRecord,
    parts: &BTreeMap<u16, FrozenPart>,
    complete: &CompleteUpload,
) -> Result<Assembled, StoreError> {
    let mut made = assemble_plain(upload, parts, complete)?;
    let mut headers = BytesMut::new();
    for part in &made.meta.parts {
        let number = part.number as u16;
        let encryption = parts[&number].record.encryption.as_ref();
        headers.extend_from_slice(&encryption.ok_or(StoreError::InvalidPart { number })?.headers);
    }
    encryption::encrypt_assembled(key, &mut made.meta, headers.freeze());
    Ok(made)
}

/// Decrypts the checksum in a completion's response, which may be a response that was stored for
/// retries. Without the customer's key, the response for an SSE-C upload has no checksum.
pub(super) async fn reveal_answer(
    keys: &KeyRing,
    at: &UploadLocator,
    complete: &CompleteUpload,
    meta: &mut ObjectMeta,
) -> Result<(), StoreError> {
    let customer_key = complete.customer_key.as_ref();
    if customer_key.is_none() && meta.envelope().is_some_and(is_sse_c) {
        meta.checksum = None;
        return Ok(());
    }
    let key = ObjectKey::open(keys, meta.envelope(), customer_key, (at.stamp.id, &at.key)).await?;
    key.map_or(Ok(()), |key| encryption::reveal(&key, meta))
}

/// The parts as ListParts shows them. The parts of an encrypted upload have no checksums if the
/// upload's key is not available.
pub(super) async fn listed(
    keys: &KeyRing,
    at: &UploadLocator,
    upload: &UploadRecord,
    parts: Vec<FoundPart>,
    customer_key: Option<&Key>,
) -> Result<Vec<PartInfo>, StoreError> {
    let is_customers = upload.envelope.as_ref().is_some_and(is_sse_c);
    let key = match key_of(keys, at, upload, customer_key).await {
        Err(StoreError::KeyUnavailable { .. } | StoreError::AccessDenied { .. }) => None,
        Err(_) if is_customers && customer_key.is_none() => None,
        key => key?,
    };
    let show = |FoundPart { mut record, .. }| {
        match &key {
            _ if record.encryption.is_none() => {}
            Some(key) => reveal(key, &mut record)?,
            None => record.part.checksum = None,
        }
        Ok(record.info())
    };
    parts.into_iter().map(show).collect()
}

fn is_sse_c(envelope: &Envelope) -> bool {
    envelope.mode() == Mode::Customer
}

fn reveal(key: &ObjectKey, record: &mut PartRecord) -> Result<(), StoreError> {
    encryption::reveal_part(key, &mut record.part, record.encryption.as_deref())
}
