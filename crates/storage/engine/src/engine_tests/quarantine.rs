//! The quarantine lists versions that cannot be restored, and drops them when that changes.

use std::time::Duration;

use bytes::Bytes;
use holdfast_types::{
    Keyspace, NodeIndex, OperationId, RegisterKey, VersionId, view::QuarantineRow,
};

use super::{World, register, thin::interrupt_put};
use crate::{
    Knobs,
    testing::{Cluster, bucket_stamp, pattern},
};

/// Loses the shards that `drives` have of a key.
async fn lose(world: &World, key: &str, drives: &[usize]) {
    let operation: OperationId = world.operation(key).await;
    let all = world.drives();
    for at in drives {
        let (node, drive) = &all[*at];
        assert!(node.with_drive(*drive, |drive| drive.lose_shard(operation)), "{key} {at}");
    }
}

async fn on_record(world: &World) -> Vec<QuarantineRow> {
    world.engine.quarantine.view().await.entries
}

async fn heal(world: &World) {
    world.settle().await;
    for node in 0..4 {
        world.engine.workers.work_off(NodeIndex(node)).await;
    }
    world.settle().await;
}

/// Reports every shard as unreadable, as a reader would, so that each drive checks its own.
async fn read(world: &World, key: &str) {
    report_shards(world, key, world.operation(key).await, 4).await;
}

async fn report_shards(world: &World, key: &str, operation: OperationId, count: usize) {
    let key = register(key);
    let set = world.engine.sets().of(&key).drives.clone();
    let route = set.route(&key).unwrap();
    for shard in 0..count as u8 {
        let version = VersionId::NULL;
        let suspected =
            crate::drives::corruption_reports::UnreadableShard { version, operation, shard };
        suspected.report(&set, bucket_stamp(), &route);
    }
    world.settle().await;
}

/// A version with fewer than k = 2 intact shards is quarantined, with its shard counts and the
/// cause, until it is overwritten or deleted. A version that can be restored is not.
#[tokio::test(start_paused = true)]
async fn what_nobody_can_restore_is_on_record_until_it_is_gone() {
    let world = World::new(4, 1);
    for key in ["mended", "overwritten", "deleted", "stays"] {
        world.put(key, &pattern(3, 200_000)).await.unwrap();
    }
    world.settle().await;
    lose(&world, "mended", &[0, 1]).await;
    for key in ["overwritten", "deleted", "stays"] {
        lose(&world, key, &[0, 2, 3]).await;
    }
    for key in ["mended", "overwritten", "deleted", "stays"] {
        read(&world, key).await;
    }
    heal(&world).await;
    let rows = on_record(&world).await;
    let keys: Vec<&str> = rows.iter().map(|row| row.key.as_str()).collect();
    assert_eq!(keys, ["deleted", "overwritten", "stays"]);
    assert!(rows.iter().all(|row| (row.good, row.need) == (1, 2) && row.since > 0), "{rows:?}");
    assert!(rows.iter().all(|row| row.why.contains("lacks drives")), "{rows:?}");
    assert!(world.get("mended").await.unwrap() == pattern(3, 200_000));

    let reported = world.engine.quarantine.restore(&rows[2].register).await.unwrap();
    assert!(reported.starts_with("still incomplete: 1 good shards of the 2"), "{reported}");
    world.put("overwritten", &pattern(4, 100)).await.unwrap();
    world.delete("deleted").await.unwrap();
    heal(&world).await;
    let left = on_record(&world).await;
    assert_eq!(left.len(), 1, "{left:?}");
    assert_eq!((left[0].key.as_str(), left[0].since), ("stays", rows[2].since));
    assert!(world.engine.quarantine.restore(&rows[0].register).await.is_err(), "not on record");
}

/// INV-REG-10. Regression: a node stopped right after it had acknowledged a write, whose shards
/// then became corrupt. The version was never quarantined, and its bucket could not be listed.
#[tokio::test(start_paused = true)]
async fn a_version_that_is_corrupted_before_it_is_settled_is_quarantined() {
    for (drives, intact) in [(1, 0), (2, 0), (4, 0), (4, 1)] {
        let cluster = Cluster::new(1, drives);
        let engine = cluster.engine(Some(NodeIndex(0)), 1, Knobs::default());
        let world = World { engine, nodes: cluster.nodes.clone() };
        world.put("k", &pattern(2, 200_000)).await.unwrap();
        let operation = interrupt_put(&world, &pattern(3, 200_000), 1).await;
        for (node, drive) in &world.drives()[intact..] {
            assert!(node.with_drive(*drive, |drive| drive.lose_shard(operation)));
        }
        // A reader adopts the entry on those drives that have not noticed their loss yet.
        report_shards(&world, "k", operation, drives / 2).await;
        assert!(world.get("k").await.is_err());
        report_shards(&world, "k", operation, drives).await;
        tokio::time::sleep(Duration::from_secs(30)).await;

        let rows = on_record(&world).await;
        let listed: Vec<_> = rows.iter().map(|row| (&*row.key, row.good as usize)).collect();
        assert_eq!(listed, [("k", intact)], "{drives} drives");
        assert!(world.get("k").await.is_err(), "the older value must not return");
        let set = world.engine.sets().of(&register("k"));
        let page = set.scan(bucket_stamp(), Keyspace::Object, Bytes::new(), None, 10).await;
        assert_eq!(page.unwrap().entries[0].0, register("k"));
        world.delete("k").await.unwrap();
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(on_record(&world).await, []);
    }
}

/// Two of four shards are lost and a third drive is offline. The version is not quarantined,
/// because that drive may have its shard.
#[tokio::test(start_paused = true)]
async fn nothing_is_given_up_while_a_drive_is_silent() {
    let world = World::new(4, 1);
    world.put("k", &pattern(3, 200_000)).await.unwrap();
    world.settle().await;
    lose(&world, "k", &[0, 2]).await;
    read(&world, "k").await;
    world.nodes[1].set_all_down(true);
    heal(&world).await;
    assert_eq!(on_record(&world).await, []);
    world.nodes[1].set_all_down(false);
    tokio::time::sleep(Duration::from_secs(30)).await;
    heal(&world).await;
    assert_eq!(on_record(&world).await, []);
    assert!(world.get("k").await.unwrap() == pattern(3, 200_000));
}

/// Loading a saved quarantine skips damaged rows, and restoring removes the row of an intact
/// version.
#[tokio::test(start_paused = true)]
async fn what_is_whole_again_leaves_the_record() {
    let world = World::new(4, 1);
    world.put("k", &pattern(3, 200_000)).await.unwrap();
    world.settle().await;
    let operation = world.operation("k").await;
    let row = QuarantineRow {
        register: hex::encode(register("k").encode_register(VersionId::NULL)),
        operation: operation.to_string(),
        good: 1,
        need: 2,
        since: 77,
        ..QuarantineRow::default()
    };
    let broken = |register: String| QuarantineRow { register, ..row.clone() };
    // A part key without an upload ID and a part number, which no set can have.
    let nameless = RegisterKey { space: Keyspace::Part, ..register("k") };
    let nameless = hex::encode(nameless.encode_register(VersionId::NULL));
    let broken = vec![broken("no register".to_owned()), broken(nameless)];
    world.engine.quarantine.load([broken, vec![row.clone()]].concat());
    let rows = world.engine.quarantine.rows();
    assert_eq!((rows.len(), rows[0].since, &rows[0].operation), (1, 77, &row.operation));
    let reported = world.engine.quarantine.restore(&row.register).await.unwrap();
    assert!(reported.starts_with("restored: "), "{reported}");
    assert_eq!(on_record(&world).await, []);
}
