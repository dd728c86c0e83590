//! Keeps S3 writes out of the part of the quota that pushes have staged data in.
//!
//! The engine counts no open upload, and compares each write only with the stored objects.

use holdfast_engine_api::StoreError;
use holdfast_hub_format::{FILES, Repository};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::view::{ViewedWrite, WriteSize};
use parking_lot::Mutex;

use super::{commits::split_repository, guard::is_file};
use crate::{pull::state::HubNode, push::space::count_staged};

/// For this long, a count can admit writes. The engine's sum of the usage gets as old.
const COUNT_AGE_MICROS_MAX: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct StagedQuota {
    /// The staged bytes as last counted, and when that count expires, on the monotonic clock.
    last: Mutex<(u64, u64)>,
}

#[dyn_async]
impl StagedQuota {
    /// Fails if a write fits into the quota only without the staged data.
    pub(super) async fn check(
        &self,
        node: &HubNode,
        write: &ViewedWrite<'_>,
    ) -> Result<(), StoreError> {
        let Some(size) = write.size.as_ref().filter(|_| !is_exempt(write)) else { return Ok(()) };
        let bucket = &node.bucket;
        let settings = bucket.store().known_settings(&bucket.name).await?;
        if settings.quota().is_none() || settings.is_importing() {
            return Ok(());
        }
        let (known, expires) = *self.last.lock();
        let is_recent = bucket.clock.monotonic_micros() < expires;
        let mut refusal = match is_recent {
            true => find_refusal(node, (write.key, size), settings.quota(), known).await,
            false => Ok(None),
        };
        // Only the newest figures refuse, so that a freed push or a raised quota helps at once.
        if !is_recent || matches!(refusal, Ok(Some(_))) {
            refusal = self.count_again(node, write.key, size).await;
        }
        match refusal {
            Ok(refusal) => refusal.map_or(Ok(()), Err),
            // The engine's own check remains, and the write reports a missing source itself.
            Err(error) => {
                tracing::debug!(%error, "cannot count the hub's staged data for a quota");
                Ok(())
            }
        }
    }

    async fn count_again(
        &self,
        node: &HubNode,
        key: &str,
        size: &WriteSize,
    ) -> Result<Option<StoreError>, StoreError> {
        let staged = count_staged(node, None).await?;
        *self.last.lock() = (staged, node.bucket.clock.monotonic_micros() + COUNT_AGE_MICROS_MAX);
        find_refusal(node, (key, size), node.bucket.settings().await?.quota(), staged).await
    }
}

#[dyn_async]
async fn find_refusal(
    node: &HubNode,
    (key, size): (&str, &WriteSize),
    quota: Option<u64>,
    mut staged: u64,
) -> Result<Option<StoreError>, StoreError> {
    let Some(quota) = quota.filter(|_| staged > 0) else { return Ok(None) };
    let bucket = &node.bucket;
    let bytes = match size {
        WriteSize::Announced(bytes) => *bytes,
        WriteSize::OfSource(get) => bucket.store().head_object(*get.clone()).await?.info.meta.size,
        WriteSize::OfUpload(id) => {
            let bytes = bucket.parts_of(key, *id).await?.iter().map(|it| it.part.size).sum();
            // The upload of a file of the hub is a part of the staged data itself.
            if Repository::split_key(key).is_some_and(|it| it.1 == FILES) {
                staged = staged.saturating_sub(bytes);
            }
            bytes
        }
    };
    let used = bucket.store().bucket_usage(&bucket.name).await?.usage.bytes + staged;
    let exceeds = bytes > 0 && used.saturating_add(bytes) > quota;
    Ok(exceeds.then_some(StoreError::QuotaExceeded { quota, used, bytes }))
}

/// The files that a commit stores were counted when they were staged. Lists, tags and locks are
/// small, and a prune that frees space must be able to write them.
fn is_exempt(write: &ViewedWrite<'_>) -> bool {
    split_repository(write.key).is_some_and(|(repository, rest)| {
        if is_file(&repository, write.key) { write.is_local } else { rest.starts_with('.') }
    })
}
