//! Finds the repository that a name stands for, without checking the caller's permissions.

use holdfast_hub_format::{RepoOrigin, Repository, list_directories, read_other_name};
use holdfast_remote::s3::CallError;

use crate::bucket::ServedBucket;

/// How many moves of a repository its first name outlasts.
const MOVES_MAX: usize = 8;

/// Finds the repository with exactly this name. If there is none, it tries names that differ only
/// in letter case, and then the target of an alias.
pub(crate) async fn locate(
    bucket: &ServedBucket,
    name: &Repository,
) -> Result<(Repository, RepoOrigin), CallError> {
    Ok(locate_with_spellings(bucket, name).await?.0)
}

/// Also returns the [`spellings`] of a name that has no repository.
async fn locate_with_spellings(
    bucket: &ServedBucket,
    name: &Repository,
) -> Result<((Repository, RepoOrigin), Vec<Repository>), CallError> {
    let own = bucket.repository(name).origin().await?;
    let mut spelled = Vec::new();
    if own == RepoOrigin::Absent {
        spelled = spellings(bucket, name).await?;
        let mut others = spelled.clone();
        match bucket.repository(name).read_alias().await {
            Err(error) if error.has_code("NoSuchBucket") => {}
            alias => others.extend(alias?),
        }
        for other in others {
            let found = bucket.repository(&other).origin().await?;
            if found != RepoOrigin::Absent {
                return Ok(((other, found), spelled));
            }
        }
    }
    Ok(((name.clone(), own), spelled))
}

/// Like [`locate`], and also finds a repository by a name that it had before a move. Only reads do
/// that, so that the old name is free for a new repository.
pub(crate) async fn follow_moves(
    bucket: &ServedBucket,
    name: &Repository,
) -> Result<(Repository, RepoOrigin), CallError> {
    let (found, spelled) = locate_with_spellings(bucket, name).await?;
    if is_in_use(bucket, &found.0, found.1).await? {
        return Ok(found);
    }
    let mut next = read_other_name(bucket.repository(name), &name.moved_key()).await?;
    for old in spelled.iter().filter(|it| *it != name) {
        if next.is_none() {
            next = read_other_name(bucket.repository(old), &old.moved_key()).await?;
        }
    }
    if next.is_none() {
        next = bucket.repository(name).read_alias().await?;
    }
    for _ in 0..MOVES_MAX {
        let Some(other) = next else { break };
        let origin = bucket.repository(&other).origin().await?;
        if is_in_use(bucket, &other, origin).await? {
            return Ok((other, origin));
        }
        next = read_other_name(bucket.repository(&other), &other.moved_key()).await?;
    }
    Ok(found)
}

/// A move can leave files without a commit at the old name, which then still counts as local.
async fn is_in_use(
    bucket: &ServedBucket,
    name: &Repository,
    origin: RepoOrigin,
) -> Result<bool, CallError> {
    match origin {
        RepoOrigin::Local => bucket.repository(name).exists().await,
        _ => Ok(origin == RepoOrigin::Upstream),
    }
}

/// The stored names that equal `name` apart from letter case. They come from listings, because
/// there are no aliases for letter case.
async fn spellings(bucket: &ServedBucket, name: &Repository) -> Result<Vec<Repository>, CallError> {
    let prefix = name.prefix();
    let parts: Vec<&str> = prefix.split('/').collect();
    let kind = parts[0];
    let mut all = Vec::new();
    let mut owners = list_directories(bucket, format!("{kind}/")).await?;
    owners.retain(|it| it.eq_ignore_ascii_case(parts[1]));
    for owner in owners {
        let names = list_directories(bucket, format!("{kind}/{owner}/")).await?;
        for spelling in names.iter().filter(|it| it.eq_ignore_ascii_case(parts[2])) {
            all.extend(Repository::new(name.kind, &format!("{owner}/{spelling}")));
        }
    }
    Ok(all)
}
