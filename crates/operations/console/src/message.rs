//! HTTP messages: request bodies and queries, responses, errors and security headers.

use std::time::Duration;

use bytes::Bytes;
use holdfast_remote::s3::{CallError, ServerRole};
use holdfast_sigv4::text;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The largest body that the console reads itself. It has space for 1,000 long keys, URL-encoded.
pub(crate) const BODY_BYTES_MAX: usize = 4 << 20;

/// The largest body of a sign-in request.
pub(crate) const ANONYMOUS_BODY_BYTES_MAX: usize = 16 << 10;

/// A client has this long to send a body that the console reads itself.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The content security policy of pages. They load resources only from the console, and no script
/// can turn text into markup.
const PAGE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; media-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'";

/// The content security policy of API responses, which may hold object bytes. A browser that
/// renders such a response runs nothing in it.
const DATA_POLICY: &str = "default-src 'none'; frame-ancestors 'none'; sandbox";

pub(crate) type ConsoleBodyError = Box<dyn std::error::Error + Send + Sync>;

/// The body of a console response.
pub type ConsoleBody = UnsyncBoxBody<Bytes, ConsoleBodyError>;

pub(crate) type ConsoleResponse = Response<ConsoleBody>;

pub(crate) type ConsoleResult<T = ConsoleResponse> = Result<T, ConsoleError>;

/// A failed request, as the pages show it.
#[derive(Debug)]
pub(crate) struct ConsoleError {
    pub(crate) status: StatusCode,
    pub(crate) code: String,
    pub(crate) message: String,
}

impl From<CallError> for ConsoleError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused { status, code, message, .. } => Self { status, code, message },
            error => Self::unavailable(error.to_string()),
        }
    }
}

impl From<ConsoleError> for CallError {
    fn from(ConsoleError { status, code, message }: ConsoleError) -> Self {
        Self::Refused { role: ServerRole::Source, status, code, message, cause: None }
    }
}

impl ConsoleError {
    pub(crate) fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        Self { status, code: code.to_owned(), message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "InvalidRequest", message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
    }

    pub(crate) fn signed_out() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "SignedOut", "you are not signed in; sign in again")
    }

    pub(crate) fn into_response(self) -> ConsoleResponse {
        let mut response = json_response(&json!({ "Code": self.code, "Message": self.message }));
        *response.status_mut() = self.status;
        response
    }
}

/// A response whose body is in memory.
pub(crate) fn full_response(content_type: &'static str, bytes: Bytes) -> ConsoleResponse {
    let body = Full::new(bytes).map_err(|never| match never {});
    let mut response = Response::new(ConsoleBody::new(body));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) fn json_response(value: &Value) -> ConsoleResponse {
    full_response("application/json", value.to_string().into())
}

/// Adds the headers that every response has.
pub(crate) fn add_security_headers(headers: &mut HeaderMap, is_page: bool) {
    let all = [
        ("content-security-policy", if is_page { PAGE_POLICY } else { DATA_POLICY }),
        ("cache-control", if is_page { "no-cache" } else { "no-store" }),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        // Browsers treat a page that is served from a bucket as the same site as the console, so
        // that page's requests carry the cookie. This header keeps the page from loading the
        // responses.
        ("cross-origin-resource-policy", "same-origin"),
    ];
    for (name, value) in all {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// A `Content-Disposition` that saves the response as a file (RFC 6266).
pub(crate) fn attachment(file_name: &str) -> HeaderValue {
    let value = format!("attachment; filename*=UTF-8''{}", text::path(file_name.as_bytes()));
    HeaderValue::from_str(&value).expect("escaped text is a header value")
}

pub(crate) async fn read_body(body: Incoming, bytes_max: usize) -> ConsoleResult<Bytes> {
    let read = tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await;
    match read {
        Ok(Ok(whole)) => Ok(whole.to_bytes()),
        _ => Err(ConsoleError::invalid(format!(
            "the request body is incomplete or larger than {bytes_max} bytes"
        ))),
    }
}

pub(crate) async fn read_json<T: DeserializeOwned>(
    body: Incoming,
    bytes_max: usize,
) -> ConsoleResult<T> {
    // serde's message could repeat a secret key.
    serde_json::from_slice(&read_body(body, bytes_max).await?)
        .map_err(|_| ConsoleError::invalid("the request body is not the JSON of this route"))
}

/// The decoded names and values of a query or a URL-encoded form.
pub(crate) struct FormValues(pub(crate) Vec<(String, String)>);

impl FormValues {
    pub(crate) fn parse(encoded: &str) -> Self {
        let pairs = encoded.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (url_decode(name), url_decode(value))
        });
        Self(pairs.collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn require(&self, name: &str) -> ConsoleResult<&str> {
        let value = self.get(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| ConsoleError::invalid(format!("the parameter {name} is missing")))
    }
}

pub(crate) fn url_decode(encoded: &str) -> String {
    String::from_utf8_lossy(&text::decode_query(encoded)).into_owned()
}

/// The texts of all elements called `name`. This is for the gateway's own XML, whose leaf elements
/// have no attributes.
pub(crate) fn xml_texts(xml: &str, name: &str) -> Vec<String> {
    let opening = format!("<{name}>");
    let texts = xml.split(&opening).skip(1).filter_map(|rest| rest.split('<').next());
    let unescape = |text: &str| match quick_xml::escape::unescape(text) {
        Ok(plain) => plain.into_owned(),
        Err(_) => text.to_owned(),
    };
    texts.map(unescape).collect()
}

/// The text of the first element called `name`, or an empty string.
pub(crate) fn xml_text(xml: &str, name: &str) -> String {
    xml_texts(xml, name).into_iter().next().unwrap_or_default()
}
