//! Makes the cluster match a provisioning file, for `adminctl apply` and at startup.
//!
//! A *manifest* is the parsed file. Everything is first tried on copies of the bucket settings and
//! of the user directory, so an invalid file changes nothing. Then each bucket that differs is
//! changed with one write, and all users are changed with one more. After an interruption, the next
//! run finds the remaining differences.
//!
//! | module | holds |
//! |---|---|
//! | `tiers` | the differences of the tiers, and their write |
//! | `buckets` | the differences of one bucket, and their write |
//! | `identities` | the differences of policies, users, groups and access keys |
//! | `new_names` | the access that new users and groups would inherit by their names |
//! | `edits` | the part of a file that is applied at startup |
//! | `grants` | the access that remains from fields that a file no longer has |
//! | `returning` | the accounts that were disabled when a file dropped them, and are back in one |
//! | `ledger` | the files that were applied, and the node that applies one now |
//! | `error` | [`ProvisionError`] |

mod buckets;
mod edits;
mod error;
mod grants;
mod identities;
pub(crate) mod ledger;
mod new_names;
mod returning;
mod tiers;

use std::collections::BTreeSet;

use holdfast_engine_api::StoreError;
use holdfast_iam::directory::Directory;
use holdfast_macros::dyn_async;
use holdfast_provision::{
    ApplyReport, BucketSpec, Difference, Manifest, OmittedAction, OmittedFields, ProvisionHistory,
    StartupFile,
};
use holdfast_s3_gateway::admin::error::AdminResult;

use self::{
    buckets::BucketPlan,
    edits::FileEdits,
    grants::{AccountAction, OmittedGrant},
    ledger::ProvisionLedger,
    tiers::TierPlan,
};
pub use self::{error::ProvisionError, ledger::shared_ledger};
use crate::{operations::Admin, users::refusal};

/// The result of applying the provisioning file when a node starts.
pub enum ProvisionOutcome {
    /// The node applied the changes in the file.
    Applied,
    /// The file has the entries that were applied last.
    Unchanged,
    /// The cluster has applied a newer file.
    Stale,
}

/// Applies a file, given as its name and manifest, even if it was applied before. The `action` says
/// what to do with the access that earlier files granted and that is no longer listed. Without a
/// file, only `action` is carried out.
pub(crate) async fn apply(
    admin: &Admin,
    file: Option<(Option<&str>, &Manifest)>,
    action: OmittedAction,
    is_dry_run: bool,
) -> Result<ApplyReport, ProvisionError> {
    let ledger = ProvisionLedger(admin);
    let mut report = ApplyReport::default();
    let mut history = ledger.history().await?;
    let mut withdrawn = Vec::new();
    if let Some((name, manifest)) = file {
        report = apply_part(admin, manifest, None, &history.omitted, is_dry_run).await?;
        if action == OmittedAction::Withdraw {
            let dropped = history.dropped_manually(name, manifest);
            withdrawn = withdraw_dropped(admin, dropped, is_dry_run).await?;
            report.changes.extend(grants::differences(&withdrawn, AccountAction::Disable));
        }
        history.record_manual(name, manifest);
        if !is_dry_run {
            ledger.record(|history| history.record_manual(name, manifest)).await?;
        }
    }
    let omitted = history.omitted;
    let is_prune = action == OmittedAction::Prune;
    let accounts = if is_prune { AccountAction::Remove } else { AccountAction::Disable };
    let mut remaining = grants::find(admin, &omitted, accounts).await?;
    // A dry run still finds the grants that it would have withdrawn.
    let withdrawn = BTreeSet::from_iter(withdrawn.iter().map(OmittedGrant::describe));
    remaining.retain(|grant| !withdrawn.contains(&grant.describe()));
    if is_prune {
        let changes = grants::differences(&remaining, accounts);
        if !is_dry_run {
            let now = admin.clock.wall_micros();
            grants::withdraw(admin, &omitted, &remaining, accounts, now).await?;
            log(&changes);
        }
        report.changes.extend(changes);
        remaining.retain(|grant| grant.has_deny);
    }
    let is_settled = action == OmittedAction::Keep || (is_prune && remaining.is_empty());
    if (is_settled || is_prune) && !is_dry_run {
        // If another file has omitted more fields meanwhile, the operator has not seen those.
        // Nothing is dismissed in that case, so `adminctl status` keeps reporting them.
        let settle = |history: &mut ProvisionHistory| {
            if is_settled && history.omitted == omitted {
                history.omitted.dismiss();
            }
            if is_prune {
                history.omitted.forget_withdrawals();
            }
        };
        ledger.record(settle).await?;
    }
    report.omitted_grants = remaining.iter().map(OmittedGrant::describe).collect();
    Ok(report)
}

