//! Sends a person who opens the S3 port's root in a browser to the web console.

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, uri::Authority};
use http_body_util::Full;

/// Where the console is.
pub(crate) struct ConsoleRedirect {
    /// Its URL, if the operator set one. Otherwise it is at the request's host and `port`.
    pub(crate) url: Option<String>,
    pub(crate) scheme: &'static str,
    pub(crate) port: u16,
}

impl ConsoleRedirect {
    /// The redirect, if a browser navigates to `/`. Signed requests and scripts get S3's response.
    pub(crate) fn respond<B>(&self, request: &Request<B>) -> Option<Response<Full<Bytes>>> {
        let uri = request.uri();
        if uri.path() != "/" || uri.query().is_some() || request.method() != Method::GET {
            return None;
        }
        let text = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
        let is_browser =
            text("accept")?.contains("text/html") && text("user-agent")?.starts_with("Mozilla");
        if !is_browser || request.headers().contains_key(header::AUTHORIZATION) {
            return None;
        }
        let location = match &self.url {
            Some(url) => url.clone(),
            None => {
                let host = text("host").and_then(|host| host.parse::<Authority>().ok());
                let host = host.or_else(|| uri.authority().cloned())?;
                format!("{}://{}:{}/", self.scheme, host.host(), self.port)
            }
        };
        let mut response = Response::new(Full::default());
        *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
        response.headers_mut().insert(header::LOCATION, HeaderValue::from_str(&location).ok()?);
        Some(response)
    }
}
