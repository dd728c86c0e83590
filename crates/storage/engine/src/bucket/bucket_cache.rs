//! This process's cache of live buckets. An entry may be outdated, in which case drives refuse its
//! stamp.

use std::{collections::HashMap, sync::Arc};

use holdfast_engine_api::{
    StoreError,
    replication::ReplicationPolicy,
    settings::{BucketSettings, Versioning},
};
use holdfast_register::{Destination, bucket::Ownership};
use holdfast_types::{BucketStamp, VersionId};
use parking_lot::RwLock;
use tokio::sync::OnceCell;

/// The most buckets in the cache. At this limit the cache is emptied, which costs one read of the
/// registry for each bucket.
const BUCKETS_MAX: usize = 65_536;

/// The limit on the total size of the cached settings.
const SETTINGS_BYTES_MAX: usize = 64 << 20;

/// A live bucket: the stamp that requests carry, and the settings that belong to that stamp.
#[derive(Clone, Debug)]
pub(crate) struct LiveBucket {
    pub(crate) stamp: BucketStamp,
    pub(crate) settings: Arc<BucketSettings>,
    /// The parsed replication settings; `None` if the bucket replicates nothing.
    pub(crate) replication: Option<Arc<ReplicationPolicy>>,
    /// `None` if the first map places all keys.
    pub(super) routing: Option<Arc<Routing>>,
    /// The layout's generation (its version number) when the bucket's record was read. The record
    /// is read again when the generation changes. The new layout may have retired the bucket's
    /// sets, and no drive would then be left to refuse the outdated stamp.
    pub(super) generation: u32,
}

/// The placement of a bucket's keys under one stamp.
#[derive(Debug)]
pub(super) struct Routing {
    pub(super) name: String,
    pub(super) ownership: Ownership,
    /// The bucket's next stamp, once a move's freeze has ended (see `moves`). All requests that
    /// wait for the end of the freeze under the present stamp share this result.
    pub(super) after_freeze: OnceCell<Result<BucketStamp, StoreError>>,
}

impl LiveBucket {
    /// The maps that place the bucket's keys; `None` if the first map places all of them.
    pub(crate) fn ownership(&self) -> Option<&Ownership> {
        self.routing.as_ref().map(|routing| &routing.ownership)
    }

    /// Whether `other` is the same bucket, with every key in the same set.
    pub(crate) fn is_placed_like(&self, other: &Self) -> bool {
        self.stamp.id == other.stamp.id
            && match (self.ownership(), other.ownership()) {
                (Some(own), Some(others)) => own.has_ranges_of(others),
                (own, others) => own.is_none() && others.is_none(),
            }
    }

    /// Where a PUT, or a DELETE without a version ID, is written.
    pub(crate) fn destination(&self) -> Destination {
        match self.settings.versioning() {
            Versioning::Unversioned => Destination::Register(VersionId::NULL),
            Versioning::Enabled => Destination::NewVersion,
            Versioning::Suspended => Destination::NullVersion,
        }
    }
}

/// A bucket without settings, which the registry need not know.
#[cfg(test)]
impl From<BucketStamp> for LiveBucket {
    fn from(stamp: BucketStamp) -> Self {
        Self { stamp, settings: Arc::default(), replication: None, routing: None, generation: 1 }
    }
}

/// Live buckets by name.
#[derive(Default)]
pub(super) struct BucketCache(RwLock<BucketsByName>);

#[derive(Default)]
struct BucketsByName {
    by_name: HashMap<String, LiveBucket>,
    /// When each bucket was last checked against the registry, in microseconds, if that is known.
    checked_at: HashMap<String, u64>,
    settings_bytes: usize,
}

impl BucketCache {
    pub(super) fn get(&self, name: &str) -> Option<LiveBucket> {
        self.0.read().by_name.get(name).cloned()
    }

    pub(super) fn checked_at(&self, name: &str) -> Option<u64> {
        self.0.read().checked_at.get(name).copied()
    }

    pub(super) fn set_checked_at(&self, name: &str, micros: u64) {
        let mut known = self.0.write();
        if known.by_name.contains_key(name) {
            known.checked_at.insert(name.to_owned(), micros);
        }
    }

    /// Caches a bucket, unless the cache has the same incarnation with a higher epoch.
    pub(super) fn put(&self, name: &str, bucket: LiveBucket) {
        let mut known = self.0.write();
        let is_newer = |known: &LiveBucket| {
            known.stamp.id == bucket.stamp.id && known.stamp.epoch > bucket.stamp.epoch
        };
        if known.by_name.get(name).is_some_and(is_newer) {
            return;
        }
        known.remove(name);
        let bytes = bucket.settings.bytes();
        if known.by_name.len() >= BUCKETS_MAX || known.settings_bytes + bytes > SETTINGS_BYTES_MAX {
            *known = BucketsByName::default();
        }
        known.settings_bytes += bytes;
        known.by_name.insert(name.to_owned(), bucket);
    }

    pub(super) fn clear(&self) {
        *self.0.write() = BucketsByName::default();
    }

    /// Removes a bucket from the cache if it still has `stamp` there.
    pub(super) fn forget(&self, name: &str, stamp: BucketStamp) {
        let mut known = self.0.write();
        if known.by_name.get(name).is_some_and(|known| known.stamp == stamp) {
            known.remove(name);
        }
    }
}

impl BucketsByName {
    fn remove(&mut self, name: &str) {
        self.checked_at.remove(name);
        if let Some(bucket) = self.by_name.remove(name) {
            self.settings_bytes -= bucket.settings.bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_types::{BucketEpoch, BucketId, BucketPhase, OperationId};

    use super::*;

    fn bucket(epoch: u64, bytes: usize) -> LiveBucket {
        let (id, epoch) = (BucketId(7), BucketEpoch(epoch));
        let texts = BTreeMap::from([(String::new(), "x".repeat(bytes))]);
        let settings = Arc::new(BucketSettings { id: OperationId(1), texts });
        LiveBucket { settings, ..BucketStamp { id, epoch, phase: BucketPhase::Live }.into() }
    }

    /// The cache keeps the newest state of a bucket, and limits the bytes of settings.
    #[test]
    fn the_newest_within_a_bound() {
        let remembered = BucketCache::default();
        remembered.put("b", bucket(3, 10));
        remembered.put("b", bucket(2, 10));
        assert_eq!(remembered.get("b").map(|known| known.stamp.epoch), Some(BucketEpoch(3)));
        remembered.forget("b", bucket(2, 0).stamp);
        assert!(remembered.get("b").is_some(), "something else was learnt");
        remembered.put("large", bucket(1, SETTINGS_BYTES_MAX));
        assert!(remembered.get("b").is_none() && remembered.get("large").is_some());
        remembered.forget("large", bucket(1, 0).stamp);
        assert_eq!(remembered.0.read().settings_bytes, 0);
    }
}
