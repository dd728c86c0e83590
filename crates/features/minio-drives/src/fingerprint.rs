//! Hashes of what clients would see, which show whether MinIO was used again after an import.
//!
//! The hashes are stored, so their input must stay the same between releases. The input includes no
//! paths, file times or shard positions, which change when drives are copied or healed.

use xxhash_rust::xxh3::Xxh3;

use crate::{MinioDrives, MinioError, MinioKeyWalk, SYSTEM_BUCKET};

/// The directories below `config/iam`, without that of temporary credentials.
const USER_DIRECTORIES: [&str; 5] = ["groups", "policies", "policydb", "service-accounts", "users"];

/// The bucket settings that are hashed.
const SETTINGS: [&str; 8] = [
    "encryption",
    "lifecycle",
    "notification",
    "object-lock",
    "policy",
    "quota",
    "tagging",
    "versioning",
];

/// The state of one bucket.
#[derive(Debug, PartialEq, Eq)]
pub struct MinioFingerprint {
    /// Covers the bucket's settings except replication, and the ID, time, ETag, metadata, tags and
    /// lock of every version.
    pub hash: String,
    /// The time of its newest version, in nanoseconds since 1970.
    pub newest_nanos: u64,
}

impl MinioFingerprint {
    /// Reads all metadata of a bucket. Of an unreadable version, only the key and version ID are
    /// hashed.
    #[must_use]
    pub fn of_bucket(drives: &MinioDrives, bucket: &str) -> Self {
        let mut hasher = Xxh3::new();
        if let Ok(settings) = drives.bucket_settings(bucket) {
            add(&mut hasher, &SETTINGS.map(|name| settings.document(name).unwrap_or_default()));
        }
        let mut newest_nanos = 0;
        for found in MinioKeyWalk::new(drives, bucket, "") {
            let key = found.key.as_bytes();
            for version in &found.versions {
                newest_nanos = version.modified_nanos.max(newest_nanos);
                let time = version.modified_nanos.to_le_bytes();
                add(&mut hasher, &[key, version.id.as_bytes(), &time]);
                for (name, value) in &version.metadata {
                    add(&mut hasher, &[name.as_bytes(), value]);
                }
            }
            for (id, error) in &found.problems {
                if !matches!(error, MinioError::Leftover(_)) {
                    add(&mut hasher, &[key, id.as_bytes()]);
                }
            }
        }
        Self { hash: format!("{:032x}", hasher.digest128()), newest_nanos }
    }

    /// A hash of the users, groups, policies and access keys; `None` if there is no trace of any.
    #[must_use]
    pub fn hash_users(drives: &MinioDrives) -> Option<String> {
        let mut hasher = None;
        for directory in USER_DIRECTORIES {
            let prefix = format!("config/iam/{directory}/");
            for found in MinioKeyWalk::new(drives, SYSTEM_BUCKET, &prefix) {
                let key = found.key.clone();
                let bytes = found.into_bytes().ok().flatten().unwrap_or_default();
                add(hasher.get_or_insert_with(Xxh3::new), &[key.as_bytes(), &bytes]);
            }
        }
        hasher.map(|hasher| format!("{:032x}", hasher.digest128()))
    }
}

fn add(hasher: &mut Xxh3, fields: &[&[u8]]) {
    for field in fields {
        hasher.update(&(field.len() as u64).to_le_bytes());
        hasher.update(field);
    }
}
