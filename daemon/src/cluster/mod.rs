//! This process's side of the cluster. `holdfast-node` has the layout and the list of nodes.
//!
//! | module | holds |
//! |---|---|
//! | `local_node` | which of the cluster's nodes this process is |
//! | `node_link` | the link that every request to another node's drives passes through |
//! | `witnesses` | asking the other nodes whether they have already received an admin request |

pub(crate) mod local_node;
pub(crate) mod node_link;
pub(crate) mod witnesses;
