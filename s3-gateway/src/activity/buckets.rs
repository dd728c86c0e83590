//! Request counters for each bucket and operation.
//!
//! A bucket is tracked from its first successful request until it is deleted through this node.
//! Requests for guessed names fail, and so use no memory.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::RwLock;

use crate::activity::{CLIENT_LEFT, counters::RequestOutcome};

/// The most buckets that are tracked. Requests to others are counted only by operation. For
/// comparison, MinIO tracks 100.
const BUCKETS_MAX: usize = 1_000;

/// The operation that ends the tracking of a bucket.
const DELETE_BUCKET: &str = "DeleteBucket";

/// The upper bounds, in seconds, of the histogram of times to first byte. An extra last counter
/// takes all longer times.
pub const SECONDS_MAX: [f64; 8] = [0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// The counters of one operation in one bucket.
#[derive(Default)]
pub struct BucketCounters {
    /// Requests in flight, except `DeleteBucket` and those that began before these counters
    /// existed.
    pub in_flight: AtomicU64,
    /// Requests that have ended.
    pub requests: AtomicU64,
    /// Requests that got a 4xx.
    pub client_errors: AtomicU64,
    /// Bytes of the requests' bodies.
    pub received_bytes: AtomicU64,
    /// Bytes of the responses' bodies.
    pub sent_bytes: AtomicU64,
    first_byte: [AtomicU64; SECONDS_MAX.len() + 1],
}

impl BucketCounters {
    /// The cumulative counts of times to first byte: one for each bound of [`SECONDS_MAX`], then
    /// the total.
    #[must_use]
    pub fn first_byte(&self) -> [u64; SECONDS_MAX.len() + 1] {
        let mut sum = 0;
        std::array::from_fn(|at| {
            sum += self.first_byte[at].load(Relaxed);
            sum
        })
    }
}

/// The counters of one operation in one bucket, with the names of both.
pub struct BucketRow {
    /// The bucket.
    pub bucket: String,
    /// S3's name of the operation.
    pub operation: &'static str,
    /// Its counters.
    pub counters: Arc<BucketCounters>,
}

type ByOperation = BTreeMap<&'static str, Arc<BucketCounters>>;

/// The counters of all tracked buckets.
#[derive(Default)]
pub(super) struct CountedBuckets(RwLock<HashMap<String, ByOperation>>);

/// Where a request is counted when it ends.
pub(super) enum BucketSlot {
    /// In the existing counters of its bucket and operation.
    Known(Arc<BucketCounters>),
    /// In counters that are looked up or created at the end, for the bucket of this name.
    New(String),
}

impl CountedBuckets {
    /// Starts counting a request, which must be ended with [`Self::count`]. Returns `None` if its
    /// bucket is not tracked and the table is full.
    pub(super) fn place(&self, bucket: &str, operation: &'static str) -> Option<BucketSlot> {
        let buckets = self.0.read();
        let operations = buckets.get(bucket);
        if operations.is_none() && buckets.len() >= BUCKETS_MAX {
            return None;
        }
        let operations = operations.filter(|_| operation != DELETE_BUCKET);
        let known = operations.and_then(|operations| operations.get(operation));
        let Some(known) = known else { return Some(BucketSlot::New(bucket.to_owned())) };
        known.in_flight.fetch_add(1, Relaxed);
        Some(BucketSlot::Known(known.clone()))
    }

    pub(super) fn count(
        &self,
        place: &BucketSlot,
        operation: &'static str,
        outcome: &RequestOutcome,
    ) {
        let counters = match place {
            BucketSlot::Known(counters) => {
                counters.in_flight.fetch_sub(1, Relaxed);
                Some(counters.clone())
            }
            BucketSlot::New(bucket) => self.enter(bucket, operation, outcome.status < 400),
        };
        let Some(counters) = counters else { return };
        counters.requests.fetch_add(1, Relaxed);
        if (400..CLIENT_LEFT).contains(&outcome.status) {
            counters.client_errors.fetch_add(1, Relaxed);
        }
        counters.received_bytes.fetch_add(outcome.received_bytes, Relaxed);
        counters.sent_bytes.fetch_add(outcome.sent_bytes, Relaxed);
        if let Some(micros) = outcome.first_byte_micros {
            let at = SECONDS_MAX.partition_point(|max| *max < micros as f64 / 1e6);
            counters.first_byte[at].fetch_add(1, Relaxed);
        }
    }

    /// Finds or creates the counters for a [`BucketSlot::New`]. Returns `None` if the bucket is not
    /// to be tracked, or was just deleted.
    fn enter(
        &self,
        bucket: &str,
        operation: &'static str,
        has_succeeded: bool,
    ) -> Option<Arc<BucketCounters>> {
        let mut buckets = self.0.write();
        if has_succeeded && operation == DELETE_BUCKET {
            buckets.remove(bucket);
            return None;
        }
        let has_own_counters =
            buckets.contains_key(bucket) || (has_succeeded && buckets.len() < BUCKETS_MAX);
        let counters = || {
            let operations = buckets.entry(bucket.to_owned()).or_default();
            operations.entry(operation).or_default().clone()
        };
        has_own_counters.then(counters)
    }

    pub(super) fn rows(&self) -> Vec<BucketRow> {
        let buckets = self.0.read();
        let rows = buckets.iter().flat_map(|(bucket, operations)| {
            operations.iter().map(|(operation, counters)| BucketRow {
                bucket: bucket.clone(),
                operation,
                counters: counters.clone(),
            })
        });
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A bucket is tracked only from its first successful request until its deletion, and only up
    /// to [`BUCKETS_MAX`] buckets are tracked.
    #[test]
    fn what_is_no_bucket_is_not_counted() {
        let buckets = CountedBuckets::default();
        let ask = |bucket: &str, operation, status| {
            let Some(place) = buckets.place(bucket, operation) else { return };
            let (received_bytes, sent_bytes) = (10, 1);
            let (first_byte_micros, duration_micros) = (None, 0);
            let outcome = RequestOutcome {
                status,
                received_bytes,
                sent_bytes,
                first_byte_micros,
                duration_micros,
            };
            buckets.count(&place, operation, &outcome);
        };
        let counted = || {
            let rows = buckets.rows().into_iter();
            let each = |row: BucketRow| {
                let BucketCounters { requests, client_errors, .. } = &*row.counters;
                (row.operation, requests.load(Relaxed), client_errors.load(Relaxed))
            };
            rows.map(each).collect::<Vec<_>>()
        };
        ask("guess", "GetObject", 404);
        assert_eq!(counted(), []);
        ask("there", "PutObject", 200);
        ask("there", "PutObject", 412);
        ask("there", "GetObject", 404);
        assert_eq!(counted(), [("GetObject", 1, 1), ("PutObject", 2, 1)]);
        ask("there", "GetObject", CLIENT_LEFT);
        assert_eq!(counted()[0], ("GetObject", 2, 1), "a canceled request is not a 4xx");
        ask("there", DELETE_BUCKET, 409);
        assert_eq!(counted().len(), 3);
        ask("there", DELETE_BUCKET, 204);
        assert_eq!(counted(), [], "also after a deletion that was refused");
        (0..=BUCKETS_MAX).for_each(|n| ask(&n.to_string(), "PutObject", 200));
        assert_eq!(counted().len(), BUCKETS_MAX);
    }

    /// Requests count as in flight until they end, and their times to first byte are recorded. The
    /// first request creates the bucket's counters, and two more then run at once.
    #[test]
    fn requests_are_in_flight_until_they_end() {
        let buckets = CountedBuckets::default();
        let end = |place: &BucketSlot, first_byte_micros| {
            let (status, received_bytes, sent_bytes, duration_micros) = (200, 0, 0, 0);
            let outcome = RequestOutcome {
                status,
                received_bytes,
                sent_bytes,
                first_byte_micros,
                duration_micros,
            };
            buckets.count(place, "GetObject", &outcome);
        };
        let begin = || buckets.place("there", "GetObject").expect("there is room");
        end(&begin(), Some(50_000));
        let counters = buckets.rows().remove(0).counters;
        let both = [begin(), begin()];
        assert_eq!(counters.in_flight.load(Relaxed), 2);
        end(&both[0], Some(11_000_000));
        end(&both[1], None);
        assert_eq!(counters.in_flight.load(Relaxed), 0);
        assert_eq!(counters.first_byte(), [1, 1, 1, 1, 1, 1, 1, 1, 2]);
    }
}
