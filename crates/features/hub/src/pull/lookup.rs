//! Gets a missing *revision* (a branch, tag or commit ID) from the upstream hub for a client, and
//! moves stored tags when upstream has moved them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_hub_format::{
    FetchState, HubStore as _, HubTag, PullRequest, RepoOrigin, Repository, is_revision, replacing,
};
use http::Method;

use super::{
    calls::OwnerCall,
    commits::{self, names_commit},
    pulls,
    state::{HubNode, OFF},
    tags,
};
use crate::{
    bucket::{is_lost_race, read_document},
    client::HubClient,
    names,
    response::{HubError, HubResult, is_hidden},
};

/// A request waits this long for its tag to move, which is enough if only small files have changed.
const MOVE_WAIT: Duration = Duration::from_secs(2);

/// Stores a missing revision, and returns the repository that has it. Returns `None` if the
/// revision cannot be fetched, for example because the caller lacks the permission or the
/// repository is local.
pub(crate) async fn pull_revision(
    hub: &Arc<HubNode>,
    client: &HubClient,
    (name, origin): (&Repository, RepoOrigin),
    revision: &str,
) -> HubResult<Option<Repository>> {
    if origin == RepoOrigin::Local || !is_revision(revision) {
        return Ok(None);
    }
    let Some(repository) = look_up(hub, client, name, revision).await? else { return Ok(None) };
    if repository != *name {
        if look_up(hub, client, &repository, revision).await?.as_ref() != Some(&repository) {
            return Ok(None);
        }
        let store = hub.bucket.repository(&repository);
        store.add_alias(name).await.map_err(HubError::unavailable)?;
    }
    // Count this lookup as the tag's check, so that the next request does not repeat it.
    let _ = hub.rechecks.run(repository.tag_key(revision), Box::pin(async { Ok(()) })).await;
    Ok(Some(repository))
}

async fn look_up(
    hub: &Arc<HubNode>,
    client: &HubClient,
    repository: &Repository,
    revision: &str,
) -> HubResult<Option<Repository>> {
    let key = repository.tag_key(revision);
    if !hub.can_fetch() || !client.may_fetch(&key).await? {
        return Ok(None);
    }
    let caller = hub.clone();
    let call = OwnerCall::Revision { repository: repository.clone(), revision: revision.into() };
    match hub.lookups.run(key, Box::pin(async move { caller.ask(call).await })).await {
        Err(error) if error.code == OFF => Ok(None),
        found => found,
    }
}

/// Checks whether upstream has moved a tag and, if so, starts to move the stored tag too. A recent
/// check is not repeated. If the check fails, the tag keeps its commit.
pub(crate) async fn recheck_tag(
    hub: &Arc<HubNode>,
    client: &HubClient,
    repository: &Repository,
    tag: &str,
) -> HubResult<()> {
    let call = OwnerCall::Revision { repository: repository.clone(), revision: tag.into() };
    let key = repository.tag_key(tag);
    if hub.can_fetch() && client.may_fetch(&key).await? {
        recheck(hub, key, call).await;
    }
    Ok(())
}

async fn recheck(hub: &Arc<HubNode>, key: String, call: OwnerCall) {
    let caller = hub.clone();
    let work = async move { caller.ask::<serde::de::IgnoredAny>(call).await.map(drop) };
    let _ = hub.rechecks.run(key, Box::pin(work)).await;
}

/// Upstream's branches and tags as last seen. The `kernels` library finds its versions there.
pub(crate) async fn upstream_refs(
    hub: &Arc<HubNode>,
    client: &HubClient,
    repository: &Repository,
) -> HubResult<BTreeMap<String, String>> {
    if !hub.can_fetch() || hub.origin(repository).await? != RepoOrigin::Upstream {
        return Ok(BTreeMap::new());
    }
    let key = refs_key(repository);
    if client.may_fetch(&repository.tag_key("main")).await? {
        recheck(hub, key.clone(), OwnerCall::Refs(repository.clone())).await;
    }
    let json = match client.send(Method::GET, &key, &[], &[]).await {
        Err(error) if is_hidden(&error) => return Ok(BTreeMap::new()),
        response => read_document(response?).await?,
    };
    serde_json::from_slice(&json)
        .map_err(|why| HubError::unavailable(format!("cannot read {key}: {why}; delete it")))
}

