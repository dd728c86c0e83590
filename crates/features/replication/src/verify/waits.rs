//! What waits for a destination and needs an operator: expired versions that lifecycle rules keep,
//! repairs that ended without a recovery point, and unsent versions that the recovery point has
//! passed.
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference. A write is *unblocked* once an operator has run `adminctl replicate unblock` for it.
//!
//! A lifecycle job stores one kept version of its bucket as an example. A status request checks the
//! example again, so the wait disappears from the status as soon as its cause has ended.

use std::{collections::BTreeMap, sync::OnceLock, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    StoreError,
    documents::{DocumentFormat, JsonDocument},
    replication::{DueVersion, ReplicationConfig, ReplicationPolicy, VersionChange},
};
use holdfast_jobs::Jobs;
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::lifecycle::ExpiryForecast;
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Verifier;

pub(crate) const DOCUMENT: DocumentFormat<BTreeMap<String, Vec<HeldExample>>> =
    DocumentFormat::json("replication-held-versions");

/// The most buckets of one destination that have an example.
const EXAMPLES_MAX: usize = 8;

/// The minimum lifetime of an example. The lifetime is normally two days, but tests shorten the
/// day. A bucket with such a version is scanned daily, and each scan renews the example.
const KEPT_MIN: Duration = Duration::from_secs(60);

/// How many waiting changes are searched for unblocked writes, which are among the oldest.
const SEARCHED_MAX: usize = 10_000;

/// An expired version that stays because a destination may lack it.
pub struct HeldVersion {
    /// Its bucket.
    pub bucket: String,
    /// Its key.
    pub key: String,
    /// Whether only a disabled rule selects it.
    pub has_disabled_rule: bool,
    /// Whether a change of it waits in the feed.
    pub is_queued: bool,
}

/// Why a destination has no recovery point, as far as repairs are concerned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RepairNeed {
    /// A repair is running or due.
    Time,
    /// One side has deleted or lost versions that the other still has.
    Decision,
    /// A verification has found missing or different versions.
    Repair,
    /// A verification has found corrupt copies.
    ContentRepair,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HeldExample {
    bucket: String,
    key: String,
    version: String,
    stored_micros: u64,
    modified_micros: u64,
    noted_micros: u64,
}

pub(super) struct HeldExamples {
    /// The stored examples by destination ID, the newest first.
    stored: JsonDocument<BTreeMap<String, Vec<HeldExample>>>,
    /// The examples that this node has yet to store, by destination ID and bucket.
    unstored: Mutex<BTreeMap<(String, String), HeldExample>>,
}

impl HeldExamples {
    pub(super) fn new(jobs: &Jobs) -> Self {
        let stored = JsonDocument::new(DOCUMENT, jobs.store.clone(), jobs.clock.clone());
        Self { stored, unstored: Mutex::default() }
    }

    /// Keeps the oldest version of each bucket, which is the least likely to be on its way.
    pub(super) fn note(&self, destination: &str, bucket: &str, due: &DueVersion<'_>) {
        let name = (destination.to_owned(), bucket.to_owned());
        let mut unstored = self.unstored.lock();
        if unstored.get(&name).is_none_or(|old| due.stored_micros < old.stored_micros) {
            let example = HeldExample {
                bucket: bucket.to_owned(),
                key: String::from_utf8_lossy(due.key).into_owned(),
                version: due.version.to_string(),
                stored_micros: due.stored_micros,
                modified_micros: due.meta.modified_micros,
                noted_micros: 0,
            };
            unstored.insert(name, example);
        }
    }
}

/// Stores the examples that this node's lifecycle jobs have noted since the last call.
pub(crate) async fn store_held(verifier: &Verifier) -> Result<(), StoreError> {
    let new = verifier.held.unstored.lock().clone();
    if new.is_empty() {
        return Ok(());
    }
    let noted_micros = verifier.context.clock.wall_micros();
    let add = |all: &mut BTreeMap<String, Vec<HeldExample>>| {
        for ((id, bucket), example) in &new {
            let examples = all.entry(id.clone()).or_default();
            examples.retain(|old| old.bucket != *bucket);
            examples.insert(0, HeldExample { noted_micros, ..example.clone() });
            examples.truncate(EXAMPLES_MAX);
        }
        all.retain(|id, _| verifier.context.registry.get(id).is_some());
    };
    verifier.held.stored.change(&add).await?;
    verifier.held.unstored.lock().retain(|name, example| new.get(name) != Some(&*example));
    Ok(())
}

