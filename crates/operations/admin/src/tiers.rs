//! Operations on tiers (`docs/tiers.md`).

use holdfast_engine_api::StoreError;
use holdfast_jobs::bucket_names;
use holdfast_provision::TierRequest;
use holdfast_s3_gateway::{
    admin::error::{AdminResult, coded, invalid},
    lifecycle::{LifecycleScans, tiers_in_rules},
};
use holdfast_types::view::{JobView, TierPhase, TierView};
use http::StatusCode;

use crate::operations::Admin;

/// All tiers, including removed ones that still have remote objects.
pub(crate) async fn list(admin: &Admin) -> AdminResult<Vec<TierView>> {
    let Ok(tiers) = admin.services.tiers() else { return Ok(Vec::new()) };
    Ok(tiers.list().await?)
}

/// The tiers that are not removed.
pub(crate) async fn existing(admin: &Admin) -> AdminResult<Vec<TierView>> {
    let mut tiers = list(admin).await?;
    tiers.retain(|tier| matches!(tier.phase, TierPhase::Open | TierPhase::Closed));
    Ok(tiers)
}

async fn find(admin: &Admin, name: &str) -> AdminResult<Option<TierView>> {
    Ok(existing(admin).await?.into_iter().find(|tier| tier.settings.name == name))
}

/// Returns the tier, or fails with MinIO's error code.
pub(crate) async fn require(admin: &Admin, name: &str) -> AdminResult<TierView> {
    find(admin, name).await?.ok_or_else(|| {
        let message = format!("there is no tier {name}; see `adminctl tier list`");
        coded("XMinioAdminTierNotFound", StatusCode::NOT_FOUND, message)
    })
}

pub(crate) async fn add(admin: &Admin, request: &TierRequest) -> AdminResult<TierView> {
    let name = &request.name;
    if find(admin, name).await?.is_some() {
        let message = format!("tier {name} already exists; change it with `adminctl tier edit`");
        return Err(coded("XMinioAdminTierAlreadyExists", StatusCode::CONFLICT, message));
    }
    let settings = request.settings(None).map_err(|why| invalid("InvalidArgument", why))?;
    let secret_key = request.secret_key.clone().unwrap_or_default();
    Ok(admin.services.tiers()?.add(settings, &secret_key.0).await?)
}

pub(crate) async fn edit(admin: &Admin, request: &TierRequest) -> AdminResult<TierView> {
    let stored = require(admin, &request.name).await?.settings;
    let settings =
        request.settings(Some(&stored)).map_err(|why| invalid("InvalidArgument", why))?;
    let secret_key = request.secret_key.as_ref().map(|secret| secret.0.as_str());
    Ok(admin.services.tiers()?.edit(settings, secret_key).await?)
}

pub(crate) async fn check(admin: &Admin, name: &str) -> AdminResult<String> {
    require(admin, name).await?;
    admin.services.tiers()?.verify(name).await?;
    Ok(format!("tier {name} works; its objects are now compared with the versions"))
}

pub(crate) async fn recall(admin: &Admin, name: &str) -> AdminResult<JobView> {
    require(admin, name).await?;
    Ok(admin.services.tiers()?.recall(name).await?)
}

pub(crate) async fn resume(admin: &Admin, name: &str) -> AdminResult<String> {
    admin.services.tiers()?.resume(name).await?;
    // The last scan of a bucket may have found its versions in the tier, from which they are back.
    let scans = LifecycleScans::new(admin.store.clone(), admin.clock.clone(), admin.lifecycle_day);
    for bucket in buckets_with_rules(admin, name).await? {
        scans.rescan(&bucket).await;
    }
    Ok(format!("tier {name} is in use again"))
}

/// Removes a tier that no rule names and no version is in.
pub(crate) async fn remove(admin: &Admin, name: &str, abandon: bool) -> AdminResult<String> {
    if find(admin, name).await?.is_some()
        && let [bucket, others @ ..] = &buckets_with_rules(admin, name).await?[..]
    {
        let more = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let message = format!(
            "the lifecycle rules of bucket {bucket}{more} name tier {name}; remove those \
             transitions first"
        );
        return Err(invalid("InvalidRequest", message));
    }
    admin.services.tiers()?.remove(name, abandon).await?;
    Ok(match abandon {
        true => format!("tier {name} is removed; delete its remote objects yourself"),
        false => format!("tier {name} is removed; keep its bucket until `tier list` omits it"),
    })
}

/// The buckets whose lifecycle rules name a tier.
async fn buckets_with_rules(admin: &Admin, tier: &str) -> Result<Vec<String>, StoreError> {
    let mut found = Vec::new();
    for bucket in bucket_names(&*admin.store).await? {
        match admin.store.newest_settings(&bucket).await {
            Ok(settings) if tiers_in_rules(&settings.texts).contains(tier) => found.push(bucket),
            Ok(_) | Err(StoreError::NoSuchBucket { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}
