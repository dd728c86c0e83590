//! The ways by which every part of an engine reaches the world, and what can be tuned.

use std::sync::Arc;

use holdfast_drive_api::node::Node;
use holdfast_types::{
    NodeIndex, SharedLevel,
    seam::{Clock, Random},
};

use crate::knobs::Knobs;

/// What all parts of an engine share.
#[derive(Clone)]
pub(crate) struct Seams {
    /// The way to each node, by its index in the layout.
    pub(crate) nodes: Arc<[Arc<dyn Node>]>,
    /// The node that this process is, if it has drives.
    pub(crate) local: Option<NodeIndex>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) knobs: Arc<Knobs>,
    /// The highest cluster level that was read or stored.
    pub(crate) level: SharedLevel,
}
