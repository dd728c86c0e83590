//! The stored cluster level.

use holdfast_engine_api::{ObjectStore, StoreError};
use holdfast_types::{ClusterLevel, NodeIndex};

use crate::testing::Cluster;

use super::quiet;

#[tokio::test(start_paused = true)]
async fn a_stored_level_enables_features_on_every_node_and_never_falls() {
    let first = ClusterLevel::FLOOR;
    let needed = ClusterLevel(first.0 + 1);
    let cluster = Cluster { level: first, ..Cluster::new(4, 1) };
    let [one, two, three] =
        [0, 1, 2].map(|n| cluster.engine(Some(NodeIndex(n)), n.into(), quiet()));
    assert!(one.read_level().await.expect("read") < first, "nothing is stored yet");
    assert_eq!(one.level(), first);
    let refusal = StoreError::LevelTooLow { feature: "a feature", needed, current: first };
    assert_eq!(two.store.require_level(needed, "a feature").await, Err(refusal));

    one.store_level(needed).await.expect("stored");
    assert_eq!(two.store.require_level(needed, "a feature").await, Ok(()));
    let calls = || cluster.nodes.iter().map(|node| node.calls()).sum::<u64>();
    let before = calls();
    assert_eq!(two.store.require_level(needed, "a feature").await, Ok(()));
    assert_eq!(calls(), before, "a level that was reached is not read again");

    three.store_level(first).await.expect("nothing to do");
    assert_eq!(three.read_level().await, Ok(needed));
}
