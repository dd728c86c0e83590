//! Multipart uploads that have received no part for a long time.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use holdfast_engine_api::{ObjectStore, StoreError, api::UploadInfo};
use holdfast_macros::dyn_async;
use holdfast_types::{limits::PAGE_KEYS_MAX, seam::Clock, view::AbandonedUploads};

use crate::{cached_count::CachedCount, inventory::UploadPages};

/// Counts the uploads that have been idle for a day.
pub struct AbandonedCounter(CachedCount<AbandonedUploads>);

impl AbandonedCounter {
    /// A counter that does nothing until it is queried.
    #[must_use]
    pub fn new(store: Arc<dyn ObjectStore>, clock: Arc<dyn Clock>, day: Duration) -> Self {
        Self(CachedCount::new(clock, move |clock| {
            let store = store.clone();
            async move {
                let counted = count(&*store, idle_since(clock.wall_micros(), day)).await;
                // The cause, such as a lost quorum, is reported elsewhere.
                counted.inspect_err(|error| tracing::debug!("cannot count uploads: {error}")).ok()
            }
            .boxed()
        }))
    }

    /// A recent count for an operator; `None` until the first one is finished.
    #[dyn_async]
    pub async fn look(&self) -> Option<AbandonedUploads> {
        self.0.look().await.map(Arc::unwrap_or_clone)
    }

    /// A count for scrapes, which may be minutes old; `None` until the first one is finished.
    #[dyn_async]
    pub async fn follow(&self) -> Option<AbandonedUploads> {
        self.0.follow().await.map(Arc::unwrap_or_clone)
    }
}

/// The time that is `idle` before `now`, in microseconds since 1970.
pub(super) fn idle_since(now: u64, idle: Duration) -> u64 {
    now.saturating_sub(u64::try_from(idle.as_micros()).unwrap_or(u64::MAX))
}

/// The size of an upload's parts, or `None` if it has ended or was active after `since`.
///
/// # Errors
/// When the parts cannot be listed, for example because the bucket no longer exists.
pub(super) async fn idle_bytes(
    store: &dyn ObjectStore,
    bucket: &str,
    upload: &UploadInfo,
    since: u64,
) -> Result<Option<u64>, StoreError> {
    if upload.created_micros > since {
        return Ok(None);
    }
    let mut bytes = 0;
    let mut after = 0;
    loop {
        let listed =
            store.list_parts(bucket, &upload.key, upload.upload, after, PAGE_KEYS_MAX, None);
        let page = match listed.await {
            Err(StoreError::NoSuchUpload) => return Ok(None),
            other => other?,
        };
        if page.parts.iter().any(|part| part.modified_micros > since) {
            return Ok(None);
        }
        bytes += page.parts.iter().map(|part| part.part.size).sum::<u64>();
        match page.parts.last().filter(|_| page.truncated) {
            Some(last) => after = u16::try_from(last.part.number).unwrap_or(u16::MAX),
            None => return Ok(Some(bytes)),
        }
    }
}

async fn count(store: &dyn ObjectStore, since: u64) -> Result<AbandonedUploads, StoreError> {
    let mut all = AbandonedUploads::default();
    let mut largest = None;
    for bucket in store.buckets_with_uploads().await? {
        let (uploads, bytes) = match count_bucket(store, &bucket, since).await {
            Err(StoreError::NoSuchBucket { .. }) => continue,
            other => other?,
        };
        all.uploads += uploads;
        all.bytes += bytes;
        if uploads > 0 && Some(bytes) > largest {
            largest = Some(bytes);
            all.largest_bucket = bucket;
        }
    }
    Ok(all)
}

/// The number of a bucket's idle uploads, and their bytes.
async fn count_bucket(
    store: &dyn ObjectStore,
    bucket: &str,
    since: u64,
) -> Result<(u64, u64), StoreError> {
    let mut uploads = 0;
    let mut bytes = 0;
    let mut pages = UploadPages::new(store, bucket, "");
    while let Some(page) = pages.next().await? {
        for upload in &page {
            if let Some(size) = idle_bytes(store, bucket, upload, since).await? {
                uploads += 1;
                bytes += size;
            }
        }
    }
    Ok((uploads, bytes))
}
