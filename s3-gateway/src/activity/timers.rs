//! Measures where a request spends its time. Only waits are timed, so that a request that never
//! waits has almost no overhead.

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
    /// The waits for drives, which the engine measures.
    pub(crate) drives: Arc<DriveWaits>,
}

impl RequestTimers {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let (queued, receiving, drives) = Default::default();
        Self { clock, queued, receiving, drives }
    }

    /// Awaits `turn`, which yields an admission permit, and counts the time as queueing.
    pub(crate) async fn queue<T>(&self, turn: impl Future<Output = T>) -> T {
        let began = self.clock.monotonic_micros();
        let turn = turn.await;
        self.queued.fetch_add(self.clock.monotonic_micros().saturating_sub(began), Relaxed);
        turn
    }

    /// Records a poll of the request's body, to measure the time spent waiting for the client.
    pub(crate) fn receive<T>(&self, wait: &mut WaitTimer, polled: &Poll<T>) {
        if let Some(micros) = wait.note(polled, &*self.clock) {
            self.receiving.fetch_add(micros, Relaxed);
        }
    }

    /// The totals. `reading_micros` is the time spent waiting for the data of the response.
    pub(crate) fn view(&self, reading_micros: u64) -> RequestTimes {
        RequestTimes {
            queued_micros: self.queued.load(Relaxed),
            receiving_micros: self.receiving.load(Relaxed),
            drives_micros: self.drives.micros(),
            reading_micros,
            late_drives: self.drives.late_drives(),
        }
    }

    /// The time spent waiting for the client to send the body.
    pub(crate) fn receiving_micros(&self) -> u64 {
        self.receiving.load(Relaxed)
    }
}

/// Measures how long a polled stream stays pending.
#[derive(Default)]
pub(crate) struct WaitTimer {
    since: Option<u64>,
}

impl WaitTimer {
    /// Records a poll. If it ends a wait, returns the length of that wait in microseconds.
    pub(crate) fn note<T>(&mut self, polled: &Poll<T>, clock: &dyn Clock) -> Option<u64> {
        if polled.is_pending() {
            self.since.get_or_insert_with(|| clock.monotonic_micros());
            return None;
        }
        self.since.take().map(|since| clock.monotonic_micros().saturating_sub(since))
    }
}
