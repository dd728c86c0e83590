//! [`RetryBackoff`]: exponential backoff for background work that fails.

use holdfast_types::Backoff;

/// The number of failures, the last cause, and the time of the next retry.
#[derive(Clone, Default, Debug)]
pub(crate) struct RetryBackoff {
    times: u32,
    until: u64,
    cause: String,
}

impl RetryBackoff {
    /// Records a failure at the time `now`, in microseconds.
    pub fn note_failure(&mut self, now: u64, backoff: Backoff, cause: String) {
        self.times += 1;
        self.until = now.saturating_add(backoff.pause(self.times).as_micros() as u64);
        self.cause = cause;
    }

    /// Whether the retry must still wait.
    pub const fn holds(&self, now: u64) -> bool {
        now < self.until
    }

    /// The number of failures.
    pub const fn times(&self) -> u32 {
        self.times
    }

    /// The warning for an operator, if there were failures. `what` describes the work.
    pub fn notice(&self, what: &str) -> Option<String> {
        (self.times > 0).then(|| {
            let (times, cause) = (self.times, &self.cause);
            format!(
                "{what} failed {times} times ({cause}); no data is lost and it will be retried; \
                 if this continues, replace the drive"
            )
        })
    }
}
