//! How many objects each bucket has, of what size: counted by listing them when somebody asks. A large store is counted on
//! after the answer, and the next one has the result.

use std::{collections::BTreeMap, sync::Arc};

use futures::FutureExt as _;
use holdfast_engine::{ObjectStore, StoreError, api::ListObjects};
use holdfast_types::seam::Clock;

use crate::{
    cached_count::CachedCount,
    inventory::{self, ObjectPages},
};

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

/// Counts what is in the buckets.
pub(crate) struct UsageCounter {
    clock: Arc<dyn Clock>,
    cached: CachedCount<Usage>,
}

impl UsageCounter {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        let cached = CachedCount::new(clock.clone(), move |clock| {
            let store = store.clone();
            async move {
                let counted = count(&*store, &*clock).await;
                counted.inspect_err(|error| tracing::warn!("cannot count objects: {error}")).ok()
            }
            .boxed()
        });
        Self { clock, cached }
    }

    /// See [`CachedCount::look`].
    pub(crate) async fn look(&self) -> Option<Arc<Usage>> {
        self.cached.look().await
    }

    /// See [`CachedCount::follow`]; with the count's age in microseconds.
    pub(crate) async fn follow(&self) -> Option<(Arc<Usage>, u64)> {
        let last = self.cached.follow().await?;
        let age = self.clock.wall_micros().saturating_sub(last.counted_at);
        Some((last, age))
    }
}

async fn count(store: &dyn ObjectStore, clock: &dyn Clock) -> Result<Usage, StoreError> {
    let counted_at = clock.wall_micros();
    let mut buckets = BTreeMap::new();
    for name in inventory::bucket_names(store).await? {
        match count_bucket(store, clock, &name).await {
            Ok(usage) => {
                buckets.insert(name, usage);
            }
            Err(StoreError::NoSuchBucket { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Usage { counted_at, buckets })
}

async fn count_bucket(
    store: &dyn ObjectStore,
    clock: &dyn Clock,
    bucket: &str,
) -> Result<BucketUsage, StoreError> {
    let mut usage = BucketUsage::default();
    let list = ListObjects { bucket: bucket.to_owned(), ..ListObjects::default() };
    let mut pages = ObjectPages::new(store, clock, list);
    while let Some(objects) = pages.next().await? {
        objects.iter().for_each(|object| usage.add(object.meta.size));
    }
    Ok(usage)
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
