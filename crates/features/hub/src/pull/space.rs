//! Keeps the bucket within its size limit. One node, the *keeper*, grants each fetch its space
//! before the download begins, and evicts the least recently used fetched files to make room.
//!
//! A *fetch* downloads one file, and a *pull* fetches many files of one commit. Each holds a
//! *claim*, which expires unless it is renewed. A fetch's claim reserves the file's space. A pull's
//! claim reserves none, but keeps the commit's files from being evicted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::future::BoxFuture;
use holdfast_engine_api::{StoreError, api::ListedVersion};
use holdfast_hub_format::{FILES, FetchedFiles, Repository, VERIFIED_HEADER, is_commit};
use holdfast_remote::s3::CallError;
use holdfast_types::{
    VersionId,
    amount::show_bytes,
    view::{ClusterView, SetView},
};
use tokio::time::sleep;

use super::{
    cache_pins::read_pins,
    calls::{OwnerCall, SpaceClaim},
    state::HubNode,
    uses,
};
use crate::{
    bucket::metadata,
    response::{HubError, HubResult},
};

/// The pause between renewals of a claim. It must be less than half of `CLAIM_MICROS`.
const RENEWAL_PAUSE: Duration = Duration::from_secs(5);
const CLAIM_MICROS: u64 = 30_000_000;

/// The pause before a fetch asks for space again. It asks up to `WAITS_MAX` times, so it waits half
/// an hour for other fetches to end.
const WAIT_PAUSE: Duration = Duration::from_secs(1);
const WAITS_MAX: u32 = 1_800;

/// Each eviction lists the whole bucket, so it frees some extra space: up to the limit divided by
/// this number. The extra files come from a commit that loses files anyway.
const SLACK_DIVISOR: u64 = 20;

/// A version of a fetched file.
struct FetchedVersion {
    key: String,
    version: VersionId,
    etag: String,
    size: u64,
    is_latest: bool,
    /// The time of the file's last use, in microseconds since 1970. The fetch counts as the first
    /// use.
    used_micros: u64,
    /// The key prefix of the most recently used commit that has this file.
    used_by: String,
    /// Whether a fetch or a pull needs it for now.
    is_busy: bool,
}

impl FetchedVersion {
    /// The sort key for eviction. The version with the lowest key is evicted first.
    const fn order(&self) -> (bool, u64) {
        (self.is_latest, self.used_micros)
    }
}

/// What a listing of the bucket has shown.
#[derive(Default)]
struct BucketScan {
    bytes: u64,
    /// The versions of fetched files that Object Lock does not protect, by their repository's
    /// prefix.
    fetched: BTreeMap<String, (Repository, Vec<FetchedVersion>)>,
    /// The keys whose current version is a fetched file.
    current: BTreeSet<String>,
}

/// Runs `work` once the claim is granted. Calls `waiting` while other fetches are in the way.
pub(super) async fn with_space<T>(
    hub: &Arc<HubNode>,
    claim: SpaceClaim,
    waiting: &(dyn Fn() + Sync),
    work: BoxFuture<'_, HubResult<T>>,
) -> HubResult<T> {
    let limit = hub.rules.read().await?.limit_bytes;
    if let Some(quota) = hub.bucket.settings().await?.quota()
        && limit.is_none_or(|limit| quota < limit)
        && claim.bytes > 0
    {
        let free = quota.saturating_sub(used_bytes(hub).await?);
        if claim.bytes > free {
            let fix = "raise it with `adminctl bucket quota set`";
            return Err(no_space(claim.bytes, free, "the bucket's quota", fix));
        }
    }
    if limit.is_none() {
        return work.await;
    }
    let mut waits = 0;
    while !hub.ask::<bool>(OwnerCall::Reserve(claim.clone())).await? {
        waits += 1;
        if waits == WAITS_MAX {
            return Err(HubError::unavailable("other fetches take the hub's space; try again"));
        }
        waiting();
        sleep(WAIT_PAUSE).await;
    }
    let renewing = async {
        loop {
            sleep(RENEWAL_PAUSE).await;
            // A failed renewal is ignored. At worst, the claim expires and the bucket exceeds its
            // limit.
            let _ = hub.ask::<()>(OwnerCall::Renew(claim.clone())).await;
        }
    };
    let outcome = tokio::select! {
        biased;
        outcome = work => outcome,
        never = renewing => never,
    };
    let _ = hub.ask::<bool>(OwnerCall::Release(claim.name)).await;
    outcome
}

