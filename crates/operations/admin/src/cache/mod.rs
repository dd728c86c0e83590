//! Warming the disk caches of gateways (`adminctl cache`).
//!
//! The *plan* is the cluster document with all warming requests. A *pin* is a request whose data
//! stays cached.
//!
//! ```text
//! adminctl --> any node --writes--> plan <--reads-- agent --starts--> a task for each request
//!                  `------reads--> reports <--writes--'               (in every gateway)
//! ```
//!
//! | module | holds |
//! |---|---|
//! | this one | the routes |
//! | `documents` | the plan and the gateways' reports |
//! | `target` | the keys of a prefix, or of a revision in the hub |
//! | `agent` | a gateway's worker, which follows the plan and reports |
//! | `task` | the passes that keep one request's data on the disk |

pub(crate) mod agent;
pub(crate) mod documents;
mod target;
mod task;

use holdfast_diagnosis::{CacheView, GatewayCacheView, WarmRequestView, WarmState};
use holdfast_hub_format::{Repository, is_revision};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, denied, invalid},
};
use holdfast_types::ClusterLevel;
use serde_json::{Value, json};

use self::{
    documents::{CachePlan, GONE_SECONDS, GatewayReport, SILENT_SECONDS, WarmRequest},
    target::WarmTarget,
};
use crate::operations::Admin;

/// The most requests in the plan. They are limited because every gateway checks each request's keys
/// again and again, and reports on each request.
const REQUESTS_MAX: usize = 100;

pub(crate) async fn view(admin: &Admin) -> AdminResult<CacheView> {
    let plan = admin.caches.plan().await?;
    let reports = admin.caches.reports(&plan).await?;
    Ok(view_of(&plan, reports, admin.caches.now_seconds()))
}

fn view_of(plan: &CachePlan, reports: Vec<GatewayReport>, now: u64) -> CacheView {
    let active = || plan.requests.iter().filter(|request| request.is_active(now));
    let mut gateways = Vec::new();
    for GatewayReport { written_seconds, view: mut gateway, .. } in reports {
        let age = now.abs_diff(written_seconds);
        gateway.silent_seconds = (age >= SILENT_SECONDS).then_some(age);
        let mut by_id = std::mem::take(&mut gateway.requests);
        for request in active() {
            let mut progress = by_id.remove(&request.id).unwrap_or_default();
            if let Some(error) = obstacle(&gateway) {
                progress.state = WarmState::Failed;
                progress.error = error;
            }
            gateway.requests.insert(request.target.to_string(), progress);
        }
        gateways.extend((age < GONE_SECONDS).then_some(gateway));
    }
    gateways.sort_by(|a, b| a.name.cmp(&b.name));
    let show =
        |it: &WarmRequest| WarmRequestView { target: it.target.to_string(), pinned: it.pinned };
    CacheView { requests: active().map(show).collect(), gateways }
}

/// The reason why every request fails on this gateway, if there is one.
fn obstacle(gateway: &GatewayCacheView) -> Option<String> {
    match gateway.silent_seconds {
        Some(seconds) => Some(format!("it is unreachable: its last report is {seconds} s old")),
        None if gateway.has_cache => None,
        None => Some("it has no disk cache; set HOLDFAST_CACHE_DIR and HOLDFAST_CACHE_SIZE".into()),
    }
}

