//! `list`, `tag` and `remove`.

use comfy_table::Cell;
use holdfast_hub_format::{
    CommitList, Repository, RevisionKind, RevisionSummary, is_commit, read_catalog, read_tag,
};
use holdfast_remote::s3::CallError;

use super::{
    bucket::HubBucket,
    commands::{HubRemoveArgs, RevisionTarget},
    failure, note,
};
use crate::{
    client::ClientError,
    confirm::is_confirmed,
    tables::{self, bytes, number},
};

pub(super) async fn list(
    bucket: &HubBucket,
    prefix: Option<&str>,
    json: bool,
) -> Result<String, ClientError> {
    let mut revisions = Vec::new();
    for prefix in prefix.map_or(vec!["models/", "datasets/"], |prefix| vec![prefix]) {
        revisions.extend(read_catalog(bucket, prefix).await.map_err(failure)?);
    }
    tables::print(json, &revisions, || match revisions.as_slice() {
        [] => "no repositories; add one with `adminctl hub import ORG/NAME`".to_owned(),
        revisions => revision_table(revisions),
    })
}

pub(super) async fn tag(
    bucket: &HubBucket,
    target: &RevisionTarget,
    tag: &str,
) -> Result<String, CallError> {
    let repository = &target.repository;
    let revision = target.revision.as_deref().unwrap_or("main");
    let commit = read_tag(bucket, repository, revision).await?.unwrap_or_else(|| revision.into());
    if bucket.read(&repository.commit_key(&commit)).await?.is_none() {
        return Err(CallError::Invalid(format!(
            "{repository} has no imported or pushed revision {revision}; see `adminctl hub list`"
        )));
    }
    bucket.set_tag(repository, tag, &commit).await?;
    Ok(format!("{repository}@{tag} is now commit {commit}"))
}

pub(super) async fn remove(
    bucket: &HubBucket,
    args: &HubRemoveArgs,
) -> Result<String, ClientError> {
    let RevisionTarget { repository, revision } = &args.target;
    let mut revisions = read_catalog(bucket, &repository.prefix()).await.map_err(failure)?;
    if let Some(name) = revision {
        if let Some(tagged) = revisions.iter().find(|it| it.tags.contains(name)) {
            bucket.delete(&[repository.tag_key(name)]).await.map_err(failure)?;
            return Ok(format!("removed the tag {name}; commit {} is kept", tagged.revision));
        }
        revisions.retain(|it| it.revision == *name);
    }
    if !revisions.is_empty() && !args.yes {
        note(&format!("This deletes:\n{}", revision_table(&revisions)));
        if !is_confirmed() {
            return Err(ClientError::NotConfirmed);
        }
    }
    for revision in &revisions {
        remove_revision(bucket, repository, revision).await.map_err(failure)?;
    }
    // A killed import may have left uploads, but no object.
    let prefix = revision.as_ref().map_or(repository.prefix(), |it| repository.files_prefix(it));
    bucket.abort_uploads(&prefix).await;
    let has_forgotten = args.forget && forget(bucket, &args.target).await.map_err(failure)?;
    if revisions.is_empty() && !has_forgotten {
        let name = revision.as_ref().map_or(String::new(), |name| format!("@{name}"));
        let message = format!("there is no {repository}{name}; see `adminctl hub list`");
        return Err(ClientError::Hub(message));
    }
    let size = bytes(revisions.iter().map(|it| it.bytes).sum());
    let files: u64 = revisions.iter().map(|it| it.files).sum();
    Ok(format!("removed {files} files of {repository}, {size}"))
}

/// The reverse of publishing, so that a killed command leaves no published commit without files.
async fn remove_revision(
    bucket: &HubBucket,
    repository: &Repository,
    revision: &RevisionSummary,
) -> Result<(), CallError> {
    let tags: Vec<String> = revision.tags.iter().map(|tag| repository.tag_key(tag)).collect();
    bucket.delete(&tags).await?;
    let commit = &revision.revision;
    let key = repository.commit_key(commit);
    if let Some(json) = bucket.read(&key).await? {
        let fingerprint = CommitList::parse(&json).ok().map(|list| list.fingerprint());
        // The ID of a pushed commit is its fingerprint, and can never stand for other files.
        if let Some(fingerprint) = fingerprint.filter(|fingerprint| fingerprint != commit) {
            bucket.put(&repository.removed_key(commit), &fingerprint).await?;
        }
        bucket.delete(&[key]).await?;
    }
    bucket.delete(&bucket.keys_below(&revision.prefix).await?).await
}

/// Deletes the fingerprints of removed commits, and returns whether there were any.
async fn forget(bucket: &HubBucket, target: &RevisionTarget) -> Result<bool, CallError> {
    let commit = target.revision.as_deref();
    if !commit.is_none_or(is_commit) {
        return Ok(false);
    }
    let keys = bucket.keys_below(&target.repository.removed_key(commit.unwrap_or(""))).await?;
    bucket.delete(&keys).await?;
    Ok(!keys.is_empty())
}

fn revision_table(revisions: &[RevisionSummary]) -> String {
    let mut table = tables::table(&["repository", "revision", "tags", "files", "size", "written"]);
    for revision in revisions {
        let remark = match revision.kind {
            RevisionKind::Commit => "",
            RevisionKind::Incomplete => " (incomplete)",
            RevisionKind::Directory => " (directory)",
        };
        table.add_row([
            Cell::new(&revision.repository),
            Cell::new(format!("{}{remark}", revision.revision)),
            Cell::new(revision.tags.join(", ")),
            number(revision.files),
            number(bytes(revision.bytes)),
            Cell::new(revision.modified.split('T').next().unwrap_or_default()),
        ]);
    }
    table.to_string()
}
