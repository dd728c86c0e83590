//! The checks of all versions, and of what the drives and the tier's bucket hold for them.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use http::Method;

use super::{
    bucket::is_data,
    client::TierClient,
    operator::{self, worker},
    state::{MOVED_BYTES_MIN, TIER, TierRun},
};
use crate::{
    bench::client::{Payload, texts},
    simulate::history::{ALL_DUE, Field, Values, VersionName},
    torture::{outcome::require_success, resources::used_bytes},
};

/// What a drive may hold besides bodies: the records of versions and buckets, and documents.
const RECORD_BYTES_MAX: u64 = 48 << 10;

/// A version as it is listed.
#[derive(Debug)]
pub(super) struct AuditedVersion {
    pub name: VersionName,
    pub size: u64,
    pub is_moved: bool,
}

/// The versions of all buckets.
pub(super) async fn list(run: &TierRun) -> Result<Vec<AuditedVersion>> {
    let mut versions = Vec::new();
    let buckets = run.buckets.borrow().clone();
    for bucket in buckets {
        let mut client = worker(run, bucket);
        let sent = client.ask(None, Method::GET, "", &[("versions", "")], &[], Payload::EMPTY);
        let page = require_success(Box::pin(sent).await)?;
        ensure!(page.texts("IsTruncated") == ["false"], "{bucket} has too many versions");
        for entry in String::from_utf8_lossy(&page.body).split("<Version>").skip(1) {
            let text = |name| texts(entry, name).concat();
            let name = VersionName { bucket, key: text("Key"), id: text("VersionId") };
            let is_moved = text("StorageClass") == TIER;
            versions.push(AuditedVersion { name, size: text("Size").parse()?, is_moved });
        }
    }
    Ok(versions)
}

/// Reads every version, and checks that no acknowledged change is lost (INV-TIER-1).
pub(super) async fn check_versions(run: &TierRun) -> Result<()> {
    let mut client = TierClient::new(run);
    let mut found = BTreeMap::new();
    for AuditedVersion { name, size, .. } in list(run).await? {
        let unreadable =
            || format!("{name} cannot be read: {:?}", run.cluster.shared.book.causes());
        client.read(&name, None).await?.with_context(unreadable)?;
        let tag = client.read_tag(&name).await?.with_context(unreadable)?;
        found.insert(name, Values::from([(Field::Content, size.to_string()), (Field::Tag, tag)]));
    }
    run.history.borrow().check(&found.iter().collect(), ALL_DUE)
}

/// Checks that each version is in the tier, unless it is too small. Returns their number.
pub(super) async fn check_moved(run: &TierRun) -> Result<u64> {
    let mut large = list(run).await?;
    large.retain(|it| it.size >= MOVED_BYTES_MIN);
    let left = Vec::from_iter(large.iter().filter(|it| !it.is_moved));
    ensure!(left.is_empty(), "these are not in the tier: {left:?}");
    Ok(large.len() as u64)
}

/// Checks that no version is in the tier.
pub(super) async fn check_recalled(run: &TierRun) -> Result<()> {
    let left = Vec::from_iter(list(run).await?.into_iter().filter(|it| it.is_moved));
    ensure!(left.is_empty(), "these are still in the tier: {left:?}");
    Ok(())
}

/// Checks that the tier has one object for each of `versions` and no orphan, and that the cluster
/// reports the same.
pub(super) async fn check_no_orphans(run: &TierRun, versions: u64) -> Result<()> {
    let mut keys = remote_keys(run);
    keys.retain(|key| !key.contains("/claims/"));
    let is_exact = keys.len() as u64 == versions && keys.iter().all(|key| is_data(key));
    ensure!(is_exact, "for {versions} versions, the tier has {} keys: {keys:?}", keys.len());
    let view = operator::view(run).await?;
    let check = &view["check"];
    let is_same = check["versions"] == versions && check["missing"] == 0 && check["unused"] == 0;
    ensure!(is_same, "for {versions} versions, the cluster reports {view}");
    Ok(())
}

/// Checks that a removed tier has left nothing behind.
pub(super) async fn check_forgotten(run: &TierRun) -> Result<()> {
    let keys = remote_keys(run);
    ensure!(keys.is_empty(), "the tier still has {keys:?}");
    let view = operator::view(run).await?;
    ensure!(view.is_null(), "the cluster still lists {view}");
    Ok(())
}

/// Checks that the drives have no shards of the versions that are in the tier.
pub(super) async fn check_space_is_free(run: &TierRun) -> Result<()> {
    let shape = run.plan.cluster.shape;
    let kept: u64 = list(run).await?.iter().filter(|it| !it.is_moved).map(|it| it.size).sum();
    // No parity takes more space than the data, apart from headers and padding.
    let limit = kept * 7 / 3 + RECORD_BYTES_MAX * (shape.nodes * shape.drives) as u64;
    let used = used_bytes(&mut run.cluster.shared.admin()).await?;
    ensure!(used <= limit, "the drives use {used} bytes for bodies of {kept}");
    Ok(())
}

/// The keys of the tier's objects and unfinished uploads.
fn remote_keys(run: &TierRun) -> Vec<String> {
    let state = run.server.state();
    let uploads = state.bucket.uploads.values().map(|it| format!("{} (upload)", it.key));
    state.bucket.objects.keys().cloned().chain(uploads).collect()
}
