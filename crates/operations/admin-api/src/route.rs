//! A route, and the formats of its bodies.

use std::marker::PhantomData;

use bytes::Bytes;
use http::Method;
use serde::{Serialize, de::DeserializeOwned};

/// The start of the paths of the routes that accept a body.
pub const BODY_PREFIX: &str = "/minio/admin/holdfast/v1/";

/// A route whose response and request body have these formats.
pub struct ApiRoute<Response = String, Request = ()> {
    /// `GET` or `POST`.
    pub method: &'static str,
    /// The path without its prefix.
    pub name: &'static str,
    /// Whether the prefix is [`BODY_PREFIX`]. Otherwise it is `/_admin/v1/`.
    pub accepts_body: bool,
    /// The action that the caller needs, unless the handler decides.
    pub action: Option<&'static str>,
    pub(crate) formats: PhantomData<fn(Request) -> Response>,
}

impl<Response, Request> ApiRoute<Response, Request> {
    /// The method and the whole path.
    #[must_use]
    pub fn address(&self) -> (Method, String) {
        let method = if self.method == "GET" { Method::GET } else { Method::POST };
        (method, [if self.accepts_body { BODY_PREFIX } else { "/_admin/v1/" }, self.name].concat())
    }
}

/// One JSON document.
pub struct AsJson<T>(PhantomData<T>);

/// JSON documents from all nodes, one on each line. A node that could not report has a document
/// with the fields `node` and `error`.
pub struct JsonLines<T>(PhantomData<T>);

/// The format of a body: [`AsJson`], [`JsonLines`], `String` for text, `Bytes`, or `()` for none.
pub trait BodyFormat {
    /// The content.
    type Value;

    /// Reads a body.
    ///
    /// # Errors
    /// If it is not the expected JSON.
    fn decode(body: &Bytes) -> serde_json::Result<Self::Value>;
}

/// A format that a request may have.
pub trait RequestFormat: BodyFormat {
    /// Writes a body.
    fn encode(value: &Self::Value) -> Bytes;
}

impl<T: DeserializeOwned> BodyFormat for AsJson<T> {
    type Value = T;
    fn decode(body: &Bytes) -> serde_json::Result<T> {
        serde_json::from_slice(body)
    }
}

impl<T: DeserializeOwned + Serialize> RequestFormat for AsJson<T> {
    fn encode(value: &T) -> Bytes {
        serde_json::to_vec(value).expect("the request serializes to JSON").into()
    }
}

impl<T: DeserializeOwned> BodyFormat for JsonLines<T> {
    type Value = Vec<T>;
    fn decode(body: &Bytes) -> serde_json::Result<Vec<T>> {
        let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        lines.map(serde_json::from_slice).collect()
    }
}

impl BodyFormat for String {
    type Value = Self;
    fn decode(body: &Bytes) -> serde_json::Result<Self> {
        Ok(Self::from_utf8_lossy(body).into_owned())
    }
}

impl BodyFormat for Bytes {
    type Value = Self;
    fn decode(body: &Bytes) -> serde_json::Result<Self> {
        Ok(body.clone())
    }
}

impl RequestFormat for Bytes {
    fn encode(value: &Self) -> Bytes {
        value.clone()
    }
}

impl BodyFormat for () {
    type Value = ();
    fn decode(_: &Bytes) -> serde_json::Result<()> {
        Ok(())
    }
}

impl RequestFormat for () {
    fn encode((): &()) -> Bytes {
        Bytes::new()
    }
}
