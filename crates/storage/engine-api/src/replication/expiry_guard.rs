//! [`ExpiryGuard`]: keeps lifecycle rules from deleting what a destination lacks (INV-FEED-6).

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use holdfast_macros::dyn_async;
use holdfast_types::{
    Entry, OperationId,
    sabotage::{Bug, planted},
    seam::Clock,
};

use crate::error::StoreError;
use crate::meta::ObjectMeta;

use super::policy::ReplicationPolicy;

/// How long the progress of a bucket's destinations is cached.
const CACHED_MICROS: u64 = 1_000_000;

const LOG_EVERY_MICROS: u64 = 3_600_000_000;

/// Reports how far replication to each destination has progressed.
#[dyn_async]
pub trait ReplicaProgress: Send + Sync + 'static {
    /// A time before which all entries have reached the destination; `None` if that is unknown.
    async fn complete_before(&self, destination: &str) -> Option<u64>;

    /// The time up to which a repair (a comparison of the bucket with its destination) has queued
    /// changes. Those changes stand for earlier writes, so all deletes must wait for them. The time
    /// is `u64::MAX` while the repair may still find more (INV-FEED-5).
    async fn repair_horizon(&self, destination: &str) -> Result<u64, StoreError>;
}

/// The result of [`ReplicaProgress::complete_before`] for each destination of a bucket, in order.
type ProgressTimes = Arc<[Option<u64>]>;

/// Keeps lifecycle rules from deleting versions that a destination still lacks.
pub struct ExpiryGuard {
    /// The source of progress. Until it is set, no destination is known to have received anything.
    pub progress: OnceLock<Weak<dyn ReplicaProgress>>,
    clock: Arc<dyn Clock>,
    /// The cached progress by the ID of the bucket's settings, with the monotonic time at which it
    /// was read.
    cached: tokio::sync::Mutex<BTreeMap<OperationId, (ProgressTimes, u64)>>,
    logged_period: AtomicU64,
}

/// Decides which expired versions of one bucket must stay.
pub struct ExpiryCheck<'a> {
    guard: &'a ExpiryGuard,
    bucket: &'a str,
    destinations: Option<(&'a ReplicationPolicy, ProgressTimes)>,
}

impl ExpiryGuard {
    /// A guard that has no source of progress yet.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let cached = tokio::sync::Mutex::default();
        Self { progress: OnceLock::new(), clock, cached, logged_period: AtomicU64::new(0) }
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
            check.destinations = Some((policy, self.read_progress(settings, policy).await));
        }
        check
    }

    async fn read_progress(&self, settings: OperationId, of: &ReplicationPolicy) -> ProgressTimes {
        let mut cached = self.cached.lock().await;
        cached.retain(|_, (_, read)| self.clock.monotonic_micros() < *read + CACHED_MICROS);
        if let Some((times, _)) = cached.get(&settings) {
            return times.clone();
        }
        let mut times = Vec::new();
        let ids: Vec<String> = of.destinations().map(|it| it.id.clone()).collect();
        for id in &ids {
            times.push(match self.progress.get().and_then(Weak::upgrade) {
                Some(progress) => progress.complete_before(id).await,
                None => None,
            });
        }
        let times = ProgressTimes::from(times);
        cached.insert(settings, (times.clone(), self.clock.monotonic_micros()));
        times
    }
}

impl ExpiryCheck<'_> {
    /// Whether an expired version must stay.
    pub fn spares(&self, key: &[u8], entry: &Entry, meta: &ObjectMeta) -> bool {
        let Some((policy, times)) = &self.destinations else { return false };
        let mut all = policy.destinations().zip(times.iter());
        let lacking = all.find(|(it, time)| policy.may_lack(it, **time, key, entry, meta));
        let Some((destination, _)) = lacking else { return false };
        let period = self.guard.clock.wall_micros() / LOG_EVERY_MICROS;
        if self.guard.logged_period.swap(period, Relaxed) != period {
            tracing::warn!(
                bucket = self.bucket,
                destination = destination.id,
                "expired objects stay until they are replicated; see `adminctl replicate status`"
            );
        }
        true
    }
}
