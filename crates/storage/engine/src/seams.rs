//! [`EngineContext`]: the engine's interfaces to nodes, time and randomness, which tests can
//! replace, and the other values that all its components share.

use std::{ops::Deref, sync::Arc};

use holdfast_drive_api::node::Node;
use holdfast_jobs::WorkerRunner;
use holdfast_placement::NodeSpec;
use holdfast_types::{
    NodeIndex, SharedLevel,
    seam::{Clock, Random},
};

use crate::{knobs::Knobs, latest::Latest};

/// Creates the connection to a node that a newer layout has added.
pub type Connect = dyn Fn(NodeIndex, &NodeSpec) -> Arc<dyn Node> + Send + Sync;

/// The connection to each node, by its index in the layout. Clones see nodes that are added later.
#[derive(Clone)]
pub(crate) struct NodeTable(Arc<Latest<Vec<Arc<dyn Node>>>>);

impl NodeTable {
    pub(crate) fn new(nodes: Vec<Arc<dyn Node>>) -> Self {
        Self(Arc::new(Latest::new(nodes)))
    }

    /// Adds those of a layout's nodes that are new.
    pub(crate) fn extend_to(&self, specs: &[NodeSpec], connect: &Connect) {
        if specs.len() > self.len() {
            let added = specs.iter().enumerate().skip(self.len());
            let added = added.map(|(index, spec)| connect(NodeIndex(index as u16), spec));
            self.0.replace(self.iter().cloned().chain(added).collect());
        }
    }
}

impl Deref for NodeTable {
    type Target = [Arc<dyn Node>];

    fn deref(&self) -> &Self::Target {
        self.0.get().as_slice()
    }
}

/// The interfaces and settings that all components of an engine share.
#[derive(Clone)]
pub(crate) struct EngineContext {
    pub(crate) nodes: NodeTable,
    /// The node that this process is, if it has drives.
    pub(crate) local: Option<NodeIndex>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) knobs: Arc<Knobs>,
    /// The highest cluster level that this engine knows.
    pub(crate) level: SharedLevel,
    pub(crate) runner: Arc<WorkerRunner>,
}
