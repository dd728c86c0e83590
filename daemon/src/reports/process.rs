//! Reports the state of the node's process, and passes on operators' commands to stop or restart
//! it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use holdfast_admin::reports::ReportStream;
use holdfast_admin::reports::documents::one;
use holdfast_node::{
    failure::FatalError,
    system::ending::{ExitReason, ExitRequests},
};
use holdfast_types::{
    seam::Clock,
    view::{ProcessCommand, ProcessView},
};

use crate::reports::parts::NodeParts;

/// The source of the reports about the process.
pub(crate) struct ProcessReports {
    clock: Arc<dyn Clock>,
    began_at: u64,
    is_ready: Arc<AtomicBool>,
    orders: ExitRequests,
    commit: &'static str,
}

impl ProcessReports {
    /// `is_ready` is the node's readiness, and `orders` receives the commands to stop or restart.
    #[must_use]
    pub fn new(parts: &NodeParts, is_ready: Arc<AtomicBool>, orders: ExitRequests) -> Self {
        let began_at = parts.sources.began_at;
        Self { clock: parts.clock.clone(), began_at, is_ready, orders, commit: parts.commit }
    }

    fn view(&self, node: &str) -> ProcessView {
        ProcessView {
            node: node.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: self.commit.to_owned(),
            uptime_seconds: self.clock.monotonic_micros() / 1_000_000,
            began_at: self.began_at,
            is_ready: self.is_ready.load(Relaxed),
        }
    }

    /// The process's version, uptime and readiness.
    pub(super) fn report(&self, node: &str) -> ReportStream {
        let view = self.view(node);
        one(async { Ok(view) })
    }

    /// Passes on a command to stop or restart. The response is sent before the process ends. A
    /// restart is refused if the process could not start again. `CheckRestart` runs only that
    /// check.
    pub(super) fn order(&self, node: &str, order: ProcessCommand) -> ReportStream {
        let (view, orders) = (self.view(node), self.orders.clone());
        one(async move {
            let ending = match order {
                ProcessCommand::Stop => Some(ExitReason::Stop),
                ProcessCommand::Restart => Some(ExitReason::Restart),
                ProcessCommand::CheckRestart => None,
            };
            if ending != Some(ExitReason::Stop) {
                let checking = orders.clone();
                let checked = holdfast_blocking::spawn(move || checking.check_restart()).await;
                let checked = checked.map_err(|error| error.to_string())?;
                checked.as_ref().map_err(FatalError::line)?;
            }
            if let Some(ending) = ending {
                tracing::info!(?ending, "stop or restart requested by an operator");
                orders.give(ending);
            }
            Ok(view)
        })
    }
}
