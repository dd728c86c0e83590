//! [`FollowedBucket`]: the stamp under which a machine's commands go out while their bucket changes (INV-BUCKET-5).
//!
//! ```text
//! round under a stamp --a drive knows a newer one--> next round: under the newer one
//!                                                     `- a client's write: decided anew --no--> nothing more is sent
//! ```

use holdfast_types::BucketStamp;

use crate::{command::Failure, decide::Refusal};

/// A bucket as the drives of a key know it, and `E`: why a client's write does not go on in it.
#[derive(Clone, Debug)]
pub struct FollowedBucket<E> {
    stamp: BucketStamp,
    newest: Option<BucketStamp>,
    refused: Option<E>,
}

impl<E> FollowedBucket<E> {
    /// The bucket for which a request was decided.
    pub const fn new(stamp: BucketStamp) -> Self {
        Self { stamp, newest: None, refused: None }
    }

    /// What commands carry.
    pub const fn stamp(&self) -> BucketStamp {
        self.stamp
    }

    /// Takes note of why a drive refused a command.
    pub fn hear(&mut self, refusal: &Refusal) {
        if let Refusal::BucketOutdated { current } | Refusal::BucketNotLive { current } = refusal {
            let newest = self.newest.filter(|known| known.epoch > current.epoch);
            self.newest = Some(newest.unwrap_or(*current));
        }
    }

    /// Before each round: goes on under the newest stamp. It is answered when it is another than before: a client's write has to be
    /// [`Self::decided`] for it.
    pub fn advance(&mut self) -> Option<BucketStamp> {
        let newer = self.newest.filter(|newest| newest.epoch > self.stamp.epoch)?;
        self.stamp = newer;
        Some(newer)
    }

    /// Whether a client's write goes on, and under which stamp.
    pub fn decided(&mut self, decision: Result<BucketStamp, E>) {
        match decision {
            Ok(stamp) => self.stamp = stamp,
            Err(why) => self.refused = Some(why),
        }
    }

    /// Why no command is sent any more. The machine hears of each that it met with silence.
    pub const fn refused(&self) -> Option<&E> {
        self.refused.as_ref()
    }

    /// As [`Self::refused`], for who tells it.
    pub const fn take_refused(&mut self) -> Option<E> {
        self.refused.take()
    }

    /// The newest stamp that drives named. What was decided before does not hold under it.
    pub const fn changed(&self) -> Option<BucketStamp> {
        self.newest
    }

    /// The same, when a failure that left nothing written came of it.
    #[must_use]
    pub const fn explains(&self, failure: Failure) -> Option<BucketStamp> {
        match failure {
            Failure::Unavailable { .. }
            | Failure::Refused(_)
            | Failure::Contended { .. }
            | Failure::Overtaken => self.newest,
            Failure::Withdrawn => Some(self.stamp),
            Failure::Unknown { .. } | Failure::Short { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BucketEpoch, BucketId, BucketPhase};

    use super::*;

    fn stamp(epoch: u64) -> BucketStamp {
        BucketStamp { id: BucketId(7), epoch: BucketEpoch(epoch), phase: BucketPhase::Live }
    }

    fn outdated(epoch: u64) -> Refusal {
        Refusal::BucketOutdated { current: stamp(epoch) }
    }

    /// Goal: a round goes out under the newest bucket that any drive named, and each is decided on once. Method: drives that know
    /// different ones; a decision that was taken for one that is newer yet.
    #[test]
    fn rounds_follow_the_newest_stamp() {
        let mut bucket = FollowedBucket::<()>::new(stamp(1));
        assert_eq!((bucket.advance(), bucket.changed()), (None, None));
        for known in [2, 4, 3] {
            bucket.hear(&outdated(known));
        }
        bucket.hear(&Refusal::BallotReused);
        assert_eq!(bucket.stamp(), stamp(1), "a round goes out under one stamp");
        assert_eq!(bucket.advance(), Some(stamp(4)));
        bucket.decided(Ok(stamp(5)));
        assert_eq!((bucket.advance(), bucket.stamp()), (None, stamp(5)), "decided once");
        bucket.hear(&Refusal::BucketNotLive { current: stamp(6) });
        assert_eq!(bucket.advance(), Some(stamp(6)));
        bucket.decided(Err(()));
        assert!(bucket.refused().is_some() && bucket.changed() == Some(stamp(6)));
    }

    /// Goal: nobody is told that nothing was written when something may have been. Method: each failure after a change.
    #[test]
    fn a_change_explains_what_was_not_written() {
        let (need, have) = (3, 1);
        let mut bucket = FollowedBucket::<()>::new(stamp(1));
        assert_eq!(bucket.explains(Failure::Unavailable { need, have }), None);
        bucket.hear(&outdated(2));
        for (failure, expected) in [
            (Failure::Unavailable { need, have }, true),
            (Failure::Refused(outdated(2)), true),
            (Failure::Contended { attempts: 1 }, true),
            (Failure::Unknown { need, have }, false),
        ] {
            assert_eq!(bucket.explains(failure).is_some(), expected, "{failure}");
        }
    }
}
