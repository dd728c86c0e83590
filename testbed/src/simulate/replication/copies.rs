//! The client of an incident, and its check that each undeleted object has a copy (INV-REPLICA-5).
//!
//! No two objects have the same size, so a copy is recognized under any name. Each request is
//! repeated until it is acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use http::Method;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::{
    pair::{PLAIN, Pair, require_success, wait_for},
    snapshot::get,
};
use crate::{
    bench::client::{Payload, texts},
    torture::versions::checksum,
};

/// The prefix of the keys that a lifecycle rule expires.
pub(super) const DUE: &str = "due/";

/// Objects, each identified by its size.
pub(super) type ObjectSizes = BTreeSet<u64>;

/// Where a client wrote an object.
#[derive(Clone, Debug)]
pub(super) struct ObjectPath {
    pub bucket: &'static str,
    pub key: String,
}

/// The intact copies of undeleted objects at one side.
#[derive(Default)]
pub(super) struct SideCopies {
    /// Those in any bucket, such as a rescue bucket.
    pub anywhere: ObjectSizes,
    /// Those under their own bucket and key.
    pub in_place: ObjectSizes,
}

/// The acknowledged objects that nobody has asked to delete.
pub(super) struct TrackedObjects<'a> {
    pub pair: &'a Pair,
    pub paths: BTreeMap<u64, ObjectPath>,
    pub random: ChaCha8Rng,
    /// New objects have at least this size.
    pub bytes_min: u64,
    written: u64,
}

impl<'a> TrackedObjects<'a> {
    pub(super) fn new(pair: &'a Pair) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(pair.plan.seed);
        random.set_stream(100);
        Self { pair, paths: BTreeMap::new(), random, bytes_min: 0, written: 0 }
    }

    /// Writes `count` new keys, to the replicated buckets in turn.
    pub(super) async fn add(&mut self, prefix: &str, count: usize) -> Result<ObjectSizes> {
        let mut sizes = ObjectSizes::new();
        for &bucket in self.pair.buckets().iter().cycle().take(count) {
            let key = format!("{prefix}{}", self.written);
            let may_lock = prefix != DUE && bucket != PLAIN;
            let is_held = may_lock && self.random.random_ratio(1, 4);
            sizes.insert(self.put(ObjectPath { bucket, key }, is_held).await?);
        }
        Ok(sizes)
    }

    /// Writes an object, and returns its size.
    pub(super) async fn put(&mut self, path: ObjectPath, is_held: bool) -> Result<u64> {
        self.written += 1;
        let extra_bytes = if self.random.random_ratio(1, 12) { 200_000 } else { 0 };
        let size = self.written + self.bytes_min.max(extra_bytes);
        let mut headers = vec![checksum(&self.pair.body(size))];
        if is_held {
            headers.push(("x-amz-object-lock-legal-hold", "ON".to_owned()));
        }
        if self.random.random_ratio(1, 4) {
            headers.push(("x-amz-server-side-encryption", "AES256".to_owned()));
        }
        self.forget_unversioned(&path);
        send(self.pair, Method::PUT, &path, &headers, Some(size)).await?;
        self.paths.insert(size, path);
        Ok(size)
    }

    /// Deletes a key. With versioning, its versions must stay.
    pub(super) async fn delete(&mut self, path: &ObjectPath) -> Result<()> {
        self.forget_unversioned(path);
        send(self.pair, Method::DELETE, path, &[], None).await
    }

    /// Checks that each object has an intact copy, and returns the copies of both sides.
    pub(super) async fn check_last_copies(&self) -> Result<[SideCopies; 2]> {
        let sides = self.read_sides().await?;
        self.check_copies(&sides)?;
        Ok(sides)
    }

    /// Reads the source first, because it may delete an object once the destination has it.
    pub(super) async fn read_sides(&self) -> Result<[SideCopies; 2]> {
        Ok([self.read(0).await?, self.read(1).await?])
    }

    /// Checks that each object is among the copies that were read.
    pub(super) fn check_copies(&self, sides: &[SideCopies; 2]) -> Result<()> {
        let found = &sides[0].anywhere | &sides[1].anywhere;
        let gone = self.describe(self.paths.keys().filter(|size| !found.contains(*size)));
        ensure!(gone.is_empty(), "the last copy is gone of {gone}");
        self.pair.count("last copy checked", self.paths.len());
        Ok(())
    }

    /// Also checks that each side has these objects in place.
    pub(super) async fn check_in_place(&self, expected: [&ObjectSizes; 2]) -> Result<()> {
        for (side, copies) in self.check_last_copies().await?.iter().enumerate() {
            let missing = self.describe(expected[side].difference(&copies.in_place));
            ensure!(
                missing.is_empty(),
                "replication has caught up, but side {side} lacks {missing}"
            );
        }
        Ok(())
    }

    async fn read(&self, side: usize) -> Result<SideCopies> {
        wait_for("the objects of a side", async || {
            let listing = get(&mut self.pair.client(side, ""), "", &[], &[]).await?;
            let mut copies = SideCopies::default();
            for bucket in listing.texts("Name") {
                for (key, size) in read_bucket(self.pair, side, &bucket).await? {
                    let Some(path) = self.paths.get(&size) else { continue };
                    copies.anywhere.insert(size);
                    if path.bucket == bucket && path.key == key {
                        copies.in_place.insert(size);
                    }
                }
            }
            Ok(copies)
        })
        .await
    }

    fn forget_unversioned(&mut self, path: &ObjectPath) {
        if path.bucket == PLAIN {
            self.paths.retain(|_, known| known.bucket != PLAIN || known.key != path.key);
        }
    }

    fn describe<'s>(&self, sizes: impl Iterator<Item = &'s u64>) -> String {
        let describe = |size: &u64| {
            let ObjectPath { bucket, key } = &self.paths[size];
            format!("{bucket}/{key} ({size} bytes)")
        };
        sizes.map(describe).collect::<Vec<_>>().join(", ")
    }
}

/// Repeats a request at the source until it succeeds. `size` identifies its body.
pub(super) async fn send(
    pair: &Pair,
    method: Method,
    path: &ObjectPath,
    headers: &[(&str, String)],
    size: Option<u64>,
) -> Result<()> {
    wait_for(&format!("{method} {path:?}"), async || {
        let mut client = pair.client(pair.sources()[0], path.bucket);
        let body = Payload::Whole(size.map(|size| pair.body(size)));
        let outcome = client.ask(None, method.clone(), &path.key, &[], headers, body).await;
        let answer = require_success(outcome)?;
        ensure!(answer.texts("Code").is_empty(), "{:?}", answer.body);
        Ok(())
    })
    .await
}

/// The key and the size of each version that has the right bytes.
async fn read_bucket(pair: &Pair, side: usize, bucket: &str) -> Result<Vec<(String, u64)>> {
    let page = get(&mut pair.client(side, bucket), "", &[("versions", "")], &[]).await?;
    ensure!(page.texts("IsTruncated") == ["false"], "{bucket} has too many versions");
    let read = async |entry: String| {
        let key = texts(&entry, "Key").concat();
        let id = texts(&entry, "VersionId").concat();
        let query = [("versionId", id.as_str())];
        let object = get(&mut pair.client(side, bucket), &key, &query, &[]).await?;
        let size = object.body.len() as u64;
        anyhow::Ok((object.body == pair.body(size)).then_some((key, size)))
    };
    let versions = try_join_all(page.texts("Version").into_iter().map(read)).await?;
    Ok(versions.into_iter().flatten().collect())
}
