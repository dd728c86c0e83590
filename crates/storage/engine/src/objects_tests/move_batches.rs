//! A mover's writes to many versions of one key, which share a promise (INV-MOVE-10).

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use holdfast_types::{Ballot, HybridTime, NodeIndex, OperationId, VersionId};
use tokio::time::{sleep, timeout};

use super::{
    hot_key::with_jitter,
    move_clients::delay_calls,
    move_faults::slow_down,
    moves::{Pools, finish, small_windows},
    *,
};
use crate::{
    drives::cork,
    set::draft::Original,
    testing::{Fuse, bucket_stamp},
};

const VERSIONS: u128 = 8;

fn key() -> RegisterKey {
    RegisterKey::object(bucket_stamp().id, "k")
}

/// Writes `text` to a version, under a ballot that is `ahead_micros` ahead of the clock.
async fn write(
    engine: &Engine,
    version: u128,
    text: &'static str,
    ahead_micros: u64,
) -> Result<OperationId, StoreError> {
    let sets = engine.sets();
    let ballot_time = HybridTime::from_micros(sets.now_micros() + ahead_micros);
    let original = Original { ballot_time, order: Some(Ballot::ZERO) };
    let draft = Draft::record(sets.draw_operation(), text.into());
    sets.first().write_copy(bucket_stamp(), (&key(), VersionId(version)), draft, original).await
}

/// Writes all versions at once, and returns whether all writes succeeded.
async fn write_all(engine: &Engine, text: &'static str, ahead_micros: u64) -> bool {
    let writes = (0..VERSIONS).map(|version| write(engine, version, text, ahead_micros));
    join_all(writes).await.iter().all(Result::is_ok)
}

/// The ballots under which any drive holds `text` in a version.
fn ballots(cluster: &Cluster, version: u128, text: &str) -> Vec<Ballot> {
    let state = |node: &Arc<MemoryNode>| node.with_drive(node.drives()[0], |it| it.state(&key()));
    let states = cluster.nodes.iter().map(state);
    let registers = states.filter_map(|mut state| state.registers.remove(&VersionId(version)));
    let entries = registers.flat_map(|register| register.entries).map(|held| held.entry);
    entries.filter(|entry| entry.metadata == text).map(|entry| entry.ballot).collect()
}

#[tokio::test(start_paused = true)]
async fn a_batch_takes_two_messages_and_reaches_all_drives() {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(None, 1, quiet());
    delay_calls(&cluster.nodes, 1);
    write(&engine, 0, "first", 0).await.unwrap();
    sleep(Duration::from_millis(500)).await;
    let before = cluster.nodes[0].calls();
    assert!(cork::gathered(write_all(&engine, "copy", 0)).await);
    assert_eq!(cluster.nodes[0].calls() - before, 2);
    assert!((0..VERSIONS).all(|version| ballots(&cluster, version, "copy").len() == 4));
}

/// A mover with a fast clock loses three of four drives after each possible number of requests.
/// Its successor cannot reach the fourth, so only the promise tells it of the ballots there.
#[tokio::test(start_paused = true)]
async fn a_later_copy_is_above_every_part_of_an_interrupted_batch() {
    let mut half_copies = 0;
    for answered in 0..6 * VERSIONS as usize {
        let cluster = Cluster::new(4, 1);
        let fuse = Fuse::new(answered, 0, false);
        cluster.nodes[1..].iter().for_each(|node| node.set_fuse(Some(fuse.clone())));
        let dying = cluster.engine(None, 1, quiet());
        let _ = timeout(Duration::from_millis(50), write_all(&dying, "old", 5_000_000)).await;
        cluster.nodes.iter().for_each(|node| node.set_fuse(None));
        down(&cluster.nodes[0], true);
        let successor = cluster.engine(None, 2, quiet());
        for version in (0..VERSIONS).rev() {
            let old = ballots(&cluster, version, "old");
            half_copies += usize::from(old.len() == 1);
            write(&successor, version, "new", 0).await.unwrap();
            let new = ballots(&cluster, version, "new");
            assert!(old.iter().max() < new.iter().min(), "{answered} replies, version {version}");
        }
    }
    assert!(half_copies > 0);
}

#[tokio::test(start_paused = true)]
async fn followers_do_not_use_their_ballots_without_the_leaders_promise() {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(None, 1, quiet());
    delay_calls(&cluster.nodes, 10);
    let leader = timeout(Duration::from_millis(5), write(&engine, 0, "cancelled", 0));
    let (cancelled, is_written) = futures::join!(leader, write_all(&engine, "copy", 0));
    assert!(cancelled.is_err() && is_written);
    let time_of = |version| ballots(&cluster, version, "copy")[0].time;
    assert!((1..VERSIONS).all(|version| time_of(version) != time_of(0)));
}

/// Without a cork each Accept has its own message, so drives get them in different orders.
#[tokio::test(start_paused = true)]
async fn competing_batches_succeed_although_messages_overtake_each_other() {
    let cluster = Cluster::new(4, 1);
    let engines = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    sleep(Duration::from_secs(30)).await;
    for _ in 0..5 {
        let both = join_all(engines.iter().map(|engine| write_all(engine, "either", 0)));
        assert_eq!(with_jitter(&cluster, both).await, [true; 2]);
        assert!(with_jitter(&cluster, write_all(&engines[0], "last", 0)).await);
        for version in 0..VERSIONS {
            let last = ballots(&cluster, version, "last");
            assert!(last.iter().max() > ballots(&cluster, version, "either").iter().max());
        }
    }
}

/// Each mover stalls a little later than the one before, and a client replaces a version each
/// time. All movers wake up after the move.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn movers_that_stall_at_any_step_neither_lose_nor_restore_a_version() {
    let pools = Pools::new(6).await;
    let client = &pools.gateway;
    versions::set_versioning(client, "Enabled").await.unwrap();
    let mut stored = BTreeMap::new();
    for seed in 0..12 {
        stored.insert(versions::put(client, pattern(seed, 500)).await, pattern(seed, 500));
    }
    slow_down(&pools, 1);
    pools.aim([0, 1]).await;
    let mut stalled = Vec::new();
    for millis in (5..2_000).step_by(5) {
        let mover = pools.cluster.engine(Some(NodeIndex(1)), 100 + millis, small_windows());
        mover.read_layout().await.unwrap();
        let mut moving = Box::pin(async move { mover.moves.round().await });
        match timeout(Duration::from_millis(millis), &mut moving).await {
            Ok(Ok(true)) => break,
            Ok(_) => {}
            Err(_) => stalled.push(moving),
        }
        versions::delete(client, stored.pop_last().map(|oldest| oldest.0)).await;
        stored.insert(versions::put(client, pattern(millis, 500)).await, pattern(millis, 500));
        assert!(versions::listed(client).await.iter().eq(stored.keys()), "after {millis} ms");
    }
    assert!(stalled.len() > 10);
    let _ = timeout(Duration::from_secs(60), join_all(stalled)).await;
    finish(&pools.mover).await;
    assert!(versions::listed(client).await.iter().eq(stored.keys()));
    for (version, bytes) in stored {
        assert_eq!(versions::get(client, Some(version)).await, Ok(bytes));
    }
    assert_eq!([pools.set_of("k").await.into(), pools.shards_on(0..4).await], [1, 0]);
}
