//! Changes of a branch or a tag that take effect only if it is still as the caller has seen it.
//! Each returns false if the name has changed, or if its new commit does not exist.

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use http::Method;

use crate::{CommitHold, CommitList, HubTag, RefKind, RepoStore, replacing, store::was_written};

/// Creates a name that does not exist yet.
#[dyn_async]
pub async fn create_ref(
    repo: RepoStore<'_>,
    name: &str,
    commit: &str,
    kind: RefKind,
) -> Result<bool, CallError> {
    let hold = CommitHold::acquire(repo, commit, &CommitList::default()).await?;
    let created = match repo.read_list(commit).await {
        Ok(Some(_)) => hold.create_ref(name, kind).await,
        missing => missing.map(|_| false),
    };
    hold.release().await;
    created
}

/// Moves a branch that points to the commit `from`.
#[dyn_async]
pub async fn move_ref(
    repo: RepoStore<'_>,
    name: &str,
    from: &str,
    to: &str,
) -> Result<bool, CallError> {
    let Some(etag) = etag_if_at(repo, name, from).await? else { return Ok(false) };
    let hold = CommitHold::acquire(repo, to, &CommitList::default()).await?;
    let moved = match repo.read_list(to).await {
        Ok(Some(_)) => hold.move_tag(name, Some(&etag)).await,
        missing => missing.map(|_| false),
    };
    hold.release().await;
    moved
}

/// Deletes a name that points to `commit`. That counts as a use of the commit.
#[dyn_async]
pub async fn delete_ref(repo: RepoStore<'_>, name: &str, commit: &str) -> Result<bool, CallError> {
    let Some(etag) = etag_if_at(repo, name, commit).await? else { return Ok(false) };
    repo.note_untagged(commit).await?;
    let key = repo.repository.tag_key(name);
    let condition = [replacing(Some(&etag))];
    let deleted = repo.store.request(Method::DELETE, &key, &condition, Bytes::new()).await;
    was_written(deleted.map(drop))
}

/// The ETag of a name's object, if the name points to `commit`.
#[dyn_async]
async fn etag_if_at(
    repo: RepoStore<'_>,
    name: &str,
    commit: &str,
) -> Result<Option<String>, CallError> {
    let stored = repo.read(&repo.repository.tag_key(name)).await?;
    let (etag, body) = stored.unwrap_or_default();
    Ok(HubTag::parse(&body).is_some_and(|tag| tag.commit == commit).then_some(etag))
}
