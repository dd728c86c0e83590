//! Responses of the admin APIs.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use holdfast_admin_api::{ApiRoute, AsJson, JsonLines};
use holdfast_s3_gateway::admin::AdminBody;
use http::{HeaderValue, Response, header};
use serde::Serialize;
use serde_json::Value;

/// The result of a handler.
pub(crate) enum ResponseForm {
    Ready(Response<AdminBody>),
    /// Status 200 without a body.
    Done,
    /// Status 204.
    Gone,
    /// JSON.
    Plain(Value),
    /// JSON that is encrypted with the caller's secret key.
    Sealed(Value),
    /// A zip archive.
    Zip(Vec<u8>),
}

impl From<Response<AdminBody>> for ResponseForm {
    fn from(response: Response<AdminBody>) -> Self {
        Self::Ready(response)
    }
}

impl From<Value> for ResponseForm {
    fn from(value: Value) -> Self {
        Self::Plain(value)
    }
}

impl From<String> for ResponseForm {
    fn from(message: String) -> Self {
        Self::Ready(text(message))
    }
}

/// A value that a handler may return for a route whose response has the format `R`.
pub(crate) trait ResponseOf<R> {
    fn into_response(self) -> Response<AdminBody>;
}

impl<T: Serialize> ResponseOf<AsJson<T>> for T {
    fn into_response(self) -> Response<AdminBody> {
        json(&self)
    }
}

impl ResponseOf<Self> for String {
    fn into_response(self) -> Response<AdminBody> {
        text(self)
    }
}

impl ResponseOf<Bytes> for Response<AdminBody> {
    fn into_response(self) -> Self {
        self
    }
}

/// The lines of other nodes are passed on unparsed.
impl<T> ResponseOf<JsonLines<T>> for Response<AdminBody> {
    fn into_response(self) -> Self {
        self
    }
}

pub(crate) fn respond<R, Q>(_: &ApiRoute<R, Q>, value: impl ResponseOf<R>) -> ResponseForm {
    ResponseForm::Ready(value.into_response())
}

/// A response with a content type.
pub(crate) fn typed(content_type: &'static str, body: AdminBody) -> Response<AdminBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// A JSON response.
pub(crate) fn json(view: &impl Serialize) -> Response<AdminBody> {
    let bytes = serde_json::to_vec(view).expect("the view serializes to JSON");
    typed("application/json", AdminBody::whole(bytes))
}

/// A response of plain text, which says what was done.
pub(crate) fn text(message: String) -> Response<AdminBody> {
    Response::new(AdminBody::whole(message))
}

/// A body that sends each line as it arrives. While there are none, it sends `filler` every
/// `quiet`, because proxies close idle connections.
pub(crate) fn streamed(
    lines: impl Stream<Item = Bytes> + Send + Unpin + 'static,
    quiet: Duration,
    filler: &'static [u8],
) -> AdminBody {
    let pieces = stream::unfold(lines, move |mut lines| async move {
        let line = tokio::time::timeout(quiet, lines.next()).await;
        Some((line.unwrap_or(Some(Bytes::from_static(filler)))?, lines))
    });
    AdminBody::streamed(pieces.boxed())
}
