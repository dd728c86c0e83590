//! [`FollowedBucket`]: the bucket stamp that the commands of a state machine ([`crate::Machine`])
//! carry while the bucket changes.
//!
//! If a drive refuses a command and names a newer stamp, the next round uses that stamp. A client's
//! write must first be *decided* again: authorized and checked against the bucket's new settings.
//! If that fails, the write sends no more commands (INV-BUCKET-5).

use holdfast_types::BucketStamp;

use crate::{command::Failure, decide::Refusal};

/// The bucket stamp of one machine. `E` is the reason why a client's write may not continue.
#[derive(Clone, Debug)]
pub struct FollowedBucket<E> {
    stamp: BucketStamp,
    newest: Option<BucketStamp>,
    refused: Option<E>,
}

impl<E> FollowedBucket<E> {
    /// Starts with the stamp for which the request was decided.
    pub const fn new(stamp: BucketStamp) -> Self {
        Self { stamp, newest: None, refused: None }
    }

    /// The stamp that commands carry.
    pub const fn stamp(&self) -> BucketStamp {
        self.stamp
    }

    /// Records the stamp that a drive's refusal names, if any.
    pub fn note_refusal(&mut self, refusal: &Refusal) {
        if let Refusal::BucketOutdated { current } | Refusal::BucketNotLive { current } = refusal {
            let newest = self.newest.filter(|known| known.epoch > current.epoch);
            self.newest = Some(newest.unwrap_or(*current));
        }
    }

    /// Switches to the newest stamp before a round, and returns that stamp if it differs from the
    /// previous one. A client's write must then be decided again, with the result passed to
    /// [`Self::decided`].
    pub fn advance(&mut self) -> Option<BucketStamp> {
        let newer = self.newest.filter(|newest| newest.epoch > self.stamp.epoch)?;
        self.stamp = newer;
        Some(newer)
    }

    /// Records the stamp under which a client's write continues, or the reason why it may not.
    pub fn decided(&mut self, decision: Result<BucketStamp, E>) {
        match decision {
            Ok(stamp) => self.stamp = stamp,
            Err(why) => self.refused = Some(why),
        }
    }

    /// The reason why the write may not continue. If set, the caller acts as if no drive replied.
    pub const fn refused(&self) -> Option<&E> {
        self.refused.as_ref()
    }

    /// As [`Self::refused`], but takes the reason in order to report it.
    pub const fn take_refused(&mut self) -> Option<E> {
        self.refused.take()
    }

    /// The newest stamp that a drive has named in a refusal. Decisions that were made under an
    /// older stamp are not valid for this stamp.
    pub const fn changed(&self) -> Option<BucketStamp> {
        self.newest
    }

    /// The stamp under which to retry the request, if the bucket has changed and `failure`
    /// guarantees that nothing was written.
    #[must_use]
    pub const fn explains(&self, failure: Failure) -> Option<BucketStamp> {
        match failure {
            Failure::Unavailable { .. }
            | Failure::Refused(_)
            | Failure::Contended { .. }
            | Failure::Short { .. }
            | Failure::Overtaken => self.newest,
            Failure::Withdrawn => Some(self.stamp),
            Failure::Unknown { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BucketEpoch, BucketId, BucketPhase, OperationId};

    use super::*;

    fn stamp(epoch: u64) -> BucketStamp {
        BucketStamp { id: BucketId(7), epoch: BucketEpoch(epoch), phase: BucketPhase::Live }
    }

    fn outdated(epoch: u64) -> Refusal {
        Refusal::BucketOutdated { current: stamp(epoch) }
    }

    /// Each round uses the newest stamp that any drive has named, and the write is decided only
    /// once for each stamp. The test has drives name different stamps, and records a decision for a
    /// stamp that is newer than all of them.
    #[test]
    fn rounds_follow_the_newest_stamp() {
        let mut bucket = FollowedBucket::<()>::new(stamp(1));
        assert_eq!((bucket.advance(), bucket.changed()), (None, None));
        for known in [2, 4, 3] {
            bucket.note_refusal(&outdated(known));
        }
        bucket.note_refusal(&Refusal::BallotReused);
        assert_eq!(bucket.stamp(), stamp(1), "a round goes out under one stamp");
        assert_eq!(bucket.advance(), Some(stamp(4)));
        bucket.decided(Ok(stamp(5)));
        assert_eq!((bucket.advance(), bucket.stamp()), (None, stamp(5)), "decided once");
        bucket.note_refusal(&Refusal::BucketNotLive { current: stamp(6) });
        assert_eq!(bucket.advance(), Some(stamp(6)));
        bucket.decided(Err(()));
        assert!(bucket.refused().is_some() && bucket.changed() == Some(stamp(6)));
    }

    /// After a bucket change, a request is retried only if its failure guarantees that nothing was
    /// written.
    #[test]
    fn a_change_explains_what_was_not_written() {
        let (need, have) = (3, 1);
        let mut bucket = FollowedBucket::<()>::new(stamp(1));
        assert_eq!(bucket.explains(Failure::Unavailable { need, have }), None);
        bucket.note_refusal(&outdated(2));
        for (failure, expected) in [
            (Failure::Unavailable { need, have }, true),
            (Failure::Refused(outdated(2)), true),
            (Failure::Contended { attempts: 1 }, true),
            (Failure::Short { operation: OperationId(1), need, have }, true),
            (Failure::Unknown { need, have }, false),
        ] {
            assert_eq!(bucket.explains(failure).is_some(), expected, "{failure}");
        }
    }
}
