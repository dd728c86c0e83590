//! [`PeerWitnesses`]: asks the other nodes whether they have already received an admin request.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_admin::ReplayPeer;
use holdfast_fabric::{PeerList, RemoteNode};
use holdfast_macros::dyn_async;

/// An admin request waits this long for the other nodes' replies.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The other nodes, which remember admin requests so that none can be replayed.
pub(crate) struct PeerWitnesses(pub PeerList);

#[dyn_async]
impl ReplayPeer for PeerWitnesses {
    async fn knows(&self, order: &str) -> bool {
        // An offline node does not learn of this admin request. The request still cannot be
        // replayed on that node once it has restarted, because a node refuses every request that
        // was signed before it started.
        let ask = |peer: Arc<RemoteNode>| async move {
            let asked = tokio::time::timeout(WITNESS_TIMEOUT, peer.witness(order.to_owned())).await;
            asked.is_ok_and(|answer| answer.unwrap_or(false))
        };
        join_all(self.0.now().into_iter().map(ask)).await.contains(&true)
    }
}
