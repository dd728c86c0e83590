//! Listings for which drives skip common prefixes (INV-LIST-6) and completed uploads (INV-LIST-7).

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore,
    api::{ListObjects, ListUploads, ListVersions, UploadInfo},
};
use holdfast_types::{
    NodeIndex,
    seam::{Random, SeededRandom},
};
use tokio::time::sleep;

use super::{
    down,
    moves::{Pools, fill, finish},
    multipart::{completion, create, part},
    put, quiet, remove,
};
use crate::{
    Engine,
    testing::{Cluster, MemoryDrive},
};

const SETTLING: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
enum Call {
    Objects,
    Versions,
    Uploads,
}

/// The keys and common prefixes of all pages, with the delimiter `/`.
async fn list(engine: &Engine, call: Call, prefix: &str, limit: usize) -> Vec<Bytes> {
    let prefix = Bytes::copy_from_slice(prefix.as_bytes());
    let delimiter = Bytes::from_static(b"/");
    let bucket = "b".to_owned();
    let mut list = ListObjects { bucket, prefix, delimiter, limit, ..ListObjects::default() };
    let mut all = Vec::new();
    loop {
        let (mut names, keys, is_truncated): (_, Vec<_>, _) = match call {
            Call::Objects => {
                let page = engine.store.list_objects(list.clone()).await.unwrap();
                let keys = page.objects.into_iter().map(|it| it.key);
                (page.prefixes, keys.collect(), page.next.is_some())
            }
            Call::Versions => {
                let asked = ListVersions { list: list.clone(), after_version: None };
                let page = engine.store.list_versions(asked).await.unwrap();
                let keys = page.versions.into_iter().map(|it| it.object.key);
                (page.prefixes, keys.collect(), page.next.is_some())
            }
            Call::Uploads => {
                let ListObjects { bucket, prefix, delimiter, after: after_key, .. } = list.clone();
                let asked =
                    ListUploads { bucket, prefix, delimiter, after_key, limit, after_upload: None };
                let page = engine.store.list_uploads(asked).await.unwrap();
                (page.prefixes, page.uploads.into_iter().map(|it| it.key).collect(), page.truncated)
            }
        };
        names.extend(keys);
        names.sort();
        assert!(names.len() == limit || !is_truncated, "only the last page is short");
        all.extend(names);
        if !is_truncated {
            return all;
        }
        list.after = all[all.len() - 1].clone();
    }
}

/// What [`list`] must return for these keys.
fn model<'a>(keys: impl Iterator<Item = &'a str>, prefix: &str) -> Vec<Bytes> {
    let rolled = keys.filter_map(|key| {
        let slash = key.strip_prefix(prefix)?.find('/');
        Some(slash.map_or(key, |at| &key[..=prefix.len() + at]))
    });
    let names: BTreeSet<_> = rolled.map(|name| Bytes::copy_from_slice(name.as_bytes())).collect();
    names.into_iter().collect()
}

fn each_drive(cluster: &Cluster, mut visit: impl FnMut(&mut MemoryDrive)) {
    for node in &cluster.nodes {
        node.drives().into_iter().for_each(|drive| node.with_drive(drive, &mut visit));
    }
}

/// The requests that drives got during `work`, and the keys that they listed.
async fn cost(cluster: &Cluster, work: impl Future) -> (u64, u64) {
    sleep(SETTLING).await;
    each_drive(cluster, |drive| (drive.requests, drive.listed) = (0, 0));
    work.await;
    let mut cost = (0, 0);
    each_drive(cluster, |drive| cost = (cost.0 + drive.requests, cost.1 + drive.listed));
    cost
}

async fn complete(engine: &Engine, upload: &UploadInfo) {
    let parts = vec![part(engine, upload, 1, Bytes::from_static(b"x")).await.unwrap()];
    engine.store.complete_upload(completion(upload, parts)).await.unwrap();
}

/// Writes or deletes the first keys of a random common prefix. Each live key is both an object and
/// an open upload.
async fn change(engine: &Engine, live: &mut Vec<(String, UploadInfo)>, random: &SeededRandom) {
    let below = |bound: usize| random.next_u64() as usize % bound;
    let prefixes = ["", "a", "a/", "a/b/", "a/c/", "a\0/", "a0/", "b//", "c/", "é/", "é/x/"];
    let prefix = prefixes[below(prefixes.len())];
    let is_put = below(5) < 2;
    let first = if is_put { below(8) } else { 0 };
    for key in (first..=first + below(10 - first)).map(|n| format!("{prefix}{n}")) {
        match live.iter().position(|(other, _)| *other == key) {
            None if is_put => {
                put(engine, "b", &key, b"x").await.unwrap();
                let upload = create(engine, &key).await;
                live.push((key, upload));
            }
            Some(at) if !is_put => {
                let (_, upload) = live.swap_remove(at);
                match below(2) {
                    0 => complete(engine, &upload).await,
                    _ => engine.store.abort_upload("b", &upload.key, upload.upload).await.unwrap(),
                }
                remove(engine, "b", &key).await.unwrap();
            }
            _ => {}
        }
    }
}

