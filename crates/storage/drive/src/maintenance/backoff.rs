//! [`RetryBackoff`]: exponential backoff for background work that fails.

use std::ops::RangeInclusive;

/// The number of failures, the last cause, and the time of the next retry.
#[derive(Clone, Default, Debug)]
pub(crate) struct RetryBackoff {
    times: u32,
    until: u64,
    cause: String,
}

impl RetryBackoff {
    /// Records a failure. The first delay is the lower end of the range `micros`. It doubles with
    /// each further failure, up to the upper end.
    pub fn note_failure(&mut self, now: u64, micros: &RangeInclusive<u64>, cause: String) {
        let wait = micros.start().saturating_mul(1 << self.times.min(30));
        self.until = now.saturating_add(wait.min(*micros.end()));
        self.times += 1;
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
