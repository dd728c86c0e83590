//! Listings and usage of buckets with versions, against a naive list.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore,
    api::{DeleteKey, ListObjects, ListVersions, VersionPage},
    settings::VERSIONING,
};
use holdfast_types::{
    NodeIndex, VersionId,
    seam::{Random, SeededRandom},
};

use super::{down, put_object, quiet};
use crate::{Engine, testing::Cluster};

const KEYS: [&str; 7] = ["a", "a\0", "a/b", "a/c", "d/e/f", "d/g", "h"];

/// A row of a list: a key with its version, whether that is a delete marker and whether it is the
/// latest; or a common prefix.
type Row = (Bytes, Option<(VersionId, bool, bool)>);

/// The versions of each key, newest first, with whether they are delete markers.
#[derive(Default)]
struct Naive(BTreeMap<&'static str, Vec<(VersionId, bool)>>);

impl Naive {
    fn add(&mut self, key: &'static str, version: VersionId, is_marker: bool) {
        self.remove(key, version);
        self.0.entry(key).or_default().insert(0, (version, is_marker));
    }

    fn remove(&mut self, key: &'static str, version: VersionId) {
        self.0.entry(key).or_default().retain(|(other, _)| *other != version);
    }

    fn rows(&self, list: &ListObjects, all_versions: bool) -> Vec<Row> {
        let mut rows = Vec::new();
        for (key, versions) in &self.0 {
            let Some(rest) = key.as_bytes().strip_prefix(&list.prefix[..]) else { continue };
            let rolled = rest.iter().position(|byte| list.delimiter.contains(byte));
            for (at, (version, is_marker)) in versions.iter().enumerate() {
                let key = Bytes::from_static(key.as_bytes());
                let row = match rolled {
                    Some(end) => (key.slice(..=list.prefix.len() + end), None),
                    None => (key, Some((*version, *is_marker, at == 0))),
                };
                if (all_versions || (at == 0 && !is_marker)) && rows.last() != Some(&row) {
                    rows.push(row);
                }
            }
        }
        rows
    }
}

pub(super) async fn set_versioning(engine: &Engine, status: &str) {
    let edit = |texts: &mut BTreeMap<String, String>| {
        texts.insert(VERSIONING.to_owned(), status.to_owned());
        Ok(())
    };
    engine.store.configure("b", &edit).await.unwrap();
}

pub(super) async fn delete(
    engine: &Engine,
    key: &[u8],
    version: Option<VersionId>,
) -> Option<VersionId> {
    let key = DeleteKey { key: Bytes::copy_from_slice(key), version, ..DeleteKey::default() };
    engine.store.delete_object("b", key).await.unwrap().version
}

/// One random write. Versioning has been enabled at least once.
async fn change(engine: &Engine, naive: &mut Naive, random: &SeededRandom) {
    let below = |bound: usize| random.next_u64() as usize % bound;
    // One key gets most versions, so that pages of drives end within it.
    let key = KEYS[below(2 * KEYS.len()).min(KEYS.len()) % KEYS.len()];
    let versions = naive.0.get(key).cloned().unwrap_or_default();
    match below(20) {
        0 => set_versioning(engine, "Suspended").await,
        1..=3 => set_versioning(engine, "Enabled").await,
        4..=6 => naive.add(key, delete(engine, key.as_bytes(), None).await.unwrap(), true),
        7..=10 if !versions.is_empty() => {
            let (version, _) = versions[below(versions.len())];
            delete(engine, key.as_bytes(), Some(version)).await;
            naive.remove(key, version);
        }
        _ => {
            let put = put_object(engine, key, Bytes::from_static(b"xy"), None).await;
            naive.add(key, put.unwrap().version, false);
        }
    }
}

fn rows_of(page: &VersionPage) -> Vec<Row> {
    let versions = page.versions.iter().map(|it| {
        (it.object.key.clone(), Some((it.object.version, it.is_delete_marker, it.is_latest)))
    });
    let mut rows: Vec<Row> =
        versions.chain(page.prefixes.iter().map(|it| (it.clone(), None))).collect();
    rows.sort_by(|one, other| one.0.cmp(&other.0));
    rows
}

/// All pages of versions. With `deletes`, the version that a page ends with is deleted before the
/// next page is requested.
async fn list_versions(engine: &Engine, list: &ListObjects, deletes: bool) -> Vec<Row> {
    let mut asked = ListVersions { list: list.clone(), after_version: None };
    let mut rows = Vec::new();
    loop {
        let page = engine.store.list_versions(asked.clone()).await.unwrap();
        let shown = rows_of(&page);
        assert!(shown.len() == list.limit || page.next.is_none(), "only the last page is short");
        if let Some((key, Some((version, ..)))) = shown.last().filter(|_| deletes) {
            delete(engine, key, Some(*version)).await;
        }
        rows.extend(shown);
        let Some((key, version)) = page.next else { return rows };
        asked.list.after = key;
        asked.after_version = version;
    }
}

async fn list_objects(engine: &Engine, list: &ListObjects) -> Vec<Row> {
    let mut list = list.clone();
    let mut rows: Vec<Row> = Vec::new();
    loop {
        let page = engine.store.list_objects(list.clone()).await.unwrap();
        rows.extend(page.objects.into_iter().map(|it| (it.key, Some((it.version, false, true)))));
        rows.extend(page.prefixes.into_iter().map(|prefix| (prefix, None)));
        let Some(next) = page.next else { break };
        list.after = next;
    }
    rows.sort();
    rows
}

async fn check(engine: &Engine, naive: &Naive, random: &SeededRandom) {
    for (prefix, delimiter) in [("", ""), ("", "/"), ("a", "/"), ("d/", "/"), ("a/", "")] {
        let list = ListObjects {
            bucket: "b".to_owned(),
            prefix: prefix.into(),
            delimiter: delimiter.into(),
            limit: [1, 2, 7, 1000][random.next_u64() as usize % 4],
            ..ListObjects::default()
        };
        assert_eq!(list_versions(engine, &list, false).await, naive.rows(&list, true), "{list:?}");
        assert_eq!(list_objects(engine, &list).await, naive.rows(&list, false), "{list:?}");
    }
}

/// The pages of both listings add up to the naive list, and the usage is its sum. Seeded writes go
/// to two sets while versioning is enabled and suspended, and a node misses some of them.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn chained_pages_equal_a_naive_list() {
    for seed in 0..6 {
        let random = SeededRandom::new(seed);
        let cluster = Cluster::with_sets(4, 2, 2);
        let engine = cluster.engine(Some(NodeIndex(0)), seed, quiet());
        engine.store.buckets.create("b", "").await.unwrap();
        let mut naive = Naive::default();
        for key in ["a", "d/g"] {
            put_object(&engine, key, Bytes::from_static(b"xy"), None).await.unwrap();
            naive.add(key, VersionId::NULL, false);
        }
        set_versioning(&engine, "Enabled").await;
        for round in 0..4 {
            down(&cluster.nodes[0], round == 2);
            for _ in 0..40 {
                change(&engine, &mut naive, &random).await;
            }
            check(&engine, &naive, &random).await;
            // Later rounds read a mix of memtables and sorted runs.
            for node in cluster.nodes.iter().filter(|_| random.next_u64().is_multiple_of(2)) {
                node.drives().into_iter().for_each(|id| node.with_drive(id, |it| it.checkpoint()));
            }
        }
        let all = ListObjects { bucket: "b".to_owned(), limit: 1, ..ListObjects::default() };
        let expected = naive.rows(&all, true);
        let markers =
            expected.iter().filter(|(_, row)| matches!(row, Some((_, true, _)))).count() as u64;
        let usage = engine.store.usage().await.unwrap()["b"].usage;
        assert_eq!(usage.objects, naive.rows(&all, false).len() as u64);
        assert_eq!(
            (usage.versions + markers, usage.delete_markers),
            (expected.len() as u64, markers)
        );
        assert_eq!(usage.bytes, 2 * usage.versions);
        // Each version is deleted once it is listed, so the next one is always the latest.
        let latest = |(key, row): Row| (key, row.map(|(id, is_marker, _)| (id, is_marker, true)));
        let expected: Vec<Row> = expected.into_iter().map(latest).collect();
        assert_eq!(list_versions(&engine, &all, true).await, expected);
    }
}

/// A client may pass `null` as the version marker. Here that version ranks between two others.
#[tokio::test(start_paused = true)]
async fn null_as_a_marker_continues_behind_its_place() {
    let (engine, _) = super::with_bucket().await;
    let mut versions = Vec::new();
    for status in ["Enabled", "Suspended", "Enabled"] {
        set_versioning(&engine, status).await;
        versions.push(put_object(&engine, "k", Bytes::new(), None).await.unwrap().version);
    }
    let list =
        ListObjects { bucket: "b".to_owned(), after: "k".into(), limit: 9, ..Default::default() };
    let asked = ListVersions { list, after_version: Some(VersionId::NULL) };
    let page = engine.store.list_versions(asked).await.unwrap();
    assert_eq!(rows_of(&page), [("k".into(), Some((versions[0], false, false)))]);
}
