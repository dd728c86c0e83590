//! Makes all nodes start at once to copy the existing objects to a new destination. Polling does
//! the same a few seconds later, so a lost message does no harm.
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference.

use std::{sync::Arc, time::Duration};

use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_types::view::NodeQuery;
use tokio::time::{sleep, timeout};

use super::local::LocalSite;
use crate::verify::waits;

/// While a repair keeps queuing changes, this node tells the other nodes at this interval to send
/// them. Each such message costs every node a scan of its sets. The interval is also the time limit
/// for the nodes' replies.
const MESSAGE_EVERY: Duration = Duration::from_millis(500);

/// Without a trigger, a round only stores examples of expired versions that wait for replication,
/// as noted by this node's lifecycle jobs.
const IDLE_PAUSE: Duration = Duration::from_secs(5);

/// Starts this work. Needs a tokio runtime.
pub(super) fn start(site: &Arc<LocalSite>) {
    site.services.workers.start(RepairWakeup { site: site.clone(), trigger: None });
}

enum WakeupTrigger {
    RulesChanged,
    RepairQueued,
}

struct RepairWakeup {
    site: Arc<LocalSite>,
    trigger: Option<WakeupTrigger>,
}

#[dyn_async]
impl Worker for RepairWakeup {
    fn name(&self) -> &'static str {
        "replication-wakeup"
    }

    fn pause(&self) -> Duration {
        IDLE_PAUSE
    }

    async fn wait_for_trigger(&mut self) {
        let rules = &self.site.services.destinations.rules_changed;
        self.trigger = Some(tokio::select! {
            biased;
            () = rules.notified() => WakeupTrigger::RulesChanged,
            () = self.site.changes().wait_for_queued() => WakeupTrigger::RepairQueued,
        });
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        match self.trigger.take() {
            Some(WakeupTrigger::RulesChanged) => self.site.verifier.start_due_repairs().await?,
            Some(WakeupTrigger::RepairQueued) => {
                let pause = sleep(MESSAGE_EVERY);
                let asking = (self.site.config.ask_nodes)(NodeQuery::SendRepairs);
                drop(timeout(MESSAGE_EVERY, asking).await);
                pause.await;
            }
            None => {}
        }
        Ok(Box::pin(waits::store_held(&self.site.verifier)).await?)
    }
}
