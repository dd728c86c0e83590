//! The outcome of processing a request, and the log batch that its reply must wait for.

use holdfast_drive_api::DriveReply;
use holdfast_register::Refusal;
use holdfast_types::ErrorClass;

use crate::lsm::layers::{BaseError, Missing};

/// The reply to a request, or the reason why the request was not carried out.
pub(crate) type DriveDecision<T = DriveReply> = Result<T, Rejection>;

/// Why a request was not carried out. `Core::named` converts it into the error that is sent.
pub(crate) enum Rejection {
    Refused(Refusal),
    Failed(ErrorClass, String),
    /// The request must be retried after this data has been loaded into memory.
    Waits(Missing),
    /// The request must be retried after the log has got another segment.
    WaitsForLogSegment,
}

impl Rejection {
    /// The rejection of a malformed request.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::Failed(ErrorClass::Invalid, message.into())
    }

    /// Whether the request is to be set aside and retried, instead of getting a reply now.
    pub(crate) const fn must_retry(&self) -> bool {
        matches!(self, Self::Waits(_) | Self::WaitsForLogSegment)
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
            failed @ (BaseError::Failed { .. } | BaseError::Corrupt(_)) => {
                Self::Failed(ErrorClass::Damaged, failed.to_string())
            }
        }
    }
}

/// The newest log batch that a reply depends on. The reply is sent only after that batch is durable
/// (INV-DRIVE-GATE). This also applies to a refusal, which depends on the state that caused it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct BasisBatch(u64);

impl BasisBatch {
    /// Notes that the reply also depends on `batch`.
    pub fn add(&mut self, batch: u64) {
        self.0 = self.0.max(batch);
    }

    /// The batch's number.
    pub const fn batch(self) -> u64 {
        self.0
    }
}
