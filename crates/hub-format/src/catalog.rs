//! The revisions of repositories, as a listing of the bucket shows them.

use std::collections::BTreeMap;

use holdfast_remote::s3::CallError;
use serde::Serialize;

use crate::{
    HubListing, HubReader, RepoKind, Repository, is_commit, is_file_path, is_revision,
    names::{COMMITS, TAGS},
    read_tag,
};

/// How a revision is stored.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RevisionKind {
    /// A published commit.
    Commit,
    /// A commit whose import, push or removal has not finished. It is not served.
    Incomplete,
    /// Plain objects that an S3 client has written.
    Directory,
}

/// One revision of a repository.
#[derive(Serialize)]
pub struct RevisionSummary {
    /// `ORG/NAME` or `datasets/ORG/NAME`.
    pub repository: String,
    /// The commit ID, or the name of the directory.
    pub revision: String,
    /// How it is stored.
    pub kind: RevisionKind,
    /// The tags that point to it.
    pub tags: Vec<String>,
    /// The start of its files' keys.
    pub prefix: String,
    /// The number of its files.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// When its newest file was written, as in RFC 3339.
    pub modified: String,
}

/// The revisions below `prefix`: by repository, and the newest of a repository first.
///
/// # Errors
/// When a request fails.
pub async fn read_catalog(
    reader: &dyn HubReader,
    prefix: &str,
) -> Result<Vec<RevisionSummary>, CallError> {
    let mut all = BTreeMap::new();
    let mut listing = HubListing::new(reader, prefix.to_owned());
    loop {
        let object = match listing.next_entry().await {
            // The first import or push creates the bucket.
            Err(error) if error.has_code("NoSuchBucket") => None,
            object => object?,
        };
        let Some(object) = object else { break };
        let key = format!("{prefix}{}", object.path);
        let Some((repository, directory, path)) = split_key(&key) else { continue };
        if directory == COMMITS && is_commit(path) {
            summary(&mut all, &repository, path).kind = RevisionKind::Commit;
        } else if directory == TAGS && is_revision(path) {
            match read_tag(reader, &repository, path).await {
                Ok(Some(commit)) => summary(&mut all, &repository, &commit).tags.push(path.into()),
                // A user may be allowed to list more repositories than they can read.
                Err(error) if !error.has_code("AccessDenied") => return Err(error),
                _ => {}
            }
        } else if is_revision(directory) && is_file_path(path) {
            let revision = summary(&mut all, &repository, directory);
            revision.files += 1;
            revision.bytes += object.size;
            if object.modified > revision.modified {
                revision.modified = object.modified;
            }
        }
    }
    let mut all: Vec<RevisionSummary> = all.into_values().collect();
    all.sort_by(|a, b| a.repository.cmp(&b.repository).then(b.modified.cmp(&a.modified)));
    Ok(all)
}

/// The repository of a key, the directory in it, and the rest.
fn split_key(key: &str) -> Option<(Repository, &str, &str)> {
    let mut parts = key.splitn(5, '/');
    let kind = RepoKind::from_plural(parts.next()?)?;
    let repository = Repository::new(kind, &format!("{}/{}", parts.next()?, parts.next()?))?;
    Some((repository, parts.next()?, parts.next()?))
}

fn summary<'a>(
    all: &'a mut BTreeMap<String, RevisionSummary>,
    repository: &Repository,
    revision: &str,
) -> &'a mut RevisionSummary {
    all.entry(repository.files_prefix(revision)).or_insert_with_key(|prefix| RevisionSummary {
        repository: repository.url_path(),
        revision: revision.to_owned(),
        kind: if is_commit(revision) { RevisionKind::Incomplete } else { RevisionKind::Directory },
        tags: Vec::new(),
        prefix: prefix.clone(),
        files: 0,
        bytes: 0,
        modified: String::new(),
    })
}
