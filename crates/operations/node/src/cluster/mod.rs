//! The cluster as this node finds it: its layout, its other nodes, and which of them this process is.
//!
//! | module | holds |
//! |---|---|
//! | [`local_node`] | which of the cluster's nodes this process is |
//! | [`bootstrap`] | whether a cluster has to be formatted, and by whom |
//! | [`layout_discovery`] | from volumes to a layout, with the peers |
//! | [`level`], [`node_level`] | raising the cluster level; marking this node's drives with it |
//! | [`addresses`] | a node that starts at another address |
//! | [`peers`] | the links to other nodes, by URL |
//! | `worker_peers` | the other nodes, for the choice of the node that runs a worker |
//! | [`nodes`], [`node_link`] | the layout's nodes, and whether enough of them are online |

pub mod addresses;
pub mod bootstrap;
pub mod layout_discovery;
pub mod level;
pub mod local_node;
pub mod node_level;
pub mod node_link;
pub mod nodes;
pub mod peers;
pub(crate) mod worker_peers;
