//! The heal job. It locates the shards of each version, and heals the version unless this is a dry
//! run. If shards were missing, it then locates them again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_engine_api::{ObjectStore, StoreError, api::ListObjects};
use holdfast_jobs::{JobError, JobRun, JobWork, VersionPages};
use holdfast_macros::dyn_async;
use holdfast_types::{
    VersionId,
    limits::PAGE_KEYS_MAX,
    view::{ObjectView, ShardState},
};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{DRY_RUN, HealMessage, HealRuns, IDLE_MICROS_MAX, PREFIX, RECURSIVE};
use crate::cluster::AdminView;

/// The number of versions that are located or healed concurrently.
const LOCATED_AT_ONCE: usize = 8;

type KeyAndVersion = (Bytes, VersionId);

pub(super) struct HealWork {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) view: Arc<dyn AdminView>,
    pub(super) runs: HealRuns,
}

#[dyn_async]
impl JobWork for HealWork {
    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        let prefix = Bytes::from(run.job.argument(PREFIX).to_owned());
        let is_recursive = run.job.argument(RECURSIVE) == "true";
        let list = ListObjects {
            bucket: bucket.to_owned(),
            prefix: prefix.clone(),
            limit: PAGE_KEYS_MAX,
            ..ListObjects::default()
        };
        // Without `recursive` the prefix names an object.
        let is_meant = |key: &Bytes| is_recursive || *key == prefix;
        let mut pages = VersionPages::new(&*self.store, run, list);
        while let Some(mut page) = pages.next(run).await? {
            let is_last = page.versions.iter().any(|it| !is_meant(&it.object.key));
            page.versions.retain(|it| is_meant(&it.object.key));
            let names = page.versions.into_iter().map(|it| (it.object.key, it.object.version));
            let items = self.heal(run, bucket, names.collect()).await?;
            self.send_to_client(&run.job.id, items).await;
            if is_last {
                break;
            }
        }
        Ok(())
    }
}

impl HealWork {
    /// Queues results for the job's client. They are dropped if there is no client, as after a
    /// restart, and the job continues.
    async fn send_to_client(&self, id: &str, items: Vec<Value>) {
        let sender: Option<mpsc::Sender<HealMessage>> =
            self.runs.0.lock().get(id).and_then(|run| run.sender.upgrade());
        let Some(sender) = sender else { return };
        let timeout = Duration::from_micros(IDLE_MICROS_MAX);
        for item in items {
            if sender.send_timeout(HealMessage::Item(item), timeout).await.is_err() {
                self.runs.0.lock().remove(id);
                return;
            }
        }
    }

    /// Returns the state of each version before and after it was healed.
    async fn heal(
        &self,
        run: &mut JobRun,
        bucket: &str,
        names: Vec<KeyAndVersion>,
    ) -> Result<Vec<Value>, StoreError> {
        let before = self.locate_all(bucket, names.clone()).await?;
        let is_dry = run.job.argument(DRY_RUN) == "true";
        // Also heal versions that look intact: `locate` omits delete markers and some parts.
        let mut failures = self.heal_all(bucket, if is_dry { Vec::new() } else { names }).await?;
        let short = before.iter().filter(|(_, object)| !is_whole(object));
        let short: Vec<KeyAndVersion> = short.map(|(name, _)| name.clone()).collect();
        let after: BTreeMap<_, _> = self.locate_all(bucket, short).await?.into_iter().collect();
        let mut items = Vec::new();
        for (name, old) in &before {
            // A version that is not found again has been deleted.
            let Some(new) = after.get(name).or(is_whole(old).then_some(old)) else { continue };
            run.add("examined", 1);
            let mut item = item(name.1, old, new);
            if let Some(why) = failures.get(name) {
                item["detail"] = why.as_str().into();
            } else if is_whole(new) {
                run.add("healed", u64::from(!is_whole(old)));
            } else {
                let why = if is_dry { "this is a dry run" } else { "see `adminctl drive list`" };
                failures.insert(name.clone(), why.to_owned());
            }
            items.push(item);
        }
        for ((key, version), why) in failures {
            let key = String::from_utf8_lossy(&key);
            run.report("degraded", format!("{bucket}/{key} ({version}) lacks shards: {why}"));
        }
        Ok(items)
    }

    /// Returns the versions that could not be healed, with the reasons.
    async fn heal_all(
        &self,
        bucket: &str,
        names: Vec<KeyAndVersion>,
    ) -> Result<BTreeMap<KeyAndVersion, String>, StoreError> {
        let heal = |name: KeyAndVersion| async move {
            match self.view.heal_version(bucket, &name.0, name.1).await {
                Ok(failure) => Ok(failure.map(|why| (name, why))),
                Err(StoreError::NoSuchKey { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let healed = futures::stream::iter(names.into_iter().map(heal));
        let healed: Vec<_> = healed.buffer_unordered(LOCATED_AT_ONCE).collect().await;
        healed.into_iter().filter_map(Result::transpose).collect()
    }

    /// Locates the shards of each version. A version that was deleted meanwhile is left out.
    async fn locate_all(
        &self,
        bucket: &str,
        names: Vec<KeyAndVersion>,
    ) -> Result<Vec<(KeyAndVersion, ObjectView)>, StoreError> {
        let locate = |name: KeyAndVersion| async move {
            match self.view.locate(bucket, &name.0, Some(name.1)).await {
                Ok(object) => Ok(Some((name, object))),
                Err(StoreError::NoSuchKey { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let located = futures::stream::iter(names.into_iter().map(locate));
        let located: Vec<_> = located.buffered(LOCATED_AT_ONCE).collect().await;
        located.into_iter().filter_map(Result::transpose).collect()
    }
}

/// The ID, endpoint and shard state of each drive of an object. A drive that lacks any of its
/// shards counts as missing. For an object with many parts, this covers only the first parts.
fn drives(object: &ObjectView) -> Vec<(&str, String, ShardState)> {
    let mut drives: Vec<(&str, String, ShardState)> = Vec::new();
    for shard in &object.shards {
        let known = drives.iter_mut().find(|(drive, _, _)| *drive == shard.drive);
        match (known, shard.state) {
            (None, state) => {
                drives.push((&shard.drive, format!("{}{}", shard.node, shard.path), state));
            }
            (Some(known), ShardState::Missing) => known.2 = ShardState::Missing,
            (Some(known), ShardState::Present) if known.2 == ShardState::Unknown => {
                known.2 = ShardState::Present;
            }
            _ => {}
        }
    }
    drives
}

fn is_whole(object: &ObjectView) -> bool {
    drives(object).iter().all(|(_, _, state)| *state == ShardState::Present)
}

/// The state of a version before and after healing, in MinIO's format.
fn item(version: VersionId, before: &ObjectView, after: &ObjectView) -> Value {
    let states = |object: &ObjectView| {
        let shown = drives(object).into_iter().map(|(drive, endpoint, state)| {
            let state = match state {
                ShardState::Present => "ok",
                ShardState::Missing => "missing",
                ShardState::Unknown => "offline",
            };
            json!({ "uuid": drive, "endpoint": endpoint, "state": state })
        });
        json!({ "drives": shown.collect::<Vec<_>>() })
    };
    json!({
        "type": "object",
        "bucket": after.bucket,
        "object": after.key,
        "versionId": if version.is_null() { String::new() } else { version.to_string() },
        "detail": "",
        "parityBlocks": after.parity_shards,
        "dataBlocks": after.data_shards,
        "diskCount": drives(after).len(),
        "before": states(before),
        "after": states(after),
        "objectSize": after.size,
    })
}
