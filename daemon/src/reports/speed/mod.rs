//! Tests of speed beside clients: of drives, of the ways between nodes, of objects.
//!
//! Each test works in short bursts and rests after each for as long as it took. So at most half of a drive or a network
//! card is taken, and a client's request waits for one burst at most.

pub mod drives;
pub mod links;
pub mod objects;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// Tests leave this part of every drive to clients, in percent.
const LEFT_PERCENT: u64 = 5;

/// The tests under way, by what they test: two at a time would measure each other.
#[derive(Clone, Default)]
pub struct SpeedTests(Arc<Mutex<BTreeSet<String>>>);

/// A test under way, until it is dropped.
pub struct RunningTest {
    tests: SpeedTests,
    tested: String,
}

impl SpeedTests {
    /// Begins a test of `tested`.
    ///
    /// # Errors
    /// When one is under way.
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

/// Units a second.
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
