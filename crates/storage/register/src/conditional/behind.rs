//! [`Subject::Behind`](super::Subject::Behind): a write to an old version that depends on the
//! newest ones.
//!
//! A key may have any number of versions between the newest ones and the written one, so each
//! ballot has two Prepares: the first for the versions down to the *anchor* (the version that the
//! subject names), and the second for the written register. A promise covers the whole key, so the
//! result of the first Prepare is still valid when the Accept is chosen (INV-VERSION-7).

use holdfast_types::{Ballot, Quorum, VersionId};

use crate::{
    judge::{Answer, Basis, Candidate},
    latest::VersionWalk,
};

/// The result of the first Prepare under the present ballot.
#[derive(Clone, Debug, Hash)]
pub(super) struct Successors {
    /// The live versions from the newest down to the anchor; none if the anchor is gone.
    pub(super) live: Vec<Candidate>,
    /// The highest ballot among the heads of the key's other registers in the replies, including
    /// tombstones.
    pub(super) newest: Ballot,
}

/// The `through` bound that makes a read of a key's versions end at `anchor`. Such a read stops at
/// the first settled, live version that is older than its bound. Older versions have higher IDs, so
/// the bound is the ID just below `anchor`.
pub(super) const fn before(anchor: VersionId) -> VersionId {
    VersionId(anchor.0 - 1)
}

/// The live versions from the newest to `anchor`. The list may end with the head of an open
/// register.
pub(super) fn down_to(anchor: VersionId, quorum: Quorum, answers: &[Answer]) -> Vec<Candidate> {
    let mut heads =
        VersionWalk::new(Basis::Prepare, quorum, answers, &[], Some(before(anchor))).heads;
    heads.retain(|head| head.version.rank(head.entry.order) <= anchor);
    heads
}
