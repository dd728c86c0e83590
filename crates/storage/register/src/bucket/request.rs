//! Requests to buckets and the stamps they go out under; whose remains are erased.
//!
//! ```text
//!  stamp remembered? --no--> the registry: live --> send --> answered
//!         | yes                   ^  `- else: no such bucket (INV-BUCKET-2)
//!         `----> send ------------+
//!                      a drive knows a newer stamp: the remembered one is forgotten
//! ```

use holdfast_types::{BucketPhase, BucketStamp};

use super::Registration;

/// Times a request begins again because the bucket or the set changed under it. While
/// settings change without pause, about every second attempt meets a change.
const CHANGES_MAX: u32 = 64;

/// One request to a bucket.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct BucketRequest {
    changes: u32,
}

impl BucketRequest {
    /// The stamp of a bucket that serves, by what the registry says once no deletion is under way. Without one
    /// there is no such bucket.
    #[must_use]
    pub fn stamp(settled: Option<Registration>) -> Option<BucketStamp> {
        let stamp = settled?.stamp;
        (stamp.phase == BucketPhase::Live).then_some(stamp)
    }

    /// Drives refused the request, for they know a newer bucket or set: whether it begins again.
    #[must_use]
    pub const fn begins_again(&mut self) -> bool {
        self.changes += 1;
        self.changes <= CHANGES_MAX
    }
}

/// Whether an incarnation that the registry does not know was deleted, by what the drives of a set know of it.
///
/// Both must come together before anything is erased (INV-BUCKET-4): a registry that was lost erases nothing, and
/// the mark of a deletion that was reverted stands on drives only as long as the registry knows the bucket.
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

    /// Goal: only a live bucket serves, and a request does not begin again for ever. Method: every phase; count.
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
        let begun = (0..=CHANGES_MAX).take_while(|_| request.begins_again()).count();
        assert_eq!(begun, CHANGES_MAX as usize);
    }

    /// Goal: the newest word of the drives decides. Method: the table.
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
