//! Carries out the calls that reach this process as an owner or the keeper.
//!
//! The *owner* of a repository or file is the node that fetches it for the whole cluster. The
//! *keeper* is the node that grants space and records when commits are used.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use futures::{StreamExt as _, future::BoxFuture, stream};
use holdfast_hub_format::HubStatus;
use holdfast_types::node_url::authority_of;
use http::StatusCode;
use serde::Serialize;

use super::{
    calls::OwnerCall,
    commits, fetch, lookup,
    peers::DECLINED,
    pulls, space,
    state::{HubConfig, HubNode},
    tags, uses,
};
use crate::{
    bucket::ServedBucket,
    response::{HubChunks, HubError, HubResult},
};

/// How long the status still shows a fetch that has ended.
const SHOWN_MICROS: u64 = 600_000_000;

pub(crate) fn create_node(bucket: ServedBucket, config: HubConfig) -> Arc<HubNode> {
    Arc::new(HubNode::new(Arc::new(bucket), config, execute))
}

fn execute(
    hub: &Arc<HubNode>,
    call: OwnerCall,
    is_forced: bool,
) -> BoxFuture<'_, HubResult<HubChunks>> {
    Box::pin(async move {
        let is_new_work = match &call {
            OwnerCall::File(request, _) | OwnerCall::Peek(request, ..) => {
                !hub.fetches.lock().running.contains_key(&request.key())
            }
            OwnerCall::Name { .. }
            | OwnerCall::Revision { .. }
            | OwnerCall::Refs(_)
            | OwnerCall::Pull(..) => true,
            _ => false,
        };
        let is_offline = hub.now_micros() < hub.offline_until_micros.load(Relaxed);
        if is_new_work && is_offline && !is_forced {
            let status = StatusCode::SERVICE_UNAVAILABLE;
            return Err(HubError::new(status, DECLINED, "upstream has timed out"));
        }
        match call {
            OwnerCall::Name { repository, revision } => {
                reply(&commits::resolve(hub, &repository, &revision).await?.id)
            }
            OwnerCall::Revision { repository, revision } => {
                reply(&lookup::update_once(hub, repository, revision).await?)
            }
            OwnerCall::Refs(repository) => reply(&lookup::store_refs(hub, &repository).await?),
            OwnerCall::Pull(repository, request) => {
                pulls::check_upstream(hub, &repository, &request).await?;
                reply(&*pulls::start_pull(hub, repository, request, None).borrow())
            }
            OwnerCall::File(request, range) => fetch::serve_file(hub, request, range).await,
            OwnerCall::Peek(request, range, may_resume) => {
                fetch::peek(hub, request, range, may_resume).await
            }
            OwnerCall::Reserve(claim) => reply(&space::grant(hub, claim).await?),
            OwnerCall::Renew(claim) => {
                space::keep_claim(hub, claim);
                reply(&())
            }
            OwnerCall::Release(name) => reply(&hub.claims.lock().remove(&name).is_some()),
            OwnerCall::Used(uses) => reply(&uses::record_uses(hub, uses).await?),
            OwnerCall::Uses(repository) => reply(&uses::uses_of(hub, &repository).await?),
            OwnerCall::KeepImage(repository, json) => {
                hub.images.adopt(&repository, &json);
                reply(&())
            }
            OwnerCall::Image(repository, digest) => {
                reply(&hub.images.describe(&repository, &digest))
            }
            OwnerCall::Status => {
                tags::drop_settled_tags(hub).await;
                reply(&own_status(hub))
            }
        }
    })
}

fn own_status(hub: &HubNode) -> HubStatus {
    let node = authority_of(&hub.config.node);
    let owned = hub.fetches.lock();
    let now = hub.now_micros();
    let ended = owned.ended.iter();
    let recent = ended.filter(|it| now - it.progress.borrow().ended_micros < SHOWN_MICROS);
    let fetches = owned.running.values().chain(recent).map(|it| it.view(node)).collect();
    drop(owned);
    let pulls = hub.pulls.lock().values().map(|(view, _)| view.borrow().clone()).collect();
    HubStatus { fetches, pulls, stale_tags: tags::stale_views(hub), ..HubStatus::default() }
}

fn reply(value: &impl Serialize) -> HubResult<HubChunks> {
    let json = serde_json::to_vec(value).map_err(HubError::unavailable)?;
    Ok(stream::iter([Ok(json.into())]).boxed())
}
