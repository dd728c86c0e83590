//! Finds the nodes that pass their health checks, but fail requests or are much slower than the
//! others. They get requests last for a while, so that a client's retry reaches another node.

use std::{cmp::Reverse, sync::Arc};

use holdfast_types::seam::Clock;
use http::StatusCode;
use parking_lot::Mutex;

/// How long a node is avoided after a fault.
const AVOID_MICROS: u64 = 30_000_000;

/// A response is slow if it begins after this time, and also takes [`SLOW_FACTOR`] times as long as
/// is usual at the other nodes.
const SLOW_MICROS_MIN: u64 = 200_000;
const SLOW_FACTOR: u64 = 4;

/// This many slow responses in a row are a fault.
const SLOW_RESPONSES_MAX: u32 = 4;

/// It is a fault if a client gives up after waiting this long for a response.
const ABANDONED_MICROS_MIN: u64 = 2_000_000;

/// A node that cannot write can often still read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RankedKind {
    Read,
    Write,
}

pub(crate) struct NodeRanking {
    clock: Arc<dyn Clock>,
    /// By the node's index, and then by [`RankedKind`].
    records: Mutex<Vec<[NodeRecord; 2]>>,
}

#[derive(Clone, Copy, Default)]
struct NodeRecord {
    /// The monotonic time of the last fault.
    failed_micros: Option<u64>,
    /// A moving average of the time until a response begins.
    usual_micros: Option<u64>,
    slow_responses: u32,
}

/// A request that waits for its response.
pub(crate) struct RankedAttempt<'a> {
    ranking: &'a NodeRanking,
    node: usize,
    kind: RankedKind,
    began_micros: u64,
    has_response: bool,
}

impl NodeRanking {
    pub(crate) fn new(node_count: usize, clock: Arc<dyn Clock>) -> Self {
        Self { clock, records: Mutex::new(vec![[NodeRecord::default(); 2]; node_count]) }
    }

    /// The nodes among `up` that failed last. They are at most half, so that a store that refuses
    /// requests at every node does not get them all at one. Failed reads count for writes too.
    pub(crate) fn avoided(&self, up: &[usize], kind: RankedKind) -> Vec<usize> {
        let now = self.clock.monotonic_micros();
        let records = self.records.lock();
        let failed_at = |node: usize| {
            let own = records[node][kind as usize].failed_micros;
            let last = own.max(records[node][RankedKind::Read as usize].failed_micros);
            last.filter(|at| now < at + AVOID_MICROS)
        };
        let mut failed: Vec<_> = up.iter().copied().filter(|it| failed_at(*it).is_some()).collect();
        failed.sort_by_key(|node| Reverse(failed_at(*node)));
        failed.truncate(up.len() / 2);
        failed
    }

    pub(crate) fn record_fault(&self, node: usize, kind: RankedKind) {
        let now = self.clock.monotonic_micros();
        self.records.lock()[node][kind as usize].failed_micros = Some(now);
    }

    pub(crate) fn begin(&self, node: usize, kind: RankedKind) -> RankedAttempt<'_> {
        let began_micros = self.clock.monotonic_micros();
        RankedAttempt { ranking: self, node, kind, began_micros, has_response: false }
    }

    /// Records the time of a response, and returns whether the node now counts as slow.
    fn record_time(&self, node: usize, kind: RankedKind, micros: u64) -> bool {
        let mut records = self.records.lock();
        let is_slow = micros > SLOW_MICROS_MIN && {
            let others = records.iter().enumerate().filter(|(index, _)| *index != node);
            let mut usual: Vec<_> =
                others.filter_map(|(_, both)| both[kind as usize].usual_micros).collect();
            usual.sort_unstable();
            usual.get(usual.len() / 2).is_some_and(|median| micros > SLOW_FACTOR * median)
        };
        let record = &mut records[node][kind as usize];
        record.usual_micros = Some((3 * record.usual_micros.unwrap_or(micros) + micros) / 4);
        record.slow_responses = if is_slow { record.slow_responses.saturating_add(1) } else { 0 };
        record.slow_responses >= SLOW_RESPONSES_MAX
    }
}

impl RankedAttempt<'_> {
    /// Records the response. `is_timed` is false if its time depends on the client's body.
    pub(crate) fn finish(mut self, status: StatusCode, is_timed: bool) {
        self.has_response = true;
        let is_fault = match status.as_u16() {
            // The cache itself sends a refused read to another node.
            429 | 503 => self.kind == RankedKind::Write,
            500 | 502 | 504 => true,
            _ => is_timed && self.ranking.record_time(self.node, self.kind, self.elapsed_micros()),
        };
        if is_fault {
            self.ranking.record_fault(self.node, self.kind);
        }
    }

    fn elapsed_micros(&self) -> u64 {
        self.ranking.clock.monotonic_micros().saturating_sub(self.began_micros)
    }
}

impl Drop for RankedAttempt<'_> {
    fn drop(&mut self) {
        if !self.has_response && self.elapsed_micros() >= ABANDONED_MICROS_MIN {
            self.ranking.record_fault(self.node, self.kind);
        }
    }
}
