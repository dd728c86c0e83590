//! Writes that need another attempt while a drive is full, or their bucket or set changes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_engine_api::{
    ObjectStore,
    api::{Conditions, PutObject},
};
use holdfast_types::{Ballot, DriveId, HybridTime, SetIndex};
use tokio::time::sleep;

use super::{
    body, multipart, pattern, quiet, read_whole,
    versions::{KEY, if_absent, listed, set_versioning},
};
use crate::{Engine, testing::Cluster};

/// A cluster with a bucket `b`, an engine that changes things, and one that has cached the bucket.
async fn start(nodes: usize, drives: usize) -> (Cluster, Arc<Engine>, Arc<Engine>) {
    let cluster = Cluster::new(nodes, drives);
    let [admin, writer] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    admin.store.create_bucket("b", "").await.unwrap();
    writer.store.buckets.scope("b").await.unwrap();
    sleep(Duration::from_secs(1)).await;
    (cluster, admin, writer)
}

/// On 16 drives, the first encoding of this body needs 13 holders.
async fn put_and_verify(writer: &Engine, conditions: Conditions) {
    let bytes = pattern(1, 100_000);
    let put = PutObject { bucket: "b".to_owned(), key: KEY, conditions, ..PutObject::default() };
    writer.store.put_object(put, body(bytes.clone())).await.unwrap();
    assert!(read_whole(writer, "k").await == bytes);
    assert_eq!(listed(writer).await.len(), 1);
}

async fn change_bucket(admin: &Engine) {
    let edit = |texts: &mut BTreeMap<String, String>| {
        texts.insert("tagging".to_owned(), "changed".to_owned());
        Ok(())
    };
    admin.store.configure("b", &edit).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_overtaken_write_is_retried_although_one_drive_is_full() {
    let (cluster, _, writer) = start(6, 1).await;
    set_versioning(&writer, "Enabled").await.unwrap();
    cluster.nodes[0].set_full(cluster.nodes[0].drives()[0], true);
    for node in &cluster.nodes[3..] {
        let ceiling = HybridTime::from_micros(node.now().micros() + 5_000_000);
        node.with_drive(node.drives()[0], |it| it.promise_all(Ballot::ceiling(1, ceiling)));
    }
    put_and_verify(&writer, Conditions::default()).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_loses_drives_is_retried_although_one_drive_is_full() {
    let (cluster, _, writer) = start(4, 4).await;
    let node = &cluster.nodes[3];
    node.set_full(node.drives()[0], true);
    for drive in &node.drives()[1..] {
        node.set_down(*drive, true);
    }
    put_and_verify(&writer, Conditions::default()).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_finds_a_full_drive_gets_more_parity_and_creates_one_version() {
    for conditions in [Conditions::default(), if_absent()] {
        let (cluster, _, writer) = start(4, 4).await;
        set_versioning(&writer, "Enabled").await.unwrap();
        cluster.nodes[0].set_full(cluster.nodes[0].drives()[0], true);
        put_and_verify(&writer, conditions).await;
        assert_eq!(writer.overview.locate("b", b"k", None).await.unwrap().data_shards, 11);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_loses_a_node_follows_the_bucket_epoch() {
    let (cluster, admin, writer) = start(4, 4).await;
    change_bucket(&admin).await;
    cluster.nodes[3].set_all_down(true);
    put_and_verify(&writer, Conditions::default()).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_loses_a_node_is_decided_again_for_new_settings() {
    let (cluster, admin, writer) = start(4, 4).await;
    set_versioning(&admin, "Enabled").await.unwrap();
    cluster.nodes[3].set_all_down(true);
    put_and_verify(&writer, Conditions::default()).await;
    assert!(!listed(&writer).await[0].is_null());
}

/// Each round takes 10 ms, so one of the offsets puts the change between Prepare and Accept.
#[tokio::test(start_paused = true)]
async fn a_conditional_write_that_loses_a_node_follows_the_bucket_epoch() {
    for offset in (3..60).step_by(10) {
        let (cluster, admin, writer) = start(4, 4).await;
        for node in &cluster.nodes {
            for drive in node.drives() {
                node.set_delay(drive, Duration::from_millis(10));
            }
        }
        let write = async {
            sleep(Duration::from_millis(offset)).await;
            put_and_verify(&writer, if_absent()).await;
        };
        let lose_node = async {
            sleep(Duration::from_millis(offset + 15)).await;
            cluster.nodes[3].set_all_down(true);
        };
        tokio::join!(change_bucket(&admin), write, lose_node);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_loses_a_node_follows_the_set_epoch() {
    let (cluster, admin, writer) = start(4, 4).await;
    let old = cluster.nodes[3].drives()[0];
    let new = DriveId(7);
    cluster.nodes[3].wipe(old, new);
    admin.membership.replace_drive(SetIndex(0), old, new).await.unwrap();
    admin.membership.admit_drive(SetIndex(0), new).await.unwrap();
    cluster.nodes[3].set_all_down(true);
    put_and_verify(&writer, Conditions::default()).await;
}

/// The part is encoded for all drives, and needs one of those that do not know its upload.
#[tokio::test(start_paused = true)]
async fn a_part_is_stored_although_a_node_missed_the_start_of_its_upload() {
    for size in [100_000, 2 << 20] {
        let (cluster, creator, writer) = start(4, 4).await;
        cluster.nodes[3].set_all_down(true);
        let upload = multipart::create(&creator, "k").await;
        sleep(Duration::from_secs(1)).await;
        cluster.nodes[3].set_all_down(false);
        let bytes = pattern(1, size);
        let part = multipart::part(&writer, &upload, 1, bytes.clone()).await.unwrap();
        writer.store.complete_upload(multipart::completion(&upload, vec![part])).await.unwrap();
        assert!(read_whole(&writer, "k").await == bytes);
    }
}
