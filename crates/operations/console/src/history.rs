//! The last hour of the cluster's S3 requests, sampled from the counters of all nodes.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, future::join_all};
use holdfast_admin::reports::NodeReport;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::activity::ADMIN;
use holdfast_types::view::{CountersView, NodeQuery};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};

use crate::config::ConsoleConfig;

/// The time between two samples.
const INTERVAL: Duration = Duration::from_secs(15);

/// The most samples that are kept, which cover one hour.
const SAMPLES_MAX: usize = 240;

/// The cluster during one interval. Rates are per second.
#[derive(Debug, Default, PartialEq, Serialize)]
struct TrafficSample {
    /// When the sample was taken, in seconds since 1970.
    at: u64,
    requests: f64,
    client_errors: f64,
    server_errors: f64,
    received_bytes: f64,
    sent_bytes: f64,
    /// The median duration of the requests; `None` if there were none.
    median_micros: Option<f64>,
    p99_micros: Option<f64>,
}

#[derive(Default)]
pub(crate) struct TrafficHistory {
    samples: Mutex<VecDeque<TrafficSample>>,
}

impl TrafficHistory {
    /// Starts sampling. Needs a tokio runtime.
    pub(crate) fn start(config: Arc<ConsoleConfig>) -> Arc<Self> {
        let history = Arc::new(Self::default());
        let workers = config.gateway.services().workers.clone();
        let previous = HashMap::new();
        workers.start(TrafficSampler { history: history.clone(), config, previous });
        history
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({ "interval_seconds": INTERVAL.as_secs(), "samples": *self.samples.lock() })
    }
}

struct TrafficSampler {
    history: Arc<TrafficHistory>,
    config: Arc<ConsoleConfig>,
    previous: HashMap<String, CountersView>,
}

#[dyn_async]
impl Worker for TrafficSampler {
    fn name(&self) -> &'static str {
        "console-history"
    }

    fn pause(&self) -> Duration {
        INTERVAL
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let previous = std::mem::take(&mut self.previous);
        let late = |_| WorkerError::Failed("a node did not report its counters in time".to_owned());
        let current = tokio::time::timeout(INTERVAL, read_counters(&self.config)).await;
        let current = current.map_err(late)?;
        if let Some(sample) = sample_between(&previous, &current, self.config.now_seconds()) {
            let mut samples = self.history.samples.lock();
            if samples.len() == SAMPLES_MAX {
                samples.pop_front();
            }
            samples.push_back(sample);
        }
        self.previous = current;
        Ok(())
    }
}

/// The counters of the nodes that respond, by node.
async fn read_counters(config: &ConsoleConfig) -> HashMap<String, CountersView> {
    let reports = config.reports.ask_all(&NodeQuery::Counters).await;
    let counters = join_all(reports.into_iter().map(first_document)).await;
    counters.into_iter().flatten().map(|view| (view.node.clone(), view)).collect()
}

async fn first_document(node: NodeReport) -> Option<CountersView> {
    let document = node.report.ok()?.next().await?.ok()?;
    serde_json::from_slice(&document).ok()
}

/// The rates between two readings; `None` if no node is in both. A node whose uptime went down has
/// restarted, and is left out. Admin requests are left out too, because the console itself makes
/// them all the time.
fn sample_between(
    previous: &HashMap<String, CountersView>,
    current: &HashMap<String, CountersView>,
    at: u64,
) -> Option<TrafficSample> {
    let mut sample = TrafficSample { at, ..TrafficSample::default() };
    let mut durations: Vec<u64> = Vec::new();
    let mut bounds = None;
    for (node, now) in current {
        let Some(before) = previous.get(node).filter(|it| it.at_micros < now.at_micros) else {
            continue;
        };
        bounds = Some(&now.duration_bounds);
        let seconds = (now.at_micros - before.at_micros) as f64 / 1e6;
        let rate = |new: u64, old: u64| new.saturating_sub(old) as f64 / seconds;
        for new in now.operations.iter().filter(|it| it.operation != ADMIN) {
            let old = before.operations.iter().find(|old| old.operation == new.operation);
            let old = old.cloned().unwrap_or_default();
            sample.requests += rate(new.durations.iter().sum(), old.durations.iter().sum());
            sample.client_errors += rate(new.client_errors, old.client_errors);
            sample.server_errors += rate(new.server_errors, old.server_errors);
            sample.received_bytes += rate(new.received_bytes, old.received_bytes);
            sample.sent_bytes += rate(new.sent_bytes, old.sent_bytes);
            durations.resize(durations.len().max(new.durations.len()), 0);
            for (index, count) in new.durations.iter().enumerate() {
                let earlier = old.durations.get(index).copied().unwrap_or_default();
                durations[index] += count.saturating_sub(earlier);
            }
        }
    }
    let bounds = bounds?;
    sample.median_micros = quantile(bounds, &durations, 0.5);
    sample.p99_micros = quantile(bounds, &durations, 0.99);
    Some(sample)
}

/// A quantile of a histogram, interpolated within its bucket as Prometheus does.
fn quantile(bounds: &[u64], counts: &[u64], fraction: f64) -> Option<f64> {
    let mut rank = fraction * counts.iter().sum::<u64>() as f64;
    let mut lower = 0.0;
    for (index, count) in counts.iter().enumerate() {
        let upper = bounds.get(index).map_or(lower, |bound| *bound as f64);
        let count = *count as f64;
        if count > 0.0 && rank <= count {
            return Some(lower + (upper - lower) * rank / count);
        }
        rank -= count;
        lower = upper;
    }
    None
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::OperationCounters;

    use super::*;

    fn reading(node: &str, seconds: u64, requests: u64) -> (String, CountersView) {
        let operation = |name: &str| OperationCounters {
            operation: name.to_owned(),
            sent_bytes: 100 * requests,
            durations: vec![0, requests, 0],
            ..OperationCounters::default()
        };
        let view = CountersView {
            at_micros: seconds * 1_000_000,
            duration_bounds: vec![1_000, 3_000],
            operations: vec![operation("GetObject"), operation(ADMIN)],
            ..CountersView::default()
        };
        (node.to_owned(), view)
    }

    #[test]
    fn rates_add_up_over_nodes_without_restarted_nodes_and_admin_requests() {
        let previous = [reading("a", 10, 5), reading("b", 10, 0), reading("c", 99, 7)].into();
        let current = [reading("a", 20, 25), reading("b", 20, 10), reading("c", 5, 500)].into();
        let sample = sample_between(&previous, &current, 0).expect("two nodes are in both");
        assert_eq!((sample.requests, sample.sent_bytes), (3.0, 300.0));
        assert_eq!(sample.median_micros, Some(2_000.0));
        assert_eq!(sample_between(&HashMap::new(), &current, 0), None);
    }
}
