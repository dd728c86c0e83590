//! [`UploadChange`]: the state machine that writes a part, or completes, aborts or settles an
//! upload.
//!
//! To *settle* an upload is to wait until no completion is in progress, and to end a completion
//! that is overdue ([`SETTLE_AFTER_MICROS`]). It is unrelated to the Settle of a register. A
//! completion first *freezes* the upload, so that drives accept no more parts from clients.
//!
//! ```text
//! part:     WritingPart --accepted--> PartWritten
//!              ^   `-- not open --> settle -- still not open: NoUpload
//!              `----- open again ------'
//!
//! complete: Freezing --> WritingObject --written--> Marking -----------------> Completed
//!              ^  |          |- wrong parts or failed condition: Rejecting --> Failed
//!              |  |          |- bucket changed; the upload stays frozen -----> Failed
//!              |  |          `- not open, or effect unknown: Sealing --------> Completed or error
//!              |  `-- already completed: the stored response, or NoUpload
//!              `----- another completion is in progress: settle, then retry
//!
//! abort:    Aborting --> Aborted; if a completion is in progress: settle, then retry
//!
//! settle:   Reading --no completion in progress--> Settled
//!            ^  |- completing: Waiting -----------------------.
//!            |  `- overdue: Sealing --written----> Finishing -+
//!            |                 `-- not written --> Reopening -+
//!            `------------------------------------------------'
//! ```
//!
//! If a completion crashes, parts are refused until it is overdue. The next request then seals the
//! object's key, and never writes the object itself. If the object exists, that request marks the
//! upload as completed. Otherwise it reopens the upload. If the crashed completion left the
//! object's entry on a few drives, the seal ensures that this entry is never adopted, so it is safe
//! to free the parts later. Drives accept the object only while their copy of the upload is frozen
//! for its operation (INV-UPLOAD-2).

use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_types::OperationId;

use super::{
    UploadPhase, UploadStatus, UploadTransition,
    status::{COMPLETE_MICROS, SETTLE_AFTER_MICROS},
};

/// The most attempts that a completion makes while other completions are in its way.
const ROUNDS_MAX: u32 = 4;

/// The caller's next action, and the reply that the machine expects. `T` is a completion's
/// response.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum UploadCommand<T> {
    /// Read the upload's register, linearizably: [`UploadReply::Status`].
    Read,
    /// Write to the upload's register if [`UploadTransition::decide`] allows it:
    /// [`UploadReply::Changed`] if the transition is in effect, otherwise [`UploadReply::Status`].
    Change(UploadTransition<T>),
    /// Seal the object's key, and check with [`super::written_by`] whether this completion wrote
    /// the object: [`UploadReply::Sealed`].
    Seal(OperationId),
    /// Write the part, which drives accept only while the upload is open:
    /// [`UploadReply::PartWritten`].
    WritePart,
    /// Determine the frozen upload's parts, and write the object: [`UploadReply::ObjectWritten`].
    WriteObject {
        /// No ballot is picked for the object after this time (INV-UPLOAD-3). The seal of an
        /// overdue completion is therefore above all of the object's ballots.
        until_micros: u64,
    },
    /// Give another request's completion some time: [`UploadReply::Waited`].
    Wait,
}

/// The result of an [`UploadCommand`].
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum UploadReply<T, E> {
    /// The upload's register has this value. Nothing was written.
    Status(Option<UploadStatus<T>>),
    /// The transition is in effect, and the upload's register has this value.
    Changed(Option<UploadStatus<T>>),
    /// The object's key is sealed. The value is the completion's response, if that completion wrote
    /// the object.
    Sealed(Option<T>),
    /// The part is acknowledged.
    PartWritten,
    /// The object is acknowledged.
    ObjectWritten(T),
    /// Drives refused, because their copy of the upload is in another phase. Nothing was written.
    NotOpen,
    /// This operation will never write the object, because its parts or conditions forbid it.
    Rejected(E),
    /// Drives know a newer bucket stamp. Nothing was written, and the caller retries.
    Outdated(E),
    /// Some time has passed.
    Waited,
    /// The command failed, or its effect is unknown.
    Failed(E),
}

