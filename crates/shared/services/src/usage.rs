//! The usage of all buckets, for reports that have to respond even while the store does not.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use holdfast_engine_api::{ObjectStore, StoreError, api::BucketReport};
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

/// Data in one bucket's open uploads that counts as used, although the store leaves it out.
#[dyn_async]
pub trait StagedData: Send + Sync {
    /// The bucket's name.
    fn bucket(&self) -> &str;

    /// The data's size.
    async fn bytes(&self) -> Result<u64, StoreError>;
}

/// Queries the store for the usage, and keeps the last result.
pub struct UsageCounter {
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    last: Mutex<Option<Arc<Usage>>>,
    staged: OnceLock<Box<dyn StagedData>>,
    last_staged_bytes: Mutex<u64>,
}

impl UsageCounter {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        let (last, staged, last_staged_bytes) = Default::default();
        Self { store, clock, last, staged, last_staged_bytes }
    }

    /// Adds `staged` to all later results. Only the first call has an effect.
    pub fn include(&self, staged: Box<dyn StagedData>) {
        let _ = self.staged.set(staged);
    }

    /// The current usage of one bucket, or of all.
    ///
    /// # Errors
    /// When a query fails.
    #[dyn_async]
    pub async fn current(
        &self,
        only: Option<&str>,
    ) -> Result<BTreeMap<String, BucketReport>, StoreError> {
        let mut buckets: BTreeMap<String, BucketReport> = match only {
            Some(only) => [(only.to_owned(), self.store.bucket_usage(only).await?)].into(),
            None => self.store.usage().await?,
        };
        if let Some(staged) = self.staged.get()
            && let Some(report) = buckets.get_mut(staged.bucket())
        {
            report.usage.bytes += staged.bytes().await?;
        }
        Ok(buckets)
    }

    /// A failure to count the staged data must not keep the other figures from being renewed.
    async fn staged_or_last(&self) -> Option<(&str, u64)> {
        let staged = self.staged.get()?;
        if let Ok(Ok(bytes)) = tokio::time::timeout(WAIT, staged.bytes()).await {
            *self.last_staged_bytes.lock() = bytes;
        }
        let bytes = *self.last_staged_bytes.lock();
        Some((staged.bucket(), bytes))
    }

    /// Returns the current usage. If the query fails or times out, returns the last result, if any.
    #[dyn_async]
    pub async fn current_or_last(&self) -> Option<Arc<Usage>> {
        let counted_at = self.clock.wall_micros();
        let stored = tokio::time::timeout(WAIT, self.store.usage());
        let (stored, staged) = tokio::join!(stored, self.staged_or_last());
        match stored {
            Ok(Ok(mut buckets)) => {
                if let Some((bucket, bytes)) = staged
                    && let Some(report) = buckets.get_mut(bucket)
                {
                    report.usage.bytes += bytes;
                }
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
