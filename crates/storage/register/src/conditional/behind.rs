//! [`Subject::Behind`](super::Subject::Behind): a write to an old version that depends on the
//! newest ones.
//!
//! A key may have any number of versions between those, so each ballot has two Prepares: one for
//! the versions down to the anchor, then one for the register. A promise covers the whole key, so
//! what the first one showed still holds when the Accept is chosen (INV-VERSION-7).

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
    /// The highest ballot among them, tombstones included.
    pub(super) newest: Ballot,
}

/// The position through which a front is extended so that it ends at a live `anchor`.
pub(super) const fn before(anchor: VersionId) -> VersionId {
    VersionId(anchor.0 - 1)
}

/// The live versions from the newest to `anchor`. The last one may be an open register instead.
pub(super) fn down_to(anchor: VersionId, quorum: Quorum, answers: &[Answer]) -> Vec<Candidate> {
    let mut heads =
        VersionWalk::new(Basis::Prepare, quorum, answers, &[], Some(before(anchor))).heads;
    heads.retain(|head| head.version.rank(head.entry.order) <= anchor);
    heads
}
