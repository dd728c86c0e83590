//! The server: a tower service that gives peers access to the drives of this node.
//!
//! An *exchange* is a long-lived stream of *calls*, and a call is a batch of requests to drives. A
//! *read stream* is a long-lived stream that carries many shard reads.
//!
//! The server authenticates every request, and passes handshakes and `Startup` calls to tonic's
//! generated servers. Exchanges, read streams and uploads are encoded and decoded by hand.

pub mod exchange;
pub mod first_messages;
pub mod host;
mod reads;
pub mod sessions;
pub mod streams;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use holdfast_proto::v1::{
    self,
    control_server::{Control, ControlServer},
    startup_server::StartupServer,
};
use holdfast_types::{ErrorClass, limits};
use http::{HeaderMap, header, request::Parts};
use http_body::Body as HttpBody;
use http_body_util::Full;
use tonic::{Request, Response, Status, body::Body};
use tower::{Service, ServiceExt};
use tracing::Instrument;

use crate::{
    client::{exchange::EXCHANGE_PATH, reads::READ_SHARDS_PATH, streams::UPLOAD_PATH},
    server::{first_messages::FirstMessageLimits, host::Host},
    settings::{self, STREAM_IDLE},
    wire::{
        auth,
        fault::{refusal, status_of},
        frame::{HEADER_BYTES, MessageReader},
    },
};

/// The prefix of the fabric's paths. All other paths of the listener are S3's.
pub const PATH_PREFIX: &str = "/holdfast.fabric.v1.";

const HANDSHAKE_PATH: &str = "/holdfast.fabric.v1.Control/Handshake";
const STARTUP_PREFIX: &str = "/holdfast.fabric.v1.Startup/";

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Marks the response to a caller that has proved that it knows the cluster secret. A handshake is
/// not such proof, because an attacker can capture a handshake that was meant for another node and
/// replay it here. The attacker does not learn the session's key that way, so any valid request
/// within the session is proof.
#[derive(Debug, Clone, Copy)]
pub struct AuthenticatedPeer;

/// The fabric's service of a listener. Cloning is cheap; each connection has a clone.
#[derive(Clone)]
pub struct FabricService {
    host: Arc<Host>,
    control: ControlServer<Adapter>,
    startup: StartupServer<Adapter>,
}

impl FabricService {
    /// Serves `host` to its peers.
    #[must_use]
    pub fn new(host: Arc<Host>) -> Self {
        let most = limits::CONTROL_MESSAGE_BYTES_MAX;
        let control = ControlServer::new(Adapter(host.clone()));
        let startup = StartupServer::new(Adapter(host.clone()));
        Self {
            host,
            control: control.max_decoding_message_size(most).max_encoding_message_size(most),
            startup: startup.max_decoding_message_size(most).max_encoding_message_size(most),
        }
    }

    /// Begins to end the streams of peers, for a shutdown (see [`Host::drain`]).
    pub fn drain(&self) {
        self.host.drain();
    }

    /// Checks the headers, the size of the first message and its signature, and then dispatches the
    /// request. The body is read only after the headers have passed their checks (INV-FAB-4).
    async fn handle<B>(self, request: http::Request<B>) -> Result<http::Response<Body>, Status>
    where
        B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<BoxError>,
    {
        let (parts, body) = request.into_parts();
        let (path, headers) = (parts.uri.path(), &parts.headers);
        let allowed = allowance(path);
        let mut messages = MessageReader::new(body);
        if path == HANDSHAKE_PATH {
            auth::stamp_of(headers)?;
            check_length(headers, allowed)?;
            let frame = self.host.first_messages().read(&mut messages, allowed).await?;
            self.host.authenticate_handshake(path, headers, &frame[HEADER_BYTES..])?;
            return self.call_generated(parts, frame).await;
        }
        let claim = self.host.claim(headers)?;
        check_length(headers, allowed)?;
        let frame = self.host.first_messages().read(&mut messages, allowed).await?;
        let first = frame.slice(HEADER_BYTES..);
        let admitted = self.host.authenticate(path, headers, &first, claim)?;
        // The calls of an exchange are traced one by one.
        if path == EXCHANGE_PATH {
            return exchange::exchange(&self.host, &admitted, messages);
        }
        if path == READ_SHARDS_PATH {
            return reads::read_shards(&self.host, &admitted, messages);
        }
        if path != UPLOAD_PATH {
            return self.call_generated(parts, frame).await;
        }
        let method = "Upload";
        let span = || holdfast_trace::span!("fabric.serve", otel.kind = "server", method);
        let span = holdfast_trace::incoming(&holdfast_trace::Context::of(headers), span);
        streams::upload(&self.host, &first, messages).instrument(span).await
    }

    /// Passes an authenticated call to tonic's servers.
    async fn call_generated(
        self,
        parts: Parts,
        frame: Bytes,
    ) -> Result<http::Response<Body>, Status> {
        let _held = (self.host.admit_call()?, self.host.admit_bytes(frame.len())?);
        let startup = parts.uri.path().starts_with(STARTUP_PREFIX);
        let request = http::Request::from_parts(parts, Full::new(frame));
        let response = if startup {
            self.startup.oneshot(request).await
        } else {
            self.control.oneshot(request).await
        };
        Ok(response.unwrap_or_else(|never| match never {}))
    }
}

