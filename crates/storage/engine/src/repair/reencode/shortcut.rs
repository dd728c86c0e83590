//! [`ReencodeShortcut`]: re-encodes a narrow version that a returned drive lacks.
//!
//! Healing the version first would read its body once more, to restore shards that the re-encoding
//! then discards.

use std::{collections::HashMap, sync::Arc};

use holdfast_register::HolderMask;
use holdfast_types::{BucketId, Entry, Footprint, Keyspace, RegisterKey, VersionId};
use tokio::sync::OnceCell;

use crate::set::Set;

use super::{Reencoder, version::NarrowVersion};

/// Re-encodes versions for the healer, which creates an instance for each page of repair records.
pub(in crate::repair) struct ReencodeShortcut {
    reencoder: Arc<Reencoder>,
    set: Set,
    /// The names of the buckets, or `None` if nothing can be re-encoded now.
    names: OnceCell<Option<HashMap<BucketId, String>>>,
}

impl ReencodeShortcut {
    pub(in crate::repair) fn new(reencoder: &Arc<Reencoder>, set: &Set) -> Self {
        Self { reencoder: reencoder.clone(), set: set.clone(), names: OnceCell::new() }
    }

    /// Whether an entry should be re-encoded. Healing is faster, so it comes first if the `holders`
    /// have fewer spare shards than usual.
    pub(in crate::repair) fn suits(
        &self,
        key: &RegisterKey,
        entry: &Entry,
        holders: HolderMask,
    ) -> bool {
        key.space == Keyspace::Object
            && Footprint::of_version(0, entry, self.set.quorum().stored_parity()).narrow_versions
                > 0
            && holders.count() >= entry.body_shards() + self.set.quorum().parity()
            && self.reencoder.obstacle(&self.set).is_none()
    }

    /// Returns whether the version was replaced.
    pub(in crate::repair) async fn reencode(&self, key: &RegisterKey, version: VersionId) -> bool {
        let Self { reencoder, set, .. } = self;
        let names = self.names.get_or_init(|| Box::pin(self.prepare())).await;
        let Some(bucket) = names.as_ref().and_then(|names| names.get(&key.bucket)) else {
            return false;
        };
        let narrow = NarrowVersion { reencoder, set, bucket, key, version };
        let outcome = Box::pin(narrow.reencode()).await;
        if let Err(error) = &outcome {
            tracing::debug!(?key, %error, "a version is healed before it is re-encoded");
        }
        let is_replaced = outcome == Ok(true);
        if is_replaced {
            reencoder.report(set, |view| view.done += 1);
            set.drives.note_healed();
        }
        is_replaced
    }

    async fn prepare(&self) -> Option<HashMap<BucketId, String>> {
        if self.reencoder.is_backing_up().await.ok()? {
            return None;
        }
        self.reencoder.reserve_space(&self.set, 0).await.ok()?;
        self.reencoder.bucket_names().await.ok()
    }
}
