//! An S3 request, and the trait for sending it.

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_sigv4::sign;
use http::{Method, Response, header, request};
use hyper::body::Incoming;

use super::{CallError, S3Endpoint};
use crate::StreamedBody;

/// Sends requests to an S3 server, over HTTP or within this process.
#[dyn_async]
pub trait S3Sender: Sync {
    /// The whole response, after any retries. A status other than 2xx is an error.
    async fn send_call(&self, call: &S3Call, body: Bytes) -> Result<Response<Bytes>, CallError>;

    /// Sends the PUT of an object or a part, and returns its ETag.
    async fn put(&self, call: &S3Call, body: Bytes) -> Result<String, CallError> {
        let response = self.send_call(call, body).await?;
        let etag = response.headers().get(header::ETAG).and_then(|etag| etag.to_str().ok());
        Ok(etag.unwrap_or_default().to_owned())
    }
}

/// The head of an S3 request.
#[derive(Clone)]
pub struct S3Call {
    /// The HTTP method.
    pub method: Method,
    /// The escaped path.
    pub path: String,
    /// The parameters, which are not escaped.
    pub query: Vec<(&'static str, String)>,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    accepts_gzip: bool,
}

impl S3Call {
    /// Creates a request for `path`, which the caller must not have escaped.
    pub fn new(method: Method, path: &str) -> Self {
        Self {
            method,
            path: sign::escape_path(path),
            query: Vec::new(),
            headers: Vec::new(),
            accepts_gzip: false,
        }
    }

    /// Adds a parameter.
    pub fn query(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.query.push((name, value.into()));
        self
    }

    /// Adds a parameter unless its value is empty.
    pub fn optional(self, name: &'static str, value: &str) -> Self {
        if value.is_empty() { self } else { self.query(name, value) }
    }

    /// Adds a header, whose name must be in lower case.
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Adds headers, whose names are in lower case.
    pub fn headers(mut self, headers: Vec<(String, String)>) -> Self {
        self.headers.extend(headers);
        self
    }

    /// Asks the server not to decompress an object that is stored with `Content-Encoding: gzip`, as
    /// some clouds do by default. The `Accept-Encoding` header that asks for this is not signed,
    /// because their proxies rewrite it.
    pub const fn accepting_gzip(mut self, accepts: bool) -> Self {
        self.accepts_gzip = accepts;
        self
    }

    /// Whether it is a GET or a HEAD.
    pub fn is_read(&self) -> bool {
        self.method == Method::GET || self.method == Method::HEAD
    }

    /// The bucket in the path; empty for a request about the server itself.
    pub(super) fn bucket(&self) -> &str {
        self.path.split('/').nth(1).unwrap_or_default()
    }

    pub(super) fn signed(
        &self,
        endpoint: &S3Endpoint,
        hash: &str,
        length: u64,
    ) -> request::Builder {
        let query: Vec<_> = self.query.iter().map(|(name, value)| (*name, &**value)).collect();
        let headers: Vec<_> =
            self.headers.iter().map(|(name, value)| (&**name, &**value)).collect();
        let mut head = endpoint.signed(&self.method, (&self.path, &query), &headers, hash);
        if self.accepts_gzip {
            head = head.header(header::ACCEPT_ENCODING, "gzip");
        }
        if self.is_read() { head } else { head.header(header::CONTENT_LENGTH, length) }
    }
}

/// The body of an S3 request.
pub enum CallBody {
    /// A body in memory, which is signed.
    Whole(Bytes),
    /// The body of another server's response, and its length.
    Relayed(Incoming, u64),
    /// Any other stream, and its length.
    Streamed(StreamedBody, u64),
}

impl CallBody {
    /// A copy for a second attempt; `None` for a stream.
    pub(super) fn try_clone(&self) -> Option<Self> {
        if let Self::Whole(bytes) = self { Some(Self::Whole(bytes.clone())) } else { None }
    }
}
