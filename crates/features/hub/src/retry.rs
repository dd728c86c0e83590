//! Makes clients retry a download that meets a starting or busy node.

use http::{HeaderValue, Method, Request, Response, StatusCode, header};

use crate::route::is_hub_path;

/// The status after which the sender of a request to the hub tries again.
pub struct RetryStatus(StatusCode);

impl RetryStatus {
    /// Chooses the status for the GET of a file, and returns `None` for other requests. For such a
    /// request, `huggingface_hub` 1.0 and later retry 429 but not 503, and earlier versions retry
    /// 503 but not 429.
    pub fn of<B>(request: &Request<B>) -> Option<Self> {
        let path = request.uri().path();
        if !(is_hub_path(path) && request.method() == Method::GET && path.contains("/resolve/")) {
            return None;
        }
        let agent = request.headers().get(header::USER_AGENT).and_then(|it| it.to_str().ok());
        let version = agent.and_then(|agent| agent.split_once("hf_hub/"));
        Some(Self(match version {
            Some((_, version)) if !version.starts_with("0.") => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        }))
    }

    /// Replaces a 503 with this status, and asks for a pause of 5 seconds with `Retry-After`.
    /// Clients retry five times, so the pause lets them outlast a restart.
    pub fn apply<B>(self, response: &mut Response<B>) {
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            *response.status_mut() = self.0;
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
        }
    }
}
