//! The checks that every write passes, and the dispatch of its route.

use std::sync::Arc;

use holdfast_macros::dyn_async;
use http::StatusCode;
use hyper::body::{Body as _, Incoming};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    commit, lfs,
    limits::{DOCUMENT_BYTES_MAX, MEMORY_MIB},
    preupload, repositories,
    request::{PushResult, RepoPush},
    route::{PushOperation, PushRoute},
    staging, xet,
};
use crate::{
    client::HubClient,
    pull::state::HubNode,
    response::{HubError, HubResult, json_response},
    route::is_set,
};

/// The memory of a request that stages a piece, and of a commit beside its body.
const PIECE_MIB: u32 = 16;
const COMMIT_MIB: u32 = 48;

/// Serves one request of a push. `memory` has a permit for each MiB.
#[dyn_async]
pub(crate) async fn serve(
    node: &Arc<HubNode>,
    memory: &Arc<Semaphore>,
    client: HubClient,
    route: PushRoute,
    body: &mut Incoming,
) -> HubResult {
    let served = match route {
        // The hub reads only two fields of a card, and accepts any text.
        PushRoute::ValidateCard => Ok(json_response("{}".to_owned())),
        PushRoute::CreateRepository => {
            check_may_write(&client).await?;
            repositories::create(node, client, body).await
        }
        PushRoute::Repository(name, operation) => {
            check_may_write(&client).await?;
            let push = RepoPush::open(node, client, &name).await.map_err(|error| error.0)?;
            dispatch(push, memory, operation, body).await
        }
    };
    served.map_err(|error| error.0)
}

async fn check_may_write(client: &HubClient) -> HubResult<()> {
    let fix = "set HF_TOKEN to a token from `adminctl hub token --write`";
    if client.access_key().is_none() {
        let message = format!("the request has no Holdfast token; {fix}");
        return Err(HubError::new(StatusCode::UNAUTHORIZED, "InvalidToken", message));
    }
    if !client.may_write {
        return Err(HubError::read_only(format!("the token can only read; {fix}")));
    }
    if is_set(client.request.uri.query().unwrap_or_default(), "create_pr") {
        return Err(HubError::bad_request("this hub has no pull requests; push to a branch"));
    }
    if client.bucket.is_standby().await? {
        return Err(HubError::read_only("this site is a standby; push to the primary".into()));
    }
    Ok(())
}

#[dyn_async]
async fn dispatch(
    push: RepoPush,
    memory: &Arc<Semaphore>,
    operation: PushOperation,
    body: &mut Incoming,
) -> PushResult {
    if !push.exists {
        let message = format!("{} does not exist; create it first", push.repository.url_path());
        return Err(HubError::new(StatusCode::NOT_FOUND, "RepoNotFound", message).into());
    }
    // A user who may only read must not hold the memory that all pushes share.
    if matches!(operation, PushOperation::Commit { .. } | PushOperation::Shard { .. }) {
        staging::check_permission(&push).await?;
    }
    let permit = reserve(memory, &operation, body.size_hint().exact()).await;
    match operation {
        PushOperation::Preupload { branch } => preupload::describe(&push, &branch, body).await,
        PushOperation::Commit { branch } => commit::serve(push, branch, body, permit).await,
        PushOperation::CreateBranch { name } => repositories::add_branch(&push, &name, body).await,
        PushOperation::CreateTag { revision } => {
            repositories::add_tag(&push, &revision, body).await
        }
        PushOperation::DeleteName { name } => repositories::delete_name(&push, &name).await,
        PushOperation::XetToken => xet::begin(&push),
        PushOperation::Xorb { session, hash } => {
            xet::stage_xorb(&push, &session, &hash, body).await
        }
        PushOperation::Shard { session } => xet::stage_shard(&push, &session, body).await,
        PushOperation::LfsBatch => lfs::begin(&push, body).await,
        PushOperation::LfsPart { session, sha256, number } => {
            lfs::stage_part(&push, &session, (&sha256, number), body).await
        }
        PushOperation::LfsEnd { session, sha256, size } => {
            lfs::stage_file(&push, &session, &sha256, size).await
        }
    }
}

/// Waits for the memory of a request. A document is held as it was sent, and parsed.
async fn reserve(
    memory: &Arc<Semaphore>,
    operation: &PushOperation,
    length: Option<u64>,
) -> OwnedSemaphorePermit {
    let document_mib = (length.unwrap_or(u64::MAX).min(DOCUMENT_BYTES_MAX as u64) >> 19) as u32;
    let mib = match operation {
        PushOperation::Xorb { .. } | PushOperation::LfsPart { .. } => PIECE_MIB,
        PushOperation::Shard { .. } => 1 + document_mib,
        PushOperation::Commit { .. } => COMMIT_MIB + document_mib,
        _ => 0,
    };
    let permit = memory.clone().acquire_many_owned(mib.min(MEMORY_MIB)).await;
    permit.expect("the semaphore is never closed")
}
