//! Why a request to a tier has failed.

use holdfast_engine_api::StoreError;
use holdfast_remote::s3::{CallError, ServerRole};

/// Why a tier has not done what it was asked.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TierError {
    /// The server is unreachable, or has refused the request.
    #[error("{0}")]
    Failed(String),
    /// The remote bucket has a setting under which it cannot be a tier.
    #[error("{0}")]
    Unsuitable(String),
    /// The remote object does not exist, or the server has archived it.
    #[error("the remote object is missing")]
    Missing,
    /// The remote object has other bytes than were written.
    #[error("the remote object is corrupt")]
    Corrupt,
    /// This cluster has failed, and the tier is not at fault.
    #[error(transparent)]
    Local(#[from] StoreError),
}

impl TierError {
    /// Whether the remote object is gone for good, unless someone repairs it.
    #[must_use]
    pub(crate) const fn is_loss(&self) -> bool {
        matches!(self, Self::Missing | Self::Corrupt)
    }

    /// The error for a client or a job. It is never a 404, because the version exists.
    pub(crate) fn of_tier(self, tier: &str) -> StoreError {
        match self {
            Self::Local(error) => error,
            error => unavailable(format!("tier {tier} failed: {error}")),
        }
    }
}

pub(crate) fn unavailable(what: String) -> StoreError {
    StoreError::TierUnavailable { message: format!("{what}; see `adminctl status`") }
}

impl From<CallError> for TierError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Unreachable { role: ServerRole::Source, detail } => {
                Self::Local(StoreError::Unknown { message: format!("read the body: {detail}") })
            }
            CallError::Unreachable { detail, .. } | CallError::Invalid(detail) => {
                Self::Failed(detail)
            }
            CallError::Refused { code, message, .. } => match code.as_str() {
                "NoSuchKey" | "InvalidObjectState" => Self::Missing,
                "InvalidRange" => Self::Corrupt,
                _ => Self::Failed(format!("{code}: {message}")),
            },
        }
    }
}
