//! Changes a repository's settings, squashes its history, and deletes or moves it, with the
//! caller's own permissions.

use std::sync::Arc;

use holdfast_hub_format::{
    CommitList, FILES, RepoMove, RepoOrigin, RepoStore, Repository, delete_repository,
    has_private_marker, may_have_versions, read_other_name, set_private, short_hash,
};
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::StatusCode;
use hyper::body::Incoming;
use serde_json::json;

use super::{
    body::read_json,
    forms::{MoveForm, NameForm, SettingsForm, SquashForm},
    repositories::{PRIVACY, require_level},
    request::{PushError, PushResult, RepoPush, absent},
    slow,
    staging::{STAGING, abort_all},
};
use crate::{
    client::HubClient,
    names,
    pull::{state::HubNode, uses::note_use},
    response::{HubError, HubResult, json_response},
};

pub(super) async fn change_settings(push: &RepoPush, body: &mut Incoming) -> PushResult {
    let is_private = read_json::<SettingsForm>(body).await?.is_private()?;
    match is_private {
        Some(true) => require_level(&push.client, PRIVACY).await?,
        Some(false) if has_private_marker(push.repo()).await? => {
            require(&push.client, "s3:DeleteObject", &push.repository).await?;
        }
        _ => return describe_settings(push).await,
    }
    set_private(push.repo(), is_private == Some(true)).await?;
    describe_settings(push).await
}

async fn describe_settings(push: &RepoPush) -> PushResult {
    Ok(json_response(json!({ "private": has_private_marker(push.repo()).await? }).to_string()))
}

/// Moves a branch to a commit with the same files and no parent. The earlier commits stay until a
/// prune finds them unused, because clients may be loading them.
#[dyn_async]
pub(super) async fn squash(push: &RepoPush, branch: &str, body: &mut Incoming) -> PushResult {
    let message = read_json::<SquashForm>(body).await?.message()?;
    let head = push.head(branch).await?;
    let missing = || HubError::no_revision(format!("{} has no branch {branch}", push.repository));
    let old = head.commit.ok_or_else(missing)?;
    let done = |commit: &str| Ok(json_response(json!({ "commitId": commit }).to_string()));
    if head.list.parent.is_none() {
        return done(&old);
    }
    let mut list = CommitList {
        created: Some(push.client.bucket.now_seconds()),
        author: push.author().await?,
        message,
        metadata: head.list.metadata,
        ..CommitList::new(head.list.files)
    };
    for file in list.files.values_mut().filter(|file| file.is_stored() && !file.by_content) {
        file.directory.get_or_insert_with(|| old.clone());
    }
    // The fingerprint alone can be the ID of a commit of an earlier release, which has a parent.
    let commit = short_hash(&format!("{} squashes {old}", list.fingerprint()));
    let hold = push.repo().hold_commit(&commit, &mut list).await?;
    let writing = async {
        if let Some((path, _)) = list.files.iter().find(|(_, file)| !file.is_stored()) {
            let message = format!("{path} is missing from {branch}; push that file again first");
            return Err(PushError(HubError::conflict(message)));
        }
        hold.publish(list).await?;
        if hold.move_tag(branch, head.tag_etag.as_deref()).await? {
            return done(&commit);
        }
        Err(HubError::conflict(format!("a push has just moved {branch}; try again")).into())
    };
    let squashed = writing.await;
    hold.release().await;
    squashed
}

#[dyn_async]
pub(super) async fn delete(
    node: &Arc<HubNode>,
    client: HubClient,
    body: &mut Incoming,
) -> PushResult {
    let name = read_json::<NameForm>(body).await?.repository(client.access_key())?;
    let push = open_for_removal(node, client, &name).await?;
    take_away(&push.clone(), async move {
        let has_versions = may_have_versions(&*push.client.bucket).await.map_err(explain)?;
        if delete_repository(push.repo(), has_versions).await.map_err(explain)? {
            return Ok(());
        }
        Err(absent(&push.repository))
    })
    .await
}

