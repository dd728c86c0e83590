//! The scan for the oldest waiting change, while pools come and go (INV-FEED-4).

use holdfast_placement::{Layout, PoolMap};
use holdfast_types::SetIndex;
use tokio::time::sleep;

use super::*;

fn quiet_engine(cluster: &Cluster, seed: u64) -> Arc<Engine> {
    cluster.engine(None, seed, Knobs { background: false, ..Knobs::default() })
}

/// Adds a pool that gets all the weight, and returns the only engine that knows of it.
async fn add_pool(cluster: &mut Cluster) -> Arc<Engine> {
    let (nodes, pool) = cluster.add_nodes(4, SetIndex(1));
    let change = |layout: &Layout| {
        let mut next = layout.clone();
        next.nodes.extend(nodes.clone());
        next.pools.push(pool.clone());
        Ok(next.with_goal(PoolMap::new(vec![0, 1])).expect("both pools exist"))
    };
    let engine = quiet_engine(cluster, 2);
    engine.change_layout(&change).await.expect("the cluster is healthy");
    engine
}

/// Stores a change, and returns its time a second later.
async fn store_change(cluster: &Cluster, engine: &Engine) -> u64 {
    let stored_micros = cluster.clock.wall_micros();
    let changes = vec![VersionChange { key: "k".into(), ..VersionChange::default() }];
    engine.feed.changes().enqueue("rule", changes).await.expect("the cluster is healthy");
    sleep(Duration::from_secs(1)).await;
    stored_micros
}

#[tokio::test(start_paused = true)]
async fn a_change_is_found_in_a_pool_that_the_node_did_not_know() {
    let mut cluster = Cluster::new(4, 1);
    let writer = add_pool(&mut cluster).await;
    let stored_micros = store_change(&cluster, &writer).await;
    let unaware = quiet_engine(&cluster, 1);
    assert_eq!(unaware.membership.current_layout().pools.len(), 1);
    assert_eq!(unaware.feed.changes().delivered_before("rule").await, Ok(stored_micros));
}

/// The first scan reads the new pool before the record arrives, and the old one after it has left.
#[tokio::test(start_paused = true)]
async fn a_change_is_found_although_it_leaves_its_pool_during_the_scan() {
    let mut cluster = Cluster::new(4, 1);
    let stored_micros = store_change(&cluster, &quiet_engine(&cluster, 1)).await;
    let mover = add_pool(&mut cluster).await;
    mover.moves.move_registry(SetIndex(1)).await.unwrap();
    let reader = quiet_engine(&cluster, 3);
    reader.adopt_layout(&mover.membership.current_layout());
    reader.read_layout().await.unwrap();
    let delay_old_pool = |delay| {
        cluster.nodes[..4].iter().for_each(|node| node.set_delay(node.drives()[0], delay));
    };
    delay_old_pool(Duration::from_millis(500));
    let scan = tokio::spawn(async move { reader.feed.changes().delivered_before("rule").await });
    sleep(Duration::from_millis(100)).await;
    delay_old_pool(Duration::ZERO);
    mover.moves.prove_empty(0).await.unwrap();
    assert!(!scan.is_finished());
    assert_eq!(scan.await.unwrap(), Ok(stored_micros));
}
