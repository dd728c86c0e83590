//! [`Stamps`]: under which stamps the requests of workers go out. They know keys, not buckets.

use std::collections::HashMap;

use holdfast_types::{BucketEpoch, BucketId, BucketPhase, BucketStamp, RegisterKey};
use parking_lot::Mutex;

/// Stamps that are remembered; beyond it all are forgotten.
const STAMPS_MAX: usize = 4096;

/// What drives have said of buckets.
#[derive(Default)]
pub(crate) struct Stamps(Mutex<HashMap<BucketId, BucketStamp>>);

impl Stamps {
    /// The stamp for a key: one below every epoch as long as none is known, for drives that know the bucket name the
    /// current one.
    pub(crate) fn of(&self, key: &RegisterKey) -> BucketStamp {
        let (epoch, phase) = (BucketEpoch(0), BucketPhase::Live);
        let unknown = BucketStamp { id: key.bucket, epoch, phase };
        self.0.lock().get(&key.bucket).copied().unwrap_or(unknown)
    }

    /// A drive has named the current one.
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
