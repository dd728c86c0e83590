//! One client: draws operations, sends each to some node, writes what it did and saw into the book.

use std::{
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use http::{Method, StatusCode};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::{
    availability::{Availability, Explained, NO_RESPONSE, Outage, Purpose, Request},
    book::{Book, group_prefix, key_name},
    checker::{
        Event,
        key::{KeyOp, Value, WriteResult},
    },
    left::Uploads,
    mix::Mix,
    outcome::{Outcome, as_error, with_late_status},
    pace::Pace,
    plan::Shape,
};
use crate::{
    admin::Admin,
    bench::{
        ask::{Answer, NoAnswer},
        client::{Client, Payload, Target},
        content::Content,
    },
};

/// A request that takes longer has an unknown outcome. Above the product's own deadline for one call to
/// a node, so that what a node can still decide is decided.
const TIMEOUT: Duration = Duration::from_secs(25);

/// A request for a multipart upload may first wait 35 s for a completion whose node has died.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// A node that did not answer is left alone this long, as a load balancer would.
const SHUN: Duration = Duration::from_millis(1_500);

/// What all clients share.
pub struct Shared {
    /// The book.
    pub book: Book,
    /// The bytes of all values.
    pub content: Arc<Content>,
    /// The nodes.
    pub targets: Vec<Target>,
    /// Multipart uploads that are left to be completed.
    pub uploads: Uploads,
    /// The node, from 0, that gets no new requests; or [`NO_NODE`].
    pub drained: AtomicUsize,
    /// How many nodes, from the first, were removed with their pool.
    pub(crate) removed: AtomicUsize,
    /// How many nodes, from the last, were abandoned with their pool.
    pub(crate) abandoned: AtomicUsize,
    pub(crate) mix: Mix,
    pub(crate) pace: Pace,
    pub(crate) availability: Mutex<Availability>,
}

/// The value of [`Shared::drained`] while all nodes get requests.
pub(super) const NO_NODE: usize = usize::MAX;

/// Groups of keys in use at a time: 32 keys.
const GROUPS: usize = 4;

impl Shared {
    /// An empty book, for clients of `targets`.
    pub fn new(seed: u64, targets: Vec<Target>) -> Self {
        let (book, uploads) = (Book::new(GROUPS), Uploads::default());
        let drained = AtomicUsize::new(NO_NODE);
        Self {
            book,
            content: Content::new(seed),
            targets,
            uploads,
            drained,
            removed: AtomicUsize::new(0),
            abandoned: AtomicUsize::new(0),
            mix: Mix::default(),
            pace: Pace::default(),
            availability: Mutex::default(),
        }
    }

    /// With so many small multipart uploads among 100 operations, besides those of the usual mix.
    pub(crate) fn with_uploads(self, percent: u32) -> Self {
        Self { uploads: Uploads::more(percent), ..self }
    }

    /// The nodes of the cluster, as indexes of `targets`.
    pub(crate) fn nodes(&self) -> Range<usize> {
        let end = self.targets.len() - self.abandoned.load(Ordering::Relaxed);
        self.removed.load(Ordering::Relaxed)..end
    }

    /// An operator of those nodes.
    pub(crate) fn admin(self: &Arc<Self>) -> Admin {
        self.admin_of(self.nodes())
    }

    pub(crate) fn admin_of(self: &Arc<Self>, nodes: Range<usize>) -> Admin {
        let shared = self.clone();
        Admin::new(&self.targets[nodes]).reporting_to(move |what| shared.book.violation(what))
    }

    pub(crate) fn availability(&self) -> MutexGuard<'_, Availability> {
        self.availability.lock().expect("clients do not panic")
    }

    pub(crate) fn begin_outage(&self, outage: Outage) {
        self.availability().begin(outage, self.book.now());
    }

    /// Records that `outage` ends after `delay`.
    pub(crate) fn end_outage(&self, outage: Outage, delay: Duration) {
        self.availability().end(outage, self.book.now() + delay.as_micros() as u64);
    }

    /// Records a violation for each request that failed without a cause.
    pub(crate) fn check_availability(&self, shape: Shape) -> Explained {
        let (explained, violations) = self.availability().check(shape);
        violations.into_iter().for_each(|what| self.book.violation(what));
        explained
    }

    /// The bytes of a value.
    pub(super) fn bytes(&self, name: &str, value: Value, size: u64) -> Bytes {
        self.content.of(&format!("{name}#{value}"), size).into_vec().into()
    }
}

