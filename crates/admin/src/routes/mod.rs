//! `/_admin/v1/...`: the cluster as adminctl shows it, as JSON. Requests are signed like S3's. The path's first piece
//! is no name that S3 allows for a bucket.
//!
//! | path | answer |
//! |---|---|
//! | `/_admin/v1/cluster` | [`ClusterView`] |
//! | `/_admin/v1/drives` | its `drives` alone |
//! | `/_admin/v1/object?bucket=&key=` | [`ObjectView`] |
//! | `/_admin/v1/usage?bucket=` | a `BucketUsageView` for each bucket, or for one |
//! | `/_admin/v1/heal` | [`HealView`] of the node asked |
//! | `/_admin/v1/repairs?node=` | the `PendingRepairs` that should finish before that node stops |
//! | `/_admin/v1/scrub` | [`ScrubView`] of the drives of all nodes |
//! | `/_admin/v1/quarantine` | [`QuarantineView`] of the node asked |
//! | `/_admin/v1/level` | [`LevelView`](holdfast_types::view::LevelView) |
//! | `/_admin/v1/sizes` | [`SizesView`] of the node asked |
//! | `/_admin/v1/requests?filter=` | requests of all nodes' clients as they end, a [`RequestView`](holdfast_types::view::RequestView) a line; `filter` is a [`RequestFilter`](holdfast_types::view::RequestFilter) as JSON |
//! | `/_admin/v1/ticket` | [`TicketView`], for one `POST` to the node asked |
//!
//! `POST` changes something at the node asked, and answers one line of text. An order is carried out once
//! (`replay_guard`). It takes `ticket=` besides the parameters listed here:
//!
//! | path | |
//! |---|---|
//! | `/_admin/v1/heal/start`, `/heal/pause`, `/heal/resume` | heal now; hold rebuilding, let it go on |
//! | `/_admin/v1/heal/rate?bytes=` | bounds rebuilding, bytes a second; 0: no bound |
//! | `/_admin/v1/scrub/start`, `/scrub/pause`, `/scrub/resume` | the drives of all nodes read every live byte again |
//! | `/_admin/v1/scrub/rate?bytes=` | how fast each drive reads, bytes a second |
//! | `/_admin/v1/drive/offline?drive=`, `/online`, `/replace` | a drive of the node asked |
//! | `/_admin/v1/quarantine/restore?register=` | tries at once to restore what the node asked has on record |
//! | `/_admin/v1/level/raise?to=` | raises the cluster level |
//! | `/_admin/v1/quota?bucket=&bytes=` | sets a bucket's quota; 0 removes it |
//! | `/_admin/v1/set/recover?dead=ID,ID&set=` | gives up drives that are gone for good |
//!
//! These requests have no bodies. Those about users do: adminctl sends them to `/minio/admin/holdfast/v1/...`
//! (`users`).
//!
//! The views are [`holdfast_types::view`], so that adminctl reads what the daemon writes. `questions` has the paths that
//! ask every node, and `pools` has those of pool management.

mod accept;
pub(crate) mod apply;
pub(crate) mod events;
pub(crate) mod import;
mod jobs;
pub(crate) mod kms;
mod pools;
mod questions;
pub(crate) mod replication;
pub(crate) mod site;
pub(crate) mod users;
mod verify;

use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use holdfast_types::{
    ClusterLevel, DriveId, ScrubOrder, SetIndex,
    amount::show_bytes,
    view::{NodeQuestion, RequestFilter, TicketView},
};
use http::{HeaderValue, Method, Response};

use crate::{
    cluster::AdminAction,
    operations::Admin,
    quota, reports,
    response::{self, json},
};

/// Answers an authorized request. `path` is what follows `/_admin/v1/`.
pub(crate) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
) -> AdminResult<Response<AdminBody>> {
    match *request.method {
        _ if path == "replication/verify" => Box::pin(verify::answer(admin, request)).await,
        _ if path.starts_with("site") => Box::pin(site::answer(admin, request, path, &[])).await,
        _ if path == "drive/accept" => Box::pin(accept::answer(admin, request)).await,
        _ if kms::serves(path) => kms::answer(admin, request, path, &[]).await,
        _ if path.starts_with("events") => events::answer(admin, request, path, &[]).await,
        _ if path.starts_with("jobs") => jobs::answer(admin, request, path).await,
        _ if pools::serves(path) => pools::answer(admin, request, path).await,
        _ if path.starts_with("import") => import::answer(admin, request, path).await,
        _ if path.starts_with("replication") => {
            Box::pin(replication::answer(admin, request, path, &[])).await
        }
        Method::GET => show(admin, request, path).await,
        Method::POST => change(admin, request, path).await,
        _ => Err(not_implemented("this method on an admin API path")),
    }
}

