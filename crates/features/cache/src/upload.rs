//! Forwards a request with a long body. Such a body can be sent only once, so it must not meet a
//! connection that the node is about to close. Uploads therefore have a pool of their own, which
//! reuses only young connections.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use holdfast_remote::StreamedBody;
use holdfast_types::seam::Clock;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyStream, StreamBody};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::{
    balancer::unless_misrouted,
    error::ProxyError,
    node::{UpstreamBody, UpstreamNode},
    ranking::RankedKind,
    request::{ForwardedRequest, remove_hop_by_hop},
    upstream::UpstreamNodes,
};

/// How long a body waits for `100 Continue`. AWS's clients and curl wait just as long.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection gets further uploads until it is this old. MinIO closes an idle one after 30 s.
const REUSE_MICROS: u64 = 20_000_000;

/// The connections for uploads.
pub(crate) struct UploadPool {
    clock: Arc<dyn Clock>,
    idle: Arc<Mutex<Vec<UploadConnection>>>,
}

struct UploadConnection {
    node: Arc<UpstreamNode>,
    sender: SendRequest<StreamedBody>,
    /// In monotonic time.
    opened_micros: u64,
}

impl UploadPool {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, idle: Arc::default() }
    }

    pub(crate) async fn send(
        &self,
        upstream: &UpstreamNodes,
        request: &ForwardedRequest,
        body: StreamedBody,
    ) -> Result<Response<UpstreamBody>, ProxyError> {
        let mut connection = self.connect(upstream, request).await?;
        let node = connection.node.clone();
        let failed = |error: hyper::Error| {
            if error.is_user() {
                return ProxyError::BadRequest(format!("its body is incomplete: {error}"));
            }
            upstream.ranking.record_fault(node.index, RankedKind::Write);
            ProxyError::Unreachable(upstream.report(&node, &error.to_string(), false))
        };
        // The client is asked for its body when the body is first polled. That waits until the
        // upstream asks for it, so a refused upload is never sent.
        let is_sending = watch::Sender::new(!request.headers.contains_key(header::EXPECT));
        let body = wait_for_continue(is_sending.clone()).map(|()| BodyStream::new(body));
        let body = StreamedBody::new(StreamBody::new(body.flatten_stream()));
        let mut built = upstream.build(request, request.target.clone().into(), body);
        let notified = is_sending.clone();
        hyper::ext::on_informational(&mut built, move |response| {
            if response.status() == StatusCode::CONTINUE {
                notified.send_replace(true);
            }
        });
        let attempt = upstream.ranking.begin(node.index, RankedKind::Write);
        let mut response =
            node.wait(connection.sender.send_request(built)).await.map_err(failed)?;
        attempt.finish(response.status(), false);
        // A node may close the connection of a refused upload, instead of reading the body.
        if response.status().is_success() {
            self.reuse(connection);
        }
        remove_hop_by_hop(response.headers_mut());
        if !*is_sending.borrow() {
            // The client may or may not send its body now, so its connection cannot be used again.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        unless_misrouted(request, response.map(|incoming| UpstreamBody { incoming, node })).await
    }

    async fn connect(
        &self,
        upstream: &UpstreamNodes,
        request: &ForwardedRequest,
    ) -> Result<UploadConnection, ProxyError> {
        let mut failure = String::new();
        for node in upstream.route(request, RankedKind::Write) {
            if let Some(idle) = self.take_idle(&node) {
                return Ok(idle);
            }
            match node.watch(open(upstream, &node)).await.flatten() {
                Ok(sender) => {
                    let opened_micros = self.clock.monotonic_micros();
                    return Ok(UploadConnection { node, sender, opened_micros });
                }
                Err(why) => failure = upstream.report(&node, &why, true),
            }
        }
        Err(ProxyError::Unreachable(failure))
    }

    fn take_idle(&self, node: &UpstreamNode) -> Option<UploadConnection> {
        let now = self.clock.monotonic_micros();
        let mut idle = self.idle.lock();
        idle.retain(|it| {
            now < it.opened_micros + REUSE_MICROS
                && it.sender.is_ready()
                && it.node.problem().is_none()
        });
        let position = idle.iter().rposition(|it| it.node.index == node.index)?;
        Some(idle.remove(position))
    }

    /// Adds a connection to the pool as soon as its response has ended.
    fn reuse(&self, mut connection: UploadConnection) {
        let idle = self.idle.clone();
        tokio::spawn(async move {
            if connection.sender.ready().await.is_ok() {
                idle.lock().push(connection);
            }
        });
    }
}

async fn open(
    upstream: &UpstreamNodes,
    node: &UpstreamNode,
) -> Result<SendRequest<StreamedBody>, String> {
    let stream = TokioIo::new(upstream.connector.connect(&node.url).await?);
    let (sender, connection) = http1::handshake(stream).await.map_err(|it| it.to_string())?;
    tokio::spawn(connection);
    Ok(sender)
}

async fn wait_for_continue(is_sending: watch::Sender<bool>) {
    let _ = timeout(CONTINUE_TIMEOUT, is_sending.subscribe().wait_for(|is| *is)).await;
    is_sending.send_replace(true);
}
