//! The checks that every write passes, and the dispatch of its route.

use std::sync::Arc;

use holdfast_macros::dyn_async;
use http::StatusCode;
use hyper::{body::Incoming, ext::ReasonPhrase};

use super::{
    commit, housekeeping, lfs,
    memory::PushMemory,
    preupload, repositories,
    request::{PushResult, RepoPush, absent},
    route::{PushOperation, PushRoute},
    sessions::{self, FinishedWork},
    staging, xet,
};
use crate::{
    client::HubClient,
    pull::state::HubNode,
    response::{HubError, HubResult, json_response},
    route::is_set,
};

/// The other requests of a refused session end within a minute.
const REFUSAL_PAUSES_PER_DAY: u32 = 1_440;

/// Serves one request of a push.
#[dyn_async]
pub(crate) async fn serve(
    node: &Arc<HubNode>,
    memory: &PushMemory,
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
        PushRoute::DeleteRepository => {
            check_may_write(&client).await?;
            housekeeping::delete(node, client, body).await
        }
        PushRoute::MoveRepository => {
            check_may_write(&client).await?;
            housekeeping::rename(node, client, body).await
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
    memory: &PushMemory,
    operation: PushOperation,
    body: &mut Incoming,
) -> PushResult {
    if !push.exists {
        return Err(absent(&push.repository).into());
    }
    // A user who may only read must not hold the memory that all pushes share.
    if matches!(
        operation,
        PushOperation::Commit { .. }
            | PushOperation::Shard { .. }
            | PushOperation::XetChunks { .. }
    ) {
        staging::check_permission(&push).await?;
    }
    let mut memory = memory.lease();
    match operation {
        PushOperation::Preupload { branch } => preupload::describe(&push, &branch, body).await,
        PushOperation::Commit { branch } => commit::serve(push, branch, body, memory).await,
        PushOperation::CreateBranch { name } => repositories::add_branch(&push, &name, body).await,
        PushOperation::CreateTag { revision } => {
            repositories::add_tag(&push, &revision, body).await
        }
        PushOperation::DeleteName { name, kind } => {
            repositories::delete_name(&push, &name, kind).await
        }
        PushOperation::Settings => housekeeping::change_settings(&push, body).await,
        PushOperation::Squash { branch } => housekeeping::squash(&push, &branch, body).await,
        PushOperation::XetToken { branch } => xet::begin(&push, &branch),
        PushOperation::XetChunks { session, hash } => {
            xet::offer_chunks(&push, &session, &hash, &mut memory).await
        }
        PushOperation::Xorb { session, hash } => {
            let staged = xet::stage_xorb(&push, &session, &hash, body, memory).await;
            end_if_refused(&push, &session, staged).await
        }
        PushOperation::Shard { session } => {
            let staged = xet::stage_shard(&push, &session, body, &mut memory).await;
            end_if_refused(&push, &session, staged).await
        }
        PushOperation::LfsBatch => lfs::begin(&push, body).await,
        PushOperation::LfsPart { session, sha256, number } => {
            let staged = lfs::stage_part(&push, &session, (&sha256, number), body, memory).await;
            end_if_refused(&push, &session, staged).await
        }
        PushOperation::LfsEnd { session, sha256, size } => {
            lfs::stage_file(&push, &session, &sha256, size).await
        }
    }
}

/// Deletes what a session has staged, if one of its requests was refused for good.
async fn end_if_refused(push: &RepoPush, session: &str, outcome: PushResult) -> PushResult {
    let error = match outcome {
        Err(error) if error.is_final() => error.0,
        outcome => return outcome,
    };
    sessions::release(push, &FinishedWork::of_session(session)).await;
    sessions::release_later(
        push,
        FinishedWork::of_session(session),
        push.node.day() / REFUSAL_PAUSES_PER_DAY,
    );
    // Xet's client shows only the status line.
    let reason = ReasonPhrase::try_from(error.to_string());
    let mut response = error.into_response();
    if let Ok(reason) = reason {
        response.extensions_mut().insert(reason);
    }
    Ok(response)
}
