//! The errors that the cache itself returns, in the formats of S3, the hub and its registry.

use holdfast_remote::StreamedBody;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use quick_xml::escape::escape;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    #[error(
        "the cache cannot reach the store, which must authorize every request, even for cached \
         data: {0}; check the store and the cache's --upstream"
    )]
    Unreachable(String),
    #[error("the cache's {0} request slots are busy; retry, or raise its HOLDFAST_MEMORY")]
    Busy(usize),
    #[error("the cache's --upstream leads back to the cache; set it to the store's URL")]
    Loop,
    #[error(
        "the cache's upstream {upstream} returns {status} for all requests to the host {host}, \
         which the cache must keep because clients sign it; add that host to the load balancer's \
         rules, or set the cache's --upstream to the store's nodes"
    )]
    Misrouted { upstream: String, host: String, status: StatusCode },
    #[error("the cache cannot forward this request: {0}")]
    BadRequest(String),
}

/// The API whose errors a client can read.
#[derive(Clone, Copy)]
pub(crate) enum ErrorDialect {
    S3,
    Hub,
    Registry,
}

impl ErrorDialect {
    pub(crate) fn of(path: &str) -> Self {
        // With the bucket in the host name, a key of S3 can begin with `v2/` too.
        let is_route = |rest: &str| {
            matches!(rest, "" | "token")
                || ["/manifests/", "/blobs/", "/tags/list"].iter().any(|it| rest.contains(it))
        };
        match path.strip_prefix("/v2/") {
            Some(rest) if is_route(rest) => Self::Registry,
            None if path.starts_with("/_hub/") => Self::Hub,
            _ => Self::S3,
        }
    }
}

impl ProxyError {
    pub(crate) fn into_response(self, dialect: ErrorDialect) -> Response<StreamedBody> {
        let (status, code) = match self {
            Self::Unreachable(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
            Self::Busy(_) => (StatusCode::SERVICE_UNAVAILABLE, "SlowDown"),
            Self::Loop => (StatusCode::LOOP_DETECTED, "LoopDetected"),
            Self::Misrouted { .. } => (StatusCode::BAD_GATEWAY, "BadGateway"),
            Self::BadRequest(_) => (StatusCode::BAD_REQUEST, "InvalidRequest"),
        };
        let message = self.to_string();
        // The response to a HEAD has no body, so clients show a header instead.
        let (content_type, message_header, text) = match dialect {
            ErrorDialect::Hub => {
                let json = serde_json::json!({ "error": message });
                ("application/json", "x-error-message", json.to_string())
            }
            ErrorDialect::Registry => {
                let is_outage = status == StatusCode::SERVICE_UNAVAILABLE;
                let code = if is_outage { "UNAVAILABLE" } else { "UNKNOWN" };
                let json = serde_json::json!({ "errors": [{ "code": code, "message": message }] });
                ("application/json", "x-minio-error-desc", json.to_string())
            }
            ErrorDialect::S3 => {
                let xml = format!(
                    "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
                     <Error><Code>{code}</Code><Message>{}</Message></Error>\n",
                    escape(&message)
                );
                ("application/xml", "x-minio-error-desc", xml)
            }
        };
        let mut response = Response::new(Full::from(text).map_err(Into::into).boxed_unsync());
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        if let Ok(message) = HeaderValue::try_from(message) {
            headers.insert(message_header, message);
        }
        response
    }
}
