//! The interface between a kind of background work and the runner.

use std::time::Duration;

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::view::WorkerCause;

/// Background work that is done in rounds.
#[dyn_async]
pub trait Worker: Send + 'static {
    /// The name in `adminctl status workers`, in metrics and between nodes. It never changes.
    fn name(&self) -> &'static str;

    /// Where it runs.
    fn scope(&self) -> WorkerScope {
        WorkerScope::EveryNode
    }

    /// The pause before the next round. It applies after both successful and failed rounds.
    fn pause(&self) -> Duration;

    /// Does the work once. A round may take any time, but it counts as failing if its future is not
    /// woken for a minute.
    async fn round(&mut self) -> Result<(), WorkerError>;

    /// Whether a round may wait for more than a minute on purpose, as for a rate limit. Such a wait
    /// is reported, but is not a failure.
    fn may_wait(&self) -> bool {
        false
    }

    /// Ends a pause early by returning. Must be safe to cancel.
    async fn wait_for_trigger(&mut self) {
        std::future::pending::<()>().await;
    }

    /// Discards the state that the worker keeps between rounds. The runner calls this after a
    /// panic, and when the work passes to another node.
    fn reset(&mut self) {}

    /// Whether no further round is needed.
    fn is_finished(&self) -> bool {
        false
    }
}

/// The nodes that run a worker. Choosing a single node only avoids duplicate work. Several nodes
/// run the worker during a failover or a partition, so its rounds must be safe to overlap.
pub enum WorkerScope {
    /// Every process that starts it.
    EveryNode,
    /// The first node that can do the work, with the nodes ordered by host and port.
    OneNode,
    /// This node, if none of the nodes with these URLs can do the work.
    After(Vec<String>),
    /// Not this node.
    Elsewhere,
}

/// Why a round did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    /// The store failed. That is usual while nodes start, so it is logged only if it lasts.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Something else failed.
    #[error("{0}")]
    Failed(String),
    /// The work waits for an operator, so no other node tries it.
    #[error("{0}")]
    Blocked(String),
    /// Like [`Self::Blocked`], with a cause for which `adminctl status` knows the fix.
    #[error("{1}")]
    BlockedBy(WorkerCause, String),
    /// The work waits for something else, such as an offline drive. This is not a failure of the
    /// worker, but a long wait becomes a problem in `adminctl status`.
    #[error("{0}")]
    Waiting(String),
    /// The runner caught a panic with this message.
    #[error("internal error (panic): {0}")]
    Panicked(String),
}

impl WorkerError {
    pub(super) const fn cause(&self) -> Option<WorkerCause> {
        match self {
            Self::Store(StoreError::BelowQuorum { .. } | StoreError::Full { .. }) => {
                Some(WorkerCause::LacksDrives)
            }
            Self::BlockedBy(cause, _) => Some(*cause),
            _ => None,
        }
    }
}
