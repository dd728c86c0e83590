//! Warming the disks of caches and gateways (`adminctl cache`).
//!
//! The *plan* is the cluster document with all warming requests. A *pin* is a request whose data
//! stays cached.
//!
//! ```text
//! adminctl --> any node --writes--> plan <--reads-- agent --starts--> a task for each request
//!                  `------reads--> reports <--writes--'               (on every machine)
//! ```
//!
//! A gateway's agent uses the documents itself, and a cache's agent calls a node for that.
//!
//! | module | holds |
//! |---|---|
//! | this one | the operator's routes |
//! | `remote` | the routes that caches call |
//! | `sharing`, `segment_hashes` | the tracker and the hashes, for caches that fill each other |
//! | `documents` | the plan and the gateways' reports |
//! | `target` | the keys of a prefix, or of a revision in the hub |
//! | `agent` | a machine's worker, which follows the plan and reports |
//! | `task` | the passes that keep one request's data on the disk |
//! | `source`, `in_gateway`, `in_cache` | what differs between the two kinds of machine |

pub(crate) mod agent;
pub(crate) mod documents;
pub(crate) mod in_cache;
pub(crate) mod in_gateway;
pub(crate) mod remote;
pub(crate) mod segment_hashes;
pub(crate) mod sharing;
mod source;
mod target;
mod task;

use std::collections::BTreeSet;

use glob::Pattern;
use holdfast_admin_api::{AcceptedWarm, matches_machine};
use holdfast_diagnosis::{
    CacheView, GatewayCacheView, PeerSharingView, WarmRequestView, WarmState,
};
use holdfast_engine_api::StoreError;
use holdfast_hub_format::{FilePatterns, Repository, is_revision};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, denied, invalid},
};
use holdfast_types::ClusterLevel;

use self::{
    documents::{CachePlan, GONE_SECONDS, GatewayReport, SILENT_SECONDS, WarmRequest},
    target::{OBJECTS_MAX, WarmTarget},
};
use crate::operations::Admin;

/// The most patterns of one request, and the length of each.
const MACHINES_MAX: usize = 100;
const PATTERN_BYTES_MAX: usize = 260;

/// The limit for the `--include` and `--exclude` of one request, which are part of its name.
const FILE_PATTERNS_BYTES_MAX: usize = 1_024;

/// The most requests for all gateways, and the most for chosen machines. They are limited because
/// every gateway checks each request's keys again and again, and reports on each request.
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
        gateway.peers.iter_mut().for_each(PeerSharingView::explain);
        let mut by_id = std::mem::take(&mut gateway.requests);
        for request in plan.requests_for(&gateway.name, now) {
            let mut progress = by_id.remove(&request.id).unwrap_or_default();
            if let Some(error) = obstacle(&gateway) {
                progress.state = WarmState::Failed;
                progress.error = error;
            }
            gateway.requests.insert(request.name(), progress);
        }
        gateways.extend((age < GONE_SECONDS).then_some(gateway));
    }
    gateways.sort_by(|a, b| a.name.cmp(&b.name));
    let show = |it: &WarmRequest| WarmRequestView { target: it.name(), pinned: it.pinned };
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

