//! The statistics of one destination at one node.

use holdfast_engine_api::replication::VersionChange;
use holdfast_types::view::FailingKeyView;

use super::error::LOCK_CONFLICT;

/// Enough to show what failing keys have in common.
const FAILING_KEYS_MAX: usize = 20;

/// How long a failure is shown. A change that still fails is retried much sooner, unless another
/// node has taken it over.
const FAILURE_SHOWN_MICROS: u64 = 300_000_000;

/// What this node has sent to a destination since it started.
#[derive(Clone, Default)]
pub struct SendCounters {
    /// Changes that are finished.
    pub sent: u64,
    /// Bytes of the bodies and parts that the destination has accepted.
    pub sent_bytes: u64,
    /// Deliveries that failed. Each may include several attempts.
    pub failed: u64,
    /// The cause of the last failure; empty after a success.
    pub error: String,
    /// The versions that failed recently and have not succeeded since, newest first.
    pub failing_keys: Vec<FailingKeyView>,
    pub(super) error_micros: u64,
}

impl SendCounters {
    /// Whether a failed change was dropped, instead of waiting for a retry.
    #[must_use]
    pub fn was_dropped(failing: &FailingKeyView) -> bool {
        failing.error.starts_with(LOCK_CONFLICT)
    }

    pub(super) fn count_success(&mut self, change: &VersionChange) {
        self.sent += 1;
        self.error.clear();
        self.forget(change);
    }

    /// `change` is `None` if the failure does not depend on the key.
    pub(super) fn count_failure(
        &mut self,
        change: Option<&VersionChange>,
        error: String,
        now: u64,
    ) {
        self.failed += 1;
        self.error.clone_from(&error);
        self.error_micros = now;
        let Some(change) = change else { return };
        self.forget(change);
        let failing = FailingKeyView {
            bucket: change.bucket.clone(),
            key: String::from_utf8_lossy(&change.key).into_owned(),
            version: version_text(change),
            error,
            time_micros: now,
        };
        self.failing_keys.insert(0, failing);
        self.failing_keys.truncate(FAILING_KEYS_MAX);
    }

    pub(super) fn without_old_failures(mut self, now: u64) -> Self {
        let since = now.saturating_sub(FAILURE_SHOWN_MICROS);
        self.failing_keys.retain(|failing| failing.time_micros >= since);
        if self.error_micros < since {
            self.error.clear();
        }
        self
    }

    fn forget(&mut self, change: &VersionChange) {
        self.failing_keys.retain(|failing| {
            change.key != failing.key
                || change.bucket != failing.bucket
                || version_text(change) != failing.version
        });
    }
}

fn version_text(change: &VersionChange) -> String {
    if change.version.is_null() { String::new() } else { change.version.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_keys_are_bounded_and_end_with_a_success_or_with_time() {
        let change = |number: u64| VersionChange {
            key: number.to_string().into(),
            ..VersionChange::default()
        };
        let mut counters = SendCounters::default();
        for number in (0..100).chain([99]) {
            counters.count_failure(Some(&change(number)), "full".to_owned(), number);
        }
        counters.count_success(&change(98));
        assert_eq!(counters.failing_keys.len(), FAILING_KEYS_MAX - 1);
        let shown = counters.without_old_failures(FAILURE_SHOWN_MICROS + 97).failing_keys;
        assert_eq!(shown.iter().map(|it| &*it.key).collect::<Vec<_>>(), ["99", "97"]);
    }
}
