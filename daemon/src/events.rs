//! Connects the engine's feed with the notification targets, and watches both.

use std::{sync::Arc, time::Duration};

use holdfast_engine::{Feed, events::TargetBacklog};
use holdfast_replication::Replicator;
use holdfast_s3_gateway::events::Notifier;
use holdfast_types::{seam::Clock, view::EventTargetView};
use parking_lot::Mutex;

/// A node that missed a change of the targets learns of it within this time.
const REFRESH_EVERY: Duration = Duration::from_secs(5);

/// A count of the backlog scans every set, so it is done only after this many refreshes.
const REFRESHES_PER_COUNT: u64 = 3;

/// A younger backlog is usual after a restart, and no problem for `adminctl status`.
const BACKLOG_SECONDS_MAX: u64 = 30;

/// The state of notifications and replication at this node.
pub(crate) struct EventMonitor {
    notifier: Arc<Notifier>,
    replicator: Arc<Replicator>,
    clock: Arc<dyn Clock>,
    /// The cluster's last counted backlog; `None` unless this node is the one that counts.
    backlog: Mutex<Option<Vec<TargetBacklog>>>,
    /// Why the site makes no progress; empty unless this node works for the site.
    pub(crate) site_problem: Mutex<String>,
}

impl EventMonitor {
    pub(crate) fn new(
        notifier: Arc<Notifier>,
        replicator: Arc<Replicator>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            notifier,
            replicator,
            clock,
            backlog: Mutex::default(),
            site_problem: Mutex::default(),
        }
    }

    pub(crate) const fn notifier(&self) -> &Arc<Notifier> {
        &self.notifier
    }

    pub(crate) const fn replicator(&self) -> &Arc<Replicator> {
        &self.replicator
    }

    /// Starts the delivery and follows changes of the targets. Never returns.
    pub(crate) async fn run(&self, feed: &Feed, counts_backlog: impl Fn() -> bool) {
        feed.start(self.notifier.clone());
        for round in 0_u64.. {
            if let Err(error) = self.notifier.targets.refresh().await {
                tracing::debug!(%error, "cannot read the notification targets");
            }
            if !counts_backlog() {
                *self.backlog.lock() = None;
            } else if round.is_multiple_of(REFRESHES_PER_COUNT)
                && let Ok(backlog) = feed.backlog().await
            {
                *self.backlog.lock() = Some(backlog);
            }
            tokio::time::sleep(REFRESH_EVERY).await;
        }
    }

    /// This node's counters of each target.
    pub(crate) fn targets(&self) -> Vec<EventTargetView> {
        self.notifier.targets.all().iter().map(|target| target.view()).collect()
    }

    /// The backlog of each target, also an empty one, if this node is the one that counts.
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

    /// The problems, each with its fix.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let failing = self.targets().into_iter().filter(|view| !view.error.is_empty());
        let failing = failing.map(|EventTargetView { name, error, .. }| {
            format!(
                "cannot deliver events to target {name} ({error}); see `adminctl events status`"
            )
        });
        let late = self.backlogs().into_iter().filter(|it| it.oldest_seconds > BACKLOG_SECONDS_MAX);
        let late = late.map(|EventTargetView { name, waiting, oldest_seconds, .. }| {
            let fix = match self.notifier.targets.get(&name) {
                Some(_) => "fix the target",
                None => "it is not configured, so set it again or remove the rules that name it",
            };
            format!(
                "{waiting} events wait for target {name}, the oldest for {oldest_seconds} s; \
                 {fix}. `adminctl events drop {name}` discards them"
            )
        });
        let site = Some(self.site_problem.lock().clone()).filter(|problem| !problem.is_empty());
        failing.chain(late).chain(site).collect()
    }
}
