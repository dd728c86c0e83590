//! [`UploadStatus`]: the value of an upload's register, and its legal transitions.
//!
//! ```text
//!                    Freeze                          Finish             Forget
//! (absent) -> Open ----------> Completing(operation) ------> Completed --------> (tombstone)
//!              | ^                       |
//!       Abort  | +-----------------------+
//!              v   Reopen: wrong parts, failed condition, or overdue and not written
//!         (tombstone)
//! ```
//!
//! The stored form begins with the phase, so that a drive can check a guard by comparing a prefix.
//! A drive accepts a client's part only in the phase `Open`. It accepts the object only in the
//! phase `Completing`, and only from the operation that this phase names.
//!
//! ```text
//! 1 | ...                      Open
//! 2 | operation 16 | ...       Completing
//! 3 | ...                      Completed
//! ```

use bytes::Bytes;
use holdfast_types::{
    OperationId,
    codec::{CodecError, Reader},
    limits,
};

const OPEN: u8 = 1;
const COMPLETING: u8 = 2;
const COMPLETED: u8 = 3;

/// A completion picks ballots for its object only within this time after it froze the upload; see
/// [`SETTLE_AFTER_MICROS`].
pub(crate) const COMPLETE_MICROS: u64 = 20_000_000;

/// The time after which a completion is overdue, and any request may end it. It exceeds
/// `COMPLETE_MICROS` by more than the clock skew limit, so the completion's own coordinator has
/// stopped picking ballots for the object by then.
pub const SETTLE_AFTER_MICROS: u64 = 35_000_000;

const _: () = assert!(SETTLE_AFTER_MICROS > COMPLETE_MICROS + limits::CLOCK_SKEW_MICROS_MAX);

/// How long a completion's response is kept for retries. This is longer than clients keep retrying.
pub(crate) const ANSWER_MICROS: u64 = 24 * 3_600_000_000;

/// The part of an upload's status that drives can check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum UploadPhase {
    /// The upload accepts parts.
    Open,
    /// Its parts are frozen; this operation writes the object.
    Completing(OperationId),
    /// The object was written.
    Completed,
}

impl UploadPhase {
    /// The first bytes of the stored form.
    #[must_use]
    pub fn prefix(self) -> Bytes {
        match self {
            Self::Open => Bytes::from_static(&[OPEN]),
            Self::Completing(operation) => {
                [&[COMPLETING][..], &operation.to_bytes()].concat().into()
            }
            Self::Completed => Bytes::from_static(&[COMPLETED]),
        }
    }

    /// The inverse of [`Self::prefix`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes do not begin with a valid phase.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        match input.u8()? {
            OPEN => Ok(Self::Open),
            COMPLETING => Ok(Self::Completing(OperationId::from_bytes(input.array()?))),
            COMPLETED => Ok(Self::Completed),
            _ => Err(CodecError::Unknown("upload phase")),
        }
    }
}

/// An upload's phase with the data that belongs to it. `T` is a completion's response.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum UploadStatus<T> {
    /// The upload accepts parts.
    Open,
    /// Its parts are frozen.
    Completing {
        /// The operation that writes the object.
        operation: OperationId,
        /// Identifies the client's list of parts, so that a retry is recognized.
        request: Bytes,
        /// The time after which the completion is overdue.
        deadline_micros: u64,
    },
    /// The object was written.
    Completed {
        /// Identifies the client's list of parts, so that a retry is recognized.
        request: Bytes,
        /// The response, which a retry gets again.
        answer: T,
        /// The time after which the response may be deleted.
        deadline_micros: u64,
    },
}

impl<T> UploadStatus<T> {
    /// The phase without its data.
    #[must_use]
    pub const fn phase(&self) -> UploadPhase {
        match self {
            Self::Open => UploadPhase::Open,
            Self::Completing { operation, .. } => UploadPhase::Completing(*operation),
            Self::Completed { .. } => UploadPhase::Completed,
        }
    }
}

/// A conditional write of an upload's register.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum UploadTransition<T> {
    /// Starts a completion. From then on, drives accept new parts only on behalf of that
    /// completion.
    Freeze {
        /// The operation that writes the object.
        operation: OperationId,
        /// Identifies the client's list of parts.
        request: Bytes,
    },
    /// Records that the object was written.
    Finish {
        /// The completion that wrote it.
        operation: OperationId,
        /// The completion's response.
        answer: T,
        /// The completion's `request`, if its own coordinator makes this transition. Another
        /// request may have treated the completion as overdue and reopened the upload while the
        /// object was being written. The object exists, so this transition completes the upload
        /// even then.
        own: Option<Bytes>,
    },
    /// Reopens the upload after a completion that wrote nothing, and never will.
    Reopen {
        /// The completion that failed.
        operation: OperationId,
    },
    /// Deletes an open upload.
    Abort,
    /// Deletes a completed upload whose response was kept long enough.
    Forget,
}

/// The decision on an [`UploadTransition`].
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum TransitionDecision<T> {
    /// This status must be written, or a tombstone for `None`.
    Write(Option<UploadStatus<T>>),
    /// The transition is already in effect.
    AlreadyApplied,
    /// The upload's status does not allow the transition.
    Refused,
}

