//! The status that operators see.

use holdfast_engine_api::ObjectStore;
use holdfast_types::{DriveState, view::ShardState};

use super::World;
use crate::{
    ReplacedDriveData,
    testing::{body, pattern},
};

/// With one node offline, the cluster view counts one drive less and tolerates fewer failures, and
/// the state of an object's shard on that node is unknown.
#[tokio::test(start_paused = true)]
async fn the_view_says_what_is_away_and_where_an_object_lies() {
    let world = World::new(4, 1);
    world.engine.store.buckets.create("b", "").await.unwrap();
    let put = holdfast_engine_api::api::PutObject {
        bucket: "b".to_owned(),
        key: bytes::Bytes::from_static(b"k"),
        ..Default::default()
    };
    world.engine.store.put_object(put, body(pattern(1, 300_000))).await.unwrap();
    world.settle().await;
    let left = |view: &holdfast_types::view::ClusterView| {
        let set = &view.sets[0];
        (set.read_failures_left, set.write_failures_left, set.drives_serving)
    };
    let whole = world.engine.overview.cluster().await;
    assert_eq!(left(&whole), (Some(2), Some(1), 4));
    assert!(whole.drives.iter().all(|drive| drive.state == DriveState::Healthy));
    world.nodes[2].set_all_down(true);
    let view = world.engine.overview.cluster().await;
    assert_eq!(left(&view), (Some(1), Some(0), 3));
    let answers: Vec<bool> = view.nodes.iter().map(|node| node.answers).collect();
    assert_eq!(answers, [true, true, false, true]);
    let offline: Vec<_> =
        view.drives.iter().filter(|drive| drive.state == DriveState::Offline).collect();
    assert!(offline.len() == 1 && offline[0].node == "http://node3:9000");
    let located = world.engine.overview.locate("b", b"k", None).await.unwrap();
    assert_eq!((located.size, located.data_shards, located.parity_shards), (300_000, 2, 2));
    for shard in &located.shards {
        let away = shard.node == "http://node3:9000";
        let expected = if away { ShardState::Unknown } else { ShardState::Present };
        assert_eq!(shard.state, expected, "{shard:?}");
    }
    world.nodes[1].set_all_down(true);
    world.nodes[0].set_all_down(true);
    assert_eq!(left(&world.engine.overview.cluster().await), (None, None, 1));
}

/// After a write has found that two drives hang, they no longer count towards the failures that the
/// set tolerates, although they still report their facts. No other drive may be replaced.
#[tokio::test(start_paused = true)]
async fn drives_that_hang_do_not_count() {
    let world = World::new(4, 1);
    let drives = world.drives();
    for (node, drive) in &drives[..2] {
        node.set_delay(*drive, std::time::Duration::from_secs(3600));
    }
    assert!(world.put("k", &pattern(1, 5_000)).await.is_err());
    let set = world.engine.overview.cluster().await.sets[0].clone();
    assert_eq!((set.write_failures_left, set.read_failures_left), (None, Some(0)), "{set:?}");
    assert!(set.cure.contains("2 of its drives do not respond in time"), "{}", set.cure);
    let index = holdfast_types::SetIndex(0);
    let membership = &world.engine.membership;
    assert!(
        membership.check_replaceable(index, drives[2].1, ReplacedDriveData::Served).await.is_err()
    );
}

/// The status of a set that cannot be written gives the cause and the fix, both for full drives and
/// for offline nodes.
#[tokio::test(start_paused = true)]
async fn a_set_without_writes_names_the_cure() {
    let world = World::new(4, 1);
    let drives = world.drives();
    let reported = async || {
        let set = world.engine.overview.cluster().await.sets[0].clone();
        (set.read_failures_left, set.write_failures_left, set.cure)
    };
    drives[0].0.set_full(drives[0].1, true);
    assert_eq!(reported().await, (Some(2), Some(0), String::new()));
    drives[1].0.set_full(drives[1].1, true);
    let (read, write, cure) = reported().await;
    assert!((read, write) == (Some(2), None) && cure.contains("full"), "{cure}");
    world.nodes[2].set_all_down(true);
    world.nodes[3].set_all_down(true);
    let (read, write, cure) = reported().await;
    let named = format!("set recover 0 --dead {} {}", drives[2].1, drives[3].1);
    assert!((read, write) == (Some(0), None) && cure.contains(&named), "{cure}");
}
