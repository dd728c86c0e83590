//! The node's counters of requests and of traffic, as plain numbers.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use holdfast_drive_api::node::Node as _;
use holdfast_fabric::RemoteNode;
use holdfast_s3_gateway::activity::{
    Activity,
    counters::{RequestCounters, SECONDS_MAX},
};
use holdfast_types::{
    seam::Clock,
    view::{CountersView, OperationCounters, PeerCounters},
};

use crate::reports::{ReportStream, documents::one};

/// Reports the current counters. Their time is that of the monotonic clock, which starts with the
/// process.
pub fn report(
    node: &str,
    clock: &dyn Clock,
    activity: &Activity,
    peers: &[Arc<RemoteNode>],
) -> ReportStream {
    let operations = activity.operations();
    let peers = peers.iter().map(|peer| PeerCounters {
        node: peer.name().to_owned(),
        received_bytes: peer.traffic().received_bytes(),
        sent_bytes: peer.traffic().sent_bytes(),
    });
    let view = CountersView {
        node: node.to_owned(),
        at_micros: clock.monotonic_micros(),
        duration_bounds: SECONDS_MAX.iter().map(|seconds| (seconds * 1e6) as u64).collect(),
        operations: operations.iter().map(|(name, counters)| of(name, counters)).collect(),
        peers: peers.collect(),
        error: String::new(),
    };
    one(async { Ok(view) })
}

fn of(name: &str, counters: &RequestCounters) -> OperationCounters {
    let cumulative = counters.duration.cumulative();
    let before = std::iter::once(0).chain(cumulative);
    OperationCounters {
        operation: name.to_owned(),
        in_flight: counters.in_flight.load(Relaxed),
        client_errors: counters.client_errors.load(Relaxed),
        server_errors: counters.server_errors.load(Relaxed),
        received_bytes: counters.received_bytes.load(Relaxed),
        sent_bytes: counters.sent_bytes.load(Relaxed),
        durations: cumulative.iter().zip(before).map(|(up_to, less)| up_to - less).collect(),
    }
}
