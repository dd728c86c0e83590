//! Creates repositories, and creates and deletes branches and tags.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_hub_format::{
    CommitList, HubStore as _, RefKind, has_private_marker, is_tag, may_have_versions,
    read_other_name, read_tag, ref_kind, set_private,
};
use holdfast_macros::dyn_async;
use holdfast_types::ClusterLevel;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::json;

use super::{
    body::read_json,
    forms::NameForm,
    request::{PushResult, RepoPush, check_name},
};
use crate::{
    client::HubClient,
    pull::state::HubNode,
    response::{HubError, HubResult, json_response},
};

pub(super) const PRIVACY: &str = "a private repository";

#[derive(Deserialize)]
struct NewBranch {
    #[serde(rename = "startingPoint")]
    start: Option<String>,
}

#[derive(Deserialize)]
struct NewTag {
    tag: String,
}

/// Creates a repository with an empty `main`. Without an organization, the caller's name is used.
#[dyn_async]
pub(super) async fn create(
    node: &Arc<HubNode>,
    client: HubClient,
    body: &mut Incoming,
) -> PushResult {
    let form: NameForm = read_json(body).await?;
    let name = form.repository(client.access_key())?;
    let is_private = form.is_private()?;
    if is_private == Some(true) {
        require_level(&client, PRIVACY).await?;
    }
    let push = RepoPush::open(node, client, &name).await?;
    // The files of an interrupted first push are not a repository yet.
    if push.exists && push.repo().exists().await? {
        return refuse_existing(&push, is_private == Some(true)).await;
    }
    create_bucket(&push.client).await?;
    if let Some(old) = read_other_name(push.repo(), &name.incoming_key()).await? {
        let message = format!("{old} is being moved to {name}; repeat that move, or delete {name}");
        return Err(HubError::bad_request(message).into());
    }
    if is_private == Some(false)
        && has_private_marker(push.repo()).await?
        && may_have_versions(&*push.client.bucket).await?
    {
        return Err(HubError::bad_request(format!(
            "{name} was private, and the bucket may have old versions of its files; create it as \
             private, or choose another name"
        ))
        .into());
    }
    // The marker comes before any file. Without a wish, one that a move or a deletion left stays.
    if let Some(is_private) = is_private {
        set_private(push.repo(), is_private).await?;
    }
    let mut list = CommitList {
        created: Some(push.client.bucket.now_seconds()),
        author: push.author().await?,
        message: Some("Initial commit".to_owned()),
        ..CommitList::default()
    };
    let hold = push.repo().hold_commit(&list.fingerprint(), &mut list).await?;
    let writing = async {
        hold.publish(list).await?;
        hold.create_ref("main", RefKind::Branch).await
    };
    let written = writing.await;
    hold.release().await;
    written?;
    Ok(json_response(json!({ "url": push.url() }).to_string()))
}

/// Clients continue to push after a 409, so a wish for privacy that is not met gets another status.
async fn refuse_existing(push: &RepoPush, wants_privacy: bool) -> PushResult {
    let name = &push.repository;
    if wants_privacy && !has_private_marker(push.repo()).await? {
        return Err(HubError::bad_request(format!(
            "{name} exists already and is not private; run `hf repos settings {name} --private` \
             first, or push without `private`"
        ))
        .into());
    }
    let json = json!({ "url": push.url(), "error": format!("{name} exists already") });
    let mut response = json_response(json.to_string());
    *response.status_mut() = StatusCode::CONFLICT;
    Ok(response)
}

/// Nodes of release 0.5 would serve a private repository to everybody.
pub(super) async fn require_level(client: &HubClient, feature: &'static str) -> HubResult<()> {
    match client.bucket.store().require_level(ClusterLevel::RECORDS, feature).await {
        Err(error @ StoreError::LevelTooLow { .. }) => {
            Err(HubError::bad_request(error.to_string()))
        }
        checked => Ok(checked?),
    }
}

/// The first push creates the hub's bucket.
async fn create_bucket(client: &HubClient) -> PushResult<()> {
    let query = [("list-type", "2"), ("max-keys", "0")];
    let listed = client.bucket.send(Method::GET, "", &query, &[], Bytes::new()).await;
    if !listed.is_err_and(|error| error.has_code("NoSuchBucket")) {
        return Ok(());
    }
    match client.request(Method::PUT, "", &[], Bytes::new()).await {
        Err(error) if error.has_code("AccessDenied") => {
            let message = format!("the bucket {} does not exist; create it", client.bucket.name);
            Err(HubError::new(StatusCode::FORBIDDEN, "AccessDenied", message).into())
        }
        Err(error) if !error.has_code("BucketAlreadyOwnedByYou") => Err(error.into()),
        _ => Ok(()),
    }
}

pub(super) async fn add_branch(push: &RepoPush, name: &str, body: &mut Incoming) -> PushResult {
    let form: NewBranch = read_json(body).await?;
    add_name(push, name, form.start.as_deref().unwrap_or("main"), RefKind::Branch).await
}

pub(super) async fn add_tag(push: &RepoPush, revision: &str, body: &mut Incoming) -> PushResult {
    let form: NewTag = read_json(body).await?;
    add_name(push, &form.tag, revision, RefKind::Tag).await
}

#[dyn_async]
async fn add_name(push: &RepoPush, name: &str, revision: &str, kind: RefKind) -> PushResult {
    let RepoPush { client, repository, .. } = push;
    check_name(name)?;
    push.check_no_directory(name).await?;
    let missing = || HubError::no_revision(format!("{repository} has no commit or tag {revision}"));
    let mut commit = None;
    if is_tag(revision) {
        commit = read_tag(client, repository, revision).await?;
    }
    if commit.is_none() {
        commit = push.repo().list_names().await?.expand(revision).map(str::to_owned);
    }
    let commit = commit.ok_or_else(missing)?;
    let hold = push.repo().hold_commit(&commit, &mut CommitList::default()).await?;
    let adding = async {
        push.repo().read_list(&commit).await?.ok_or_else(missing)?;
        if hold.create_ref(name, kind).await? {
            return Ok(json_response("{}".to_owned()));
        }
        Err(HubError::conflict(format!("{repository} has {name} already")).into())
    };
    let added = adding.await;
    hold.release().await;
    added
}

/// A name of release 0.5 has no kind, so it is deleted as either.
pub(super) async fn delete_name(push: &RepoPush, name: &str, kind: RefKind) -> PushResult {
    check_name(name)?;
    if name == "main" {
        return Err(HubError::bad_request("main cannot be deleted").into());
    }
    let key = push.repository.tag_key(name);
    let missing = || HubError::no_revision(format!("{} has no {name}", push.repository));
    push.repo().read(&key).await?.ok_or_else(missing)?;
    if let Some(other) = ref_kind(push.repo(), name).await?.filter(|it| *it != kind) {
        let other = other.as_str();
        let message = format!("{name} is a {other}; delete it with `hf repos {other} delete`");
        return Err(HubError::bad_request(message).into());
    }
    push.repo().delete_tag(name).await?;
    Ok(json_response("{}".to_owned()))
}
