//! Rebuilds and healing by all nodes: how often shards are read, and which nodes read them.

use std::{collections::BTreeMap, sync::atomic::Ordering::SeqCst, time::Duration};

use holdfast_register::Held;
use holdfast_types::{
    DriveId, NodeIndex, RegisterKey, SetIndex,
    view::{NodeWorkerView, RebuildView},
};
use tokio::time::sleep;

use super::{
    multipart::{completion, create, part},
    *,
};
use crate::ReplacedDriveData;

const SET: SetIndex = SetIndex(0);
const OBJECTS: u64 = 48;
const SIZE: usize = 300_000;

/// The data shards in a set of 8 drives.
const K: u64 = 4;

/// A cluster of 4 x 2, whose last node is the one that fails.
struct Scene {
    cluster: Cluster,
    client: Arc<Engine>,
    objects: BTreeMap<String, Bytes>,
}

impl Scene {
    async fn new(cluster: Cluster) -> Self {
        let client = cluster.engine(None, 1, quiet());
        client.store.buckets.create("b", "").await.unwrap();
        Self { cluster, client, objects: BTreeMap::new() }
    }

    async fn filled() -> Self {
        let mut scene = Self::new(Cluster::new(4, 2)).await;
        scene.fill().await;
        scene
    }

    async fn fill(&mut self) {
        for number in 0..OBJECTS {
            self.put(&format!("k{number:02}")).await;
        }
        sleep(Duration::from_secs(2)).await;
    }

    async fn put(&mut self, key: &str) {
        let bytes = pattern(self.objects.len() as u64, SIZE);
        put_object(&self.client, key, bytes.clone(), None).await.unwrap();
        self.objects.insert(key.to_owned(), bytes);
    }

    /// Gives the last node blank drives, and lets them join.
    async fn lose_node(&self) {
        let node = self.cluster.nodes.last().unwrap();
        let drives: Vec<_> = node.drives().into_iter().zip((7..).map(DriveId)).collect();
        drives.iter().for_each(|(old, fresh)| node.wipe(*old, *fresh));
        let membership = &self.client.membership;
        for (old, fresh) in drives {
            membership.check_replaceable(SET, old, ReplacedDriveData::Lost).await.unwrap();
            membership.assign_slot(SET, old, fresh, ReplacedDriveData::Lost).await.unwrap();
            membership.admit_drive(SET, fresh).await.unwrap();
        }
    }

    /// An engine that only rebuilds, so that no comparison reads samples.
    async fn start(&self, node: u16, seed: u64) -> Arc<Engine> {
        let knobs = Knobs { move_task_bytes: 200_000, ..quiet() };
        let engine = self.cluster.engine(Some(NodeIndex(node)), seed + u64::from(node), knobs);
        engine.membership.hear().await;
        engine.rebuilds.start(NodeIndex(node));
        engine
    }

    async fn start_all(&self) -> Vec<Arc<Engine>> {
        futures::future::join_all((0..4).map(|node| self.start(node, 10))).await
    }

    /// Engines that only heal.
    fn healers(&self) -> [Arc<Engine>; 4] {
        [0, 1, 2, 3].map(|node| {
            let engine = self.cluster.engine(Some(NodeIndex(node)), 30 + u64::from(node), quiet());
            engine.workers.start(NodeIndex(node));
            engine
        })
    }

    fn shard_reads(&self) -> u64 {
        self.cluster.nodes.iter().map(|node| node.streams()).sum()
    }

    /// The shards on the first drive of the last node.
    fn new_shards(&self) -> u64 {
        let node = self.cluster.nodes.last().unwrap();
        node.with_drive(node.drives()[0], |drive| drive.shard_count()) as u64
    }

    /// Reads all objects without the first node, so that the shards of the last one are needed.
    async fn check(&self) {
        self.client.membership.hear().await;
        assert!(self.client.sets().first().membership().rebuilding().next().is_none());
        down(&self.cluster.nodes[0], true);
        self.cluster.nodes[1].set_down(self.cluster.nodes[1].drives()[0], true);
        moves::check(&self.client, &self.objects).await;
    }
}

