//! The node's process: since when it runs, and what operators tell it to do.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use holdfast_admin::reports::ReportStream;
use holdfast_admin::reports::documents::one;
use holdfast_node::{
    failure::FatalError,
    system::ending::{EndOrders, Ending},
};
use holdfast_types::{
    seam::Clock,
    view::{ProcessOrder, ProcessView},
};

use crate::reports::parts::NodeParts;

/// The process.
pub(crate) struct ProcessReports {
    clock: Arc<dyn Clock>,
    began_at: u64,
    is_ready: Arc<AtomicBool>,
    orders: EndOrders,
    commit: &'static str,
}

impl ProcessReports {
    /// The process of this node. `is_ready` says whether it takes requests, and `orders` reach it.
    #[must_use]
    pub fn new(parts: &NodeParts, is_ready: Arc<AtomicBool>, orders: EndOrders) -> Self {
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

    /// How it is.
    pub(super) fn report(&self, node: &str) -> ReportStream {
        let view = self.view(node);
        one(async { Ok(view) })
    }

    /// Gives it an order. What is asked for is answered before it ends. It stays when it could not begin anew.
    pub(super) fn order(&self, node: &str, order: ProcessOrder) -> ReportStream {
        let (view, orders) = (self.view(node), self.orders.clone());
        one(async move {
            let ending = match order {
                ProcessOrder::Stop => Some(Ending::Stop),
                ProcessOrder::Restart => Some(Ending::Restart),
                ProcessOrder::CheckRestart => None,
            };
            if ending != Some(Ending::Stop) {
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
