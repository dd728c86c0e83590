//! The reports of all nodes: this node's own, and those of its peers over the fabric.

use std::sync::Arc;

use futures::{StreamExt, future::join_all};
use holdfast_drive_api::{DriveError, node::Node as _};
use holdfast_fabric::{PeerList, RemoteNode};
use holdfast_macros::dyn_async;
use holdfast_types::view::NodeQuestion;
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
    fn answer(&self, question: &NodeQuestion) -> Result<ReportStream, String>;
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
    fn follow_all(&self, question: &NodeQuestion, text: &str) -> Vec<NodeReport> {
        let here = [&self.here]
            .into_iter()
            .map(|here| NodeReport { node: here.node().to_owned(), report: here.answer(question) });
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
    async fn ask_here(&self, question: &NodeQuestion) -> NodeReport {
        NodeReport { node: self.here.node().to_owned(), report: self.here.answer(question) }
    }

    async fn ask(&self, node: &str, question: &NodeQuestion) -> NodeReport {
        match self.peers.now().into_iter().find(|peer| peer.name() == node) {
            Some(peer) => Self::ask_peer(&peer, text_of(question)).await,
            None => self.ask_here(question).await,
        }
    }

    async fn ask_all(&self, question: &NodeQuestion) -> Vec<NodeReport> {
        let text = text_of(question);
        match question {
            NodeQuestion::Requests(filter) => {
                let mut followed = self.follow_all(question, &text);
                followed.retain(|one| filter.takes_node(&one.node));
                return followed;
            }
            NodeQuestion::LogFeed | NodeQuestion::Events(_) => {
                return self.follow_all(question, &text);
            }
            _ => {}
        }
        let mut reports = vec![self.ask_here(question).await];
        let peers = self.peers.now();
        let asked = peers.iter().map(|peer| Self::ask_peer(peer, text.clone()));
        reports.extend(join_all(asked).await);
        reports
    }
}

fn text_of(question: &NodeQuestion) -> String {
    serde_json::to_string(question).expect("questions are plain values")
}
