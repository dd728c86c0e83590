//! [`UploadChange`]: a part written, an upload completed, aborted, or brought to rest.
//!
//! ```text
//! part:     WritingPart --accepted--> PartWritten
//!              ^   `-- not open --> settle -- no longer open: NoUpload
//!              `----- open again ------'
//!
//! complete: Freezing --> WritingObject --written--> Marking -----------------------------> Completed
//!              ^  |          |--- parts or conditions forbid it: Rejecting --------------> Failed
//!              |  |          |--- the bucket changed: the freeze stands -----------------> Failed
//!              |  |          `--- not open, or nobody knows: Sealing, and what it finds -> Completed or Failed
//!              |  `-- completed before: the same answer, or NoUpload
//!              `----- another's completion: settle, then once more
//!
//! abort:    Aborting --> Aborted;  a completion under way: settle, then once more
//!
//! settle:   Reading --at rest--> Settled
//!            ^  |- completing: Waiting -----------------------.
//!            |  `- overdue: Sealing --written----> Finishing -+
//!            |                 `-- not written --> Reopening -+
//!            `------------------------------------------------'
//! ```
//!
//! What a crash after each step of a completion leaves: *Freezing*: parts are refused until it is overdue, then
//! whoever meets the upload reopens it. *WritingObject*: drives accept the object only while their copy of the
//! upload is frozen for this operation (INV-UPLOAD-2), so whoever meets the upload finds the object and finishes.
//! The one who settles never writes the object anew. It seals the object's key: what a few drives may hold of it can
//! never be adopted any more, and its parts may be freed.

use std::ops::ControlFlow;

use bytes::Bytes;
use holdfast_types::OperationId;

use super::{
    UploadPhase, UploadStatus, UploadTransition,
    status::{COMPLETE_MICROS, SETTLE_AFTER_MICROS},
};

/// Times a completion starts again for another one was in its way.
const ROUNDS_MAX: u32 = 4;

/// What is asked next. `T` is what a completion answers.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum UploadCommand<T> {
    /// Read the upload's register, linearizably: [`UploadReply::Status`].
    Read,
    /// Write to it what [`UploadTransition::decide`] allows: [`UploadReply::Changed`] with what stands, otherwise
    /// [`UploadReply::Status`] with what is there.
    Change(UploadTransition<T>),
    /// Bring the settled value of the object's key under a fresh ballot: [`UploadReply::Sealed`], by
    /// [`super::written_by`].
    Seal(OperationId),
    /// Write the part, which drives accept only while the upload is open: [`UploadReply::PartWritten`].
    WritePart,
    /// Judge the frozen parts and write the object: [`UploadReply::ObjectWritten`].
    WriteObject {
        /// INV-UPLOAD-3: no ballot is drawn for it later than this, so whoever settles the overdue upload seals
        /// the object's key against all of them.
        until_micros: u64,
    },
    /// Give another's completion some time: [`UploadReply::Waited`].
    Wait,
}

/// What came of it.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum UploadReply<T, E> {
    /// This is in the upload's register; nothing was written.
    Status(Option<UploadStatus<T>>),
    /// The register holds what was to be written.
    Changed(Option<UploadStatus<T>>),
    /// Nothing older can come up at the object's key. The answer, when the operation wrote the object.
    Sealed(Option<T>),
    /// The part is acknowledged.
    PartWritten,
    /// The object is acknowledged.
    ObjectWritten(T),
    /// Drives refused, for their copy of the upload is in another phase; nothing was written.
    NotOpen,
    /// The object was not written and never will be by this operation: its parts or conditions forbid it.
    Rejected(E),
    /// Drives know a newer bucket; nothing was written, and the caller begins again.
    Outdated(E),
    /// Some time has passed.
    Waited,
    /// It was not done, or nobody knows.
    Failed(E),
}

