//! The upstream's nodes: which one gets a request, and what happens if it does not respond.

use std::{
    cmp::Reverse,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use holdfast_remote::{Connector, HttpClient, HttpError};
use holdfast_types::seam::Clock;
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, header};
use tokio::{task::JoinSet, time::timeout};

use crate::{
    balancer::unless_misrouted,
    content::digest,
    error::ProxyError,
    limits::{BUSY_STALL_TIMEOUTS, STALL_TIMEOUT},
    node::{UpstreamBody, UpstreamNode},
    ranking::{NodeRanking, RankedKind},
    request::{ForwardedRequest, VIA_HEADER, remove_hop_by_hop},
};

/// A request tries at most this many nodes that are known to be down, or that refuse it. More
/// would delay its error, and add to the load of a store that is overloaded.
const UNPROMISING_NODES_MAX: usize = 2;

pub(crate) struct UpstreamNodes {
    pub(crate) nodes: Vec<Arc<UpstreamNode>>,
    pub(crate) connector: Connector,
    pub(crate) ranking: NodeRanking,
    client: HttpClient,
    via: HeaderValue,
    _checks: JoinSet<()>,
}

impl UpstreamNodes {
    /// Starts the health checks. `id` identifies this process.
    pub(crate) fn start(
        urls: Vec<Uri>,
        connector: Connector,
        id: u64,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let client = HttpClient::new(connector.clone());
        let via = HeaderValue::from(id);
        let node = |(index, url)| UpstreamNode::new(index, url, client.clone(), via.clone());
        let nodes: Vec<_> = urls.into_iter().enumerate().map(node).map(Arc::new).collect();
        let checks = nodes.iter().map(|node| node.clone().monitor()).collect();
        let ranking = NodeRanking::new(nodes.len(), clock);
        Self { nodes, connector, ranking, client, via, _checks: checks }
    }

    /// Whether this cache has sent the request.
    pub(crate) fn has_sent(&self, headers: &HeaderMap) -> bool {
        headers.get_all(VIA_HEADER).iter().any(|via| via == self.via)
    }

    /// The nodes to try, in order. All caches send a range to the same node, so that the nodes'
    /// read caches add up, and a node that is down moves only its own ranges (rendezvous hashing).
    pub(crate) fn route(
        &self,
        request: &ForwardedRequest,
        kind: RankedKind,
    ) -> Vec<Arc<UpstreamNode>> {
        let path = request.target.path().as_bytes();
        let range = request.headers.get(header::RANGE).map_or(&[][..], HeaderValue::as_bytes);
        let mut nodes = self.nodes.clone();
        let up = nodes.iter().filter(|node| node.problem().is_none());
        let up: Vec<_> = up.map(|node| node.index).collect();
        let avoided = self.ranking.avoided(&up, kind);
        nodes.sort_by_cached_key(|node| {
            let weight = digest(&[node.name().as_bytes(), path, range]);
            (!up.contains(&node.index), avoided.contains(&node.index), Reverse(weight))
        });
        nodes.truncate(up.len() + UNPROMISING_NODES_MAX);
        nodes
    }

