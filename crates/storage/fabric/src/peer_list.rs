//! [`PeerList`]: the links to the cluster's other nodes.

use std::sync::{Arc, Weak};

use holdfast_drive_api::node::Node as _;
use holdfast_types::{node_url::authority_of, view::PeerLink};
use parking_lot::RwLock;

use crate::{client::RemoteNode, server::host::Host};

/// The cluster's other nodes, which change when pools are added and retired. Clones share the list.
#[derive(Clone, Default)]
pub struct PeerList {
    nodes: Arc<RwLock<Vec<Arc<RemoteNode>>>>,
    /// The server that they connect to. A gateway has none.
    host: Weak<Host>,
}

impl PeerList {
    /// An empty list for the node that serves its drives through `host`.
    #[must_use]
    pub fn of_host(host: &Arc<Host>) -> Self {
        Self { nodes: Arc::default(), host: Arc::downgrade(host) }
    }

    /// The state of the link to each node, and of its link to this one.
    #[must_use]
    pub fn link_states(&self) -> Vec<PeerLink> {
        let callers = self.host.upgrade().map(|host| host.callers()).unwrap_or_default();
        let state = |peer: &Arc<RemoteNode>| PeerLink {
            is_peer_connected: callers
                .iter()
                .any(|it| authority_of(it) == authority_of(peer.name())),
            ..peer.link_state()
        };
        self.now().iter().map(state).collect()
    }

    /// A warning for each connected node or gateway whose shared settings differ from this one's.
    #[must_use]
    pub fn settings_warnings(&self) -> Vec<String> {
        let of_gateways = self.host.upgrade().map(|host| host.gateway_warnings());
        let nodes = self.now();
        let of_nodes = nodes.iter().filter_map(|peer| peer.settings_warning());
        of_nodes.chain(of_gateways.into_iter().flatten()).collect()
    }

    /// The nodes at this moment.
    #[must_use]
    pub fn now(&self) -> Vec<Arc<RemoteNode>> {
        self.nodes.read().clone()
    }

    /// Their hosts and ports.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        self.nodes.read().iter().map(|peer| authority_of(peer.name()).to_owned()).collect()
    }

    /// Replaces the nodes.
    pub fn set(&self, peers: Vec<Arc<RemoteNode>>) {
        *self.nodes.write() = peers;
    }
}
