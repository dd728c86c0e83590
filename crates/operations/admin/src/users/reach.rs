//! The buckets and prefixes that the caller may use, for the console. ListBuckets is not enough for
//! that, because it leaves out a bucket in which the caller may use only some prefixes.

use std::collections::BTreeSet;

use futures::future::join_all;
use holdfast_engine_api::StoreError;
use holdfast_jobs::all_buckets;
use holdfast_s3_gateway::admin::{Permissions, UserReach, error::AdminResult};
use holdfast_types::limits::PAGE_KEYS_MAX;
use serde::Serialize;

use super::{UserAdmin, settings_of};

/// A bucket in which the caller may list, read or write something.
#[derive(Serialize)]
pub(crate) struct UsableBucket {
    name: String,
    /// When the bucket was created, in seconds since 1970.
    created: u64,
    is_public: bool,
}

pub(crate) async fn buckets(
    admin: &UserAdmin,
    permissions: &Permissions,
) -> AdminResult<Vec<UsableBucket>> {
    let directory = admin.directory().await?;
    let reach = UserReach::new(permissions, &directory);
    let mut usable = Vec::new();
    for page in all_buckets(&*admin.store).await?.chunks(PAGE_KEYS_MAX) {
        let settings = page.iter().map(|bucket| admin.store.known_settings(&bucket.name));
        for (bucket, settings) in page.iter().zip(join_all(settings).await) {
            let settings = match settings {
                Err(StoreError::NoSuchBucket { .. }) => continue,
                settings => settings?,
            };
            tokio::task::yield_now().await;
            if reach.prefixes(&bucket.name, &settings).next().is_some() {
                let created = bucket.created_micros / 1_000_000;
                let is_public = reach.is_public(&settings);
                usable.push(UsableBucket { name: bucket.name.clone(), created, is_public });
            }
        }
    }
    Ok(usable)
}

pub(crate) async fn prefixes(
    admin: &UserAdmin,
    permissions: &Permissions,
    bucket: &str,
) -> AdminResult<BTreeSet<String>> {
    let directory = admin.directory().await?;
    let (settings, _) = settings_of(&*admin.store, bucket).await?;
    Ok(UserReach::new(permissions, &directory).prefixes(bucket, &settings).collect())
}