    /// The request for `url`, which is a path or a node's URL with that path.
    pub(crate) fn build<B>(&self, request: &ForwardedRequest, url: Uri, body: B) -> Request<B> {
        let mut built = Request::new(body);
        *built.method_mut() = request.method.clone();
        *built.uri_mut() = url;
        let headers = built.headers_mut();
        headers.clone_from(&request.headers);
        headers.append(VIA_HEADER, self.via.clone());
        // The HTTP client's own name is that of `adminctl`, which nodes treat differently.
        headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static("holdfast-cache"));
        built
    }

    /// Sends a request to the first node that takes it. Only a read is ever sent twice.
    pub(crate) async fn send(
        &self,
        request: &ForwardedRequest,
        body: Bytes,
    ) -> Result<Response<UpstreamBody>, ProxyError> {
        let response = self.send_with(&self.client, request, body).await?;
        unless_misrouted(request, response).await
    }

    /// Sends a read on a new connection. Whatever has silenced one connection, such as a firewall's
    /// restart, may have silenced the idle ones too.
    pub(crate) async fn send_unpooled(
        &self,
        request: &ForwardedRequest,
    ) -> Result<Response<UpstreamBody>, ProxyError> {
        self.send_with(&self.client.unpooled(), request, Bytes::new()).await
    }

    async fn send_with(
        &self,
        client: &HttpClient,
        request: &ForwardedRequest,
        body: Bytes,
    ) -> Result<Response<UpstreamBody>, ProxyError> {
        let is_read = matches!(request.method, Method::GET | Method::HEAD);
        let kind = if is_read { RankedKind::Read } else { RankedKind::Write };
        let mut failure = String::new();
        let mut refusals = Vec::new();
        for node in self.route(request, kind) {
            let built = self.build(request, node.url_of(request.target.as_str())?, body.clone());
            let attempt = self.ranking.begin(node.index, kind);
            let outcome = if is_read {
                let watched = node.watch(client.send(built)).await;
                watched.unwrap_or_else(|problem| Err(HttpError::Broken(problem)))
            } else {
                node.wait(client.send_once(built)).await
            };
            let sent = match outcome {
                Ok(sent) => sent,
                Err(error) => {
                    let is_unsent = matches!(error, HttpError::NotSent(_));
                    failure = self.report(&node, &error.to_string(), is_unsent);
                    if is_read || is_unsent {
                        continue;
                    }
                    self.ranking.record_fault(node.index, kind);
                    break;
                }
            };
            attempt.finish(sent.status, true);
            let mut response = Response::new(UpstreamBody { incoming: sent.body, node });
            *response.status_mut() = sent.status;
            *response.headers_mut() = sent.headers;
            remove_hop_by_hop(response.headers_mut());
            let may_retry = is_read && refusals.len() + 1 < UNPROMISING_NODES_MAX;
            // The hub sends 429 instead of 503 to the clients that retry only that.
            let is_refused = matches!(sent.status.as_u16(), 429 | 503);
            if is_refused {
                response.body().node.check_soon();
            }
            if !(is_refused && may_retry) {
                return Ok(response);
            }
            refusals.push(response);
        }
        refusals.pop().ok_or(ProxyError::Unreachable(failure))
    }

    /// The next bytes of `body`; `None` if it has stalled. After losses on a saturated link, TCP
    /// can leave a connection idle for half a minute, and a new one is quicker. While other bytes
    /// arrive, a new one adds to the losses, so the limit is longer. Each of the reader's earlier
    /// `stalls` makes it longer too, because the store may be slow instead of the connection.
    pub(crate) async fn unless_stalled(
        &self,
        body: &mut UpstreamBody,
        stalls: u32,
    ) -> Option<Result<Bytes, String>> {
        let received = || self.nodes.iter().map(|it| it.received_bytes.load(Relaxed)).sum::<u64>();
        let node = body.node.index;
        let mut chunk = pin!(body.next_chunk());
        for _ in 0..BUSY_STALL_TIMEOUTS {
            let before = received();
            match timeout(STALL_TIMEOUT * 4_u32.pow(stalls), &mut chunk).await {
                Ok(Ok(chunk)) => return Some(Ok(chunk)),
                Ok(Err(why)) => {
                    self.ranking.record_fault(node, RankedKind::Read);
                    return Some(Err(why));
                }
                Err(_) if received() == before => break,
                Err(_) => {}
            }
        }
        self.ranking.record_fault(node, RankedKind::Read);
        None
    }

    /// Notes that a request has failed, and returns the text for the client. All nodes are checked,
    /// so that the request does not find out about them one by one.
    pub(crate) fn report(&self, node: &UpstreamNode, why: &str, is_down: bool) -> String {
        if is_down {
            node.set_problem(Some(why.to_owned()));
        }
        self.nodes.iter().for_each(|node| node.check_soon());
        format!("{}: {why}", node.name())
    }
}
