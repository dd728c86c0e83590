//! Why there is no directory.

use holdfast_cache_api::{DirectoryFailure, FailureKind};
use holdfast_remote::s3::CallError;

/// A failure. Its text has no secret.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ModelError {
    /// What the caller can do.
    pub kind: ModelErrorKind,
    /// The problem, and the next step.
    pub message: String,
}

/// The kinds of [`ModelError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelErrorKind {
    /// The arguments, the model's keys or the cache's settings must change.
    Invalid,
    /// The store refuses the credentials.
    Denied,
    /// The model does not exist, or the caller may not know of it.
    NotFound,
    /// The model does not fit on the cache's disk.
    NoSpace,
    /// A later attempt may succeed.
    Unavailable,
    /// The endpoint offers no directories.
    NotACache,
}

/// Why one attempt has failed.
pub(crate) enum AttemptError {
    /// Another attempt would fail too.
    Final(ModelError),
    /// The cache or the store is unavailable, or the signatures have expired.
    Interrupted(ModelError),
    /// The model's files differ from their listing.
    Changed(String),
}

impl ModelErrorKind {
    pub(crate) fn because(self, message: impl Into<String>) -> ModelError {
        ModelError { kind: self, message: message.into() }
    }
}

impl From<ModelError> for AttemptError {
    fn from(error: ModelError) -> Self {
        match error.kind {
            ModelErrorKind::Unavailable => Self::Interrupted(error),
            _ => Self::Final(error),
        }
    }
}

impl From<DirectoryFailure> for AttemptError {
    fn from(DirectoryFailure { kind, message }: DirectoryFailure) -> Self {
        let kind = match kind {
            FailureKind::Changed => return Self::Changed(message),
            FailureKind::Expired => {
                return Self::Interrupted(ModelErrorKind::Denied.because(message));
            }
            FailureKind::Invalid | FailureKind::Encrypted | FailureKind::NoDisk => {
                ModelErrorKind::Invalid
            }
            FailureKind::Denied => ModelErrorKind::Denied,
            FailureKind::NoSpace => ModelErrorKind::NoSpace,
            FailureKind::Unavailable => ModelErrorKind::Unavailable,
        };
        kind.because(message).into()
    }
}

/// Explains a failed request for a model's files. `needs` is the next step after a denial.
pub(crate) fn explain(error: &CallError, needs: &str) -> ModelError {
    let (kind, message) = match error {
        CallError::Unreachable { detail, .. } => (ModelErrorKind::Unavailable, detail.clone()),
        CallError::Invalid(why) => (ModelErrorKind::Invalid, why.clone()),
        CallError::Refused { status, code, message, .. } => {
            let problem = format!("{} ({code})", message.trim_end_matches('.'));
            // S3 refuses temporary credentials with status 400.
            let is_denied = matches!(status.as_u16(), 401 | 403)
                || matches!(code.as_str(), "ExpiredToken" | "InvalidToken");
            match status.as_u16() {
                _ if error.is_transient() => (ModelErrorKind::Unavailable, problem),
                _ if is_denied => (ModelErrorKind::Denied, format!("{problem}; {needs}")),
                404 => (ModelErrorKind::NotFound, problem),
                _ => (ModelErrorKind::Invalid, problem),
            }
        }
    };
    kind.because(message)
}
