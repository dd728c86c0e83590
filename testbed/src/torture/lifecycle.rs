//! A lifecycle rule in the bucket with object lock. It must delete every version that is due, and
//! none that is too young, locked or outside its prefix.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use http::{Method, StatusCode};
use rand::Rng as _;

use super::{
    client::{Shared, Worker},
    outcome::Outcome,
    resources::request,
    versions::{BUCKET, checksum},
};
use crate::bench::client::{Client, Payload, Target};

/// The length of a day, which the nodes get as `HOLDFAST_SCALE`.
pub(crate) const DAY: Duration = Duration::from_secs(10);

/// Each of the rule's two steps takes up to two days, and an outage pauses it for another day.
const EXPIRED_WITHIN_DAYS: u32 = 8;

/// Expires the current and noncurrent versions under `due/` after a day.
pub(crate) const RULES: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status>\
    <Filter><Prefix>due/</Prefix></Filter><Expiration><Days>1</Days></Expiration>\
    <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>\
    </Rule></LifecycleConfiguration>";

const EXPIRING: &str = "due/plain/";
const LOCKED: &str = "due/locked/";
const KEPT: &str = "kept/";

/// An acknowledged object. Each key is written once.
struct Written {
    key: String,
    version: String,
    sent: Instant,
}

/// The client that writes and watches the objects.
pub(crate) struct Lifecycle {
    worker: Worker,
    written: Vec<Written>,
}

impl Lifecycle {
    /// Gives the bucket its rule.
    pub(crate) async fn create(shared: &Arc<Shared>, seed: u64) -> Result<Self> {
        let target = Target { bucket: BUCKET.to_owned(), ..shared.targets[0].clone() };
        Client::new(target).configure("lifecycle", RULES.to_owned()).await?;
        let worker = Worker::new(shared.clone(), seed, 9_000).of_bucket(BUCKET);
        Ok(Self { worker, written: Vec::new() })
    }

    /// Works until `end`.
    pub(crate) async fn work(mut self, end: Instant) -> Self {
        let mut number = 0;
        while self.worker.shared.pace.admit(end).await {
            number += 1;
            if self.written.is_empty() || self.worker.random.random_ratio(1, 3) {
                self.write(number).await;
            } else {
                let index = self.worker.random.random_range(0..self.written.len());
                self.read(index).await;
            }
        }
        self
    }

    async fn write(&mut self, number: u32) {
        let prefix = [EXPIRING, EXPIRING, LOCKED, KEPT][self.worker.random.random_range(0..4)];
        let key = format!("{prefix}{number:04}");
        let mut headers = vec![checksum(key.as_bytes())];
        if prefix == LOCKED {
            headers.push(("x-amz-object-lock-legal-hold", "ON".to_owned()));
        }
        let body = Payload::Whole(Some(key.clone().into()));
        let sent = Instant::now();
        let outcome = self.worker.ask(None, Method::PUT, &key, &[], &headers, body).await;
        let Outcome::Answered { answer, .. } = outcome else { return };
        match answer.version {
            Some(version) => self.written.push(Written { key, version, sent }),
            None => self.worker.shared.book.violation(format!("PUT {key}: {}", answer.message)),
        }
    }

    async fn read(&mut self, index: usize) {
        let Written { key, version, sent } = &self.written[index];
        // A lock protects the version, but does not prevent a delete marker above it.
        let query = Vec::from_iter(key.starts_with(LOCKED).then_some(("versionId", &**version)));
        let outcome = self.worker.ask(None, Method::GET, key, &query, &[], Payload::EMPTY).await;
        let Outcome::Answered { answer, .. } = outcome else { return };
        let age = sent.elapsed();
        let is_due = key.starts_with(EXPIRING) && age + 2 * self.worker.shared.mix.skew >= DAY;
        if answer.body != key.as_bytes() && !(is_due && answer.status == StatusCode::NOT_FOUND) {
            let what = format!("lifecycle: {key} returned {} at the age of {age:?}", answer.status);
            self.worker.shared.book.violation(what);
        }
    }

    /// Waits until the rule has deleted all that is due, and reads the rest.
    pub(crate) async fn check(mut self) -> Result<()> {
        let end = Instant::now() + EXPIRED_WITHIN_DAYS * DAY;
        loop {
            let query = [("versions", ""), ("prefix", EXPIRING)];
            let left = request(&mut self.worker, Method::GET, "", &query).await?.texts("Version");
            if left.is_empty() {
                break;
            }
            ensure!(Instant::now() < end, "lifecycle has not deleted {left:?}");
            tokio::time::sleep(DAY / 4).await;
        }
        for index in 0..self.written.len() {
            self.read(index).await;
        }
        Ok(())
    }
}
