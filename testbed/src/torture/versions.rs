//! Clients of a bucket with versioning and object lock. They write, read, list, lock and delete
//! versions, and record the responses for [`checker::versions`](super::checker::versions).

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use base64::Engine as _;
use bytes::Bytes;
use http::{Method, StatusCode};
use rand::{Rng as _, seq::IndexedRandom as _};
use sha2::{Digest as _, Sha256};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{
    checker::{
        Event,
        versions::{self, NEVER, Version, VersionOp},
    },
    client::{Shared, Worker},
    outcome::{Outcome, as_error},
};
use crate::bench::{ask::Answer, client::Payload};

pub(super) const BUCKET: &str = "torture-versions";

/// After this many operations the clients move on to new keys, so that histories stay short.
const OPERATIONS_A_ROUND: u64 = 240;

/// Governance retention outlasts any run. Only the leak check bypasses it.
const GOVERNANCE: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The bucket is created, or emptied, within this time.
const RETRY_WITHIN: Duration = Duration::from_secs(150);

type Headers = Vec<(&'static str, String)>;

/// The histories of all keys of the bucket.
pub(crate) struct VersionBook {
    shared: Arc<Shared>,
    /// The number of clients. Without any there is no bucket.
    clients: u64,
    histories: Mutex<BTreeMap<String, Vec<Event<VersionOp>>>>,
    operations: AtomicU64,
    /// Objects that were begun, by key.
    writes: Mutex<BTreeMap<String, u64>>,
}

/// What the clients of versions did.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct VersionCounts {
    /// Keys.
    pub keys: usize,
    /// Versions and delete markers that were acknowledged.
    pub written: usize,
    /// Deletes by version ID that were acknowledged.
    pub deleted: usize,
    /// Deletes that a lock refused.
    pub refused: usize,
}

impl VersionBook {
    /// Creates the bucket.
    pub async fn create(shared: &Arc<Shared>, clients: u64) -> Result<Arc<Self>> {
        let book = Arc::new(Self {
            shared: shared.clone(),
            clients,
            histories: Mutex::default(),
            operations: AtomicU64::new(0),
            writes: Mutex::default(),
        });
        if clients == 0 {
            return Ok(book);
        }
        let mut client = book.client(0, 0);
        let lock = vec![("x-amz-bucket-object-lock-enabled", "true".to_owned())];
        let end = Instant::now() + RETRY_WITHIN;
        while Instant::now() < end {
            let outcome = client.send(Method::PUT, "", &[], lock.clone(), Bytes::new()).await;
            match outcome {
                Outcome::Answered { answer, .. } if answer.status.is_success() => return Ok(book),
                Outcome::Answered { answer, .. } if answer.code == "BucketAlreadyOwnedByYou" => {
                    return Ok(book);
                }
                Outcome::Answered { answer, .. } => {
                    bail!("create a bucket with object lock: {}", answer.message)
                }
                _ => tokio::time::sleep(Duration::from_millis(200)).await,
            }
        }
        bail!("cannot create a bucket with object lock")
    }

    /// Runs the clients until `end`.
    pub async fn run(self: Arc<Self>, seed: u64, end: Instant) {
        let start = |number| tokio::spawn(self.client(seed, number).work(end));
        for client in (0..self.clients).map(start).collect::<Vec<_>>() {
            client.await.expect("clients do not panic");
        }
    }

    fn client(self: &Arc<Self>, seed: u64, number: u64) -> VersionClient {
        let worker = Worker::new(self.shared.clone(), seed, 7_000 + number).of_bucket(BUCKET);
        VersionClient { book: self.clone(), worker, node: None }
    }

