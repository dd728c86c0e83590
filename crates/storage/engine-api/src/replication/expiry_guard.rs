//! [`ExpiryGuard`]: keeps lifecycle rules from deleting what a destination lacks (INV-FEED-6).

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, Weak},
};

use holdfast_macros::dyn_async;
use holdfast_types::{
    OperationId,
    sabotage::{Bug, planted},
    seam::Clock,
};

use crate::error::StoreError;

use super::{
    policy::ReplicationPolicy,
    progress::{DestinationProgress, DueVersion},
};

/// The progress of a bucket's destinations stays cached this many times as long as it took to read,
/// so that a long backlog is read less often. The two constants below limit that time.
const CACHED_FACTOR: u64 = 10;
const CACHED_MICROS_MIN: u64 = 1_000_000;
const CACHED_MICROS_MAX: u64 = 10_000_000;

/// Reports how far replication to each destination has progressed.
#[dyn_async]
pub trait ReplicaProgress: Send + Sync + 'static {
    /// What the destination is known to have of a bucket.
    async fn progress(&self, destination: &str, bucket: &str) -> DestinationProgress;

    /// Notes for the operator that an expired version stays, because the destination may lack it.
    fn note_held(&self, _destination: &str, _bucket: &str, _due: &DueVersion<'_>) {}

    /// The time up to which a repair (a comparison of the bucket with its destination) has queued
    /// changes. Those changes stand for earlier writes, so all deletes must wait for them. The time
    /// is `u64::MAX` while the repair may still find more (INV-FEED-5).
    async fn repair_horizon(&self, destination: &str) -> Result<u64, StoreError>;
}

/// The ID and the progress of each destination of a bucket.
type BucketProgress = Arc<[(String, DestinationProgress)]>;

/// Keeps lifecycle rules from deleting versions that a destination still lacks.
pub struct ExpiryGuard {
    /// The source of progress. Until it is set, no destination is known to have received anything.
    pub progress: OnceLock<Weak<dyn ReplicaProgress>>,
    clock: Arc<dyn Clock>,
    /// The cached progress by the ID of the bucket's settings, with the monotonic time at which it
    /// expires.
    cached: tokio::sync::Mutex<BTreeMap<OperationId, (BucketProgress, u64)>>,
}

/// Decides which expired versions of one bucket must stay.
pub struct ExpiryCheck<'a> {
    guard: &'a ExpiryGuard,
    bucket: &'a str,
    destinations: Option<(&'a ReplicationPolicy, BucketProgress)>,
}

impl ExpiryGuard {
    /// A guard that has no source of progress yet.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { progress: OnceLock::new(), clock, cached: tokio::sync::Mutex::default() }
    }

    /// See [`ReplicaProgress::repair_horizon`].
    pub async fn repair_horizon(&self, destination: &str) -> Result<u64, StoreError> {
        match self.progress.get().and_then(Weak::upgrade) {
            Some(progress) => progress.repair_horizon(destination).await,
            None => Ok(0),
        }
    }

    /// Reads the progress of a bucket's destinations. `settings` is the ID of the bucket's
    /// settings.
    pub async fn check<'a>(
        &'a self,
        bucket: &'a str,
        settings: OperationId,
        policy: Option<&'a ReplicationPolicy>,
    ) -> ExpiryCheck<'a> {
        let mut check = ExpiryCheck { guard: self, bucket, destinations: None };
        if let Some(policy) = policy.filter(|_| !planted(Bug::UnsentVersionExpires)) {
            check.destinations = Some((policy, self.read_progress(bucket, settings, policy).await));
        }
        check
    }

    async fn read_progress(
        &self,
        bucket: &str,
        settings: OperationId,
        policy: &ReplicationPolicy,
    ) -> BucketProgress {
        let mut cached = self.cached.lock().await;
        let start = self.clock.monotonic_micros();
        cached.retain(|_, (_, expires)| start < *expires);
        if let Some((all, _)) = cached.get(&settings) {
            return all.clone();
        }
        let mut all = Vec::new();
        for id in policy.destination_ids() {
            let progress = match self.progress.get().and_then(Weak::upgrade) {
                Some(source) => source.progress(&id, bucket).await,
                None => DestinationProgress::default(),
            };
            all.push((id, progress));
        }
        let all = BucketProgress::from(all);
        let end = self.clock.monotonic_micros();
        let lifetime = ((end - start) * CACHED_FACTOR).clamp(CACHED_MICROS_MIN, CACHED_MICROS_MAX);
        cached.insert(settings, (all.clone(), end + lifetime));
        all
    }
}

impl ExpiryCheck<'_> {
    /// Whether an expired version must stay.
    pub fn spares(&self, due: &DueVersion<'_>) -> bool {
        let Some((policy, all)) = &self.destinations else { return false };
        let mut is_lacking = false;
        for (id, _) in all.iter().filter(|(id, progress)| policy.may_lack(id, progress, due)) {
            is_lacking = true;
            if let Some(source) = self.guard.progress.get().and_then(Weak::upgrade) {
                source.note_held(id, self.bucket, due);
            }
        }
        is_lacking
    }
}
