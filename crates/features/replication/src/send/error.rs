//! Why a change was not sent.

use holdfast_engine_api::{StoreError, replication::SendObstacle};
use holdfast_remote::s3::{CallError, ServerRole};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::{ErrorCause, replica};

use super::spare_copy::SwapCopy;

/// The start of the message of a lock conflict, which is the only error that drops a change.
pub(super) const LOCK_CONFLICT: &str = "an object lock at the destination forbids this change";

pub(super) type SendResult<T> = Result<T, SendError>;

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    // The sender tries again at once.
    #[error("the object changes faster than it can be sent")]
    Outdated,
    #[error("a body of {0} bytes waits for memory and bandwidth")]
    NotAdmitted(u64),
    #[error("the object that this write replaces must first get a temporary key")]
    NeedsSpare(Box<SwapCopy>),

    // The feed brings the change again.
    #[error("the body belongs in the queue of large ones")]
    TooLarge,
    #[error("the object was deleted, and the writes before that must arrive first")]
    Gone,
    #[error("another change of this key is being sent")]
    KeyBusy,
    #[error("the key's last object may have been renamed, and its new name must arrive first")]
    KeyReused,
    #[error(
        "the repository stays private at the standby until {0} is deleted there; if that delete \
         is not waiting, run `adminctl replicate verify`"
    )]
    MarkerNeeded(String),
    #[error(
        "the object is encrypted with SSE-C, so the server cannot read it; delete it, or add the \
         destination again with --exclude-sse-c"
    )]
    CustomerKey,
    #[error(
        "the destination cannot store this key; copy the object to another key, and delete the \
         versions of this one"
    )]
    UnstorableKey,
    #[error("the source failed: {0}")]
    Source(#[from] StoreError),
    #[error(transparent)]
    Call(CallError),

    // No retry helps, so the change is reported and dropped.
    #[error("{LOCK_CONFLICT}: {0}")]
    LockConflict(String),
}

impl From<CallError> for SendError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused { code, message, .. } if code == replica::LOCK_CONFLICT => {
                Self::LockConflict(message)
            }
            other => Self::Call(other),
        }
    }
}

impl SendError {
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::Call(CallError::Invalid(message.into()))
    }

    pub(super) fn has_code(&self, code: &str) -> bool {
        matches!(self, Self::Call(error) if error.has_code(code))
    }

    /// The HTTP status, if the destination refused a request.
    pub(super) fn status(&self) -> Option<u16> {
        let Self::Call(error) = self else { return None };
        error.status_from(ServerRole::Destination)
    }

    /// Whether the change lost a race with another one, which is normal unless it keeps happening.
    pub(super) fn is_race(&self) -> bool {
        matches!(self, Self::Outdated | Self::NotAdmitted(_) | Self::NeedsSpare(_))
            || matches!(self, Self::MarkerNeeded(_))
            || self.has_code(replica::STALE)
    }

    /// Whether the source cannot read the version now, but may do so later.
    pub(super) const fn is_unreadable(&self) -> bool {
        use StoreError::{BelowQuorum, Internal, KeyUnavailable};
        // The second case is a streamed body that the source could not read to its end.
        matches!(
            self,
            Self::Source(BelowQuorum { .. } | Internal { .. } | KeyUnavailable { .. })
                | Self::Call(CallError::Unreachable { role: ServerRole::Source, .. })
        )
    }

    /// The reason why a write is stuck: the destination is full, or the write cannot be sent. A
    /// failed read at the source counts only if the failure `has_lasted`.
    pub(super) fn obstacle(&self, has_lasted: bool) -> Option<SendObstacle> {
        use StoreError::{AccessDenied, NoSuchKmsKey};
        let is_full = matches!(self, Self::Call(error) if error.has_cause(ErrorCause::NoSpace))
            || self.status() == Some(507)
            || self.has_code("XMinioAdminBucketQuotaExceeded");
        let is_unsendable = match self {
            Self::CustomerKey
            | Self::UnstorableKey
            | Self::Source(AccessDenied { .. } | NoSuchKmsKey { .. }) => true,
            _ => has_lasted && self.is_unreadable(),
        };
        is_full
            .then_some(SendObstacle::NoSpace)
            .or(is_unsendable.then_some(SendObstacle::Unsendable))
    }

    /// Whether other changes would fail too, as after the 503 of a full Holdfast. An exceeded quota
    /// does not count, because the bucket still takes deletes. Neither does an error about one
    /// bucket of a standby site, because the site has other buckets.
    pub(super) fn affects_all_keys(&self, kind: DestinationKind) -> bool {
        let has_any = |codes: [&str; 2]| codes.iter().any(|code| self.has_code(code));
        matches!(self, Self::Call(CallError::Unreachable { role: ServerRole::Destination, .. }))
            || matches!(self.status(), Some(429 | 502..=504))
            || has_any(["InvalidAccessKeyId", "RequestTimeTooSkewed"])
            || (kind != DestinationKind::Site && has_any(["NoSuchBucket", "InvalidBucketState"]))
    }
}

/// Whether a replica write stored its version. `false` means that the destination had it already.
pub(super) fn was_stored<T>(outcome: SendResult<T>) -> SendResult<bool> {
    match outcome {
        Ok(_) => Ok(true),
        Err(error) if error.status() == Some(412) => Ok(false),
        Err(error) => Err(error),
    }
}
