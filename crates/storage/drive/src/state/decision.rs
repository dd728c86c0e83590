//! [`DriveDecision`]: what comes of a request, [`Rejection`]: why nothing comes of it yet, and [`BasisBatch`]: what the answer rests on.

use holdfast_drive_api::DriveReply;
use holdfast_register::Refusal;
use holdfast_types::ErrorClass;

use crate::lsm::layers::{BaseError, Missing};

/// What was decided.
pub(crate) type DriveDecision<T = DriveReply> = Result<T, Rejection>;

/// Why a request is not carried out, before it becomes an error with the drive's name.
pub(crate) enum Rejection {
    Refused(Refusal),
    Failed(ErrorClass, String),
    /// Not yet: this has to be brought up first.
    Waits(Missing),
    /// Not yet: the log has no room until the next segment comes.
    NoRoom,
}

impl Rejection {
    /// The request is wrong.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::Failed(ErrorClass::Invalid, message.into())
    }

    /// Whether the same is to be decided again later, and nobody is told anything yet.
    pub(crate) const fn is_for_now(&self) -> bool {
        matches!(self, Self::Waits(_) | Self::NoRoom)
    }
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<BaseError> for Rejection {
    fn from(error: BaseError) -> Self {
        match error {
            BaseError::Waits(missing) => Self::Waits(missing),
            failed @ (BaseError::Failed { .. } | BaseError::Rotten(_)) => {
                Self::Failed(ErrorClass::Damaged, failed.to_string())
            }
        }
    }
}

/// The batch of the log that an answer rests on: the answer leaves once it is durable (INV-DRIVE-GATE). A refusal rests on what
/// it looked at, as every other answer does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct BasisBatch(u64);

impl BasisBatch {
    /// The answer rests on `batch`, too.
    pub fn add(&mut self, batch: u64) {
        self.0 = self.0.max(batch);
    }

    /// The last batch that it rests on.
    pub const fn batch(self) -> u64 {
        self.0
    }
}
