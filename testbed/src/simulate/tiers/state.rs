//! The state that the clients, the operator and the checks of a run share.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

use anyhow::Result;

use super::{
    plan::{DAY, TierPlan},
    server::TierServer,
};
use crate::simulate::{
    cluster::{SimulatedCluster, Simulator},
    history::{History, VersionName},
    waiting::retry_within,
};

/// The tier's name, which is the storage class of its versions.
pub(super) const TIER: &str = "COLD";

/// The bucket with versioning.
pub(super) const VERSIONED: &str = "versioned";

/// The bucket without it.
pub(super) const PLAIN: &str = crate::torture::BUCKET;

/// Smaller versions must stay on the drives.
pub(super) const MOVED_BYTES_MIN: u64 = 128 << 10;

/// Anything that a run waits for happens within this time. It is shorter than the 30 days after
/// which a bucket is scanned for no reason, so that such a scan hides no version that was missed.
const WAIT_MAX: Duration = DAY.saturating_mul(25);

/// The cluster and its tier.
pub(super) struct TierRun {
    pub plan: TierPlan,
    pub cluster: SimulatedCluster,
    pub server: Arc<TierServer>,
    pub history: RefCell<History>,
    /// The buckets that exist.
    pub buckets: RefCell<Vec<&'static str>>,
    /// The versions in [`VERSIONED`] that no client has deleted, with their sizes.
    pub versions: RefCell<Vec<(VersionName, u64)>>,
    /// The ETag and the time that the first read of each such version has returned.
    pub identities: RefCell<BTreeMap<VersionName, String>>,
    /// The number of bodies so far.
    pub bodies: Cell<u64>,
    /// What the checks have covered, for the report.
    pub counts: RefCell<BTreeMap<String, u64>>,
}

impl TierRun {
    pub(super) fn new(plan: TierPlan, simulator: Arc<dyn Simulator>) -> Self {
        let cluster = SimulatedCluster::new(plan.cluster.clone(), simulator, 0);
        Self {
            server: TierServer::new(&cluster),
            history: RefCell::default(),
            buckets: RefCell::new(vec![VERSIONED, PLAIN]),
            versions: RefCell::default(),
            identities: RefCell::default(),
            bodies: Cell::default(),
            counts: RefCell::default(),
            plan,
            cluster,
        }
    }

    /// The clock of the history, in microseconds. No two readings are equal.
    pub(super) fn now(&self) -> u64 {
        self.cluster.shared.book.now()
    }

    pub(super) fn count(&self, name: &str, more: u64) {
        *self.counts.borrow_mut().entry(name.to_owned()).or_default() += more;
    }
}

/// Repeats `attempt` until it succeeds.
pub(super) async fn wait_for<T>(what: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    retry_within(what, WAIT_MAX, DAY / 3, attempt).await
}
