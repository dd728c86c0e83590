//! The repairs whose changes this node has seen arrive.
//!
//! A *repair* is a job that compares a bucket with its destination, and queues a change for each
//! difference.
//!
//! A repair's changes have arrived once the feed has delivered every change up to the time at which
//! the repair ended. If the clock then steps back, new changes are dated before that time and look
//! like the repair's. Without this record, a destination that has lost nothing would then have no
//! recovery point.

use std::collections::BTreeMap;

use holdfast_types::limits::CLOCK_SKEW_MICROS_MAX;
use parking_lot::Mutex;

/// The end of the last delivered repair, by destination ID.
#[derive(Default)]
pub(super) struct DeliveredRepairs(Mutex<BTreeMap<String, u64>>);

impl DeliveredRepairs {
    /// Given that all changes before `delivered_micros` are delivered, returns whether the changes
    /// of the repair that ended at `end_micros` have arrived.
    pub(super) fn observe(&self, id: &str, end_micros: u64, delivered_micros: u64) -> bool {
        let mut ends = self.0.lock();
        if delivered_micros > end_micros {
            ends.insert(id.to_owned(), end_micros);
            return true;
        }
        ends.get(id) == Some(&end_micros) && end_micros - delivered_micros <= CLOCK_SKEW_MICROS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_delivered_repair_stays_delivered_when_the_clock_steps_back() {
        let repairs = DeliveredRepairs::default();
        let end = 2 * CLOCK_SKEW_MICROS_MAX;
        assert!(!repairs.observe("a", end, end));
        assert!(repairs.observe("a", end, end + 1));
        assert!(repairs.observe("a", end, end - CLOCK_SKEW_MICROS_MAX));
        assert!(!repairs.observe("a", end, end - CLOCK_SKEW_MICROS_MAX - 1));
        assert!(!repairs.observe("b", end, end));
        for other_end in [end - 1, end + 1] {
            assert!(!repairs.observe("a", other_end, end - 1));
        }
    }
}