/// Withdraws the access that the `dropped` fields have granted, and returns those grants.
async fn withdraw_dropped(
    admin: &Admin,
    mut dropped: OmittedFields,
    is_dry_run: bool,
) -> AdminResult<Vec<OmittedGrant>> {
    let mut found = grants::find(admin, &dropped, AccountAction::Disable).await?;
    found.retain(|grant| !grant.has_deny);
    if is_dry_run || found.is_empty() {
        return Ok(found);
    }
    // The record comes first, because a retry no longer finds the grants that were withdrawn.
    let now = admin.clock.wall_micros();
    for grant in &found {
        grant.record(&mut dropped, now);
    }
    ProvisionLedger(admin).record(|history| history.omitted.add_withdrawals(&dropped)).await?;
    grants::withdraw(admin, &dropped, &found, AccountAction::Disable, now).await?;
    log(&grants::differences(&found, AccountAction::Disable));
    Ok(found)
}

/// Describes the access that an earlier file granted, and that the current file no longer lists. A
/// read-only site reports none, because such grants are withdrawn at the primary.
pub(crate) async fn omitted_grants(admin: &Admin) -> AdminResult<Vec<String>> {
    let omitted = ProvisionLedger(admin).history().await?.omitted;
    let grants = grants::find(admin, &omitted, AccountAction::Disable).await?;
    if grants.is_empty() || !admin.site().read().await?.role.accepts_changes() {
        return Ok(Vec::new());
    }
    Ok(grants.iter().map(OmittedGrant::describe).collect())
}

/// Applies the `edits` of a manifest, or all of it, and enables the accounts in it that `omitted`
/// lists as disabled.
async fn apply_part(
    admin: &Admin,
    manifest: &Manifest,
    edits: Option<&FileEdits<'_>>,
    omitted: &OmittedFields,
    is_dry_run: bool,
) -> Result<ApplyReport, ProvisionError> {
    let tiers = TierPlan::new(admin, manifest, edits).await?;
    let mut buckets = Vec::new();
    for bucket in &manifest.buckets {
        let stored = buckets::stored_settings(admin, &bucket.name).await?;
        let mut bucket = bucket.clone();
        if edits.is_none_or(|edits| edits.reduce_bucket(&mut bucket, stored.as_ref())) {
            let plan = BucketPlan::from_stored(admin, &bucket, stored).await?;
            plan.check_tiers(bucket.name.line, &tiers.names)?;
            buckets.push(plan);
        }
    }
    // A retried write works out the edits again, so that it does not undo a concurrent revocation.
    let edit_users = |directory: &mut Directory, now: u64| {
        let reduced = edits.map(|edits| edits.identities(manifest, directory));
        let mut reduced = reduced.unwrap_or_else(|| manifest.clone());
        returning::enable_accounts(&mut reduced, manifest, omitted, directory);
        identities::edit(directory, &reduced, now)
    };
    let stored = admin.users.directory().await?;
    let mut directory = Directory::clone(&stored);
    let (mut of_users, _) = edit_users(&mut directory, admin.clock.wall_micros())?;
    new_names::check(admin, manifest, &buckets, &stored, &directory).await?;
    if !is_dry_run {
        // Tiers come first, because their servers may refuse them.
        tiers.write(admin).await?;
        log(&tiers.differences());
        // Buckets come next, because their policies may deny something to the new users.
        for bucket in &buckets {
            write_bucket(admin, bucket).await?;
        }
        if !of_users.is_empty() {
            let edit = |directory: &mut Directory, now| {
                edit_users(directory, now).map_err(|refused| refused.error)
            };
            of_users = admin.users.users.change(edit).await.map_err(refusal)?;
            log(&of_users);
        }
    }
    let of_buckets = buckets.iter().flat_map(BucketPlan::differences);
    Ok(ApplyReport {
        changes: tiers.differences().into_iter().chain(of_buckets).chain(of_users).collect(),
        warnings: buckets.iter().flat_map(BucketPlan::warnings).collect(),
        omitted_grants: Vec::new(),
    })
}

/// Applies the changes in the file that a node starts with. Waits while another node applies one.
/// `node` is the node's index in `cluster`; a gateway has none.
///
/// # Errors
/// When the manifest is invalid, the cluster is unavailable, or another node takes over the
/// provisioning.
#[dyn_async]
pub async fn apply_at_startup(
    admin: &Admin,
    name: &str,
    manifest: &Manifest,
    cluster: &str,
    node: Option<String>,
) -> Result<ProvisionOutcome, ProvisionError> {
    let ledger = ProvisionLedger(admin);
    let file = StartupFile::new(name, manifest, node.map(|index| format!("{cluster}/{index}")));
    // The chart gives an empty file to a standby without values. That omits nothing of the
    // primary's file.
    if file.is_empty() && ledger.history().await?.is_from_other_site(cluster) {
        return Ok(ProvisionOutcome::Unchanged);
    }
    let (lease, history) = ledger.acquire(&file).await?;
    let lease = match lease {
        Some(lease) => lease,
        None if history.is_current(&file) => {
            // An earlier start may have skipped an edit, so keep warning about it.
            log_kept(admin, manifest).await;
            return Ok(ProvisionOutcome::Unchanged);
        }
        None => return Ok(ProvisionOutcome::Stale),
    };
    let edits = FileEdits { history: &history, file: &file };
    let applied = tokio::select! {
        applied = apply_edits(admin, manifest, &edits, cluster) => applied,
        lost = ledger.renew(lease) => Err(lost.into()),
    };
    ledger.release(lease).await;
    applied.map(|()| ProvisionOutcome::Applied)
}