/// An expired version that lifecycle rules still keep for this destination, if there is one.
///
/// # Errors
/// When the store does not respond.
#[dyn_async]
pub async fn held_version(
    verifier: &Verifier,
    destination: &RemoteDestination,
) -> Result<Option<HeldVersion>, StoreError> {
    let all = verifier.held.stored.read().await?;
    let kept = (2 * verifier.context.day).max(KEPT_MIN).as_micros() as u64;
    let since = verifier.context.clock.wall_micros().saturating_sub(kept);
    for example in all.get(&destination.id).map(Vec::as_slice).unwrap_or_default() {
        if example.noted_micros < since {
            continue;
        }
        match Box::pin(check_example(verifier, destination, example)).await {
            Ok(None) | Err(StoreError::NoSuchBucket { .. }) => {}
            found => return found,
        }
    }
    Ok(None)
}

async fn check_example(
    verifier: &Verifier,
    destination: &RemoteDestination,
    example: &HeldExample,
) -> Result<Option<HeldVersion>, StoreError> {
    let HeldExample { bucket, key, stored_micros, .. } = example.clone();
    let store = &verifier.context.store;
    let name = Bytes::from(key.clone());
    let (_, state) = store.version_state(&bucket, &name, example.version.parse().ok()).await?;
    let state = state.filter(|it| it.meta.modified_micros == example.modified_micros);
    let settings = store.newest_settings(&bucket).await?;
    let expires =
        ExpiryForecast::of(&settings, verifier.context.day).is_some_and(|it| it.covers(&key));
    let policy = ReplicationPolicy::of(&settings).filter(|_| expires);
    let Some((state, policy)) = state.zip(policy) else { return Ok(None) };
    let due = DueVersion {
        key: &name,
        version: state.version,
        stored_micros,
        is_delete_marker: state.is_delete_marker,
        meta: &state.meta,
    };
    let progress = verifier.read_progress(destination, &bucket).await?;
    let id = &destination.id;
    let has_rules = matches!(destination.kind, DestinationKind::Holdfast | DestinationKind::Minio);
    let config = ReplicationConfig::of(&settings.texts);
    Ok(policy.may_lack(id, &progress, &due).then(|| HeldVersion {
        bucket,
        key,
        has_disabled_rule: has_rules && config.rule_for(id, &name, &state.meta.tags).is_none(),
        is_queued: progress.is_unsent(&due),
    }))
}

/// What is needed before the destination can have a recovery point; `None` if it is recorded as
/// complete, or has had no repair.
///
/// # Errors
/// When the cluster's documents cannot be read.
#[dyn_async]
pub async fn repair_need(verifier: &Verifier, id: &str) -> Result<Option<RepairNeed>, StoreError> {
    let ledger = verifier.context.ledger.read().await?;
    let Some(record) = ledger.repairs.get(id).filter(|it| it.complete_micros.is_none()) else {
        return Ok(None);
    };
    Ok(Some(if !record.job.has_ended() {
        RepairNeed::Time
    } else if ledger.corrupt.contains(id) {
        RepairNeed::ContentRepair
    } else if record.is_undecided() {
        RepairNeed::Decision
    } else {
        RepairNeed::Repair
    }))
}

/// A write that the recovery point has passed although the destination lacks it.
///
/// # Errors
/// When the feed cannot be read.
#[dyn_async]
pub async fn left_out(verifier: &Verifier, id: &str) -> Result<Option<VersionChange>, StoreError> {
    let destination = verifier.context.registry.find(id).await?;
    let Some(destination) = destination.filter(|it| !it.waived.is_empty()) else {
        return Ok(None);
    };
    let first = OnceLock::new();
    let is_left_out = |change: &VersionChange| {
        let is_left_out = destination.is_left_out(change);
        if is_left_out {
            first.get_or_init(|| change.clone());
        }
        is_left_out
    };
    verifier.context.feed.delivered_before_except(id, Some(&is_left_out)).await?;
    Ok(first.into_inner())
}

/// The unblocked writes that have failed, and for which the recovery point still waits.
///
/// # Errors
/// When the feed cannot be read.
#[dyn_async]
pub async fn unblocked_writes(
    verifier: &Verifier,
    destination: &RemoteDestination,
) -> Result<Vec<VersionChange>, StoreError> {
    if destination.unblocked.is_empty() {
        return Ok(Vec::new());
    }
    let mut waiting = verifier.context.feed.waiting(&destination.id, SEARCHED_MAX).await?;
    waiting.retain(|it| {
        it.gone_micros > 0 && destination.is_unblocked(it) && !destination.is_left_out(it)
    });
    Ok(waiting)
}
