//! Chooses where to run work that needs only one node.
//!
//! A node does the work if every node before it (see [`WorkerScope`] for the order) is offline or
//! *failing*. A node is failing if it lacks the worker, has stopped replying, or reports that it
//! needs a failover, as it does after five seconds of failed rounds. A failing node keeps trying,
//! and the later nodes stop when it succeeds. Nothing is stored, so this also works without a
//! quorum.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_macros::dyn_async;
use holdfast_types::{seam::Clock, view::NodeWorkerView};
use parking_lot::Mutex;

use super::worker::WorkerScope;

/// How long a node's rounds may fail, or requests for its report may go unanswered, before the next
/// node also starts the work.
pub(super) const FAILOVER_MICROS: u64 = 5_000_000;

/// A peer's report on its workers is cached for this long. All local workers use the same copy.
const REPORT_MICROS: u64 = 2_000_000;

const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// The cluster's other nodes, by URL.
#[dyn_async]
pub trait WorkerPeers: Send + Sync + 'static {
    /// The URLs of the peers that are connected.
    fn connected(&self) -> Vec<String>;

    /// The URLs of the peers that come before this process, in order; `None` if this process has no
    /// drives.
    fn predecessors(&self) -> Option<Vec<String>>;

    /// Requests a node's report.
    async fn report(&self, node: &str) -> PeerWorkers;
}

/// What a connected node reports about its workers.
pub enum PeerWorkers {
    /// The state of each of the node's workers.
    Listed(Vec<NodeWorkerView>),
    /// The node's release has no such report. The node is assumed to be doing its work.
    Unsupported,
    /// The request failed.
    NoReply,
}

struct CachedWorkers {
    workers: PeerWorkers,
    read_micros: u64,
    /// When the first request of the present series of unanswered requests was sent. `None` if the
    /// last request was answered.
    silent_since: Option<u64>,
}

type CachedWorkersSlot = tokio::sync::Mutex<Option<Arc<CachedWorkers>>>;

pub(super) struct WorkerElection {
    pub(super) peers: Arc<dyn WorkerPeers>,
    clock: Arc<dyn Clock>,
    reports: Mutex<BTreeMap<String, Arc<CachedWorkersSlot>>>,
}

impl WorkerElection {
    pub(super) fn new(peers: Arc<dyn WorkerPeers>, clock: Arc<dyn Clock>) -> Self {
        Self { peers, clock, reports: Mutex::default() }
    }

    /// How many nodes before this one fail at the work; `None` if this node should not do it.
    pub(super) async fn rank(&self, name: &str, scope: WorkerScope) -> Option<u32> {
        let before = match scope {
            WorkerScope::EveryNode => return Some(0),
            WorkerScope::Elsewhere => return None,
            WorkerScope::OneNode => self.peers.predecessors()?,
            WorkerScope::After(nodes) => nodes,
        };
        let connected = self.peers.connected();
        let mut failing = 0;
        for node in before.iter().filter(|node| connected.contains(node)) {
            if !self.report(node).await.needs_failover(name) {
                return None;
            }
            failing += 1;
        }
        Some(failing)
    }

    pub(super) async fn works_elsewhere(&self, name: &str) -> bool {
        for node in self.peers.connected() {
            if self.report(&node).await.find(name).is_some_and(NodeWorkerView::is_working) {
                return true;
            }
        }
        false
    }

    async fn report(&self, node: &str) -> Arc<CachedWorkers> {
        let slot = self.reports.lock().entry(node.to_owned()).or_default().clone();
        let mut last = slot.lock().await;
        let began = self.clock.monotonic_micros();
        if let Some(recent) = last.as_ref().filter(|it| began < it.read_micros + REPORT_MICROS) {
            return recent.clone();
        }
        let reply = tokio::time::timeout(REPORT_TIMEOUT, self.peers.report(node)).await;
        let workers = reply.unwrap_or(PeerWorkers::NoReply);
        let since = last.as_ref().and_then(|it| it.silent_since).unwrap_or(began);
        let silent_since = matches!(workers, PeerWorkers::NoReply).then_some(since);
        let read_micros = self.clock.monotonic_micros();
        last.insert(Arc::new(CachedWorkers { workers, read_micros, silent_since })).clone()
    }
}

impl CachedWorkers {
    fn find(&self, name: &str) -> Option<&NodeWorkerView> {
        let PeerWorkers::Listed(workers) = &self.workers else { return None };
        workers.iter().find(|worker| worker.name == name)
    }

    fn needs_failover(&self, name: &str) -> bool {
        match self.workers {
            PeerWorkers::Listed(_) => self.find(name).is_none_or(|worker| worker.needs_failover),
            PeerWorkers::Unsupported => false,
            PeerWorkers::NoReply => {
                self.silent_since.is_some_and(|since| self.read_micros >= since + FAILOVER_MICROS)
            }
        }
    }
}
