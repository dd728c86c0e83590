//! Speed tests of drives, links between nodes and objects, which can run while clients are served.
//!
//! Each test works in short bursts, and pauses after each burst for as long as the burst took. A
//! test therefore leaves a drive or NIC to the clients for about half of the time.

pub mod drives;
pub mod links;
pub mod objects;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// The percentage of each drive's capacity that tests leave free for clients.
const LEFT_PERCENT: u64 = 5;

/// The subjects of the tests in progress: a drive's path, `links` or `objects`. Two tests of one
/// subject would distort each other.
#[derive(Clone, Default)]
pub struct SpeedTests(Arc<Mutex<BTreeSet<String>>>);

/// Marks a test as in progress until it is dropped.
pub struct RunningTest {
    tests: SpeedTests,
    tested: String,
}

impl SpeedTests {
    /// Begins a test of `tested`.
    ///
    /// # Errors
    /// When a test of `tested` is already in progress.
    pub fn begin(&self, tested: &str) -> Result<RunningTest, String> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !running.insert(tested.to_owned()) {
            return Err("another test is running or hanging; retry later".to_owned());
        }
        Ok(RunningTest { tests: self.clone(), tested: tested.to_owned() })
    }
}

impl Drop for RunningTest {
    fn drop(&mut self) {
        let mut running = self.tests.0.lock().unwrap_or_else(PoisonError::into_inner);
        running.remove(&self.tested);
    }
}

/// The rate in units per second.
fn rate(units: u64, time: Duration) -> u64 {
    let rate = u128::from(units) * 1_000_000 / time.as_micros().max(1);
    u64::try_from(rate).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_test_at_a_time() {
        let tests = SpeedTests::default();
        let running = tests.begin("/mnt/a").expect("the first");
        assert!(tests.begin("/mnt/a").is_err() && tests.begin("/mnt/b").is_ok());
        drop(running);
        assert!(tests.begin("/mnt/a").is_ok());
        assert_eq!(rate(3_000, Duration::from_millis(500)), 6_000);
        assert_eq!(rate(1, Duration::ZERO), 1_000_000);
    }
}
