//! Deletes wait for earlier writes (INV-FEED-5), also if clocks are wrong.

use holdfast_engine_api::api::DeleteKey;
use holdfast_types::seam::ManualClock;

use super::*;

impl SourceCluster {
    async fn delete(&self, key: &'static str) {
        let delete = DeleteKey { key: key.into(), ..DeleteKey::default() };
        self.engines[3].store.delete_object("b", delete).await.expect("the cluster is healthy");
    }

    async fn sent_keys(&self, seconds: u64) -> Vec<bytes::Bytes> {
        let mut keys: Vec<_> = self.sent(seconds).await.into_iter().map(|it| it.1.key).collect();
        keys.sort();
        keys
    }

    /// Stores a write from a process whose clock is ahead.
    async fn enqueue_ahead(&mut self, key: &'static str, seconds: u64) {
        let now = self.cluster.clock.wall_micros();
        let ahead = Arc::new(ManualClock::at(now + seconds * 1_000_000));
        let right = std::mem::replace(&mut self.cluster.clock, ahead);
        let writer = self.cluster.engine(None, 9, Knobs { background: false, ..Knobs::default() });
        self.cluster.clock = right;
        let change = VersionChange { key: key.into(), ..VersionChange::default() };
        writer.feed.changes().enqueue("rule", vec![change]).await.expect("the cluster is healthy");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_delete_waits_for_a_transfer_from_a_node_whose_clock_is_ahead() {
    let mut source = SourceCluster::new(ONE_RULE).await;
    source.enqueue_ahead("large", 5).await;
    source.delete("old").await;
    source.put("later").await;
    assert_eq!(source.sent_keys(800).await, ["large", "later"]);
    assert_eq!(source.sent_keys(200).await, ["old"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_delete_waits_for_a_repair_and_the_writes_that_it_finds_later() {
    let mut source = SourceCluster::new(ONE_RULE).await;
    let set_horizon = |source: &SourceCluster, micros| {
        source.sinks.iter().for_each(|sink| *sink.repair_micros.lock() = micros);
    };
    set_horizon(&source, u64::MAX);
    source.delete("old").await;
    assert_eq!(source.sent_keys(100).await.len(), 0);
    source.enqueue_ahead("large", 0).await;
    set_horizon(&source, source.cluster.clock.wall_micros());
    assert_eq!(source.sent_keys(800).await, ["large"]);
    assert_eq!(source.sent_keys(200).await, ["old"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_waiting_large_change_does_not_hide_a_write_of_the_same_version() {
    let source = SourceCluster::new(ONE_RULE).await;
    let write = VersionChange { key: "k".into(), size: 9 << 20, ..VersionChange::default() };
    let gone_micros = source.cluster.clock.wall_micros();
    for change in [VersionChange { gone_micros, ..write.clone() }, write] {
        source.feed().enqueue("rule", vec![change]).await.expect("the cluster is healthy");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(source.sent_keys(800).await, ["k"], "the write starts");
    assert_eq!(source.sent_keys(200).await, ["k"], "the other change follows it");
}

#[tokio::test(start_paused = true)]
async fn a_delete_does_not_wait_for_a_steady_stream_of_later_writes() {
    let source = SourceCluster::new(ONE_RULE).await;
    source.put("new").await;
    source.delete("old").await;
    for _ in 0..50 {
        source.put("later").await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(source.sent_keys(0).await.contains(&"old".into()));
}

#[tokio::test(start_paused = true)]
async fn a_delete_waits_for_the_writes_that_may_have_replaced_an_unsent_one() {
    let source = SourceCluster::new(ONE_RULE).await;
    source.set_down(true);
    source.put("gone").await;
    source.delete("old").await;
    source.sent(60).await;
    source.put("large").await;
    source.set_down(false);
    assert_eq!(source.sent_keys(800).await, ["large"]);
    assert_eq!(source.sent_keys(200).await, ["gone", "old"]);
}

/// INV-FEED-9. A full destination stops the write that has not been refused for space too.
#[tokio::test(start_paused = true)]
async fn a_delete_is_sent_early_only_if_obstacles_stop_all_earlier_writes() {
    let cases: [(&[&str], &[&str]); 4] = [
        (&["good"], &["old"]),
        (&["unreadable", "good"], &["early old"]),
        (&["unreadable", "bad"], &[]),
        (&["bad", "full"], &["early old"]),
    ];
    for (writes, expected) in cases {
        let source = SourceCluster::new(ONE_RULE).await;
        for key in writes {
            source.put(key).await;
        }
        source.sent(30).await;
        source.delete("old").await;
        assert_eq!(source.sent_keys(60).await, expected, "after {writes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_passes_a_stuck_write_in_its_own_record() {
    let source = SourceCluster::new(ONE_RULE).await;
    let write = VersionChange { key: "unreadable".into(), ..VersionChange::default() };
    let gone_micros = source.cluster.clock.wall_micros();
    let gone = VersionChange { key: "old".into(), gone_micros, ..VersionChange::default() };
    source.feed().enqueue("rule", vec![write, gone]).await.expect("the cluster is healthy");
    assert_eq!(source.sent_keys(100).await, ["early old"]);
}