/// A client.
pub struct Worker {
    pub(super) shared: Arc<Shared>,
    clients: Vec<(Client, Instant)>,
    pub(super) random: ChaCha8Rng,
    /// The node that was asked last.
    pub(super) node: usize,
    bucket: String,
    /// What a plain PUT does in that bucket.
    writes: Purpose,
}

impl Worker {
    /// Client `number` of a run.
    pub fn new(shared: Arc<Shared>, seed: u64, number: u64) -> Self {
        let bucket = shared.targets[0].bucket.clone();
        let clients = clients_of(&shared, &bucket);
        let random = ChaCha8Rng::seed_from_u64(seed.wrapping_mul(1_000_003).wrapping_add(number));
        let writes =
            if shared.mix.is_suspended { Purpose::NullVersion } else { Purpose::OtherWrite };
        Self { shared, clients, random, node: 0, bucket, writes }
    }

    /// The same client for a bucket with versioning.
    pub(crate) fn of_bucket(self, bucket: &str) -> Self {
        let clients = clients_of(&self.shared, bucket);
        Self { clients, bucket: bucket.to_owned(), writes: Purpose::NewVersion, ..self }
    }

    /// The same client for a bucket that several clients create and delete.
    pub(super) fn racing_for(self, bucket: &str) -> Self {
        Self { writes: Purpose::BucketRace, ..self.of_bucket(bucket) }
    }

    /// Works until `end`.
    pub async fn work(mut self, end: Instant) {
        let mix = self.shared.mix;
        while self.shared.pace.admit(end).await {
            let group = self.shared.book.group(self.random.random_range(0..64));
            let key = self.random.random_range(0..mix.keys);
            if self.random.random_bool(mix.large_upload_percent / 100.0) {
                self.multipart(group, key).await;
                continue;
            }
            if self.wants_small_upload() {
                self.small_upload(group, key).await;
                continue;
            }
            match self.random.random_range(0..100) {
                0..28 => self.get(group, key, None).await,
                28..36 => self.head(group, key, None).await,
                36..46 => self.list(group).await,
                46..52 if mix.has_copies => self.copy(group, key).await,
                46..70 => self.put(group, key).await,
                70..78 => self.create(group, key).await,
                78..86 => self.replace(group, key).await,
                _ => self.delete(group, key).await,
            }
        }
    }

