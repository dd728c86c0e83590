//! Which destinations get which writes, and the status of a version.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta,
    api::{DeleteKey, Replica, ReplicaSender, Revision},
    replication::ReplicationStatus,
};
use holdfast_memory_cluster::Fuse;
use holdfast_types::VersionId;

use super::*;

static KEY: Bytes = Bytes::from_static(b"k");

impl SourceCluster {
    /// The destinations of the last write.
    async fn receivers(&self) -> String {
        let mut names: Vec<String> = self.sent(1).await.into_iter().map(|sent| sent.0).collect();
        names.sort();
        names.join(" ")
    }

    async fn only_change(&self) -> VersionChange {
        let [(_, change)] = self.sent(1).await.try_into().expect("there is one change");
        change
    }

    async fn meta(&self, version: VersionId) -> ObjectMeta {
        let found = self.store().version_state("b", &KEY, Some(version)).await;
        found.expect("the cluster is healthy").1.expect("the version exists").meta
    }

    async fn complete(&self, change: &VersionChange, sent: &ObjectMeta) -> Option<&'static str> {
        let status = ReplicationStatus::Completed;
        let stored = self.store().set_replication_status(change, "rule", sent, status).await;
        stored.expect("the cluster is healthy");
        self.meta(change.version).await.replication_status()
    }

    async fn expire(&self, version: VersionId) -> bool {
        let deleted = self.store().expire_version("b", &KEY, version, None, &|_, _| true).await;
        deleted.expect("the cluster is healthy").is_some()
    }
}

fn deletion(version: Option<VersionId>) -> DeleteKey {
    DeleteKey { key: KEY.clone(), version, ..DeleteKey::default() }
}

