//! Asks the upstream hub for the commit of a *revision* (a branch, tag or commit ID), and stores
//! that commit's whole list of files.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use holdfast_hub_format::{
    CommitList, CommitUpstream, HubStore as _, RepoOrigin, Repository, is_commit, is_git_path,
};
use holdfast_hub_source::UpstreamRevision;
use holdfast_remote::s3::CallError;
use http::Method;

use super::state::HubNode;
use crate::{
    bucket::DOCUMENT_BYTES_MAX,
    response::{HubError, HubResult},
    route::is_commit_prefix,
};

/// The most that a file's entry in a list grows by its ETag and location.
const LOCATION_BYTES: usize = 160;

pub(super) async fn resolve(
    hub: &Arc<HubNode>,
    name: &Repository,
    revision: &str,
) -> HubResult<Arc<UpstreamRevision>> {
    let key = name.tag_key(revision);
    let is_fixed = is_commit(revision);
    let owner = hub.clone();
    let name = name.clone();
    let revision = revision.to_owned();
    let work = async move {
        let began_micros = owner.now_micros();
        let found = owner.upstream()?.resolve(&name, &revision).await.map_err(HubError::from);
        owner.note_reach(began_micros, &found);
        found.map(Arc::new).map_err(|error| failed(&owner, &name, error))
    };
    if is_fixed { hub.commit_lookups.run(key, Box::pin(work)).await } else { work.await }
}

/// Fails unless the repository is also allowed under upstream's own name for it, which differs
/// after a rename. A gated or private repository is fetched only under that name. Otherwise a
/// writer of the bucket could evade a policy on that name, by creating the `.upstream` marker under
/// another spelling or an old name.
pub(super) async fn check_allowed(
    hub: &HubNode,
    stored_as: &Repository,
    found: &UpstreamRevision,
) -> HubResult<()> {
    let name = found.id.url_path();
    let why = if found.is_restricted { "is gated or private" } else { "has been renamed" };
    let fix = if !hub.allows(&found.id, found.is_restricted).await? {
        format!("add {name} to HOLDFAST_HUB_ALLOW, or run `adminctl hub pull {name}`")
    } else if found.is_restricted && found.id != *stored_as {
        format!("load it as {name}")
    } else {
        return Ok(());
    };
    Err(HubError::forbidden(format!("the repository {why}; {fix}")))
}

/// Writes the repository's `.upstream` marker and the commit's list of files. After a crash between
/// the two writes, the next request writes the list.
pub(super) async fn store_commit(
    hub: &HubNode,
    repository: &Repository,
    found: &UpstreamRevision,
    parent: Option<&str>,
) -> HubResult<()> {
    check_allowed(hub, repository, found).await?;
    let commit = &found.source.commit;
    if hub.bucket.describe(&repository.commit_key(commit)).await?.is_some() {
        return Ok(());
    }
    let mut list = list_files(hub, found).await.map_err(|error| failed(hub, repository, error))?;
    list.parent = parent.filter(|parent| parent != commit).map(str::to_owned);
    let storing = async {
        create_repository(hub, repository).await?;
        hub.bucket.repository(repository).create_commit(commit, list).await.map(drop)
    };
    storing.await.map_err(|error| failed(hub, repository, HubError::of_store(error)))
}

/// Clients cache the absence of a file, so a list that may be incomplete is refused.
async fn list_files(hub: &HubNode, found: &UpstreamRevision) -> HubResult<CommitList> {
    let mut list = CommitList::new(found.source.list(&|_| true).await?);
    let url = found.source.hub.base.to_string();
    list.upstream = Some(CommitUpstream { url, commit: found.source.commit.clone() });
    list.created = Some(hub.bucket.now_seconds());
    list.metadata = found.metadata.clone();
    list.on_demand = true;
    let json = list.to_json();
    let problem = match CommitList::parse(&json) {
        Err(why) => why,
        _ if list.files.keys().any(|path| is_git_path(path)) => "it has a .git path".to_owned(),
        _ if json.len() + list.files.len() * LOCATION_BYTES > DOCUMENT_BYTES_MAX => {
            "its paths are too long".to_owned()
        }
        _ if list.files.len() < found.file_count => {
            format!("it has only {} of {} files", list.files.len(), found.file_count)
        }
        _ => return Ok(list),
    };
    Err(HubError::unavailable(format!(
        "upstream's list of files is unusable: {problem}; use `adminctl hub import`"
    )))
}

async fn create_repository(hub: &HubNode, repository: &Repository) -> Result<(), CallError> {
    let bucket = &hub.bucket;
    let marker = repository.upstream_key();
    if bucket.repository(repository).origin().await? == RepoOrigin::Local {
        return Err(CallError::Invalid("it is now a local one".into()));
    }
    if bucket.find(Method::HEAD, &marker).await?.is_some() {
        return Ok(());
    }
    if bucket.find(Method::HEAD, "").await?.is_none()
        && let Err(error) = bucket.request(Method::PUT, "", &[], Bytes::new()).await
        && !error.has_code("BucketAlreadyOwnedByYou")
    {
        return Err(error);
    }
    let url = hub.upstream().map(|hub| hub.base.to_string()).unwrap_or_default();
    bucket.request(Method::PUT, &marker, &[], url.into()).await.map(drop)
}

pub(super) fn failed(hub: &HubNode, repository: &Repository, error: HubError) -> HubError {
    if error.is_miss() {
        return error;
    }
    hub.config.counters.failed_lookups.fetch_add(1, Relaxed);
    let what = format!("cannot fetch the repository {}", repository.url_path());
    let error = error.context("Unavailable", what);
    tracing::warn!("{error}");
    error
}

/// Whether a revision is the ID of this commit, or the start of it.
pub(super) fn names_commit(revision: &str, commit: &str) -> bool {
    is_commit_prefix(revision) && commit.starts_with(&revision.to_lowercase())
}