async fn finished(owner: &Engine) -> Vec<RebuildView> {
    for _ in 0..1200 {
        sleep(Duration::from_millis(250)).await;
        let views = owner.rebuilds.views();
        if views.len() == 2 && views.iter().all(|view| view.phase == "done") {
            sleep(Duration::from_secs(1)).await;
            return views;
        }
    }
    panic!("the rebuild did not finish: {:?}", owner.rebuilds.views());
}

/// The owner's rate allows a single object, so the other nodes must do the work. Each is limited
/// too, and needs 12 s for a third of it.
#[tokio::test(start_paused = true)]
async fn all_nodes_restore_both_drives_of_a_node_from_one_read() {
    let scene = Scene::filled().await;
    scene.lose_node().await;
    let before = scene.shard_reads();
    let nodes = scene.start_all().await;
    nodes[..3].iter().for_each(|node| node.rebuilds.limit(200_000));
    nodes[3].rebuilds.limit(10_000);
    sleep(Duration::from_secs(9)).await;
    let halfway = &nodes[3].rebuilds.views()[0];
    let views = finished(&nodes[3]).await;
    assert!(views[0].seconds < 25 && views[0].bytes >= OBJECTS * SIZE as u64 / K, "{views:?}");
    let predicted = halfway.seconds + halfway.seconds_left.unwrap();
    assert!(predicted.abs_diff(views[0].seconds) <= 6, "{halfway:?} {views:?}");
    assert_eq!(scene.shard_reads() - before, OBJECTS * K);
    scene.check().await;
}

/// INV-MEMBER-2. The deletion is reverted, because the bucket is not empty.
#[tokio::test(start_paused = true)]
async fn a_bucket_is_rebuilt_although_its_deletion_had_begun() {
    let scene = Scene::filled().await;
    buckets::begin_deletion(&scene.client).await;
    scene.lose_node().await;
    let nodes = scene.start_all().await;
    sleep(Duration::from_secs(20)).await;
    scene.client.store.buckets.settled("b").await.unwrap();
    finished(&nodes[3]).await;
    assert!(scene.new_shards() >= OBJECTS, "{}", scene.new_shards());
    scene.check().await;
}

