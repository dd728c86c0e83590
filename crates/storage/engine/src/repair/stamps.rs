//! [`StampCache`]: a cache of bucket stamps for background work.
//!
//! Every request to a drive needs its bucket's stamp, but workers only have keys. They start with
//! an outdated stamp, and learn the current one from the drive's refusal.

use std::collections::HashMap;

use holdfast_types::{BucketEpoch, BucketId, BucketPhase, BucketStamp, RegisterKey};
use parking_lot::Mutex;

/// The cache is cleared when it has this many stamps.
const STAMPS_MAX: usize = 4096;

/// The newest stamp that drives have reported for each bucket.
#[derive(Default)]
pub(crate) struct StampCache(Mutex<HashMap<BucketId, BucketStamp>>);

impl StampCache {
    /// Returns the stamp of the key's bucket. If none is cached, it has epoch 0, so that a drive
    /// that knows the bucket refuses it and reports the current one.
    pub(crate) fn of(&self, key: &RegisterKey) -> BucketStamp {
        let (epoch, phase) = (BucketEpoch(0), BucketPhase::Live);
        let unknown = BucketStamp { id: key.bucket, epoch, phase };
        self.0.lock().get(&key.bucket).copied().unwrap_or(unknown)
    }

    /// Caches a stamp that a drive has reported, unless a newer one is cached.
    pub(crate) fn learn(&self, current: BucketStamp) {
        let mut stamps = self.0.lock();
        if stamps.len() >= STAMPS_MAX {
            stamps.clear();
        }
        let known = stamps.entry(current.id).or_insert(current);
        if known.epoch < current.epoch {
            *known = current;
        }
    }
}
