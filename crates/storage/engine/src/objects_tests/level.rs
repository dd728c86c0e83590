//! The stored cluster level.

use holdfast_engine_api::{ObjectStore, StoreError};
use holdfast_types::{ClusterLevel, NodeIndex};

use crate::testing::Cluster;

use super::quiet;

#[tokio::test(start_paused = true)]
async fn a_stored_level_enables_features_on_every_node_and_never_falls() {
    let first = ClusterLevel::FIRST;
    let needed = ClusterLevel::VERSIONS;
    let cluster = Cluster { level: first, ..Cluster::new(4, 1) };
    let [one, two, three] =
        [0, 1, 2].map(|n| cluster.engine(Some(NodeIndex(n)), n.into(), quiet()));
    let refusal = StoreError::LevelTooLow { feature: "versioning", needed, current: first };
    assert_eq!(two.store.require_level(needed, "versioning").await, Err(refusal));

    one.store_level(needed).await.expect("stored");
    assert_eq!(two.store.require_level(needed, "versioning").await, Ok(()));
    let calls = || cluster.nodes.iter().map(|node| node.calls()).sum::<u64>();
    let before = calls();
    assert_eq!(two.store.require_level(needed, "versioning").await, Ok(()));
    assert_eq!(calls(), before, "a level that was reached is not read again");

    three.store_level(first).await.expect("nothing to do");
    assert_eq!(three.read_level().await, Ok(needed));
}
