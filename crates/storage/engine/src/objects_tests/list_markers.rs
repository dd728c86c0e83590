//! Listings for which drives skip the keys behind delete markers (INV-LIST-5).

use std::time::Duration;

use bytes::Bytes;
use holdfast_types::NodeIndex;

use super::{
    down,
    moves::keys,
    put_object, quiet,
    version_lists::{delete, set_versioning},
};
use crate::testing::Cluster;

const SETTLING: Duration = Duration::from_secs(2);

#[tokio::test(start_paused = true)]
async fn drives_send_no_delete_markers() {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, quiet());
    engine.store.buckets.create("b", "").await.unwrap();
    set_versioning(&engine, "Enabled").await;
    for n in 0..200 {
        delete(&engine, format!("k{n}").as_bytes(), None).await;
    }
    put_object(&engine, "z", Bytes::new(), None).await.unwrap();
    tokio::time::sleep(SETTLING).await;
    let listed = || -> u64 {
        cluster.nodes.iter().map(|it| it.with_drive(it.drives()[0], |it| it.listed)).sum()
    };
    let before = listed();
    assert_eq!(keys(&engine, 1).await, ["z"]);
    assert!(listed() - before <= 4, "{} keys", listed() - before);
}

/// One drive misses a change of each kind, and is then asked with any other drive offline.
#[tokio::test(start_paused = true)]
async fn a_drive_with_outdated_markers_changes_no_listing() {
    for stale in 0..4 {
        let cluster = Cluster::new(4, 1);
        let engine = cluster.engine(None, 1, quiet());
        engine.store.buckets.create("b", "").await.unwrap();
        set_versioning(&engine, "Enabled").await;
        for key in ["deleted", "restored"] {
            put_object(&engine, key, Bytes::new(), None).await.unwrap();
        }
        let marker = delete(&engine, b"restored", None).await;
        delete(&engine, b"written", None).await;
        tokio::time::sleep(SETTLING).await;
        down(&cluster.nodes[stale], true);
        delete(&engine, b"deleted", None).await;
        delete(&engine, b"restored", marker).await;
        put_object(&engine, "written", Bytes::new(), None).await.unwrap();
        tokio::time::sleep(SETTLING).await;
        down(&cluster.nodes[stale], false);
        for offline in &cluster.nodes {
            down(offline, true);
            tokio::time::sleep(SETTLING).await;
            assert_eq!(keys(&engine, 9).await, ["restored", "written"]);
            down(offline, false);
        }
    }
}