    /// Sends a request to `node`, or to any that is not shunned.
    pub async fn ask(
        &mut self,
        node: Option<usize>,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&str, String)],
        payload: Payload,
    ) -> Outcome {
        let now = Instant::now();
        let drained = self.shared.drained.load(Ordering::Relaxed);
        let nodes: Vec<usize> = self.shared.nodes().filter(|node| *node != drained).collect();
        let usable: Vec<usize> =
            nodes.iter().copied().filter(|node| self.clients[*node].1 <= now).collect();
        self.node = match node {
            Some(node) => node,
            None if usable.is_empty() => nodes[self.random.random_range(0..nodes.len())],
            None => usable[self.random.random_range(0..usable.len())],
        };
        let book = &self.shared.book;
        let called = book.now();
        let number = self.record_request(method.clone(), key, query, called);
        let client = &mut self.clients[self.node].0;
        let is_upload = query.iter().any(|(name, _)| *name == "uploadId");
        let timeout = if is_upload { UPLOAD_TIMEOUT } else { TIMEOUT };
        let result = client.ask(method.clone(), key, query, headers, payload, timeout).await;
        let result = result.map(|answer| with_late_status(&method, answer));
        let returned = book.now();
        self.shared.availability().complete(number, returned, failure_of(&result));
        let shunned_until = &mut self.clients[self.node].1;
        match result {
            Ok(answer) => {
                if answer.status.is_server_error() {
                    let why = answer.message.contains("may have taken effect");
                    book.count(
                        |counts| if why { counts.unknown += 1 } else { counts.refused += 1 },
                    );
                    if answer.status != StatusCode::SERVICE_UNAVAILABLE {
                        book.violation(format!("{key}: internal error: {}", answer.message));
                    }
                    book.cause(&answer.message);
                    // Whoever says no may be cut off.
                    *shunned_until = Instant::now() + SHUN / 3;
                    return Outcome::Unknown { called, why: answer.message };
                }
                book.count(|counts| counts.checked += 1);
                Outcome::Answered { called, returned, answer }
            }
            Err(NoAnswer::NotSent(why)) => {
                book.cause(&format!("not sent: {why}"));
                *shunned_until = Instant::now() + SHUN;
                if usable.len() <= 1 {
                    tokio::time::sleep(SHUN / 10).await;
                }
                Outcome::NotSent
            }
            Err(NoAnswer::Lost(why)) => {
                book.cause(&format!("lost: {why}"));
                book.count(|counts| counts.unknown += 1);
                *shunned_until = Instant::now() + SHUN;
                Outcome::Unknown { called, why }
            }
        }
    }

    /// Records a request for the availability check.
    fn record_request(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        called: u64,
    ) -> usize {
        let time = called..u64::MAX;
        let parameter = |name| query.iter().find(|it| it.0 == name).map(|it| it.1);
        let purpose = match self.writes {
            Purpose::BucketRace => Purpose::BucketRace,
            _ if method.is_safe() => Purpose::Read,
            _ if parameter("versionId").is_some() && method == Method::DELETE => {
                Purpose::DeleteVersion
            }
            _ if parameter("versionId").is_some() => Purpose::OtherWrite,
            // Of an upload's requests, only the completion writes a version.
            _ if parameter("uploads").is_some() => Purpose::OtherWrite,
            _ if parameter("uploadId").is_some() && method != Method::POST => Purpose::OtherWrite,
            writes => writes,
        };
        let path = format!("{}/{}", self.bucket, parameter("prefix").unwrap_or(key));
        let request = Request { node: self.node + 1, method, path, purpose, time, failure: None };
        self.shared.availability().record(request)
    }

    /// Records what a write came to: `op` by what it was told.
    fn wrote(
        &self,
        group: usize,
        key: usize,
        outcome: Outcome,
        value: Option<Value>,
        op: impl Fn(WriteResult) -> KeyOp,
    ) {
        let book = &self.shared.book;
        match outcome {
            Outcome::NotSent => {}
            Outcome::Unknown { called, .. } => {
                book.record(
                    group,
                    key,
                    Event { called, returned: None, op: op(WriteResult::Unknown) },
                );
            }
            Outcome::Answered { called, returned, answer } => {
                let result = match answer.status {
                    status if status.is_success() => WriteResult::Done,
                    StatusCode::PRECONDITION_FAILED => WriteResult::Refused,
                    StatusCode::NOT_FOUND if answer.code == "NoSuchKey" => WriteResult::Missing,
                    // Another writer came in between: nothing was written, nothing was seen.
                    StatusCode::CONFLICT if answer.code == "ConditionalRequestConflict" => return,
                    _ => return self.unexpected(group, key, &answer),
                };
                if let (WriteResult::Done, Some(value), Some(etag)) = (result, value, &answer.etag)
                {
                    book.saw_etag(group, key, value, etag);
                }
                let event = Event { called, returned: Some(returned), op: op(result) };
                book.record(group, key, event);
            }
        }
    }

    pub(super) fn unexpected(&self, group: usize, key: usize, answer: &Answer) {
        let (name, node) = (key_name(group, key), self.node + 1);
        let Answer { status, code, message, .. } = answer;
        let what = format!("{name}: node {node} answered {status} {code}: {message}");
        self.shared.book.violation(what);
    }

    /// A new value and its bytes.
    fn value(&mut self, group: usize, key: usize) -> (Value, Payload) {
        let size = self.size();
        let (value, size) = self.shared.book.new_value(group, key, size);
        let bytes = self.shared.bytes(&key_name(group, key), value, size);
        (value, Payload::Whole(Some(bytes)))
    }

    /// The size of an object.
    pub(super) fn size(&mut self) -> u64 {
        self.shared.mix.size(&mut self.random)
    }

    /// The encryption headers of a write.
    pub(super) fn encryption(&mut self) -> Vec<(&'static str, String)> {
        self.shared.mix.encryption(&mut self.random)
    }

    async fn put(&mut self, group: usize, key: usize) {
        let (value, body) = self.value(group, key);
        let name = key_name(group, key);
        let headers = self.encryption();
        let outcome = self.ask(None, Method::PUT, &name, &[], &headers, body).await;
        self.wrote(group, key, outcome, Some(value), |_| KeyOp::Put(value));
    }

    /// Writes a value under a temporary key, and copies it. The copy must outlive its source.
    async fn copy(&mut self, group: usize, key: usize) {
        let (value, body) = self.value(group, key);
        let name = key_name(group, key);
        let source = format!("sources/{name}-{value:04}");
        let headers = self.encryption();
        let stored = self.ask(None, Method::PUT, &source, &[], &headers, body).await;
        if let Outcome::Answered { .. } = stored {
            let mut headers = self.encryption();
            headers.push(("x-amz-copy-source", format!("{}/{source}", self.bucket)));
            match as_error(self.ask(None, Method::PUT, &name, &[], &headers, Payload::EMPTY).await)
            {
                Outcome::Answered { answer, .. } if !answer.status.is_success() => {
                    self.unexpected(group, key, &answer);
                }
                outcome => self.wrote(group, key, outcome, Some(value), |_| KeyOp::Put(value)),
            }
        }
        self.ask(None, Method::DELETE, &source, &[], &[], Payload::EMPTY).await;
    }

    async fn create(&mut self, group: usize, key: usize) {
        let (value, body) = self.value(group, key);
        let name = key_name(group, key);
        let condition = [("if-none-match", "*".to_owned())];
        let outcome = self.ask(None, Method::PUT, &name, &[], &condition, body).await;
        self.wrote(group, key, outcome, Some(value), |result| KeyOp::Create(value, result));
    }

    async fn replace(&mut self, group: usize, key: usize) {
        let Some((old, etag)) = self.shared.book.known_etag(group, key) else { return };
        let (value, body) = self.value(group, key);
        let name = key_name(group, key);
        let condition = [("if-match", etag)];
        let outcome = self.ask(None, Method::PUT, &name, &[], &condition, body).await;
        self.wrote(group, key, outcome, Some(value), |result| KeyOp::Replace(old, value, result));
    }

    async fn delete(&mut self, group: usize, key: usize) {
        let name = key_name(group, key);
        let outcome = self.ask(None, Method::DELETE, &name, &[], &[], Payload::EMPTY).await;
        self.wrote(group, key, outcome, None, |_| KeyOp::Delete);
    }

    /// GetObject; every byte is compared.
    pub async fn get(&mut self, group: usize, key: usize, node: Option<usize>) {
        let name = key_name(group, key);
        let outcome = self.ask(node, Method::GET, &name, &[], &[], Payload::EMPTY).await;
        let Outcome::Answered { called, returned, answer } = outcome else { return };
        let size = answer.body.len() as u64;
        let value = self.seen(group, key, &answer, Some(size), (called, returned));
        if let Some(value) = value {
            let mut right = self.shared.content.of(&format!("{name}#{value}"), size);
            if !right.matches(&answer.body) {
                let node = self.node + 1;
                self.shared.book.violation(format!("{name}: node {node}: wrong bytes of {value}"));
            }
        }
    }

    /// HeadObject.
    pub async fn head(&mut self, group: usize, key: usize, node: Option<usize>) {
        let name = key_name(group, key);
        let outcome = self.ask(node, Method::HEAD, &name, &[], &[], Payload::EMPTY).await;
        let Outcome::Answered { called, returned, mut answer } = outcome else { return };
        // Answers to HEAD have no body that could name the code.
        answer.code = "NoSuchKey".to_owned();
        self.seen(group, key, &answer, answer.length, (called, returned));
    }

    /// Records what a reader saw.
    fn seen(
        &self,
        group: usize,
        key: usize,
        answer: &Answer,
        size: Option<u64>,
        (called, returned): (u64, u64),
    ) -> Option<Value> {
        let book = &self.shared.book;
        let value = match answer.status {
            StatusCode::OK => {
                let value = size.and_then(|size| book.value_of(group, key, size));
                let Some(value) = value else {
                    let (name, node) = (key_name(group, key), self.node + 1);
                    book.violation(format!("{name}: node {node}: {size:?} bytes, of no value"));
                    return None;
                };
                if let Some(etag) = &answer.etag {
                    book.saw_etag(group, key, value, etag);
                }
                Some(value)
            }
            StatusCode::NOT_FOUND if answer.code == "NoSuchKey" => None,
            _ => {
                self.unexpected(group, key, answer);
                return None;
            }
        };
        book.record(group, key, Event { called, returned: Some(returned), op: KeyOp::Seen(value) });
        value
    }

    /// ListObjectsV2 of one group, page by page: what it shows and what it does not.
    pub async fn list(&mut self, group: usize) {
        let prefix = group_prefix(group);
        let most: u32 = self.random.random_range(2..20);
        if most.is_multiple_of(4) {
            return self.list_groups(group).await;
        }
        let most = most.to_string();
        let (mut found, mut token, mut span) = (Vec::new(), None::<String>, None::<(u64, u64)>);
        loop {
            let mut query = vec![("list-type", "2"), ("prefix", &*prefix), ("max-keys", &*most)];
            query.extend(token.as_deref().map(|token| ("continuation-token", token)));
            let outcome = self.ask(None, Method::GET, "", &query, &[], Payload::EMPTY).await;
            let Outcome::Answered { called, returned, answer } = outcome else { return };
            if answer.status != StatusCode::OK {
                return self.unexpected(group, 0, &answer);
            }
            span = Some((span.map_or(called, |(first, _)| first), returned));
            let entries = answer.texts("Contents");
            found.extend(entries.iter().map(|entry| listed(entry)));
            token = answer.texts("NextContinuationToken").into_iter().next();
            if token.is_none() {
                break;
            }
            if entries.is_empty() {
                let what = format!("{prefix}: a truncated page without keys");
                return self.shared.book.violation(what);
            }
        }
        self.listed_keys(group, &found, span.unwrap_or_default());
    }

    /// ListObjectsV2 with a delimiter, of a group and up to 99 others. If the group's prefix is
    /// missing, each of its keys was absent at some time during the request.
    async fn list_groups(&mut self, group: usize) {
        let prefix = group_prefix(group);
        let query =
            [("list-type", "2"), ("prefix", &prefix[..prefix.len() - 3]), ("delimiter", "/")];
        let outcome = self.ask(None, Method::GET, "", &query, &[], Payload::EMPTY).await;
        let Outcome::Answered { called, returned, answer } = outcome else { return };
        if answer.status != StatusCode::OK {
            return self.unexpected(group, 0, &answer);
        }
        let shown = answer.texts("Prefix").iter().filter(|it| **it == prefix).count();
        if shown > 1 {
            self.shared.book.violation(format!("{prefix}: listed {shown} times"));
        } else if shown == 0 && answer.texts("NextContinuationToken").is_empty() {
            self.listed_keys(group, &[], (called, returned));
        }
    }

    fn listed_keys(
        &self,
        group: usize,
        found: &[(String, u64, String)],
        (called, returned): (u64, u64),
    ) {
        let book = &self.shared.book;
        if !found.is_sorted_by(|one, two| one.0 < two.0) {
            book.violation(format!("{}: a list out of order", group_prefix(group)));
        }
        for key in 0..self.shared.mix.keys {
            let name = key_name(group, key);
            let entry = found.iter().find(|(listed, ..)| *listed == name);
            let value = entry.and_then(|(_, size, etag)| {
                let value = book.value_of(group, key, *size)?;
                book.saw_etag(group, key, value, etag);
                Some(value)
            });
            if let (Some((_, size, _)), None) = (entry, value) {
                book.violation(format!("{name}: listed with {size} bytes, of no value"));
                continue;
            }
            let op = KeyOp::Seen(value);
            book.record(group, key, Event { called, returned: Some(returned), op });
        }
    }
}

