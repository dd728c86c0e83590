//! Moves between pools with many unreadable objects, and the list of those that were given up.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use holdfast_types::{SetIndex, moves::LostVersion};
use tokio::time::sleep;

use super::{
    moves::{Pools, check, fill, finish},
    multipart::{completion, create, part},
    *,
};

/// Corrupts the shards of the latest version of `key`, or of its last part, on these nodes.
async fn corrupt(pools: &Pools, key: &str, nodes: Range<usize>) {
    sleep(Duration::from_millis(200)).await;
    let stamp = pools.gateway.store.buckets.scope("b").await.unwrap();
    let key = RegisterKey::object(stamp.id, key.to_owned());
    let entry = pools.gateway.sets().first().read(stamp, &key, None).await.unwrap().unwrap().entry;
    let operation = entry.parts.last().map_or(entry.operation, |part| part.operation);
    for node in &pools.cluster.nodes[nodes] {
        assert!(node.rot(node.drives()[0], operation));
    }
}

/// Stores `count` unreadable objects, each followed by an intact one. Returns the intact ones.
async fn alternate(pools: &Pools, count: u64) -> BTreeMap<String, Bytes> {
    let mut intact = BTreeMap::new();
    for at in 0..count {
        let [bad, good] = ["bad", "good"].map(|kind| format!("{at:03}-{kind}"));
        for key in [&bad, &good] {
            put_object(&pools.gateway, key, pattern(at, 100), None).await.unwrap();
        }
        corrupt(pools, &bad, 0..3).await;
        intact.insert(good, pattern(at, 100));
    }
    intact
}

async fn lost(engine: &Engine) -> Vec<LostVersion> {
    let mut versions = Vec::new();
    let mut next = Some(String::new());
    while let Some(marker) = next {
        let page = engine.moves.lost_versions(&marker).await.unwrap();
        versions.extend(page.versions);
        next = page.next;
    }
    versions.sort();
    versions
}

async fn refusal(engine: &Engine) -> String {
    engine.moves.accept_loss().await.unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn intact_objects_move_past_hundreds_of_unreadable_ones_which_are_listed_once_lost() {
    let pools = Pools::new(4).await;
    let intact = alternate(&pools, 300).await;
    pools.aim([0, 1]).await;
    let mover = pools.cluster.engine(None, 5, quiet());
    mover.read_layout().await.unwrap();
    assert_eq!(mover.moves.round().await, Ok(false));
    for key in intact.keys() {
        assert_eq!(
            [pools.set_of(key).await, pools.set_of(&key.replace("good", "bad")).await],
            [1, 0]
        );
    }
    let blockers = mover.moves.status().await.unwrap().blockers;
    assert_eq!(blockers[32].cause, "268 more keys cannot be copied");
    assert_eq!(lost(&mover).await, []);

    let epoch = async || mover.store.buckets.newest("b").await.unwrap().stamp.epoch.0;
    let before = epoch().await;
    pools.gateway.moves.accept_loss().await.unwrap();
    finish(&mover).await;
    assert!(epoch().await - before < 30, "the keys share their windows");
    check(&pools.gateway, &intact).await;
    assert_eq!(mover.moves.status().await.unwrap().versions_lost, 300);
    mover.moves.move_registry(SetIndex(1)).await.unwrap();
    assert_eq!(mover.moves.prove_empty(0).await.unwrap().left, 0);
    let keys = lost(&mover).await.into_iter().map(|it| it.key);
    assert!(keys.eq(intact.keys().map(|key| key.replace("good", "bad"))));
}

/// A window over the ranges of one map must not touch the keys between them (INV-MOVE-2).
#[tokio::test(start_paused = true)]
async fn keys_that_stay_behind_outlast_further_commands() {
    let pools = Pools::new(4).await;
    let intact = alternate(&pools, 20).await;
    for weights in [[1, 1], [0, 1], [1, 2], [0, 1]] {
        pools.aim(weights).await;
        assert_eq!(pools.mover.moves.round().await, Ok(false));
        for (key, bytes) in &intact {
            assert!(read_whole(&pools.gateway, key).await == *bytes, "{key}");
            assert!(weights[0] > 0 || pools.set_of(key).await == 1, "{key}");
        }
    }
    pools.move_to([1, 0]).await;
    assert_eq!(moves::keys(&pools.gateway, 9).await.len(), 40);
    assert_eq!(pools.shards_on(4..8).await, 0);
}

#[tokio::test(start_paused = true)]
async fn only_the_unreadable_version_is_given_up_while_a_drive_is_offline() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, cluster, .. } = &pools;
    versions::set_versioning(gateway, "Enabled").await.unwrap();
    let older = versions::put(gateway, "older").await;
    let upload = create(gateway, "k").await;
    let first = part(gateway, &upload, 1, pattern(1, 5 << 20)).await.unwrap();
    let second = part(gateway, &upload, 2, pattern(2, 400_000)).await.unwrap();
    gateway.store.complete_upload(completion(&upload, vec![first, second])).await.unwrap();
    let newer = versions::listed(gateway).await[0];
    corrupt(&pools, "k", 0..2).await;
    down(&cluster.nodes[3], true);
    pools.aim([0, 1]).await;
    assert_eq!(mover.moves.round().await, Ok(false));
    assert!(mover.moves.accept_loss().await.unwrap().contains("node4:9000/mnt/drive1"));
    finish(mover).await;
    assert_eq!(versions::listed(gateway).await, [older]);
    let listed = lost(mover).await.into_iter().map(|it| (it.version_id, it.size));
    assert!(listed.eq([(newer.to_string(), (5 << 20) + 400_000)]));
}

/// INV-MOVE-9.
#[tokio::test(start_paused = true)]
async fn a_drive_that_goes_offline_after_the_command_does_not_count_as_lost() {
    let pools = Pools::new(4).await;
    let Pools { mover, gateway, cluster, .. } = &pools;
    put_object(gateway, "k", pattern(1, 400_000), None).await.unwrap();
    corrupt(&pools, "k", 0..2).await;
    down(&cluster.nodes[3], true);
    pools.aim([0, 1]).await;
    assert_eq!(mover.moves.round().await, Ok(false));
    mover.moves.accept_loss().await.unwrap();
    down(&cluster.nodes[3], false);
    down(&cluster.nodes[2], true);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(mover.moves.round().await, Ok(false));
    down(&cluster.nodes[2], false);
    // The drive that the command named has been back since, so this is a new outage.
    down(&cluster.nodes[3], true);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(mover.moves.round().await, Ok(false));
    down(&cluster.nodes[3], false);
    sleep(Duration::from_secs(5)).await;
    assert!(refusal(mover).await.contains("confirm no lost version"));
    finish(mover).await;
    assert!(read_whole(gateway, "k").await == pattern(1, 400_000));
    assert_eq!(lost(mover).await, []);
}

#[tokio::test(start_paused = true)]
async fn accept_loss_fails_if_it_would_have_no_effect() {
    let pools = Pools::new(4).await;
    let mover = &pools.mover;
    fill(&pools.gateway, 3).await;
    pools.aim([0, 1]).await;
    assert!(refusal(mover).await.contains("no unreadable version"));
    pools.cluster.nodes[6..].iter().for_each(|node| down(node, true));
    assert_eq!(mover.moves.round().await, Ok(false));
    assert!(refusal(mover).await.contains("set 1 lacks drives"));
    mover.moves.set_paused(true).await.unwrap();
    assert!(refusal(mover).await.contains("pool resume"));
}
