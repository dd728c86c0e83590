//! What one cluster has, as an S3 client sees it.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use http::Method;

use super::{
    history::{Field, Horizons, MARKER, NULL, Values, VersionName},
    pair::{Pair, bucket_tag, require_success},
};
use crate::{
    bench::{
        ask::Answer,
        client::{Payload, texts},
    },
    simulate::selection::Replication,
    torture::{Worker, outcome::Outcome},
};

/// The headers that a replica has in common with its source.
const KEPT_HEADERS: [&str; 5] = [
    "etag",
    "content-type",
    "x-amz-meta-size",
    "x-amz-checksum-sha256",
    "x-amz-object-lock-legal-hold",
];

/// A version or delete marker.
#[derive(Debug)]
pub(super) struct Version {
    pub name: VersionName,
    pub values: Values,
    /// Its time, and the values of [`KEPT_HEADERS`].
    metadata: Vec<String>,
    replication_status: String,
}

/// The versions of all replicated buckets, in the order of their listings.
pub(super) struct Snapshot {
    side: usize,
    pub versions: Vec<Version>,
}

impl Snapshot {
    /// Lists all versions, and reads the bytes and attributes of those that `is_wanted` selects.
    pub(super) async fn read(
        pair: &Pair,
        side: usize,
        is_wanted: &dyn Fn(&VersionName) -> bool,
    ) -> Result<Self> {
        let mut versions = Vec::new();
        for bucket in pair.buckets() {
            let mut client = pair.client(side, bucket);
            let page = get(&mut client, "", &[("versions", "")], &[]).await?;
            ensure!(page.texts("IsTruncated") == ["false"], "{bucket} has too many versions");
            for mut version in parse_listing(bucket, &page) {
                if version.values[&Field::Content] != MARKER && is_wanted(&version.name) {
                    read_details(pair, &mut client, &mut version).await?;
                }
                versions.push(version);
            }
        }
        if pair.is_site() {
            versions.extend(read_bucket_tag(pair, side).await?);
        }
        Ok(Self { side, versions })
    }

    /// Checks that the clients' changes allow this snapshot.
    pub(super) fn check(&self, pair: &Pair, horizons: Horizons) -> Result<()> {
        let found: BTreeMap<_, _> = self.versions.iter().map(|it| (&it.name, &it.values)).collect();
        ensure!(found.len() == self.versions.len(), "side {} lists a version twice", self.side);
        pair.history.borrow().check(&found, horizons).with_context(|| format!("side {}", self.side))
    }

    /// Checks that `other` has the same versions in the same order, and that none waits to be sent.
    pub(super) fn compare(&self, pair: &Pair, other: &Self) -> Result<()> {
        let is_mirror = pair.plan.mode == Replication::Mirror;
        for version in &self.versions {
            let Version { name, values, metadata, replication_status: status } = version;
            let copy = other.find(name);
            let changes = || pair.history.borrow().describe(name);
            ensure!(
                copy.is_some_and(
                    |it| it.values == *values && (is_mirror || it.metadata == *metadata)
                ),
                "the sides differ: side {} has {version:?}, and the other {copy:?}{}",
                self.side,
                changes()
            );
            let is_waiting = status == "PENDING" || status == "FAILED";
            ensure!(!is_waiting, "{name} stays {status} at side {}{}", self.side, changes());
        }
        let shared = other.versions.iter().filter(|it| self.find(&it.name).is_some());
        for (here, there) in self.versions.iter().zip(shared) {
            ensure!(here.name == there.name, "the sides order {} differently", here.name);
        }
        Ok(())
    }

    pub(super) fn find(&self, name: &VersionName) -> Option<&Version> {
        self.versions.iter().find(|version| version.name == *name)
    }
}

/// Sends a GET request that must succeed.
pub(super) async fn get(
    client: &mut Worker,
    key: &str,
    query: &[(&str, &str)],
    headers: &[(&str, String)],
) -> Result<Answer> {
    let sent = Box::pin(client.ask(None, Method::GET, key, query, headers, Payload::EMPTY));
    require_success(sent.await).with_context(|| format!("GET {key} {query:?}"))
}

fn parse_listing(bucket: &'static str, page: &Answer) -> Vec<Version> {
    let xml = String::from_utf8_lossy(&page.body).replace("<DeleteMarker>", "<Version>");
    let parse = |entry: &str| {
        let text = |name| texts(entry, name).concat();
        let content = texts(entry, "Size").pop().unwrap_or_else(|| MARKER.to_owned());
        Version {
            name: VersionName { bucket, key: text("Key"), id: text("VersionId") },
            values: Values::from([(Field::Content, content)]),
            metadata: vec![text("LastModified")],
            replication_status: String::new(),
        }
    };
    xml.split("<Version>").skip(1).map(parse).collect()
}

async fn read_bucket_tag(pair: &Pair, side: usize) -> Result<Option<Version>> {
    let name = bucket_tag();
    let mut client = pair.client(side, name.bucket);
    let tag = match client.ask(None, Method::GET, "", &[("tagging", "")], &[], Payload::EMPTY).await
    {
        Outcome::Answered { answer, .. } if answer.code == "NoSuchTagSet" => return Ok(None),
        outcome => require_success(outcome)?.texts("Value").concat(),
    };
    let values = Values::from([(Field::Content, tag)]);
    Ok(Some(Version { name, values, metadata: Vec::new(), replication_status: String::new() }))
}

async fn read_details(pair: &Pair, client: &mut Worker, version: &mut Version) -> Result<()> {
    let VersionName { key, id, .. } = &version.name;
    let mut query = Vec::from_iter((id != NULL).then_some(("versionId", id.as_str())));
    let object = get(client, key, &query, &[("x-amz-checksum-mode", "ENABLED".to_owned())]).await?;
    let header = |name: &str| {
        object.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    };
    let size = object.body.len() as u64;
    let content = if object.body == pair.body(size) { size.to_string() } else { "corrupt".into() };
    let mut tag = String::new();
    if !header("x-amz-tagging-count").is_empty() {
        query.push(("tagging", ""));
        tag = get(client, key, &query, &[]).await?.texts("Value").concat();
    }
    let until = header("x-amz-object-lock-retain-until-date").replace(".000Z", "Z");
    let retention = format!("{} {until}", header("x-amz-object-lock-mode"));
    version.values = Values::from([
        (Field::Content, content),
        (Field::Encryption, header("x-amz-server-side-encryption").to_owned()),
        (Field::Tag, tag),
        (Field::Hold, header("x-amz-object-lock-legal-hold").replace("OFF", "")),
        (Field::Retention, retention.trim().to_owned()),
    ]);
    version.metadata.extend(KEPT_HEADERS.map(|name| header(name).to_owned()));
    version.replication_status = header("x-amz-replication-status").to_owned();
    Ok(())
}
