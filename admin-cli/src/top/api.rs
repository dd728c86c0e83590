//! `adminctl top api`: request rates and latencies by operation.

use std::collections::BTreeMap;

use comfy_table::Cell;
use holdfast_types::{
    amount::show_bytes,
    view::{CountersView, OperationCounters},
};
use serde::Serialize;

use super::{pair_samples, rows, silent};
use crate::tables::{number, time};

/// The clients' requests between two samples.
#[derive(Serialize)]
pub(super) struct ApiRates {
    /// The most frequent first.
    operations: Vec<OperationRates>,
    /// The nodes that did not respond to the second sample, each with the error.
    silent: Vec<String>,
}

/// One operation. Rates are per second.
#[derive(Serialize, Default)]
struct OperationRates {
    operation: String,
    requests: f64,
    client_errors: f64,
    server_errors: f64,
    received_bytes: f64,
    sent_bytes: f64,
    in_flight: u64,
    /// The percentiles, as upper bounds of histogram buckets. `None` if there were no requests, or
    /// if the percentile is above the highest bound.
    median_micros: Option<u64>,
    p99_micros: Option<u64>,
    /// The latency histogram: the number of requests by the upper bound of their bucket.
    #[serde(skip)]
    durations: BTreeMap<u64, u64>,
}

pub(super) fn rates(before: &[CountersView], now: &[CountersView]) -> ApiRates {
    let mut all: BTreeMap<&str, OperationRates> = BTreeMap::new();
    for span in pair_samples(before, now) {
        for operation in &span.now.operations {
            let known = span.before.iter().flat_map(|before| &before.operations);
            let mut before = known.filter(|known| known.operation == operation.operation);
            let before = before.next_back().cloned().unwrap_or_default();
            let sum = all.entry(&operation.operation).or_default();
            sum.add(&before, operation, span.seconds, &span.now.duration_bounds);
        }
    }
    let finished = |(name, rates): (&str, OperationRates)| OperationRates {
        operation: name.to_owned(),
        median_micros: percentile_bound(&rates.durations, 50),
        p99_micros: percentile_bound(&rates.durations, 99),
        ..rates
    };
    let mut operations: Vec<OperationRates> = all.into_iter().map(finished).collect();
    operations.retain(|rates| rates.requests > 0.0 || rates.in_flight > 0);
    operations.sort_by(|one, other| other.requests.total_cmp(&one.requests));
    ApiRates { operations, silent: silent(now) }
}

impl OperationRates {
    fn add(
        &mut self,
        before: &OperationCounters,
        now: &OperationCounters,
        seconds: f64,
        bounds: &[u64],
    ) {
        let rate = |figure: fn(&OperationCounters) -> u64| {
            figure(now).saturating_sub(figure(before)) as f64 / seconds
        };
        self.requests += rate(|counters| counters.durations.iter().sum());
        self.client_errors += rate(|counters| counters.client_errors);
        self.server_errors += rate(|counters| counters.server_errors);
        self.received_bytes += rate(|counters| counters.received_bytes);
        self.sent_bytes += rate(|counters| counters.sent_bytes);
        self.in_flight += now.in_flight;
        let bounds = bounds.iter().copied().chain([u64::MAX]);
        for (at, (bound, count)) in bounds.zip(&now.durations).enumerate() {
            let before = before.durations.get(at).copied().unwrap_or_default();
            *self.durations.entry(bound).or_default() += count.saturating_sub(before);
        }
    }
}

/// The lowest bucket bound that covers `percent` of the requests.
fn percentile_bound(durations: &BTreeMap<u64, u64>, percent: u64) -> Option<u64> {
    let wanted = (durations.values().sum::<u64>() * percent).div_ceil(100);
    let mut seen = 0;
    let bound = durations.iter().find(|(_, count)| {
        seen += **count;
        seen >= wanted.max(1)
    });
    bound.map(|(bound, _)| *bound).filter(|bound| *bound < u64::MAX)
}

pub(super) fn text(rates: &ApiRates) -> String {
    let mut rows = rows(&[
        "OPERATION",
        "REQUESTS/S",
        "4XX/S",
        "5XX/S",
        "MEDIAN",
        "P99",
        "IN",
        "OUT",
        "IN FLIGHT",
    ]);
    for row in &rates.operations {
        let longest = || row.durations.keys().rev().nth(1).copied().unwrap_or_default();
        let took = |bound: Option<u64>| match bound {
            Some(bound) => time(bound),
            None if row.requests > 0.0 => format!("over {}", time(longest())),
            None => String::new(),
        };
        let a_second = |bytes: f64| number(format!("{}/s", show_bytes(bytes as u64)));
        rows.add_row([
            Cell::new(&row.operation),
            number(format!("{:.1}", row.requests)),
            number(format!("{:.1}", row.client_errors)),
            number(format!("{:.1}", row.server_errors)),
            number(took(row.median_micros)),
            number(took(row.p99_micros)),
            a_second(row.received_bytes),
            a_second(row.sent_bytes),
            number(row.in_flight),
        ]);
    }
    let silent = rates.silent.iter().map(|node| format!("\nno data from {node}"));
    format!("{rows}{}", silent.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, seconds: u64, operation: &str, durations: [u64; 3]) -> CountersView {
        let operation = OperationCounters {
            operation: operation.to_owned(),
            client_errors: durations[0],
            sent_bytes: durations.iter().sum::<u64>() * 1024,
            durations: durations.to_vec(),
            ..OperationCounters::default()
        };
        CountersView {
            node: name.to_owned(),
            at_micros: seconds * 1_000_000,
            duration_bounds: vec![1_000, 5_000],
            operations: vec![operation],
            ..CountersView::default()
        }
    }

    /// Rates are summed over all nodes, and percentiles ignore requests from before the interval. A
    /// time beyond the last histogram bucket is shown as "over" the highest bound.
    #[test]
    fn requests_of_all_nodes_are_one_sum() {
        let before =
            vec![node("a", 1, "GetObject", [0, 0, 900]), node("b", 1, "GetObject", [0; 3])];
        let now =
            vec![node("a", 3, "GetObject", [60, 0, 900]), node("b", 2, "GetObject", [0, 40, 0])];
        let reported = rates(&before, &now);
        let [row] = &reported.operations[..] else { panic!("one operation") };
        assert_eq!((row.requests, row.client_errors), (70.0, 30.0));
        assert_eq!((row.median_micros, row.p99_micros), (Some(1_000), Some(5_000)));
        let text = text(&reported);
        assert!(text.contains("GetObject") && text.contains("70.0 KiB/s"), "{text}");
        let slow = vec![node("a", 4, "GetObject", [60, 0, 901])];
        let slow = super::text(&rates(&now, &slow));
        assert!(slow.contains("over 5.0 ms"), "{slow}");
        assert!(rates(&now, &now).operations.is_empty(), "nothing was asked for");
    }

    #[test]
    fn shares_of_requests() {
        let of = |counts: [u64; 3], percent| {
            percentile_bound(&[1, 2, u64::MAX].into_iter().zip(counts).collect(), percent)
        };
        assert_eq!(
            [of([99, 1, 0], 99), of([98, 2, 0], 99), of([1, 1, 0], 50)],
            [Some(1), Some(2), Some(1)]
        );
        assert_eq!([of([0, 0, 0], 50), of([1, 0, 9], 50)], [None, None]);
    }
}
