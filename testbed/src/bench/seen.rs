//! What the workers of a load saw. It merges without loss, also when it comes from another machine.

use std::{collections::BTreeMap, time::Duration};

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::{client::OpError, mix::Operation};

/// What was seen.
#[derive(Clone, Serialize, Deserialize)]
pub struct Seen {
    /// Microseconds of each request that succeeded, from when it was due in an open loop.
    #[serde(with = "buckets")]
    pub latency: Histogram<u64>,
    /// The same from when it was sent.
    #[serde(with = "buckets")]
    pub service: Histogram<u64>,
    /// The operations of a mixed run, each by itself.
    #[serde(skip)]
    pub kinds: Vec<(Operation, Self)>,
    /// Requests that succeeded.
    pub operations: u64,
    /// Objects they were about: keys listed or deleted.
    pub objects: u64,
    /// Body bytes.
    pub bytes: u64,
    /// Objects, each request counted by its part within the measured time.
    pub objects_within: f64,
    /// Body bytes, counted in the same way.
    pub bytes_within: f64,
    /// Objects, each request counted by its part after the warm-up.
    pub objects_after_warm_up: f64,
    /// Requests that failed.
    pub errors: u64,
    /// Of these, answers that were wrong.
    pub corrupt: u64,
    /// How many failed for which reason.
    pub error_kinds: BTreeMap<String, u64>,
    /// The first errors that differ, with what the server said.
    pub samples: Vec<String>,
}

/// What one request was about.
#[derive(Clone, Copy)]
pub struct Done {
    /// Objects read, written, listed or deleted.
    pub objects: u64,
    /// Body bytes.
    pub bytes: u64,
}

impl Default for Seen {
    fn default() -> Self {
        let latency = buckets::empty();
        let (operations, objects, bytes, errors, corrupt) = (0, 0, 0, 0, 0);
        let (service, kinds, samples) = (latency.clone(), Vec::new(), Vec::new());
        let error_kinds = BTreeMap::new();
        Self {
            latency,
            service,
            kinds,
            operations,
            objects,
            bytes,
            objects_within: 0.0,
            bytes_within: 0.0,
            objects_after_warm_up: 0.0,
            errors,
            corrupt,
            error_kinds,
            samples,
        }
    }
}

impl Seen {
    /// Errors kept for the report.
    const SAMPLES: usize = 5;

    /// Reasons told apart. S3 has some 80 codes, of which one load meets a few; texts of the operating system
    /// are as few.
    const KINDS_MAX: usize = 32;

    /// A request that was due `late` before it was sent and then `took` so long.
    pub fn record(&mut self, late: Duration, took: Duration, done: Done) {
        let micros = |time: Duration| time.as_micros().try_into().unwrap_or(u64::MAX);
        self.latency.saturating_record(micros(late + took));
        self.service.saturating_record(micros(took));
        self.operations += 1;
        self.objects += done.objects;
        self.bytes += done.bytes;
    }

    /// How much of a request counts for throughput.
    pub(crate) fn record_part(&mut self, part: f64, done: Done) {
        self.objects_within += part * done.objects as f64;
        self.bytes_within += part * done.bytes as f64;
    }

    /// What was seen of one kind of a mixed run.
    pub fn kind(&mut self, operation: Operation) -> &mut Self {
        let place = self.kinds.iter().position(|(kind, _)| *kind == operation);
        let place = place.unwrap_or_else(|| {
            self.kinds.push((operation, Self::default()));
            self.kinds.len() - 1
        });
        &mut self.kinds[place].1
    }

    /// A request that failed.
    pub(crate) fn record_error(&mut self, error: &OpError) {
        self.errors += 1;
        self.corrupt += u64::from(matches!(error, OpError::Corrupt(_)));
        self.count_kind(&error.kind(), 1);
        self.keep_sample(&error.to_string());
    }

    fn keep_sample(&mut self, text: &str) {
        if self.samples.len() < Self::SAMPLES && !self.samples.iter().any(|known| known == text) {
            self.samples.push(text.to_owned());
        }
    }

    fn count_kind(&mut self, kind: &str, count: u64) {
        let is_known = self.error_kinds.contains_key(kind);
        let kind =
            if is_known || self.error_kinds.len() < Self::KINDS_MAX { kind } else { "other" };
        *self.error_kinds.entry(kind.to_owned()).or_default() += count;
    }

