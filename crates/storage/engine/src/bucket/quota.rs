//! Bucket quotas. A node compares each write with a recent sum of the bucket's usage, plus its own
//! writes since then. It keeps both in the bucket's *meter*. The meter lacks the other nodes'
//! writes of the last second, so the bucket can exceed its quota by those writes.
//!
//! A quota that evicts refuses no write that it can make space for. Writes report the bucket when
//! it is crowded, and wait while it is over the quota.

use std::{
    collections::HashMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use holdfast_engine_api::{
    StoreError,
    eviction::{DelayedWrites, EvictingQuota},
};
use holdfast_types::BucketId;
use parking_lot::Mutex;

use super::{Buckets, LiveBucket, crowding::CrowdedBuckets, usage::bytes_of};

/// A write queries the bucket's usage again if the cached sum is older than this.
const SUM_AGE_MICROS_MAX: u64 = 1_000_000;

/// With a quota that evicts, a node also queries the usage whenever it has written this fraction
/// of the quota. That limits what its sum lacks of the other nodes' writes, however fast they are.
const SUMS_PER_QUOTA: u64 = 64;

/// How often a write that waits for eviction checks the usage.
const EVICTION_POLL_MICROS: u64 = 20_000;
const EVICTION_POLL: Duration = Duration::from_micros(EVICTION_POLL_MICROS);

/// See [`DelayedWrites::long_count`].
const LONG_WAIT_MICROS: u64 = 1_000_000;

/// Writes are refused once their bucket has been over its quota for this long, so that they do not
/// hold the permits that other requests need. This is longer than the takeover of an eviction whose
/// node has failed.
const EVICTION_WAIT_MICROS_MAX: u64 = 15_000_000;

/// At this number of meters, those without a write in progress are dropped.
const METERS_MAX: usize = 4096;

/// This node's meters, by bucket.
#[derive(Default)]
pub(super) struct QuotaMeters(Mutex<HashMap<BucketId, Arc<QuotaMeter>>>);

#[derive(Default)]
struct QuotaMeter {
    /// Locked while the sum is renewed, so that all waiting writers share one query.
    sum: tokio::sync::Mutex<Sum>,
    /// How many renewals have begun.
    renewals: AtomicU64,
    /// Bytes of this node's writes that are in progress.
    writing: AtomicU64,
    /// Bytes of this node's writes that have ended since the sum was queried.
    written: AtomicU64,
}

#[derive(Default)]
struct Sum {
    /// `None` until a query has succeeded.
    bytes: Option<u64>,
    /// When the last query ended. All times are on the monotonic clock.
    queried: Option<u64>,
    /// Whether it failed.
    has_failed: bool,
    /// The first and the last time at which a write had to wait, since one last could begin.
    full: Option<Range<u64>>,
}

/// One write's wait for eviction.
#[derive(Default)]
struct EvictionWait {
    began: Option<u64>,
    is_long: bool,
}

/// A share of a quota, held until the write has ended.
pub(crate) struct Reservation {
    meter: Arc<QuotaMeter>,
    bytes: u64,
    /// Where to report which bucket, once the write counts in its usage.
    crowded: Option<(Arc<CrowdedBuckets>, String)>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.meter.written.fetch_add(self.bytes, SeqCst);
        self.meter.writing.fetch_sub(self.bytes, SeqCst);
        if let Some((crowded, name)) = &self.crowded {
            crowded.report(name, DelayedWrites::default());
        }
    }
}

/// Fails unless `bytes` more fit into the bucket's quota. A bucket is exempt while it is being
/// imported.
pub(crate) async fn check_quota(
    buckets: &Buckets,
    name: &str,
    live: &LiveBucket,
    bytes: u64,
) -> Result<(), StoreError> {
    if live.settings.quota().is_some() && !live.settings.is_importing() {
        Box::pin(admit(buckets, name, live, (bytes, 0))).await?;
    }
    Ok(())
}

