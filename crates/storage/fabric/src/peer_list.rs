//! [`PeerList`]: the links to the cluster's other nodes.

use std::sync::Arc;

use holdfast_drive_api::node::Node as _;
use holdfast_types::node_url::authority_of;
use parking_lot::RwLock;

use crate::client::RemoteNode;

/// The cluster's other nodes, which change when pools are added and retired. Clones share the list.
#[derive(Clone, Default)]
pub struct PeerList(Arc<RwLock<Vec<Arc<RemoteNode>>>>);

impl PeerList {
    /// The nodes at this moment.
    #[must_use]
    pub fn now(&self) -> Vec<Arc<RemoteNode>> {
        self.0.read().clone()
    }

    /// Their hosts and ports.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        self.0.read().iter().map(|peer| authority_of(peer.name()).to_owned()).collect()
    }

    /// Replaces the nodes.
    pub fn set(&self, peers: Vec<Arc<RemoteNode>>) {
        *self.0.write() = peers;
    }
}
