//! Bucket quotas. A node compares each write with a recent sum of the bucket's usage, plus its own
//! writes since then. It keeps both in the bucket's *meter*. The meter lacks the other nodes'
//! writes of the last second, so the bucket can exceed its quota by those writes.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use holdfast_engine_api::StoreError;
use holdfast_types::BucketId;
use parking_lot::Mutex;

use super::{Buckets, LiveBucket, usage::bytes_of};

/// A write queries the bucket's usage again if the cached sum is older than this.
const SUM_AGE_MICROS_MAX: u64 = 1_000_000;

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
    /// When the sum has to be renewed, on the monotonic clock.
    expires: u64,
}

/// A share of a quota, held until the write has ended.
pub(crate) struct Reservation {
    meter: Arc<QuotaMeter>,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.meter.written.fetch_add(self.bytes, SeqCst);
        self.meter.writing.fetch_sub(self.bytes, SeqCst);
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

async fn admit(
    buckets: &Buckets,
    name: &str,
    live: &LiveBucket,
    amounts: (u64, u64),
) -> Result<Option<Reservation>, StoreError> {
    let mut live = live.clone();
    while let Some(quota) = live.settings.quota() {
        let meter = buckets.meters.of(live.stamp.id);
        let refusal = match meter.admit(buckets, &live, quota, amounts).await {
            Ok(reservation) => return Ok(Some(reservation)),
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
        let clock = &buckets.sets.seams.clock;
        let now = clock.monotonic_micros();
        if now >= sum.expires || (exceeds(&sum) && !is_newer) {
            self.renewals.fetch_add(1, SeqCst);
            let written = self.written.load(SeqCst);
            let wanted = self.writing.load(SeqCst).saturating_add(bytes);
            match bytes_of(buckets, live, |used| used.saturating_add(wanted) > quota).await {
                Ok(used) => {
                    sum.bytes = Some(used);
                    self.written.fetch_sub(written, SeqCst);
                }
                Err(StoreError::Overloaded { message }) if sum.bytes.is_none() => {
                    let message = format!(
                        "cannot check the quota: {message}; retry later, or clear the quota"
                    );
                    return Err(StoreError::Overloaded { message });
                }
                // If the usage cannot be read, writes are checked against the last sum.
                Err(error) => {
                    let bucket = live.stamp.id;
                    tracing::debug!(%bucket, %error, "cannot renew the usage for a quota");
                }
            }
            sum.expires = clock.monotonic_micros() + SUM_AGE_MICROS_MAX;
        }
        if exceeds(&sum) {
            return Err(StoreError::QuotaExceeded { quota, used: self.used(&sum), bytes });
        }
        self.writing.fetch_add(reserved, SeqCst);
        Ok(Reservation { meter: self.clone(), bytes: reserved })
    }

    fn used(&self, sum: &Sum) -> u64 {
        sum.bytes.unwrap_or(0) + self.writing.load(SeqCst) + self.written.load(SeqCst)
    }
}