/// Fails if no erasure set has space for this many bytes of one file.
pub(super) async fn check_drives(hub: &HubNode, bytes: u64) -> HubResult<()> {
    let viewing = (hub.config.view_cluster)();
    let work = async move { Ok(free_bytes(&viewing.await, u64::max)) };
    match hub.drive_space.run(String::new(), Box::pin(work)).await {
        Ok(free) if free < bytes => {
            Err(no_space(bytes, free, "the drives' free space", "delete objects or add drives"))
        }
        _ => Ok(()),
    }
}

/// The free space of all sets together; `None` if the drives do not report it in time.
pub(crate) async fn free_drive_bytes(hub: &HubNode) -> Option<u64> {
    let viewing = (hub.config.view_cluster)();
    let work = async move { Ok(free_bytes(&viewing.await, u64::saturating_add)) };
    hub.drive_space.run("sum".to_owned(), Box::pin(work)).await.ok()
}

/// Combines the free space of each set. It errs on the high side, so that no file that fits is
/// refused. A set whose capacity is unknown counts as unlimited.
fn free_bytes(view: &ClusterView, combine: fn(u64, u64) -> u64) -> u64 {
    let free = |set: &SetView| {
        let raw = view.capacity_of(|it| it.set == set.set);
        let of_drive = raw.free_bytes / u64::from(set.drives.max(1));
        let usable = of_drive.saturating_mul(set.quorum().data().into());
        if raw.capacity_bytes == 0 { u64::MAX } else { usable.max(raw.usable_free_bytes) }
    };
    view.sets.iter().map(free).reduce(combine).unwrap_or(u64::MAX)
}

/// The bytes that the bucket uses. They include old versions, but not the parts of open uploads.
async fn used_bytes(hub: &HubNode) -> HubResult<u64> {
    match hub.bucket.store().bucket_usage(&hub.bucket.name).await {
        Err(StoreError::NoSuchBucket { .. }) => Ok(0),
        report => Ok(report?.usage.bytes),
    }
}

pub(super) fn keep_claim(hub: &HubNode, claim: SpaceClaim) {
    hub.claims.lock().insert(claim.name.clone(), (claim, hub.now_micros() + CLAIM_MICROS));
}

/// Serves [`OwnerCall::Reserve`].
pub(super) async fn grant(hub: &Arc<HubNode>, claim: SpaceClaim) -> HubResult<bool> {
    let hub = hub.clone();
    // This runs as its own task, because an eviction that was dropped with its caller would not
    // release its lock.
    let deciding = tokio::spawn(async move {
        let _granting = hub.granting.lock().await;
        let is_granted = make_room(&hub, &claim).await?;
        if is_granted {
            keep_claim(&hub, claim);
        }
        Ok(is_granted)
    });
    deciding.await.map_err(HubError::unavailable)?
}