/// The outcome of an [`UploadChange`].
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum UploadOutcome<T, E> {
    /// No completion is in progress. `None` if the upload does not exist.
    Settled(Option<UploadPhase>),
    /// The part is acknowledged.
    PartWritten,
    /// The object is acknowledged.
    Completed(T),
    /// The upload is gone; its parts may be freed.
    Aborted,
    /// There is no such upload any more.
    NoUpload,
    /// Concurrent requests came first.
    Contended,
    /// A command failed.
    Failed(E),
}

/// One change of an upload. The caller carries out [`Self::command`] and passes the reply to
/// [`Self::on_reply`], until that method returns the outcome as `ControlFlow::Break`.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct UploadChange<T, E> {
    goal: UploadGoal,
    state: UploadStep<T, E>,
    rounds: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum UploadGoal {
    Settle,
    Part,
    Complete { operation: OperationId, request: Bytes },
    Abort,
}

/// The step whose reply is awaited.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum UploadStep<T, E> {
    Reading,
    Waiting,
    WritingPart,
    Freezing,
    WritingObject {
        until_micros: u64,
    },
    /// Marks the upload as completed. The object exists even if this step fails, and the next
    /// request that settles the upload will find the object.
    Marking(T),
    Rejecting(E),
    Aborting,
    Sealing(OperationId, After<E>),
    Finishing(OperationId, T, After<E>),
    Reopening(OperationId, After<E>),
}

/// The reason for settling a completion, which decides the step after it.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum After<E> {
    /// It is an overdue completion that a read found. The upload is read again afterwards.
    Read,
    /// It is this request's completion, and drives refused its object.
    Refused,
    /// It is this request's completion, and the write of its object had an unknown effect.
    Unknown(E),
}

type UploadFlow<T, E> = ControlFlow<UploadOutcome<T, E>, UploadChange<T, E>>;

impl<T: Clone, E> UploadChange<T, E> {
    const fn new(goal: UploadGoal, state: UploadStep<T, E>) -> Self {
        Self { goal, state, rounds: 1 }
    }

    /// Waits for the outcome of a completion in progress, and ends that completion if it is
    /// overdue.
    #[must_use]
    pub const fn settle() -> Self {
        Self::new(UploadGoal::Settle, UploadStep::Reading)
    }

    /// Writes a part.
    #[must_use]
    pub const fn part() -> Self {
        Self::new(UploadGoal::Part, UploadStep::WritingPart)
    }

    /// Completes the upload as `operation`. `request` identifies the client's list of parts.
    #[must_use]
    pub const fn complete(operation: OperationId, request: Bytes) -> Self {
        Self::new(UploadGoal::Complete { operation, request }, UploadStep::Freezing)
    }

    /// Ends the upload without an object.
    #[must_use]
    pub const fn abort() -> Self {
        Self::new(UploadGoal::Abort, UploadStep::Aborting)
    }

    /// The command to carry out now.
    #[must_use]
    pub fn command(&self) -> UploadCommand<T> {
        let (own, request) = match &self.goal {
            UploadGoal::Complete { operation, request } => (*operation, request.clone()),
            _ => (OperationId(0), Bytes::new()),
        };
        UploadCommand::Change(match &self.state {
            UploadStep::Reading => return UploadCommand::Read,
            UploadStep::Waiting => return UploadCommand::Wait,
            UploadStep::WritingPart => return UploadCommand::WritePart,
            UploadStep::WritingObject { until_micros } => {
                return UploadCommand::WriteObject { until_micros: *until_micros };
            }
            UploadStep::Sealing(operation, _) => return UploadCommand::Seal(*operation),
            UploadStep::Freezing => UploadTransition::Freeze { operation: own, request },
            UploadStep::Marking(answer) => {
                let (answer, own_request) = (answer.clone(), Some(request));
                UploadTransition::Finish { operation: own, answer, own: own_request }
            }
            UploadStep::Rejecting(_) => UploadTransition::Reopen { operation: own },
            UploadStep::Aborting => UploadTransition::Abort,
            UploadStep::Finishing(operation, answer, _) => {
                let (operation, answer) = (*operation, answer.clone());
                UploadTransition::Finish { operation, answer, own: None }
            }
            UploadStep::Reopening(operation, _) => {
                UploadTransition::Reopen { operation: *operation }
            }
        })
    }