/// Reserves `bytes` of the bucket's quota, or fails if they do not fit. `None` without a quota.
pub(crate) async fn reserve_quota(
    buckets: &Buckets,
    name: &str,
    live: &LiveBucket,
    bytes: u64,
) -> Result<Option<Reservation>, StoreError> {
    match live.settings.quota() {
        Some(_) => Box::pin(admit(buckets, name, live, (bytes, bytes))).await,
        None => Ok(None),
    }
}

/// A bucket's size. It may be too high if it is at most `enough`.
pub(crate) async fn quota_usage(
    buckets: &Buckets,
    name: &str,
    enough: u64,
) -> Result<u64, StoreError> {
    bytes_of(buckets, &buckets.newest(name).await?, |used| used > enough).await
}

/// Admits a write of `bytes`, of which `reserved` count until it ends.
async fn admit(
    buckets: &Buckets,
    name: &str,
    live: &LiveBucket,
    amounts: (u64, u64),
) -> Result<Option<Reservation>, StoreError> {
    let mut live = live.clone();
    let mut wait = EvictionWait::default();
    while let Some(quota) = live.settings.quota() {
        let meter = buckets.meters.of(live.stamp.id);
        let outcome = match EvictingQuota::of(&live.settings.texts) {
            Some(quota) => {
                meter.admit_evicting(buckets, (name, &live), quota, amounts, &mut wait).await
            }
            None => meter.admit(buckets, &live, quota, amounts).await.map(Some),
        };
        let refusal = match outcome {
            Ok(Some(reservation)) => return Ok(Some(reservation)),
            Ok(None) => {
                tokio::time::sleep(EVICTION_POLL).await;
                live = buckets.recent(name).await?;
                continue;
            }
            Err(refusal) => refusal,
        };
        // The quota may have been raised since the bucket was cached. A refused write reaches no
        // drive that could report the newer settings, so check the registry.
        let newest = buckets.newest(name).await?;
        if newest.stamp == live.stamp {
            return Err(refusal);
        }
        live = newest;
    }
    Ok(None)
}

impl QuotaMeters {
    fn of(&self, bucket: BucketId) -> Arc<QuotaMeter> {
        let mut meters = self.0.lock();
        if meters.len() >= METERS_MAX {
            meters.retain(|_, meter| Arc::strong_count(meter) > 1);
        }
        meters.entry(bucket).or_default().clone()
    }
}

impl QuotaMeter {
    async fn admit(
        self: Arc<Self>,
        buckets: &Buckets,
        live: &LiveBucket,
        quota: u64,
        (bytes, reserved): (u64, u64),
    ) -> Result<Reservation, StoreError> {
        let renewals = self.renewals.load(SeqCst);
        let mut sum = self.sum.lock().await;
        let exceeds = |sum: &Sum| self.used(sum).saturating_add(bytes) > quota;
        // Refuse only on the basis of a sum that is newer than the request, so that a delete frees
        // space at once.
        let is_newer = self.renewals.load(SeqCst) > renewals;
        let now = buckets.sets.seams.clock.monotonic_micros();
        if !sum.is_younger(SUM_AGE_MICROS_MAX, now) || (exceeds(&sum) && !is_newer) {
            self.renew(&mut sum, buckets, live, quota.saturating_sub(bytes)).await?;
        }
        if exceeds(&sum) {
            return Err(StoreError::QuotaExceeded { quota, used: self.used(&sum), bytes });
        }
        self.writing.fetch_add(reserved, SeqCst);
        Ok(Reservation { meter: self.clone(), bytes: reserved, crowded: None })
    }

