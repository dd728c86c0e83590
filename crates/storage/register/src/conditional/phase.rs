//! What a conditional write waits for.

use holdfast_types::Ballot;

use crate::{
    adopting::Adopting,
    judge::Candidate,
    round::{AcceptRound, Tail, ViewRound},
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
    /// Accept of the own entry.
    Writing(AcceptRound),
    /// Accept of what is held, or of a seal, under the promise.
    Adopting {
        adopting: Adopting,
        then: Then,
    },
    Over(Tail),
}

/// What an adoption is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(super) enum Then {
    /// The own operation: written.
    Written,
    /// The seal, which is also the candidate that the caller kept: kept.
    Kept,
    /// Another's open head: decide again.
    Resolved,
    /// The seal: no trace of ours can come back. Decide again, unless the write was overtaken.
    Sealed,
}
