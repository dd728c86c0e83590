//! [`DestinationReach`]: whether this node is cut off from a destination.
//!
//! Nodes take *turns* at sending the waiting changes, and store *claims* on those that they are
//! sending (see `drain`). A node that cannot reach the destination is *cut off*, and says so in its
//! claims. Nodes that can reach the destination then ignore those claims, and take that node's
//! turns. The node that is cut off keeps trying too, so a node that wrongly considers itself cut
//! off only causes duplicate deliveries.

use std::sync::Arc;

use holdfast_engine_api::replication::ChangeSink;
use parking_lot::Mutex;

use crate::set::sets::Sets;

/// All sets share the result of a probe for this long.
const REUSE_MICROS: u64 = 3_000_000;

/// After a failed probe, a node waits this long before it substitutes for others. If the
/// destination itself was down, all nodes were cut off. The wait gives the others time to notice
/// that it is back, and to update their claims.
const RECOVERY_MICROS: u64 = 15_000_000;

pub(super) struct DestinationReach {
    sink: Arc<dyn ChangeSink>,
    destination: String,
    probing: tokio::sync::Mutex<()>,
    ends: Mutex<ProbeEnds>,
}

/// When the last probe with each result ended, on the monotonic clock.
#[derive(Clone, Copy, Default)]
struct ProbeEnds {
    reached: Option<u64>,
    failed: Option<u64>,
}

impl DestinationReach {
    pub(super) fn new(sink: Arc<dyn ChangeSink>, destination: &str) -> Self {
        let destination = destination.to_owned();
        Self { sink, destination, probing: tokio::sync::Mutex::default(), ends: Mutex::default() }
    }

    /// Probes the destination, unless that was just done or no other node could take over.
    pub(super) async fn probe(self: Arc<Self>, sets: Arc<Sets>) {
        let _probing = self.probing.lock().await;
        let clock = &sets.seams.clock;
        let ProbeEnds { reached, failed } = *self.ends.lock();
        let is_due = |last: u64| clock.monotonic_micros() >= last + REUSE_MICROS;
        if sets.layout().nodes.len() > 1 && reached.max(failed).is_none_or(is_due) {
            let is_cut_off = self.sink.is_cut_off(&self.destination).await;
            let now = Some(clock.monotonic_micros());
            *self.ends.lock() = match is_cut_off {
                true => ProbeEnds { reached, failed: now },
                false => ProbeEnds { reached: now, failed },
            };
        }
    }

    pub(super) fn is_cut_off(&self) -> bool {
        let ProbeEnds { reached, failed } = *self.ends.lock();
        failed > reached
    }

    /// Whether this node has reached the destination reliably enough to send the records of nodes
    /// that are cut off.
    pub(super) fn is_steady(&self) -> bool {
        let ProbeEnds { reached, failed } = *self.ends.lock();
        reached > failed.map(|at| at + RECOVERY_MICROS)
    }
}
