//! `--suspended`: the objects' bucket has older versions, and its versioning is suspended.
//!
//! Clients then write the version `null`, and must see what they would see without versioning, so
//! the usual checker applies. The older versions must outlast all of it.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use http::Method;

use super::{
    book::key_name,
    client::{Shared, Worker},
    resources::request,
};
use crate::bench::client::Client;

/// The groups of keys that get older versions. Keys of later groups have only `null`.
pub(super) const GROUPS: usize = 6;

/// The size of an older version.
const SIZE: u64 = 5_000;

/// The versions of a key before the run.
pub(crate) struct OlderVersions {
    key: String,
    /// A delete marker, so that the key starts as absent, and the version below it.
    ids: Vec<String>,
}

/// Writes the older versions, and suspends versioning.
pub(crate) async fn prepare(shared: &Arc<Shared>, groups: usize) -> Result<Vec<OlderVersions>> {
    let mut client = Client::new(shared.targets[0].clone());
    let mut worker = Worker::new(shared.clone(), 0, 8_000);
    client.set_versioning("Enabled").await?;
    let mut older = Vec::new();
    for number in 0..groups * shared.mix.keys {
        let key = key_name(number / shared.mix.keys, number % shared.mix.keys);
        client.put(&key, shared.content.of(&key, SIZE)).await?;
        client.delete(&key).await?;
        older.push(OlderVersions { ids: list(&mut worker, &key).await?, key });
    }
    client.set_versioning("Suspended").await?;
    Ok(older)
}

/// Checks that each key has its older versions below at most one `null`. Deletes them unless there
/// is a violation to explain.
pub(crate) async fn check(shared: &Arc<Shared>, older: &[OlderVersions]) -> Result<()> {
    let mut worker = Worker::new(shared.clone(), 0, 8_001);
    for OlderVersions { key, ids } in older {
        let listed = list(&mut worker, key).await?;
        if listed.strip_prefix(&["null".to_owned()]).unwrap_or(&listed) != ids {
            shared.book.violation(format!("{key}: had versions {ids:?}, and now has {listed:?}"));
            continue;
        }
        let oldest = ids.last().context("a version was written")?;
        let read = request(&mut worker, Method::GET, key, &[("versionId", oldest)]).await?;
        if read.body.len() as u64 != SIZE || !shared.content.of(key, SIZE).matches(&read.body) {
            shared.book.violation(format!("{key}: wrong bytes in version {oldest}"));
        }
        if shared.book.violations().is_empty() {
            request(&mut worker, Method::DELETE, key, &[("versionId", oldest)]).await?;
        }
    }
    Ok(())
}

/// The IDs of a key's versions and delete markers, newest first.
async fn list(worker: &mut Worker, key: &str) -> Result<Vec<String>> {
    let page = request(worker, Method::GET, "", &[("versions", ""), ("prefix", key)]).await?;
    Ok(page.texts("VersionId"))
}
