//! Re-encoding of versions that were stored during an outage (INV-ENCODE-1, INV-ENCODE-2).

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt, TryStreamExt};
use holdfast_engine_api::{
    api::{DeleteKey, ListObjects, ListVersions, Revision},
    settings::OBJECT_LOCK,
};
use holdfast_types::{Entry, NodeIndex, ObjectLock, view::ReencodingView};
use tokio::time::{sleep, timeout};

use super::{
    moves::Pools,
    multipart::{at, completion, create, part},
    versions::{self, set_versioning},
    *,
};
use crate::{
    multipart::{UploadParts, assembly::request_digest, record::UploadPhase, uploads_with_parts},
    testing::{Fuse, MemoryDrive},
};

/// A cluster of 3 x 1, which has one data shard instead of two while its last node is offline.
struct Outage {
    cluster: Cluster,
    client: Arc<Engine>,
    worker: Arc<Engine>,
}

impl Outage {
    async fn begin() -> Self {
        Self::in_cluster(Cluster::new(3, 1), quiet()).await
    }

    async fn in_cluster(cluster: Cluster, knobs: Knobs) -> Self {
        let client = cluster.engine(None, 1, quiet());
        let worker = cluster.engine(Some(NodeIndex(0)), 2, knobs);
        down(cluster.nodes.last().unwrap(), true);
        client.store.buckets.create("b", "").await.unwrap();
        Self { cluster, client, worker }
    }

    async fn end(&self) {
        down(self.cluster.nodes.last().unwrap(), false);
        sleep(Duration::from_secs(3)).await;
        self.worker.workers.heal_now().await;
        sleep(Duration::from_secs(1)).await;
    }

    /// One round of each node. Returns the number of re-encoded versions.
    async fn reencode(&self) -> u64 {
        let mut done = 0;
        for node in (0..self.cluster.nodes.len() as u16).map(NodeIndex) {
            done += self
                .worker
                .overview
                .reencoder
                .round(self.worker.sets().first(), node)
                .boxed()
                .await;
        }
        done
    }

    fn each_drive<T>(&self, visit: impl Fn(&mut MemoryDrive) -> T) -> Vec<T> {
        self.cluster.nodes.iter().map(|node| node.with_drive(node.drives()[0], &visit)).collect()
    }

    fn delay_calls(&self) {
        for (node, millis) in self.cluster.nodes.iter().zip(1..) {
            node.set_delay(node.drives()[0], Duration::from_millis(millis));
        }
    }

    async fn entry(&self, key: &str) -> Entry {
        let live = self.client.store.buckets.newest("b").await.unwrap();
        let key = RegisterKey::object(live.stamp.id, key.as_bytes().to_vec());
        self.client.sets().first().read(live.stamp, &key, None).await.unwrap().unwrap().entry
    }

    async fn uploads_with_parts(&self) -> Vec<crate::multipart::UploadLocator> {
        let stamp = self.client.store.buckets.scope("b").await.unwrap();
        uploads_with_parts(self.client.sets().first(), stamp, b"k").await.unwrap()
    }

    /// Stores `k` with a streamed and an inline part, and returns its bytes.
    async fn upload(&self) -> Vec<u8> {
        let upload = create(&self.client, "k").await;
        let bytes = [pattern(1, 5 << 20), pattern(2, 20_000)];
        let mut parts = Vec::new();
        for (number, bytes) in [1, 4].into_iter().zip(&bytes) {
            parts.push(part(&self.client, &upload, number, bytes.clone()).await.unwrap());
        }
        self.client.store.complete_upload(completion(&upload, parts)).await.unwrap();
        bytes.concat()
    }
}

fn view(engine: &Engine) -> ReencodingView {
    engine.overview.heal().reencoding.pop().unwrap()
}