    /// Continues with a reply. After a reply that does not fit the command, the command is
    /// repeated.
    pub fn on_reply(self, reply: UploadReply<T, E>, now_micros: u64) -> UploadFlow<T, E> {
        use UploadReply::{Changed, Status};
        let Self { goal, state, rounds } = self;
        let rest = Self { goal, state: UploadStep::Reading, rounds };
        match (state, reply) {
            (state, UploadReply::Failed(error)) => rest.on_failure(state, error),
            (UploadStep::Reading, Status(found)) => rest.on_read(found, now_micros),
            (UploadStep::Waiting, UploadReply::Waited) => rest.enter(UploadStep::Reading),
            (UploadStep::WritingPart, UploadReply::PartWritten) => {
                ControlFlow::Break(UploadOutcome::PartWritten)
            }
            (UploadStep::WritingPart, UploadReply::NotOpen) => rest.enter(UploadStep::Reading),
            (UploadStep::Freezing, Changed(found) | Status(found)) => rest.on_freeze(found),
            (state @ UploadStep::WritingObject { .. }, reply) => rest.on_object(state, reply),
            (UploadStep::Marking(answer), Changed(_) | Status(_)) => {
                ControlFlow::Break(UploadOutcome::Completed(answer))
            }
            (UploadStep::Rejecting(error), Changed(_) | Status(_)) => {
                ControlFlow::Break(UploadOutcome::Failed(error))
            }
            (UploadStep::Aborting, Changed(_)) => ControlFlow::Break(UploadOutcome::Aborted),
            (UploadStep::Aborting, Status(Some(UploadStatus::Completing { .. }))) => {
                rest.enter(UploadStep::Reading)
            }
            (UploadStep::Aborting, Status(_)) => ControlFlow::Break(UploadOutcome::NoUpload),
            (UploadStep::Sealing(operation, after), UploadReply::Sealed(Some(answer))) => {
                rest.enter(UploadStep::Finishing(operation, answer, after))
            }
            (UploadStep::Sealing(operation, after), UploadReply::Sealed(None)) => {
                rest.enter(UploadStep::Reopening(operation, after))
            }
            (UploadStep::Finishing(_, answer, after), Changed(_) | Status(_)) => {
                rest.on_settled(Some(answer), after)
            }
            (UploadStep::Reopening(_, after), Changed(_) | Status(_)) => {
                rest.on_settled(None, after)
            }
            (state, _) => rest.enter(state),
        }
    }

    fn enter(self, state: UploadStep<T, E>) -> UploadFlow<T, E> {
        ControlFlow::Continue(Self { state, ..self })
    }

    fn on_failure(self, state: UploadStep<T, E>, error: E) -> UploadFlow<T, E> {
        match state {
            UploadStep::WritingObject { .. } => self.settle_own(After::Unknown(error)),
            // The object exists, whether or not the upload was marked as completed.
            UploadStep::Marking(answer)
            | UploadStep::Finishing(_, answer, After::Refused | After::Unknown(_)) => {
                ControlFlow::Break(UploadOutcome::Completed(answer))
            }
            UploadStep::Sealing(_, After::Unknown(first))
            | UploadStep::Reopening(_, After::Unknown(first)) => {
                ControlFlow::Break(UploadOutcome::Failed(first))
            }
            _ => ControlFlow::Break(UploadOutcome::Failed(error)),
        }
    }

