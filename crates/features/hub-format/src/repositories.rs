//! Finds the repositories in the bucket, without listing their files.

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;
use serde::{Deserialize, Serialize};

use crate::{HubListing, HubReader, RepoKind, RepoStore, Repository, is_revision, names::COMMITS};

/// A repository that exists. `GET hub/repositories` returns those that the caller may list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RepositoryView {
    /// Its name, which JSON has as `models/ORG/NAME`.
    pub repository: Repository,
    /// Whether only its writers, and users with `s3:ReadPrivateModel`, may read it.
    pub private: bool,
}

/// `None` unless the repository has a commit or a directory.
#[dyn_async]
pub async fn view_repository(repo: RepoStore<'_>) -> Result<Option<RepositoryView>, CallError> {
    let prefix = repo.repository.prefix();
    let marker = &repo.repository.private_key()[prefix.len()..];
    let mut listing = HubListing::new(repo.store, prefix).shallow();
    let mut exists = false;
    let mut private = false;
    while let Some(entry) = listing.next_entry().await? {
        let name = entry.path.strip_suffix('/').unwrap_or_default();
        exists |= name == COMMITS || is_revision(name);
        private |= entry.path == marker;
        if exists && entry.path.as_str() >= marker {
            break;
        }
    }
    Ok(exists.then(|| RepositoryView { repository: repo.repository.clone(), private }))
}

/// The names that have any object, of one owner or of all. [`view_repository`] tells which of them
/// are repositories.
#[dyn_async]
pub async fn list_repository_names(
    reader: &dyn HubReader,
    kind: RepoKind,
    owner: Option<&str>,
) -> Result<Vec<Repository>, CallError> {
    let plural = kind.plural();
    let owners = match owner {
        Some(owner) => vec![owner.to_owned()],
        None => list_directories(reader, format!("{plural}/")).await?,
    };
    let mut all = Vec::new();
    for owner in owners {
        let names = list_directories(reader, format!("{plural}/{owner}/")).await?;
        all.extend(names.iter().filter_map(|it| Repository::new(kind, &format!("{owner}/{it}"))));
    }
    Ok(all)
}

/// The names of the directories directly below `prefix`; none if the bucket does not exist.
#[dyn_async]
pub async fn list_directories(
    reader: &dyn HubReader,
    prefix: String,
) -> Result<Vec<String>, CallError> {
    let mut listing = HubListing::new(reader, prefix).shallow();
    let mut names = Vec::new();
    loop {
        let entry = match listing.next_entry().await {
            Err(error) if error.has_code("NoSuchBucket") => None,
            entry => entry?,
        };
        let Some(entry) = entry else { return Ok(names) };
        names.extend(entry.path.strip_suffix('/').map(str::to_owned));
    }
}
