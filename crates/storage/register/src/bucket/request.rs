//! The stamp that a request to a bucket uses, and the rule for erasing a deleted bucket's data.
//!
//! A request uses the node's cached stamp. If there is none, or a drive knows a newer stamp, the
//! request reads the registry. Only the registry can establish that the bucket does not exist
//! (INV-BUCKET-2).

use holdfast_types::{BucketPhase, BucketStamp};

use super::Registration;

/// The most retries of a request because its bucket or set has changed. While settings change
/// continuously, about every second attempt meets a change.
const CHANGES_MAX: u32 = 64;

/// One request to a bucket.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct BucketRequest {
    changes: u32,
}

impl BucketRequest {
    /// The stamp to use, given the bucket's registration once no deletion is in progress. `None` if
    /// the bucket is not live, which means that it does not exist for requests.
    #[must_use]
    pub fn stamp(settled: Option<Registration>) -> Option<BucketStamp> {
        let stamp = settled?.stamp;
        (stamp.phase == BucketPhase::Live).then_some(stamp)
    }

    /// Records that drives refused the request because they know a newer bucket stamp or set epoch.
    /// Returns whether it may be retried.
    #[must_use]
    pub const fn may_retry(&mut self) -> bool {
        self.changes += 1;
        self.changes <= CHANGES_MAX
    }
}

/// Whether the stamps that a set's drives know for an incarnation show that it was deleted.
///
/// The bucket's data is erased only if this is true and the registry does not know the incarnation
/// either (INV-BUCKET-4). Losing the registry therefore erases nothing. Drives may still show
/// `Deleting` after a deletion was reverted. Nothing is erased then either, because the registry
/// still has that bucket.
#[must_use]
pub fn is_deleted(known: impl IntoIterator<Item = BucketStamp>) -> bool {
    let newest = known.into_iter().max_by_key(|stamp| stamp.epoch);
    newest.is_some_and(|stamp| matches!(stamp.phase, BucketPhase::Deleting | BucketPhase::Deleted))
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BucketEpoch, BucketId};

    use super::*;

    fn stamp(epoch: u64, phase: BucketPhase) -> BucketStamp {
        BucketStamp { id: BucketId(7), epoch: BucketEpoch(epoch), phase }
    }

    /// Requests get a stamp only for a live bucket, and their retries are limited.
    #[test]
    fn requests_go_to_live_buckets_alone() {
        use BucketPhase::{Creating, Deleted, Deleting, Live};
        let serves = |phase| {
            let fresh = Registration::creating(BucketId(7), 0);
            let registration = Registration { stamp: stamp(1, phase), ..fresh };
            BucketRequest::stamp(Some(registration)).is_some()
        };
        assert_eq!([Creating, Live, Deleting, Deleted].map(serves), [false, true, false, false]);
        assert_eq!(BucketRequest::stamp(None), None);
        let mut request = BucketRequest::default();
        let begun = (0..=CHANGES_MAX).take_while(|_| request.may_retry()).count();
        assert_eq!(begun, CHANGES_MAX as usize);
    }

    /// Only the stamp with the highest epoch decides whether the bucket was deleted.
    #[test]
    fn the_newest_stamp_tells_of_a_deletion() {
        use BucketPhase::{Deleted, Deleting, Live};
        let rows = [
            (vec![], false),
            (vec![stamp(2, Live)], false),
            (vec![stamp(2, Live), stamp(3, Deleting)], true),
            (vec![stamp(4, Live), stamp(3, Deleting)], false),
            (vec![stamp(2, Live), stamp(4, Deleted), stamp(3, Deleting)], true),
        ];
        for (known, expected) in rows {
            assert_eq!(is_deleted(known.clone()), expected, "{known:?}");
        }
    }
}