async fn show(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
) -> AdminResult<Response<AdminBody>> {
    let view = admin.view()?;
    if let Some(question) = questions::asked(request, path) {
        return ask_all(admin, &question).await;
    }
    Ok(match path {
        "requests" => trace(admin, request).await?,
        "cluster" => json(&view.cluster().await),
        "scrub" => json(&view.scrub().await),
        "quarantine" => json(&view.quarantine().await),
        "heal" => json(&view.heal().await),
        "repairs" => json(&view.repairs_before_stop(request.required("node")?).await),
        "level" => json(&admin.level()?.view().await?),
        "sizes" => json(&(admin.sizes)()),
        "ticket" => {
            let ticket = admin.replay_guard.ticket(request.permissions.caller())?;
            json(&TicketView { ticket })
        }
        "drives" => json(&view.cluster().await.drives),
        "usage" => json(&quota::bucket_usage(admin, request.parameter("bucket")).await?),
        "object" => {
            let bucket = request.required("bucket")?;
            json(&view.locate(bucket, request.required("key")?.as_bytes(), None).await?)
        }
        _ => return Err(not_implemented("this admin API path")),
    })
}

async fn change(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
) -> AdminResult<Response<AdminBody>> {
    let view = admin.view()?;
    let admit = || admin.replay_guard.admit_request(request, request.parameter("ticket"));
    if let Some(question) = questions::ordered(request, path)? {
        admit().await?;
        return ask_all(admin, &question).await;
    }
    if path == "level/raise" {
        let text = request.required("to")?;
        let wrong = |_| invalid("InvalidArgument", format!("{text} is not a cluster level"));
        let level = ClusterLevel(text.parse().map_err(wrong)?);
        admit().await?;
        admin.level()?.raise(level).await?;
        return Ok(response::text(format!("the cluster is at level {}", admin.store.level())));
    }
    if path == "quota" {
        let bucket = request.required("bucket")?;
        let bytes = number(request, "bytes")?;
        admit().await?;
        quota::set_quota(admin, bucket, bytes).await?;
        return Ok(response::text(match bytes {
            0 => format!("{bucket} has no quota"),
            _ => format!("the quota of {bucket} is {}", show_bytes(bytes)),
        }));
    }
    let action = action(request, path)?;
    admit().await?;
    Ok(response::text(view.act(action).await?))
}

/// The replies of all nodes, as they arrive.
async fn ask_all(admin: &Admin, question: &NodeQuestion) -> AdminResult<Response<AdminBody>> {
    Ok(Response::new(reports::body(admin.nodes()?.ask_all(question).await)))
}

/// The requests of all nodes' clients as they finish.
async fn trace(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<Response<AdminBody>> {
    let filter = request.parameter("filter").map(serde_json::from_str::<RequestFilter>);
    let wrong = |error| invalid("InvalidArgument", format!("invalid filter: {error}"));
    let reports = admin.trace(filter.transpose().map_err(wrong)?.unwrap_or_default()).await?;
    let mut response = response::typed("application/x-ndjson", reports::body(reports));
    // nginx would otherwise buffer the response.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// What a POST asks for.
fn action(request: &AdminRequest<'_>, path: &str) -> AdminResult<AdminAction> {
    let drive = || drive_id(request.required("drive")?);
    let number = |name| number(request, name);
    Ok(match path {
        "heal/start" => AdminAction::HealStart,
        "heal/pause" => AdminAction::HealPause(true),
        "heal/resume" => AdminAction::HealPause(false),
        "heal/rate" => AdminAction::HealRate(number("bytes")?),
        "scrub/start" => AdminAction::Scrub(ScrubOrder::Start),
        "scrub/pause" => AdminAction::Scrub(ScrubOrder::Pause),
        "scrub/resume" => AdminAction::Scrub(ScrubOrder::Resume),
        "scrub/rate" => AdminAction::Scrub(ScrubOrder::Rate(number("bytes")?)),
        "quarantine/restore" => {
            AdminAction::QuarantineRestore(request.required("register")?.to_owned())
        }
        "drive/offline" => AdminAction::DriveOffline(drive()?),
        "drive/online" => AdminAction::DriveOnline(drive()?),
        "drive/replace" => AdminAction::DriveReplace(drive()?),
        "set/recover" => {
            let set = u16::try_from(number("set")?);
            let set = set.map_err(|_| invalid("InvalidArgument", "there is no such set"))?;
            let dead = request.required("dead")?.split(',').map(drive_id);
            AdminAction::SetRecover { set: SetIndex(set), dead: dead.collect::<AdminResult<_>>()? }
        }
        _ => return Err(not_implemented("this admin API path")),
    })
}

fn number(request: &AdminRequest<'_>, name: &str) -> AdminResult<u64> {
    let text = request.required(name)?;
    text.parse().map_err(|_| invalid("InvalidArgument", format!("{name} is not a number: {text}")))
}

fn drive_id(text: &str) -> AdminResult<DriveId> {
    let wrong = |_| invalid("InvalidArgument", format!("{text} is not a drive ID"));
    text.parse().map_err(wrong)
}
