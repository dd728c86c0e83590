//! [`Setback`]: what failed is left alone for a while, longer with each time.

use std::ops::RangeInclusive;

/// What failed, and until when it is left alone.
#[derive(Clone, Default, Debug)]
pub(crate) struct Setback {
    times: u32,
    until: u64,
    cause: String,
}

impl Setback {
    /// It failed, again perhaps: it waits the first of `micros`, twice as long with each time, at most the last.
    pub fn meet(&mut self, now: u64, micros: &RangeInclusive<u64>, cause: String) {
        let wait = micros.start().saturating_mul(1 << self.times.min(30));
        self.until = now.saturating_add(wait.min(*micros.end()));
        self.times += 1;
        self.cause = cause;
    }

    /// Whether it is to be left alone.
    pub const fn holds(&self, now: u64) -> bool {
        now < self.until
    }

    /// How often it failed.
    pub const fn times(&self) -> u32 {
        self.times
    }

    /// What an operator is told.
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
