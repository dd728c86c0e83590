//! The clients. Many of their operations are two changes of one version in a row, because the
//! receiver's rules matter only when such changes overtake each other.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::join_all;
use http::{Method, StatusCode};
use rand::{Rng as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;
use time::format_description::well_known::Rfc3339;
use tokio::time::sleep;

use super::{
    history::{ABSENT, Change, Field, MARKER, NULL, Values, VersionName},
    pair::{PLAIN, Pair, VERSIONED, bucket_tag},
};
use crate::{
    bench::{ask::Answer, client::Payload},
    simulate::{
        selection::{Replication, WanFaultKind},
        workloads::RUN_MAX,
    },
    torture::{Worker, outcome::Outcome, versions::checksum},
};

/// With few keys, the versions of both sides interleave.
const VERSIONED_KEYS: u32 = 3;

/// With more keys, a later write seldom hides what a late request did.
const PLAIN_KEYS: u32 = 12;

/// The first bodies stay, and have legal holds. Both sides then have locked versions to work on,
/// even if nothing arrives during the faults.
const STOCK_BODIES: u64 = 8;

/// The number of the body that is large, if the plan has one. It is written during the faults.
const LARGE_BODY_NUMBER: u64 = 25;

/// Between two changes of one operation, the sender has this long to send the first.
const PAUSE: Duration = Duration::from_millis(150);

/// A delete needs longer, because its sender first looks for earlier writes.
const PAUSE_FOR_LATE_DELETE: Duration = Duration::from_secs(1);

type Headers = Vec<(&'static str, String)>;

/// What all clients know.
#[derive(Default)]
struct Catalog {
    /// Versions that no client has deleted, each with the side that wrote it.
    versions: RefCell<Vec<(VersionName, usize)>>,
    bodies: Cell<u64>,
}

/// A request for an object.
#[derive(Default)]
struct Call<'a> {
    method: Method,
    query: Vec<(&'a str, &'a str)>,
    headers: Headers,
    body: Bytes,
}

/// Runs the clients until both sides' paces stop. A fault of either side releases a burst.
pub(super) async fn run(pair: &Pair) {
    let catalog = &Catalog::default();
    let end = Instant::now() + RUN_MAX;
    let work = async |number: u64| {
        let mut random = ChaCha8Rng::seed_from_u64(pair.plan.seed);
        random.set_stream(100 + number);
        let mut writer = Writer { pair, catalog, random, side: 0, clients: BTreeMap::new() };
        while pair.sides[number as usize % 2].shared.pace.admit(end).await {
            let _active = pair.activity.read().await;
            writer.operate().await;
        }
    };
    join_all((0..2 * pair.plan.sides[0].clients).map(work)).await;
}

struct Writer<'a> {
    pair: &'a Pair,
    catalog: &'a Catalog,
    random: ChaCha8Rng,
    /// The side that gets the next request.
    side: usize,
    clients: BTreeMap<(usize, &'static str), Worker>,
}

impl Writer<'_> {
    async fn operate(&mut self) {
        self.side = self.pick(&self.pair.sources());
        // After a change of its bucket, a standby refuses late requests before it looks at them.
        if self.pair.is_site() && !self.has_late_deletes() && self.random.random_ratio(1, 25) {
            return self.tag_bucket().await;
        }
        if self.pick(self.pair.buckets()) == PLAIN {
            return self.change_plain_key().await;
        }
        let known = self.catalog.versions.borrow().choose(&mut self.random).cloned();
        // A replica's deletion stays local until its side has a rule that sends it back.
        let known = known.filter(|it| it.1 == self.side || self.pair.is_connected.get());
        match known.filter(|_| !self.is_stocking() && self.random.random()) {
            // Deleting a version that has not arrived succeeds, and does nothing.
            Some((name, origin)) if origin == self.side || self.has(&name).await => {
                self.change_version(&name).await;
            }
            _ => self.add_version().await,
        }
    }

    fn has_late_deletes(&self) -> bool {
        self.pair.plan.wan_faults[0].kind == WanFaultKind::LateDeletes
    }

    fn is_stocking(&self) -> bool {
        self.catalog.bodies.get() < STOCK_BODIES
    }

    async fn tag_bucket(&mut self) {
        let value = self.draw_value(Field::Tag);
        let (subresource, xml) = document_of(Field::Tag, &value);
        let headers = vec![checksum(xml.as_bytes())];
        let call =
            Call { method: Method::PUT, query: vec![(subresource, "")], headers, body: xml.into() };
        self.change(&bucket_tag(), Values::from([(Field::Content, value)]), call).await;
    }

    async fn change_plain_key(&mut self) {
        let key = format!("k{}", self.random.random_range(0..PLAIN_KEYS));
        let name = VersionName { bucket: PLAIN, key, id: NULL.to_owned() };
        match self.random.random_range(0..100) {
            0..35 => drop(self.put(&name).await),
            35..50 => self.revise(&name, Field::Tag).await,
            50..60 if self.pair.plan.is_suspended => drop(self.put_marker(&name).await),
            50..65 => self.delete(&name).await,
            _ => {
                self.delete(&name).await;
                sleep(if self.has_late_deletes() { PAUSE_FOR_LATE_DELETE } else { PAUSE }).await;
                self.put(&name).await;
            }
        }
    }

    async fn add_version(&mut self) {
        let key = format!("k{}", self.random.random_range(0..VERSIONED_KEYS));
        let new = VersionName { bucket: VERSIONED, key, id: String::new() };
        let is_marker = self.random.random_ratio(1, 6);
        let written = if is_marker { self.put_marker(&new).await } else { self.put(&new).await };
        let Some(name) = written else { return };
        self.catalog.versions.borrow_mut().push((name.clone(), self.side));
        if !self.is_stocking() && self.random.random() {
            sleep(PAUSE).await;
            self.delete(&name).await;
        }
    }

    async fn change_version(&mut self, name: &VersionName) {
        let field = self.pick(&[Field::Tag, Field::Tag, Field::Hold, Field::Retention]);
        let field = if self.uses_locks(name) { field } else { Field::Tag };
        if self.random.random_ratio(1, 3) {
            self.revise(name, field).await;
        } else {
            if self.uses_locks(name) && self.random.random_ratio(4, 5) {
                self.set(name, Field::Hold, String::new()).await;
            }
            self.delete(name).await;
        }
        if self.pair.plan.mode == Replication::TwoWay && self.random.random_ratio(3, 4) {
            self.side = 1 - self.side;
            let field = self.pick(&[field, Field::Tag]);
            self.revise(name, field).await;
        }
    }

    /// A rejoin leaves locked versions behind, so the sides would not become equal.
    fn uses_locks(&self, name: &VersionName) -> bool {
        name.bucket == VERSIONED && self.pair.plan.mode != Replication::Promote
    }

    async fn put(&mut self, name: &VersionName) -> Option<VersionName> {
        let size = self.draw_size();
        let mut values = Values::from([(Field::Content, size.to_string())]);
        let mut headers =
            vec![("content-type", format!("test/{size}")), ("x-amz-meta-size", size.to_string())];
        for (field, is_possible) in [
            (Field::Tag, true),
            // A mirror chooses its own encryption mode.
            (Field::Encryption, self.pair.plan.mode != Replication::Mirror),
            (Field::Hold, self.uses_locks(name)),
            (Field::Retention, self.uses_locks(name)),
        ] {
            let is_certain = field == Field::Hold && self.is_stocking();
            let is_set = is_possible && (is_certain || self.random.random_ratio(1, 4));
            let value = if is_set { self.draw_value(field) } else { String::new() };
            headers.extend(headers_of(field, &value));
            values.insert(field, value);
        }
        let body = self.pair.body(size);
        if self.random.random_ratio(1, 6) {
            return self.upload(name, values, headers, body).await;
        }
        headers.push(checksum(&body));
        self.change(name, values, Call { method: Method::PUT, query: vec![], headers, body }).await
    }

    async fn upload(
        &mut self,
        name: &VersionName,
        values: Values,
        headers: Headers,
        body: Bytes,
    ) -> Option<VersionName> {
        let query = vec![("uploads", "")];
        let create = Call { method: Method::POST, query, headers, body: Bytes::new() };
        let id = self.send(name, create).await?.texts("UploadId").pop()?;
        let query = vec![("partNumber", "1"), ("uploadId", id.as_str())];
        let part = Call { method: Method::PUT, query, headers: vec![], body };
        let etag = self.send(name, part).await?.etag?;
        let body = Bytes::from(format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>\
             </CompleteMultipartUpload>"
        ));
        let query = vec![("uploadId", id.as_str())];
        self.change(name, values, Call { method: Method::POST, query, headers: vec![], body }).await
    }

    async fn put_marker(&mut self, name: &VersionName) -> Option<VersionName> {
        let values = Values::from([(Field::Content, MARKER.to_owned())]);
        self.change(name, values, Call { method: Method::DELETE, ..Call::default() }).await
    }

    async fn delete(&mut self, name: &VersionName) {
        let mut call = Call { method: Method::DELETE, ..Call::default() };
        if name.bucket == VERSIONED || self.pair.plan.is_suspended {
            call.query.push(("versionId", &name.id));
        }
        call.headers.extend(self.uses_locks(name).then(bypass_governance));
        let values = Values::from([(Field::Content, ABSENT.to_owned())]);
        if self.change(name, values, call).await.is_some() {
            self.catalog.versions.borrow_mut().retain(|(known, _)| known != name);
        }
    }

    async fn revise(&mut self, name: &VersionName, field: Field) {
        let is_removal = self.random.random_ratio(1, 4);
        let value = if is_removal { String::new() } else { self.draw_value(field) };
        self.set(name, field, value).await;
    }

    async fn set(&mut self, name: &VersionName, field: Field, value: String) {
        let (subresource, xml) = document_of(field, &value);
        let body = Bytes::from(xml);
        let mut query = vec![(subresource, "")];
        query.extend((name.id != NULL).then_some(("versionId", name.id.as_str())));
        let mut headers = vec![checksum(&body)];
        headers.extend((field == Field::Retention).then(bypass_governance));
        let call = Call { method: Method::PUT, query, headers, body };
        self.change(name, Values::from([(field, value)]), call).await;
    }

    async fn has(&mut self, name: &VersionName) -> bool {
        let query = vec![("versionId", name.id.as_str())];
        let answer = self.send(name, Call { method: Method::HEAD, query, ..Call::default() }).await;
        answer.is_some_and(|answer| answer.status != StatusCode::NOT_FOUND)
    }

    /// Sends and records a change. Returns its version if it was acknowledged.
    async fn change(
        &mut self,
        name: &VersionName,
        values: Values,
        call: Call<'_>,
    ) -> Option<VersionName> {
        let pair = self.pair;
        let called = pair.now();
        let mut change =
            Change { name: name.clone(), side: self.side, values, called, acknowledged: None };
        pair.history.borrow_mut().changes.insert(called, change.clone());
        let answer = self.send(name, call).await?;
        if !answer.status.is_success() || !answer.texts("Code").is_empty() {
            pair.history.borrow_mut().changes.remove(&called);
            return None;
        }
        change.acknowledged = Some(pair.now());
        if name.id.is_empty() {
            change.name.id = answer.version.expect("the bucket has versioning");
        }
        pair.history.borrow_mut().changes.insert(called, change.clone());
        Some(change.name)
    }

    /// Returns `None` if the outcome is unknown.
    async fn send(&mut self, name: &VersionName, call: Call<'_>) -> Option<Answer> {
        let Self { pair, side, .. } = *self;
        let Call { method, query, headers, body } = call;
        let client = self.clients.entry((side, name.bucket));
        let client = client.or_insert_with(|| pair.client(side, name.bucket));
        let payload = Payload::Whole((!body.is_empty()).then_some(body));
        let sent = Box::pin(client.ask(None, method.clone(), &name.key, &query, &headers, payload));
        let Outcome::Answered { answer, .. } = sent.await else { return None };
        let is_expected = match answer.status {
            // The version is deleted, or is a delete marker.
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => !name.id.is_empty(),
            StatusCode::FORBIDDEN => self.uses_locks(name) && !name.id.is_empty(),
            // Clients try both sides during a switch.
            _ if answer.message.contains("read-only") => {
                pair.is_site() && pair.source.get().is_none()
            }
            // A slow request has outlasted its own retention date.
            StatusCode::BAD_REQUEST => answer.message.contains("future"),
            status => status.is_success(),
        };
        if !is_expected {
            let Answer { status, message, .. } = &answer;
            let what = format!("{method} {name} {query:?}: {status}: {message}");
            pair.sides[side].shared.book.violation(what);
        }
        Some(answer)
    }

    fn draw_size(&mut self) -> u64 {
        let number = self.catalog.bodies.replace(self.catalog.bodies.get() + 1);
        if number == LARGE_BODY_NUMBER && self.pair.plan.has_large_body {
            return 9 << 20;
        }
        number + if self.random.random_ratio(1, 20) { 200_000 } else { 0 }
    }

    fn draw_value(&mut self, field: Field) -> String {
        match field {
            Field::Content | Field::Tag => self.pair.now().to_string(),
            Field::Encryption => "AES256".to_owned(),
            Field::Hold => "ON".to_owned(),
            Field::Retention => {
                let (mode, seconds) = self.pick(&[("GOVERNANCE", 3_600), ("COMPLIANCE", 8)]);
                let now = self.pair.sides[0].shared.targets[0].host.now();
                let until = (now + Duration::from_secs(seconds)).replace_nanosecond(0);
                let until = until.expect("zero is a valid nanosecond").format(&Rfc3339);
                format!("{mode} {}", until.expect("the year has 4 digits"))
            }
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }
}