/// Why a request that was sent has failed.
fn failure_of(result: &Result<Answer, NoAnswer>) -> Option<String> {
    match result {
        Ok(answer) => answer.status.is_server_error().then(|| answer.message.clone()),
        Err(NoAnswer::Lost(why)) => Some(format!("{NO_RESPONSE}: {why}")),
        Err(NoAnswer::NotSent(_)) => None,
    }
}

/// A client of `bucket` for each node, and the time from which it may be used.
fn clients_of(shared: &Shared, bucket: &str) -> Vec<(Client, Instant)> {
    let client = |target: &Target| {
        (Client::new(Target { bucket: bucket.to_owned(), ..target.clone() }), Instant::now())
    };
    shared.targets.iter().map(client).collect()
}

/// Key, size and ETag of one entry of a list.
fn listed(entry: &str) -> (String, u64, String) {
    let text = |name: &str| {
        let inside = entry.split_once(&format!("<{name}>")).map(|(_, rest)| rest);
        let text = inside.and_then(|rest| rest.split_once("</")).map(|(text, _)| text);
        text.unwrap_or_default().replace("&quot;", "\"")
    };
    (text("Key"), text("Size").parse().unwrap_or(u64::MAX), text("ETag"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: entries of lists are read. Method: one as S3 sends it.
    #[test]
    fn entries_of_lists_are_read() {
        let entry = "<Key>g00001/k2</Key><LastModified>x</LastModified><ETag>&quot;ab&quot;</ETag><Size>12</Size>";
        assert_eq!(listed(entry), ("g00001/k2".to_owned(), 12, "\"ab\"".to_owned()));
    }
}
