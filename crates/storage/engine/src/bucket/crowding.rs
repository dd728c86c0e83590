//! The buckets that may have to evict, as this process's writes have found them. Nothing polls for
//! such buckets, so a cluster without them does no work for eviction.

use std::collections::BTreeMap;

use holdfast_engine_api::eviction::DelayedWrites;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The reports that nobody has taken yet.
#[derive(Default)]
pub(crate) struct CrowdedBuckets {
    buckets: Mutex<BTreeMap<String, DelayedWrites>>,
    reported: Notify,
}

impl CrowdedBuckets {
    pub(super) fn report(&self, bucket: &str, delayed: DelayedWrites) {
        let mut buckets = self.buckets.lock();
        let sum = buckets.entry(bucket.to_owned()).or_default();
        sum.count += delayed.count;
        sum.long_count += delayed.long_count;
        drop(buckets);
        self.reported.notify_one();
    }

    /// Waits for a report, and takes all.
    pub(crate) async fn take(&self) -> BTreeMap<String, DelayedWrites> {
        loop {
            let buckets = std::mem::take(&mut *self.buckets.lock());
            if !buckets.is_empty() {
                return buckets;
            }
            self.reported.notified().await;
        }
    }
}