fn bypass_governance() -> (&'static str, String) {
    ("x-amz-bypass-governance-retention", "true".to_owned())
}

/// The headers that give a new version this value.
fn headers_of(field: Field, value: &str) -> Headers {
    match (field, value.split_once(' ')) {
        _ if value.is_empty() => Vec::new(),
        (Field::Retention, Some((mode, until))) => vec![
            ("x-amz-object-lock-mode", mode.to_owned()),
            ("x-amz-object-lock-retain-until-date", until.to_owned()),
        ],
        (Field::Hold, _) => vec![("x-amz-object-lock-legal-hold", value.to_owned())],
        (Field::Encryption, _) => vec![("x-amz-server-side-encryption", value.to_owned())],
        _ => vec![("x-amz-tagging", format!("tag={value}"))],
    }
}

/// The subresource and the XML that give an existing version this value.
fn document_of(field: Field, value: &str) -> (&'static str, String) {
    match field {
        Field::Hold => {
            let status = if value.is_empty() { "OFF" } else { value };
            ("legal-hold", format!("<LegalHold><Status>{status}</Status></LegalHold>"))
        }
        Field::Retention => {
            let inner = value.split_once(' ').map(|(mode, until)| {
                format!("<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>")
            });
            ("retention", format!("<Retention>{}</Retention>", inner.unwrap_or_default()))
        }
        _ => {
            let tag = format!("<Tag><Key>tag</Key><Value>{value}</Value></Tag>");
            let tags = if value.is_empty() { "" } else { &tag };
            ("tagging", format!("<Tagging><TagSet>{tags}</TagSet></Tagging>"))
        }
    }
}
