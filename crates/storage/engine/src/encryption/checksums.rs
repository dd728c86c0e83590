//! Encrypts and decrypts the checksums in an encrypted object's record.
//!
//! The checksums are computed from the plaintext, and a CRC would reveal a short body, so they are
//! stored encrypted with the object's own encryption key. The encryption also authenticates the
//! object's size and its list of parts, as associated data. Every GET decrypts the checksums, and
//! so detects a record from which a part was removed.

use std::sync::OnceLock;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use holdfast_crypt::{CryptError, Envelope, Key, stream};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    meta::{Checksum, Encryption, PartMeta},
};
use holdfast_types::PartList;
use prost::Message;

use super::object_key::{ObjectKey, undecryptable};

/// The key that protects the record of a completed upload.
#[derive(Clone, Copy)]
pub(crate) enum RecordKey<'a> {
    Object(&'a ObjectKey),
    /// See [`ObjectKey::completion_key`]. The record must have no checksums.
    Completion(&'a Key, &'a Envelope),
}

/// The checksums of an object's parts, compact enough for 10,000 SHA-512 values.
#[derive(Message)]
struct PartChecksums {
    #[prost(message, repeated, tag = "1")]
    runs: Vec<ChecksumRun>,
}

/// Consecutive parts with the same algorithm.
#[derive(Message)]
struct ChecksumRun {
    /// Empty for parts without a checksum.
    #[prost(string, tag = "1")]
    algorithm: String,
    #[prost(uint32, tag = "2")]
    count: u32,
    /// The binary values, one after the other.
    #[prost(bytes = "vec", tag = "3")]
    values: Vec<u8>,
}

/// Encrypts the checksum of a part, or of an object (part 0).
pub(super) fn encrypt(key: &Key, part: u32, size: u64, checksum: Option<&Checksum>) -> Bytes {
    let value = checksum.map_or("", |checksum| &checksum.value);
    stream::encrypt(key, &checksum_binding(part, size), value.as_bytes()).into()
}

/// Fills in `meta.encryption` for a completed upload. `headers` are the concatenated stream headers
/// of its parts.
pub(crate) fn encrypt_assembled(key: RecordKey<'_>, meta: &mut ObjectMeta, headers: Bytes) {
    let (key, envelope, uses_completion_key) = match key {
        RecordKey::Object(object) => (&object.key, &object.envelope, false),
        RecordKey::Completion(key, envelope) => (key, envelope, true),
    };
    let mut runs: Vec<ChecksumRun> = Vec::new();
    for part in &meta.parts {
        let Checksum { algorithm, value, .. } = part.checksum.clone().unwrap_or_default();
        if runs.last().is_none_or(|run| run.algorithm != algorithm) {
            runs.push(ChecksumRun { algorithm, ..ChecksumRun::default() });
        }
        let run = runs.last_mut().expect("a run was just added");
        run.count += 1;
        run.values.extend(STANDARD.decode(value).unwrap_or_default());
    }
    let packed = PartChecksums { runs }.encode_to_vec();
    meta.encryption = Some(Box::new(Encryption {
        envelope: Some(envelope.clone()),
        headers,
        checksum: encrypt(key, 0, meta.size, meta.checksum.as_ref()),
        part_checksums: stream::encrypt(key, &parts_binding(&meta.parts), &packed).into(),
        uses_completion_key,
    }));
}

/// Fills in the checksum values of an object and its parts.
pub(crate) fn reveal(key: &ObjectKey, meta: &mut ObjectMeta) -> Result<(), StoreError> {
    reveal_cached(key, meta, None)
}

/// As [`reveal`]. If the record comes with a `cache`, the checksums of its parts are decrypted only
/// once.
pub(super) fn reveal_cached(
    key: &ObjectKey,
    meta: &mut ObjectMeta,
    cache: Option<&OnceLock<PartList<PartMeta>>>,
) -> Result<(), StoreError> {
    let Some(encryption) = &meta.encryption else { return Ok(()) };
    let completion_key = encryption.uses_completion_key.then(|| key.completion_key());
    let key = completion_key.as_ref().unwrap_or(&key.key);
    decrypt(key, &checksum_binding(0, meta.size), encryption, &mut meta.checksum)?;
    if meta.parts.is_empty() {
        return Ok(());
    }
    if let Some(revealed) = cache.and_then(OnceLock::get) {
        meta.parts = revealed.clone();
        return Ok(());
    }
    let packed = stream::decrypt(key, &parts_binding(&meta.parts), &encryption.part_checksums);
    let packed = PartChecksums::decode(packed.map_err(undecryptable)?.as_slice());
    let mut revealed = meta.parts.to_vec();
    let mut parts = revealed.iter_mut();
    for run in packed.map_err(|_| undecryptable(CryptError::Length))?.runs {
        let length = run.values.len() / run.count.max(1) as usize;
        let mut values = run.values.chunks(length.max(1));
        for part in parts.by_ref().take(run.count as usize) {
            part.checksum = values.next().map(|value| Checksum {
                algorithm: run.algorithm.clone(),
                value: STANDARD.encode(value),
                composite: false,
            });
        }
    }
    meta.parts = revealed.into();
    if let Some(cache) = cache {
        cache.get_or_init(|| meta.parts.clone());
    }
    Ok(())
}

/// Fills in the checksum value of a part whose upload is not complete.
pub(crate) fn reveal_part(
    key: &ObjectKey,
    part: &mut PartMeta,
    encryption: Option<&Encryption>,
) -> Result<(), StoreError> {
    let encryption = encryption.ok_or_else(|| undecryptable(CryptError::Header))?;
    decrypt(&key.key, &checksum_binding(part.number, part.size), encryption, &mut part.checksum)
}

fn decrypt(
    key: &Key,
    binding: &[u8],
    encryption: &Encryption,
    checksum: &mut Option<Checksum>,
) -> Result<(), StoreError> {
    let value = stream::decrypt(key, binding, &encryption.checksum).map_err(undecryptable)?;
    if let Some(checksum) = checksum {
        checksum.value = String::from_utf8_lossy(&value).into_owned();
    }
    Ok(())
}

fn checksum_binding(part: u32, size: u64) -> Vec<u8> {
    [&b"checksum"[..], &part.to_be_bytes(), &size.to_be_bytes()].concat()
}

fn parts_binding(parts: &[PartMeta]) -> Vec<u8> {
    let mut binding = b"parts".to_vec();
    for part in parts {
        binding.extend_from_slice(&part.number.to_be_bytes());
        binding.extend_from_slice(&part.size.to_be_bytes());
    }
    binding
}