/// At its own rate, the owner would need several minutes.
#[tokio::test(start_paused = true)]
async fn a_slow_owner_shares_its_rebuild() {
    let scene = Scene::filled().await;
    scene.lose_node().await;
    let _others = futures::future::join_all((0..3).map(|node| scene.start(node, 10))).await;
    let owner = scene.start(3, 10).await;
    owner.rebuilds.limit(10_000);
    let views = finished(&owner).await;
    assert!(views[0].seconds < 25, "{views:?}");
    scene.check().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_full_drive_does_not_keep_the_other_from_counting() {
    let scene = Scene::filled().await;
    scene.lose_node().await;
    scene.cluster.nodes[3].set_full(DriveId(8), true);
    let nodes = scene.start_all().await;
    sleep(Duration::from_secs(60)).await;
    let views = nodes[3].rebuilds.views();
    assert!(views[0].phase == "done" && views[1].error.contains("not restored"), "{views:?}");
    scene.cluster.nodes[3].set_full(DriveId(8), false);
    finished(&nodes[3]).await;
    scene.check().await;
}

/// INV-MEMBER-7.
#[tokio::test(start_paused = true)]
async fn only_lost_drives_join_together_and_a_write_quorum_keeps_counting() {
    let scene = Scene::filled().await;
    scene.lose_node().await;
    let membership = &scene.client.membership;
    let [third, fourth] = scene.cluster.nodes[2].drives()[..] else { panic!("two drives") };
    for holdings in [ReplacedDriveData::Served, ReplacedDriveData::Unread] {
        assert!(membership.assign_slot(SET, third, DriveId(20), holdings).await.is_err());
    }
    membership.assign_slot(SET, third, DriveId(20), ReplacedDriveData::Lost).await.unwrap();
    let refused = membership.assign_slot(SET, fourth, DriveId(21), ReplacedDriveData::Lost).await;
    assert!(refused.unwrap_err().to_string().contains("still being rebuilt"));
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_continues_after_its_owner_and_a_worker_were_away() {
    let scene = Scene::filled().await;
    scene.lose_node().await;
    let before = scene.shard_reads();
    let nodes = scene.start_all().await;
    nodes.iter().for_each(|node| node.rebuilds.limit(200_000));
    sleep(Duration::from_secs(9)).await;
    nodes[3].rebuilds.pause(true);
    down(&scene.cluster.nodes[3], true);
    sleep(Duration::from_secs(30)).await;
    assert!(nodes[3].rebuilds.views()[0].phase != "done");
    nodes[0].rebuilds.pause(true);
    nodes[3].rebuilds.limit(1);
    down(&scene.cluster.nodes[3], false);
    let owner = scene.start(3, 20).await;
    sleep(Duration::from_secs(3)).await;
    assert!(owner.rebuilds.views()[0].seen >= 10, "{:?}", owner.rebuilds.views());
    assert!(finished(&owner).await[0].seconds < 40);
    assert!(scene.shard_reads() - before <= (OBJECTS + 24) * K);
    scene.check().await;
}

#[tokio::test(start_paused = true)]
async fn an_owner_works_alone_if_no_node_helps() {
    let mut scene = Scene::new(Cluster::new(4, 2)).await;
    scene.fill().await;
    scene.lose_node().await;
    let before = scene.shard_reads();
    let owner = scene.start(3, 10).await;
    finished(&owner).await;
    assert_eq!(scene.shard_reads() - before, OBJECTS * K);
    scene.check().await;
}

#[tokio::test(start_paused = true)]
async fn versions_with_fewer_spare_shards_are_restored_first() {
    let mut scene = Scene::filled().await;
    let node = scene.cluster.nodes[0].clone();
    node.set_down(node.drives()[0], true);
    scene.put("z").await;
    node.set_down(node.drives()[0], false);
    sleep(Duration::from_secs(5)).await;
    let live = scene.client.store.buckets.newest("b").await.unwrap();
    let key = RegisterKey::object(live.stamp.id, &b"z"[..]);
    scene.lose_node().await;
    let nodes = scene.start_all().await;
    nodes.iter().for_each(|node| node.rebuilds.limit(1));
    sleep(Duration::from_secs(15)).await;
    let node = &scene.cluster.nodes[3];
    let state = node.with_drive(node.drives()[0], |drive| drive.state(&key));
    assert!(state.registers.values().any(|it| it.head().is_some_and(Held::is_whole)));
    assert!(scene.new_shards() < 20, "{}", scene.new_shards());
}

/// Each block takes a second. All parts but the first are opened before any block has arrived.
#[tokio::test(start_paused = true)]
async fn the_parts_of_an_object_are_restored_in_parallel() {
    let scene = Scene::new(Cluster::new(4, 4)).await;
    let upload = create(&scene.client, "k").await;
    let mut parts = Vec::new();
    for number in 1..=6 {
        parts.push(part(&scene.client, &upload, number, pattern(1, 5 << 20)).await.unwrap());
    }
    scene.client.store.complete_upload(completion(&upload, parts)).await.unwrap();
    scene.client.store.uploads.clean_up().await.unwrap();
    sleep(Duration::from_secs(2)).await;
    scene.lose_node().await;
    for node in &scene.cluster.nodes {
        node.drives().into_iter().for_each(|it| node.set_block_delay(it, Duration::from_secs(1)));
    }
    let knobs = Knobs { move_task_bytes: 1 << 30, ..quiet() };
    let owner = scene.cluster.engine(Some(NodeIndex(3)), 9, knobs);
    owner.membership.hear().await;
    let before = scene.shard_reads();
    let mut rebuild = Box::pin(owner.rebuilds.rebuild_drive(SET, DriveId(7)));
    assert!(tokio::time::timeout(Duration::from_millis(900), &mut rebuild).await.is_err());
    assert!(scene.shard_reads() - before >= 5 * 12, "{}", scene.shard_reads() - before);
    rebuild.await.unwrap();
    assert!(scene.new_shards() >= 6);
}

/// The engines run no rounds of re-encoding, so it is the healer that replaces the objects.
#[tokio::test(start_paused = true)]
async fn narrow_objects_are_reencoded_once_instead_of_being_healed() {
    let mut scene = Scene::new(Cluster::new(4, 4)).await;
    down(&scene.cluster.nodes[3], true);
    scene.fill().await;
    down(&scene.cluster.nodes[3], false);
    let nodes = scene.healers();
    sleep(Duration::from_secs(30)).await;
    let views = nodes.iter().flat_map(|node| node.overview.heal().reencoding);
    assert_eq!(views.map(|view| view.done).sum::<u64>(), OBJECTS);
    assert!(nodes.iter().flat_map(|node| node.workers.statuses()).all(|it| it.left == 0));
    moves::check(&scene.client, &scene.objects).await;
}

/// With 8 drives, objects keep their 4 data shards during an outage, and are healed.
#[tokio::test(start_paused = true)]
async fn healing_obeys_pause_and_rate_and_heals_each_object_once() {
    let mut scene = Scene::new(Cluster::new(4, 2)).await;
    down(&scene.cluster.nodes[3], true);
    scene.fill().await;
    down(&scene.cluster.nodes[3], false);
    let before = scene.shard_reads();
    let nodes = scene.healers();
    nodes.iter().for_each(|node| node.rebuilds.pause(true));
    sleep(Duration::from_secs(30)).await;
    assert_eq!(scene.shard_reads(), before);
    for node in &nodes {
        node.rebuilds.limit(150_000);
        node.rebuilds.pause(false);
    }
    sleep(Duration::from_secs(6)).await;
    let healed = (scene.shard_reads() - before) / K;
    assert!((6..30).contains(&healed), "{healed}");
    sleep(Duration::from_secs(60)).await;
    assert_eq!(scene.shard_reads() - before, OBJECTS * K);
    scene.check().await;
}

#[tokio::test(start_paused = true)]
async fn healing_that_has_stalled_is_taken_over() {
    let mut scene = Scene::new(Cluster::new(4, 2)).await;
    down(&scene.cluster.nodes[3], true);
    scene.fill().await;
    down(&scene.cluster.nodes[3], false);
    let nodes = scene.healers();
    nodes[1].rebuilds.pause(true);
    sleep(Duration::from_secs(4)).await;
    assert!(scene.new_shards() < OBJECTS);
    sleep(Duration::from_secs(30)).await;
    assert!(scene.new_shards() >= OBJECTS);
}

/// The names of the engine's workers for which `is_so` holds.
fn workers_where(engine: &Engine, is_so: fn(&NodeWorkerView) -> bool) -> Vec<String> {
    engine.sets().seams.runner.views().into_iter().filter(is_so).map(|view| view.name).collect()
}

impl Scene {
    /// Engines with all background work.
    fn start_with_background(&self) -> [Arc<Engine>; 4] {
        [0, 1, 2, 3].map(|node| {
            let engine =
                self.cluster.engine(Some(NodeIndex(node)), 50 + u64::from(node), Knobs::default());
            engine.start_key_refresh();
            engine
        })
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn every_worker_reports_its_panics_and_a_rebuild_finishes_after_them() {
    let scene = Scene::filled().await;
    scene.lose_node().await;
    scene.cluster.workers_panic.store(true, SeqCst);
    let nodes = scene.start_with_background();
    sleep(Duration::from_secs(310)).await;
    let all = [
        "backup-check",
        "bucket-cleanup",
        "comparison",
        "healer",
        "key-ring",
        "move-space",
        "mover",
        "purger",
        "re-encoding",
        "read-repair",
        "rebuild",
        "resolver",
        "upload-cleanup",
    ];
    assert_eq!(workers_where(&nodes[3], |it| it.panics > 0 && it.failing_seconds.is_some()), all);
    let healer = nodes[3].workers.statuses().remove(0);
    assert!(healer.error.contains("injected fault"), "{healer:?}");
    assert!(scene.new_shards() < OBJECTS);

    scene.cluster.workers_panic.store(false, SeqCst);
    finished(&nodes[3]).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(workers_where(&nodes[3], NodeWorkerView::is_working), all);
    scene.check().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn waiting_for_a_pause_a_rate_limit_or_offline_drives_is_not_a_failure() {
    let scene = Scene::filled().await;
    scene.lose_node().await;
    let nodes = scene.start_with_background();
    let wait_without_failures = async || {
        for _ in 0..13 {
            sleep(Duration::from_secs(10)).await;
            for node in &nodes {
                let failed =
                    workers_where(node, |it| it.failures > 0 || it.failing_seconds.is_some());
                assert_eq!(failed, [""; 0], "{:?}", node.sets().seams.runner.views());
            }
        }
        assert!(nodes[3].rebuilds.views().iter().any(|view| view.phase != "done"));
    };
    nodes.iter().for_each(|node| node.rebuilds.pause(true));
    wait_without_failures().await;
    for node in &nodes {
        node.rebuilds.limit(1_000);
        node.rebuilds.pause(false);
    }
    wait_without_failures().await;
    scene.cluster.nodes[..2].iter().for_each(|node| down(node, true));
    wait_without_failures().await;
}

/// Reading the shards of the first object panics.
#[tokio::test(start_paused = true)]
async fn an_object_that_panics_does_not_block_the_objects_behind_it() {
    for worker in ["healer", "rebuild"] {
        let mut scene = Scene::new(Cluster::new(4, 2)).await;
        let last = scene.cluster.nodes[3].clone();
        down(&last, worker == "healer");
        scene.fill().await;
        down(&last, false);
        if worker == "rebuild" {
            scene.lose_node().await;
        }
        let stamp = scene.client.store.buckets.newest("b").await.unwrap().stamp;
        let key = RegisterKey::object(stamp.id, Bytes::from("k00"));
        let first = scene.client.sets().first().read(stamp, &key, None).await.unwrap().unwrap();
        let panic_on = |operation| {
            scene.cluster.nodes.iter().for_each(|node| *node.panics_on_read.lock() = operation);
        };
        panic_on(Some(first.entry.operation));
        let nodes = scene.start_with_background();
        sleep(Duration::from_secs(40)).await;
        assert_eq!(scene.new_shards(), OBJECTS - 1, "{worker}");
        let panicked = nodes.iter().flat_map(|node| workers_where(node, |it| it.panics > 0));
        assert!(panicked.into_iter().any(|name| name == worker), "{worker}");

        panic_on(None);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(scene.new_shards(), OBJECTS, "{worker}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_rebuild_outlasts_the_panics_of_the_job_that_started_it() {
    let scene = Scene::filled().await;
    scene.lose_node().await;
    let owner = scene.start(3, 10).await;
    owner.rebuilds.limit(200_000);
    sleep(Duration::from_secs(5)).await;
    assert!(scene.new_shards() < OBJECTS);
    scene.cluster.workers_panic.store(true, SeqCst);
    finished(&owner).await;
    assert_eq!(workers_where(&owner, |it| it.panics > 0), ["rebuild"]);
}

/// A report about a slot that does not exist makes the actor panic.
#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_set_outlast_a_panic_of_its_actor() {
    let scene = Scene::filled().await;
    let owner = scene.start(3, 10).await;
    owner.sets().first().drives.report_stuck([99].into_iter(), "injected fault");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(workers_where(&owner, |it| it.panics > 0), ["set-actor"]);
    scene.lose_node().await;
    finished(&owner).await;
    scene.check().await;
}
