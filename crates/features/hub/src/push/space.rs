//! Counts what pushes have staged, and refuses those that cannot fit. The engine's usage and quota
//! leave out open uploads, in which all staged data is.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use futures::future::try_join_all;
use holdfast_engine_api::StoreError;
use holdfast_hub_format::{FILES, Repository};
use holdfast_macros::dyn_async;
use holdfast_services::usage::StagedData;
use holdfast_types::amount::show_bytes;

use super::{
    request::{PushResult, RepoPush},
    staging::{STAGING, StagedKind},
};
use crate::{
    pull::{space::free_drive_bytes, state::HubNode},
    response::HubError,
};

const LOOKUPS_AT_ONCE: usize = 16;

/// Asking every drive costs more than sending a smaller push in vain.
const DRIVE_CHECK_BYTES_MIN: u64 = 16 << 20;

/// The pushes whose staged data counts as used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CountedPushes {
    None,
    /// A push may continue with what its own repository has staged.
    OfOtherRepositories,
    All,
}

/// What unfinished pushes and fetches have stored in the hub's bucket.
pub(crate) struct StagedUsage {
    bucket: String,
    /// Weak, because the node holds the services, which hold this.
    node: Weak<HubNode>,
}

impl StagedUsage {
    pub(crate) fn new(node: &Arc<HubNode>) -> Self {
        Self { bucket: node.bucket.name.clone(), node: Arc::downgrade(node) }
    }
}

#[dyn_async]
impl StagedData for StagedUsage {
    fn bucket(&self) -> &str {
        &self.bucket
    }

    async fn bytes(&self) -> Result<u64, StoreError> {
        let Some(node) = self.node.upgrade() else { return Ok(0) };
        count_staged(&node, None).await
    }
}

/// Fails unless `bytes` more fit into the bucket's quota and on the drives.
#[dyn_async]
pub(super) async fn check_space(
    push: &RepoPush,
    bytes: u64,
    counted: CountedPushes,
) -> PushResult<()> {
    check_quota(push, bytes, counted).await?;
    if bytes >= DRIVE_CHECK_BYTES_MIN
        && let Some(free) = free_drive_bytes(&push.node).await.filter(|free| *free < bytes)
    {
        let message = format!(
            "the push needs {}, but the drives have {} free; prune the hub, or add drives",
            show_bytes(bytes),
            show_bytes(free)
        );
        return Err(HubError::too_large(message).into());
    }
    Ok(())
}

#[dyn_async]
pub(super) async fn check_quota(
    push: &RepoPush,
    bytes: u64,
    counted: CountedPushes,
) -> PushResult<()> {
    let bucket = &push.client.bucket;
    if bytes == 0 {
        return Ok(());
    }
    let settings = bucket.settings().await?;
    let Some(quota) = settings.quota().filter(|_| !settings.is_importing()) else { return Ok(()) };
    let stored = bucket.store().bucket_usage(&bucket.name).await?.usage.bytes;
    let staged = match counted {
        CountedPushes::None => 0,
        CountedPushes::OfOtherRepositories => {
            count_staged(&push.node, Some(&push.repository)).await?
        }
        CountedPushes::All => count_staged(&push.node, None).await?,
    };
    let free = quota.saturating_sub(stored).saturating_sub(staged);
    if bytes <= free {
        return Ok(());
    }
    let mut message = format!(
        "the push needs {} more, but the quota of the bucket {} leaves {}",
        show_bytes(bytes),
        bucket.name,
        show_bytes(free)
    );
    if staged > 0 {
        message += &format!(" beside {} of unfinished pushes", show_bytes(staged));
    }
    message += "; run `adminctl hub prune`, or raise it with `adminctl bucket quota set`";
    Err(HubError::too_large(message).into())
}

/// The size of a whole piece never changes, so a node asks for it once, even if the count is
/// then cancelled.
#[dyn_async]
pub(crate) async fn count_staged(
    node: &HubNode,
    except: Option<&Repository>,
) -> Result<u64, StoreError> {
    let bucket = &node.bucket;
    let known = node.piece_sizes.lock().clone();
    let mut sizes = BTreeMap::new();
    let mut total = 0;
    let mut unknown = Vec::new();
    for upload in bucket.uploads_below("").await? {
        let key = String::from_utf8_lossy(&upload.key).into_owned();
        let Some((repository, directory, _)) = Repository::split_key(&key) else { continue };
        let is_piece = directory == STAGING && StagedKind::of(&key) == StagedKind::Piece;
        let is_counted = (is_piece || directory == FILES) && except != Some(&repository);
        if let Some(size) = known.get(&upload.upload) {
            sizes.insert(upload.upload, *size);
            total += if is_counted { *size } else { 0 };
        } else if is_counted {
            unknown.push((key, upload.upload, is_piece));
        }
    }
    *node.piece_sizes.lock() = sizes;
    for batch in unknown.chunks(LOOKUPS_AT_ONCE) {
        let mut lookups = Vec::new();
        for (key, id, _) in batch {
            lookups.push(bucket.parts_of(key, *id));
        }
        for ((_, id, is_piece), parts) in batch.iter().zip(try_join_all(lookups).await?) {
            let size: u64 = parts.iter().map(|it| it.part.size).sum();
            total += size;
            if *is_piece && parts.first().is_some_and(|it| it.part.number == 1) {
                node.piece_sizes.lock().insert(*id, size);
            }
        }
    }
    Ok(total)
}
