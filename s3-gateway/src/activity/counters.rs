//! Counters of one operation: requests by status, bytes, and times as histograms.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Upper bounds of the histograms' buckets in seconds, including all of MinIO's bounds
/// ([`super::buckets::SECONDS_MAX`]). An extra last bucket takes all longer times.
pub const SECONDS_MAX: [f64; 17] = [
    0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.25, 0.5, 1.0, 2.0, 2.5, 5.0, 10.0, 30.0,
    60.0,
];

/// A histogram of request times.
#[derive(Default)]
pub struct TimeHistogram {
    buckets: [AtomicU64; SECONDS_MAX.len() + 1],
    micros: AtomicU64,
}

impl TimeHistogram {
    /// Records one time.
    pub fn add(&self, micros: u64) {
        let seconds = micros as f64 / 1e6;
        self.buckets[SECONDS_MAX.partition_point(|max| *max < seconds)].fetch_add(1, Relaxed);
        self.micros.fetch_add(micros, Relaxed);
    }

    /// The cumulative counts: one for each bound of [`SECONDS_MAX`], then the total.
    #[must_use]
    pub fn cumulative(&self) -> [u64; SECONDS_MAX.len() + 1] {
        let mut sum = 0;
        std::array::from_fn(|at| {
            sum += self.buckets[at].load(Relaxed);
            sum
        })
    }

    /// The sum of all times, in seconds.
    #[must_use]
    pub fn seconds(&self) -> f64 {
        self.micros.load(Relaxed) as f64 / 1e6
    }
}

/// How a request ended.
pub(crate) struct RequestOutcome {
    pub(crate) status: u16,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    /// `None` when there was no response.
    pub(crate) first_byte_micros: Option<u64>,
    pub(crate) duration_micros: u64,
}

/// The counters of one operation.
#[derive(Default)]
pub struct RequestCounters {
    /// Requests in flight.
    pub in_flight: AtomicU64,
    /// Requests that succeeded, redirects included.
    pub succeeded: AtomicU64,
    /// Requests that got a 4xx.
    pub client_errors: AtomicU64,
    /// Requests that got a 5xx.
    pub server_errors: AtomicU64,
    /// Requests whose client left before there was a response.
    pub canceled: AtomicU64,
    /// Bytes of the requests' bodies.
    pub received_bytes: AtomicU64,
    /// Bytes of the responses' bodies.
    pub sent_bytes: AtomicU64,
    /// The time until the response's headers were ready.
    pub first_byte: TimeHistogram,
    /// The time until the response had been sent.
    pub duration: TimeHistogram,
}

impl RequestCounters {
    pub(crate) fn enter(&self) {
        self.in_flight.fetch_add(1, Relaxed);
    }

    pub(crate) fn leave(&self, outcome: &RequestOutcome) {
        let of_status = match outcome.status {
            super::CLIENT_LEFT => &self.canceled,
            500.. => &self.server_errors,
            400.. => &self.client_errors,
            _ => &self.succeeded,
        };
        of_status.fetch_add(1, Relaxed);
        self.received_bytes.fetch_add(outcome.received_bytes, Relaxed);
        self.sent_bytes.fetch_add(outcome.sent_bytes, Relaxed);
        if let Some(micros) = outcome.first_byte_micros {
            self.first_byte.add(micros);
        }
        self.duration.add(outcome.duration_micros);
        self.in_flight.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time is counted in the first bucket whose bound it does not exceed.
    #[test]
    fn times_fall_into_their_buckets() {
        let times = TimeHistogram::default();
        for micros in [0, 1_000, 1_001, 60_000_000, 60_000_001] {
            times.add(micros);
        }
        let counted = times.cumulative();
        assert_eq!((counted[0], counted[1], counted[15]), (2, 3, 3));
        assert_eq!((counted[16], counted[17]), (4, 5));
        assert!((times.seconds() - 120.002_002).abs() < 1e-9);
    }
}
