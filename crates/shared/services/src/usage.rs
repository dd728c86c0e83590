//! The usage of all buckets, for reports that have to respond even while the store does not.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_engine_api::{ObjectStore, api::BucketReport};
use holdfast_macros::dyn_async;
use holdfast_types::{BucketUsage, seam::Clock};
use parking_lot::Mutex;

/// A report waits this long for the store.
const WAIT: Duration = Duration::from_secs(2);

/// With more buckets than this, a query takes long enough that its result is worth reusing.
const FEW_BUCKETS: usize = 1_000;

/// How long [`UsageCounter::recent`] reuses a result.
const REUSED_MICROS: u64 = 60_000_000;

/// The usage of all buckets at one time.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// When the drives were queried, in microseconds since 1970.
    pub counted_at: u64,
    /// The report of each bucket, by name.
    pub buckets: BTreeMap<String, BucketReport>,
}

impl Usage {
    /// The sum over all buckets.
    #[must_use]
    pub fn total(&self) -> BucketUsage {
        let mut total = BucketUsage::default();
        self.buckets.values().for_each(|bucket| total += bucket.usage);
        total
    }
}

/// Queries the store for the usage, and keeps the last result.
pub struct UsageCounter {
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    last: Mutex<Option<Arc<Usage>>>,
}

impl UsageCounter {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        Self { store, clock, last: Mutex::default() }
    }

    /// Returns the current usage. If the query fails or times out, returns the last result, if any.
    #[dyn_async]
    pub async fn current_or_last(&self) -> Option<Arc<Usage>> {
        let counted_at = self.clock.wall_micros();
        match tokio::time::timeout(WAIT, self.store.usage()).await {
            Ok(Ok(buckets)) => {
                let usage = Some(Arc::new(Usage { counted_at, buckets }));
                self.last.lock().clone_from(&usage);
                return usage;
            }
            Ok(Err(error)) => tracing::debug!(%error, "cannot query the usage of buckets"),
            Err(_) => tracing::debug!("the query for the usage of buckets timed out"),
        }
        self.last.lock().clone()
    }

    /// As [`Self::current_or_last`], but with many buckets the result may be a minute old.
    #[dyn_async]
    pub async fn recent(&self) -> Option<Arc<Usage>> {
        let now = self.clock.wall_micros();
        let last = self.last.lock().clone().filter(|last| {
            last.buckets.len() > FEW_BUCKETS && now.abs_diff(last.counted_at) < REUSED_MICROS
        });
        if last.is_some() { last } else { self.current_or_last().await }
    }

    /// As [`Self::current_or_last`], with the result's age in microseconds.
    #[dyn_async]
    pub async fn current_with_age(&self) -> Option<(Arc<Usage>, u64)> {
        let usage = self.current_or_last().await?;
        let age = self.clock.wall_micros().saturating_sub(usage.counted_at);
        Some((usage, age))
    }
}