/// How a change ends.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub enum UploadOutcome<T, E> {
    /// No completion is under way; `None` when there is no upload.
    Settled(Option<UploadPhase>),
    /// The part is acknowledged.
    PartWritten,
    /// The object is acknowledged.
    Completed(T),
    /// The upload is gone; its parts may be freed.
    Aborted,
    /// There is no such upload any more.
    NoUpload,
    /// Others came first.
    Contended,
    /// An error ended it.
    Failed(E),
}

/// One change of an upload. It is driven by doing what [`Self::command`] says and giving the reply to
/// [`Self::on_reply`], until that breaks with the outcome.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub struct UploadChange<T, E> {
    goal: UploadGoal,
    state: UploadAwaited<T, E>,
    rounds: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum UploadGoal {
    Settle,
    Part,
    Complete { operation: OperationId, request: Bytes },
    Abort,
}

/// What the reply is awaited to.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum UploadAwaited<T, E> {
    Reading,
    Waiting,
    WritingPart,
    Freezing,
    WritingObject {
        until_micros: u64,
    },
    /// The object is there, whatever comes of this: whoever meets the upload finds it and does the rest.
    Marking(T),
    Rejecting(E),
    Aborting,
    Sealing(OperationId, After<E>),
    Finishing(OperationId, T, After<E>),
    Reopening(OperationId, After<E>),
}

/// What comes after a completion was settled.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum After<E> {
    /// It was another's: the upload is read again.
    Read,
    /// It is the own one, whose drives refused the object.
    Refused,
    /// It is the own one, whose outcome was unknown.
    Unknown(E),
}

type UploadFlow<T, E> = ControlFlow<UploadOutcome<T, E>, UploadChange<T, E>>;

impl<T: Clone, E> UploadChange<T, E> {
    const fn new(goal: UploadGoal, state: UploadAwaited<T, E>) -> Self {
        Self { goal, state, rounds: 1 }
    }

    /// Waits for the outcome of a completion under way, and settles it when it is overdue.
    #[must_use]
    pub const fn settle() -> Self {
        Self::new(UploadGoal::Settle, UploadAwaited::Reading)
    }

    /// Writes a part.
    #[must_use]
    pub const fn part() -> Self {
        Self::new(UploadGoal::Part, UploadAwaited::WritingPart)
    }

    /// Makes an object of the parts that `request` identifies, as `operation`.
    #[must_use]
    pub const fn complete(operation: OperationId, request: Bytes) -> Self {
        Self::new(UploadGoal::Complete { operation, request }, UploadAwaited::Freezing)
    }

    /// Ends the upload without an object.
    #[must_use]
    pub const fn abort() -> Self {
        Self::new(UploadGoal::Abort, UploadAwaited::Aborting)
    }

    /// What is to be done now.
    #[must_use]
    pub fn command(&self) -> UploadCommand<T> {
        let (own, request) = match &self.goal {
            UploadGoal::Complete { operation, request } => (*operation, request.clone()),
            _ => (OperationId(0), Bytes::new()),
        };
        UploadCommand::Change(match &self.state {
            UploadAwaited::Reading => return UploadCommand::Read,
            UploadAwaited::Waiting => return UploadCommand::Wait,
            UploadAwaited::WritingPart => return UploadCommand::WritePart,
            UploadAwaited::WritingObject { until_micros } => {
                return UploadCommand::WriteObject { until_micros: *until_micros };
            }
            UploadAwaited::Sealing(operation, _) => return UploadCommand::Seal(*operation),
            UploadAwaited::Freezing => UploadTransition::Freeze { operation: own, request },
            UploadAwaited::Marking(answer) => {
                let (answer, own_request) = (answer.clone(), Some(request));
                UploadTransition::Finish { operation: own, answer, own: own_request }
            }
            UploadAwaited::Rejecting(_) => UploadTransition::Reopen { operation: own },
            UploadAwaited::Aborting => UploadTransition::Abort,
            UploadAwaited::Finishing(operation, answer, _) => {
                let (operation, answer) = (*operation, answer.clone());
                UploadTransition::Finish { operation, answer, own: None }
            }
            UploadAwaited::Reopening(operation, _) => {
                UploadTransition::Reopen { operation: *operation }
            }
        })
    }

