//! Where the time of a request goes. Only waits are measured, so that a request which waits for nothing costs nothing.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
};

use holdfast_engine_api::waits::DriveWaits;
use holdfast_types::{seam::Clock, view::RequestTimes};

/// The waits of one request.
pub(crate) struct RequestTimers {
    clock: Arc<dyn Clock>,
    queued: AtomicU64,
    receiving: AtomicU64,
    /// Those for drives, which the engine counts.
    pub(crate) drives: Arc<DriveWaits>,
}

impl RequestTimers {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let (queued, receiving, drives) = Default::default();
        Self { clock, queued, receiving, drives }
    }

    /// Waits for the request's turn.
    pub(crate) async fn queue<T>(&self, turn: impl Future<Output = T>) -> T {
        let began = self.clock.monotonic_micros();
        let turn = turn.await;
        self.queued.fetch_add(self.clock.monotonic_micros().saturating_sub(began), Relaxed);
        turn
    }

    /// Notes whether there were bytes of the request's body.
    pub(crate) fn receive<T>(&self, wait: &mut WaitTimer, polled: &Poll<T>) {
        if let Some(micros) = wait.note(polled, &*self.clock) {
            self.receiving.fetch_add(micros, Relaxed);
        }
    }

    /// The sums, with the wait for bytes of the response.
    pub(crate) fn view(&self, reading_micros: u64) -> RequestTimes {
        RequestTimes {
            queued_micros: self.queued.load(Relaxed),
            receiving_micros: self.receiving.load(Relaxed),
            drives_micros: self.drives.micros(),
            reading_micros,
            late_drives: self.drives.late_drives(),
        }
    }

    /// How long the client took to send the body.
    pub(crate) fn receiving_micros(&self) -> u64 {
        self.receiving.load(Relaxed)
    }
}

/// How long something that is polled lets its reader wait.
#[derive(Default)]
pub(crate) struct WaitTimer {
    since: Option<u64>,
}

impl WaitTimer {
    /// The wait that ends with this, if one does.
    pub(crate) fn note<T>(&mut self, polled: &Poll<T>, clock: &dyn Clock) -> Option<u64> {
        if polled.is_pending() {
            self.since.get_or_insert_with(|| clock.monotonic_micros());
            return None;
        }
        self.since.take().map(|since| clock.monotonic_micros().saturating_sub(since))
    }
}
