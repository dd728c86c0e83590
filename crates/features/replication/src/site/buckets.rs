//! Gives each bucket the role of its cluster. The role is a bucket setting, so a change raises the
//! bucket's epoch, and drives then reject the writes that were in flight under the old role.
//!
//! A *local* bucket has no role, and is not copied to the other site. A *resync* compares all
//! objects with the destination, and sends those that it lacks.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_engine_api::{
    ObjectStore, StoreError,
    meta::ObjectMeta,
    replication::SiteSetting,
    settings::{AuthorizationHook, BucketSettings, SITE},
    shared_settings::{SITE_BUCKET, SITE_LOCAL, local_bucket_settings, shared_settings},
};
use holdfast_iam::StoredPolicy;
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::{admin::bucket_documents::POLICY, bucket_names};
use holdfast_services::site::SiteState;
use holdfast_types::{ClusterLevel, OperationId, view::ClusterRole};

use super::{local::LocalSite, refused};

/// The buckets whose role is changed at once. A failover lasts until the last bucket has its role.
const CHANGES_AT_ONCE: usize = 16;

pub(super) type BucketTexts = BTreeMap<String, String>;

/// The settings of buckets, by name.
pub(super) type SiteBuckets = BTreeMap<String, Arc<BucketSettings>>;

/// All buckets except the local ones.
pub(super) async fn list(site: &LocalSite) -> Result<SiteBuckets, StoreError> {
    let mut buckets = SiteBuckets::new();
    // The listing renews the settings that this node knows.
    for name in bucket_names(&*site.store).await? {
        let settings = unless_deleted(site.store.known_settings(&name).await)?;
        let shared = settings.filter(|settings| settings.get(SITE_LOCAL).is_none());
        buckets.extend(shared.map(|settings| (name, settings)));
    }
    Ok(buckets)
}

/// The settings that the other site gets. It has its own level, and may run the last release.
pub(super) fn settings_for_link(texts: &BucketTexts) -> BucketTexts {
    with_policy_form(shared_settings(texts), |policy| policy.write(ClusterLevel::FLOOR))
}

/// Replaces the text of the bucket's policy by another form of it.
pub(super) fn with_policy_form(
    mut texts: BucketTexts,
    form: impl FnOnce(StoredPolicy<'_>) -> String,
) -> BucketTexts {
    if let Some(text) = texts.get_mut(POLICY.setting) {
        *text = form(StoredPolicy::read(text));
    }
    texts
}

pub(super) fn unless_deleted<T>(outcome: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match outcome {
        Err(StoreError::NoSuchBucket { .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Brings all buckets to the current role, and returns the state that they follow.
pub(super) async fn assign_roles(site: &LocalSite) -> Result<Arc<SiteState>, StoreError> {
    loop {
        let mut buckets = list(site).await?;
        let has_new = buckets.values().any(|settings| settings.get(SITE).is_none());
        // A bucket without a role needs a resync, because its writes have put no changes for the
        // standby into the feed.
        let request_resync = |state: &mut SiteState| {
            state.needs_resync |= has_new && state.role.sends();
            Ok(())
        };
        let state = site.state().change(&request_resync).await?;
        buckets.retain(|_, settings| is_outdated(&settings.texts, &state));
        if buckets.is_empty() {
            return Ok(state);
        }
        let changes: Vec<_> =
            buckets.iter().map(|(name, it)| store_role(site, &state, name, it)).collect();
        stream::iter(changes).buffer_unordered(CHANGES_AT_ONCE).try_collect::<()>().await?;
        // Another node may have started the resync before these buckets had their role.
        site.state().change(&request_resync).await?;
    }
}

async fn store_role(
    site: &LocalSite,
    state: &SiteState,
    name: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    if is_stray(&settings.texts, state) {
        let note = format!(
            "bucket {name} was created while this cluster became the standby, and is not \
             replicated"
        );
        site.progress.add_notes(state.term, vec![note]).await?;
    }
    let identity = OperationId::draw(&*site.random);
    let edit = |texts: &mut BucketTexts| {
        assign_role(texts, state, identity);
        Ok(())
    };
    match site.store.configure(name, &edit).await {
        // Another node may be doing the same, and the next listing shows the result.
        Err(StoreError::ConditionalConflict | StoreError::NoSuchBucket { .. }) => Ok(()),
        outcome => outcome,
    }
}

fn is_outdated(texts: &BucketTexts, state: &SiteState) -> bool {
    !texts.contains_key(SITE_LOCAL)
        && SiteSetting::of(texts).map_or(state.is_paired(), |it| it.revision < state.revision)
}

/// Whether this cluster is or is becoming a standby, and the bucket has no role or is still
/// writable. Such a bucket becomes local, because it may have objects that the primary never had.
fn is_stray(texts: &BucketTexts, state: &SiteState) -> bool {
    matches!(state.role, ClusterRole::Standby | ClusterRole::HandingOver)
        && SiteSetting::of(texts).is_none_or(|role| role.accepts_writes())
}

fn assign_role(texts: &mut BucketTexts, state: &SiteState, identity: OperationId) {
    if !is_outdated(texts, state) {
        return;
    }
    let is_stray = is_stray(texts, state);
    texts.remove(SITE);
    if is_stray {
        texts.extend(local_bucket_settings());
    } else if let Some(role) = state.bucket_role() {
        role.store(texts);
    }
    if state.role.sends() {
        texts.entry(SITE_BUCKET.to_owned()).or_insert_with(|| identity.to_string());
    }
}

/// A store whose requests fail once the bucket has other settings than these, such as another role.
pub(super) fn while_unchanged(site: &LocalSite, settings: &BucketSettings) -> Arc<dyn ObjectStore> {
    site.store.under(Arc::new(UnchangedSettings(settings.id)))
}

struct UnchangedSettings(OperationId);

#[dyn_async]
impl AuthorizationHook for UnchangedSettings {
    async fn check(&self, bucket: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        if settings.id == self.0 {
            return Ok(());
        }
        Err(refused(format!("the settings of bucket {bucket} changed concurrently")))
    }

    async fn check_source(&self, _: &str, _: &[u8], _: &ObjectMeta) -> Result<(), StoreError> {
        Ok(())
    }
}
