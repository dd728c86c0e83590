//! Signs the gRPC calls and streams to a peer. A *session* begins with a handshake, which yields
//! the key for these signatures.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use holdfast_types::seam::Clock;
use http::HeaderMap;
use http_body_util::{BodyExt, Full};
use tonic::{Status, body::Body, transport::Channel};
use tower::{Service, ServiceExt};

use crate::{
    RemoteConfig,
    wire::{
        auth::{self, CallKey, Stamp},
        frame::MessageReader,
    },
};

/// Signs the calls of one session, or the handshake that opens it.
#[derive(Clone)]
pub struct CallSigner {
    key: CallKey,
    session: u128,
    next: Arc<AtomicU64>,
    config: Arc<RemoteConfig>,
}

impl CallSigner {
    /// A signer for the calls of a session, numbered from `first` on.
    pub fn new(key: CallKey, session: u128, first: u64, config: Arc<RemoteConfig>) -> Self {
        Self { key, session, next: Arc::new(AtomicU64::new(first)), config }
    }

    /// The [`Stamp`] (time, session and number) of the next call or stream. No two are the same.
    pub fn stamp(&self) -> Stamp {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let time_micros = self.config.clock.wall_micros();
        Stamp { time_micros, session: self.session, number }
    }

    /// Adds a call's signature.
    pub fn sign(
        &self,
        stamp: Stamp,
        path: &str,
        first_message: &[u8],
        headers: &mut http::HeaderMap,
    ) {
        auth::sign(&self.key, path, stamp, first_message, headers);
    }

    /// The session's key.
    pub const fn key(&self) -> &CallKey {
        &self.key
    }

    /// The clock of the stamps.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.config.clock.clone()
    }
}

/// A channel that signs the requests of tonic's generated clients. Each request must consist of one
/// message.
#[derive(Clone)]
pub struct SignedChannel {
    channel: Channel,
    signer: CallSigner,
}

impl SignedChannel {
    /// A channel whose calls `signer` signs.
    pub const fn new(channel: Channel, signer: CallSigner) -> Self {
        Self { channel, signer }
    }
}

impl Service<http::Request<Body>> for SignedChannel {
    type Response = http::Response<Body>;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Self { mut channel, signer } = self.clone();
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            let frame = body.collect().await?.to_bytes();
            let message = frame.get(5..).unwrap_or_default();
            signer.sign(signer.stamp(), parts.uri.path(), message, &mut parts.headers);
            let request = http::Request::from_parts(parts, Body::new(Full::new(frame)));
            Ok(channel.ready().await?.call(request).await?)
        })
    }
}

/// A request whose first message is signed and whose body is a stream.
pub(crate) fn signed(
    signer: &CallSigner,
    stamp: Stamp,
    path: &str,
    first: &[u8],
    body: Body,
) -> http::Request<Body> {
    let mut request = http::Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.version_mut() = http::Version::HTTP_2;
    *request.uri_mut() = http::Uri::try_from(path).expect("paths here are constants");
    let headers = request.headers_mut();
    headers.insert("content-type", http::HeaderValue::from_static("application/grpc"));
    headers.insert("te", http::HeaderValue::from_static("trailers"));
    if let Some(context) = holdfast_trace::outgoing() {
        context.write(headers);
    }
    signer.sign(stamp, path, first, headers);
    request
}

/// Sends a request, and returns the messages of the response once the peer has accepted it.
///
/// # Errors
/// The peer's refusal, or an error of the transport.
pub(crate) async fn accepted(
    mut channel: Channel,
    request: http::Request<Body>,
) -> Result<MessageReader<Body>, Status> {
    let ready = channel.ready().await.map_err(|e| Status::from_error(Box::new(e)))?;
    let response = ready.call(request).await.map_err(|e| Status::from_error(Box::new(e)))?;
    let (head, body) = response.into_parts();
    match Status::from_header_map(&head.headers) {
        Some(refused) if refused.code() != tonic::Code::Ok => Err(refused),
        _ => Ok(MessageReader::new(body)),
    }
}

/// The status of a stream that ended without an expected message.
pub(crate) fn end_of(trailers: Option<&HeaderMap>) -> Status {
    let named = trailers.and_then(Status::from_header_map);
    let named = named.filter(|status| status.code() != tonic::Code::Ok);
    named.unwrap_or_else(|| Status::unknown("the stream ended early"))
}
