//! The management of one node: its drives, its membership in the cluster, and the cluster's pools.
//!
//! Owns the directories of the node's drives, the formatting of a new cluster or pool, the cluster
//! level, the replacement of drives while the node runs, and the limits that follow from the size
//! of the machine.
//!
//! Never reads the daemon's settings or opens a port: the daemon passes in the values and links
//! that it needs. Never handles an S3 request or a request to a drive. The crate is optimised for
//! size, so code that runs for every request does not belong here.
//!
//! | module | holds |
//! |---|---|
//! | [`node_admin`] | operators' commands for this node's drives |
//! | [`pools`] | adding, rebalancing and retiring pools |
//! | [`reconciler`] | the worker that opens, closes and replaces drives while the node runs |
//! | [`cluster`] | finding or creating the layout, the other nodes, and the cluster level |
//! | [`node_sizes`] | the current limits of this node and its drives |
//! | [`drives`] | the drives' directories, and the files that the node keeps in them |
//! | [`system`] | the machine's memory, processors and open files, and the process's user |
//! | [`failure`] | the error that stops a node, with its cause and its fix |

pub mod cluster;
pub mod drives;
pub mod failure;
pub mod node_admin;
pub mod node_sizes;
pub mod pools;
pub mod reconciler;
pub mod system;
