//! Sets that die for good at any step of a move, and are then abandoned.

use std::time::Duration;

use holdfast_engine_api::api::DeleteKey;
use holdfast_types::{NodeIndex, SetIndex};
use tokio::time::{sleep, timeout};

use super::{
    moves::{Pools, check, fill, finish, small_windows},
    *,
};

/// Two pools of four drives, each of which takes 2 ms for a request.
async fn slow_pools() -> Pools {
    let pools = Pools::new(4).await;
    for node in &pools.cluster.nodes {
        node.set_delay(node.drives()[0], Duration::from_millis(2));
    }
    pools
}

fn set_down(pools: &Pools, set: usize, is_down: bool) {
    pools.cluster.nodes[4 * set..][..4].iter().for_each(|node| down(node, is_down));
}

/// Abandons a set with a command that is interrupted again and again.
async fn abandon(engine: &Engine, set: u16) {
    let layout = engine.search_layout().await.unwrap();
    let lost_sets = engine.lost_sets();
    lost_sets.declare_lost(&layout, &[SetIndex(set)]).await.unwrap();
    for millis in (5..).step_by(10) {
        let finishing = timeout(Duration::from_millis(millis), lost_sets.finish_losses());
        if let Ok(outcome) = finishing.await {
            return outcome.unwrap();
        }
    }
}

/// INV-LOSS-2 and INV-LOSS-3. Clients change every key after the mover has died, so each copy that
/// it left is outdated. The dead set then comes back, and is not read.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_lost_source_or_target_takes_only_its_own_keys_and_nothing_outdated_returns() {
    for [from, to] in [[[1, 0], [0, 1]], [[0, 1], [1, 0]]] {
        for millis in (5..).step_by(11) {
            let pools = slow_pools().await;
            pools.move_to(from).await;
            let mut objects = fill(&pools.gateway, 14).await;
            pools.aim(to).await;
            let round = timeout(Duration::from_millis(millis), pools.mover.moves.round()).await;
            let (deleted, _) = objects.pop_first().unwrap();
            let key = DeleteKey { key: deleted.into(), ..DeleteKey::default() };
            pools.gateway.store.delete_object("b", key).await.unwrap();
            let mut lost = Vec::new();
            for (key, bytes) in &mut objects {
                *bytes = pattern(millis, 10);
                put_object(&pools.gateway, key, bytes.clone(), None).await.unwrap();
                if pools.set_of(key).await == 1 {
                    lost.push(key.clone());
                }
            }
            objects.retain(|key, _| !lost.contains(key));
            let unaware = pools.cluster.engine(None, 9, quiet());
            unaware.read_layout().await.unwrap();

            set_down(&pools, 1, true);
            let named = pools.mover.lost_sets().buckets_in(&[SetIndex(1)]).await.unwrap();
            assert!(lost.is_empty() || named.len() == 1);
            abandon(&pools.mover, 1).await;
            set_down(&pools, 1, false);
            check(&unaware, &objects).await;
            for key in lost.into_iter().take(3) {
                put_object(&unaware, &key, "again".into(), None).await.unwrap();
                objects.insert(key, "again".into());
            }
            finish(&pools.mover).await;
            check(&unaware, &objects).await;
            if round == Ok(Ok(true)) {
                break;
            }
        }
    }
}

/// Whichever set does not own the registry when its mover dies can be abandoned.
#[tokio::test(start_paused = true)]
async fn the_registry_survives_the_loss_of_the_other_side_of_its_move() {
    for millis in (5..).step_by(5) {
        let pools = slow_pools().await;
        pools.move_to([1, 1]).await;
        let moving = pools.mover.moves.move_registry(SetIndex(1));
        let has_ended = timeout(Duration::from_millis(millis), moving).await.is_ok();
        sleep(Duration::from_secs(1)).await;
        let owner = pools.mover.sets().find_registry().await.unwrap().set();
        let layout = pools.mover.read_layout().await.unwrap();
        assert!(pools.mover.lost_sets().declare_lost(&layout, &[owner]).await.is_err());
        set_down(&pools, 1 - owner.get(), true);
        abandon(&pools.mover, 1 - owner.0).await;

        let restarted = pools.cluster.engine(Some(NodeIndex(0)), 9, small_windows());
        restarted.adopt_layout(&pools.mover.membership.current_layout());
        restarted.store.buckets.create("new", "").await.unwrap();
        check(&restarted, &fill(&restarted, 4).await).await;
        assert!(restarted.sets().find_registry().await.unwrap().ownership.window().is_none());
        if has_ended {
            break;
        }
    }
}

/// The previous release could retire a pool before the other nodes knew the registry's set.
#[tokio::test(start_paused = true)]
async fn a_node_finds_the_registry_without_the_set_that_it_has_left() {
    let pools = Pools::new(4).await;
    let objects = fill(&pools.gateway, 4).await;
    pools.move_to([0, 1]).await;
    pools.gateway.read_layout().await.unwrap();
    pools.mover.moves.move_registry(SetIndex(1)).await.unwrap();
    set_down(&pools, 0, true);
    assert!(pools.gateway.read_layout().await.is_err());
    assert_eq!(pools.gateway.search_layout().await.unwrap().registry, SetIndex(1));
    check(&pools.gateway, &objects).await;
}
