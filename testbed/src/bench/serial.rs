//! Usable cores: how many cores of a large node a load could keep busy.
//!
//! A serial resource, such as a lock or a task, runs on one core at a time. If the `n` instances of
//! a resource take the share `s` of a node's CPU time, they are saturated when `n / s` cores are
//! busy. The share is measured here, and `n` is that of the reference deployment.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::Serialize;

use crate::cluster::Cluster;

/// The reference deployment has 8 nodes, each with 8 drives and 128 cores in 8 runtimes.
const DRIVES: u32 = 8;
const EXCHANGES: u32 = 7 * 8;

/// The cost of a run by the daemons' own counters.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct SerialCost {
    /// The resources that were used, the most limiting one first.
    resources: Vec<SerialResource>,
    drive_requests_per_object: f64,
    peer_calls_per_object: f64,
    allocations_per_object: f64,
    /// The mean number of I/O calls in progress on one drive.
    queue_depth: f64,
    /// The mean number of one node's threads that were in the slowed section, with `--slow`.
    side_by_side: Option<f64>,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
struct SerialResource {
    name: &'static str,
    /// Measured: its part of the servers' CPU time.
    share: f64,
    /// Calculated for a node of the reference deployment.
    usable_cores: f64,
}

/// The CPU time of the servers' threads during a run.
pub(crate) struct ThreadNanos {
    pub(crate) all: u64,
    pub(super) arbiters: u64,
    pub(super) log_threads: u64,
}

impl SerialCost {
    /// `counters` are the sums of all running nodes of `cluster`, over the time `took`.
    pub(super) fn new(
        counters: &BTreeMap<String, u64>,
        threads: &ThreadNanos,
        objects: u64,
        cluster: &Cluster,
        took: Duration,
    ) -> Self {
        let counter = |name: &str| counters.get(name).copied().unwrap_or(0);
        let used = [
            ("drive lock", counter("drive_lock_nanos"), DRIVES),
            ("arbiter", threads.arbiters, DRIVES),
            ("log thread", threads.log_threads, DRIVES),
            ("serving exchange", counter("serving_exchange_nanos"), EXCHANGES),
            ("calling exchange", counter("calling_exchange_nanos"), EXCHANGES),
        ];
        let resource = |(name, nanos, instances): (&'static str, u64, u32)| {
            let share = nanos as f64 / threads.all.max(1) as f64;
            let usable_cores = f64::from(instances) / share;
            (nanos > 0).then_some(SerialResource { name, share, usable_cores })
        };
        let mut resources: Vec<_> = used.into_iter().filter_map(resource).collect();
        resources.sort_by(|a, b| a.usable_cores.total_cmp(&b.usable_cores));
        let per_object = |name| counter(name) as f64 / objects.max(1) as f64;
        let nodes = || cluster.nodes.iter().filter(|node| node.pid.is_some());
        let drives = nodes().map(|node| node.drives.len()).sum();
        let mean = |name, instances: usize| {
            counter(name) as f64 / took.as_micros().max(1) as f64 / instances.max(1) as f64
        };
        Self {
            resources,
            drive_requests_per_object: per_object("drive_requests"),
            peer_calls_per_object: per_object("peer_calls"),
            allocations_per_object: per_object("allocations"),
            queue_depth: mean("device_call_micros", drives),
            side_by_side: Some(mean("slowed_micros", nodes().count())).filter(|mean| *mean > 0.0),
        }
    }
}

impl fmt::Display for SerialCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "  counts      {:.2} drive requests, {:.2} calls to peers, {:.0} allocations an object",
            self.drive_requests_per_object, self.peer_calls_per_object, self.allocations_per_object
        )?;
        writeln!(f, "  queue depth {:.2} I/O calls in progress on a drive", self.queue_depth)?;
        if let Some(threads) = self.side_by_side {
            writeln!(f, "  slowed      {threads:.1} threads of a node in the section at once")?;
        }
        self.resources.iter().try_for_each(|SerialResource { name, share, usable_cores }| {
            writeln!(
                f,
                "  serial      {name}: {:.1} % of the CPU time, {usable_cores:.0} usable cores",
                share * 100.0
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cost of 4 objects in 1 ms, on two nodes with two drives each.
    fn cost_of(counters: &[(&str, u64)]) -> SerialCost {
        let counters = counters.iter().map(|(name, total)| ((*name).to_owned(), *total)).collect();
        let threads = ThreadNanos { all: 1000, arbiters: 250, log_threads: 0 };
        let mut cluster = crate::cluster::tests::example("/d".as_ref());
        cluster.nodes.iter_mut().for_each(|node| node.pid = Some(1));
        SerialCost::new(&counters, &threads, 4, &cluster, Duration::from_millis(1))
    }

    #[test]
    fn usable_cores_are_instances_divided_by_share_and_the_lowest_come_first() {
        let cost = cost_of(&[
            ("drive_lock_nanos", 125),
            ("serving_exchange_nanos", 500),
            ("peer_calls", 6),
        ]);
        let cores: Vec<_> = cost.resources.iter().map(|it| (it.name, it.usable_cores)).collect();
        assert_eq!(cores, [("arbiter", 32.0), ("drive lock", 64.0), ("serving exchange", 112.0)]);
        assert!(cost.to_string().contains("0.00 drive requests, 1.50 calls"), "{cost}");
        assert_eq!(cost.side_by_side, None);
    }

    #[test]
    fn queue_depth_is_per_drive_and_slowed_threads_are_per_node() {
        let cost = cost_of(&[("device_call_micros", 12_000), ("slowed_micros", 3_000)]);
        assert_eq!((cost.queue_depth, cost.side_by_side), (3.0, Some(1.5)));
    }
}
