//! The changes that a source passes to its sender, tested with real engines in virtual time and a
//! scripted destination.

mod delivery;
mod notes;
mod order;
mod pools;
mod site_messages;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use holdfast_engine::{Engine, Knobs};
use holdfast_engine_api::{
    ObjectStore,
    api::{ObjectInfo, PutObject},
    replication::{
        ChangeKind, ChangeQueue, ChangeSink, DestinationProgress, ReplicaProgress, SendObstacle,
        SendOutcome, VersionChange,
    },
};
use holdfast_macros::dyn_async;
use holdfast_memory_cluster::{Cluster, body};
use holdfast_types::NodeIndex;
use parking_lot::Mutex;

/// The bucket `b` sends everything to the destination `rule`.
const ONE_RULE: &str = r#"{"destinations": [{"id": "rule"}], "rules": [
    {"destination": "rule", "is_enabled": true, "deletes": true, "delete_markers": true}]}"#;

/// One node's view of the destinations. The start of a key determines its outcome.
#[derive(Default)]
struct ScriptedSink {
    is_down: AtomicBool,
    /// While it is down, requests get no response.
    hangs: AtomicBool,
    /// Whether it is probed, as a standby is.
    is_site: AtomicBool,
    complete_micros: Mutex<Option<u64>>,
    repair_micros: Mutex<u64>,
    calls: Mutex<Vec<(String, VersionChange, SendOutcome)>>,
}

#[dyn_async]
impl ChangeSink for ScriptedSink {
    fn has_destinations(&self) -> bool {
        true
    }

    async fn is_cut_off(&self, _: &str) -> bool {
        if self.hangs.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        self.is_site.load(Ordering::SeqCst) && self.is_down.load(Ordering::SeqCst)
    }

    async fn send(
        &self,
        destination: &str,
        change: &VersionChange,
        queue: ChangeQueue,
    ) -> SendOutcome {
        let is = |start: &str| change.key.starts_with(start.as_bytes());
        let (outcome, millis) = match queue {
            _ if self.hangs.load(Ordering::SeqCst) => (SendOutcome::Unavailable, 120_000),
            _ if is("503") || self.is_down.load(Ordering::SeqCst) => (SendOutcome::Unavailable, 1),
            _ if is("full") => (SendOutcome::Obstructed(SendObstacle::NoSpace), 1),
            _ if is("unreadable") => (SendOutcome::Obstructed(SendObstacle::Unsendable), 1),
            _ if is("bad") => (SendOutcome::Failed, 1),
            _ if is("overtaken") => {
                let correction = VersionChange { key: "bad".into(), ..change.clone() };
                (SendOutcome::Replaced(Box::new(correction)), 5_000)
            }
            _ if is("gone") && change.gone_micros == 0 => {
                let gone_micros = change.time_micros + 61_000_000;
                (
                    SendOutcome::Replaced(Box::new(VersionChange {
                        gone_micros,
                        ..change.clone()
                    })),
                    1,
                )
            }
            ChangeQueue::Small if is("large") => (SendOutcome::TooLarge, 1),
            ChangeQueue::Deletes | ChangeQueue::Small => (SendOutcome::Done, 100),
            ChangeQueue::Large => (SendOutcome::Done, 900_000),
        };
        self.calls.lock().push((destination.to_owned(), change.clone(), outcome.clone()));
        tokio::time::sleep(Duration::from_millis(millis)).await;
        outcome
    }

    async fn send_early(
        &self,
        destination: &str,
        change: &VersionChange,
        queue: ChangeQueue,
    ) -> SendOutcome {
        let key = [b"early ", &change.key[..]].concat().into();
        self.send(destination, &VersionChange { key, ..change.clone() }, queue).await
    }
}

#[dyn_async]
impl ReplicaProgress for ScriptedSink {
    async fn progress(&self, _: &str, _: &str) -> DestinationProgress {
        let complete_micros = *self.complete_micros.lock();
        DestinationProgress { complete_micros, is_compared: true, ..Default::default() }
    }

    async fn repair_horizon(&self, _: &str) -> Result<u64, holdfast_engine_api::StoreError> {
        Ok(*self.repair_micros.lock())
    }
}

struct SourceCluster {
    cluster: Cluster,
    engines: Vec<Arc<Engine>>,
    sinks: Vec<Arc<ScriptedSink>>,
}

impl SourceCluster {
    /// Four nodes with the versioned bucket `b`.
    async fn new(replication: &str) -> Self {
        let mut source = Self { cluster: Cluster::new(4, 1), engines: vec![], sinks: vec![] };
        for node in 0..4 {
            let seed = 1 + u64::from(node);
            let engine = source.cluster.engine(Some(NodeIndex(node)), seed, Knobs::default());
            let sink = Arc::new(ScriptedSink::default());
            engine.feed.changes().start(sink.clone());
            *sink.complete_micros.lock() = Some(u64::MAX);
            engine.feed.changes().set_progress(Arc::<ScriptedSink>::downgrade(&sink));
            source.engines.push(engine);
            source.sinks.push(sink);
        }
        source.store().create_bucket("b", "").await.expect("the cluster is healthy");
        source.set("versioning", "Enabled").await;
        source.set("replication", replication).await;
        source
    }

    fn store(&self) -> &dyn ObjectStore {
        &*self.engines[0].store
    }

    /// Changes a setting at another node than the one that writes.
    async fn set(&self, name: &str, text: &str) {
        let edit = |texts: &mut BTreeMap<String, String>| {
            texts.insert(name.to_owned(), text.to_owned());
            Ok(())
        };
        self.engines[1].store.configure("b", &edit).await.expect("the setting is valid");
    }

    async fn put(&self, key: &str) -> ObjectInfo {
        self.store().put_object(request(key), body("data")).await.expect("the cluster is healthy")
    }

    /// Waits, and returns the successful transfers that have begun since the last call.
    async fn sent(&self, seconds: u64) -> Vec<(String, VersionChange)> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let calls = self.sinks.iter().flat_map(|sink| std::mem::take(&mut *sink.calls.lock()));
        calls.filter(|call| call.2 == SendOutcome::Done).map(|call| (call.0, call.1)).collect()
    }
}

fn request(key: &str) -> PutObject {
    PutObject { bucket: "b".into(), key: key.to_owned().into(), ..PutObject::default() }
}