    /// Handles the upload's status while the upload is being settled.
    fn on_read(self, found: Option<UploadStatus<T>>, now_micros: u64) -> UploadFlow<T, E> {
        let phase = found.as_ref().map(UploadStatus::phase);
        if let Some(UploadStatus::Completing { operation, deadline_micros, .. }) = found {
            let is_overdue = now_micros > deadline_micros;
            return self.enter(match is_overdue {
                true => UploadStep::Sealing(operation, After::Read),
                false => UploadStep::Waiting,
            });
        }
        match self.goal {
            UploadGoal::Settle => ControlFlow::Break(UploadOutcome::Settled(phase)),
            UploadGoal::Part if phase == Some(UploadPhase::Open) => {
                self.enter(UploadStep::WritingPart)
            }
            UploadGoal::Part => ControlFlow::Break(UploadOutcome::NoUpload),
            UploadGoal::Abort => self.enter(UploadStep::Aborting),
            UploadGoal::Complete { .. } if self.rounds >= ROUNDS_MAX => {
                ControlFlow::Break(UploadOutcome::Contended)
            }
            UploadGoal::Complete { .. } => {
                Self { rounds: self.rounds + 1, ..self }.enter(UploadStep::Freezing)
            }
        }
    }

    fn on_freeze(self, found: Option<UploadStatus<T>>) -> UploadFlow<T, E> {
        let UploadGoal::Complete { operation: own, request: asked } = &self.goal else {
            return self.enter(UploadStep::Freezing);
        };
        match found {
            Some(UploadStatus::Completing { operation, deadline_micros, .. })
                if operation == *own =>
            {
                let begun = deadline_micros.saturating_sub(SETTLE_AFTER_MICROS);
                self.enter(UploadStep::WritingObject { until_micros: begun + COMPLETE_MICROS })
            }
            Some(UploadStatus::Completing { .. }) => self.enter(UploadStep::Reading),
            Some(UploadStatus::Completed { request, answer, .. }) if request == *asked => {
                ControlFlow::Break(UploadOutcome::Completed(answer))
            }
            Some(UploadStatus::Completed { .. }) | None => {
                ControlFlow::Break(UploadOutcome::NoUpload)
            }
            Some(UploadStatus::Open) => self.enter(UploadStep::Freezing),
        }
    }

    fn on_object(self, writing: UploadStep<T, E>, reply: UploadReply<T, E>) -> UploadFlow<T, E> {
        match reply {
            UploadReply::ObjectWritten(answer) => self.enter(UploadStep::Marking(answer)),
            // Another request treated the completion as overdue, or the drives that froze the
            // upload are unreachable. This does not prove that the upload is gone (INV-UPLOAD-5).
            UploadReply::NotOpen => self.settle_own(After::Refused),
            UploadReply::Rejected(error) => self.enter(UploadStep::Rejecting(error)),
            UploadReply::Outdated(error) => ControlFlow::Break(UploadOutcome::Failed(error)),
            _ => self.enter(writing),
        }
    }

    fn settle_own(self, after: After<E>) -> UploadFlow<T, E> {
        match self.goal {
            UploadGoal::Complete { operation, .. } => {
                self.enter(UploadStep::Sealing(operation, after))
            }
            _ => self.enter(UploadStep::Reading),
        }
    }

    /// Continues after an interrupted completion was ended. `answer` is set if it wrote the object.
    fn on_settled(self, answer: Option<T>, after: After<E>) -> UploadFlow<T, E> {
        match (after, answer) {
            (After::Read, _) => self.enter(UploadStep::Reading),
            (_, Some(answer)) => ControlFlow::Break(UploadOutcome::Completed(answer)),
            (After::Refused, None) => ControlFlow::Break(UploadOutcome::Contended),
            (After::Unknown(error), None) => ControlFlow::Break(UploadOutcome::Failed(error)),
        }
    }
}

#[cfg(test)]
mod tests;