    fn histories(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Event<VersionOp>>>> {
        self.histories.lock().expect("clients do not panic")
    }

    /// The versions of a key that a client has seen, deleted ones included.
    fn known(&self, key: &str) -> Vec<Version> {
        let histories = self.histories();
        let seen = histories.get(key).into_iter().flatten().flat_map(|event| event.op.versions());
        let by_id: BTreeMap<_, _> = seen.map(|version| (version.id.clone(), version)).collect();
        by_id.into_values().collect()
    }

    fn last_written(&self, key: &str) -> Option<Version> {
        self.histories().get(key)?.iter().rev().find_map(|event| match &event.op {
            VersionOp::Write { id: Some(id), size, .. } => {
                Some(Version { id: id.clone(), size: *size })
            }
            _ => None,
        })
    }

    /// Lists every key at every node, reads every version, and checks all histories.
    pub async fn check_all(self: &Arc<Self>, seed: u64) -> VersionCounts {
        let keys: Vec<String> = self.histories().keys().cloned().collect();
        let mut client = self.client(seed, 999);
        for key in &keys {
            for node in self.shared.nodes() {
                client.node = Some(node);
                client.list(key).await;
                client.get(key, None).await;
            }
            client.node = None;
            for version in self.known(key) {
                client.get(key, Some(&version.id)).await;
            }
        }
        let histories = self.histories();
        for (key, history) in histories.iter() {
            if let Err(what) = versions::check(history) {
                self.shared.book.violation(format!("{BUCKET}/{key}: {what}"));
            }
        }
        let count = |is_counted: fn(&VersionOp) -> bool| {
            let events = histories.values().flatten();
            events.filter(|event| event.returned.is_some() && is_counted(&event.op)).count()
        };
        VersionCounts {
            keys: keys.len(),
            written: count(|op| matches!(op, VersionOp::Write { .. })),
            deleted: count(|op| matches!(op, VersionOp::Delete(_))),
            refused: count(|op| matches!(op, VersionOp::Refused(_))),
        }
    }

    /// Deletes every upload and version, locked ones too, and returns the size of the versions.
    pub async fn empty(self: &Arc<Self>) -> Result<u64> {
        if self.clients == 0 {
            return Ok(0);
        }
        let mut client = self.client(0, 998);
        let mut sizes = BTreeMap::new();
        let mut is_retry = false;
        let end = Instant::now() + RETRY_WITHIN;
        while Instant::now() < end {
            let has_uploads = client.abort_uploads().await;
            let Some(page) = client.page(&[("versions", "")]).await else { continue };
            let entries = entries_of(&page);
            if entries.is_empty() && !has_uploads {
                return Ok(sizes.values().sum());
            }
            for Listed { key, version, .. } in entries {
                if version.size.is_some() && is_retry {
                    client.hold(&key, &version.id, false).await;
                }
                let query = [("versionId", version.id.as_str())];
                let bypass = vec![("x-amz-bypass-governance-retention", "true".to_owned())];
                client.send(Method::DELETE, &key, &query, bypass, Bytes::new()).await;
                sizes.insert((key, version.id), version.size.unwrap_or(0));
            }
            if is_retry {
                // Compliance retention may take some more seconds to end.
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            is_retry = true;
        }
        bail!("the versions in {BUCKET} cannot all be deleted after the run")
    }
}

/// One client of the bucket.
struct VersionClient {
    book: Arc<VersionBook>,
    worker: Worker,
    /// The node that gets its requests; any node if `None`.
    node: Option<usize>,
}

impl VersionClient {
    /// Works until `end`.
    async fn work(mut self, end: Instant) {
        let mix = self.book.shared.mix;
        while self.book.shared.pace.admit(end).await {
            let round = self.book.operations.fetch_add(1, Ordering::Relaxed) / OPERATIONS_A_ROUND;
            let key =
                format!("r{round:05}-{}", self.worker.random.random_range(0..mix.versioned_keys));
            let known = self.book.known(&key);
            // Clients often pick the newest version, so that they compete for it.
            let known = match self.worker.random.random() {
                true => self.book.last_written(&key),
                false => known.choose(&mut self.worker.random).cloned(),
            };
            let Some(Version { id, size }) = known else {
                self.put(&key, end).await;
                continue;
            };
            match self.worker.random.random_range(0..100) {
                0..22 => self.put(&key, end).await,
                22..25 => self.upload(&key).await,
                25..31 => self.write_marker(&key).await,
                31..51 => self.delete(&key, &id).await,
                51..56 if mix.has_locks && size.is_some() => self.hold(&key, &id, true).await,
                56..61 if mix.has_locks && size.is_some() => self.hold(&key, &id, false).await,
                80.. if !mix.has_version_reads => self.delete(&key, &id).await,
                _ if !mix.has_version_reads => self.put(&key, end).await,
                61..75 => self.get(&key, Some(&id)).await,
                75..85 => self.list(&key).await,
                _ => self.get(&key, None).await,
            }
        }
    }

    /// Sends a request. A body gets the checksum that S3 requires with lock settings.
    async fn send(
        &mut self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        mut headers: Headers,
        body: Bytes,
    ) -> Outcome {
        let is_upload = query.iter().any(|(name, _)| *name == "uploadId");
        if !body.is_empty() && !is_upload {
            headers.push(checksum(&body));
        }
        let payload = Payload::Whole((!body.is_empty()).then_some(body));
        self.worker.ask(self.node, method, key, query, &headers, payload).await
    }

    fn record(&self, key: &str, called: u64, returned: Option<u64>, op: VersionOp) {
        let event = Event { called, returned, op };
        self.book.histories().entry(key.to_owned()).or_default().push(event);
    }

    fn violation(&self, key: &str, what: &str) {
        let node = self.worker.node + 1;
        self.worker.shared.book.violation(format!("{BUCKET}/{key}: node {node}: {what}"));
    }

    fn unexpected(&self, key: &str, request: &str, answer: &Answer) {
        let Answer { status, code, message, .. } = answer;
        self.violation(key, &format!("{request} got {status} {code}: {message}"));
    }

    /// Records a request that changes something. `answered` reads a response; `unknown` is
    /// recorded when there is none that gives the outcome.
    fn record_change(
        &self,
        key: &str,
        outcome: Outcome,
        unknown: VersionOp,
        answered: impl FnOnce(&Answer) -> Option<VersionOp>,
    ) {
        match outcome {
            Outcome::NotSent => {}
            Outcome::Unknown { called, .. } => self.record(key, called, None, unknown),
            Outcome::Answered { called, answer, .. } if answer.status == StatusCode::CONFLICT => {
                self.record(key, called, None, unknown);
            }
            Outcome::Answered { called, returned, answer } => match answered(&answer) {
                Some(op) => self.record(key, called, Some(returned), op),
                None => self.unexpected(key, &format!("{unknown:?}"), &answer),
            },
        }
    }

    fn record_write(&self, key: &str, outcome: Outcome, size: Option<u64>, retained_until: u64) {
        let write = |id| VersionOp::Write { size, id, retained_until };
        self.record_change(key, outcome, write(None), |answer| {
            answer.version.clone().filter(|_| answer.status.is_success()).map(Some).map(write)
        });
    }

    /// The bytes of a new object, whose size no other object of its key has.
    fn content(&mut self, key: &str) -> Bytes {
        let mut writes = self.book.writes.lock().expect("clients do not panic");
        let number = writes.entry(key.to_owned()).or_default();
        *number += 1;
        // The number is the size's remainder, because a key has at most one round of writes.
        let size = self.worker.size().next_multiple_of(OPERATIONS_A_ROUND) + *number;
        drop(writes);
        content_of(&self.worker.shared, key, size)
    }

    async fn put(&mut self, key: &str, end: Instant) {
        // No compliance retention outlasts the run, so that the leak check can delete all.
        let longest = self.book.shared.mix.compliance_max;
        let left = end.saturating_duration_since(Instant::now()).min(longest);
        let now = self.worker.shared.book.now();
        let date = self.book.shared.targets[0].host.now();
        let (mut headers, retained_until) = match self.worker.random.random_range(0..10) {
            _ if !self.book.shared.mix.has_locks => (Vec::new(), 0),
            0 => (retention("GOVERNANCE", date + GOVERNANCE), NEVER),
            1 if left > longest / 6 => (
                retention("COMPLIANCE", date + left + self.book.shared.mix.skew),
                now + left.as_micros() as u64,
            ),
            _ => (Vec::new(), 0),
        };
        headers.extend(self.worker.encryption());
        let body = self.content(key);
        let size = body.len() as u64;
        match self.send(Method::PUT, key, &[], headers, body).await {
            // A paused node may get to the request after the date has passed.
            Outcome::Answered { returned, answer, .. }
                if answer.status == StatusCode::BAD_REQUEST
                    && (1..returned).contains(&retained_until) => {}
            outcome => self.record_write(key, outcome, Some(size), retained_until),
        }
    }

    /// A multipart upload of one part. It is abandoned if a step fails.
    async fn upload(&mut self, key: &str) {
        let created = self.send(Method::POST, key, &[("uploads", "")], Vec::new(), Bytes::new());
        let Outcome::Answered { answer, .. } = created.await else { return };
        let Some(upload) = answer.texts("UploadId").pop() else {
            return self.unexpected(key, "CreateMultipartUpload", &answer);
        };
        let body = self.content(key);
        let size = body.len() as u64;
        let query = [("uploadId", upload.as_str()), ("partNumber", "1")];
        let sent = self.send(Method::PUT, key, &query, Vec::new(), body).await;
        let Outcome::Answered { answer, .. } = sent else { return };
        let Some(etag) = &answer.etag else { return self.unexpected(key, "UploadPart", &answer) };
        let parts = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>\
             </CompleteMultipartUpload>"
        );
        let outcome = self.send(Method::POST, key, &query[..1], Vec::new(), parts.into()).await;
        match as_error(outcome) {
            // The headers of a slow completion are sent before its version is known.
            Outcome::Answered { called, answer, .. }
                if answer.status.is_success() && answer.version.is_none() =>
            {
                let op = VersionOp::Write { size: Some(size), id: None, retained_until: 0 };
                self.record(key, called, None, op);
            }
            outcome => self.record_write(key, outcome, Some(size), 0),
        }
    }

    async fn write_marker(&mut self, key: &str) {
        let outcome = self.send(Method::DELETE, key, &[], Vec::new(), Bytes::new()).await;
        self.record_write(key, outcome, None, 0);
    }

    async fn delete(&mut self, key: &str, id: &str) {
        let query = [("versionId", id)];
        let outcome = self.send(Method::DELETE, key, &query, Vec::new(), Bytes::new()).await;
        let delete = VersionOp::Delete(id.to_owned());
        self.record_change(key, outcome, delete.clone(), |answer| match answer.status {
            StatusCode::NO_CONTENT => Some(delete),
            StatusCode::FORBIDDEN => Some(VersionOp::Refused(id.to_owned())),
            _ => None,
        });
    }

    async fn hold(&mut self, key: &str, id: &str, is_on: bool) {
        let (status, op) = match is_on {
            true => ("ON", VersionOp::Hold(id.to_owned())),
            false => ("OFF", VersionOp::Release(id.to_owned())),
        };
        let body = format!("<LegalHold><Status>{status}</Status></LegalHold>");
        let query = [("legal-hold", ""), ("versionId", id)];
        let outcome = self.send(Method::PUT, key, &query, Vec::new(), body.into()).await;
        self.record_change(key, outcome, op.clone(), |answer| match answer.status {
            StatusCode::OK => Some(op),
            _ if is_missing(answer) => Some(VersionOp::Missing(id.to_owned())),
            _ => None,
        });
    }

    /// Reads the version `id`, or the latest one, and compares every byte.
    async fn get(&mut self, key: &str, id: Option<&str>) {
        let query: Vec<_> = id.map(|id| ("versionId", id)).into_iter().collect();
        let outcome = self.send(Method::GET, key, &query, Vec::new(), Bytes::new()).await;
        let Outcome::Answered { called, returned, answer } = outcome else { return };
        let size = (answer.status == StatusCode::OK).then_some(answer.body.len() as u64);
        if size.is_some_and(|size| content_of(&self.worker.shared, key, size) != answer.body) {
            self.violation(key, &format!("wrong bytes in version {:?}", answer.version));
        }
        let version = answer.version.clone().map(|id| Version { id, size });
        let op = match (id, version, answer.status) {
            (Some(id), Some(version), StatusCode::OK | StatusCode::METHOD_NOT_ALLOWED)
                if version.id == id =>
            {
                VersionOp::Found(version)
            }
            (Some(id), ..) if is_missing(&answer) => VersionOp::Missing(id.to_owned()),
            (None, version @ Some(_), StatusCode::OK) => VersionOp::Latest(version),
            (None, marker, _) if is_missing(&answer) => VersionOp::Latest(marker),
            _ => return self.unexpected(key, &format!("GET of {id:?}"), &answer),
        };
        self.record(key, called, Some(returned), op);
    }

    /// One page of a list of the bucket, unless the request fails.
    async fn page(&mut self, query: &[(&str, &str)]) -> Option<Answer> {
        let outcome = self.send(Method::GET, "", query, Vec::new(), Bytes::new()).await;
        let Outcome::Answered { answer, .. } = outcome else { return None };
        if answer.status != StatusCode::OK {
            self.unexpected("", &format!("list {query:?}"), &answer);
            return None;
        }
        Some(answer)
    }

    /// Lists the versions of a key in small pages, each from any node.
    async fn list(&mut self, key: &str) {
        let called = self.worker.shared.book.now();
        let most = if self.node.is_some() { 100 } else { self.worker.random.random_range(2..20) };
        let most = most.to_string();
        let mut entries = Vec::new();
        let mut markers: Option<(String, String)> = None;
        loop {
            let mut query = vec![("versions", ""), ("prefix", key), ("max-keys", &most)];
            if let Some((key, id)) = &markers {
                query.extend([("key-marker", key.as_str()), ("version-id-marker", id.as_str())]);
            }
            let Some(page) = self.page(&query).await else { return };
            entries.extend(entries_of(&page));
            markers =
                page.texts("NextKeyMarker").pop().zip(page.texts("NextVersionIdMarker").pop());
            if page.texts("IsTruncated") != ["true"] || markers.is_none() {
                break;
            }
        }
        let returned = Some(self.worker.shared.book.now());
        if entries.first().is_some_and(|first| !first.is_latest) {
            self.violation(key, "the first listed version is not marked as the latest");
        }
        for entry in entries.iter().filter(|entry| entry.is_latest) {
            self.record(key, called, returned, VersionOp::Latest(Some(entry.version.clone())));
        }
        let versions = entries.into_iter().map(|entry| entry.version).collect();
        self.record(key, called, returned, VersionOp::Listed(versions));
    }

    /// Tries to abort all uploads. Returns whether there may have been any.
    async fn abort_uploads(&mut self) -> bool {
        let Some(page) = self.page(&[("uploads", "")]).await else { return true };
        let ids = page.texts("UploadId");
        for (key, id) in page.texts("Key").iter().zip(&ids) {
            self.send(Method::DELETE, key, &[("uploadId", id)], Vec::new(), Bytes::new()).await;
        }
        !ids.is_empty()
    }
}

/// The bytes of the object of `key` that has `size` bytes.
fn content_of(shared: &Shared, key: &str, size: u64) -> Bytes {
    shared.bytes(key, size as u32, size)
}

/// The checksum header of a body.
pub(crate) fn checksum(body: &[u8]) -> (&'static str, String) {
    let digest = base64::engine::general_purpose::STANDARD.encode(Sha256::digest(body));
    ("x-amz-checksum-sha256", digest)
}

fn is_missing(answer: &Answer) -> bool {
    ["NoSuchKey", "NoSuchVersion"].contains(&answer.code.as_str())
}

/// The headers of a retention that lasts at least until `end`.
fn retention(mode: &str, end: OffsetDateTime) -> Headers {
    let until = end + Duration::from_secs(1);
    let until = until.replace_nanosecond(0).expect("zero is a valid nanosecond");
    vec![
        ("x-amz-object-lock-mode", mode.to_owned()),
        (
            "x-amz-object-lock-retain-until-date",
            until.format(&Rfc3339).expect("a year of 4 digits"),
        ),
    ]
}

/// An entry of ListObjectVersions.
#[derive(PartialEq, Eq, Debug)]
struct Listed {
    key: String,
    version: Version,
    is_latest: bool,
}

/// The versions and delete markers of a page, in their order.
fn entries_of(page: &Answer) -> Vec<Listed> {
    let xml = String::from_utf8_lossy(&page.body).replace("<DeleteMarker>", "<Version>");
    let entry = |xml: &str| {
        let text = |name: &str| Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let size = text("Size").and_then(|size| size.parse().ok());
        Listed {
            key: text("Key").unwrap_or_default().to_owned(),
            version: Version { id: text("VersionId").unwrap_or_default().to_owned(), size },
            is_latest: text("IsLatest") == Some("true"),
        }
    };
    xml.split("<Version>").skip(1).map(entry).collect()
}
