//! The listings that jobs work through.

use std::time::Duration;

use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{BucketInfo, ListObjects, ListVersions, VersionPage},
};
use holdfast_types::{Backoff, ErrorClass, limits::PAGE_KEYS_MAX};

use crate::run::JobRun;

/// The pauses before retries. Together they outlast the restart of a node.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));
const RETRIES_MAX: u32 = 4;

/// All buckets, by name.
///
/// # Errors
/// When the listing fails.
pub async fn all_buckets(store: &dyn ObjectStore) -> Result<Vec<BucketInfo>, StoreError> {
    let mut buckets = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = store.list_buckets("", &after, PAGE_KEYS_MAX).await?;
        buckets.extend(page.buckets);
        next = page.next;
    }
    Ok(buckets)
}

/// The names of all buckets.
///
/// # Errors
/// When the listing fails.
pub async fn bucket_names(store: &dyn ObjectStore) -> Result<Vec<String>, StoreError> {
    Ok(all_buckets(store).await?.into_iter().map(|bucket| bucket.name).collect())
}

/// Retries `attempt` up to four times while the store is unavailable, overloaded or timing out, so
/// that a short outage does not end hours of work.
///
/// # Errors
/// The error of the last attempt.
pub async fn retry_outages<T, F: Future<Output = Result<T, StoreError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, StoreError> {
    let outages = [ErrorClass::Unavailable, ErrorClass::Overloaded, ErrorClass::TimedOut];
    for failures in 1..=RETRIES_MAX {
        match attempt().await {
            Err(error) if outages.contains(&error.class()) => {}
            outcome => return outcome,
        }
        tokio::time::sleep(BACKOFF.pause(failures)).await;
    }
    attempt().await
}

/// The versions that follow a job's position, page by page. The *position* is the last key whose
/// versions are all done, so a resumed job never starts in the middle of a key's versions.
pub struct VersionPages<'a> {
    store: &'a dyn ObjectStore,
    /// The erasure set whose keys are listed; `None` for all sets.
    set: Option<u16>,
    /// The next request; `None` after the last page.
    request: Option<ListVersions>,
    /// The position that is reached when the last returned page is done.
    reached: Option<String>,
}

impl<'a> VersionPages<'a> {
    /// `list` gives the bucket, the prefix and the size of a page.
    #[must_use]
    pub fn new(store: &'a dyn ObjectStore, run: &JobRun, list: ListObjects) -> Self {
        let list = ListObjects { after: run.job.progress.key.clone().into(), ..list };
        let request = Some(ListVersions { list, after_version: None });
        Self { store, set: None, request, reached: None }
    }

    /// Lists only the keys of one erasure set, if `set` names one.
    #[must_use]
    pub fn in_set(self, set: Option<u16>) -> Self {
        Self { set, ..self }
    }

    /// Advances the job's position over the previous page, and returns the next page. After the
    /// last page, returns `None` and leaves the position unchanged.
    ///
    /// # Errors
    /// When the listing fails.
    pub async fn next(&mut self, run: &mut JobRun) -> Result<Option<VersionPage>, StoreError> {
        let Some(request) = &mut self.request else { return Ok(None) };
        if let Some(key) = &self.reached {
            run.advance(key).await;
        }
        let list = || match self.set {
            Some(set) => self.store.list_versions_in(set, request.clone()),
            None => self.store.list_versions(request.clone()),
        };
        let page = retry_outages(list).await?;
        match page.next.clone() {
            Some(next) => (request.list.after, request.after_version) = next,
            None => self.request = None,
        }
        // The last key may have more versions in the next page.
        let mut keys = page.versions.iter().rev().map(|version| &version.object.key);
        let last = keys.next();
        let complete = keys.find(|key| Some(*key) != last).and_then(|key| str::from_utf8(key).ok());
        self.reached = Some(complete.unwrap_or(&run.job.progress.key).to_owned());
        Ok(Some(page))
    }
}
