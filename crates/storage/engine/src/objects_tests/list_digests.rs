//! Lists that take the keys from one drive and digests from the others (INV-LIST-4).

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::{ObjectStore, api::ListObjects};
use holdfast_types::NodeIndex;

use super::{down, put, quiet, remove};
use crate::{
    Engine,
    testing::{Cluster, MemoryNode},
};

const KEYS: u64 = 20;

/// Four nodes of four drives with settled keys. Lists take their keys from node 0.
async fn filled() -> (Arc<Engine>, Vec<Arc<MemoryNode>>) {
    let cluster = Cluster::new(4, 4);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    for key in 0..KEYS {
        put(&engine, "b", &format!("k{key:02}"), b"old").await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    (engine, cluster.nodes.clone())
}

/// The sizes of the listed objects by name, and the keys that drives sent for them.
async fn list(engine: &Engine, nodes: &[Arc<MemoryNode>]) -> (Vec<(String, u64)>, u64) {
    let take_sent = || {
        let drives =
            nodes.iter().flat_map(|node| node.drives().into_iter().map(move |d| (node, d)));
        drives
            .map(|(node, drive)| node.with_drive(drive, |d| std::mem::take(&mut d.keys_sent)))
            .sum()
    };
    let _: u64 = take_sent();
    let list = ListObjects { bucket: "b".to_owned(), limit: 1000, ..ListObjects::default() };
    let page = engine.store.list_objects(list).await.unwrap();
    let objects = page.objects.iter();
    let sizes = objects.map(|one| (String::from_utf8_lossy(&one.key).into_owned(), one.meta.size));
    (sizes.collect(), take_sent())
}

fn unchanged() -> Vec<(String, u64)> {
    (0..KEYS).map(|key| (format!("k{key:02}"), 3)).collect()
}

#[tokio::test(start_paused = true)]
async fn drives_that_agree_send_their_keys_once() {
    let (engine, nodes) = filled().await;
    assert_eq!(list(&engine, &nodes).await, (unchanged(), KEYS));
    for node in &nodes[1..] {
        for drive in node.drives() {
            node.with_drive(drive, |drive| drive.ignores_hints = true);
        }
    }
    assert_eq!(list(&engine, &nodes).await, (unchanged(), 2 * KEYS), "one of them is asked");
}

/// The drive that sends the keys has missed a change, as have three that send digests.
#[tokio::test(start_paused = true)]
async fn one_differing_digest_is_enough_to_show_a_change() {
    for change in ["overwrite", "create", "delete"] {
        let (engine, nodes) = filled().await;
        let mut expected = unchanged();
        down(&nodes[0], true);
        match change {
            "overwrite" => {
                put(&engine, "b", "k07", b"newer").await.unwrap();
                expected[7].1 = 5;
            }
            "create" => {
                put(&engine, "b", "last", b"x").await.unwrap();
                expected.push(("last".to_owned(), 1));
            }
            _ => {
                remove(&engine, "b", "k07").await.unwrap();
                expected.remove(7);
            }
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        down(&nodes[0], false);
        tokio::time::sleep(Duration::from_secs(2)).await;
        let (listed, sent) = list(&engine, &nodes).await;
        assert_eq!(listed, expected, "{change}");
        assert_eq!(sent, KEYS + expected.len() as u64, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_spare_replaces_the_drive_that_was_to_send_the_keys() {
    for hangs in [false, true] {
        let (engine, nodes) = filled().await;
        for drive in nodes[0].drives() {
            nodes[0].set_down(drive, !hangs);
            nodes[0].set_delay(drive, Duration::from_secs(5));
        }
        let listed = tokio::time::timeout(Duration::from_secs(1), list(&engine, &nodes)).await;
        assert_eq!(listed.unwrap().0, unchanged());
    }
}
