//! Lists the versions of a bucket that are in one tier.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ListObjects, ListVersions, VersionPage},
    remote_body::{RemoteBody, VersionName},
};
use holdfast_jobs::{all_buckets, retry_outages};
use holdfast_types::{BucketId, limits::PAGE_KEYS_MAX};

use crate::names::bucket_of;

/// The current names of the buckets that exist.
pub(crate) type CurrentNames = BTreeMap<BucketId, String>;

/// The names of those of `buckets` that exist. Fails unless the whole registry can be read.
pub(crate) async fn names_of(
    store: &dyn ObjectStore,
    buckets: &BTreeSet<BucketId>,
) -> Result<CurrentNames, StoreError> {
    if buckets.is_empty() {
        return Ok(CurrentNames::new());
    }
    let all = retry_outages(|| all_buckets(store)).await?;
    Ok(all.into_iter().filter(|it| buckets.contains(&it.id)).map(|it| (it.id, it.name)).collect())
}

/// A listed version whose body is in a tier.
pub(crate) struct MovedVersion {
    pub(crate) name: VersionName,
    pub(crate) remote: RemoteBody,
    pub(crate) size: u64,
    pub(crate) is_latest: bool,
}

/// The versions of a page of `bucket` that are in the tier.
pub(crate) fn moved_in(page: VersionPage, bucket: &str, tier_id: u64) -> Vec<MovedVersion> {
    let moved = page.versions.into_iter().filter_map(|listed| {
        let object = listed.object;
        let remote = *object.meta.remote.filter(|it| it.tier_id == tier_id)?;
        let name =
            VersionName { bucket: bucket.to_owned(), key: object.key, version: object.version };
        Some(MovedVersion { name, remote, size: object.meta.size, is_latest: listed.is_latest })
    });
    moved.collect()
}

pub(crate) fn listing_of(bucket: &str) -> ListObjects {
    ListObjects { bucket: bucket.to_owned(), limit: PAGE_KEYS_MAX, ..ListObjects::default() }
}

/// One pass over a bucket, which may have been deleted.
pub(crate) struct MovedPages<'a> {
    store: &'a dyn ObjectStore,
    bucket: BucketId,
    tier_id: u64,
    /// `None` after the last page.
    request: Option<ListVersions>,
}

impl<'a> MovedPages<'a> {
    pub(crate) fn new(
        store: &'a dyn ObjectStore,
        (names, bucket): (&CurrentNames, BucketId),
        tier_id: u64,
    ) -> Self {
        let list = names.get(&bucket).map(|name| listing_of(name));
        let request = list.map(|list| ListVersions { list, after_version: None });
        Self { store, bucket, tier_id, request }
    }

    /// The moved versions of the next page, which may be none.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<MovedVersion>>, StoreError> {
        let Some(request) = self.request.take() else { return Ok(None) };
        let page = match retry_outages(|| self.store.list_versions(request.clone())).await {
            Err(StoreError::NoSuchBucket { .. }) => return Ok(None),
            page => page?,
        };
        self.request = page.next.clone().map(|(after, after_version)| ListVersions {
            list: ListObjects { after, ..request.list.clone() },
            after_version,
        });
        let mut moved = moved_in(page, &request.list.bucket, self.tier_id);
        // A new bucket may have taken the name.
        moved.retain(|it| bucket_of(&it.remote) == self.bucket);
        Ok(Some(moved))
    }
}
