//! Connects the engine's feed to the notification targets, and monitors both.

use std::{sync::Arc, time::Duration};

use holdfast_engine::Feed;
use holdfast_engine_api::events::TargetBacklog;
use holdfast_jobs::{Worker, WorkerError, WorkerScope};
use holdfast_macros::dyn_async;
use holdfast_replication::site::SITE_WORKER;
use holdfast_services::Services;
use holdfast_types::{
    seam::Clock,
    view::{EventTargetView, NodeWarning, WarningKind, WorkerCause},
};
use parking_lot::Mutex;

/// The name of the worker that counts the backlog of events. The node that runs this worker also
/// counts the abandoned uploads.
pub(crate) const BACKLOG_WORKER: &str = "event-backlog";

/// The pause between counts of the backlog. Each count scans every set.
const COUNT_EVERY: Duration = Duration::from_secs(15);

/// The pause after a failed count. The first count often fails, because the other nodes are still
/// starting.
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// `adminctl status` warns only of a backlog that is older than this, because a brief backlog is
/// normal after a restart.
const BACKLOG_SECONDS_MAX: u64 = 30;

/// The state of notifications at this node.
pub(crate) struct EventMonitor {
    services: Arc<Services>,
    clock: Arc<dyn Clock>,
    /// The cluster's last counted backlog; `None` unless this node is the one that counts.
    backlog: Mutex<Option<Vec<TargetBacklog>>>,
}

impl EventMonitor {
    /// Starts delivering events, and counting the events that wait for delivery.
    pub(crate) fn start(
        services: &Arc<Services>,
        feed: &Arc<Feed>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        feed.start(services.notifier.clone());
        let backlog = Mutex::default();
        let monitor = Arc::new(Self { services: services.clone(), clock, backlog });
        services.workers.start(BacklogCounter { monitor: monitor.clone(), feed: feed.clone() });
        monitor
    }

    /// This node's counters of each target.
    pub(crate) fn targets(&self) -> Vec<EventTargetView> {
        self.services.notifier.targets.all().iter().map(|target| target.view()).collect()
    }

    /// The backlog of each target, even if no events wait for it. Returns nothing unless this node
    /// is the one that counts the cluster's backlog.
    pub(crate) fn backlogs(&self) -> Vec<EventTargetView> {
        let Some(counted) = self.backlog.lock().clone() else { return Vec::new() };
        let mut idle = self.targets();
        idle.retain(|view| counted.iter().all(|backlog| backlog.target != view.name));
        let now = self.clock.wall_micros();
        let waiting = counted.into_iter().map(|backlog| EventTargetView {
            name: backlog.target,
            waiting: backlog.events,
            has_more_waiting: backlog.is_lower_bound,
            oldest_seconds: now.saturating_sub(backlog.oldest_micros) / 1_000_000,
            ..EventTargetView::default()
        });
        waiting.chain(idle).collect()
    }

    /// The problems of notifications and of the worker for a standby site, each with its fix.
    pub(crate) fn warnings(&self) -> Vec<NodeWarning> {
        let failing = self.targets().into_iter().filter(|view| !view.error.is_empty());
        let failing = failing.map(|EventTargetView { name, error, .. }| {
            format!(
                "cannot deliver events to target {name} ({error}); see `adminctl events status`"
            )
        });
        let late = self.backlogs().into_iter().filter(|it| it.oldest_seconds > BACKLOG_SECONDS_MAX);
        let late = late.map(|EventTargetView { name, waiting, oldest_seconds, .. }| {
            let fix = match self.services.notifier.targets.get(&name) {
                Some(_) => "fix the target",
                None => "it is not configured, so set it again or remove the rules that name it",
            };
            format!(
                "{waiting} events wait for target {name}, the oldest for {oldest_seconds} s; \
                 {fix}. `adminctl events drop {name}` discards them"
            )
        });
        let events = failing.chain(late).map(|text| NodeWarning::new(WarningKind::Events, text));
        events.chain(self.site_warning()).collect()
    }

    fn site_warning(&self) -> Option<NodeWarning> {
        let mut workers = self.services.workers.views().into_iter();
        let worker = workers.find(|it| it.name == SITE_WORKER && it.failing_seconds.is_some())?;
        let kind = match worker.cause {
            Some(WorkerCause::Demoted) => WarningKind::Demoted,
            Some(WorkerCause::TwoPrimaries) => WarningKind::TwoPrimaries,
            _ => WarningKind::Site,
        };
        Some(NodeWarning::new(kind, worker.last_error))
    }
}

struct BacklogCounter {
    monitor: Arc<EventMonitor>,
    feed: Arc<Feed>,
}

#[dyn_async]
impl Worker for BacklogCounter {
    fn name(&self) -> &'static str {
        BACKLOG_WORKER
    }

    fn scope(&self) -> WorkerScope {
        WorkerScope::OneNode
    }

    fn pause(&self) -> Duration {
        let has_failed = self.monitor.services.workers.current_error(BACKLOG_WORKER).is_some();
        if has_failed { RETRY_AFTER } else { COUNT_EVERY }
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let backlog = self.feed.backlog().await;
        if backlog.is_err() && self.monitor.services.workers.works_elsewhere(BACKLOG_WORKER).await {
            self.reset();
        }
        *self.monitor.backlog.lock() = Some(backlog?);
        Ok(())
    }

    fn reset(&mut self) {
        *self.monitor.backlog.lock() = None;
    }
}
