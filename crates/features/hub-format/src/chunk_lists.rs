//! The keys of *chunk lists*. Such an object tells Xet clients the chunks of one stored file, so
//! that they do not send them again. It is only a hint, and is deleted with its file.

use std::collections::BTreeSet;

use holdfast_macros::dyn_async;
use holdfast_remote::s3::CallError;

use crate::{RepoStore, Repository, short_hash};

/// A list's name has this many digits of the hash of the file's first chunk, and then
/// `KEY_DIGITS` of a hash of the file's key.
pub const CHUNK_DIGITS: usize = 24;
const KEY_DIGITS: usize = 32;

/// The key of the chunk list with this name.
#[must_use]
pub fn chunk_list_key(repository: &Repository, name: &str) -> String {
    repository.files_prefix(".chunks") + name
}

/// The name of the chunk list of the file at `key`, which starts with `first_chunk`.
#[must_use]
pub fn chunk_list_name(repository: &Repository, first_chunk: &str, key: &str) -> String {
    format!("{first_chunk:.CHUNK_DIGITS$}{}", hash_key(repository, key))
}

fn hash_key(repository: &Repository, key: &str) -> String {
    short_hash(key.strip_prefix(&repository.prefix()).unwrap_or(key))[..KEY_DIGITS].to_owned()
}

/// Deletes the chunk lists of the files at `keys`.
#[dyn_async]
pub async fn delete_chunk_lists(repo: RepoStore<'_>, keys: &[String]) -> Result<(), CallError> {
    if keys.is_empty() {
        return Ok(());
    }
    let hashes: BTreeSet<String> = keys.iter().map(|it| hash_key(repo.repository, it)).collect();
    for list in repo.list(&chunk_list_key(repo.repository, "")).await? {
        if list.path.get(CHUNK_DIGITS..).is_some_and(|hash| hashes.contains(hash)) {
            repo.delete(&chunk_list_key(repo.repository, &list.path)).await?;
        }
    }
    Ok(())
}