    /// Goes on with the reply. A reply to something else changes nothing: the same is asked again.
    pub fn on_reply(self, reply: UploadReply<T, E>, now_micros: u64) -> UploadFlow<T, E> {
        use UploadReply::{Changed, Status};
        let Self { goal, state, rounds } = self;
        let rest = Self { goal, state: UploadAwaited::Reading, rounds };
        match (state, reply) {
            (state, UploadReply::Failed(error)) => rest.on_failure(state, error),
            (UploadAwaited::Reading, Status(found)) => rest.on_read(found, now_micros),
            (UploadAwaited::Waiting, UploadReply::Waited) => rest.go_on(UploadAwaited::Reading),
            (UploadAwaited::WritingPart, UploadReply::PartWritten) => {
                ControlFlow::Break(UploadOutcome::PartWritten)
            }
            (UploadAwaited::WritingPart, UploadReply::NotOpen) => {
                rest.go_on(UploadAwaited::Reading)
            }
            (UploadAwaited::Freezing, Changed(found) | Status(found)) => rest.on_freeze(found),
            (state @ UploadAwaited::WritingObject { .. }, reply) => rest.on_object(state, reply),
            (UploadAwaited::Marking(answer), Changed(_) | Status(_)) => {
                ControlFlow::Break(UploadOutcome::Completed(answer))
            }
            (UploadAwaited::Rejecting(error), Changed(_) | Status(_)) => {
                ControlFlow::Break(UploadOutcome::Failed(error))
            }
            (UploadAwaited::Aborting, Changed(_)) => ControlFlow::Break(UploadOutcome::Aborted),
            (UploadAwaited::Aborting, Status(Some(UploadStatus::Completing { .. }))) => {
                rest.go_on(UploadAwaited::Reading)
            }
            (UploadAwaited::Aborting, Status(_)) => ControlFlow::Break(UploadOutcome::NoUpload),
            (UploadAwaited::Sealing(operation, after), UploadReply::Sealed(Some(answer))) => {
                rest.go_on(UploadAwaited::Finishing(operation, answer, after))
            }
            (UploadAwaited::Sealing(operation, after), UploadReply::Sealed(None)) => {
                rest.go_on(UploadAwaited::Reopening(operation, after))
            }
            (UploadAwaited::Finishing(_, answer, after), Changed(_) | Status(_)) => {
                rest.on_settled(Some(answer), after)
            }
            (UploadAwaited::Reopening(_, after), Changed(_) | Status(_)) => {
                rest.on_settled(None, after)
            }
            (state, _) => rest.go_on(state),
        }
    }

    fn go_on(self, state: UploadAwaited<T, E>) -> UploadFlow<T, E> {
        ControlFlow::Continue(Self { state, ..self })
    }

    fn on_failure(self, state: UploadAwaited<T, E>, error: E) -> UploadFlow<T, E> {
        match state {
            UploadAwaited::WritingObject { .. } => self.settle_own(After::Unknown(error)),
            // The object is there, whatever came of its mark.
            UploadAwaited::Marking(answer)
            | UploadAwaited::Finishing(_, answer, After::Refused | After::Unknown(_)) => {
                ControlFlow::Break(UploadOutcome::Completed(answer))
            }
            UploadAwaited::Sealing(_, After::Unknown(first))
            | UploadAwaited::Reopening(_, After::Unknown(first)) => {
                ControlFlow::Break(UploadOutcome::Failed(first))
            }
            _ => ControlFlow::Break(UploadOutcome::Failed(error)),
        }
    }

