//! Follows the destinations of replication, for metrics and `adminctl status`.

use std::{sync::Arc, time::Duration};

use holdfast_admin::{Admin, watch_destinations};
use holdfast_replication::Replicator;
use holdfast_s3_gateway::destinations::{DestinationRegistry, RemoteDestination};
use holdfast_types::{seam::Clock, view::DestinationView};
use parking_lot::Mutex;

/// A node that missed a change of the destinations learns of it within this time.
const REFRESH_EVERY: Duration = Duration::from_secs(5);

/// A measurement scans every set, so the pause after it is at least this many times as long.
const PAUSE_FACTOR: u32 = 10;

const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The state of replication at this node.
pub(crate) struct DestinationMonitor {
    pub(crate) registry: Arc<DestinationRegistry>,
    clock: Arc<dyn Clock>,
    /// Empty unless this node is the one that measures.
    measured: Mutex<Vec<DestinationView>>,
}

impl DestinationMonitor {
    pub(crate) fn new(registry: Arc<DestinationRegistry>, clock: Arc<dyn Clock>) -> Self {
        Self { registry, clock, measured: Mutex::default() }
    }

    /// Never returns.
    pub(crate) async fn run(&self, admin: &Admin, measures: impl Fn() -> bool) {
        loop {
            let began = self.clock.monotonic_micros();
            let views = match measures() {
                true => watch_destinations(admin).await,
                false => self.registry.refresh().await.map(|()| Vec::new()).map_err(Into::into),
            };
            match views {
                Ok(views) => *self.measured.lock() = views,
                Err(error) => tracing::debug!(?error, "cannot read the replication destinations"),
            }
            let took = Duration::from_micros(self.clock.monotonic_micros().saturating_sub(began));
            tokio::time::sleep((took * PAUSE_FACTOR).clamp(REFRESH_EVERY, PAUSE_MAX)).await;
        }
    }

    /// The last measurement. Its lags keep growing while no new one succeeds.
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
    pub(crate) fn counters(&self, replicator: &Replicator) -> Vec<DestinationView> {
        let view = |destination: &Arc<RemoteDestination>| {
            let counters = replicator.counters(&destination.id);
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