async fn make_room(hub: &HubNode, claim: &SpaceClaim) -> HubResult<bool> {
    let Some(limit) = hub.rules.read().await?.limit_bytes else { return Ok(true) };
    let now = hub.now_micros();
    hub.claims.lock().retain(|name, (_, expires)| now < *expires && *name != claim.name);
    // Claims are read first, because a fetch stores its file before it releases its claim.
    let mut others: Vec<SpaceClaim> = hub.claims.lock().values().map(|it| it.0.clone()).collect();
    let reserved = |claims: &[SpaceClaim]| -> u64 {
        claims.iter().filter(|it| !it.is_pull).map(|it| it.bytes).sum()
    };
    if claim.bytes == 0 || used_bytes(hub).await? + reserved(&others) + claim.bytes <= limit {
        return Ok(true);
    }
    if claim.bytes <= limit && reserved(&others) + claim.bytes > limit {
        return Ok(false);
    }
    let mut scan = scan_bucket(hub).await?;
    let mut busy = others.clone();
    busy.push(claim.clone());
    others.retain(|other| !scan.current.contains(&other.name));
    let mut excess = (scan.bytes + reserved(&others) + claim.bytes).saturating_sub(limit);
    let mut candidates = rank(hub, &mut scan, &busy, excess).await?;
    // A pull does not wait for the end of another pull, which might be waiting for this one.
    let is_kept = |it: &FetchedVersion| it.is_busy && claim.is_for_pull;
    candidates.retain(|it| !is_kept(it));
    let kept = scan.bytes - candidates.iter().map(|it| it.size).sum::<u64>();
    if kept + claim.bytes > limit {
        let fix = "raise it with `adminctl hub limit`, or remove pinned, imported or pushed \
                   models, old versions or Object Lock; `adminctl cache status` shows more pins";
        return Err(no_space(claim.bytes, limit.saturating_sub(kept), "the hub's size limit", fix));
    }
    candidates.retain(|it| !it.is_busy);
    let Some(victims) = choose_victims(candidates, excess, limit / SLACK_DIVISOR) else {
        return Ok(false);
    };
    for (repository, _) in scan.fetched.values() {
        excess = excess.saturating_sub(evict(hub, repository, &scan, &victims).await?);
    }
    // Some excess remains if a chosen file was pinned meanwhile, and so was not deleted. The caller
    // then asks again.
    Ok(excess == 0)
}

async fn scan_bucket(hub: &HubNode) -> HubResult<BucketScan> {
    let mut scan = BucketScan::default();
    let now = hub.bucket.clock.wall_micros();
    let add = |ListedVersion { object, is_latest, .. }| {
        scan.bytes += object.meta.size;
        let key = String::from_utf8_lossy(&object.key).into_owned();
        let attributes = object.attributes.unwrap_or_default();
        let is_fetched = !metadata(&attributes.user, VERIFIED_HEADER).is_empty();
        let place = Repository::split_key(&key).filter(|it| it.1 == FILES || is_commit(it.1));
        let Some((repository, ..)) = place.filter(|_| is_fetched) else { return };
        scan.current.extend(is_latest.then(|| key.clone()));
        let lock = attributes.lock;
        if lock.legal_hold == Some(true) || lock.retention.is_some_and(|it| it.until_micros > now) {
            return;
        }
        let entry = scan.fetched.entry(repository.prefix());
        entry.or_insert_with(|| (repository, Vec::new())).1.push(FetchedVersion {
            key,
            version: object.version,
            etag: format!("\"{}\"", object.meta.etag),
            size: object.meta.size,
            is_latest,
            used_micros: object.meta.modified_micros,
            used_by: String::new(),
            is_busy: false,
        });
    };
    hub.bucket.scan("", add).await?;
    Ok(scan)
}

/// Takes the versions that may be evicted out of `scan`, and sets the time of their last use. It
/// skips the remaining repositories once it has found the oldest `excess` bytes, which saves
/// reading their lists of files.
async fn rank(
    hub: &HubNode,
    scan: &mut BucketScan,
    claims: &[SpaceClaim],
    excess: u64,
) -> HubResult<Vec<FetchedVersion>> {
    let uses = uses::all_uses(hub).await?.used_at;
    let mut repositories = Vec::new();
    for (repository, versions) in scan.fetched.values_mut() {
        let mut versions = std::mem::take(versions);
        for version in &mut versions {
            let own = Repository::split_key(&version.key).map(|it| repository.files_prefix(it.1));
            let used_micros = own.and_then(|prefix| uses.get(&prefix).copied());
            version.used_micros = version.used_micros.max(used_micros.unwrap_or(0));
        }
        // This is a lower bound: other commits that share a file can only make its last use later.
        let oldest = versions.iter().map(FetchedVersion::order).min().unwrap_or_default();
        repositories.push((oldest, repository.clone(), versions));
    }
    repositories.sort_by_key(|it| it.0);
    let mut candidates: Vec<FetchedVersion> = Vec::new();
    for (oldest, repository, versions) in repositories {
        let older = candidates.iter().filter(|it| !it.is_busy && it.order() <= oldest);
        if older.map(|it| it.size).sum::<u64>() >= excess {
            break;
        }
        let keys = versions.iter().map(|it| it.key.clone()).collect();
        let users = match fetched_files(hub, &repository, keys, scan).await?.evictable().await {
            Err(error) if !error.is_transient() => {
                tracing::warn!("no file of {repository} is evicted: {error}");
                continue;
            }
            users => users.map_err(HubError::unavailable)?,
        };
        for mut version in versions {
            let Some(commits) = users.get(&version.key) else { continue };
            let prefixes = || commits.iter().map(|commit| repository.files_prefix(commit));
            let last = prefixes().map(|prefix| (uses.get(&prefix).copied(), prefix)).max();
            let (used_micros, used_by) = last.unwrap_or_default();
            version.used_micros = version.used_micros.max(used_micros.unwrap_or(0));
            version.used_by = used_by;
            version.is_busy = claims.iter().any(|claim| match claim.is_pull {
                true => prefixes().any(|prefix| prefix == claim.commit_prefix),
                false => claim.name == version.key && version.is_latest,
            });
            candidates.push(version);
        }
    }
    Ok(candidates)
}

