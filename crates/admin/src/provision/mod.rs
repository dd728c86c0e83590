//! Makes the cluster match a provisioning file, for `adminctl apply` and at startup.
//!
//! Everything is first tried on copies of the bucket settings and of the user directory, so an
//! invalid file changes nothing. Then each bucket that differs takes one write, and all users take
//! one together. After an interruption, the next run finds the remaining differences.
//!
//! | module | holds |
//! |---|---|
//! | `buckets` | the differences of one bucket, and their write |
//! | `identities` | the differences of policies, users, groups and access keys |
//! | `ledger` | the files that were applied, and the node that applies one now |
//! | `error` | [`ProvisionError`] |

mod buckets;
mod error;
mod identities;
mod ledger;

use std::sync::Arc;

use holdfast_engine::StoreError;
use holdfast_iam::directory::{Directory, DistinguishedName};
use holdfast_macros::dyn_async;
use holdfast_provision::{ApplyReport, BucketSpec, Difference, LineError, Manifest};
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_types::ClusterLevel;

use self::{buckets::BucketPlan, ledger::ProvisionLedger};
pub use self::{error::ProvisionError, ledger::shared_ledger};
use crate::{operations::Admin, users::refusal};

/// Applies a manifest, even if it was applied before.
pub(crate) async fn apply(
    admin: &Admin,
    manifest: &Manifest,
    is_dry_run: bool,
) -> Result<ApplyReport, ProvisionError> {
    let mut buckets = Vec::new();
    for bucket in &manifest.buckets {
        buckets.push(BucketPlan::new(admin, bucket).await?);
    }
    let mut directory = Arc::unwrap_or_clone(admin.users.directory().await?);
    let (mut of_users, _) = identities::edit(&mut directory, manifest, admin.clock.wall_micros())?;
    check_level_for_ldap(admin, manifest).await?;
    if !is_dry_run {
        // Buckets come first, because their policies may deny something to the new users.
        for bucket in &buckets {
            write_bucket(admin, bucket).await?;
        }
        if !of_users.is_empty() {
            let edit = |directory: &mut Directory, now| {
                identities::edit(directory, manifest, now).map_err(|refused| refused.error)
            };
            of_users = admin.users.users.change(edit).await.map_err(refusal)?;
            log(&of_users);
        }
        ProvisionLedger(admin).record(&manifest.digest).await?;
    }
    Ok(ApplyReport {
        changes: buckets.iter().flat_map(BucketPlan::differences).chain(of_users).collect(),
        warnings: buckets.iter().filter_map(BucketPlan::warning).collect(),
    })
}

/// Applies a manifest unless the cluster has applied it before, and returns whether this call did.
/// Waits while another node applies one.
///
/// # Errors
/// When the manifest is invalid, or the cluster is unavailable.
#[dyn_async]
pub async fn apply_once(admin: &Admin, manifest: &Manifest) -> Result<bool, ProvisionError> {
    let ledger = ProvisionLedger(admin);
    let Some(lease) = ledger.acquire(&manifest.digest).await? else { return Ok(false) };
    let applied = tokio::select! {
        applied = apply(admin, manifest, false) => applied,
        lost = ledger.renew(lease) => Err(lost.into()),
    };
    ledger.release(lease).await;
    applied.map(|_| true)
}

/// Makes the next [`apply_once`] apply this manifest again.
///
/// # Errors
/// When the cluster is unavailable.
#[dyn_async]
pub async fn forget_applied(admin: &Admin, manifest: &Manifest) -> AdminResult<()> {
    ProvisionLedger(admin).forget(&manifest.digest).await
}

/// Creates the buckets that do not exist, and leaves the others as they are.
///
/// # Errors
/// When a bucket is invalid, or the cluster is unavailable.
#[dyn_async]
pub async fn create_missing(admin: &Admin, buckets: &[BucketSpec]) -> Result<(), ProvisionError> {
    let mut plans = Vec::new();
    for bucket in buckets {
        if buckets::stored_settings(admin, &bucket.name).await?.is_none() {
            plans.push(BucketPlan::from_stored(admin, bucket, None).await?);
        }
    }
    for plan in &plans {
        match write_bucket(admin, plan).await {
            // Another node was faster.
            Err(StoreError::BucketExists { .. }) => {}
            written => written?,
        }
    }
    Ok(())
}

/// Whether the cluster is a read-only site, which gets its buckets and users from the primary.
///
/// # Errors
/// When the cluster is unavailable.
#[dyn_async]
pub async fn is_read_only(admin: &Admin) -> Result<bool, ProvisionError> {
    admin.site().wait_for_role().await?;
    Ok(!admin.site().read().await?.role.accepts_changes())
}

/// Whether the cluster has a bucket or a user.
///
/// # Errors
/// When the buckets cannot be listed.
#[dyn_async]
pub async fn is_in_use(admin: &Admin) -> Result<bool, StoreError> {
    let has_buckets = !admin.store.list_buckets("", "", 1).await?.buckets.is_empty();
    Ok(has_buckets || !admin.users.directory().await.is_ok_and(|it| it.users().is_empty()))
}

/// Encrypts the record of applied files with the current cluster secret, after a rotation.
///
/// # Errors
/// When the cluster is unavailable.
#[dyn_async]
pub async fn reencrypt_ledger(admin: &Admin) -> AdminResult<()> {
    ProvisionLedger(admin).reencrypt().await
}

/// The directory's write checks this too, but only after the buckets are written.
async fn check_level_for_ldap(admin: &Admin, manifest: &Manifest) -> Result<(), ProvisionError> {
    let users = manifest.users.iter().map(|user| &user.name);
    let names = users.chain(manifest.groups.iter().map(|group| &group.name));
    let dns = names.filter(|name| DistinguishedName::parse(&name.value).is_some());
    let Some(line) = dns.map(|name| name.line).min() else { return Ok(()) };
    match admin.store.require_level(ClusterLevel::RECOVERY, "a policy for an LDAP DN").await {
        Err(error @ StoreError::LevelTooLow { .. }) => {
            Err(ProvisionError::Invalid(LineError { line, cause: error.to_string() }))
        }
        checked => Ok(checked?),
    }
}

async fn write_bucket(admin: &Admin, plan: &BucketPlan<'_>) -> Result<(), StoreError> {
    plan.write(admin).await?;
    log(&plan.differences());
    if let Some(warning) = plan.warning() {
        tracing::warn!("{warning}");
    }
    Ok(())
}

fn log(changes: &[Difference]) {
    for change in changes {
        tracing::info!(old = change.old, "provisioned {change}");
    }
}
