//! The phases of a conditional write.

use holdfast_types::Ballot;

use crate::{
    adopting::Adopting,
    judge::Candidate,
    round::{AcceptRound, LateReplies, ViewRound},
};

#[derive(Clone, Debug, Hash)]
pub(super) enum ConditionalPhase {
    Ballot,
    Asking {
        round: ViewRound,
        ballot: Ballot,
    },
    /// Waiting for the caller's decision on `current`.
    Deciding {
        round: ViewRound,
        ballot: Ballot,
        current: Option<Candidate>,
    },
    /// Accept of the writer's own entry.
    Writing(AcceptRound),
    /// Accept of an entry that drives already hold, or of a sealing tombstone.
    Adopting {
        adopting: Adopting,
        then: AfterAdoption,
    },
    Over(LateReplies),
}

/// The next action once an adopted entry is chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(super) enum AfterAdoption {
    /// Succeed: the entry is this write, or the value that replaced it after it was chosen.
    Written,
    /// Report [`Decided::Kept`](super::Decided::Kept): the seal is the value that the caller kept.
    Kept,
    /// Decide again: the entry was a head that was open or had too few holders.
    Resolved,
    /// The entry is a seal, so no entry that this write has left on a drive can be adopted. Decide
    /// again, unless the write was overtaken, or its caller has withdrawn it.
    Sealed,
}
