//! Responses, and errors in the form that Hugging Face's clients recognize.

use std::fmt::Display;

use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_engine_api::StoreError;
use holdfast_hub_format::is_full;
use holdfast_hub_source::{REFUSAL_HEADERS, UpstreamError};
use holdfast_remote::{StreamFailure, s3::CallError};
use http::{HeaderValue, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, combinators::UnsyncBoxBody};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Keeps a response's headers within the 4 KiB that nginx accepts by default.
const HEADER_CHARACTERS_MAX: usize = 2_400;

pub(crate) const HUB_IS_OFF: &str = "the model hub is off; set HOLDFAST_HUB_BUCKET on every node";

/// The body of a response of the hub.
pub type HubBody = UnsyncBoxBody<Bytes, StreamFailure>;

pub(crate) type HubResult<T = Response<HubBody>> = Result<T, HubError>;

/// Bytes of a file, or the reply to a call between nodes.
pub(crate) type HubChunks = BoxStream<'static, HubResult<Bytes>>;

/// A failed request. Libraries that load models probe for many files, and continue after a missing
/// one only if the error has the code that they expect.
#[derive(Clone, Debug, Default, Serialize, Deserialize, thiserror::Error)]
#[serde(default)]
#[error("{message}")]
pub struct HubError {
    status: u16,
    /// Hugging Face's code, or one of the hub's own.
    pub code: String,
    message: String,
    /// Upstream's [`REFUSAL_HEADERS`].
    headers: Vec<(String, String)>,
    /// The time until upstream's rate limit ends.
    pub(crate) wait_seconds: Option<u64>,
    /// Whether this node cannot reach upstream. Another node may still reach it.
    pub(crate) is_offline: bool,
}

impl HubError {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        let status = status.as_u16();
        Self { status, code: code.to_owned(), message: message.into(), ..Self::default() }
    }

    /// The HTTP status.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::SERVICE_UNAVAILABLE)
    }

    /// Whether the same request may soon succeed.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(self.status, 429 | 503)
    }

    /// Prefixes the message with `what`, and replaces the generic code `Unavailable` with `code`.
    pub(crate) fn context(mut self, code: &str, what: impl Display) -> Self {
        if self.code == "Unavailable" {
            code.clone_into(&mut self.code);
        }
        Self { message: format!("{what}: {}", self.message), ..self }
    }

    /// Converts the error of an S3 request that the hub made for itself. A 403 or 404 for such a
    /// request says nothing about the client's request.
    pub(crate) fn of_store(error: CallError) -> Self {
        match error {
            CallError::Refused { .. } if is_refused_write(&error) => {
                Self::new(StatusCode::INSUFFICIENT_STORAGE, "FetchFailed", error.to_string())
            }
            _ => Self::unavailable(error),
        }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    pub(crate) fn too_large(message: String) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "TooLarge", message)
    }

    pub(crate) fn conflict(message: String) -> Self {
        Self::new(StatusCode::CONFLICT, "Conflict", message)
    }

    pub(crate) fn read_only(message: String) -> Self {
        Self::new(StatusCode::FORBIDDEN, "ReadOnly", message)
    }

    pub(crate) fn no_route() -> Self {
        let message = "Holdfast does not serve this part of the hub API; see docs/hub.md";
        Self::new(StatusCode::NOT_FOUND, "NotFound", message)
    }

    pub(crate) fn bad_token(problem: &str) -> Self {
        let message = format!("{problem}; set HF_TOKEN to a token from `adminctl hub token`");
        Self::new(StatusCode::UNAUTHORIZED, "InvalidToken", message)
    }

    /// The error for a repository that does not exist, or that the caller may not read.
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

    pub(crate) fn no_space(message: String) -> Self {
        Self::new(StatusCode::INSUFFICIENT_STORAGE, "NoSpace", message)
    }

    pub(crate) fn unavailable(why: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "Unavailable", why.to_string())
    }

    /// A 403 with the code `GatedRepo`. Clients report a 403 without that code as a network
    /// problem.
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
        *response.status_mut() = self.status();
        set_header(&mut response, "x-error-code", &self.code);
        set_header(&mut response, "x-error-message", &self.message);
        for (name, value) in &self.headers {
            if let Some(name) = REFUSAL_HEADERS.into_iter().find(|it| it == name) {
                set_header(&mut response, name, value);
            }
        }
        response
    }
}

impl From<CallError> for HubError {
    fn from(error: CallError) -> Self {
        match error {
            _ if is_hidden(&error) => Self::no_repository(),
            CallError::Refused { status, code, message, .. } => Self::new(status, &code, message),
            _ => Self::unavailable(error),
        }
    }
}

impl From<StoreError> for HubError {
    fn from(error: StoreError) -> Self {
        Self::unavailable(error)
    }
}

impl From<UpstreamError> for HubError {
    fn from(error: UpstreamError) -> Self {
        match error {
            UpstreamError::Refused { status, code, message, headers, wait_seconds } => {
                let code = if code.is_empty() { "UpstreamRefused" } else { &code };
                Self { headers, wait_seconds, ..Self::new(status, code, message) }
            }
            UpstreamError::Failed(error) => {
                let is_offline = matches!(error, CallError::Unreachable { .. });
                Self { is_offline, ..Self::unavailable(error) }
            }
        }
    }
}

/// Whether the store refuses a write for a reason that lasts. The codes in `races` come from other
/// writers of the same key.
fn is_refused_write(error: &CallError) -> bool {
    let races = ["PreconditionFailed", "NoSuchKey", "NoSuchUpload", "InvalidPart"];
    is_full(error) || !(error.is_transient() || races.iter().any(|code| error.has_code(code)))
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
    response
        .headers_mut()
        .insert(name, HeaderValue::try_from(value).expect("the value is printable"));
}
