//! Creates, configures and deletes the standby's buckets as the primary says.
//!
//! In a *rejoin*, a former primary saves what only it has, and becomes the standby. A *local*
//! bucket has no role, and is not copied to the other site.

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{DeleteKey, ListObjects, ListVersions, ListedObject, Revision},
    replication::SiteSetting,
    settings::{BucketSettings, SITE},
    shared_settings::{SITE_BUCKET, SITE_SOURCE, is_shared, local_bucket_settings},
};
use holdfast_s3_gateway::is_bucket_name;
use holdfast_services::site::SiteState;
use holdfast_types::{OperationId, limits::PAGE_KEYS_MAX};

use super::{
    buckets::{BucketTexts, unless_deleted, while_unchanged, with_policy_form},
    link::BucketUpdate,
    local::LocalSite,
    refused,
};

/// How long one request spends on emptying a bucket. A large bucket is emptied over many requests,
/// so that changes of the users are not delayed.
const EMPTYING_MICROS_MAX: u64 = 2_000_000;

const DELETES_AT_ONCE: usize = 32;

/// Creates a bucket, or replaces its shared settings if they are still the expected ones.
pub(super) async fn put(
    site: &LocalSite,
    state: &SiteState,
    update: BucketUpdate,
) -> Result<(), StoreError> {
    let BucketUpdate { name, expected, revision, location, settings } = update;
    let mut settings = with_policy_form(settings, |policy| policy.write(site.store.level()));
    if !is_bucket_name(&name) {
        return Err(refused(format!("{name:?} is not a valid bucket name")));
    }
    settings.insert(SITE_SOURCE.to_owned(), revision.to_string());
    let Some(old) = find(site, state, &name, expected).await? else {
        state.bucket_role().expect("a standby's buckets have a role").store(&mut settings);
        return site.store.create_bucket_with(&name, &location, settings).await.map(drop);
    };
    let edit = |texts: &mut BucketTexts| {
        texts.retain(|name, _| !is_shared(name));
        texts.extend(settings.clone());
        Ok(())
    };
    while_unchanged(site, &old).configure(&name, &edit).await
}

/// Empties and deletes a bucket. If a rejoin had to leave versions in the bucket, the bucket
/// becomes local instead, so that an operator can deal with those versions.
pub(super) async fn remove(
    site: &LocalSite,
    state: &SiteState,
    name: &str,
    expected: OperationId,
) -> Result<(), StoreError> {
    let Some(settings) = find(site, state, name, Some(expected)).await? else { return Ok(()) };
    let store = while_unchanged(site, &settings);
    // A bucket with the setting `SITE_BUCKET` was emptied and deleted at the primary, so its
    // versions can be deleted here too. A bucket without that setting is unknown to the primary,
    // and is deleted only if it is already empty.
    let is_empty = match settings.get(SITE_BUCKET) {
        Some(_) => empty(site, &*store, name).await?,
        None => store.list_versions(first_page(name, 1)).await?.versions.is_empty(),
    };
    if is_empty {
        return store.delete_bucket(name).await;
    }
    let note = format!("bucket {name} has locked or SSE-C versions, so it stays as a local bucket");
    site.progress.add_notes(state.term, vec![note]).await?;
    let make_local = |texts: &mut BucketTexts| {
        texts.remove(SITE);
        texts.extend(local_bucket_settings());
        Ok(())
    };
    store.configure(name, &make_local).await
}

/// The first versions of a bucket, with their attributes.
pub(super) fn first_page(bucket: &str, limit: usize) -> ListVersions {
    let bucket = bucket.to_owned();
    let list = ListObjects { bucket, limit, with_attributes: true, ..ListObjects::default() };
    ListVersions { list, after_version: None }
}

/// The settings of a bucket, which must be as the primary last saw them.
async fn find(
    site: &LocalSite,
    state: &SiteState,
    name: &str,
    expected: Option<OperationId>,
) -> Result<Option<Arc<BucketSettings>>, StoreError> {
    let found = unless_deleted(site.store.newest_settings(name).await)?;
    let role = found.as_ref().map(|settings| SiteSetting::of(&settings.texts));
    if role == Some(None) {
        return Err(refused(format!(
            "it has a local bucket {name}, which may hold the only copy of its objects; use \
             another name at the primary, or save those objects and delete the local bucket"
        )));
    }
    let has_role = role.is_none_or(|role| role == state.bucket_role());
    if !has_role || found.as_ref().map(|settings| settings.id) != expected {
        return Err(refused(format!("bucket {name} changed concurrently")));
    }
    Ok(found)
}

/// Deletes a bucket's versions, and fails if the time runs out. Returns `false` if some have to
/// stay, because they are locked in compliance mode or use SSE-C.
async fn empty(
    site: &LocalSite,
    store: &dyn ObjectStore,
    bucket: &str,
) -> Result<bool, StoreError> {
    let mut is_empty = true;
    let mut deadline = site.clock.monotonic_micros() + EMPTYING_MICROS_MAX;
    let mut request = first_page(bucket, PAGE_KEYS_MAX);
    while site.clock.monotonic_micros() < deadline {
        let page = store.list_versions(request.clone()).await?;
        let deletes: Vec<_> =
            page.versions.iter().map(|version| delete(store, bucket, &version.object)).collect();
        let deleted: Vec<bool> =
            stream::iter(deletes).buffer_unordered(DELETES_AT_ONCE).try_collect().await?;
        is_empty &= !deleted.contains(&false);
        if !deleted.contains(&true) {
            // Nothing on this page could be deleted. Extend the deadline, or else the next request
            // would stop at the same versions.
            deadline = site.clock.monotonic_micros() + EMPTYING_MICROS_MAX;
        }
        let Some(next) = page.next else { return Ok(is_empty) };
        (request.list.after, request.after_version) = next;
    }
    Err(refused(format!("the deleted bucket {bucket} is still being emptied")))
}

/// Deletes a version, and returns `false` if it has to stay. A legal hold or governance retention
/// is overridden, because the primary must have lifted it to delete its own copy.
async fn delete(
    store: &dyn ObjectStore,
    bucket: &str,
    object: &ListedObject,
) -> Result<bool, StoreError> {
    if object.has_customer_key() {
        return Ok(false);
    }
    let version = Some(object.version);
    if object.attributes.as_ref().is_some_and(|it| it.lock.legal_hold == Some(true)) {
        store.revise(bucket, &object.key, version, Revision::LegalHold(false)).await?;
    }
    let key = object.key.clone();
    let key = DeleteKey { key, version, bypass_governance: true, ..DeleteKey::default() };
    match store.delete_object(bucket, key).await {
        Err(StoreError::ObjectLocked { .. }) => Ok(false),
        outcome => outcome.map(|_| true),
    }
}
