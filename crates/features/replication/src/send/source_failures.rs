//! How long the source has failed to read each waiting write, as far as this node has seen.

use std::collections::BTreeMap;

use holdfast_engine_api::replication::VersionChange;
use parking_lot::Mutex;

use super::reuse_scan::key_hash;

/// A failure that is seen again after this time is more than a restart or a brief outage.
const LASTING_MICROS: u64 = 60_000_000;

/// A failure is forgotten after this time. Each node retries much more often, so a failure from
/// that long ago says nothing about a new one.
const FORGOTTEN_MICROS: u64 = 3_600_000_000;

/// The most writes whose failures are tracked. The failures of further writes count as brief, so
/// later deletes keep waiting until those writes are sent.
const WRITES_MAX: usize = 65_536;

/// By the hash of a write's key and its version, the monotonic time of its first failure.
#[derive(Default)]
pub(super) struct SourceFailures(Mutex<BTreeMap<(u64, u128), u64>>);

impl SourceFailures {
    /// Notes a failure, and returns whether it has lasted.
    pub(super) fn note(&self, change: &VersionChange, now_micros: u64) -> bool {
        let is_recent = |first: u64| now_micros < first + FORGOTTEN_MICROS;
        let mut failures = self.0.lock();
        if failures.len() >= WRITES_MAX {
            failures.retain(|_, first| is_recent(*first));
        }
        let name = (key_hash(change), change.version.0);
        let first = failures.get(&name).copied().filter(|it| is_recent(*it)).unwrap_or(now_micros);
        if failures.len() < WRITES_MAX {
            failures.insert(name, first);
        }
        now_micros >= first + LASTING_MICROS
    }

    /// Forgets a write's failure, after an attempt that did not end with a failed read at the
    /// source.
    pub(super) fn end(&self, change: &VersionChange) {
        self.0.lock().remove(&(key_hash(change), change.version.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_of_the_failure_counts_and_not_that_of_the_change() {
        let failures = SourceFailures::default();
        let change = VersionChange::default();
        assert!(!failures.note(&change, 10 * LASTING_MICROS));
        assert!(failures.note(&change, 11 * LASTING_MICROS));
        failures.end(&change);
        assert!(!failures.note(&change, 12 * LASTING_MICROS));
        assert!(!failures.note(&change, 12 * LASTING_MICROS + FORGOTTEN_MICROS));
    }
}
