//! Finds the broken links of the whole cluster, by querying every reachable node for its own.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all};
use holdfast_drive_api::node::Node as _;
use holdfast_fabric::{PeerList, RemoteNode};
use holdfast_types::view::{BrokenLink, NodeQuery, PeerLink};

use super::{ReportStream, cluster::text_of, documents::one};

/// The time limit for a peer's report. It is shorter than the one for the status of drives, which
/// is collected at the same time.
const REPORT_WAIT: Duration = Duration::from_secs(2);

/// A process and its peers.
#[derive(Default)]
pub struct LinkSurvey {
    /// The URL of this node, or the name of this gateway.
    pub node: String,
    /// The other nodes.
    pub peers: PeerList,
}

impl LinkSurvey {
    /// The broken links, and the nodes that have reported theirs.
    pub(crate) async fn collect(&self) -> (Vec<BrokenLink>, Vec<String>) {
        let mut reports = vec![(self.node.clone(), self.peers.link_states())];
        let connected = self.peers.now().into_iter().filter(|peer| peer.is_up());
        reports.extend(join_all(connected.map(links_of_peer)).await.into_iter().flatten());
        (BrokenLink::among(&reports), reports.into_iter().map(|(node, _)| node).collect())
    }
}

/// This node's reply to [`NodeQuery::Links`].
#[must_use]
pub fn report(peers: &PeerList) -> ReportStream {
    one(std::future::ready(Ok(peers.link_states())))
}

/// `None` if the peer is starting or does not respond.
async fn links_of_peer(peer: Arc<RemoteNode>) -> Option<(String, Vec<PeerLink>)> {
    let parts = async {
        let report = peer.report(text_of(&NodeQuery::Links)).await.ok()?;
        // Dropping a stream before its end would reset it.
        Some(report.collect::<Vec<_>>().await)
    };
    let parts = tokio::time::timeout(REPORT_WAIT, parts).await.ok()??;
    let [Ok(document)] = &parts[..] else { return None };
    Some((peer.name().to_owned(), serde_json::from_slice(document).ok()?))
}