/// Stores a request. If one of the same name is already pinned, it stays pinned and keeps its
/// position in the plan. An unpinned one is removed, and the new one is appended. The position
/// matters because gateways that start later fetch in the plan's order.
pub(crate) async fn warm(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<AcceptedWarm> {
    let target = parse_target(request)?;
    let machines = parse_machines(request.value("machines"))?;
    authorize(admin, request, &target).await?;
    check_files(admin, &target).await?;
    admin.replay_guard.admit_request(request).await?;
    let new = WarmRequest {
        id: format!("{:016x}", admin.random.next_u64()),
        target,
        pinned: request.is_true("pin"),
        created_seconds: admin.caches.now_seconds(),
        machines,
    };
    let name = new.name();
    let add = |plan: &mut CachePlan| {
        plan.requests.retain(|it| it.pinned || it.name() != name);
        let is_alike = |it: &&WarmRequest| it.machines.is_empty() == new.machines.is_empty();
        let count = plan.requests.iter().filter(is_alike).count();
        if let Some(old) = plan.requests.iter_mut().find(|it| it.name() == name) {
            *old = WarmRequest { pinned: true, ..new.clone() };
        } else if count < REQUESTS_MAX {
            plan.requests.push(new.clone());
        } else {
            let why = format!("there are {REQUESTS_MAX} requests; run `adminctl cache forget`");
            return Err(invalid("InvalidArgument", why));
        }
        Ok(())
    };
    admin.caches.change(add).await?;
    let notes = notes_on(&new, &*admin.caches.plan().await?);
    Ok(AcceptedWarm { target: name, notes })
}

/// Refuses a target without objects, and a misspelled pattern.
async fn check_files(admin: &Admin, target: &WarmTarget) -> AdminResult<()> {
    let mut enough = 0;
    if !target.patterns.is_empty() {
        // Release 0.5 would drop the patterns from the plan, and fetch every file.
        admin.store.require_level(ClusterLevel::RECORDS, "warming with patterns").await?;
        enough = OBJECTS_MAX;
    }
    let found = target.keys(&*admin.store, enough).await?;
    let why = match found.unused_pattern {
        Some(unused) => format!("{unused} of {target}"),
        None if found.keys.is_empty() && found.notes.is_empty() => {
            format!("{target}{} has no objects", target.patterns)
        }
        None => return Ok(()),
    };
    Err(invalid("InvalidArgument", why))
}

/// Points out the patterns that may be misspelt, and the pins that the request does not replace.
fn notes_on(new: &WarmRequest, plan: &CachePlan) -> Vec<String> {
    let is_unused =
        |pattern: &&String| plan.slots.values().all(|it| !matches_machine(pattern, &it.name));
    let unused = new.machines.iter().filter(is_unused).map(|it| format!("no machine matches {it}"));
    let others = plan.requests.iter().filter(|it| {
        it.pinned && it.name() != new.name() && it.target.to_string() == new.target.to_string()
    });
    let others = others.map(|it| format!("the pin {} stays until it is withdrawn", it.name()));
    unused.chain(others).collect()
}

/// Parses patterns with commas between them.
fn parse_machines(text: &str) -> AdminResult<Vec<String>> {
    let patterns = BTreeSet::from_iter(text.split(',').filter(|_| !text.is_empty()));
    let is_pattern = |it: &&str| {
        (1..=PATTERN_BYTES_MAX).contains(&it.len())
            && it.bytes().all(|byte| byte.is_ascii_graphic())
            && Pattern::new(it).is_ok()
    };
    if patterns.len() <= MACHINES_MAX && patterns.iter().all(is_pattern) {
        return Ok(patterns.into_iter().map(str::to_owned).collect());
    }
    let why = format!("{text:?} is not a list of up to {MACHINES_MAX} names such as gpu-a*,gpu-b1");
    Err(invalid("InvalidArgument", why))
}

/// Parses `{"include": [...], "exclude": [...]}`.
fn parse_patterns(json: &str) -> AdminResult<FilePatterns> {
    if json.len() > FILE_PATTERNS_BYTES_MAX {
        let why = format!("the patterns have more than {FILE_PATTERNS_BYTES_MAX} bytes; use fewer");
        return Err(invalid("InvalidArgument", why));
    }
    serde_json::from_str(json).map_err(|why| invalid("InvalidArgument", why.to_string()))
}

fn parse_target(request: &AdminRequest<'_>) -> AdminResult<WarmTarget> {
    let bucket = request.required("bucket")?.to_owned();
    let patterns = parse_patterns(request.parameter("patterns").unwrap_or("{}"))?;
    let Some(name) = request.parameter("repository") else {
        let prefix = request.value("prefix").into();
        return Ok(WarmTarget { bucket, prefix, revision: None, patterns });
    };
    let revision = request.required("revision")?;
    let wrong = || invalid("InvalidArgument", format!("{name}@{revision} is not a revision"));
    let repository = Repository::parse(name).filter(|_| is_revision(revision)).ok_or_else(wrong)?;
    let revision = Some((repository.url_path(), revision.to_owned()));
    Ok(WarmTarget { bucket, prefix: repository.prefix(), revision, patterns })
}

async fn authorize(
    admin: &Admin,
    request: &AdminRequest<'_>,
    target: &WarmTarget,
) -> AdminResult<()> {
    if target.is_readable(&*admin.store, &request.permissions).await? {
        return Ok(());
    }
    let why = format!("warming {}", target.needs());
    request.permissions.record("s3:GetObject", false, &why);
    Err(denied(&why))
}

/// Withdraws a request, or removes a gateway from the list.
pub(crate) async fn forget(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let Some(name) = request.parameter("gateway") else {
        return withdraw(admin, request.required("target")?).await;
    };
    let remove = |plan: &mut CachePlan| {
        let before = plan.slots.len();
        plan.slots.retain(|_, slot| slot.name != name);
        if plan.slots.len() == before {
            let why = format!("there is no machine {name}; see `adminctl cache status`");
            return Err(invalid("InvalidArgument", why));
        }
        Ok(format!("removed the machine {name}; if it still runs, it joins again"))
    };
    admin.caches.change(remove).await
}

/// Withdraws the request of this name. Without one, withdraws all that have it as their target.
async fn withdraw(admin: &Admin, name: &str) -> AdminResult<String> {
    let plan = admin.caches.plan().await?;
    let active = || plan.requests.iter().filter(|it| it.is_active(admin.caches.now_seconds()));
    let of_target = active().filter(|it| it.target.to_string() == name);
    let (removed, left): (Vec<_>, Vec<_>) = match active().find(|it| it.name() == name) {
        Some(exact) => (vec![exact], of_target.filter(|it| it.id != exact.id).collect()),
        None => (of_target.collect(), Vec::new()),
    };
    if removed.is_empty() {
        let why = format!("there is no request {name}; see `adminctl cache status`");
        return Err(invalid("InvalidArgument", why));
    }
    let names = Vec::from_iter(removed.iter().map(|it| it.name()));
    let remove = |plan: &mut CachePlan| {
        plan.requests.retain(|it| !names.contains(&it.name()));
        Ok::<_, StoreError>(())
    };
    admin.caches.change(remove).await?;
    let mut lines = vec![format!(
        "removed the request {}; its data stays cached until it is evicted or expires",
        names.join(" and ")
    )];
    lines.extend(left.iter().map(|it| format!("note: the request {} stays", it.name())));
    Ok(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use holdfast_diagnosis::WarmProgress;

    use super::*;

    #[test]
    fn old_reports_and_requests_age_out() {
        let target = WarmTarget { bucket: "b".into(), ..WarmTarget::default() };
        let request = WarmRequest {
            id: "new".into(),
            target,
            pinned: false,
            created_seconds: 0,
            machines: Vec::new(),
        };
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

    #[test]
    fn a_request_for_machines_concerns_only_those() {
        let request = WarmRequest {
            id: "id".into(),
            target: WarmTarget { bucket: "b".into(), ..WarmTarget::default() },
            pinned: true,
            created_seconds: 0,
            machines: parse_machines("b1:9000,a*,a*").unwrap(),
        };
        let plan = CachePlan { requests: vec![request], ..CachePlan::default() };
        let state = |name: &str| {
            let report = serde_json::json!({ "view": { "name": name, "has_cache": true } });
            let view = view_of(&plan, vec![serde_json::from_value(report).unwrap()], 0);
            view.gateways[0].requests.get("s3://b/ on a*,b1:9000").map(|it| it.state)
        };
        assert_eq!(state("a7:9000"), Some(WarmState::Warming));
        assert_eq!(state("b1:9000"), Some(WarmState::Warming));
        assert_eq!(state("b1:9001"), None);
        for wrong in [",", "a,", "a b", "[a"] {
            assert!(parse_machines(wrong).is_err(), "{wrong}");
        }
    }
}
