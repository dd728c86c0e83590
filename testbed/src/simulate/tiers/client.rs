//! The clients. They write, copy, tag, restore and delete versions that are being moved, and check
//! each read against the history.

use std::{collections::BTreeMap, time::Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use http::{Method, StatusCode};
use rand::{Rng as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;

use super::{
    operator::worker,
    state::{MOVED_BYTES_MIN, PLAIN, TIER, TierRun, VERSIONED},
};
use crate::{
    bench::{ask::Answer, client::Payload},
    simulate::{
        history::{ABSENT, Change, Field, NULL, Values, VersionName},
        workloads::RUN_MAX,
    },
    torture::{Worker, outcome::Outcome, versions::checksum},
};

/// With few keys, a change often meets the transition of its version.
const KEYS: u32 = 3;

/// The number of the body that is large, if the plan has one. It is written during the faults.
const LARGE_BODY_NUMBER: u64 = 8;

/// The size of all parts of an upload but the last.
const PART_BYTES: usize = 5 << 20;

type Headers = Vec<(&'static str, String)>;

/// A request for a version.
#[derive(Default)]
struct TierCall<'a> {
    method: Method,
    query: Vec<(&'a str, &'a str)>,
    headers: Headers,
    body: Bytes,
}

/// Runs the clients until the cluster's pace stops, or one of them sees a violation.
pub(super) async fn run(run: &TierRun) -> Result<()> {
    let end = Instant::now() + RUN_MAX;
    let work = async |_| {
        let mut client = TierClient::new(run);
        while run.cluster.shared.pace.admit(end).await {
            Box::pin(client.operate()).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..run.plan.cluster.clients).map(work)).await.map(drop)
}

/// One client. Its methods return `None` if a request has an unknown outcome, or finds no version.
pub(super) struct TierClient<'a> {
    run: &'a TierRun,
    random: ChaCha8Rng,
    workers: BTreeMap<&'static str, Worker>,
}

impl<'a> TierClient<'a> {
    pub(super) fn new(run: &'a TierRun) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(run.plan.cluster.seed);
        random.set_stream(100 + run.now());
        Self { run, random, workers: BTreeMap::new() }
    }

    async fn operate(&mut self) -> Result<()> {
        let known = self.run.versions.borrow().choose(&mut self.random).cloned();
        let name = match known.clone().filter(|_| self.random.random()) {
            Some((name, _)) => name,
            None => self.draw_name(PLAIN),
        };
        match (self.random.random_range(0..100), known) {
            (0..30, _) => self.write_any().await,
            (30..35, Some((source, size))) => self.copy(&source, size).await,
            (30..45, _) => self.tag(&name).await,
            (45..53, _) => self.delete(&name).await,
            (53..63, _) => self.restore(&name, 1).await,
            (63..80, _) => {
                let first = self.random.random_range(0..MOVED_BYTES_MIN);
                let last = first + self.random.random_range(0..3 * MOVED_BYTES_MIN);
                self.read(&name, Some((first, last))).await.map(drop)
            }
            _ => self.read(&name, None).await.map(drop),
        }
    }

    /// Writes a new body in either bucket.
    pub(super) async fn write_any(&mut self) -> Result<()> {
        let bucket = if self.random.random() { PLAIN } else { VERSIONED };
        let name = self.draw_name(bucket);
        let number = self.run.bodies.replace(self.run.bodies.get() + 1);
        let size = match self.random.random_range(0..10) {
            _ if number == LARGE_BODY_NUMBER && self.run.plan.has_large_body => 5_500_000,
            0 => MOVED_BYTES_MIN - 1 - number,
            // A remote object has blocks of twice the minimum.
            1 | 2 => 2 * MOVED_BYTES_MIN + number,
            _ => MOVED_BYTES_MIN + number,
        };
        self.write(&name, size).await
    }

    /// Writes the only body of this size.
    pub(super) async fn write(&mut self, name: &VersionName, size: u64) -> Result<()> {
        let (values, headers) = self.draw_attributes(size);
        let body = self.body(size);
        let mut call = TierCall { method: Method::PUT, query: Vec::new(), headers, body };
        let id;
        if call.body.len() > PART_BYTES || self.random.random_ratio(1, 6) {
            let Some(upload) = self.upload_parts(name, call).await else { return Ok(()) };
            id = upload.0;
            let query = vec![("uploadId", id.as_str())];
            call = TierCall { method: Method::POST, query, headers: Vec::new(), body: upload.1 };
        }
        self.change(name, values, call).await.map(drop)
    }

    /// Returns the upload's ID, and the document that completes it.
    async fn upload_parts(
        &mut self,
        name: &VersionName,
        put: TierCall<'_>,
    ) -> Option<(String, Bytes)> {
        let TierCall { headers, body, .. } = put;
        let query = vec![("uploads", "")];
        let create = TierCall { method: Method::POST, query, headers, body: Bytes::new() };
        let id = self.send(name, create).await?.texts("UploadId").pop()?;
        let mut xml = String::new();
        for (number, part) in (1..).zip(body.chunks(PART_BYTES)) {
            let number = format!("{number}");
            let query = vec![("partNumber", number.as_str()), ("uploadId", id.as_str())];
            let body = body.slice_ref(part);
            let call = TierCall { method: Method::PUT, query, headers: Vec::new(), body };
            let etag = self.send(name, call).await?.etag?;
            xml += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        Some((id, format!("<CompleteMultipartUpload>{xml}</CompleteMultipartUpload>").into()))
    }

    async fn copy(&mut self, source: &VersionName, size: u64) -> Result<()> {
        let name = self.draw_name(PLAIN);
        let (mut values, mut headers) = self.draw_attributes(size);
        // A copy of an encrypted version is encrypted too.
        for change in self.run.history.borrow().changes.values().filter(|it| it.name == *source) {
            let encryption = change.values.get(&Field::Encryption).filter(|it| !it.is_empty());
            values.extend(encryption.map(|mode| (Field::Encryption, mode.clone())));
        }
        let VersionName { bucket, key, id } = source;
        headers.push(("x-amz-copy-source", format!("/{bucket}/{key}?versionId={id}")));
        headers.push(("x-amz-tagging-directive", "REPLACE".to_owned()));
        let called = self.run.now();
        let call = TierCall { method: Method::PUT, headers, ..TierCall::default() };
        let is_absent = self.change(&name, values, call).await? == Some(StatusCode::NOT_FOUND);
        if is_absent { self.check(source, called, Field::Content, ABSENT) } else { Ok(()) }
    }

    async fn tag(&mut self, name: &VersionName) -> Result<()> {
        let called = self.run.now();
        let tag = format!("<Tag><Key>tag</Key><Value>{called}</Value></Tag>");
        let body = Bytes::from(format!("<Tagging><TagSet>{tag}</TagSet></Tagging>"));
        let headers = vec![checksum(&body)];
        let call = TierCall { method: Method::PUT, query: vec![("tagging", "")], headers, body };
        let values = Values::from([(Field::Tag, called.to_string())]);
        let is_absent = self.change(name, values, call).await? == Some(StatusCode::NOT_FOUND);
        if is_absent { self.check(name, called, Field::Content, ABSENT) } else { Ok(()) }
    }

    pub(super) async fn delete(&mut self, name: &VersionName) -> Result<()> {
        let values = Values::from([(Field::Content, ABSENT.to_owned())]);
        let call = TierCall { method: Method::DELETE, ..TierCall::default() };
        if self.change(name, values, call).await?.is_some() {
            self.run.versions.borrow_mut().retain(|(known, _)| known != name);
        }
        Ok(())
    }

    pub(super) async fn restore(&mut self, name: &VersionName, days: u32) -> Result<()> {
        let body = Bytes::from(format!("<RestoreRequest><Days>{days}</Days></RestoreRequest>"));
        let headers = vec![checksum(&body)];
        let call = TierCall { method: Method::POST, query: vec![("restore", "")], headers, body };
        let Some(answer) = self.find(name, call).await? else { return Ok(()) };
        let is_refused =
            ["InvalidObjectState", "RestoreAlreadyInProgress"].contains(&&*answer.code);
        ensure!(answer.status.is_success() || is_refused, "restore {name}: {}", answer.message);
        Ok(())
    }

    /// Reads a version, or a range of it that includes both ends.
    pub(super) async fn read(
        &mut self,
        name: &VersionName,
        range: Option<(u64, u64)>,
    ) -> Result<Option<Answer>> {
        let called = self.run.now();
        let headers = Vec::from_iter(range.map(|(a, b)| ("range", format!("bytes={a}-{b}"))));
        let answer = self.find(name, TierCall { headers, ..TierCall::default() }).await?;
        let Some(answer) = answer.filter(|it| it.code != "InvalidRange") else { return Ok(None) };
        ensure!(answer.status.is_success(), "GET {name}: {}: {}", answer.status, answer.message);
        let total = header(&answer, "content-range").rsplit('/').next().unwrap_or_default();
        let size = total.parse().unwrap_or(answer.body.len() as u64);
        self.check(name, called, Field::Content, &size.to_string())?;
        let (first, last) = range.unwrap_or((0, size));
        let expected = self.body(size).slice(first as usize..size.min(last + 1) as usize);
        ensure!(answer.body == expected, "{name} has wrong bytes in the range {range:?}");
        let encryption = header(&answer, "x-amz-server-side-encryption");
        self.check(name, called, Field::Encryption, encryption)?;
        if name.id != NULL {
            let identity = ["etag", "last-modified"].map(|it| header(&answer, it)).join(" ");
            let mut identities = self.run.identities.borrow_mut();
            let first = identities.entry(name.clone()).or_insert_with(|| identity.clone());
            ensure!(*first == identity, "{name} had {first}, and now has {identity}");
        }
        if header(&answer, "x-amz-storage-class") == TIER {
            ensure!(size >= MOVED_BYTES_MIN, "{name} was moved, and has only {size} bytes");
            self.run.count(if is_restored(&answer) { "restored read" } else { "tier read" }, 1);
        }
        Ok(Some(answer))
    }

    pub(super) async fn read_tag(&mut self, name: &VersionName) -> Result<Option<String>> {
        let call = TierCall { query: vec![("tagging", "")], ..TierCall::default() };
        Ok(self.find(name, call).await?.map(|answer| answer.texts("Value").concat()))
    }

    /// Sends a request that changes nothing in the history, and checks that a 404 is true.
    async fn find(&mut self, name: &VersionName, call: TierCall<'_>) -> Result<Option<Answer>> {
        let called = self.run.now();
        match self.send(name, call).await {
            Some(answer) if answer.status == StatusCode::NOT_FOUND => {
                self.check(name, called, Field::Content, ABSENT).map(|()| None)
            }
            answer => Ok(answer),
        }
    }

    /// Checks what a request has seen that was sent at `called`.
    fn check(&self, name: &VersionName, called: u64, field: Field, value: &str) -> Result<()> {
        let checked = self.run.history.borrow().check_field(name, field, value, [called, 0]);
        checked.with_context(|| format!("a request at {called}"))
    }

    /// Sends and records a change. Returns its status, which is a success or 404.
    async fn change(
        &mut self,
        name: &VersionName,
        values: Values,
        call: TierCall<'_>,
    ) -> Result<Option<StatusCode>> {
        let TierRun { history, versions, .. } = self.run;
        let called = self.run.now();
        let mut change = Change { name: name.clone(), side: 0, values, called, acknowledged: None };
        history.borrow_mut().changes.insert(called, change.clone());
        let Some(answer) = self.send(name, call).await else { return Ok(None) };
        if ["NoSuchKey", "NoSuchVersion"].contains(&answer.code.as_str()) {
            history.borrow_mut().changes.remove(&called);
            return Ok(Some(StatusCode::NOT_FOUND));
        }
        if !answer.status.is_success() || !answer.texts("Code").is_empty() {
            bail!("a change of {name} is refused: {}: {:?}", answer.status, answer.body);
        }
        change.acknowledged = Some(self.run.now());
        if name.id.is_empty() {
            change.name.id = answer.version.context("a new version has no ID")?;
            let size = change.values[&Field::Content].parse()?;
            versions.borrow_mut().push((change.name.clone(), size));
        }
        history.borrow_mut().changes.insert(called, change);
        Ok(Some(answer.status))
    }

    async fn send(&mut self, name: &VersionName, call: TierCall<'_>) -> Option<Answer> {
        let TierCall { method, query, headers, body } = call;
        let has_id = !["", NULL].contains(&name.id.as_str());
        let id = has_id.then_some(("versionId", name.id.as_str()));
        let query = Vec::from_iter(query.into_iter().chain(id));
        let run = self.run;
        let client = self.workers.entry(name.bucket).or_insert_with(|| worker(run, name.bucket));
        let payload = Payload::Whole((!body.is_empty()).then_some(body));
        let sent = Box::pin(client.ask(None, method, &name.key, &query, &headers, payload));
        let Outcome::Answered { answer, .. } = sent.await else { return None };
        Some(answer)
    }

    /// The name of a new version.
    fn draw_name(&mut self, bucket: &'static str) -> VersionName {
        let id = if bucket == PLAIN { NULL } else { "" }.to_owned();
        VersionName { bucket, key: format!("k{}", self.random.random_range(0..KEYS)), id }
    }

    fn draw_attributes(&mut self, size: u64) -> (Values, Headers) {
        let tag = self.run.now().to_string();
        let mut headers = vec![("x-amz-tagging", format!("tag={tag}"))];
        let encryption = self.random.random_ratio(1, 4).then(|| "AES256".to_owned());
        headers.extend(encryption.clone().map(|it| ("x-amz-server-side-encryption", it)));
        let values = [
            (Field::Content, size.to_string()),
            (Field::Tag, tag),
            (Field::Encryption, encryption.unwrap_or_default()),
        ];
        (values.into(), headers)
    }

    fn body(&self, size: u64) -> Bytes {
        self.run.cluster.shared.content.of(&size.to_string(), size).into_vec().into()
    }
}

/// Whether a response says that the drives have a restored copy.
pub(super) fn is_restored(answer: &Answer) -> bool {
    header(answer, "x-amz-restore").contains("ongoing-request=\"false\"")
}

fn header<'a>(answer: &'a Answer, name: &str) -> &'a str {
    answer.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
