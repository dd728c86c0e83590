//! Responses, and errors in the form that Hugging Face's clients recognize.

use std::fmt::Display;

use bytes::Bytes;
use holdfast_remote::{StreamFailure, s3::CallError};
use http::{HeaderValue, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, combinators::UnsyncBoxBody};
use serde_json::json;

/// Keeps a response's headers within the 4 KiB that nginx accepts by default.
const HEADER_CHARACTERS_MAX: usize = 2_400;

/// The body of a response of the hub.
pub type HubBody = UnsyncBoxBody<Bytes, StreamFailure>;

pub(crate) type HubResult<T = Response<HubBody>> = Result<T, HubError>;

/// A failed request. Loaders probe for many files, and continue only if the code is right.
#[derive(Clone, Debug)]
pub(crate) struct HubError {
    status: StatusCode,
    code: String,
    message: String,
}

impl HubError {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        Self { status, code: code.to_owned(), message: message.into() }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    pub(crate) fn bad_token(problem: &str) -> Self {
        let message = format!("{problem}; set HF_TOKEN to a token from `adminctl hub token`");
        Self::new(StatusCode::UNAUTHORIZED, "InvalidToken", message)
    }

    /// Also for a repository that the caller may not read.
    pub(crate) fn no_repository() -> Self {
        let message = "the repository is not in this Holdfast cluster, or you may not read it; \
            add it with `adminctl hub import`, or set HF_TOKEN from `adminctl hub token`. \
            Pull-through needs a pattern in HOLDFAST_HUB_ALLOW and the permission s3:FetchModel";
        Self::new(StatusCode::NOT_FOUND, "RepoNotFound", message)
    }

    pub(crate) fn is_no_repository(&self) -> bool {
        self.code == "RepoNotFound"
    }

    /// Whether the repository or the revision was not found.
    pub(crate) fn is_miss(&self) -> bool {
        self.is_no_repository() || self.code == "RevisionNotFound"
    }

    /// For a file that is known to exist.
    pub(crate) fn never_missing(self) -> Self {
        if self.is_miss() { Self::unavailable(self.message) } else { self }
    }

    pub(crate) fn unavailable(why: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "Unavailable", why.to_string())
    }

    /// Clients report a 403 without this code as a network problem.
    pub(crate) fn forbidden(message: String) -> Self {
        Self::new(StatusCode::FORBIDDEN, "GatedRepo", message)
    }

    pub(crate) fn no_revision(message: String) -> Self {
        Self::new(StatusCode::NOT_FOUND, "RevisionNotFound", message)
    }

    pub(crate) fn no_entry(path: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, "EntryNotFound", format!("this revision has no {path}"))
    }

    pub(crate) fn into_response(self) -> Response<HubBody> {
        let mut response = json_response(json!({ "error": self.message }).to_string());
        *response.status_mut() = self.status;
        set_header(&mut response, "x-error-code", &self.code);
        set_header(&mut response, "x-error-message", &self.message);
        response
    }
}

impl From<CallError> for HubError {
    fn from(error: CallError) -> Self {
        match error {
            _ if is_hidden(&error) => Self::no_repository(),
            CallError::Refused { status, code, message, .. } => Self { status, code, message },
            _ => Self::unavailable(error),
        }
    }
}

/// Whether an object is missing or forbidden. S3 distinguishes these only for users who may list.
pub(crate) fn is_hidden(error: &CallError) -> bool {
    matches!(error, CallError::Refused { status, .. } if matches!(status.as_u16(), 403 | 404))
}

pub(crate) fn json_response(json: String) -> Response<HubBody> {
    let body = Full::new(Bytes::from(json)).map_err(|never| match never {});
    let mut response = Response::new(HubBody::new(body));
    set_header(&mut response, "content-type", "application/json");
    response
}

/// Characters that a header cannot hold become `?`.
pub(crate) fn set_header(response: &mut Response<HubBody>, name: &'static str, value: &str) {
    let printable = |character| if matches!(character, ' '..='~') { character } else { '?' };
    let value: String = value.chars().take(HEADER_CHARACTERS_MAX).map(printable).collect();
    response.headers_mut().insert(name, HeaderValue::try_from(value).expect("it is printable"));
}