/// All three listings equal a plain model. In each round, one node may miss the writes and is never
/// healed, drives lose Settles, and some drives write their memtables to runs. With odd seeds, one
/// node ignores the delimiter while it is listed.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn listings_with_a_delimiter_equal_a_model() {
    for seed in 0..8 {
        let random = SeededRandom::new(seed);
        let below = |bound: usize| random.next_u64() as usize % bound;
        let cluster = Cluster::with_sets(4, 2, 2);
        let engine = cluster.engine(Some(NodeIndex(0)), seed, quiet());
        engine.store.buckets.create("b", "").await.unwrap();
        let lagging = &cluster.nodes[below(2)];
        let mut live = Vec::new();
        for round in 0..10 {
            down(lagging, below(2) == 0);
            each_drive(&cluster, |drive| drive.loses_settles = below(6) == 0);
            for _ in 0..6 {
                change(&engine, &mut live, &random).await;
            }
            sleep(SETTLING).await;
            down(lagging, false);
            each_drive(&cluster, |drive| {
                if below(3) == 0 {
                    drive.checkpoint();
                }
            });
            sleep(SETTLING).await;
            let old = &cluster.nodes[below(4)];
            old.with_drive(old.drives()[0], |drive| drive.ignores_delimiter = seed % 2 == 1);
            for call in [Call::Objects, Call::Versions, Call::Uploads] {
                for prefix in ["", "a", "a/", "a\0", "b/", "é/"] {
                    let listed = list(&engine, call, prefix, [1, 3, 1_000][below(3)]).await;
                    let expected = model(live.iter().map(|(key, _)| key.as_str()), prefix);
                    assert_eq!(listed, expected, "seed {seed}, round {round}, {call:?} {prefix:?}");
                }
            }
            each_drive(&cluster, |drive| drive.ignores_delimiter = false);
        }
    }
}

/// The requests and keys of a listing do not grow with the keys in its common prefixes. Two of the
/// four drives of each of two sets list one key for each prefix.
#[tokio::test(start_paused = true)]
async fn a_common_prefix_costs_one_key_on_each_drive() {
    const PREFIXES: u64 = 40;
    let cluster = Cluster::with_sets(4, 2, 2);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    for files in [0..3, 3..30] {
        for key in files.flat_map(|file| (0..PREFIXES).map(move |n| format!("{n}/{file}"))) {
            put(&engine, "b", &key, b"x").await.unwrap();
            create(&engine, &key).await;
        }
        for call in [Call::Objects, Call::Versions, Call::Uploads] {
            let listing = async {
                assert_eq!(list(&engine, call, "", 1_000).await.len() as u64, PREFIXES);
            };
            let (requests, keys) = cost(&cluster, listing).await;
            assert!(requests <= 6 && keys <= 4 * PREFIXES, "{call:?}: {requests}, {keys} keys");
        }
        each_drive(&cluster, |drive| drive.checkpoint());
    }
}

/// During a move, the first key of a common prefix may be a copy that its set does not own.
#[tokio::test(start_paused = true)]
async fn common_prefixes_are_listed_throughout_a_move() {
    let pools = Pools::new(4).await;
    let objects = fill(&pools.gateway, 120).await;
    let expected = model(objects.keys().map(String::as_str), "");
    pools.aim([1, 1]).await;
    for node in &pools.cluster.nodes {
        node.set_delay(node.drives()[0], Duration::from_millis(1));
    }
    let mut listings = 0;
    let listing = async {
        loop {
            for call in [Call::Objects, Call::Versions] {
                assert_eq!(list(&pools.gateway, call, "", 2 + listings % 9).await, expected);
            }
            listings += 1;
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = finish(&pools.mover) => {}
        () = listing => {}
    }
    assert!(listings > 10, "{listings} listings");
}

/// Completed uploads cost a listing nothing, and a sweep sends no request for a response that has
/// not expired.
#[tokio::test(start_paused = true)]
async fn completed_uploads_cost_neither_listings_nor_sweeps_a_request() {
    const COMPLETED: u64 = 60;

    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    for n in 0..COMPLETED {
        complete(&engine, &create(&engine, &n.to_string()).await).await;
    }
    create(&engine, "open").await;
    sleep(Duration::from_secs(60)).await;
    let listing = async { assert_eq!(list(&engine, Call::Uploads, "", 1_000).await, ["open"]) };
    let (_, keys) = cost(&cluster, listing).await;
    assert_eq!(keys, 2);
    let sweep = async { engine.store.uploads.clean_up().await.unwrap() };
    let (requests, _) = cost(&cluster, sweep).await;
    assert!(requests < COMPLETED / 2, "{requests} requests");
}
