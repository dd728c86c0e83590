//! Decodes bucket records and encrypted bodies without a running engine, for `holdfastd salvage`.

use std::collections::BTreeMap;

use holdfast_register::bucket::Ownership;
use holdfast_types::{BucketStamp, Entry, RegisterKey};

use crate::{
    bucket::{move_document::DOCUMENT, record::BucketRecord},
    set::backup_gate,
};
pub use crate::{encryption::whole_body::BodyDecryptor, object::document::embedded_document};

/// The content of a bucket's record.
pub struct OfflineBucket {
    /// Its ID, epoch and phase.
    pub stamp: BucketStamp,
    /// When it was created, in microseconds since the Unix epoch.
    pub created_micros: u64,
    /// Its settings by name.
    pub settings: BTreeMap<String, String>,
    /// The maps that place its keys.
    pub ownership: Ownership,
}

impl OfflineBucket {
    /// Decodes the metadata of a registry entry.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let record = BucketRecord::from_bytes(bytes).ok()?;
        Some(Self {
            stamp: record.stamp(),
            created_micros: record.created_micros,
            ownership: record.ownership(),
            settings: record.settings,
        })
    }
}

/// The register that records whether a backup is in progress.
#[must_use]
pub fn backup_register() -> RegisterKey {
    RegisterKey::document(DOCUMENT.name)
}

/// The time limit of the backup in progress, read from an entry of [`backup_register`]. `None` if
/// the entry shows no backup.
#[must_use]
pub fn backup_limit_micros(entry: &Entry) -> Option<u64> {
    let document = DOCUMENT.decode(Some(&entry.metadata[..])).ok()?.upgraded();
    document.has_unfinished_backup().then_some(document.backup_until_micros)
}

/// The register in which each set records a backup until `adminctl backup finish`.
#[must_use]
pub fn set_backup_register() -> RegisterKey {
    RegisterKey::document(backup_gate::DOCUMENT.name)
}

/// The time limit of a backup whose copies cannot be accepted, read from an entry of
/// [`set_backup_register`]. `None` if the entry shows no such backup.
#[must_use]
pub fn void_backup_limit_micros(entry: &Entry) -> Option<u64> {
    let record = backup_gate::DOCUMENT.decode(Some(&entry.metadata[..])).ok()?;
    (!record.refusal.is_empty()).then_some(record.until_micros)
}