async fn apply_edits(
    admin: &Admin,
    manifest: &Manifest,
    edits: &FileEdits<'_>,
    cluster: &str,
) -> Result<(), ProvisionError> {
    apply_part(admin, manifest, Some(edits), &edits.history.omitted, false).await?;
    withdraw_dropped(admin, edits.history.dropped_at_startup(edits.file, cluster), false).await?;
    // Record this before `log_kept`, so that a failure there cannot cause a second application.
    ProvisionLedger(admin).record(|history| history.record_applied(edits.file)).await?;
    if !edits.history.is_complete() {
        tracing::warn!(
            "the entries of the previous provisioning file are not recorded, so this start \
             grants no access and changes no secret key"
        );
    }
    log_kept(admin, manifest).await;
    Ok(())
}

/// Logs where the cluster still differs from the file.
async fn log_kept(admin: &Admin, manifest: &Manifest) {
    let kept = differences(admin, manifest).await.unwrap_or_else(|why| {
        tracing::warn!("cannot compare the cluster with the provisioning file: {why}");
        Vec::new()
    });
    for difference in kept {
        tracing::warn!(
            "provisioning skipped `{difference}` to keep the cluster's own state; update the \
             file, or enforce it with `adminctl apply`"
        );
    }
    // `adminctl status` reports these too, or the failure to read them.
    for grant in omitted_grants(admin).await.unwrap_or_default() {
        tracing::warn!(
            "the provisioning file no longer has a grant that remains: {grant}; withdraw it with \
             `adminctl apply --prune`"
        );
    }
}

/// Returns the edits of the file that may have been skipped at startup. A node skips edits when it
/// cannot distinguish them from an administrator's changes. All differences between the cluster and
/// the file are then reported, until none is left or `adminctl apply` has run.
///
/// # Errors
/// When the cluster is unavailable.
#[dyn_async]
pub async fn skipped_edits(admin: &Admin, manifest: &Manifest) -> Result<Vec<String>, String> {
    let ledger = ProvisionLedger(admin);
    let history = ledger.history().await.map_err(|error| error.message().to_owned())?;
    if !history.has_skipped_edits {
        return Ok(Vec::new());
    }
    let differences = differences(admin, manifest).await?;
    if differences.is_empty() {
        let cleared = ledger.record(|history| history.has_skipped_edits = false).await;
        cleared.map_err(|error| error.message().to_owned())?;
    }
    Ok(differences)
}

/// Describes each change that `adminctl apply` would make or refuse.
async fn differences(admin: &Admin, manifest: &Manifest) -> Result<Vec<String>, String> {
    let mut buckets = Vec::new();
    let mut kept = Vec::new();
    for bucket in &manifest.buckets {
        buckets.push(match buckets::stored_settings(admin, &bucket.name).await {
            Ok(stored) => BucketPlan::from_stored(admin, bucket, stored).await,
            Err(error) => Err(error),
        });
    }
    let identities = Manifest { buckets: Vec::new(), ..manifest.clone() };
    let of_users = apply_part(admin, &identities, None, &OmittedFields::default(), true).await;
    let of_users = of_users.map(|report| report.changes);
    let of_buckets = buckets.into_iter().map(|plan| plan.map(|plan| plan.differences()));
    for differences in of_buckets.chain([of_users]) {
        match differences {
            Ok(differences) => kept.extend(differences.iter().map(ToString::to_string)),
            Err(ProvisionError::Invalid(error)) => kept.push(error.to_string()),
            Err(ProvisionError::Interrupted(error)) => return Err(error.message().to_owned()),
        }
    }
    Ok(kept)
}

/// Records that an import has replaced users and settings, so that the next [`apply_at_startup`]
/// treats the file as if it had never been applied.
///
/// # Errors
/// When the cluster is unavailable.
#[dyn_async]
pub async fn forget_applied(admin: &Admin, manifest: &Manifest) -> AdminResult<()> {
    ProvisionLedger(admin).record(|history| history.record_import(manifest)).await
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

/// Whether the cluster has a bucket or a user. Also returns true if the users cannot be read.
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

async fn write_bucket(admin: &Admin, plan: &BucketPlan) -> Result<(), StoreError> {
    plan.write(admin).await?;
    log(&plan.differences());
    for warning in plan.warnings() {
        tracing::warn!("{warning}");
    }
    Ok(())
}

fn log(changes: &[Difference]) {
    for change in changes {
        tracing::info!(old = change.old, "provisioned {change}");
    }
}
