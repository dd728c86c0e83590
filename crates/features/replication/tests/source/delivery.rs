//! Backlogs, failures and long transfers.

use holdfast_engine::ChangeFeed;

use super::*;

impl SourceCluster {
    pub(super) fn feed(&self) -> &ChangeFeed {
        self.engines[2].feed.changes()
    }

    async fn repair(&self, keys: impl Iterator<Item = String>) {
        let kind = ChangeKind::Repair;
        let changes =
            keys.map(|key| VersionChange { key: key.into(), kind, ..VersionChange::default() });
        self.feed().enqueue("rule", changes.collect()).await.expect("the cluster is healthy");
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.sinks.iter().for_each(|sink| sink.is_down.store(is_down, Ordering::SeqCst));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_only_probed_and_all_nodes_then_send_each_change_once() {
    let source = SourceCluster::new(ONE_RULE).await;
    source.sinks.iter().for_each(|sink| sink.is_site.store(true, Ordering::SeqCst));
    source.set_down(true);
    source.repair((0..16_000).map(|number| format!("key{number}"))).await;
    assert_eq!(source.sent(10).await, []);
    let calls = || source.sinks.iter().map(|sink| sink.calls.lock().len());
    tokio::time::sleep(Duration::from_secs(40)).await;
    assert!(calls().all(|count| count <= 11 * 32), "one record in each pass");
    assert_eq!(source.feed().backlog("rule").await.unwrap().changes, 16_000);
    assert_eq!(source.engines[0].feed.backlog().await.unwrap(), [], "these are not events");
    source.set_down(false);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(calls().all(|count| count > 2_500));
    assert_eq!(source.feed().backlog("rule").await.unwrap().changes, 0);
    assert_eq!(source.sent(70).await.len(), 16_000);
}

/// INV-FEED-4: each record has a failing change, so each is rewritten.
#[tokio::test(start_paused = true)]
async fn failing_keys_block_no_others_but_hold_the_recovery_point() {
    let source = SourceCluster::new(ONE_RULE).await;
    for _ in 0..8 {
        source.repair(std::iter::once("503".to_owned())).await;
    }
    let oldest = source.feed().delivered_before("rule").await.unwrap();
    source.sent(10).await;
    source.repair((0..1_000).flat_map(|n| [format!("bad{n}"), format!("good{n}")])).await;
    assert_eq!(source.sent(40).await.len(), 1_000);
    assert_eq!(source.feed().waiting("rule", 5_000).await.unwrap().len(), 1_008);
    assert_eq!(source.feed().delivered_before("rule").await.unwrap(), oldest);
    source.feed().drop_backlog("rule").await.unwrap();
    let now = source.cluster.clock.wall_micros();
    assert!(source.feed().delivered_before("rule").await.unwrap() >= now);
}

#[tokio::test(start_paused = true)]
async fn other_nodes_take_over_from_one_that_cannot_reach_the_destination() {
    let source = SourceCluster::new(ONE_RULE).await;
    source.sinks[0].is_down.store(true, Ordering::SeqCst);
    for number in 0..40 {
        source.put(&number.to_string()).await;
    }
    assert_eq!(source.sent(90).await.len(), 40);
}

#[tokio::test(start_paused = true)]
async fn writes_and_deletes_of_a_node_that_is_cut_off_reach_a_standby_within_30_seconds() {
    for hangs in [false, true] {
        let source = SourceCluster::new(ONE_RULE).await;
        source.sinks[0].is_site.store(true, Ordering::SeqCst);
        source.sinks[0].is_down.store(true, Ordering::SeqCst);
        source.sinks[0].hangs.store(hangs, Ordering::SeqCst);
        for number in 0..40 {
            source.put(&number.to_string()).await;
            let kind = ChangeKind::Removed;
            let time_micros = source.cluster.clock.wall_micros();
            let delete = VersionChange { kind, time_micros, ..VersionChange::default() };
            source.feed().enqueue("rule", vec![delete]).await.unwrap();
        }
        assert_eq!(source.sent(30).await.len(), 80, "hangs: {hangs}");
    }
}

#[tokio::test(start_paused = true)]
async fn all_nodes_start_to_send_a_whole_repair_at_once_and_send_nothing_twice() {
    let source = SourceCluster::new(ONE_RULE).await;
    let change = |number: u64| VersionChange {
        key: format!("key{number}").into(),
        kind: ChangeKind::Repair,
        size: if number < 4 { 1 << 30 } else { 0 },
        ..VersionChange::default()
    };
    source.feed().enqueue("rule", (0..2052).map(change).collect()).await.unwrap();
    source.feed().wait_for_queued().await;
    source.engines.iter().for_each(|engine| engine.feed.changes().send_repairs());
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(source.sinks.iter().all(|sink| !sink.calls.lock().is_empty()));
    assert_eq!(source.sent(1).await.len(), 2052);
    assert_eq!(source.sent(60).await, []);
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_long_transfer_is_sent_once_and_delays_no_small_object() {
    let source = SourceCluster::new(ONE_RULE).await;
    source.put("large").await;
    let acknowledged = source.cluster.clock.wall_micros();
    let [(_, change)] = source.sent(30).await.try_into().unwrap();
    source.feed().enqueue("rule", vec![VersionChange { size: 1 << 30, ..change }]).await.unwrap();
    source.put("small").await;
    assert_eq!(source.sent(1).await.len(), 1);
    assert_eq!(source.sent(800).await, [], "a second transfer began");
    assert!(source.feed().delivered_before("rule").await.unwrap() <= acknowledged);
    source.sent(100).await;
    assert!(source.feed().delivered_before("rule").await.unwrap() > acknowledged);
}

#[tokio::test(start_paused = true)]
async fn an_unsent_correction_holds_the_recovery_point_of_its_change() {
    let source = SourceCluster::new(ONE_RULE).await;
    source.put("overtaken").await;
    let acknowledged = source.cluster.clock.wall_micros();
    assert_eq!(source.sent(30).await, []);
    let [waiting] = source.feed().waiting("rule", 10).await.unwrap().try_into().unwrap();
    assert_eq!(waiting.key, "bad");
    assert!(source.feed().delivered_before("rule").await.unwrap() <= acknowledged);
}
