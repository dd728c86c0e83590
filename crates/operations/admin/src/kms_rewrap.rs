//! The bucket job that wraps object keys with the current versions of their ring keys.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ListObjects, ListedVersion},
    keys::KeyRing,
};
use holdfast_jobs::{JobError, JobRun, JobWork, VersionPages};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_types::view::JobView;

use crate::operations::Admin;

/// The name of this kind of job.
pub(crate) const REWRAP: &str = "rewrap";

/// Object versions in one page.
const PAGE_VERSIONS: usize = 200;

/// Object versions that are rewrapped concurrently.
const REWRAPS_AT_ONCE: usize = 8;

struct RewrapWork {
    store: Arc<dyn ObjectStore>,
    keys: Arc<KeyRing>,
}

#[dyn_async]
impl JobWork for RewrapWork {
    async fn run_bucket(&self, run: &mut JobRun, bucket: &str) -> Result<(), JobError> {
        // Another node may have rotated a key a moment ago.
        self.keys.status().await?;
        let mut pages = VersionPages::new(&*self.store, run, listing(bucket));
        while let Some(page) = pages.next(run).await? {
            for outcome in rewrap_all(&*self.store, bucket, page.versions).await {
                run.add("examined", 1);
                match outcome {
                    Ok(is_changed) => run.add("rewrapped", is_changed.into()),
                    Err(failure) => run.report("failed", failure),
                }
            }
        }
        Ok(())
    }
}

/// Lets this node run rewrap jobs.
pub(crate) fn register(admin: &Admin) {
    if let Some(keys) = admin.keys.clone() {
        admin.jobs.register(REWRAP, Arc::new(RewrapWork { store: admin.store.clone(), keys }));
    }
}

pub(crate) async fn start_rewrap(admin: &Admin, bucket: &str) -> AdminResult<JobView> {
    admin.key_ring()?;
    admin.require_bucket(bucket).await?;
    Ok(admin.jobs.start(admin.jobs.draft(REWRAP, bucket, &[])).await?)
}

fn listing(bucket: &str) -> ListObjects {
    ListObjects { bucket: bucket.to_owned(), limit: PAGE_VERSIONS, ..ListObjects::default() }
}

/// Rewraps each version that is not a delete marker. Each result says whether the envelope changed,
/// or why the rewrap failed.
async fn rewrap_all(
    store: &dyn ObjectStore,
    bucket: &str,
    versions: Vec<ListedVersion>,
) -> Vec<Result<bool, String>> {
    let versions = versions.into_iter().filter(|version| !version.is_delete_marker);
    let rewraps = versions.map(|version| version.object).map(|object| async move {
        match store.rewrap_object(bucket, &object.key, Some(object.version)).await {
            Ok(is_changed) => Ok(is_changed),
            // It was deleted meanwhile.
            Err(StoreError::NoSuchKey { .. } | StoreError::NoSuchVersion) => Ok(false),
            Err(error) => Err(format!("{}: {error}", String::from_utf8_lossy(&object.key))),
        }
    });
    let rewraps: Vec<_> = rewraps.collect();
    stream::iter(rewraps).buffered(REWRAPS_AT_ONCE).collect().await
}
