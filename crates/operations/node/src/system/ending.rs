//! What ends the process: a signal, or an operator's order that came over the network.

use std::sync::Arc;

use tokio::sync::watch;

use crate::failure::FatalError;

/// The status of a process that was told to stop, for systemd, whose unit starts it again after any other. Statuses from
/// 150 on are left to services.
pub const STOPPED: u8 = 150;

/// What ends the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// A signal.
    Signal,
    /// An order to stay away until somebody starts it.
    Stop,
    /// An order to begin anew.
    Restart,
}

/// Says whether another start would find all that it needs.
pub type StartCheck = Arc<dyn Fn() -> Result<(), FatalError> + Send + Sync>;

/// Orders to end, from whoever takes them to whoever carries them out.
#[derive(Clone)]
pub struct EndOrders {
    given: watch::Sender<Option<Ending>>,
    check: StartCheck,
}

impl EndOrders {
    /// None yet.
    #[must_use]
    pub fn new(check: StartCheck) -> Self {
        Self { given: watch::Sender::new(None), check }
    }

    /// Checks that the process could begin anew. This reads files.
    ///
    /// # Errors
    /// Why it could not.
    pub fn check_restart(&self) -> Result<(), FatalError> {
        (self.check)()
    }

    /// Gives an order. The first one counts.
    pub fn give(&self, ending: Ending) {
        self.given.send_if_modified(|given| {
            let is_first = given.is_none();
            *given = given.or(Some(ending));
            is_first
        });
    }

    /// Waits for an order.
    pub async fn given(&self) -> Ending {
        let mut given = self.given.subscribe();
        let ending = given.wait_for(Option::is_some).await.ok().and_then(|ending| *ending);
        ending.expect("this holds the other end, and waited for an order")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: &str = include_str!("../../../../../packaging/systemd/holdfast.service");

    /// Goal: a node that was told to stop stays so under systemd, and has not failed. Method: the unit.
    #[test]
    fn the_unit_leaves_alone_who_was_told_to_stop() {
        for setting in ["RestartPreventExitStatus", "SuccessExitStatus"] {
            assert!(UNIT.lines().any(|line| line == format!("{setting}={STOPPED}")), "{setting}");
        }
    }

    /// Goal: an order reaches who comes for it later, and stays what it was. Method: two orders before anybody waits.
    #[tokio::test]
    async fn the_first_order_counts() {
        let orders = EndOrders::new(Arc::new(|| Ok(())));
        orders.give(Ending::Restart);
        orders.clone().give(Ending::Stop);
        assert_eq!(orders.given().await, Ending::Restart);
    }
}
