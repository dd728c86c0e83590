//! The state of the drives of `HOLDFAST_IMPORT_FROM`, which each start compares with the state that
//! was imported.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use holdfast_minio_drives::{MinioDrives, MinioFingerprint};
use holdfast_placement::notation::expand;
use serde::{Deserialize, Serialize};

/// The changed buckets that an error names.
const NAMED_MAX: usize = 10;

/// The fingerprints of a whole deployment.
#[derive(Serialize, Deserialize)]
pub(super) struct MinioSourceState {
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

    /// Whether the only change is that all buckets are gone, as after `rm -r VOLUME/*`.
    pub(super) fn is_emptied(&self, imported: &Self) -> bool {
        self.buckets.is_empty()
            && !imported.buckets.is_empty()
            && self.deployment_id == imported.deployment_id
            && self.users == imported.users
    }

    pub(super) fn describe_change(&self, imported: &Self) -> Option<String> {
        if self.deployment_id != imported.deployment_id {
            let now = &self.deployment_id;
            let before = &imported.deployment_id;
            return Some(format!("it is from the deployment {now}, not {before}"));
        }
        let names: BTreeSet<_> = self.buckets.keys().chain(imported.buckets.keys()).collect();
        let mut changes: Vec<_> = names
            .into_iter()
            .filter(|name| self.buckets.get(*name) != imported.buckets.get(*name))
            .map(|name| format!("bucket {name}"))
            .collect();
        let more = changes.len().saturating_sub(NAMED_MAX);
        changes.truncate(NAMED_MAX);
        changes.extend((more > 0).then(|| format!("{more} more buckets")));
        changes.extend((self.users != imported.users).then(|| "users or policies".to_owned()));
        (!changes.is_empty()).then(|| format!("it differs in {}", changes.join(", ")))
    }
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