impl<T: Clone> UploadTransition<T> {
    /// Decides the transition, given the upload's current status.
    #[must_use]
    pub fn decide(
        &self,
        current: Option<&UploadStatus<T>>,
        now_micros: u64,
    ) -> TransitionDecision<T> {
        let Some(current) = current else { return TransitionDecision::Refused };
        match (self, current) {
            (Self::Freeze { operation, request }, UploadStatus::Open) => {
                let deadline_micros = now_micros + SETTLE_AFTER_MICROS;
                let (operation, request) = (*operation, request.clone());
                let frozen = UploadStatus::Completing { operation, request, deadline_micros };
                TransitionDecision::Write(Some(frozen))
            }
            (Self::Freeze { operation, .. }, UploadStatus::Completing { operation: other, .. })
                if operation == other =>
            {
                TransitionDecision::AlreadyApplied
            }
            (
                Self::Finish { operation, answer, .. },
                UploadStatus::Completing { operation: other, request, .. },
            ) if operation == other => completed(request, answer, now_micros),
            (Self::Finish { answer, own: Some(request), .. }, UploadStatus::Open) => {
                completed(request, answer, now_micros)
            }
            (Self::Reopen { operation }, UploadStatus::Completing { operation: other, .. })
                if operation == other =>
            {
                TransitionDecision::Write(Some(UploadStatus::Open))
            }
            (Self::Abort, UploadStatus::Open) => TransitionDecision::Write(None),
            (Self::Forget, UploadStatus::Completed { deadline_micros, .. })
                if now_micros > *deadline_micros =>
            {
                TransitionDecision::Write(None)
            }
            _ => TransitionDecision::Refused,
        }
    }
}

fn completed<T: Clone>(request: &Bytes, answer: &T, now_micros: u64) -> TransitionDecision<T> {
    let deadline_micros = now_micros + ANSWER_MICROS;
    let (request, answer) = (request.clone(), answer.clone());
    TransitionDecision::Write(Some(UploadStatus::Completed { request, answer, deadline_micros }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: OperationId = OperationId(1);
    const TWO: OperationId = OperationId(2);

    fn completing(operation: OperationId) -> UploadStatus<u8> {
        UploadStatus::Completing { operation, request: Bytes::new(), deadline_micros: 9 }
    }

    /// Only the transitions in the module's diagram are legal, plus a Finish of a reopened upload
    /// by its own coordinator. Each transition of operation 1 is tried on no upload, on `Open`, on
    /// its own completion, on another completion, and on `Completed` before and after its deadline.
    #[test]
    fn the_matrix_of_transitions() {
        let completed = |deadline_micros| UploadStatus::Completed {
            request: Bytes::new(),
            answer: 7,
            deadline_micros,
        };
        let met = [
            None,
            Some(UploadStatus::Open),
            Some(completing(ONE)),
            Some(completing(TWO)),
            Some(completed(99)),
            Some(completed(9)),
        ];
        let own = Some(Bytes::new());
        let rows = [
            (
                UploadTransition::Freeze { operation: ONE, request: Bytes::new() },
                ["-", "Completing", "stands", "-", "-", "-"],
            ),
            (
                UploadTransition::Finish { operation: ONE, answer: 7, own },
                ["-", "Completed", "Completed", "-", "-", "-"],
            ),
            (
                UploadTransition::Finish { operation: ONE, answer: 7, own: None },
                ["-", "-", "Completed", "-", "-", "-"],
            ),
            (UploadTransition::Reopen { operation: ONE }, ["-", "-", "Open", "-", "-", "-"]),
            (UploadTransition::Abort, ["-", "tombstone", "-", "-", "-", "-"]),
            (UploadTransition::Forget, ["-", "-", "-", "-", "-", "tombstone"]),
        ];
        for (transition, expected) in rows {
            let to = |current: &Option<UploadStatus<u8>>| match transition
                .decide(current.as_ref(), 10)
            {
                TransitionDecision::Refused => "-",
                TransitionDecision::AlreadyApplied => "stands",
                TransitionDecision::Write(None) => "tombstone",
                TransitionDecision::Write(Some(UploadStatus::Open)) => "Open",
                TransitionDecision::Write(Some(UploadStatus::Completing { .. })) => "Completing",
                TransitionDecision::Write(Some(UploadStatus::Completed { .. })) => "Completed",
            };
            assert_eq!(met.each_ref().map(to), expected, "{transition:?}");
        }
    }

    /// The prefix alone lets a drive distinguish the phases, and also the completions of different
    /// operations. The test compares every prefix with every stored phase, and decodes each phase.
    #[test]
    fn prefixes_match_their_phase_alone() {
        let phases = [
            UploadPhase::Open,
            UploadPhase::Completing(ONE),
            UploadPhase::Completing(TWO),
            UploadPhase::Completed,
        ];
        for phase in phases {
            let stored = [&phase.prefix()[..], b"rest"].concat();
            assert_eq!(UploadPhase::decode(&mut Reader::new(&stored)), Ok(phase));
            for other in phases {
                assert_eq!(stored.starts_with(&other.prefix()), phase == other);
            }
        }
        for bad in [&[][..], &[COMPLETING, 1], &[9]] {
            assert!(UploadPhase::decode(&mut Reader::new(bad)).is_err());
        }
    }
}