    /// As [`Self::admit`], for a quota that evicts. `None` if the write must wait and try again.
    ///
    /// The size of a write does not decide whether it waits, so no object is evicted for a body
    /// that was only announced. A write that reserves bytes has its body on the drives already,
    /// and never waits.
    async fn admit_evicting(
        self: Arc<Self>,
        buckets: &Buckets,
        (name, live): (&str, &LiveBucket),
        quota: EvictingQuota,
        (bytes, reserved): (u64, u64),
        wait: &mut EvictionWait,
    ) -> Result<Option<Reservation>, StoreError> {
        if bytes > quota.target_bytes() {
            let message = format!(
                "an object of {bytes} bytes would be evicted at once, because the bucket's quota \
                 evicts down to {} bytes; raise the quota",
                quota.target_bytes()
            );
            return Err(StoreError::InvalidRequest { message });
        }
        let mut sum = self.sum.lock().await;
        let must_wait = |sum: &Sum| reserved == 0 && self.used(sum) > quota.bytes;
        let now = buckets.sets.seams.clock.monotonic_micros();
        let age_max = if must_wait(&sum) { EVICTION_POLL_MICROS } else { SUM_AGE_MICROS_MAX };
        let has_grown = self.written.load(SeqCst) > quota.bytes / SUMS_PER_QUOTA;
        if !sum.is_younger(age_max, now) || (has_grown && !sum.has_failed) {
            self.renew(&mut sum, buckets, live, quota.bytes).await?;
        }
        if must_wait(&sum) {
            let (delayed, may_wait) = wait.extend(sum.note_full(now), now);
            buckets.crowded.report(name, delayed);
            let message = "the bucket is over its quota, and eviction does not keep up; retry \
                           later, and see `adminctl status`";
            let refusal = || StoreError::Overloaded { message: message.to_owned() };
            return may_wait.then_some(None).ok_or_else(refusal);
        }
        sum.full.take_if(|_| reserved == 0);
        self.writing.fetch_add(reserved, SeqCst);
        let is_crowded = reserved > 0 && quota.is_crowded(self.used(&sum));
        let crowded = is_crowded.then(|| (buckets.crowded.clone(), name.to_owned()));
        Ok(Some(Reservation { meter: self.clone(), bytes: reserved, crowded }))
    }

    /// Queries the bucket's usage. The result is exact if it and the writes in progress are more
    /// than `enough`, and may otherwise be too high.
    async fn renew(
        &self,
        sum: &mut Sum,
        buckets: &Buckets,
        live: &LiveBucket,
        enough: u64,
    ) -> Result<(), StoreError> {
        self.renewals.fetch_add(1, SeqCst);
        let written = self.written.load(SeqCst);
        let writing = self.writing.load(SeqCst);
        let usage = bytes_of(buckets, live, |used| used.saturating_add(writing) > enough).await;
        sum.has_failed = usage.is_err();
        match usage {
            Ok(used) => {
                sum.bytes = Some(used);
                self.written.fetch_sub(written, SeqCst);
            }
            Err(StoreError::Overloaded { message }) if sum.bytes.is_none() => {
                let message =
                    format!("cannot check the quota: {message}; retry later, or clear the quota");
                return Err(StoreError::Overloaded { message });
            }
            // If the usage cannot be read, writes are checked against the last sum.
            Err(error) => {
                let bucket = live.stamp.id;
                tracing::debug!(%bucket, %error, "cannot renew the usage for a quota");
            }
        }
        sum.queried = Some(buckets.sets.seams.clock.monotonic_micros());
        Ok(())
    }

    fn used(&self, sum: &Sum) -> u64 {
        sum.bytes.unwrap_or(0) + self.writing.load(SeqCst) + self.written.load(SeqCst)
    }
}

impl Sum {
    fn is_younger(&self, age_micros: u64, now: u64) -> bool {
        self.queried.is_some_and(|queried| now < queried + age_micros)
    }

    /// Records that a write has found the bucket full, and returns since when writes have.
    fn note_full(&mut self, now: u64) -> u64 {
        let ongoing = self.full.take().filter(|full| now < full.end + SUM_AGE_MICROS_MAX);
        self.full.insert(ongoing.map_or(now, |full| full.start)..now).start
    }
}

impl EvictionWait {
    /// Returns what the wait adds to the counts of delayed writes, and whether it may go on.
    fn extend(&mut self, full_since: u64, now: u64) -> (DelayedWrites, bool) {
        let count = u64::from(self.began.is_none());
        let began = *self.began.get_or_insert(now);
        let may_wait = now < full_since.min(began) + EVICTION_WAIT_MICROS_MAX;
        let was_long = self.is_long;
        self.is_long = !may_wait || now >= began + LONG_WAIT_MICROS;
        (DelayedWrites { count, long_count: u64::from(self.is_long && !was_long) }, may_wait)
    }
}