/// Stores a request. If the target is already pinned, it stays pinned and keeps its position in the
/// plan. An unpinned request for the same target is removed, and the new one is appended. The
/// position matters because gateways that start later fetch in the plan's order.
pub(crate) async fn warm(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<Value> {
    let target = parse_target(request)?;
    let name = target.to_string();
    authorize(admin, request, &target).await?;
    let found = target.keys(&*admin.store, 0).await?;
    if found.keys.is_empty() && found.unfetched == 0 {
        return Err(invalid("InvalidArgument", format!("{name} has no objects")));
    }
    let older_gateways = older_gateways(admin).await?;
    admin.replay_guard.admit_request(request).await?;
    let new = WarmRequest {
        id: format!("{:016x}", admin.random.next_u64()),
        target,
        pinned: request.is_true("pin"),
        created_seconds: admin.caches.now_seconds(),
    };
    let add = |plan: &mut CachePlan| {
        plan.requests.retain(|it| it.pinned || it.target.to_string() != name);
        if let Some(old) = plan.requests.iter_mut().find(|it| it.target.to_string() == name) {
            *old = WarmRequest { pinned: true, ..new.clone() };
        } else if plan.requests.len() < REQUESTS_MAX {
            plan.requests.push(new.clone());
        } else {
            let why = format!("there are {REQUESTS_MAX} requests; run `adminctl cache forget`");
            return Err(invalid("InvalidArgument", why));
        }
        Ok(())
    };
    admin.caches.change(add).await?;
    Ok(json!({ "target": name, "older_gateways": older_gateways }))
}

fn parse_target(request: &AdminRequest<'_>) -> AdminResult<WarmTarget> {
    let bucket = request.required("bucket")?.to_owned();
    let Some(name) = request.parameter("repository") else {
        return Ok(WarmTarget { bucket, prefix: request.value("prefix").into(), revision: None });
    };
    let revision = request.required("revision")?;
    let wrong = || invalid("InvalidArgument", format!("{name}@{revision} is not a revision"));
    let repository = Repository::parse(name).filter(|_| is_revision(revision)).ok_or_else(wrong)?;
    let revision = Some((repository.url_path(), revision.to_owned()));
    Ok(WarmTarget { bucket, prefix: repository.prefix(), revision })
}

/// Checks that the caller may list and read the target. Both are needed because warming copies the
/// data to other machines, and shows its size to the caller.
async fn authorize(
    admin: &Admin,
    request: &AdminRequest<'_>,
    WarmTarget { bucket, prefix, .. }: &WarmTarget,
) -> AdminResult<()> {
    let settings = admin.store.settings(bucket).await?;
    let permissions = &request.permissions;
    let keys = format!("{prefix}*");
    let read = permissions.evaluate("s3:GetObject", (bucket, &keys), &settings).await?;
    if read.is_allowed() && permissions.may_list((bucket, prefix), &settings).await? {
        return Ok(());
    }
    let why = format!("warming needs s3:ListBucket and s3:GetObject for {bucket}/{keys}");
    permissions.record("s3:GetObject", false, &why);
    Err(denied(&why))
}

/// One sentence for each connected gateway whose release neither warms nor reports.
async fn older_gateways(admin: &Admin) -> AdminResult<Vec<String>> {
    if admin.store.level() >= ClusterLevel::GROWTH {
        return Ok(Vec::new());
    }
    let mut obstacles = admin.level()?.view().await?.obstacles;
    obstacles.retain(|obstacle| obstacle.starts_with("gateway "));
    Ok(obstacles)
}

/// Withdraws a request, or removes a gateway from the list.
pub(crate) async fn forget(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let gateway = request.parameter("gateway");
    let name = gateway.map_or_else(|| request.required("target"), Ok)?;
    let remove = |plan: &mut CachePlan| {
        let before = plan.slots.len() + plan.requests.len();
        let (kind, effect) = if gateway.is_some() {
            plan.slots.retain(|_, slot| slot.name != name);
            ("gateway", "if it still runs, it joins again")
        } else {
            plan.requests.retain(|it| it.target.to_string() != name);
            ("request", "its data stays cached until it is evicted or expires")
        };
        if plan.slots.len() + plan.requests.len() == before {
            let why = format!("there is no {kind} {name}; see `adminctl cache status`");
            return Err(invalid("InvalidArgument", why));
        }
        Ok(format!("removed the {kind} {name}; {effect}"))
    };
    admin.caches.change(remove).await
}

#[cfg(test)]
mod tests {
    use holdfast_diagnosis::WarmProgress;

    use super::*;

    #[test]
    fn old_reports_and_requests_age_out() {
        let target = WarmTarget { bucket: "b".into(), prefix: String::new(), revision: None };
        let request = WarmRequest { id: "new".into(), target, pinned: false, created_seconds: 0 };
        let plan = CachePlan { requests: vec![request], ..CachePlan::default() };
        let states = |id: &str, age| {
            let ready = WarmProgress { state: WarmState::Ready, ..WarmProgress::default() };
            let requests = [(id.to_owned(), ready)].into();
            let view = GatewayCacheView { has_cache: true, requests, ..Default::default() };
            let view = view_of(&plan, vec![GatewayReport { view, ..Default::default() }], age);
            Vec::from_iter(view.gateways.iter().map(|it| it.requests["s3://b/"].state))
        };
        assert_eq!(states("new", SILENT_SECONDS - 1), [WarmState::Ready]);
        assert_eq!(states("earlier", 0), [WarmState::Warming]);
        assert_eq!(states("new", SILENT_SECONDS), [WarmState::Failed]);
        assert_eq!(states("new", GONE_SECONDS), []);
        assert!(view_of(&plan, Vec::new(), 86_400).requests.is_empty());
    }
}
