//! [`Engine`]: builds the components and starts what goes on in the background.

use std::sync::Arc;

use holdfast_drive_api::node::Node;
use holdfast_placement::Layout;
use holdfast_types::{
    NodeIndex,
    seam::{Clock, Random},
};

use crate::{
    body::admission::Admission,
    bucket::Buckets,
    knobs::Knobs,
    multipart::Uploads,
    object::{Objects, store::Store},
    overview::Overview,
    repair::{
        quarantine::Quarantine, rebuild::Rebuilds, scrub::Scrubs, throttle::Throttle,
        workers::Workers,
    },
    seams::Seams,
    set::{membership::Membership, sets::Sets},
};

/// What an engine is made of.
pub struct EngineConfig {
    /// The sets and their drives.
    pub layout: Arc<Layout>,
    /// The way to each node, by its index in the layout.
    pub nodes: Vec<Arc<dyn Node>>,
    /// The node this process is, if it has drives: asked first.
    pub local: Option<NodeIndex>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Chance.
    pub random: Arc<dyn Random>,
    /// What can be tuned.
    pub knobs: Knobs,
}

/// Objects across drives, by component.
pub struct Engine {
    /// What clients ask for.
    pub store: Arc<Store>,
    /// Who is in the sets, and how that changes.
    pub membership: Arc<Membership>,
    /// What the drives list as work: finishing writes, healing, purging.
    pub workers: Arc<Workers>,
    /// Drives that get all they should hold.
    pub rebuilds: Arc<Rebuilds>,
    /// Versions that nobody can restore.
    pub quarantine: Arc<Quarantine>,
    /// The scrub of every drive.
    pub scrubs: Scrubs,
    /// What operators see.
    pub overview: Overview,
}

impl Engine {
    /// Builds the components and, when the knobs say so, starts the background. Must be called
    /// within a tokio runtime.
    #[must_use]
    pub fn new(config: EngineConfig) -> Arc<Self> {
        let EngineConfig { layout, nodes, local, clock, random, knobs } = config;
        assert_eq!(nodes.len(), layout.nodes.len(), "there is a way to each node of the layout");
        assert!(local.is_none_or(|node| node.get() < nodes.len()), "this node is one of them");
        knobs.check();
        let knobs = Arc::new(knobs);
        let admission = Arc::new(Admission::new(&knobs));
        let seams = Seams { nodes: nodes.into(), local, clock, random, knobs: knobs.clone() };
        let sets = Arc::new(Sets::new(seams, layout, &admission));
        let membership = Arc::new(Membership::new(sets.clone()));
        let buckets = Arc::new(Buckets::new(sets.clone()));
        let uploads = Arc::new(Uploads { sets: sets.clone(), buckets: buckets.clone() });
        let objects = Arc::new(Objects { sets: sets.clone(), buckets: buckets.clone() });
        let throttle = Arc::new(Throttle::new(&sets, admission.clone()));
        let quarantine = Arc::new(Quarantine::new(sets.clone(), buckets.clone()));
        let rebuilds = Arc::new(Rebuilds::new(
            membership.clone(),
            uploads.clone(),
            quarantine.clone(),
            throttle.clone(),
        ));
        let workers = Arc::new(Workers::new(sets.clone(), quarantine.clone(), throttle));
        if let Some(node) = local.filter(|_| knobs.background) {
            workers.start(node);
            rebuilds.start(node);
            buckets.start(node);
            uploads.start(node);
        }
        let scrubs = Scrubs::new(sets.clone());
        let overview = Overview::new(sets, buckets.clone(), workers.clone(), rebuilds.clone());
        let store = Arc::new(Store::new(admission, buckets, objects, uploads));
        Arc::new(Self { store, membership, workers, rebuilds, quarantine, scrubs, overview })
    }
}

#[cfg(test)]
impl Engine {
    pub(crate) fn sets(&self) -> &Sets {
        &self.membership.sets
    }

    pub(crate) fn stragglers(&self) -> crate::body::admission::Stragglers {
        self.store.admission.stragglers()
    }
}
