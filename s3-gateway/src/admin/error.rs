//! Errors of admin requests. The gateway writes them as XML or JSON, whichever the clients of the
//! requested API expect.

use holdfast_engine_api::StoreError;
use http::StatusCode;
use s3s::S3Error;

use crate::error;

/// The result of an admin operation.
pub type AdminResult<T> = Result<T, AdminError>;

/// An error with a code, an HTTP status and a message.
#[derive(Debug)]
pub struct AdminError(pub(crate) S3Error);

impl AdminError {
    /// The machine-readable error code, such as `AccessDenied`.
    #[must_use]
    pub fn code(&self) -> &str {
        self.0.code().as_str()
    }

    /// Whether the status is 503, which means that the same request may succeed later.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.0.status_code() == Some(StatusCode::SERVICE_UNAVAILABLE)
    }

    /// The message, or the code if there is none.
    #[must_use]
    pub fn message(&self) -> &str {
        self.0.message().filter(|text| !text.is_empty()).unwrap_or(self.code())
    }
}

impl From<StoreError> for AdminError {
    fn from(error: StoreError) -> Self {
        Self(error::s3_error(error))
    }
}

/// An error with any code and status.
pub fn coded(code: &str, status: StatusCode, message: impl Into<String>) -> AdminError {
    AdminError(error::coded(code, status, message))
}

/// An error with status 400.
pub fn invalid(code: &str, message: impl Into<String>) -> AdminError {
    AdminError(error::invalid(code, message))
}

/// `AccessDenied`, with its reason.
#[must_use]
pub fn denied(detail: &str) -> AdminError {
    AdminError(error::denied("AccessDenied", None, &[("Detail", detail)]))
}

/// The error for something that is not implemented.
#[must_use]
pub fn not_implemented(what: &str) -> AdminError {
    AdminError(error::not_implemented(what))
}
