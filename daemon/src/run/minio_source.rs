//! The state of the drives of `HOLDFAST_IMPORT_FROM`, which each start compares with the state that
//! was imported.

use std::{collections::BTreeMap, path::PathBuf};

use holdfast_minio_drives::{MinioDrives, MinioFingerprint};
use holdfast_placement::notation::expand;
use serde::{Deserialize, Serialize};

/// The most buckets that a message lists by name.
const NAMED_MAX: usize = 10;

/// A MinIO deployment's ID, with a hash of each bucket and a hash of its users and policies.
#[derive(Serialize, Deserialize)]
pub(crate) struct MinioSourceState {
    deployment_id: String,
    buckets: BTreeMap<String, String>,
    users: Option<String>,
}

impl MinioSourceState {
    /// Reads the metadata of every object.
    pub(super) async fn read(setting: &str) -> Result<Self, String> {
        with_drives(setting, |drives| {
            let mut buckets = BTreeMap::new();
            for (name, exists) in drives.buckets().map_err(|error| error.to_string())? {
                if exists {
                    let hash = MinioFingerprint::of_bucket(&drives, &name).hash;
                    buckets.insert(name, hash);
                }
            }
            let users = MinioFingerprint::hash_users(&drives);
            Ok(Self { deployment_id: drives.deployment_id, buckets, users })
        })
        .await
    }

    /// The imported buckets that are gone from the drives.
    pub(super) fn describe_removed(&self, imported: &Self) -> Option<String> {
        let removed = imported.buckets.keys().filter(|name| !self.buckets.contains_key(*name));
        let names = name_buckets(removed);
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Describes what is new or different. Removed buckets are ignored, because they have nothing
    /// left to import.
    pub(super) fn describe_change(&self, imported: &Self) -> Option<String> {
        if self.deployment_id != imported.deployment_id {
            let now = &self.deployment_id;
            let before = &imported.deployment_id;
            return Some(format!("it is from the deployment {now}, not {before}"));
        }
        let differs = |name: &&String| self.buckets.get(*name) != imported.buckets.get(*name);
        let mut changes = name_buckets(self.buckets.keys().filter(differs));
        changes.extend((self.users != imported.users).then(|| "users or policies".to_owned()));
        (!changes.is_empty()).then(|| format!("it differs in {}", changes.join(", ")))
    }
}

fn name_buckets<'a>(buckets: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut names: Vec<_> = buckets.map(|name| format!("bucket {name}")).collect();
    let more = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    names.extend((more > 0).then(|| format!("{more} more buckets")));
    names
}

/// The deployment ID; `None` if the drives have neither buckets nor users.
pub(super) async fn find_deployment(setting: &str) -> Result<Option<String>, String> {
    with_drives(setting, |drives| {
        let buckets = drives.buckets().map_err(|error| error.to_string())?;
        let has_data = !buckets.is_empty() || MinioFingerprint::hash_users(&drives).is_some();
        Ok(has_data.then_some(drives.deployment_id))
    })
    .await
}

async fn with_drives<T: Send + 'static>(
    setting: &str,
    read: fn(MinioDrives) -> Result<T, String>,
) -> Result<T, String> {
    let mut paths = Vec::new();
    for pattern in setting.split_whitespace() {
        let expanded = expand(pattern).map_err(|error| error.to_string())?;
        paths.extend(expanded.into_iter().map(PathBuf::from));
    }
    let work = move || read(MinioDrives::open(&paths).map_err(|error| error.to_string())?);
    holdfast_blocking::spawn(work).await.map_err(|error| error.to_string())?
}
