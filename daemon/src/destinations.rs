//! Monitors the replication destinations, for metrics and `adminctl status`.

use std::{sync::Arc, time::Duration};

use holdfast_admin::{Admin, watch_destinations};
use holdfast_jobs::{Worker, WorkerError, WorkerRunner, WorkerScope};
use holdfast_macros::dyn_async;
use holdfast_replication::Replicator;
use holdfast_services::destinations::{DestinationRegistry, RemoteDestination};
use holdfast_types::{seam::Clock, view::DestinationView};
use parking_lot::Mutex;

const PAUSE_MIN: Duration = Duration::from_secs(5);

/// A measurement scans every set, so the pause after it is this many times as long as the
/// measurement took. The pause stays between `PAUSE_MIN` and `PAUSE_MAX`.
const PAUSE_FACTOR: u32 = 10;

const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The state of replication at this node.
pub(crate) struct DestinationMonitor {
    registry: Arc<DestinationRegistry>,
    replicator: Arc<Replicator>,
    clock: Arc<dyn Clock>,
    /// The last measurement of each destination. It is empty unless this node measures for the
    /// cluster.
    measured: Mutex<Vec<DestinationView>>,
}

impl DestinationMonitor {
    pub(crate) fn new(
        registry: Arc<DestinationRegistry>,
        replicator: Arc<Replicator>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self { registry, replicator, clock, measured: Mutex::default() })
    }

    /// Starts the worker that measures the destinations. One node runs it for the whole cluster.
    pub(crate) fn start(self: &Arc<Self>, workers: &Arc<WorkerRunner>, admin: Arc<Admin>) {
        let monitor = self.clone();
        let took = Duration::ZERO;
        workers.start(DestinationWatcher { monitor, workers: workers.clone(), admin, took });
    }

    /// The last measurement. The lags are computed from the current time, so they keep growing
    /// while no new measurement succeeds.
    pub(crate) fn measured(&self) -> Vec<DestinationView> {
        let mut views = self.measured.lock().clone();
        views.retain(|view| self.registry.get(&view.id).is_some());
        let now = self.clock.wall_micros();
        for view in &mut views {
            view.lag_seconds =
                view.recovery_point_micros.map(|at| now.saturating_sub(at) / 1_000_000);
        }
        views
    }

    /// This node's counters of each destination.
    pub(crate) fn counters(&self) -> Vec<DestinationView> {
        let view = |destination: &Arc<RemoteDestination>| {
            let counters = self.replicator.counters(&destination.id);
            DestinationView {
                id: destination.id.clone(),
                sent: counters.sent,
                sent_bytes: counters.sent_bytes,
                failed: counters.failed,
                error: counters.error,
                failing_keys: counters.failing_keys,
                ..DestinationView::default()
            }
        };
        self.registry.all().iter().map(view).collect()
    }
}

struct DestinationWatcher {
    monitor: Arc<DestinationMonitor>,
    workers: Arc<WorkerRunner>,
    admin: Arc<Admin>,
    /// The duration of the last measurement.
    took: Duration,
}

#[dyn_async]
impl Worker for DestinationWatcher {
    fn name(&self) -> &'static str {
        "replication-status"
    }

    fn scope(&self) -> WorkerScope {
        WorkerScope::OneNode
    }

    fn pause(&self) -> Duration {
        (self.took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let clock = &self.monitor.clock;
        let began = clock.monotonic_micros();
        // Refresh first, to distinguish an outage of the store from other failures.
        let views = match self.monitor.registry.refresh().await {
            Ok(()) => watch_destinations(&self.admin)
                .await
                .map_err(|error| WorkerError::Failed(error.message().to_owned())),
            Err(error) => Err(error.into()),
        };
        self.took = Duration::from_micros(clock.monotonic_micros().saturating_sub(began));
        if views.is_err() && self.workers.works_elsewhere(self.name()).await {
            self.reset();
        }
        *self.monitor.measured.lock() = views?;
        Ok(())
    }

    fn reset(&mut self) {
        self.monitor.measured.lock().clear();
    }
}