/// The limits on the first message to `path`. A handshake is the only request whose first message
/// is read without a session.
fn allowance(path: &str) -> FirstMessageLimits {
    let (bytes_max, time_max) = match path {
        // The client gives up a handshake after this time.
        HANDSHAKE_PATH => (settings::HANDSHAKE_BYTES_MAX, settings::CONNECT_TIMEOUT),
        UPLOAD_PATH => (settings::STREAM_OPENING_BYTES_MAX, STREAM_IDLE),
        _ if path.starts_with(STARTUP_PREFIX) => (limits::CONTROL_MESSAGE_BYTES_MAX, STREAM_IDLE),
        // An exchange or a read stream begins with an empty message.
        _ => (0, STREAM_IDLE),
    };
    FirstMessageLimits { bytes_max, time_max }
}

/// Refuses a body whose announced length is too long. Streams announce none.
fn check_length(headers: &HeaderMap, allowed: FirstMessageLimits) -> Result<(), Status> {
    let length = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    let length = length.and_then(|text| text.parse::<usize>().ok());
    if length.is_none_or(|length| length <= allowed.bytes_max + HEADER_BYTES) {
        return Ok(());
    }
    Err(refusal(ErrorClass::Invalid, "the call's message exceeds the size limit"))
}

impl<B> Service<http::Request<B>> for FabricService
where
    B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<BoxError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let has_session = request.uri().path() != HANDSHAKE_PATH;
        let handled = self.clone().handle(request);
        Box::pin(async move {
            Ok(match handled.await {
                Ok(mut answer) => {
                    if has_session {
                        answer.extensions_mut().insert(AuthenticatedPeer);
                    }
                    answer
                }
                Err(refused) => refused.into_http(),
            })
        })
    }
}

/// Implements the generated service traits for a [`Host`].
#[derive(Clone)]
struct Adapter(Arc<Host>);

#[tonic::async_trait]
impl Control for Adapter {
    async fn handshake(
        &self,
        request: Request<v1::HandshakeRequest>,
    ) -> Result<Response<v1::HandshakeReply>, Status> {
        self.0.shake_hands(request.get_ref()).map(Response::new)
    }

    type ExchangeStream = futures::stream::Empty<Result<v1::SealedFrame, Status>>;

    async fn exchange(
        &self,
        _: Request<tonic::Streaming<v1::SealedFrame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        Err(refusal(ErrorClass::Internal, "exchanges are served before they come here"))
    }
}

#[tonic::async_trait]
impl v1::startup_server::Startup for Adapter {
    async fn survey(
        &self,
        request: Request<v1::SurveyRequest>,
    ) -> Result<Response<v1::SurveyReply>, Status> {
        let surveyed = self.0.startup().survey(request.into_inner().incarnations).await;
        surveyed.map(Response::new).map_err(|error| status_of(&error))
    }

    async fn propose(
        &self,
        request: Request<v1::LayoutDocument>,
    ) -> Result<Response<v1::LayoutKept>, Status> {
        let kept = self.0.startup().propose(request.into_inner().document).await;
        kept.map(|()| Response::new(v1::LayoutKept {})).map_err(|error| status_of(&error))
    }

    async fn commit(
        &self,
        request: Request<v1::LayoutDocument>,
    ) -> Result<Response<v1::LayoutKept>, Status> {
        let kept = self.0.startup().commit(request.into_inner().document).await;
        kept.map(|()| Response::new(v1::LayoutKept {})).map_err(|error| status_of(&error))
    }

    async fn witness(
        &self,
        request: Request<v1::Order>,
    ) -> Result<Response<v1::OrderWitnessed>, Status> {
        let known = self.0.startup().witness(&request.get_ref().order);
        Ok(Response::new(v1::OrderWitnessed { known }))
    }

    async fn level(
        &self,
        request: Request<v1::LevelRequest>,
    ) -> Result<Response<v1::LevelReply>, Status> {
        self.0.level(request.into_inner()).await.map(Response::new).map_err(|e| status_of(&e))
    }

    async fn progress(
        &self,
        request: Request<v1::ProgressReport>,
    ) -> Result<Response<v1::ProgressReport>, Status> {
        let witness = self.0.startup().progress();
        let report = request.get_ref();
        witness.receive(report);
        let stored = if report.own.is_empty() { witness.stored() } else { Vec::new() };
        Ok(Response::new(v1::ProgressReport { own: Vec::new(), stored }))
    }

    type ReportStream = BoxStream<'static, Result<v1::ReportPart, Status>>;

    async fn report(
        &self,
        request: Request<v1::Question>,
    ) -> Result<Response<Self::ReportStream>, Status> {
        let report = self.0.startup().report(&request.get_ref().question);
        let report = report.map_err(|error| status_of(&error))?;
        let part = |document: Result<Bytes, String>| {
            let failed = |message: String| refusal(ErrorClass::Internal, message);
            document.map(|document| v1::ReportPart { document }).map_err(failed)
        };
        Ok(Response::new(report.map(part).boxed()))
    }
}
