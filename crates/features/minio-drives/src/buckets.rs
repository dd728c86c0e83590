//! The buckets on the drives, and their settings.

use std::{collections::BTreeMap, fs, io, path::Path};

use rmpv::ValueRef;

use crate::{
    MinioDrives, MinioError,
    msgpack::{document, field, pairs},
};

/// The names of settings in S3's requests, and their fields in `.metadata.bin`.
const FIELDS: [(&str, &str); 9] = [
    ("encryption", "EncryptionConfigXML"),
    ("lifecycle", "LifecycleConfigXML"),
    ("notification", "NotificationConfigXML"),
    ("object-lock", "ObjectLockConfigXML"),
    ("policy", "PolicyConfigJSON"),
    ("quota", "QuotaConfigJSON"),
    ("replication", "ReplicationConfigXML"),
    ("tagging", "TaggingConfigXML"),
    ("versioning", "VersioningConfigXML"),
];

/// The settings of a bucket. A bucket that was created with `mkdir` has none.
#[derive(Debug, Default)]
pub struct MinioBucketSettings {
    /// The time at which the bucket was created, in nanoseconds since 1970.
    pub created_nanos: Option<u64>,
    fields: BTreeMap<String, Vec<u8>>,
}

impl MinioBucketSettings {
    /// A setting's XML or JSON: empty if it is not set, `None` if `name` is not a setting that this
    /// crate reads.
    #[must_use]
    pub fn document(&self, name: &str) -> Option<&[u8]> {
        let (_, field) = FIELDS.iter().find(|(known, _)| *known == name)?;
        Some(self.fields.get(*field).map(Vec::as_slice).unwrap_or_default())
    }
}

impl MinioDrives {
    /// The name of every bucket, and whether at least half of the drives of some set have it. A
    /// bucket on fewer drives was deleted while the drives that still have it were offline.
    ///
    /// # Errors
    /// If a drive cannot be listed.
    pub fn buckets(&self) -> Result<BTreeMap<String, bool>, MinioError> {
        let mut buckets: BTreeMap<String, bool> = BTreeMap::new();
        for set in &*self.sets {
            let mut counts: BTreeMap<String, usize> = BTreeMap::new();
            for drive in set.drives.values() {
                for name in bucket_names(drive).map_err(|error| MinioError::io(drive, &error))? {
                    *counts.entry(name).or_default() += 1;
                }
            }
            for (name, count) in counts {
                *buckets.entry(name).or_default() |= count >= set.half();
            }
        }
        Ok(buckets)
    }

    /// Reads the settings of a bucket.
    ///
    /// # Errors
    /// If it has settings that cannot be read.
    pub fn bucket_settings(&self, bucket: &str) -> Result<MinioBucketSettings, MinioError> {
        let key = format!("buckets/{bucket}/.metadata.bin");
        let Some(file) = self.system_object(&key)? else {
            return Ok(MinioBucketSettings::default());
        };
        let map = document(&file).map_err(|error| error.at(key))?;
        let created_nanos = nanos_of(field(&map, "Created"));
        Ok(MinioBucketSettings { created_nanos, fields: pairs(&map) })
    }
}

fn bucket_names(drive: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(drive)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // This leaves out `.minio.sys`, and directories of the system such as `lost+found`.
        let is_name = !name.starts_with('.')
            && name.chars().all(|it| it.is_ascii_alphanumeric() || ".-_:".contains(it));
        if is_name && !entry.path().is_file() {
            names.push(name);
        }
    }
    Ok(names)
}

/// Converts a time to nanoseconds since 1970. MinIO stores it as a MessagePack extension with eight
/// bytes of seconds and four of nanoseconds.
fn nanos_of(time: &ValueRef<'_>) -> Option<u64> {
    let ValueRef::Ext(5, bytes) = time else { return None };
    let (seconds, nanos) = bytes.split_first_chunk()?;
    let nanos = u32::from_be_bytes(nanos.try_into().ok()?);
    u64::from_be_bytes(*seconds).checked_mul(1_000_000_000)?.checked_add(nanos.into())
}
