//! The body of a verified request without its framing. It yields the data alone, and fails when the data is not what
//! the signature covers (INV-GATE-1).
//!
//! ```text
//! signature --> [`Payload`] --> [`RequestBody`] --+--> uploads: past s3s, by an extension of the request
//!                                                 +--> XML: read whole, then s3s
//! ```
//!
//! Uploads pass s3s by because it would make a stream of bytes alone of them: their errors boxed, their trailers gone.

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

/// The form of a body, by `x-amz-content-sha256`.
#[derive(Debug, Clone)]
pub(crate) enum Payload {
    /// As it is.
    Plain,
    /// With this SHA-256.
    Hashed([u8; 32]),
    /// In chunks, which are signed if there is a chain, and followed by trailers if so announced.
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
    /// The file of a form, which ends where the form says.
    Posted(Box<PostedFile>),
}

/// A body on its way around s3s, which would read it.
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

    /// Whether its length is known only at its end, and bounded there.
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

    /// Takes the body of an upload. A second call finds an empty one.
    pub(crate) fn of<T>(request: &S3Request<T>) -> Self {
        let aside = request.extensions.get::<DetachedBody>();
        aside.and_then(|aside| aside.0.lock().take()).unwrap_or_else(Self::empty)
    }

    /// A trailer that came behind the body, once the body has ended.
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
