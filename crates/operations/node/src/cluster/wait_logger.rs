//! [`WaitLogger`]: the log lines of a node that cannot start yet.

use holdfast_types::seam::Clock;

/// How often the node logs what it is waiting for.
const REPORT_MICROS: u64 = 10_000_000;

/// Logs what a starting node is waiting for, every 10 s. A new problem that needs an operator is
/// logged at once.
pub struct WaitLogger<'a> {
    clock: &'a dyn Clock,
    next_micros: u64,
    /// The last message of [`Self::calling`].
    called: String,
}

impl<'a> WaitLogger<'a> {
    /// Delays the first message by a second, because a short wait for peers that start at the same
    /// time is not worth a log line.
    #[must_use]
    pub fn new(clock: &'a dyn Clock) -> Self {
        let next_micros = clock.monotonic_micros() + 1_000_000;
        Self { clock, next_micros, called: String::new() }
    }

    /// Warns of a problem that needs an operator, at once if the message is new.
    pub fn calling(&mut self, why: &str) {
        let now = self.clock.monotonic_micros();
        if self.called != why || now >= self.next_micros {
            tracing::warn!("waiting: {why}");
            why.clone_into(&mut self.called);
            self.next_micros = now + REPORT_MICROS;
        }
    }

    /// Logs what the node is waiting for, if the next message is due.
    pub fn waiting(&mut self, why: &str) {
        let now = self.clock.monotonic_micros();
        if now >= self.next_micros {
            tracing::info!("waiting: {why}");
            self.next_micros = now + REPORT_MICROS;
        }
    }
}
