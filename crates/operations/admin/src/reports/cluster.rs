//! The reports of all nodes: this node's own, and those of its peers over the fabric.

use std::sync::Arc;

use futures::{StreamExt, future::join_all};
use holdfast_drive_api::{DriveError, node::Node as _};
use holdfast_fabric::{PeerList, RemoteNode};
use holdfast_macros::dyn_async;
use holdfast_types::view::NodeQuery;
use tokio_util::sync::CancellationToken;

use super::{NodeReport, NodeReports, ReportStream, requests};

/// Produces a node's reports about itself. The daemon implements it.
pub trait ReportSource: Send + Sync + 'static {
    /// The node's URL.
    fn node(&self) -> &str;

    /// Returns the node's report for a query.
    ///
    /// # Errors
    /// The reason why there is no report.
    fn answer(&self, query: &NodeQuery) -> Result<ReportStream, String>;
}

/// This node's reports and those of its peers.
pub struct ClusterReports {
    /// This node.
    pub here: Arc<dyn ReportSource>,
    /// Cancelled when the process stops, to end the streams that would keep their connections open.
    pub ending: CancellationToken,
    /// The other nodes.
    pub peers: PeerList,
}

impl ClusterReports {
    /// Streams the reports of all nodes from now on, including nodes that come online later.
    fn follow_all(&self, query: &NodeQuery, text: &str) -> Vec<NodeReport> {
        let here = [&self.here]
            .into_iter()
            .map(|here| NodeReport { node: here.node().to_owned(), report: here.answer(query) });
        let peers = self.peers.now().into_iter().map(|peer| {
            let report = requests::follow_peer(peer.clone(), text.to_owned());
            let report = report.take_until(self.ending.clone().cancelled_owned()).boxed();
            NodeReport { node: peer.name().to_owned(), report: Ok(report) }
        });
        here.chain(peers).collect()
    }

    /// Sends a query, already serialized as `text`, to one peer.
    async fn ask_peer(peer: &RemoteNode, text: String) -> NodeReport {
        let report = peer.report(text).await;
        let report = report.map(|parts| parts.map(|part| part.map_err(DriveError::into_message)));
        let report = report.map(StreamExt::boxed).map_err(DriveError::into_message);
        NodeReport { node: peer.name().to_owned(), report }
    }
}

#[dyn_async]
impl NodeReports for ClusterReports {
    async fn ask_here(&self, query: &NodeQuery) -> NodeReport {
        NodeReport { node: self.here.node().to_owned(), report: self.here.answer(query) }
    }

    async fn ask(&self, node: &str, query: &NodeQuery) -> NodeReport {
        match self.peers.now().into_iter().find(|peer| peer.name() == node) {
            Some(peer) => Self::ask_peer(&peer, text_of(query)).await,
            None => self.ask_here(query).await,
        }
    }

    async fn ask_all(&self, query: &NodeQuery) -> Vec<NodeReport> {
        let text = text_of(query);
        match query {
            NodeQuery::Requests(filter) => {
                let mut followed = self.follow_all(query, &text);
                followed.retain(|one| filter.matches_node(&one.node));
                return followed;
            }
            NodeQuery::LogFeed | NodeQuery::Events(_) => {
                return self.follow_all(query, &text);
            }
            _ => {}
        }
        let mut reports = vec![self.ask_here(query).await];
        let peers = self.peers.now();
        let asked = peers.iter().map(|peer| Self::ask_peer(peer, text.clone()));
        reports.extend(join_all(asked).await);
        reports
    }
}

pub(super) fn text_of(query: &NodeQuery) -> String {
    serde_json::to_string(query).expect("the query serializes to JSON")
}