    /// Adds what another worker or another machine saw.
    pub fn merge(&mut self, other: &Self) {
        self.latency.add(&other.latency).expect("both histograms have one range");
        self.service.add(&other.service).expect("both histograms have one range");
        for (operation, seen) in &other.kinds {
            self.kind(*operation).merge(seen);
        }
        self.operations += other.operations;
        self.objects += other.objects;
        self.bytes += other.bytes;
        self.objects_within += other.objects_within;
        self.bytes_within += other.bytes_within;
        self.objects_after_warm_up += other.objects_after_warm_up;
        self.errors += other.errors;
        self.corrupt += other.corrupt;
        for (kind, count) in &other.error_kinds {
            self.count_kind(kind, *count);
        }
        other.samples.iter().for_each(|text| self.keep_sample(text));
    }
}

/// A histogram as pairs: a latency in microseconds, and how many requests took it. Only what is counted is written,
/// and each pair finds its bucket again, so nothing is lost.
pub mod buckets {
    use hdrhistogram::Histogram;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de::Error as _};

    /// The longest latency told apart: no request outlives the client's patience of a minute.
    const MICROS_MAX: u64 = 3_600_000_000;

    /// One without a request.
    pub fn empty() -> Histogram<u64> {
        // Three digits are enough to tell 1.00 ms from 1.01 ms. The bounds are fixed: a histogram that
        // grows as needed does not grow on `saturating_record`.
        Histogram::new_with_bounds(1, MICROS_MAX, 3)
            .expect("1 to an hour in 3 significant digits is allowed")
    }

    /// Writes the pairs.
    pub fn serialize<S: Serializer>(
        histogram: &Histogram<u64>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let counted = histogram.iter_recorded();
        let pairs = counted.map(|step| (step.value_iterated_to(), step.count_at_value()));
        pairs.collect::<Vec<_>>().serialize(serializer)
    }

    /// Reads the pairs.
    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Histogram<u64>, D::Error> {
        let mut histogram = empty();
        for (micros, count) in Vec::<(u64, u64)>::deserialize(deserializer)? {
            histogram.record_n(micros, count).map_err(D::Error::custom)?;
        }
        Ok(histogram)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: latencies of any length are kept, over several workers. A run against a real server showed
    /// none above 2 ms: the histogram did not grow. Method: microseconds to a minute, merged.
    #[test]
    fn latencies_are_kept() {
        let mut all = Seen::default();
        for millis in [1_u64, 20, 60_000] {
            let mut one = Seen::default();
            let half = Duration::from_micros(millis * 500);
            one.record(half, half, Done { objects: 1, bytes: 10 });
            all.merge(&one);
        }
        let near = |quantile, millis: u64| {
            let micros = all.latency.value_at_quantile(quantile);
            micros.abs_diff(millis * 1_000) <= millis
        };
        assert!(near(0.3, 1) && near(0.5, 20) && near(1.0, 60_000), "{:?}", all.latency.max());
        assert_eq!((all.operations, all.objects, all.bytes), (3, 3, 30));
    }

    /// Goal: what comes over the network equals what was sent, to the last request. Method: latencies over the
    /// whole range, among them those beyond it; as text and back.
    #[test]
    fn nothing_is_lost_on_the_way() {
        let mut seen = Seen::default();
        for step in 0..20_000_u64 {
            let took = Duration::from_micros(step * step * 17 % 4_000_000_000);
            seen.record(Duration::ZERO, took, Done { objects: 1, bytes: 2 });
        }
        seen.record_error(&OpError::Corrupt("k: differs".to_owned()));
        let text = serde_json::to_string(&seen).expect("JSON");
        let back: Seen = serde_json::from_str(&text).expect("the same");
        assert!(back.latency == seen.latency && back.service == seen.service);
        assert_eq!((back.operations, back.errors, back.bytes), (20_000, 1, 40_000));
        assert_eq!(back.latency.max(), seen.latency.max());
        assert_eq!(back.error_kinds, [("wrong answer".to_owned(), 1)].into());
        let beyond = text.replacen("\"latency\":[[", "\"latency\":[[9000000000000,1],[", 1);
        assert!(serde_json::from_str::<Seen>(&beyond).is_err(), "no latency is as long");
    }

    /// Goal: errors are counted by their reasons, however many there are. Method: more reasons than are told
    /// apart, from two workers.
    #[test]
    fn reasons_are_bounded() {
        let (mut one, mut two) = (Seen::default(), Seen::default());
        for number in 0..40 {
            one.record_error(&OpError::Transport(format!("reason {number}")));
            two.record_error(&OpError::Transport("reason 1".to_owned()));
        }
        one.merge(&two);
        assert_eq!(
            (one.errors, one.error_kinds["reason 1"], one.error_kinds["other"]),
            (80, 41, 8)
        );
        assert_eq!((one.error_kinds.len(), one.samples.len()), (33, 5));
        two.merge(&one);
        let first = [1, 0, 2, 3, 4].map(|number| format!("reason {number}"));
        assert_eq!(two.samples, first, "each reason stands once");
    }
}
