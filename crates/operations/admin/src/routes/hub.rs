//! The model hub's pulls, size limit, rule for pruning, and status.

use std::sync::Arc;

use futures::future::try_join_all;
use holdfast_engine_api::{StoreError, settings::BucketSettings};
use holdfast_hub::{HubError, HubNode};
use holdfast_hub_format::{
    CommitUses, HubStatus, PullRequest, PullView, Repository, RepositoryView, StandingPrune,
    is_revision,
};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminError, AdminResult, coded, denied, invalid, not_implemented},
};
use holdfast_types::amount::show_bytes;

use super::number;
use crate::operations::Admin;

/// Each repository takes a listing. Concurrent ones share their wake-ups and round trips.
const VIEWS_AT_ONCE: usize = 32;

#[dyn_async]
pub(crate) async fn status(admin: &Admin) -> AdminResult<HubStatus> {
    let Some(hub) = &admin.hub else { return Ok(HubStatus::default()) };
    hub.status().await.map_err(failure)
}

/// When clients last used each commit of a repository, for `adminctl hub prune`. This needs only
/// `s3:ListBucket`, because the user who prunes may have S3 permissions for just one repository.
#[dyn_async]
pub(crate) async fn uses(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<CommitUses> {
    let hub = hub_of(admin)?;
    let repository = parse_repository(request.required("repository")?)?;
    let bucket = hub.bucket_name();
    let prefix = repository.prefix();
    let settings = admin.store.settings(bucket).await?;
    if !request.permissions.may_list((bucket, &prefix), &settings).await? {
        return Err(deny(request, "s3:ListBucket", &format!("{bucket}/{prefix}")));
    }
    hub.uses(&repository).await.map_err(failure)
}

#[dyn_async]
pub(crate) async fn pull(
    admin: &Admin,
    request: &AdminRequest<'_>,
    pull: PullRequest,
) -> AdminResult<PullView> {
    let hub = hub_of(admin)?;
    let name = parse_repository(&pull.repository)?;
    if !is_revision(&pull.revision) || !is_revision(&pull.id) {
        return Err(invalid("InvalidArgument", "the revision or the ID is not valid"));
    }
    let repository = hub.find_name(&name, &pull.revision).await.map_err(failure)?;
    let bucket = hub.bucket_name();
    let settings = settings_of(admin, bucket).await?;
    let keys = repository.prefix() + "*";
    let pinning = pull.pin.then_some("s3:PutObject");
    for action in ["s3:FetchModel", "s3:GetObject"].into_iter().chain(pinning) {
        if !request.permissions.evaluate(action, (bucket, &keys), &settings).await?.is_allowed() {
            return Err(deny(request, action, &format!("{bucket}/{keys}")));
        }
    }
    hub.begin_pull(&name, &repository, pull).await.map_err(failure)
}

#[dyn_async]
pub(crate) async fn disallow(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let name = request.required("repository")?;
    if !hub_of(admin)?.disallow(&parse_repository(name)?).await.map_err(failure)? {
        let why = format!("no pull has allowed {name}; see `adminctl hub status`");
        return Err(invalid("InvalidArgument", why));
    }
    Ok(format!("{name} is now fetched only if HOLDFAST_HUB_ALLOW allows it; its files are kept"))
}

/// Sets the hub's size limit; 0 removes it.
#[dyn_async]
pub(crate) async fn set_limit(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let bytes = Some(number(request, "bytes")?).filter(|bytes| *bytes > 0);
    hub_of(admin)?.set_limit(bytes).await?;
    Ok(match bytes.map(show_bytes) {
        Some(size) => {
            format!("fetches now evict other fetched files to keep the hub within {size}")
        }
        None => "the hub has no size limit, and evicts nothing".to_owned(),
    })
}

/// The repositories that the caller may list. The hub finds their names itself, because a policy
/// for `models/team/*` does not allow a listing of `models/`.
#[dyn_async]
pub(crate) async fn repositories(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<Vec<RepositoryView>> {
    let hub = hub_of(admin)?;
    let bucket = hub.bucket_name();
    let settings = settings_of(admin, bucket).await?;
    let mut names = Vec::new();
    for name in hub.repository_names().await.map_err(failure)? {
        if request.permissions.may_list((bucket, &name.prefix()), &settings).await? {
            names.push(name);
        }
    }
    let mut views = Vec::new();
    for batch in names.chunks(VIEWS_AT_ONCE) {
        let viewed = try_join_all(batch.iter().map(|name| hub.view(name))).await;
        views.extend(viewed.map_err(failure)?.into_iter().flatten());
    }
    Ok(views)
}

/// The nodes prune under the hub's own identity, so the caller must be allowed to delete too.
#[dyn_async]
pub(crate) async fn set_prune_rule(
    admin: &Admin,
    request: &AdminRequest<'_>,
    rule: Option<StandingPrune>,
) -> AdminResult<String> {
    let hub = hub_of(admin)?;
    let mut reply = "the nodes do not prune the hub by themselves".to_owned();
    if let Some(rule) = &rule {
        if !rule.is_valid() {
            let why = "the rule must be for ORG/, for ORG/NAME or for all repositories";
            return Err(invalid("InvalidArgument", why));
        }
        let bucket = hub.bucket_name();
        let settings = settings_of(admin, bucket).await?;
        let keys = format!("{}*", rule.prefix);
        let action = "s3:DeleteObject";
        if !request.permissions.evaluate(action, (bucket, &keys), &settings).await?.is_allowed() {
            return Err(deny(request, action, &format!("{bucket}/{keys}")));
        }
        reply = format!("every hour, the nodes prune {rule}; `hub prune --never` ends that");
    }
    hub.set_prune_rule(rule).await?;
    Ok(reply)
}

/// The first push or pull creates the bucket.
async fn settings_of(admin: &Admin, bucket: &str) -> Result<Arc<BucketSettings>, StoreError> {
    match admin.store.settings(bucket).await {
        Err(StoreError::NoSuchBucket { .. }) => Ok(Arc::default()),
        settings => settings,
    }
}

fn hub_of(admin: &Admin) -> AdminResult<&Arc<HubNode>> {
    admin.hub.as_ref().ok_or_else(|| not_implemented("the model hub without HOLDFAST_HUB_BUCKET"))
}

fn parse_repository(text: &str) -> AdminResult<Repository> {
    let wrong = || invalid("InvalidArgument", format!("{text} is not ORG/NAME"));
    Repository::parse(text).ok_or_else(wrong)
}

pub(super) fn deny(request: &AdminRequest<'_>, action: &'static str, resource: &str) -> AdminError {
    let why = format!("this needs {action} for {resource}");
    request.permissions.record(action, false, &why);
    denied(&why)
}

fn failure(error: HubError) -> AdminError {
    coded(&error.code, error.status(), error.to_string())
}
