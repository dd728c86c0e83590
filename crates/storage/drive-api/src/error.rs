//! [`DriveError`]: the reason why a request to a drive failed.

use holdfast_register::Refusal;
use holdfast_types::{DriveId, ErrorClass, error::limit_message};

/// The reason why a request to a drive failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DriveError {
    /// The drive refused the request under the protocol's rules.
    #[error("drive {drive} refused: {refusal}")]
    Refused {
        /// The drive.
        drive: DriveId,
        /// The reason, with the winning ballot where there is one.
        refusal: Refusal,
    },
    /// Any other failure.
    #[error("drive {drive}: {message}")]
    Failed {
        /// The drive.
        drive: DriveId,
        /// The class, which tells the caller how to react.
        class: ErrorClass,
        /// The problem, the thing that it affects, and the next step.
        message: String,
    },
}

impl DriveError {
    /// The message, for a call to a node that concerns no drive. For [`Self::Failed`], it omits the
    /// drive's ID.
    #[must_use]
    pub fn into_message(self) -> String {
        match self {
            Self::Failed { message, .. } => message,
            refused @ Self::Refused { .. } => refused.to_string(),
        }
    }

    /// The error's class, which tells the caller how to react.
    #[must_use]
    pub const fn class(&self) -> ErrorClass {
        match self {
            Self::Failed { class, .. } => *class,
            Self::Refused { refusal, .. } => match refusal {
                Refusal::BucketOutdated { .. } | Refusal::SetOutdated { .. } => {
                    ErrorClass::Outdated
                }
                Refusal::Crowded => ErrorClass::Overloaded,
                Refusal::UploadLost => ErrorClass::Unavailable,
                Refusal::BallotReused => ErrorClass::Internal,
                Refusal::NotPurgeable | Refusal::Locked => ErrorClass::Invalid,
                Refusal::Stale { .. }
                | Refusal::Promised { .. }
                | Refusal::TooFarAhead { .. }
                | Refusal::Purged { .. }
                | Refusal::BucketNotLive { .. }
                | Refusal::UploadNotOpen => ErrorClass::Conflict,
            },
        }
    }

    /// A failure of `class` on `drive`. An overlong message is shortened.
    pub fn failed(drive: DriveId, class: ErrorClass, message: impl Into<String>) -> Self {
        Self::Failed { drive, class, message: limit_message(message) }
    }
}
