//! Takes a call to its owner: within the process, or as a POST to another node's S3 port.
//!
//! The *owner* of a repository or file is the node that fetches it for the whole cluster.

use std::{cmp::Reverse, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use holdfast_hub_format::{HubToken, TokenScope, short_hash};
use holdfast_sigv4::sign::sha256_hex;
use holdfast_types::node_url::authority_of;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde::de::DeserializeOwned;

use super::{
    calls::OwnerCall,
    state::{HubNode, OFF},
};
use crate::{
    response::{HubBody, HubChunks, HubError, HubResult, json_response, set_header},
    route::ROOT,
};

/// The path of calls between nodes, relative to [`ROOT`].
pub(crate) const PEER_PATH: &str = "api/holdfast/peer";

/// In a call, this header carries the signature. In a reply, it shows that the node serves such
/// calls.
const PEER_HEADER: &str = "x-holdfast-peer";

/// How long a call's signature is valid, which is the same as for S3's signatures.
const SIGNATURE_SECONDS: u64 = 900;

/// After an error with this code or with `DECLINED`, the next node is called.
const UNREACHED: &str = "NodeUnreached";
pub(super) const DECLINED: &str = "NodeDeclined";

const LIVENESS_PAUSE: Duration = Duration::from_secs(1);
const ERROR_BYTES_MAX: usize = 64 << 10;

impl HubNode {
    /// Calls the first storage node that can do the work. A gateway does the work itself only if no
    /// storage node can.
    pub(super) fn call(self: &Arc<Self>, call: OwnerCall) -> BoxFuture<'_, HubResult<HubChunks>> {
        Box::pin(async move {
            let subject = call.subject();
            let mut nodes = self.storage_nodes();
            nodes.sort_by_cached_key(|it| {
                Reverse(short_hash(&format!("{} {subject}", authority_of(it))))
            });
            let mut offline = None;
            let mut declining = None;
            let mut unreached = None;
            for node in &nodes {
                match self.call_node(node, &call, false).await {
                    Err(error) if error.code == OFF => {}
                    Err(error) if error.code == UNREACHED => unreached = Some(error),
                    Err(error) if error.code == DECLINED => declining = declining.or(Some(node)),
                    Err(error) if error.is_offline => offline = offline.or(Some(error)),
                    outcome => return outcome,
                }
            }
            match (declining, offline, unreached) {
                (Some(node), ..) => self.call_node(node, &call, true).await,
                (None, Some(error), _) => Err(error),
                (None, None, Some(error)) if self.upstream().is_err() => Err(error),
                _ => (self.execute)(self, call, true).await,
            }
        })
    }

    /// A call whose reply is a value.
    pub(super) async fn ask<T: DeserializeOwned>(
        self: &Arc<Self>,
        call: OwnerCall,
    ) -> HubResult<T> {
        parse_reply(self.call(call).await?).await
    }

    pub(super) fn storage_nodes(&self) -> Vec<String> {
        let mut nodes = self.config.peers.connected();
        nodes.extend((!self.config.is_gateway).then(|| self.config.node.clone()));
        nodes
    }

    pub(super) async fn call_node(
        self: &Arc<Self>,
        node: &str,
        call: &OwnerCall,
        is_forced: bool,
    ) -> HubResult<HubChunks> {
        if node == self.config.node {
            return (self.execute)(self, call.clone(), is_forced).await;
        }
        let body = serde_json::to_string(&(call, is_forced)).expect("the value serializes to JSON");
        let expires_at = self.bucket.now_seconds() + SIGNATURE_SECONDS;
        let signature =
            HubToken::issue(&short_hash(&body), &self.peer_secret(), expires_at, TokenScope::Read);
        let request = Request::post(format!("{}{ROOT}{PEER_PATH}", node.trim_end_matches('/')));
        let request = request.header(PEER_HEADER, signature).body(Bytes::from(body));
        let request = request.map_err(|error| unreached(node, error))?;
        let known = self.peer_client.lock().clone();
        let client = known.map_or_else(|| self.config.peers.client(), Ok);
        let client = client.map_err(|error| unreached(node, error))?;
        let response = self.while_connected(node, client.send(request)).await?;
        // Drop the client after a failure, so that the next call creates one with the current
        // certificates.
        *self.peer_client.lock() = response.is_ok().then_some(client);
        let response = response.map_err(|error| unreached(node, error))?;
        if !response.headers.contains_key(PEER_HEADER) {
            // The node is starting, or has no hub.
            let status = response.into_status().await;
            let mut error = unreached(node, status);
            if status.is_client_error() {
                OFF.clone_into(&mut error.code);
            }
            return Err(error);
        }
        if !response.status.is_success() {
            let json = response.bytes(ERROR_BYTES_MAX).await.map_err(|it| unreached(node, it))?;
            return Err(serde_json::from_slice(&json).unwrap_or_else(|it| unreached(node, it)));
        }
        let start = (self.clone(), node.to_owned(), response.body.into_data_stream());
        let chunks = stream::try_unfold(start, |(hub, node, mut body)| async move {
            let chunk = hub.while_connected(&node, body.try_next()).await?;
            let chunk = chunk.map_err(|error| unreached(&node, error))?;
            Ok(chunk.map(|chunk| (chunk, (hub, node, body))))
        });
        Ok(chunks.boxed())
    }

    /// Runs `work` until it ends or `node` disconnects. There is no timeout, because an owner may
    /// wait a long time for upstream.
    async fn while_connected<T>(&self, node: &str, work: impl Future<Output = T>) -> HubResult<T> {
        let mut work = pin!(work);
        loop {
            if let Ok(done) = tokio::time::timeout(LIVENESS_PAUSE, &mut work).await {
                return Ok(done);
            }
            if !self.config.peers.connected().iter().any(|it| it == node) {
                return Err(unreached(node, "it is disconnected"));
            }
        }
    }

    /// Serves another process's call.
    pub(crate) async fn serve_peer(self: &Arc<Self>, headers: &HeaderMap, body: &str) -> HubResult {
        let token = headers.get(PEER_HEADER).and_then(|it| HubToken::parse(it.to_str().ok()?));
        let is_valid = token.is_some_and(|token| {
            token.is_signed_with(&self.peer_secret(), TokenScope::Read)
                && token.access_key == short_hash(body)
                && token.expires_at > self.bucket.now_seconds()
        });
        if !is_valid {
            return Err(HubError::forbidden("this route is for the cluster's nodes".to_owned()));
        }
        let (call, is_forced) = serde_json::from_str(body)
            .map_err(|error| HubError::bad_request(format!("the call is unknown: {error}")))?;
        let mut response = match (self.execute)(self, call, is_forced).await {
            Ok(chunks) => {
                Response::new(HubBody::new(StreamBody::new(chunks.map_ok(Frame::data).err_into())))
            }
            Err(error) => {
                let json = serde_json::to_string(&error).expect("the value serializes to JSON");
                let mut response = json_response(json);
                *response.status_mut() = StatusCode::CONFLICT;
                response
            }
        };
        set_header(&mut response, PEER_HEADER, "1");
        Ok(response)
    }

    fn peer_secret(&self) -> String {
        sha256_hex(&[b"holdfast hub peers\n", &self.config.secret[..]].concat())
    }
}

pub(super) async fn parse_reply<T: DeserializeOwned>(chunks: HubChunks) -> HubResult<T> {
    let json = chunks.try_collect::<Vec<Bytes>>().await?.concat();
    serde_json::from_slice(&json).map_err(HubError::unavailable)
}

fn unreached(node: &str, why: impl std::fmt::Display) -> HubError {
    let message = format!("cannot call the node {node}: {why}");
    HubError::new(StatusCode::SERVICE_UNAVAILABLE, UNREACHED, message)
}
