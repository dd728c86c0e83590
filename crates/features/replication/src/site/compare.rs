//! Compares the users and settings of the two sites by their content, not by the IDs of their last
//! changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
};

use holdfast_engine_api::{
    StoreError,
    shared_settings::{SITE_BUCKET, shared_settings},
};
use holdfast_iam::StoredPolicy;
use holdfast_macros::dyn_async;
use holdfast_services::events::targets;

use super::{
    buckets, digest, documents,
    link::{LinkRequest, SitePeer},
    local::LocalSite,
    losses, refused,
};
use crate::verify::SiteCheck;

pub(super) const KMS_KEY: &str = "KMS key";
const BUCKET_PREFIX: &str = "bucket ";

/// A digest for each thing that the sites share, by a name such as `user alice`.
type SiteDescription = BTreeMap<String, String>;

/// The part of `adminctl replicate verify` that is not about objects.
pub(super) struct SettingsCheck(pub(super) Weak<LocalSite>);

#[dyn_async]
impl SiteCheck for SettingsCheck {
    async fn differences(&self) -> Result<Vec<String>, StoreError> {
        let site = self.0.upgrade().ok_or_else(|| refused("the node is stopping"))?;
        let peer = SitePeer::new(&site, site.state().read().await?).await?;
        differences(&site, &peer).await
    }

    async fn promoted_micros(&self) -> Result<Option<u64>, StoreError> {
        let site = self.0.upgrade().ok_or_else(|| refused("the node is stopping"))?;
        let state = site.state().read().await?;
        let history = losses::current(&site, &state).await?;
        Ok(match &history.peer.loss {
            None => Some(state.promoted_from_micros.unwrap_or(0)),
            Some(loss) => (loss.position <= history.resynced).then_some(0),
        })
    }
}

/// One sentence for each difference between the sites.
pub(super) async fn differences(
    site: &LocalSite,
    peer: &SitePeer,
) -> Result<Vec<String>, StoreError> {
    let there: SiteDescription = peer.call(site, LinkRequest::Describe).await?;
    let here = describe(site).await?;
    let (primary, standby) = if peer.state.role.sends() { (here, there) } else { (there, here) };
    let names: BTreeSet<&String> = primary.keys().chain(standby.keys()).collect();
    let difference = |name: &String| match (primary.get(name), standby.get(name)) {
        (one, other) if one == other => None,
        // The standby keeps a key that the primary removes, because removing it destroys data.
        (None, _) if name.starts_with(KMS_KEY) => None,
        (None, _) => Some(format!("{name} is only at the standby")),
        (_, None) => Some(format!("{name} is only at the primary")),
        _ => Some(format!("{name} differs")),
    };
    Ok(names.into_iter().filter_map(difference).collect())
}

/// The names of the other site's buckets, which a standby returns even while it refuses the
/// primary's changes.
pub(super) async fn buckets_there(
    site: &LocalSite,
    peer: &SitePeer,
) -> Result<Vec<String>, StoreError> {
    let there: SiteDescription = peer.call(site, LinkRequest::Describe).await?;
    Ok(there
        .keys()
        .filter_map(|name| name.strip_prefix(BUCKET_PREFIX))
        .map(str::to_owned)
        .collect())
}

pub(super) async fn describe(site: &LocalSite) -> Result<SiteDescription, StoreError> {
    let users = &site.services.users;
    let mut records = users.newest().await?.records();
    let (_, stored) = documents::read(site, targets::DOCUMENT).await?;
    for (name, settings) in targets::decrypt_all(stored.as_deref(), users.keys().await?)? {
        let json = serde_json::to_vec(&settings).expect("the settings serialize to JSON");
        records.push((format!("notification target {name}"), json));
    }
    for name in kms_keys(site).await? {
        records.push((format!("{KMS_KEY} {name}"), Vec::new()));
    }
    for (bucket, settings) in buckets::list(site).await? {
        let form = |policy: StoredPolicy<'_>| policy.canonical();
        let mut shared = buckets::with_policy_form(shared_settings(&settings.texts), form);
        let identity = shared.remove(SITE_BUCKET).unwrap_or_default();
        records.push((format!("{BUCKET_PREFIX}{bucket}"), identity.into()));
        for (name, text) in shared {
            records.push((format!("setting {name} of bucket {bucket}"), text.into()));
        }
    }
    Ok(records.into_iter().map(|(name, bytes)| (name, digest(&bytes))).collect())
}

pub(super) async fn kms_keys(site: &LocalSite) -> Result<Vec<String>, StoreError> {
    Ok(site.engine.keys.status().await?.keys.into_iter().map(|key| key.name).collect())
}