/// Serves [`OwnerCall::Refs`].
pub(super) async fn store_refs(hub: &HubNode, repository: &Repository) -> HubResult<()> {
    if !hub.allows(repository, false).await? {
        return Ok(());
    }
    let refs = hub.upstream()?.refs(repository).await;
    let refs = refs.map_err(|error| commits::failed(hub, repository, error.into()))?;
    let json = Bytes::from(serde_json::to_vec(&refs).expect("the value serializes to JSON"));
    let key = refs_key(repository);
    if hub.bucket.repository(repository).read(&key).await?.is_none_or(|it| it.1 != json) {
        hub.bucket.request(Method::PUT, &key, &[], json).await?;
    }
    Ok(())
}

/// Serves [`OwnerCall::Revision`].
pub(super) async fn update_once(
    hub: &Arc<HubNode>,
    repository: Repository,
    revision: String,
) -> HubResult<Option<Repository>> {
    let key = repository.tag_key(&revision);
    let now = hub.now_micros();
    hub.stale_tags.lock().entry(key.clone()).and_modify(|it| it.requested_micros = now);
    let owner = hub.clone();
    let work = async move { update(&owner, &repository, &revision).await };
    hub.updates.run(key, Box::pin(work)).await
}

pub(super) async fn update(
    hub: &Arc<HubNode>,
    repository: &Repository,
    revision: &str,
) -> HubResult<Option<Repository>> {
    let is_allowed = hub.allows(repository, false).await?;
    let origin = hub.origin(repository).await?;
    let tag = tags::read_tag(hub, repository, revision).await?;
    let is_pinned = tag.as_ref().is_some_and(|tag| !tag.target.follows_upstream);
    let writable = hub.check_writable().await;
    let has_nothing_to_follow = is_pinned || (tag.is_some() && writable.is_err());
    if !is_allowed || origin == RepoOrigin::Local || has_nothing_to_follow {
        tags::note_tag(hub, repository, revision, None);
        return Ok(None);
    }
    writable?;
    let found = commits::resolve(hub, repository, revision).await;
    if let Ok(found) = &found
        && origin == RepoOrigin::Absent
        && found.id != *repository
    {
        commits::check_allowed(hub, &found.id, found).await?;
        let located = names::locate(&hub.bucket, &found.id).await;
        let (other, origin) = located.map_err(HubError::unavailable)?;
        if other != *repository {
            return Ok((origin != RepoOrigin::Local).then_some(other));
        }
    }
    let has_tag = tag.is_some();
    let storing = async {
        let found = found?;
        let served = tag.as_ref().map(|tag| tag.served.as_str());
        commits::store_commit(hub, repository, &found, served).await?;
        follow(hub, repository, revision, &found.source.commit, served).await
    };
    match storing.await {
        Err(error) if has_tag => {
            tags::note_tag(hub, repository, revision, Some(&error));
            Err(error)
        }
        stored => stored.map(|()| Some(repository.clone())),
    }
}

/// Points a tag to upstream's commit. A new tag is created at once. An existing one moves only
/// after the files that it needs are stored (see `pulls`).
async fn follow(
    hub: &Arc<HubNode>,
    repository: &Repository,
    name: &str,
    commit: &str,
    served: Option<&str>,
) -> HubResult<()> {
    if served.is_some_and(|served| served != commit) {
        let id = format!("{}@{name}", repository.url_path());
        let request = PullRequest { id, revision: name.to_owned(), ..PullRequest::default() };
        let mut pull = pulls::start_pull(hub, repository.clone(), request, Some(commit.to_owned()));
        let ending = pull.wait_for(|pull| pull.state != FetchState::Running);
        let _ = tokio::time::timeout(MOVE_WAIT, ending).await;
        return Ok(());
    }
    tags::note_tag(hub, repository, name, None);
    if served.is_some() || names_commit(name, commit) {
        return Ok(());
    }
    let tag = HubTag { commit: commit.to_owned(), follows_upstream: true };
    match hub.bucket.repository(repository).write_tag(name, &tag, Some(replacing(None))).await {
        Err(error) if !is_lost_race(&error) => Err(HubError::of_store(error)),
        _ => Ok(()),
    }
}

fn refs_key(repository: &Repository) -> String {
    repository.upstream_key() + "-refs"
}
