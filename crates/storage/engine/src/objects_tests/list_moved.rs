//! What a listing costs while its bucket is being moved.

use std::time::Duration;

use holdfast_engine_api::api::{ListObjects, ListVersions};
use tokio::time::sleep;

use super::{
    moves::{Pools, check, fill, finish},
    versions::set_versioning,
    *,
};

/// Drives do not skip the tombstones of versions, so every page once read all that a move had left.
#[tokio::test(start_paused = true)]
async fn a_listing_of_moved_keys_does_not_ask_the_pool_that_they_left() {
    let pools = Pools::new(4).await;
    set_versioning(&pools.gateway, "Enabled").await.unwrap();
    let objects = fill(&pools.gateway, 120).await;
    pools.aim([0, 1]).await;
    for node in &pools.cluster.nodes {
        node.set_delay(node.drives()[0], Duration::from_millis(1));
    }
    let half_moved = async {
        while pools.set_of("d2/002").await == 0 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = finish(&pools.mover) => panic!("the move is stopped before its end"),
        () = half_moved => {}
    }
    assert_eq!(pools.set_of("d4/119").await, 0);
    check(&pools.gateway, &objects).await;
    sleep(Duration::from_secs(1)).await;

    let list = ListObjects { bucket: "b".to_owned(), limit: 10, ..ListObjects::default() };
    let store = &pools.gateway.store;
    store.list_objects(list.clone()).await.unwrap();
    let calls = || pools.cluster.nodes[..4].iter().map(|node| node.calls()).sum::<u64>();
    let before = calls();
    assert_eq!(store.list_objects(list.clone()).await.unwrap().objects.len(), 10);
    let versions = store.list_versions(ListVersions { list, after_version: None }).await;
    assert_eq!(versions.unwrap().versions.len(), 10);
    assert_eq!(calls(), before);
}
