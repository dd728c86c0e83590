//! When clients start their operations: continuously, or in the bursts that a simulation releases.

use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

/// Limits the operations of all clients together. The default has no limit.
#[derive(Default)]
pub(crate) struct Pace {
    permits: Option<Semaphore>,
}

impl Pace {
    /// Clients wait for [`Self::release`].
    pub(crate) const fn in_bursts() -> Self {
        Self { permits: Some(Semaphore::const_new(0)) }
    }

    /// Waits until a client may start an operation. Returns false when it should stop instead.
    pub(crate) async fn admit(&self, end: Instant) -> bool {
        if let Some(permits) = &self.permits {
            let Ok(permit) = permits.acquire().await else { return false };
            permit.forget();
        }
        Instant::now() < end
    }

    /// Allows `operations` from now on, including those left over from earlier bursts.
    pub(crate) fn release(&self, operations: usize) {
        if let Some(permits) = &self.permits {
            permits.add_permits(operations.saturating_sub(permits.available_permits()));
        }
    }

    /// Waits up to `limit` until at most `left` operations have yet to start.
    pub(crate) async fn wait_until_left(&self, left: usize, limit: Duration) {
        let Some(permits) = &self.permits else { return };
        let begin = Instant::now();
        while permits.available_permits() > left && begin.elapsed() < limit {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the clients after their current operations.
    pub(crate) fn stop(&self) {
        self.permits.iter().for_each(Semaphore::close);
    }
}
