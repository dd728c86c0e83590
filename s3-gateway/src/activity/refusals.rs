//! Counts the refusals that an operator has to fix, so that `adminctl status` can report those
//! that last. Requests that succeed never get here.

use std::collections::BTreeMap;

use holdfast_types::view::{RefusalCause, RefusalSeries};
use parking_lot::Mutex;

/// A series ends after this time without a refusal. It is longer than the pauses between the
/// retries of S3 clients.
const QUIET_MICROS: u64 = 60_000_000;

/// The most series that are kept. Their subjects are existing buckets and keys, whose names are
/// short.
const SERIES_MAX: usize = 64;

/// The number of refusals in a series, and the monotonic times of the first and the last one.
struct SeriesCount {
    requests: u64,
    first: u64,
    last: u64,
}

/// The series that have not ended, by their cause and subject.
#[derive(Default)]
pub(super) struct OngoingRefusals(Mutex<BTreeMap<(RefusalCause, String), SeriesCount>>);

impl SeriesCount {
    const fn is_ongoing(&self, now: u64) -> bool {
        now.saturating_sub(self.last) < QUIET_MICROS
    }
}

impl OngoingRefusals {
    /// Counts a refusal. If the table is full, its shortest series is dropped.
    pub(super) fn count(&self, cause: RefusalCause, subject: &str, now: u64) {
        let mut all = self.0.lock();
        all.retain(|_, series| series.is_ongoing(now));
        let key = (cause, subject.to_owned());
        if all.len() >= SERIES_MAX && !all.contains_key(&key) {
            let shortest = all.iter().min_by_key(|(_, series)| series.requests);
            if let Some(shortest) = shortest.map(|(key, _)| key.clone()) {
                all.remove(&shortest);
            }
        }
        let series = all.entry(key).or_insert(SeriesCount { requests: 0, first: now, last: now });
        series.requests += 1;
        series.last = now;
    }

    pub(super) fn views(&self, now: u64) -> Vec<RefusalSeries> {
        let seconds_since = |micros: u64| now.saturating_sub(micros) / 1_000_000;
        let all = self.0.lock();
        let ongoing = all.iter().filter(|(_, series)| series.is_ongoing(now));
        let views = ongoing.map(|((cause, subject), series)| RefusalSeries {
            cause: *cause,
            subject: subject.clone(),
            requests: series.requests,
            seconds_since_first: seconds_since(series.first),
            seconds_since_last: seconds_since(series.last),
        });
        views.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_of_refusals_ends_after_a_quiet_minute() {
        let refusals = OngoingRefusals::default();
        let count = |seconds: u64| refusals.count(RefusalCause::Quota, "b", seconds * 1_000_000);
        let shown = |seconds: u64| {
            let view = refusals.views(seconds * 1_000_000).pop()?;
            Some((view.requests, view.seconds_since_first, view.seconds_since_last))
        };
        count(0);
        count(50);
        assert_eq!(shown(100), Some((2, 100, 50)));
        assert_eq!(shown(110), None);
        count(110);
        assert_eq!(shown(110), Some((1, 0, 0)));
    }

    #[test]
    fn many_single_refusals_displace_no_longer_series() {
        let refusals = OngoingRefusals::default();
        refusals.count(RefusalCause::Quota, "a", 0);
        refusals.count(RefusalCause::Quota, "a", 0);
        for bucket in 0..1000 {
            refusals.count(RefusalCause::Quota, &format!("b{bucket}"), 0);
        }
        let views = refusals.views(0);
        assert_eq!((views.len(), views[0].requests), (SERIES_MAX, 2));
    }
}
