//! The reasons for which the process exits: a signal, or a request to stop or restart.

use std::sync::Arc;

use tokio::sync::watch;

use crate::failure::FatalError;

/// The exit status under systemd after a request to stop. The unit does not restart the process
/// after this status. The Linux Standard Base reserves the statuses 150 to 199 for applications.
pub const STOPPED: u8 = 150;

/// Why the process exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    /// A signal.
    Signal,
    /// A request to stop, and to stay stopped until an operator starts it.
    Stop,
    /// A request to restart.
    Restart,
}

/// Checks that a restarted process would find everything that it needs.
pub type StartCheck = Arc<dyn Fn() -> Result<(), FatalError> + Send + Sync>;

/// Passes a request to stop or restart to the task that shuts the process down.
#[derive(Clone)]
pub struct ExitRequests {
    given: watch::Sender<Option<ExitReason>>,
    check: StartCheck,
}

impl ExitRequests {
    /// Starts without a request.
    #[must_use]
    pub fn new(check: StartCheck) -> Self {
        Self { given: watch::Sender::new(None), check }
    }

    /// Checks that the process could start again. Reads files.
    ///
    /// # Errors
    /// The error with which the start would fail.
    pub fn check_restart(&self) -> Result<(), FatalError> {
        (self.check)()
    }

    /// Requests the exit. Only the first request has an effect.
    pub fn give(&self, ending: ExitReason) {
        self.given.send_if_modified(|given| {
            let is_first = given.is_none();
            *given = given.or(Some(ending));
            is_first
        });
    }

    /// Waits for a request.
    pub async fn given(&self) -> ExitReason {
        let mut given = self.given.subscribe();
        let ending = given.wait_for(Option::is_some).await.ok().and_then(|ending| *ending);
        ending.expect("`self` owns the sender, so the wait ends only with an exit reason")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: &str = include_str!("../../../../../packaging/systemd/holdfast.service");

    /// The systemd unit neither restarts a node that an operator stopped, nor counts it as failed.
    #[test]
    fn the_unit_leaves_alone_who_was_told_to_stop() {
        for setting in ["RestartPreventExitStatus", "SuccessExitStatus"] {
            assert!(UNIT.lines().any(|line| line == format!("{setting}={STOPPED}")), "{setting}");
        }
    }

    /// A request is kept for a task that waits for it later, and a second request does not replace
    /// it.
    #[tokio::test]
    async fn the_first_order_counts() {
        let orders = ExitRequests::new(Arc::new(|| Ok(())));
        orders.give(ExitReason::Restart);
        orders.clone().give(ExitReason::Stop);
        assert_eq!(orders.given().await, ExitReason::Restart);
    }
}