async fn fetched_files<'a>(
    hub: &'a HubNode,
    repository: &'a Repository,
    keys: BTreeSet<String>,
    scan: &'a BucketScan,
) -> HubResult<FetchedFiles<'a>> {
    let now_seconds = hub.bucket.now_seconds();
    Ok(FetchedFiles {
        cache_pins: read_pins(&hub.bucket, repository).await?,
        repo: hub.bucket.repository(repository),
        keys,
        current: &scan.current,
        now_seconds,
    })
}

/// Deletes the victims that are in one repository, and returns their size.
async fn evict(
    hub: &HubNode,
    repository: &Repository,
    scan: &BucketScan,
    victims: &[FetchedVersion],
) -> HubResult<u64> {
    let prefix = repository.prefix();
    let mut by_key: BTreeMap<String, Vec<&FetchedVersion>> = BTreeMap::new();
    for victim in victims.iter().filter(|it| it.key.starts_with(&prefix)) {
        by_key.entry(victim.key.clone()).or_default().push(victim);
    }
    if by_key.is_empty() {
        return Ok(0);
    }
    let evicted = &hub.config.counters.evicted_bytes;
    let before = evicted.load(Relaxed);
    let by_key = &by_key;
    let delete = |key: String| -> BoxFuture<'_, Result<(), CallError>> {
        Box::pin(async move {
            for victim in &by_key[&key] {
                // Without versioning, an overwrite reuses the `null` version ID. The ETag condition
                // keeps such a new object from being deleted.
                let is_replaceable = victim.version.is_null() && victim.is_latest;
                let etag = is_replaceable.then_some(victim.etag.as_str());
                hub.bucket.delete_version(&key, victim.version, etag).await?;
                evicted.fetch_add(victim.size, Relaxed);
            }
            tracing::info!("evicted {key} to stay within the hub's size limit");
            Ok(())
        })
    };
    let files = fetched_files(hub, repository, by_key.keys().cloned().collect(), scan).await?;
    files.evict(by_key.keys().cloned().collect(), &delete).await.map_err(HubError::of_store)?;
    Ok(evicted.load(Relaxed) - before)
}

/// The versions to delete for `excess` bytes, old versions first; `None` if all candidates together
/// are too small.
fn choose_victims(
    mut candidates: Vec<FetchedVersion>,
    excess: u64,
    slack: u64,
) -> Option<Vec<FetchedVersion>> {
    candidates.sort_by_key(FetchedVersion::order);
    let mut victims: Vec<FetchedVersion> = Vec::new();
    let mut freed = 0;
    for next in candidates {
        let is_same_commit = victims.last().is_some_and(|last| last.used_by == next.used_by);
        if freed >= excess && !(is_same_commit && freed + next.size <= excess + slack) {
            break;
        }
        freed += next.size;
        victims.push(next);
    }
    (freed >= excess).then_some(victims)
}

fn no_space(bytes: u64, free: u64, limit: &str, fix: &str) -> HubError {
    let needed = show_bytes(bytes);
    HubError::no_space(format!("it needs {needed}, but {limit} leaves {}; {fix}", show_bytes(free)))
}
