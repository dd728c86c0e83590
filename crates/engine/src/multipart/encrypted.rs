//! Encrypted multipart uploads. An upload has one object key, and each part is a stream of its own.

use std::collections::BTreeMap;

use bytes::BytesMut;
use holdfast_crypt::{Key, Mode};

use crate::{
    api::{CompleteUpload, PartInfo},
    encryption::{self, ObjectKey},
    error::StoreError,
    keys::KeyRing,
    meta::ObjectMeta,
};

use super::{
    judge::{self, Assembled, FrozenPart, PartRecord},
    parts::{FoundPart, UploadAt},
    record::UploadRecord,
};

/// The key of an upload, if it is encrypted.
pub(super) async fn key_of(
    keys: &KeyRing,
    at: &UploadAt,
    upload: &UploadRecord,
    customer_key: Option<&Key>,
) -> Result<Option<Box<ObjectKey>>, StoreError> {
    ObjectKey::open(keys, upload.envelope.as_ref(), customer_key, (at.stamp.id, &at.key)).await
}

/// As [`judge::assemble`], for an upload that may be encrypted.
pub(super) async fn assemble(
    keys: &KeyRing,
    at: &UploadAt,
    upload: &UploadRecord,
    mut parts: BTreeMap<u16, FrozenPart>,
    complete: &CompleteUpload,
) -> Result<Assembled, StoreError> {
    let Some(key) = key_of(keys, at, upload, complete.customer_key.as_ref()).await? else {
        return judge::assemble(upload, &parts, &complete.parts, &complete.announced);
    };
    parts.values_mut().try_for_each(|part| reveal(&key, &mut part.record))?;
    let mut made = judge::assemble(upload, &parts, &complete.parts, &complete.announced)?;
    let mut headers = BytesMut::new();
    for part in &made.meta.parts {
        let encryption = parts[&(part.number as u16)].record.encryption.as_ref();
        headers.extend_from_slice(&encryption.expect("it was revealed above").headers);
    }
    encryption::encrypt_assembled(&key, &mut made.meta, headers.freeze());
    Ok(made)
}

/// Decrypts the checksum in the result of a completion, which may be a stored one.
pub(super) async fn reveal_answer(
    keys: &KeyRing,
    at: &UploadAt,
    complete: &CompleteUpload,
    meta: &mut ObjectMeta,
) -> Result<(), StoreError> {
    let customer_key = complete.customer_key.as_ref();
    let key = ObjectKey::open(keys, meta.envelope(), customer_key, (at.stamp.id, &at.key)).await?;
    key.map_or(Ok(()), |key| encryption::reveal(&key, meta))
}

/// The parts as ListParts shows them. They have no checksums if the key is not at hand.
pub(super) async fn listed(
    keys: &KeyRing,
    at: &UploadAt,
    upload: &UploadRecord,
    parts: Vec<FoundPart>,
    customer_key: Option<&Key>,
) -> Result<Vec<PartInfo>, StoreError> {
    let is_customers = upload.envelope.as_ref().is_some_and(|it| it.mode() == Mode::Customer);
    let key = match key_of(keys, at, upload, customer_key).await {
        Err(StoreError::KeyUnavailable { .. } | StoreError::AccessDenied { .. }) => None,
        Err(_) if is_customers && customer_key.is_none() => None,
        key => key?,
    };
    let show = |FoundPart { mut record, .. }| {
        match &key {
            Some(key) => reveal(key, &mut record)?,
            None if upload.envelope.is_some() => record.part.checksum = None,
            None => {}
        }
        Ok(record.info())
    };
    parts.into_iter().map(show).collect()
}

fn reveal(key: &ObjectKey, record: &mut PartRecord) -> Result<(), StoreError> {
    encryption::reveal_part(key, &mut record.part, record.encryption.as_deref())
}
