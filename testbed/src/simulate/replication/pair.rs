//! The state that the clients, the operator and the checks of a run share.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

use anyhow::Result;
use bytes::Bytes;
use tokio::sync::RwLock;

use super::{
    history::{History, NULL, VersionName},
    plan::{PairPlan, WanFault},
    wan::Wan,
};
pub(super) use crate::torture::outcome::require_success;
use crate::{
    simulate::{
        cluster::{SimulatedCluster, Simulator},
        selection::{Replication, WanFaultKind},
        waiting::retry_within,
    },
    torture::Worker,
};

/// The bucket with versioning and object lock.
pub(super) const VERSIONED: &str = "versioned";

/// The bucket in which each key has only the version `null`.
pub(super) const PLAIN: &str = crate::torture::BUCKET;

/// Anything that a run waits for happens within this time, which outlasts a wave of faults.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The time between two looks at the clusters' state.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Both clusters.
pub(super) struct Pair {
    pub plan: PairPlan,
    pub sides: [SimulatedCluster; 2],
    pub wan: Arc<Wan>,
    pub history: RefCell<History>,
    /// The side to which clients write. `None` makes them try both.
    pub source: Cell<Option<usize>>,
    /// Whether all sources have their destinations.
    pub is_connected: Cell<bool>,
    /// Clients hold this for reading during each operation, so a write lock pauses them.
    pub activity: RwLock<()>,
    /// What the checks have covered, for the report.
    pub counts: RefCell<BTreeMap<String, u64>>,
    /// The wall time at which [`Self::now`] was zero.
    start_micros: u64,
}

impl Pair {
    pub(super) fn new(plan: PairPlan, simulator: &Arc<dyn Simulator>) -> Self {
        let is_two_way = plan.mode == Replication::TwoWay;
        let history = History { is_two_way, skew_micros: plan.skew_micros(), ..History::default() };
        let cluster = |side: usize| {
            let nodes_before = side * plan.sides[0].nodes();
            SimulatedCluster::new(plan.sides[side].clone(), simulator.clone(), nodes_before)
        };
        Self {
            sides: [0, 1].map(cluster),
            wan: Wan::new(plan.seed),
            history: RefCell::new(history),
            source: Cell::new((!is_two_way).then_some(0)),
            is_connected: Cell::default(),
            activity: RwLock::default(),
            counts: RefCell::default(),
            start_micros: simulator.client_host().clock.wall_micros(),
            plan,
        }
    }

    pub(super) const fn is_site(&self) -> bool {
        matches!(self.plan.mode, Replication::Site | Replication::Switch | Replication::Promote)
    }

    /// The buckets that are replicated.
    pub(super) const fn buckets(&self) -> &'static [&'static str] {
        match self.plan.mode {
            Replication::OneWay | Replication::TwoWay => &[VERSIONED],
            Replication::Mirror => &[PLAIN],
            _ => &[VERSIONED, PLAIN],
        }
    }

    /// The sides that may accept writes.
    pub(super) fn sources(&self) -> Vec<usize> {
        self.source.get().map_or(vec![0, 1], |side| vec![side])
    }

    /// The clock of the history and the timeline, in microseconds. No two readings are equal.
    pub(super) fn now(&self) -> u64 {
        self.sides[0].shared.book.now()
    }

    /// The earliest [`Self::now`] at which a node's clock may have shown `wall_micros`.
    pub(super) fn earliest_time(&self, wall_micros: u64) -> u64 {
        // Within a tick the hosts run one after another, each from the tick's start. A client can
        // therefore read a response up to one tick before the node's time of sending it.
        const TICK_MICROS_MAX: u64 = 5_000;
        wall_micros.saturating_sub(self.start_micros + self.plan.skew_micros() + TICK_MICROS_MAX)
    }

    /// Adds a line to the timeline.
    pub(super) fn note(&self, what: &str) {
        self.sides[0].note(what);
    }

    pub(super) fn count(&self, name: &str, more: usize) {
        *self.counts.borrow_mut().entry(name.to_owned()).or_default() += more as u64;
    }

    /// Cuts the WAN until its next fault is set.
    pub(super) fn cut_wan(&self) {
        let cut = WanFault { number: 0, kind: WanFaultKind::Cut, length: Duration::ZERO, side: 0 };
        self.wan.set_fault(Some(cut));
    }

    /// A new client, whose failed requests need a cause among the faults of its own side.
    pub(super) fn client(&self, side: usize, bucket: &str) -> Worker {
        let client = Worker::new(self.sides[side].shared.clone(), self.plan.seed, self.now());
        if bucket == PLAIN { client } else { client.of_bucket(bucket) }
    }

    /// The only body of this size.
    pub(super) fn body(&self, size: u64) -> Bytes {
        self.sides[0].shared.content.of(&size.to_string(), size).into_vec().into()
    }
}

/// A bucket's tag stands for the settings of a site. It is checked like an object without a key.
pub(super) fn bucket_tag() -> VersionName {
    VersionName { bucket: PLAIN, key: String::new(), id: NULL.to_owned() }
}

/// Repeats `attempt` until it succeeds.
pub(super) async fn wait_for<T>(what: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    retry_within(what, WAIT_MAX, POLL_INTERVAL, attempt).await
}
