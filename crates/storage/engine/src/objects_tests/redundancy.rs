//! The comparison and read repair, after drives went back to a snapshot unnoticed.

use std::{sync::Arc, time::Duration};

use holdfast_drive::drive::sim::SimDrive;
use holdfast_engine_api::ObjectStore;
use holdfast_types::{
    DriveId, Keyspace, NodeIndex, RegisterKey, ScrubOrder, SetIndex, VersionId,
    view::{ComparisonView, RedundancyState, RedundancyView, ShardState},
};

use super::{
    down, exists,
    multipart::{completion, create, part},
    pattern, put_object, quiet, read_whole, remove,
};
use crate::{Engine, Knobs, LossScope, testing::Cluster};

/// Nodes with one drive each and a bucket `b`. Only comparisons and read repair run by themselves.
struct Scene {
    cluster: Cluster,
    engine: Arc<Engine>,
}

async fn wait(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

impl Scene {
    async fn new(nodes: usize) -> Self {
        Self::with_knobs(nodes, quiet()).await
    }

    async fn with_knobs(nodes: usize, knobs: Knobs) -> Self {
        let cluster = Cluster::new(nodes, 1);
        let engine = cluster.engine(Some(NodeIndex(0)), 1, knobs);
        engine.comparisons.start();
        engine.store.buckets.create("b", "").await.unwrap();
        Self { cluster, engine }
    }

    fn drive<T>(&self, node: usize, work: impl FnOnce(&mut SimDrive) -> T) -> T {
        let node = &self.cluster.nodes[node];
        node.with_drive(node.drives()[0], |drive| work(drive))
    }

    async fn snapshot(&self, nodes: &[usize]) -> Vec<(usize, SimDrive)> {
        wait(2).await;
        nodes.iter().map(|node| (*node, self.drive(*node, |drive| drive.snapshot()))).collect()
    }

    async fn roll_back(&self, snapshots: Vec<(usize, SimDrive)>) {
        wait(2).await;
        for (node, snapshot) in snapshots {
            self.drive(node, |drive| *drive = snapshot);
        }
    }

    async fn put(&self, key: &str, size: usize) {
        put_object(&self.engine, key, pattern(7, size), None).await.unwrap();
    }

    async fn purge(&self) {
        wait(150).await;
        for node in 0..self.cluster.nodes.len() {
            self.engine.workers.work_off(NodeIndex(node as u16)).await;
        }
    }

    /// Replaces a node's drive with a blank one, and returns its ID.
    async fn replace(&self, node: usize) -> DriveId {
        let lost = self.cluster.nodes[node].drives()[0];
        let blank = DriveId(0xf5e5);
        self.cluster.nodes[node].wipe(lost, blank);
        self.engine.membership.replace_drive(SetIndex(0), lost, blank).await.unwrap();
        self.engine.membership.admit_drive(SetIndex(0), blank).await.unwrap();
        blank
    }

    async fn rebuild(&self, drive: DriveId) {
        self.engine.rebuilds.rebuild_drive(SetIndex(0), drive).await.unwrap();
    }

    /// Deletes and purges objects, and then puts the `stale` drives back to the time before.
    async fn undo_deletes(&self, keys: &[&str], stale: &[usize]) {
        let old = self.snapshot(stale).await;
        for key in keys {
            remove(&self.engine, "b", key).await.unwrap();
        }
        self.purge().await;
        self.roll_back(old).await;
    }

    fn holders(&self, key: &str) -> usize {
        let is_it = |it: &RegisterKey| it.space == Keyspace::Object && it.name == key;
        let holds = |node: &usize| self.drive(*node, |drive| drive.keys_held().iter().any(is_it));
        (0..self.cluster.nodes.len()).filter(holds).count()
    }

    /// Overwrites a drive's shards of the objects with this prefix, and leaves its index alone.
    fn erase_shards(&self, node: usize, prefix: &str) {
        self.drive(node, |drive| {
            for key in drive.keys_held().iter().filter(|it| it.name.starts_with(prefix.as_bytes()))
            {
                for held in &drive.state(key).registers.get(&VersionId::NULL).unwrap().entries {
                    assert!(held.entry.data_operations().all(|it| drive.lose_shard(it)));
                }
            }
        });
    }

    async fn wait_for_state(&self, state: RedundancyState) {
        for _ in 0..300 {
            wait(1).await;
            if self.view().await.state == state {
                return;
            }
        }
        panic!("the state does not become {state:?}: {:?}", self.view().await);
    }

    async fn view(&self) -> RedundancyView {
        self.engine.overview.cluster().await.sets[0].redundancy.clone()
    }

    async fn finished(&self) -> ComparisonView {
        for _ in 0..300 {
            wait(1).await;
            if let RedundancyView { running: false, last: Some(last), .. } = self.view().await {
                return last;
            }
        }
        panic!("the comparison does not finish: {:?}", self.view().await);
    }

    async fn compare(&self) -> ComparisonView {
        self.engine.comparisons.request_all().await.unwrap();
        self.finished().await
    }

    /// The keys that need the first drive, and whether indexes were read to find them.
    async fn check_replacement(&self) -> (Vec<String>, bool) {
        let node = &self.cluster.nodes[0];
        let drive = node.drives()[0];
        let pages = || node.with_drive(drive, |it| it.index_pages);
        let before = pages();
        let scope = LossScope::Needing(drive);
        let page = self.engine.losses().page(SetIndex(0), &scope, "").await.unwrap();
        (page.keys.into_iter().map(|it| it.key).collect(), pages() > before)
    }
}

/// INV-ACCEPT-3. Each step leaves the set in a state that is not known to be complete.
#[tokio::test(start_paused = true)]
async fn a_replacement_reads_no_index_only_if_the_set_is_known_to_lack_nothing() {
    let scene = Scene::new(4).await;
    let nodes = &scene.cluster.nodes;
    let skipped = (Vec::new(), false);
    let scanned = (Vec::new(), true);
    scene.put("old", 400_000).await;
    wait(5).await;
    assert_eq!(scene.check_replacement().await, scanned, "never compared");
    scene.compare().await;
    scene.put("new", 400_000).await;
    wait(5).await;
    assert_eq!(scene.check_replacement().await, skipped);

    down(&nodes[3], true);
    assert_eq!(scene.check_replacement().await, scanned, "a drive does not reply");
    scene.put("old", 400_000).await;
    wait(10).await;
    down(&nodes[3], false);
    wait(10).await;
    scene.engine.workers.work_off(NodeIndex(0)).await;
    assert_eq!(scene.check_replacement().await, scanned, "a drive has returned");
    scene.compare().await;
    assert_eq!(scene.check_replacement().await, skipped);

    scene.erase_shards(1, "new");
    scene.erase_shards(2, "new");
    scene.engine.scrubs.order(ScrubOrder::Start).await;
    wait(5).await;
    assert_eq!(scene.check_replacement().await, (vec!["new".to_owned()], true));
}

/// Without parity, every version needs every drive.
#[tokio::test(start_paused = true)]
async fn the_only_drive_of_a_complete_set_is_needed() {
    let scene = Scene::new(1).await;
    scene.put("k", 10).await;
    wait(5).await;
    scene.compare().await;
    assert!(scene.check_replacement().await.0.contains(&"k".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_comparison_heals_every_keyspace_without_repair_records() {
    let scene = Scene::new(4).await;
    let engine = &scene.engine;
    scene.put("overwritten", 10).await;
    scene.put("deleted", 10).await;
    let old = scene.snapshot(&[3]).await;
    for (key, size) in [("empty", 0), ("overwritten", 5_000), ("streamed", 400_000)] {
        scene.put(key, size).await;
    }
    let upload = create(engine, "parts").await;
    let parts = vec![part(engine, &upload, 1, pattern(1, 300_000)).await.unwrap()];
    engine.store.complete_upload(completion(&upload, parts)).await.unwrap();
    part(engine, &create(engine, "open").await, 1, pattern(2, 300_000)).await.unwrap();
    engine.store.buckets.create("later", "").await.unwrap();
    scene.purge().await;
    remove(engine, "b", "deleted").await.unwrap();
    scene.roll_back(old).await;
    assert_eq!(scene.view().await.state, RedundancyState::Unknown);

    let result = scene.compare().await;
    assert_eq!((result.spare_shards_found, result.spare_shards), (1, 2), "{result:?}");
    assert_eq!(scene.view().await.state, RedundancyState::Full);
    let content = |node| scene.drive(node, |drive| (drive.keys_held(), drive.shard_count()));
    assert_eq!(content(3), content(0));
    assert_eq!(scene.compare().await.healed, 0);
    scene.cluster.nodes[..2].iter().for_each(|node| down(node, true));
    assert!(read_whole(engine, "parts").await == pattern(1, 300_000));
    assert!(read_whole(engine, "streamed").await == pattern(7, 400_000));
    assert!(read_whole(engine, "overwritten").await == pattern(7, 5_000));
}

/// INV-PURGE-3. The old drive also has a repair record, which must not spread its entry.
#[tokio::test(start_paused = true)]
async fn a_purged_delete_is_repeated_and_never_spread() {
    let scene = Scene::new(4).await;
    scene.put("streamed", 400_000).await;
    down(&scene.cluster.nodes[2], true);
    scene.put("empty", 0).await;
    let old = scene.snapshot(&[0]).await;
    down(&scene.cluster.nodes[2], false);
    wait(5).await;
    for key in ["streamed", "empty"] {
        remove(&scene.engine, "b", key).await.unwrap();
    }
    scene.purge().await;
    scene.roll_back(old).await;
    scene.engine.workers.heal_now().await;
    assert_eq!([scene.holders("streamed"), scene.holders("empty")], [1, 1]);

    let result = scene.compare().await;
    assert!(result.removed > 0 && result.spare_shards == 2, "{result:?}");
    for key in ["streamed", "empty"] {
        assert!(!exists(&scene.engine, "b", key).await, "{key}");
    }
    scene.purge().await;
    assert_eq!([scene.holders("streamed"), scene.holders("empty")], [0, 0]);
}

/// INV-PURGE-3. Half of the drives lose an object, and later purge the tombstone of another one.
#[tokio::test(start_paused = true)]
async fn a_disputed_version_is_kept_as_it_is_until_an_operator_decides() {
    let scene = Scene::new(4).await;
    let old = scene.snapshot(&[0, 1]).await;
    scene.put("k", 400_000).await;
    scene.roll_back(old).await;
    remove(&scene.engine, "b", "other").await.unwrap();
    scene.purge().await;

    let result = scene.compare().await;
    assert_eq!((result.degraded, result.removed, result.spare_shards), (1, 0, 0), "{result:?}");
    scene.engine.workers.heal_now().await;
    assert_eq!(scene.holders("k"), 2);
    let set = scene.engine.overview.cluster().await.sets.remove(0);
    assert_eq!((set.redundancy.state, set.read_failures_left), (RedundancyState::Reduced, Some(0)));
    assert_eq!(set.redundancy.needed_nodes, ["http://node3:9000", "http://node4:9000"]);

    let rows = scene.engine.quarantine.rows();
    let reply = scene.engine.quarantine.restore(&rows[0].register).await.unwrap();
    assert!(reply.starts_with("restored"), "{reply}");
    assert!(read_whole(&scene.engine, "k").await == pattern(7, 400_000));
    wait(90).await;
    assert_eq!(scene.view().await.state, RedundancyState::Full);
}

/// Purges between the restore and the pass must not make new objects look deleted.
#[tokio::test(start_paused = true)]
async fn after_a_restore_versions_on_few_drives_are_healed_or_reported() {
    let scene = Scene::new(4).await;
    let old = scene.snapshot(&[0, 1, 2]).await;
    scene.put("lost", 400_000).await;
    scene.put("empty", 0).await;
    scene.roll_back(old).await;
    scene.engine.rebuilds.pause(true);
    scene.engine.comparisons.request_after_restore(SetIndex(0)).await.unwrap();
    remove(&scene.engine, "b", "other").await.unwrap();
    scene.purge().await;
    assert_eq!(scene.holders("empty"), 1, "the comparison is paused");
    scene.engine.rebuilds.pause(false);

    for result in [scene.finished().await, scene.compare().await] {
        assert_eq!((result.unrecoverable, result.removed, result.spare_shards), (1, 0, -1));
    }
    assert_eq!(scene.holders("empty"), 4);
    assert_eq!(scene.drive(3, |drive| drive.shard_count()), 1);
    assert_eq!(scene.engine.quarantine.rows()[0].key, "lost");
    assert!(scene.view().await.needed_nodes.is_empty());
}

/// In 16 drives, a read quorum is much smaller than the number of shards that these reads need.
#[tokio::test(start_paused = true)]
async fn a_read_that_misses_a_shard_heals_it_and_starts_a_comparison() {
    for (size, stale) in [(100, 0), (200_000, 15), (2_000_000, 15)] {
        let scene = Scene::new(16).await;
        let old = scene.snapshot(&[stale]).await;
        scene.put("unread", 10).await;
        let keys = ["a", "b", "c", "d"];
        for key in keys {
            scene.put(key, size).await;
        }
        scene.roll_back(old).await;
        // The first repair uses up the rate, which holds the comparison back.
        scene.engine.rebuilds.limit(1);
        for key in keys {
            assert!(read_whole(&scene.engine, key).await == pattern(7, size));
        }
        wait(5).await;
        assert!(keys.iter().any(|key| scene.holders(key) == 16), "{size}");
        assert_eq!(scene.view().await.state, RedundancyState::Reduced);
        scene.engine.rebuilds.limit(0);
        scene.finished().await;
        assert_eq!(scene.holders("unread"), 16);
        assert_eq!(scene.view().await.state, RedundancyState::Full);
    }
}

#[tokio::test(start_paused = true)]
async fn one_version_is_healed_on_command() {
    let scene = Scene::new(4).await;
    let old = scene.snapshot(&[3]).await;
    scene.put("k", 400_000).await;
    scene.roll_back(old).await;
    let heal = || scene.engine.comparisons.heal_version("b", b"k", VersionId::NULL);
    scene.drive(3, |drive| drive.set_full(true));
    assert!(heal().await.unwrap().is_some(), "a full drive cannot be healed");
    scene.drive(3, |drive| drive.set_full(false));
    assert_eq!(heal().await, Ok(None));
    let shards = scene.engine.overview.locate("b", b"k", None).await.unwrap().shards;
    assert!(shards.iter().all(|shard| shard.state == ShardState::Present));
}

#[tokio::test(start_paused = true)]
async fn a_pass_without_a_drive_is_partial_and_is_repeated_when_it_returns() {
    let scene = Scene::new(4).await;
    scene.put("k", 1_000).await;
    down(&scene.cluster.nodes[3], true);
    let result = scene.compare().await;
    assert_eq!((result.drives_unseen, result.spare_shards), (1, 1));
    wait(200).await;
    let view = scene.view().await;
    assert_eq!((view.state, view.last), (RedundancyState::Partial, Some(result)));
    down(&scene.cluster.nodes[3], false);
    wait(30).await;
    assert_eq!(scene.view().await.state, RedundancyState::Full);
}

#[tokio::test(start_paused = true)]
async fn passes_start_by_themselves_once_a_week() {
    let hour = Duration::from_secs(3_600);
    let knobs = Knobs { pending_every: hour, survey_every: hour, probe_every: hour, ..quiet() };
    let scene = Scene::with_knobs(4, knobs).await;
    wait(2 * 3_600).await;
    let first = scene.finished().await;
    wait(6 * 86_400).await;
    assert_eq!(scene.finished().await, first);
    wait(86_400 + 3_600).await;
    assert!(scene.finished().await.started_at >= first.started_at + 7 * 86_400);
}

/// The first node is slowed by the heal rate in the second page, and then loses its drive.
#[tokio::test(start_paused = true)]
async fn another_node_continues_from_the_stored_position() {
    let scene = Scene::new(4).await;
    for number in 0..600 {
        scene.put(&format!("a{number}"), 0).await;
    }
    let old = scene.snapshot(&[3]).await;
    for key in ["x", "y", "z"] {
        scene.put(key, 10_000).await;
    }
    scene.roll_back(old).await;
    let second = scene.cluster.engine(Some(NodeIndex(1)), 2, quiet());
    second.comparisons.start();
    scene.engine.rebuilds.limit(1);
    scene.engine.comparisons.request_all().await.unwrap();
    wait(120).await;
    let view = scene.view().await;
    let slowed = view.current.unwrap();
    assert_eq!((&*slowed.node, slowed.entries, slowed.healed), ("http://node1:9000", 512, 1));
    assert_eq!(view.state, RedundancyState::Reduced);

    down(&scene.cluster.nodes[0], true);
    let result = scene.finished().await;
    assert_eq!((&*result.node, result.started_at), ("http://node2:9000", slowed.started_at));
    assert!(result.healed == 3 && (603..610).contains(&result.entries), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn repeated_requests_do_not_hide_what_a_pass_has_healed() {
    let scene = Scene::new(4).await;
    let old = scene.snapshot(&[3]).await;
    for key in ["x", "y"] {
        scene.put(key, 10_000).await;
    }
    scene.roll_back(old).await;
    scene.engine.rebuilds.limit(500);
    scene.engine.comparisons.request_all().await.unwrap();
    wait(3).await;
    let result = scene.compare().await;
    assert_eq!((result.healed, result.spare_shards_found), (2, 1));
    let second = scene.cluster.engine(Some(NodeIndex(1)), 2, quiet());
    second.comparisons.request_all().await.unwrap();
    assert_eq!(scene.finished().await, result);
}

/// There are more corrupt shards than the samples of two passes can find.
#[tokio::test(start_paused = true)]
async fn a_corrupt_sample_reduces_the_redundancy_until_the_drive_is_scrubbed_and_healed() {
    let scene = Scene::new(4).await;
    for number in 0..80 {
        scene.put(&format!("k{number}"), 1_000).await;
    }
    wait(2).await;
    scene.erase_shards(3, "k");
    scene.engine.scrubs.order(ScrubOrder::Pause).await;
    let result = scene.compare().await;
    assert_eq!((result.shards_sampled, result.shards_corrupt, result.spare_shards), (128, 32, 1));
    wait(100).await;
    let view = scene.view().await;
    assert_eq!((view.state, view.suspect_drives.len()), (RedundancyState::Reduced, 1));

    scene.engine.scrubs.order(ScrubOrder::Resume).await;
    scene.wait_for_state(RedundancyState::Full).await;
    let result = scene.finished().await;
    assert_eq!((result.spare_shards_found, result.spare_shards, result.healed), (1, 2, 80));
    scene.cluster.nodes[..2].iter().for_each(|node| down(node, true));
    for number in 0..80 {
        assert!(read_whole(&scene.engine, &format!("k{number}")).await == pattern(7, 1_000));
    }
}

#[tokio::test(start_paused = true)]
async fn a_scrub_that_finds_much_corruption_reduces_the_redundancy() {
    let scene = Scene::new(4).await;
    for number in 0..60 {
        scene.put(&format!("k{number}"), 1_000).await;
    }
    assert_eq!(scene.compare().await.scrubbed_since, 0);
    scene.erase_shards(3, "k");
    scene.engine.scrubs.order(ScrubOrder::Rate(64 << 10)).await;
    scene.engine.scrubs.order(ScrubOrder::Start).await;
    scene.wait_for_state(RedundancyState::Reduced).await;
    scene.wait_for_state(RedundancyState::Full).await;
    assert!(scene.compare().await.scrubbed_since > 0);
}

#[tokio::test(start_paused = true)]
async fn a_drive_that_returns_is_compared_once_without_a_command() {
    let scene = Scene::new(4).await;
    scene.compare().await;
    let old = scene.snapshot(&[3]).await;
    scene.put("k", 1_000).await;
    scene.roll_back(old).await;
    down(&scene.cluster.nodes[3], true);
    wait(30).await;
    down(&scene.cluster.nodes[3], false);
    wait(100).await;
    assert_eq!(scene.holders("k"), 4);
    let result = scene.finished().await;
    wait(300).await;
    assert_eq!(scene.finished().await, result);
}

/// INV-PURGE-3.
#[tokio::test(start_paused = true)]
async fn a_rebuild_does_not_copy_a_purged_delete() {
    let scene = Scene::new(4).await;
    let engine = &scene.engine;
    for (key, size) in [("empty", 0), ("small", 1_000), ("kept", 1_000)] {
        scene.put(key, size).await;
    }
    scene.undo_deletes(&["empty", "small"], &[0]).await;
    scene.rebuild(scene.replace(3).await).await;
    assert_eq!(["empty", "small", "kept"].map(|key| scene.holders(key)), [1, 1, 4]);
    scene.finished().await;
    for key in ["empty", "small"] {
        assert!(!exists(engine, "b", key).await, "{key}");
    }
}

/// INV-PURGE-3. The replaced drive was one of the R witnesses, or another witness is offline.
#[tokio::test(start_paused = true)]
async fn a_rebuild_does_not_copy_a_purged_delete_that_has_few_witnesses() {
    for (nodes, stale, offline) in [(3, &[0][..], None), (4, &[0], Some(2)), (5, &[0, 1], None)] {
        let scene = Scene::new(nodes).await;
        for (key, size) in [("empty", 0), ("small", 1_000), ("kept", 1_000)] {
            scene.put(key, size).await;
        }
        scene.undo_deletes(&["empty", "small"], stale).await;
        let blank = scene.replace(nodes - 1).await;
        let set_down =
            |is_down| offline.map(|node: usize| down(&scene.cluster.nodes[node], is_down));
        set_down(true);
        scene.rebuild(blank).await;
        set_down(false);
        let holders = ["empty", "small", "kept"].map(|key| scene.holders(key));
        assert_eq!(holders, [stale.len(), stale.len(), nodes]);
        wait(30).await;
        scene.compare().await;
        scene.engine.workers.heal_now().await;
        for key in ["empty", "small"] {
            let is_quarantined = scene.engine.quarantine.rows().iter().any(|row| row.key == key);
            assert_eq!(is_quarantined, offline.is_none(), "{nodes} {key}");
            assert!(is_quarantined || !exists(&scene.engine, "b", key).await, "{nodes} {key}");
            assert!(scene.holders(key) <= stale.len(), "{nodes} {key}");
        }
    }
}

/// INV-PURGE-3. The old drive has a repair record for the slot that is being rebuilt.
#[tokio::test(start_paused = true)]
async fn the_healer_does_not_copy_a_purged_delete_to_a_new_drive() {
    let scene = Scene::new(3).await;
    down(&scene.cluster.nodes[2], true);
    scene.put("empty", 0).await;
    let old = scene.snapshot(&[0]).await;
    down(&scene.cluster.nodes[2], false);
    wait(5).await;
    remove(&scene.engine, "b", "empty").await.unwrap();
    scene.purge().await;
    scene.roll_back(old).await;
    scene.replace(2).await;
    scene.engine.workers.heal_now().await;
    assert_eq!(scene.holders("empty"), 1);
}

/// INV-PURGE-3. The only witness has lost a live object, and has later purged another one. The new
/// drive must not count as a second witness.
#[tokio::test(start_paused = true)]
async fn a_live_object_that_a_rebuild_left_out_is_not_erased() {
    let scene = Scene::new(3).await;
    let old = scene.snapshot(&[1]).await;
    scene.put("k", 0).await;
    scene.roll_back(old).await;
    remove(&scene.engine, "b", "other").await.unwrap();
    scene.purge().await;
    scene.rebuild(scene.replace(2).await).await;
    wait(30).await;
    assert_eq!(scene.compare().await.removed, 0);
    let rows = scene.engine.quarantine.rows();
    scene.engine.quarantine.restore(&rows[0].register).await.unwrap();
    assert!(scene.holders("k") == 3 && exists(&scene.engine, "b", "k").await);
}
