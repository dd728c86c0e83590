//! The routes that `holdfastd cache` calls with its own key.
//!
//! That key is on a machine that may be taken. It therefore changes only the reports that were sent
//! with it, and learns only of the requests whose objects it may list and read.

use std::collections::BTreeMap;

use holdfast_diagnosis::{PeerSharingView, WarmProgress, WarmState};
use holdfast_engine_api::StoreError;
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_sigv4::sign::sha256_hex;

use super::{
    documents::{MachineReport, TOO_MANY_CACHES, WarmRequest, keyed_instance},
    target::{OBJECTS_MAX, TargetKeys, WarmTarget},
};
use crate::operations::Admin;

/// The most characters of a text in a report, and the most notes on one request.
const TEXT_CHARS_MAX: usize = 400;
const NOTES_MAX: usize = 2;

/// Stores a cache's report, and returns its requests.
pub(crate) async fn report(
    admin: &Admin,
    request: &AdminRequest<'_>,
    mut report: MachineReport,
) -> AdminResult<Vec<WarmRequest>> {
    report.instance = keyed_instance(&report.instance, request.signer);
    let mut assigned = Vec::new();
    if let Some(view) = &mut report.view {
        let plan = admin.caches.plan().await?;
        if !admin.caches.has_slot_for(&plan, &report.instance).await? {
            let why = "too many caches are listed; see `adminctl cache status`, and disable a key \
                       that reports for machines that do not exist";
            return Err(invalid(TOO_MANY_CACHES, why));
        }
        [&mut view.name, &mut view.fault].into_iter().for_each(sanitize);
        view.peers.iter_mut().for_each(sanitize_sharing);
        let mut reported = std::mem::take(&mut view.requests);
        let mut kept = BTreeMap::new();
        let all = Vec::from_iter(plan.requests_for(&view.name, admin.caches.now_seconds()));
        for wanted in all {
            let mut progress = reported.remove(&wanted.id).unwrap_or_default();
            progress.notes.truncate(NOTES_MAX);
            progress.notes.iter_mut().chain([&mut progress.error]).for_each(sanitize);
            if may_read(admin, request, &wanted.target).await? {
                assigned.push(for_cache(wanted));
            } else {
                let error = format!("its key {} {}", request.signer, wanted.target.needs());
                progress = WarmProgress { state: WarmState::Failed, error, ..Default::default() };
            }
            kept.insert(wanted.id.clone(), progress);
        }
        view.requests = kept;
    }
    admin.caches.record(report).await?;
    Ok(assigned)
}

/// The keys of a request. A cache cannot find those of a revision in the hub by a listing.
pub(crate) async fn keys(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<TargetKeys> {
    let id = request.required("id")?;
    let plan = admin.caches.plan().await?;
    if let Some(wanted) = plan.requests.iter().find(|it| it.id == id)
        && may_read(admin, request, &wanted.target).await?
    {
        return Ok(wanted.target.keys(&*admin.store, OBJECTS_MAX).await?);
    }
    Err(invalid("InvalidArgument", "there is no such request for objects that this key may read"))
}

async fn may_read(
    admin: &Admin,
    request: &AdminRequest<'_>,
    target: &WarmTarget,
) -> Result<bool, StoreError> {
    match target.is_readable(&*admin.store, &request.permissions).await {
        Err(StoreError::NoSuchBucket { .. }) => Ok(false),
        outcome => outcome,
    }
}

/// Hides the names of other machines, and the patterns, which caches do not evaluate. A hash of
/// both keeps the requests of one target apart.
fn for_cache(request: &WarmRequest) -> WarmRequest {
    let mut target = request.target.clone();
    let patterns = std::mem::take(&mut target.patterns);
    let hidden = format!("{}{patterns}", request.machines.join(","));
    let hash = sha256_hex(hidden.as_bytes())[..8].to_owned();
    if !patterns.is_empty() {
        // A cache lists a prefix itself, but gets the keys of a revision from `keys`.
        target.revision.get_or_insert_with(|| (request.target.to_string(), hash.clone()));
    }
    let machines = Vec::from_iter((!hidden.is_empty()).then_some(hash));
    WarmRequest { target, machines, ..request.clone() }
}

fn sanitize_sharing(view: &mut PeerSharingView) {
    view.notes.clear();
    view.limit_peers();
    let peers = view.passed_over.iter_mut().flat_map(|it| [&mut it.address, &mut it.reason]);
    peers.chain([&mut view.address, &mut view.problem]).for_each(sanitize);
}

/// Makes a text safe to store, and to print on an operator's terminal.
fn sanitize(text: &mut String) {
    *text = text.chars().filter(|it| !it.is_control()).take(TEXT_CHARS_MAX).collect();
}
