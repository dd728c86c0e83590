//! [`DriveError`]: why a drive did not do what it was asked.

use holdfast_register::Refusal;
use holdfast_types::{DriveId, ErrorClass, error::limit_message};

/// Why a drive did not do what it was asked.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DriveError {
    /// By the rules of the protocol.
    #[error("drive {drive} refused: {refusal}")]
    Refused {
        /// The drive.
        drive: DriveId,
        /// The reason, with the winning ballot where there is one.
        refusal: Refusal,
    },
    /// For any other reason, classed by what the caller can do.
    #[error("drive {drive}: {message}")]
    Failed {
        /// The drive.
        drive: DriveId,
        /// What the caller can do.
        class: ErrorClass,
        /// What happened, to what, and what next.
        message: String,
    },
}

impl DriveError {
    /// What the caller can do.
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
