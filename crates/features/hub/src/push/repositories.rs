//! Creates repositories, and creates and deletes branches and tags. The hub stores both as tags.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_hub_format::{CommitList, HubStore as _, RepoKind, Repository, is_tag, read_tag};
use holdfast_macros::dyn_async;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::json;

use super::{
    body::read_json,
    request::{PushResult, RepoPush, check_name},
};
use crate::{
    client::HubClient,
    pull::state::HubNode,
    response::{HubError, json_response},
};

#[derive(Deserialize)]
struct NewRepository {
    name: String,
    organization: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    private: Option<bool>,
    visibility: Option<String>,
}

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
    let form: NewRepository = read_json(body).await?;
    let kind = RepoKind::from_plural(&format!("{}s", form.kind.as_deref().unwrap_or("model")));
    let kind =
        kind.ok_or_else(|| HubError::bad_request("this hub has models, datasets and kernels"))?;
    let owner = form.organization.as_deref().or(client.access_key()).unwrap_or_default();
    let id = format!("{owner}/{}", form.name);
    let name = Repository::new(kind, &id).ok_or_else(|| {
        HubError::bad_request(format!(
            "{id:?} is not ORG/NAME, each of up to 96 letters, digits, '-', '_' and '.'"
        ))
    })?;
    if form.private == Some(true) || form.visibility.as_deref() == Some("private") {
        let message = format!(
            "{id} cannot be private, because policies decide who reads this hub; limit access to \
             {} with a policy, and push without `private`",
            name.prefix()
        );
        return Err(HubError::bad_request(message).into());
    }
    let push = RepoPush::open(node, client, &name).await?;
    if !push.exists {
        create_bucket(&push.client).await?;
    }
    if push.exists {
        let json = json!({ "url": push.url(), "error": format!("{id} exists already") });
        let mut response = json_response(json.to_string());
        *response.status_mut() = StatusCode::CONFLICT;
        return Ok(response);
    }
    let mut list =
        CommitList { created: Some(push.client.bucket.now_seconds()), ..CommitList::default() };
    let hold = push.repo().hold_commit(&list.fingerprint(), &mut list).await?;
    let writing = async {
        hold.publish(list).await?;
        hold.move_tag("main", None).await
    };
    let written = writing.await;
    hold.release().await;
    written?;
    Ok(json_response(json!({ "url": push.url() }).to_string()))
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
    add_name(push, name, form.start.as_deref().unwrap_or("main")).await
}

pub(super) async fn add_tag(push: &RepoPush, revision: &str, body: &mut Incoming) -> PushResult {
    let form: NewTag = read_json(body).await?;
    add_name(push, &form.tag, revision).await
}

#[dyn_async]
async fn add_name(push: &RepoPush, name: &str, revision: &str) -> PushResult {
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
        if hold.move_tag(name, None).await? {
            return Ok(json_response("{}".to_owned()));
        }
        Err(HubError::conflict(format!("{repository} has {name} already")).into())
    };
    let added = adding.await;
    hold.release().await;
    added
}

pub(super) async fn delete_name(push: &RepoPush, name: &str) -> PushResult {
    check_name(name)?;
    if name == "main" {
        return Err(HubError::bad_request("main cannot be deleted").into());
    }
    let key = push.repository.tag_key(name);
    let missing = || HubError::no_revision(format!("{} has no {name}", push.repository));
    push.repo().read(&key).await?.ok_or_else(missing)?;
    push.repo().delete_tag(name).await?;
    Ok(json_response("{}".to_owned()))
}