#[tokio::test(start_paused = true)]
async fn lifecycle_spares_a_version_or_marker_until_its_last_change_is_completed() {
    let source = SourceCluster::new(ONE_RULE).await;
    let version = source.put("k").await.version;
    let written = source.only_change().await;
    let outdated = source.meta(version).await;
    source.store().revise("b", &KEY, None, Revision::Tags(BTreeMap::new())).await.unwrap();
    let revised = source.only_change().await;
    assert_eq!(source.complete(&written, &outdated).await, Some("PENDING"));
    assert_eq!(source.store().expire_object("b", &KEY, &|_| true).await, Ok(None));
    source.store().delete_object("b", deletion(None)).await.unwrap();
    let marker = source.only_change().await;
    assert!(marker.is_delete_marker);
    for change in [revised, marker] {
        assert!(!source.expire(change.version).await);
        let sent = source.meta(change.version).await;
        assert_eq!(source.complete(&change, &sent).await, Some("COMPLETED"));
        assert!(source.expire(change.version).await);
    }
    assert_eq!(source.sent(30).await, []);
    let version = source.put("k").await.version;
    source.set("replication", r#"{"destinations": [{"id": "rule"}]}"#).await;
    assert!(source.expire(version).await, "no rule waits for it");
}

/// INV-FEED-6.
#[tokio::test(start_paused = true)]
async fn lifecycle_spares_what_a_mirror_or_a_disabled_rule_has_not_sent() {
    let source = SourceCluster::new(r#"{"destinations": [{"id": "m", "mirror": {}}]}"#).await;
    let sent = source.put("k").await.version;
    source.sent(1).await;
    *source.sinks[0].complete_micros.lock() = Some(source.cluster.clock.wall_micros());
    let unsent = source.put("k").await.version;
    assert!(source.expire(sent).await);
    assert!(!source.expire(unsent).await);
    let disabled = r#"{"destinations": [{"id": "rule"}], "rules": [{"destination": "rule"}]}"#;
    source.set("replication", disabled).await;
    assert!(!source.expire(unsent).await);
}

/// INV-FEED-6.
#[tokio::test(start_paused = true)]
async fn lifecycle_spares_what_the_standby_lacks() {
    let source = SourceCluster::new("{}").await;
    source.set("site", r#"{"destination": "site"}"#).await;
    let sent = source.put("k").await.version;
    source.sent(1).await;
    *source.sinks[0].complete_micros.lock() = Some(source.cluster.clock.wall_micros());
    let unsent = source.put("k").await.version;
    assert!(source.expire(sent).await);
    assert!(!source.expire(unsent).await);
}

#[tokio::test(start_paused = true)]
async fn mirrors_and_sites_get_expirations_and_a_standby_sends_nothing() {
    let mirrors = r#"{"destinations": [
        {"id": "keeps", "mirror": {}}, {"id": "deletes", "mirror": {"deletes": true}},
        {"id": "elsewhere", "mirror": {"prefix": "x"}}]}"#;
    let source = SourceCluster::new(mirrors).await;
    source.set("site", r#"{"destination": "site"}"#).await;
    let version = source.put("k").await.version;
    assert_eq!(source.receivers().await, "deletes keeps site");
    assert_eq!(source.meta(version).await.replication_status(), None);
    source.store().expire_object("b", &KEY, &|_| true).await.unwrap();
    assert_eq!(source.receivers().await, "deletes site");
    assert!(source.expire(version).await);
    assert_eq!(source.receivers().await, "deletes keeps site");
    source.set("site", r#"{"destination": "site", "role": "standby"}"#).await;
    source.put("k").await;
    assert_eq!(source.receivers().await, "");
}

/// INV-FEED-1: the writer dies after each number of calls, and its client retries at another node.
#[tokio::test(start_paused = true)]
async fn a_delete_is_in_the_feed_when_its_retry_is_acknowledged() {
    for answered in 0..12 {
        let source = SourceCluster::new(ONE_RULE).await;
        let version = Some(source.put("k").await.version);
        let written = source.only_change().await;
        let writer = source.cluster.engine(None, 9, Knobs::default());
        writer.store.known_settings("b").await.unwrap();
        source.sinks.iter().for_each(|sink| sink.is_down.store(true, Ordering::SeqCst));
        let fuse = Fuse::new(answered, 0, false);
        source.cluster.nodes.iter().for_each(|node| node.set_fuse(Some(fuse.clone())));
        drop(writer.store.delete_object("b", deletion(version)).await);
        drop(writer);
        source.cluster.nodes.iter().for_each(|node| node.set_fuse(None));
        let other = source.cluster.engine(None, 10, Knobs::default());
        other.store.delete_object("b", deletion(version)).await.unwrap();
        let waiting = other.feed.changes().waiting("rule", 1).await.unwrap();
        let facts: Vec<_> = waiting.iter().map(|it| (it.kind, it.order, it.bucket_id)).collect();
        assert_eq!(facts, [(ChangeKind::Removed, written.order, written.bucket_id)], "{answered}");
    }
}

/// Without their purge floors, drives that have just restarted cannot show whether they took a
/// write. That once failed a request whose only uncertain write was its record, which may be stored
/// twice.
#[tokio::test(start_paused = true)]
async fn a_record_whose_outcome_is_unknown_is_stored_again() {
    for (is_record, has_floors) in [(false, true), (false, false), (true, false)] {
        let cluster = Cluster::new(4, 1);
        let engine = cluster.engine(None, 1, Knobs::default());
        engine.store.create_bucket("b", "").await.unwrap();
        engine.store.put_object(request("earlier"), body("data")).await.unwrap();
        // The restarted drives refuse the first ballot, and the last drive does not reply.
        cluster.nodes.iter().for_each(|node| node.restart(node.drives()[0]));
        cluster.nodes[3].set_fuse(Some(Fuse::new(0, 0, false)));
        if has_floors {
            engine.store.put_object(request("k"), body("data")).await.unwrap();
            continue;
        }
        cluster.nodes.iter().for_each(|node| node.hide_purge_floor(node.drives()[0]));
        if is_record {
            let feed = engine.feed.changes();
            let change = VersionChange { key: KEY.clone(), ..VersionChange::default() };
            assert_eq!(feed.enqueue("rule", vec![change]).await, Ok(()));
            assert_eq!(feed.waiting("rule", 1).await.unwrap()[0].key, KEY);
        } else {
            // A write that must not happen twice shows that the fault has this effect.
            let error = engine.store.put_object(request("k"), body("data")).await.unwrap_err();
            assert!(error.to_string().contains("no longer be determined"), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_delete_is_passed_on_once_and_only_by_rules_with_deletes() {
    let rules = r#"{"destinations": [{"id": "deletes"}, {"id": "keeps"}], "rules": [
        {"id": "1", "destination": "deletes", "is_enabled": true, "deletes": true},
        {"id": "2", "destination": "keeps", "is_enabled": true}]}"#;
    let source = SourceCluster::new(rules).await;
    let version = source.put("k").await.version;
    assert_eq!(source.receivers().await, "deletes keeps");
    for expected in ["deletes", ""] {
        let sender = ReplicaSender::Holdfast { read_micros: source.cluster.clock.wall_micros() };
        let replica = Replica { version, sender, ..Replica::default() };
        source.store().delete_replica("b", &KEY, &replica).await.unwrap();
        assert_eq!(source.receivers().await, expected);
    }
}
