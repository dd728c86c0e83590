//! The body of a request whose signature was verified. It yields the data without its framing, and
//! fails if the data is not what the signature covers (INV-GATE-1).
//!
//! ```text
//! signature --> Payload --> RequestBody --+--> uploads: bypass s3s, in a request extension
//!                                         +--> XML: read completely, then given to s3s
//! ```
//!
//! Uploads bypass s3s because it would reduce them to a plain byte stream, with boxed errors and
//! without trailers.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream;
use holdfast_engine_api::StoreError;
use holdfast_hashes::Sha256;
use holdfast_sigv4::Chain;
use parking_lot::Mutex;
use s3s::S3Request;

use crate::{
    body::aws_chunked::AwsChunkedBody,
    error::{cut_off, rejected},
    post_form::PostedFile,
};

/// How a body is framed and verified, according to `x-amz-content-sha256`.
#[derive(Debug, Clone)]
pub(crate) enum Payload {
    /// Neither framed nor signed.
    Plain,
    /// Not framed, and must have this SHA-256.
    Hashed([u8; 32]),
    /// In aws-chunked framing. The chunks are signed if there is a `chain`, and `trailers` says
    /// whether trailers were declared.
    Chunked { chain: Option<Chain>, trailers: bool },
}

/// A request's body.
pub(crate) struct RequestBody(BodyFraming);

enum BodyFraming {
    Plain(s3s::Body),
    Hashed {
        inner: s3s::Body,
        hash: Option<Sha256>,
        announced: [u8; 32],
    },
    Chunked(Box<AwsChunkedBody>),
    /// The file of a POST form, which ends at the form's boundary.
    Posted(Box<PostedFile>),
}

/// The request extension in which a body bypasses s3s.
#[derive(Clone)]
struct DetachedBody(Arc<Mutex<Option<RequestBody>>>);

impl RequestBody {
    pub(crate) fn new(inner: s3s::Body, payload: Payload) -> Self {
        Self(match payload {
            Payload::Plain => BodyFraming::Plain(inner),
            Payload::Hashed(announced) => {
                BodyFraming::Hashed { inner, hash: Some(Sha256::new()), announced }
            }
            Payload::Chunked { chain, trailers } => {
                BodyFraming::Chunked(Box::new(AwsChunkedBody::new(inner, chain, trailers)))
            }
        })
    }

    pub(crate) fn posted(file: PostedFile) -> Self {
        Self(BodyFraming::Posted(Box::new(file)))
    }

    /// Whether the body needs no declared length, because it finds its own end and enforces its own
    /// size limit.
    pub(crate) const fn ends_by_itself(&self) -> bool {
        matches!(self.0, BodyFraming::Posted(_))
    }

    pub(crate) fn empty() -> Self {
        Self(BodyFraming::Plain(s3s::Body::empty()))
    }

    /// Puts the body where [`Self::of`] finds it.
    pub(crate) fn detach(self, extensions: &mut http::Extensions) {
        extensions.insert(DetachedBody(Arc::new(Mutex::new(Some(self)))));
    }

    /// Takes the detached body of an upload. A second call returns an empty body.
    pub(crate) fn of<T>(request: &S3Request<T>) -> Self {
        let aside = request.extensions.get::<DetachedBody>();
        aside.and_then(|aside| aside.0.lock().take()).unwrap_or_else(Self::empty)
    }

    /// The value of a trailer, which is available once the body has ended.
    pub(crate) fn trailer(&self, name: &str) -> Option<&str> {
        match &self.0 {
            BodyFraming::Chunked(chunked) => chunked.trailer(name),
            _ => None,
        }
    }
}

impl Stream for RequestBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match &mut self.0 {
            BodyFraming::Plain(inner) => {
                let item = ready!(Pin::new(inner).poll_next(context));
                Poll::Ready(item.map(|bytes| bytes.map_err(|error| cut_off(&error))))
            }
            BodyFraming::Chunked(chunked) => Pin::new(&mut **chunked).poll_next(context),
            BodyFraming::Posted(file) => Pin::new(&mut **file).poll_next(context),
            BodyFraming::Hashed { inner, hash, announced } => {
                match ready!(Pin::new(inner).poll_next(context)) {
                    Some(Ok(bytes)) => {
                        if let Some(hash) = hash {
                            hash.update(&bytes);
                        }
                        Poll::Ready(Some(Ok(bytes)))
                    }
                    Some(Err(error)) => Poll::Ready(Some(Err(cut_off(&error)))),
                    None => {
                        let computed = hash.take().map(Sha256::finish);
                        let is_right = computed.is_none_or(|computed| computed == *announced);
                        Poll::Ready((!is_right).then(|| {
                            Err(rejected(
                                "XAmzContentSHA256Mismatch",
                                "The provided 'x-amz-content-sha256' header does not match what was computed.",
                            ))
                        }))
                    }
                }
            }
        }
    }
}