    /// What the upload's register says while it is brought to rest.
    fn on_read(self, found: Option<UploadStatus<T>>, now_micros: u64) -> UploadFlow<T, E> {
        let phase = found.as_ref().map(UploadStatus::phase);
        if let Some(UploadStatus::Completing { operation, deadline_micros, .. }) = found {
            let is_overdue = now_micros > deadline_micros;
            return self.go_on(match is_overdue {
                true => UploadAwaited::Sealing(operation, After::Read),
                false => UploadAwaited::Waiting,
            });
        }
        match self.goal {
            UploadGoal::Settle => ControlFlow::Break(UploadOutcome::Settled(phase)),
            UploadGoal::Part if phase == Some(UploadPhase::Open) => {
                self.go_on(UploadAwaited::WritingPart)
            }
            UploadGoal::Part => ControlFlow::Break(UploadOutcome::NoUpload),
            UploadGoal::Abort => self.go_on(UploadAwaited::Aborting),
            UploadGoal::Complete { .. } if self.rounds >= ROUNDS_MAX => {
                ControlFlow::Break(UploadOutcome::Contended)
            }
            UploadGoal::Complete { .. } => {
                Self { rounds: self.rounds + 1, ..self }.go_on(UploadAwaited::Freezing)
            }
        }
    }

    fn on_freeze(self, found: Option<UploadStatus<T>>) -> UploadFlow<T, E> {
        let UploadGoal::Complete { operation: own, request: asked } = &self.goal else {
            return self.go_on(UploadAwaited::Freezing);
        };
        match found {
            Some(UploadStatus::Completing { operation, deadline_micros, .. })
                if operation == *own =>
            {
                let begun = deadline_micros.saturating_sub(SETTLE_AFTER_MICROS);
                self.go_on(UploadAwaited::WritingObject { until_micros: begun + COMPLETE_MICROS })
            }
            Some(UploadStatus::Completing { .. }) => self.go_on(UploadAwaited::Reading),
            Some(UploadStatus::Completed { request, answer, .. }) if request == *asked => {
                ControlFlow::Break(UploadOutcome::Completed(answer))
            }
            Some(UploadStatus::Completed { .. }) | None => {
                ControlFlow::Break(UploadOutcome::NoUpload)
            }
            Some(UploadStatus::Open) => self.go_on(UploadAwaited::Freezing),
        }
    }

    fn on_object(self, writing: UploadAwaited<T, E>, reply: UploadReply<T, E>) -> UploadFlow<T, E> {
        match reply {
            UploadReply::ObjectWritten(answer) => self.go_on(UploadAwaited::Marking(answer)),
            // Somebody took it for overdue, or the drives that have it frozen are not heard any more: nothing was
            // written. That there is no such upload would be a guess (INV-UPLOAD-5).
            UploadReply::NotOpen => self.settle_own(After::Refused),
            UploadReply::Rejected(error) => self.go_on(UploadAwaited::Rejecting(error)),
            UploadReply::Outdated(error) => ControlFlow::Break(UploadOutcome::Failed(error)),
            _ => self.go_on(writing),
        }
    }

    fn settle_own(self, after: After<E>) -> UploadFlow<T, E> {
        match self.goal {
            UploadGoal::Complete { operation, .. } => {
                self.go_on(UploadAwaited::Sealing(operation, after))
            }
            _ => self.go_on(UploadAwaited::Reading),
        }
    }

    /// A completion left half-way has come to its end, with this answer when the object was written.
    fn on_settled(self, answer: Option<T>, after: After<E>) -> UploadFlow<T, E> {
        match (after, answer) {
            (After::Read, _) => self.go_on(UploadAwaited::Reading),
            (_, Some(answer)) => ControlFlow::Break(UploadOutcome::Completed(answer)),
            (After::Refused, None) => ControlFlow::Break(UploadOutcome::Contended),
            (After::Unknown(error), None) => ControlFlow::Break(UploadOutcome::Failed(error)),
        }
    }
}

#[cfg(test)]
mod tests;
