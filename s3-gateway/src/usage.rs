//! How many objects each bucket has, of what size: counted by listing them when somebody asks. A large store is counted on
//! after the answer, and the next one has the result.
//!
//! | who asks | gets |
//! |---|---|
//! | [`UsageCounter::look`]: an operator | a count that is no older than [`AGE_SHARE`] times what it took |
//! | [`UsageCounter::follow`]: Prometheus, again and again | the last count at once; [`FOLLOWED_AGE`] later another one begins |

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use holdfast_engine::{ObjectStore, StoreError, api::ListObjects};
use holdfast_types::seam::Clock;
use parking_lot::Mutex;

use crate::inventory::{self, ObjectPages};

/// An answer waits this long for the count.
const WAIT: Duration = Duration::from_secs(2);

/// A count holds for this many times as long as it took, so that counting stays a small part of a store's work.
const AGE_SHARE: u64 = 20;

/// A count holds for this long at least for who comes again and again.
const FOLLOWED_AGE: Duration = Duration::from_secs(300);

/// The sizes in bytes at which one range ends and the next begins.
pub(crate) const SIZE_BOUNDS: [u64; 6] =
    [1 << 10, 1 << 20, 10 << 20, 64 << 20, 128 << 20, 512 << 20];

/// What is in a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BucketUsage {
    /// Its objects.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// How many of them are below each of [`SIZE_BOUNDS`] and not below the one before, and how many are larger.
    pub by_size: [u64; SIZE_BOUNDS.len() + 1],
}

impl BucketUsage {
    fn add(&mut self, bytes: u64) {
        self.objects += 1;
        self.bytes += bytes;
        self.by_size[SIZE_BOUNDS.partition_point(|bound| *bound <= bytes)] += 1;
    }
}

/// What was in all buckets.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// When it was counted, in microseconds since 1970.
    pub counted_at: u64,
    /// Each bucket by its name.
    pub buckets: BTreeMap<String, BucketUsage>,
}

impl Usage {
    /// All buckets together.
    #[must_use]
    pub fn total(&self) -> BucketUsage {
        self.buckets.values().fold(BucketUsage::default(), |sum, one| BucketUsage {
            objects: sum.objects + one.objects,
            bytes: sum.bytes + one.bytes,
            by_size: std::array::from_fn(|at| sum.by_size[at] + one.by_size[at]),
        })
    }
}

/// A count that somebody waits for.
type UsageCount = Shared<BoxFuture<'static, ()>>;

#[derive(Default)]
struct UsageCache {
    last: Option<Arc<Usage>>,
    /// The time on the monotonic clock when `last` was there, and how long it took.
    ended: u64,
    took: u64,
    counting: Option<UsageCount>,
}

/// Counts what is in the buckets.
#[derive(Clone)]
pub(crate) struct UsageCounter {
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    counted: Arc<Mutex<UsageCache>>,
}

impl UsageCounter {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        Self { store, clock, counted: Arc::default() }
    }

    /// The newest count; `None` when the first one is not there yet.
    pub(crate) async fn look(&self) -> Option<Arc<Usage>> {
        if let Some(counting) = self.begin_unless_within(0) {
            // What is not there in time is for those who ask later.
            let _ = tokio::time::timeout(WAIT, counting).await;
        }
        self.counted.lock().last.clone()
    }

    /// The last count, for who asks again and again, and its age in microseconds; `None` when the first one is not there yet.
    pub(crate) async fn follow(&self) -> Option<(Arc<Usage>, u64)> {
        let age = u64::try_from(FOLLOWED_AGE.as_micros()).expect("minutes fit");
        let counting = self.begin_unless_within(age);
        let is_first = self.counted.lock().last.is_none();
        if let Some(counting) = counting.filter(|_| is_first) {
            let _ = tokio::time::timeout(WAIT, counting).await;
        }
        let last = self.counted.lock().last.clone()?;
        let age = self.clock.wall_micros().saturating_sub(last.counted_at);
        Some((last, age))
    }

    /// The count under way, or one that begins now; `None` while the last one holds, for `micros` at least.
    fn begin_unless_within(&self, micros: u64) -> Option<UsageCount> {
        let mut counted = self.counted.lock();
        let holds = micros.max(AGE_SHARE * counted.took);
        if counted.last.is_some() && self.clock.monotonic_micros() < counted.ended + holds {
            return None;
        }
        let under_way = counted.counting.take().filter(|counting| counting.peek().is_none());
        Some(counted.counting.insert(under_way.unwrap_or_else(|| self.begin())).clone())
    }

    fn begin(&self) -> UsageCount {
        let counter = self.clone();
        let task = tokio::spawn(async move {
            let began = counter.clock.monotonic_micros();
            let usage = counter.count().await;
            let (now, mut counted) = (counter.clock.monotonic_micros(), counter.counted.lock());
            match usage {
                Ok(usage) => {
                    counted.last = Some(Arc::new(usage));
                    (counted.ended, counted.took) = (now, now.saturating_sub(began));
                }
                Err(error) => tracing::warn!("cannot count objects: {error}"),
            }
        });
        task.map(drop).boxed().shared()
    }

    async fn count(&self) -> Result<Usage, StoreError> {
        let counted_at = self.clock.wall_micros();
        let mut buckets = BTreeMap::new();
        for name in inventory::bucket_names(&*self.store).await? {
            match self.bucket(&name).await {
                Ok(usage) => {
                    buckets.insert(name, usage);
                }
                Err(StoreError::NoSuchBucket { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Usage { counted_at, buckets })
    }

    async fn bucket(&self, bucket: &str) -> Result<BucketUsage, StoreError> {
        let mut usage = BucketUsage::default();
        let list = ListObjects { bucket: bucket.to_owned(), ..ListObjects::default() };
        let mut pages = ObjectPages::new(&*self.store, &*self.clock, list);
        while let Some(objects) = pages.next().await? {
            objects.iter().for_each(|object| usage.add(object.meta.size));
        }
        Ok(usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: sizes fall into MinIO's ranges, whose bounds belong to the larger ones. Method: sizes around two of them, and a
    /// very large one.
    #[test]
    fn sizes_fall_into_their_ranges() {
        let mut usage = BucketUsage::default();
        [0, 1023, 1024, (1 << 20) - 1, 1 << 20, 5 << 40].into_iter().for_each(|it| usage.add(it));
        assert_eq!((usage.objects, usage.by_size), (6, [2, 2, 1, 0, 0, 0, 1]));
    }
}
