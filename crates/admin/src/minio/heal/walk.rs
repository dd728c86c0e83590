//! The work of a run: every object is located, and those that lack shards are healed and located once more.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_engine::{ObjectStore, StoreError, api::ListObjects};
use holdfast_s3_gateway::bucket_names;
use holdfast_types::{
    limits::PAGE_KEYS_MAX,
    view::{NodeQuestion, ObjectView, ShardState},
};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{HealFindings, Settings};
use crate::{
    cluster::AdminView,
    reports::{self, NodeReports},
};

/// Objects that are located at a time.
const LOCATED_AT_ONCE: usize = 8;

/// The work of a run.
pub(super) struct HealWalk {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) view: Arc<dyn AdminView>,
    pub(super) nodes: Option<Arc<dyn NodeReports>>,
    /// All buckets when it is empty.
    pub(super) bucket: String,
    pub(super) prefix: String,
    pub(super) settings: Settings,
}

impl HealWalk {
    pub(super) async fn run(&self, found: &mpsc::Sender<HealFindings>) -> Result<(), StoreError> {
        if !self.bucket.is_empty() {
            return self.bucket(&self.bucket, found).await;
        }
        for bucket in bucket_names(&*self.store).await? {
            self.bucket(&bucket, found).await?;
        }
        Ok(())
    }

    async fn bucket(
        &self,
        bucket: &str,
        found: &mpsc::Sender<HealFindings>,
    ) -> Result<(), StoreError> {
        let mut list = ListObjects {
            bucket: bucket.to_owned(),
            prefix: Bytes::from(self.prefix.clone()),
            limit: if self.settings.is_recursive { PAGE_KEYS_MAX } else { 1 },
            ..ListObjects::default()
        };
        loop {
            let page = self.store.list_objects(list.clone()).await?;
            let keys = page.objects.into_iter().map(|object| object.key);
            // Without `recursive` the prefix names an object.
            let is_meant = |key: &Bytes| self.settings.is_recursive || *key == list.prefix;
            let keys: Vec<Bytes> = keys.filter(is_meant).collect();
            for item in self.look_and_heal(bucket, keys).await? {
                if found.send(HealFindings::Item(item)).await.is_err() {
                    return Ok(());
                }
            }
            match page.next.filter(|_| self.settings.is_recursive) {
                Some(next) => list.after = next,
                None => return Ok(()),
            }
        }
    }

    /// Locates objects, and those once more that lack shards when all nodes have healed.
    async fn look_and_heal(
        &self,
        bucket: &str,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Value>, StoreError> {
        let before = self.locate_all(bucket, keys).await?;
        let short = before.iter().filter(|(_, object)| !is_whole(object));
        let short: Vec<Bytes> = short.map(|(key, _)| key.clone()).collect();
        let mut after = HashMap::new();
        if let Some(nodes) =
            self.nodes.as_ref().filter(|_| !short.is_empty() && !self.settings.is_dry)
        {
            reports::first_documents(nodes.as_ref(), &NodeQuestion::HealNow).await;
            after.extend(self.locate_all(bucket, short).await?);
        }
        let item =
            |(key, object): &(Bytes, ObjectView)| item(object, after.get(key).unwrap_or(object));
        Ok(before.iter().map(item).collect())
    }

    /// Where the shards of objects are. One that was deleted meanwhile is left out.
    async fn locate_all(
        &self,
        bucket: &str,
        keys: Vec<Bytes>,
    ) -> Result<Vec<(Bytes, ObjectView)>, StoreError> {
        let locate = |key: Bytes| async move {
            match self.view.locate(bucket, &key).await {
                Ok(object) => Ok(Some((key, object))),
                Err(StoreError::NoSuchKey { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let located = futures::stream::iter(keys.into_iter().map(locate));
        let located: Vec<_> = located.buffered(LOCATED_AT_ONCE).collect().await;
        located.into_iter().filter_map(Result::transpose).collect()
    }
}

/// Every drive of an object, with what it lacks of it. Of objects with many parts the first are looked at.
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

/// An object as it was and as it is, in MinIO's words.
fn item(before: &ObjectView, after: &ObjectView) -> Value {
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
        "versionId": "",
        "detail": "",
        "parityBlocks": after.parity_shards,
        "dataBlocks": after.data_shards,
        "diskCount": drives(after).len(),
        "before": states(before),
        "after": states(after),
        "objectSize": after.size,
    })
}
