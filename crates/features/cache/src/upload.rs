//! Forwards a request with a long body. Such a body can be sent only once, so it gets a new
//! connection, and never meets a pooled one that the node has just closed.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use holdfast_remote::{StreamedBody, network::TargetStream};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::{BodyStream, StreamBody};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::{sync::watch, time::timeout};

use crate::{
    error::ProxyError,
    request::{ForwardedRequest, remove_hop_by_hop},
    upstream::{UpstreamBody, UpstreamNode, UpstreamNodes},
};

/// How long a body waits for `100 Continue`. AWS's clients and curl wait just as long.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn send(
    upstream: &UpstreamNodes,
    request: &ForwardedRequest,
    body: StreamedBody,
) -> Result<Response<UpstreamBody>, ProxyError> {
    let (node, stream) = connect(upstream, request).await?;
    let failed = |error: hyper::Error| match error.is_user() {
        true => ProxyError::BadRequest(format!("its body is incomplete: {error}")),
        false => ProxyError::Unreachable(upstream.report(&node, &error.to_string(), false)),
    };
    // The client is asked for its body when the body is first polled. That waits until the upstream
    // asks for it, so a refused upload is never sent.
    let is_sending = watch::Sender::new(!request.headers.contains_key(header::EXPECT));
    let body = wait_for_continue(is_sending.clone()).map(|()| BodyStream::new(body));
    let body = StreamBody::new(Box::pin(body.flatten_stream()));
    let mut built = upstream.build(request, request.target.clone().into(), body);
    let notified = is_sending.clone();
    hyper::ext::on_informational(&mut built, move |response| {
        if response.status() == StatusCode::CONTINUE {
            notified.send_replace(true);
        }
    });
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    tokio::spawn(connection);
    let mut response = node.wait(sender.send_request(built)).await.map_err(failed)?;
    remove_hop_by_hop(response.headers_mut());
    if !*is_sending.borrow() {
        // The client may or may not send its body now, so its connection cannot be used again.
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response.map(|incoming| UpstreamBody { incoming, node }))
}

async fn wait_for_continue(is_sending: watch::Sender<bool>) {
    let _ = timeout(CONTINUE_TIMEOUT, is_sending.subscribe().wait_for(|is| *is)).await;
    is_sending.send_replace(true);
}

async fn connect(
    upstream: &UpstreamNodes,
    request: &ForwardedRequest,
) -> Result<(Arc<UpstreamNode>, Box<dyn TargetStream>), ProxyError> {
    let mut failure = String::new();
    for node in upstream.route(request) {
        let connected = node.watch(upstream.connector.connect(&node.url)).await;
        match connected.flatten() {
            Ok(stream) => return Ok((node, stream)),
            Err(why) => failure = upstream.report(&node, &why, true),
        }
    }
    Err(ProxyError::Unreachable(failure))
}