#[dyn_async]
pub(super) async fn rename(
    node: &Arc<HubNode>,
    client: HubClient,
    body: &mut Incoming,
) -> PushResult {
    let (from, to) = read_json::<MoveForm>(body).await?.repositories()?;
    require_level(&client, "moving a repository").await?;
    let push = open_for_removal(node, client, &from).await?;
    let RepoPush { client, repository: from, .. } = &push;
    require(client, "s3:PutObject", &to).await?;
    require(client, "s3:DeleteObject", &to).await?;
    let target = RepoStore { store: client, repository: &to };
    let is_unfinished = read_other_name(target, &to.incoming_key()).await?.as_ref() == Some(from);
    if !is_unfinished {
        if !(push.exists && push.repo().exists().await?) {
            // A client repeats a move whose response was lost.
            let moved = read_other_name(push.repo(), &from.moved_key()).await?;
            if moved.as_ref() == Some(&to) && target.exists().await? {
                return Ok(json_response("{}".to_owned()));
            }
            return Err(absent(from).into());
        }
        let (present, origin) = names::locate(&client.bucket, &to).await?;
        if origin != RepoOrigin::Absent && (present != *from || *from == to) {
            let message = format!("{to} exists already; choose another name, or delete it");
            return Err(HubError::conflict(message).into());
        }
    }
    take_away(&push.clone(), async move {
        // Without this, a prune would take the commits that are in service for unused.
        for commit in push.node.uses(&push.repository).await?.used_at.keys() {
            note_use(&push.node, &to, commit);
        }
        let to = RepoStore { store: &push.client, repository: &to };
        RepoMove { from: push.repo(), to, copier: &push.client }.run().await.map_err(explain)
    })
    .await
}

/// Finds a repository by its own name, and checks that the caller may take it away.
async fn open_for_removal(
    node: &Arc<HubNode>,
    client: HubClient,
    name: &Repository,
) -> PushResult<RepoPush> {
    let push = RepoPush::open(node, client, name).await?;
    let repository = &push.repository;
    require(&push.client, "s3:PutObject", repository).await?;
    require(&push.client, "s3:DeleteObject", repository).await?;
    if repository.to_lowercase() != name.to_lowercase() {
        let message = format!("{name} is only an alias of {repository}; use that name");
        return Err(HubError::conflict(message).into());
    }
    let pins = node.uses(repository).await?.cache_pins;
    if push.exists && !(pins.revisions.is_empty() && pins.prefixes.is_empty()) {
        return Err(HubError::conflict(format!(
            "caches pin {repository}, so it is in service; `adminctl cache status` shows the \
             pins, and `adminctl cache forget` ends one"
        ))
        .into());
    }
    Ok(push)
}

/// Refuses a change before its first step, if the caller's policies would stop it halfway.
async fn require(client: &HubClient, action: &'static str, name: &Repository) -> HubResult<()> {
    if client.may(action, &name.tag_key("main")).await? {
        return Ok(());
    }
    let message = format!("this needs {action} for {}/{}*", client.bucket.name, name.prefix());
    Err(HubError::new(StatusCode::FORBIDDEN, "AccessDenied", message))
}

/// Runs the `work` that deletes or moves a repository, and then deletes what its pushes have
/// staged. It continues if its client leaves, because it has a lock for which writers wait.
async fn take_away(
    push: &RepoPush,
    work: impl Future<Output = HubResult<()>> + Send + 'static,
) -> PushResult {
    let removed = push.clone();
    let work = async move {
        work.await?;
        abort_pushes(&removed).await;
        Ok::<_, HubError>("{}".to_owned())
    };
    Ok(slow::respond(push, push.repository.url_path(), Box::pin(work)).await?)
}

/// Aborts the uploads of the repository's unfinished pushes. What cannot be aborted now expires.
#[dyn_async]
async fn abort_pushes(push: &RepoPush) {
    let bucket = &push.client.bucket;
    let mut uploads = Vec::new();
    for upload in bucket.uploads_below(&push.repository.prefix()).await.unwrap_or_default() {
        let key = String::from_utf8_lossy(&upload.key).into_owned();
        if Repository::split_key(&key).is_some_and(|it| it.1 == STAGING || it.1 == FILES) {
            uploads.push((key, upload.upload.to_string()));
        }
    }
    abort_all(bucket, uploads).await;
}

fn explain(error: CallError) -> HubError {
    match error {
        CallError::Invalid(message) => HubError::conflict(message),
        _ => PushError::from(error)
            .0
            .context("Unavailable", "the work has stopped; repeat it to continue"),
    }
}