#[tokio::test(start_paused = true)]
async fn noncurrent_tagged_and_locked_versions_change_only_their_encoding() {
    let outage = Outage::in_cluster(Cluster::new(4, 4), quiet()).await;
    let engine = &outage.client;
    let mut written = vec![(versions::put(engine, pattern(1, 20_000)).await, 20_000)];
    set_versioning(engine, "Enabled").await.unwrap();
    let enable_lock = |texts: &mut BTreeMap<String, String>| {
        texts.insert(OBJECT_LOCK.to_owned(), "Enabled".to_owned());
        Ok(())
    };
    engine.store.configure("b", &enable_lock).await.unwrap();
    // 600,000 bytes are streamed with 8 data shards, and inline with 12.
    for size in [1_000_000, 0, 100, 100_000, 600_000, 2_000_000] {
        let lock = ObjectLock { retention: None, legal_hold: Some(true) };
        let attributes = Some(ObjectAttributes { lock, ..ObjectAttributes::default() });
        let put = put_object(engine, "k", pattern(1, size), attributes).await.unwrap();
        written.push((put.version, size));
    }
    let held = Some(written[1].0);
    let tags = Revision::Tags([("a".to_owned(), "b".to_owned())].into());
    engine.store.revise("b", &versions::KEY, held, tags).await.unwrap();
    versions::delete(engine, None).await;
    let list = ListObjects {
        bucket: "b".to_owned(),
        limit: 100,
        with_attributes: true,
        ..ListObjects::default()
    };
    let listed =
        || engine.store.list_versions(ListVersions { list: list.clone(), after_version: None });
    let before = listed().await.unwrap();
    assert_eq!(outage.reencode().await, 0, "a node is offline");

    outage.end().await;
    assert_eq!(outage.reencode().await, 5, "tiny bodies have the usual number of data shards");
    assert_eq!(view(&outage.worker).pending_versions, Some(0));
    assert_eq!(listed().await.unwrap(), before);
    down(&outage.cluster.nodes[0], true);
    for (version, size) in written {
        assert!(versions::get(engine, Some(version)).await == Ok(pattern(1, size)), "{size}");
    }
    let key = DeleteKey { key: versions::KEY, version: held, ..DeleteKey::default() };
    let refused = engine.store.delete_object("b", key).await;
    assert!(matches!(refused, Err(StoreError::ObjectLocked { .. })), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn parts_are_reencoded_in_batches() {
    let knobs = Knobs { reencode_batch: Duration::ZERO, ..quiet() };
    let outage = Outage::in_cluster(Cluster::new(3, 1), knobs).await;
    set_versioning(&outage.client, "Enabled").await.unwrap();
    let bytes = outage.upload().await;
    outage.end().await;
    let before = outage.entry("k").await;
    assert_eq!(outage.reencode().await, 1);
    let after = outage.entry("k").await;
    assert_eq!((&after.metadata, after.order), (&before.metadata, before.order));
    assert!(after.parts.iter().map(|part| part.number).eq([1, 4]));
    assert_eq!(view(&outage.worker).pending_bytes, Some(0));
    sleep(Duration::from_secs(1)).await;
    assert!(outage.uploads_with_parts().await.is_empty());
    down(&outage.cluster.nodes[0], true);
    assert!(read_whole(&outage.client, "k").await == bytes);
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_concurrent_put_delete_or_tag_succeeds_and_stays() {
    let mut outcomes = [0; 2];
    for step in 0..150 {
        let outage = Outage::begin().await;
        let engine = &outage.client;
        versions::put(engine, pattern(1, 140_000)).await;
        outage.end().await;
        outage.delay_calls();
        let write = async {
            sleep(Duration::from_millis(step / 3)).await;
            let tags = Revision::Tags([("a".to_owned(), "b".to_owned())].into());
            match step % 3 {
                0 => _ = versions::put(engine, "new").await,
                1 => _ = versions::delete(engine, None).await,
                _ => _ = engine.store.revise("b", &versions::KEY, None, tags).await.unwrap(),
            }
        };
        let (done, ()) = tokio::join!(outage.reencode(), write);
        outcomes[done as usize] += 1;
        sleep(Duration::from_secs(1)).await;
        let expected = [Some("new".into()), None, Some(pattern(1, 140_000))];
        assert!(versions::get(engine, None).await.ok() == expected[step as usize % 3], "{step}");
        if step % 3 == 2 {
            let meta = ObjectMeta::from_bytes(&outage.entry("k").await.metadata).unwrap();
            assert_eq!(meta.tags.len(), 1, "{step}");
        }
    }
    assert!(outcomes.iter().all(|count| *count > 10), "both orders occur: {outcomes:?}");
}

/// The reader has not pinned the old bytes yet when they are replaced, and then pauses.
#[tokio::test(start_paused = true)]
async fn a_get_that_has_just_begun_reads_to_its_end() {
    let outage = Outage::begin().await;
    let bytes = pattern(1, 3 << 20);
    versions::put(&outage.client, bytes.clone()).await;
    outage.end().await;
    let get = GetObject { bucket: "b".to_owned(), key: versions::KEY, ..GetObject::default() };
    let read = outage.client.store.get_object(get).await.unwrap();
    assert_eq!(outage.reencode().await, 1);
    sleep(Duration::from_secs(60)).await;
    let chunks: Vec<Bytes> = read.body.try_collect().await.unwrap();
    assert!(chunks.concat() == bytes);
}

#[tokio::test(start_paused = true)]
async fn losing_a_node_at_any_request_loses_no_object() {
    for answered in 0.. {
        let outage = Outage::begin().await;
        let bytes = pattern(1, 140_000);
        versions::put(&outage.client, bytes.clone()).await;
        outage.end().await;
        let fuse = Fuse::new(answered, 1, false);
        outage.cluster.nodes[1].set_fuse(Some(fuse.clone()));
        outage.reencode().await;
        let was_interrupted = fuse.is_burnt();
        assert!(read_whole(&outage.client, "k").await == bytes, "{answered}");
        outage.cluster.nodes[1].set_fuse(None);
        outage.end().await;
        outage.reencode().await;
        assert_eq!(outage.entry("k").await.body_shards(), 2, "{answered}");
        if !was_interrupted {
            return;
        }
    }
}

/// The rate limit stops the worker after its first part, for longer than sweeps wait.
#[tokio::test(start_paused = true)]
async fn a_sweep_of_staged_parts_prevents_their_commit() {
    let outage = Outage::begin().await;
    let bytes = outage.upload().await;
    outage.end().await;
    outage.worker.rebuilds.limit(1);
    let mut work = Box::pin(outage.reencode());
    assert!(timeout(Duration::from_secs(5), &mut work).await.is_err());
    outage.client.store.uploads.clean_up().await.unwrap();
    let [at] = &outage.uploads_with_parts().await[..] else { panic!("recent parts stay") };
    sleep(Duration::from_secs(3_600)).await;
    assert_eq!(UploadParts { set: outage.client.sets().first(), at }.clean_up().await, Ok(true));
    outage.worker.rebuilds.limit(0);
    assert_eq!(work.await, 0);
    sleep(Duration::from_secs(1)).await;
    assert!(read_whole(&outage.client, "k").await == bytes);
    assert_eq!(outage.reencode().await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_staged_parts_of_a_crashed_node_are_freed_once_their_version_needs_none() {
    for is_deleted in [false, true] {
        let outage = Outage::begin().await;
        let bytes = outage.upload().await;
        outage.end().await;
        outage.worker.rebuilds.limit(1);
        assert!(timeout(Duration::from_secs(5), outage.reencode().boxed()).await.is_err());
        outage.worker.rebuilds.limit(0);
        if is_deleted {
            versions::delete(&outage.client, None).await;
        } else {
            assert_eq!(outage.reencode().await, 1);
        }
        sleep(Duration::from_secs(1)).await;
        outage.client.store.uploads.clean_up().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert!(outage.uploads_with_parts().await.is_empty());
        assert!(is_deleted || read_whole(&outage.client, "k").await == bytes);
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_completion_is_finished_and_not_reopened() {
    let outage = Outage::begin().await;
    let engine = &outage.client;
    let upload = create(engine, "k").await;
    let parts = vec![part(engine, &upload, 1, pattern(1, 200_000)).await.unwrap()];
    let request = request_digest(&parts);
    let at = at(engine, &upload).await;
    let dead = engine.sets().draw_operation();
    let complete = completion(&upload, parts);
    engine.store.uploads.freeze_for_tests(&at, dead, &request, Some(&complete)).await;
    outage.end().await;
    assert_eq!(outage.reencode().await + outage.reencode().await, 1);
    assert_eq!(engine.store.uploads.settled(&at).await, Ok(Some(UploadPhase::Completed)));
}

#[tokio::test(start_paused = true)]
async fn nodes_report_what_waits_and_why_and_are_idle_afterwards() {
    let outage = Outage::begin().await;
    let start =
        |node| outage.cluster.engine(Some(NodeIndex(node)), 9 + u64::from(node), Knobs::default());
    let nodes = [0, 1, 2].map(start);
    let objects = moves::fill(&outage.client, 150).await;
    let waits_because = async |why: &str| {
        sleep(Duration::from_secs(20)).await;
        let view = view(&nodes[0]);
        assert_eq!((view.pending_versions, view.pending_bytes), (Some(150), Some(150_000)));
        assert!(view.obstacle.contains(why), "{view:?}");
    };
    waits_because("offline").await;
    nodes.iter().for_each(|node| node.rebuilds.pause(true));
    outage.end().await;
    waits_because("adminctl heal resume").await;
    outage.each_drive(|drive| drive.size_bytes = Some(150_000));
    nodes.iter().for_each(|node| node.rebuilds.pause(false));
    waits_because("waits for free space").await;
    assert!(!view(&nodes[0]).lacks_space, "pins may still expire");
    sleep(Duration::from_secs(60)).await;
    assert!(view(&nodes[0]).lacks_space);
    outage.each_drive(|drive| drive.size_bytes = None);
    sleep(Duration::from_secs(60)).await;
    let views = nodes.each_ref().map(|node| view(node));
    assert!(views.iter().all(|it| it.pending_versions == Some(0) && it.done > 0), "{views:?}");
    assert_eq!(views.iter().map(|view| view.done).sum::<u64>(), 150);
    moves::check(&outage.client, &objects).await;
    let listed = outage.each_drive(|drive| drive.listed);
    sleep(Duration::from_secs(120)).await;
    let now = outage.each_drive(|drive| drive.listed);
    assert!(now.iter().zip(listed).all(|(now, before)| now - before < 150), "no scan");
}

/// Regression (INV-SPACE-2): clients filled the drives with objects that had extra parity, and
/// re-encoding then waited for ever for the space that only it could free.
#[tokio::test(start_paused = true)]
async fn clients_leave_the_space_that_reencoding_needs_after_an_outage() {
    let outage = Outage::begin().await;
    outage.each_drive(|drive| drive.size_bytes = Some(1_000_000));
    let start =
        |node| outage.cluster.engine(Some(NodeIndex(node)), 9 + u64::from(node), Knobs::default());
    let nodes = [0, 1, 2].map(start);
    let mut objects = BTreeMap::new();
    let mut fill = async || {
        while objects.len() < 300 {
            sleep(Duration::from_millis(200)).await;
            let key = format!("{:03}", objects.len());
            let bytes = pattern(objects.len() as u64, 20_000);
            match put_object(&nodes[0], &key, bytes.clone(), None).await {
                Ok(_) => objects.insert(key, bytes),
                Err(StoreError::Full { .. }) => break,
                Err(error) => panic!("{error}"),
            };
        }
        objects.len()
    };
    let during = fill().await;
    assert!((45..=47).contains(&during), "50 objects would fill the drives, not {during}");
    let capacity = nodes[0].overview.cluster().await.capacity();
    assert!(capacity.usable_free_bytes < 50_000 && capacity.usable_reserved_bytes > 90_000);
    outage.end().await;
    sleep(Duration::from_secs(600)).await;
    assert_eq!(view(&nodes[0]).pending_versions, Some(0));
    assert!(fill().await >= 95, "the objects take half the space, and nothing is reserved");
    moves::check(&outage.client, &objects).await;
}

/// Regression (INV-SPACE-2): each measurement gave away the space of the uploads in flight again,
/// and nothing limited clients before the first one.
#[tokio::test(start_paused = true)]
async fn concurrent_clients_leave_the_reserve_whether_they_are_fast_or_slow() {
    for upload_time in [0, 10].map(Duration::from_secs) {
        let outage = Outage::begin().await;
        outage.each_drive(|drive| drive.size_bytes = Some(4_000_000));
        let start = |node| {
            outage.cluster.engine(Some(NodeIndex(node)), 9 + u64::from(node), Knobs::default())
        };
        let nodes = &[0, 1, 2].map(start);
        sleep(Duration::from_secs(3)).await;
        let client = |number: usize| async move {
            let mut written = 0;
            while written < 300 {
                let key = format!("{number}/{written}").into();
                let put = PutObject { bucket: "b".to_owned(), key, ..PutObject::default() };
                let put = PutObject { length: Some(20_000), ..put };
                let bytes = sleep(upload_time).map(|()| Ok(pattern(1, 20_000)));
                let body = crate::testing::body_from(bytes.into_stream());
                match nodes[number % 3].store.put_object(put, body).await {
                    Ok(_) => written += 1,
                    Err(StoreError::Full { .. } | StoreError::Overloaded { .. }) => break,
                    Err(error) => panic!("{error}"),
                }
            }
            written
        };
        let written: u32 = futures::future::join_all((0..60).map(client)).await.iter().sum();
        assert!((180..=192).contains(&written), "190 objects leave the reserve, not {written}");
    }
}

#[tokio::test(start_paused = true)]
async fn copies_of_a_move_are_reencoded_unless_they_move_again() {
    let pools = Pools::new(3).await;
    let objects = moves::fill(&pools.gateway, 20).await;
    down(&pools.cluster.nodes[6], true);
    pools.move_to([0, 1]).await;
    down(&pools.cluster.nodes[6], false);
    sleep(Duration::from_secs(3)).await;
    pools.mover.workers.work_off(NodeIndex(4)).await;
    for (weights, expected) in [([1, 0], 0), ([0, 1], 20)] {
        pools.aim(weights).await;
        let mut done = 0;
        for node in (4..7).map(NodeIndex) {
            done +=
                pools.mover.overview.reencoder.round(&pools.mover.sets().every()[1], node).await;
        }
        assert_eq!(done, expected);
    }
    moves::check(&pools.gateway, &objects).await;
}
