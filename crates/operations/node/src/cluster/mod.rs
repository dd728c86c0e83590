//! Finding the cluster's layout, and reaching its other nodes.
//!
//! | module | holds |
//! |---|---|
//! | [`bootstrap`] | whether a cluster has to be formatted, and by which node |
//! | [`layout_discovery`] | surveying the nodes at startup, until there is a layout |
//! | [`level`], [`node_level`] | raising the cluster level; marking this node's drives with it |
//! | [`addresses`] | a node that starts at another address |
//! | [`copies`] | a node that starts on a copy of drives while the original cluster runs |
//! | [`unlisted_nodes`] | a node without drives whose volumes leave out the rest of its cluster |
//! | [`foreign_callers`] | a running node that another cluster has as a member |
//! | `widening_check` | a node's check of its volumes before a pool is widened onto them |
//! | [`wait_logger`] | the log lines of a node that cannot start yet |
//! | [`peers`] | the links to other nodes, by URL |
//! | [`worker_peers`] | the queries with which nodes choose the one that runs a worker |
//! | [`widening_space`] | the free space that a widening needs to begin |
//! | [`nodes`] | the layout's nodes, and whether enough of them are online |

pub mod addresses;
pub mod bootstrap;
pub mod copies;
pub mod foreign_callers;
pub mod layout_discovery;
pub mod level;
pub mod node_level;
pub mod nodes;
pub mod peers;
pub mod unlisted_nodes;
pub mod wait_logger;
pub(crate) mod widening_check;
pub mod widening_space;
pub mod worker_peers;
