//! The cluster as this node finds it: its layout and its other nodes.
//!
//! | module | holds |
//! |---|---|
//! | [`bootstrap`] | whether a cluster has to be formatted, and by whom |
//! | [`layout_discovery`] | from volumes to a layout, with the peers |
//! | [`level`], [`node_level`] | raising the cluster level; marking this node's drives with it |
//! | [`addresses`] | a node that starts at another address |
//! | [`peers`] | the links to other nodes, by URL |
//! | [`worker_peers`] | the other nodes, for the choice of the node that runs a worker |
//! | [`nodes`] | the layout's nodes, and whether enough of them are online |

pub mod addresses;
pub mod bootstrap;
pub mod layout_discovery;
pub mod level;
pub mod node_level;
pub mod nodes;
pub mod peers;
pub mod worker_peers;
