//! The other nodes, as the runner of background workers sees them.

use futures::StreamExt as _;
use holdfast_drive_api::node::Node as _;
use holdfast_fabric::PeerList;
use holdfast_jobs::{PeerWorkers, WorkerPeers};
use holdfast_macros::dyn_async;
use holdfast_types::{ErrorClass, node_url::authority_of, view::NodeQuery};

/// Asks the other nodes about their workers, over the fabric.
pub struct FabricWorkerPeers {
    /// This node's URL; `None` on a gateway.
    pub node: Option<String>,
    /// The other nodes.
    pub others: PeerList,
}

#[dyn_async]
impl WorkerPeers for FabricWorkerPeers {
    fn connected(&self) -> Vec<String> {
        let connected = self.others.now().into_iter().filter(|peer| peer.is_up());
        connected.map(|peer| peer.name().to_owned()).collect()
    }

    /// Nodes are ordered by host and port. Older releases use the same order, so it must not
    /// change.
    fn predecessors(&self) -> Option<Vec<String>> {
        let own = authority_of(self.node.as_deref()?);
        let mut urls: Vec<_> = self.others.now().iter().map(|it| it.name().to_owned()).collect();
        urls.retain(|url| authority_of(url) < own);
        urls.sort();
        Some(urls)
    }

    async fn report(&self, node: &str) -> PeerWorkers {
        let Some(peer) = self.others.now().into_iter().find(|peer| peer.name() == node) else {
            return PeerWorkers::NoReply;
        };
        let query =
            serde_json::to_string(&NodeQuery::Workers).expect("the query serializes to JSON");
        let parts: Vec<_> = match peer.report(query).await {
            // Dropping a stream before its end would reset it.
            Ok(report) => report.collect().await,
            Err(error) if error.class() == ErrorClass::Invalid => return PeerWorkers::Unsupported,
            Err(_) => return PeerWorkers::NoReply,
        };
        let [Ok(document)] = &parts[..] else { return PeerWorkers::NoReply };
        serde_json::from_slice(document).map_or(PeerWorkers::NoReply, PeerWorkers::Listed)
    }
}
