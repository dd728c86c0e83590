//! Publishes a commit: its new files, then its list, and then its branch.
//!
//! The branch moves only if it still points to the parent. Otherwise the changes are applied again
//! to the new parent, and the files of the first attempt are shared.

use std::collections::BTreeSet;

use holdfast_hub_format::{
    CommitFile, CommitList, FILES, ModelMetadata, delete_chunk_lists, delete_unused,
};
use holdfast_macros::dyn_async;
use http::StatusCode;
use hyper::body::Incoming;
use serde_json::json;

use super::{
    body::read_document,
    changes::CommitChanges,
    chunk_lists::{self, LISTED_BYTES_MIN},
    files::{CommitProgress, FileWriter, PUSH_HEADER},
    memory::MemoryLease,
    request::{BranchHead, PushError, PushResult, RepoPush, check_parent},
    sessions::{self, FinishedWork},
    slow,
    sources::{self, FileSources},
    staging::{RangeSource, RepoObject, StagedUploads, abort_all},
};
use crate::{
    bucket::metadata,
    info::{CARD, parse_card},
    response::HubError,
};

/// An attempt is lost only to a push that succeeds, so this many can run at once.
const ATTEMPTS_MAX: usize = 100;

/// The attempts after a fault, such as a staged file that an equal push has just released.
const RETRIES_MAX: usize = 2;

/// The memory for the lists of a commit and of its parent.
const LIST_BYTES: usize = 4 << 20;

#[dyn_async]
pub(super) async fn serve(
    push: RepoPush,
    branch: String,
    body: &mut Incoming,
    memory: MemoryLease,
) -> PushResult {
    let mut memory = memory;
    let changes = CommitChanges::parse(&read_document(body, &mut memory).await?)?;
    let caller = push.clone();
    let name = format!("{}@{branch}", push.repository.url_path());
    let work = async move {
        memory.grow_to(memory.held_bytes() + LIST_BYTES).await;
        let (used, offered, written) = Default::default();
        let mut progress = CommitProgress { used, offered, written, memory };
        let outcome = publish(&push, &branch, &changes, &mut progress).await;
        match &outcome {
            Ok(_) => release(&push, &changes, &progress.used).await,
            Err(error) if error.is_final() => {
                // A wrong list of chunks would mislead the next push too.
                progress.offered.retain(|_| error.0.status() == StatusCode::BAD_REQUEST);
                discard(&push, &changes, progress).await;
            }
            Err(_) => {}
        }
        let commit = outcome.map_err(|error| error.0)?;
        let url = format!("{}/commit/{commit}", push.url());
        Ok::<_, HubError>(json!({ "commitOid": commit, "commitUrl": url }).to_string())
    };
    Ok(slow::respond(&caller, name, Box::pin(work)).await?)
}

/// Returns the commit's ID.
#[dyn_async]
async fn publish(
    push: &RepoPush,
    branch: &str,
    changes: &CommitChanges,
    progress: &mut CommitProgress,
) -> PushResult<String> {
    let mut retries = 0;
    for _ in 0..ATTEMPTS_MAX {
        match attempt(push, branch, changes, progress).await {
            Ok(Some(commit)) => return Ok(commit),
            Ok(None) => {}
            Err(PushError(error)) if error.is_transient() && retries < RETRIES_MAX => retries += 1,
            Err(error) => return Err(error),
        }
    }
    Err(HubError::unavailable(format!("too many pushes are changing {branch}; try again")).into())
}

/// `None` if another push has moved the branch.
#[dyn_async]
async fn attempt(
    push: &RepoPush,
    branch: &str,
    changes: &CommitChanges,
    progress: &mut CommitProgress,
) -> PushResult<Option<String>> {
    // A push releases its staged files after it has published them. Listing them before the branch
    // is read therefore finds each file in one of the two.
    let staged = StagedUploads::list(push, "").await?;
    let head = push.head(branch).await?;
    let sources = sources::find(push, &head, &staged, changes).await?;
    for source in sources.values() {
        let Some(recipe) = source.recipe else { continue };
        progress.used.add_recipe(recipe);
        for range in source.ranges.iter().flatten() {
            if let RangeSource::Object(object) = &range.0 {
                progress.offered.insert(object.key(push));
            }
        }
    }
    let mut list = next_list(push, &head, changes, &sources)?;
    let mut commit = list.commit_id();
    // Without a change there is no new commit, so a client can repeat one whose response was lost.
    match head.commit.as_ref().filter(|_| head.list.fingerprint() == list.fingerprint()) {
        Some(current) if list.files.values().all(CommitFile::is_stored) => {
            let only_deletes = changes.inline.is_empty() && changes.large.is_empty();
            if let Some(path) = changes.deleted.first().filter(|_| only_deletes) {
                return Err(HubError::no_entry(path).into());
            }
            note_recipes(&staged, &list, &mut progress.used);
            return Ok(Some(current.clone()));
        }
        // The push repairs the branch's commit.
        Some(current) => {
            commit.clone_from(current);
            list.parent.clone_from(&head.list.parent);
        }
        None => {}
    }
    changes.parent.iter().try_for_each(|parent| check_parent(head.commit.as_deref(), parent))?;
    list.author = push.author().await?;
    let hold = push.repo().hold_commit(&commit, &mut list).await?;
    let writer = FileWriter { push, branch, changes, staged: &staged, sources: &sources };
    let writing = async {
        // The repository may have been deleted or moved before the hold was taken.
        if push.read_branch(branch).await?.map(|it| it.0) != head.tag_etag {
            return Ok(None);
        }
        writer.store_missing(&commit, &mut list, progress).await?;
        let published = hold.publish(list).await?;
        let has_moved = hold.move_tag(branch, head.tag_etag.as_deref()).await?;
        Ok::<_, PushError>(has_moved.then_some(published))
    };
    let published = writing.await;
    hold.release().await;
    let Some(published) = published? else { return Ok(None) };
    record_chunks(&writer, &commit, &published).await;
    note_recipes(&staged, &published, &mut progress.used);
    Ok(Some(commit))
}

fn next_list(
    push: &RepoPush,
    head: &BranchHead,
    changes: &CommitChanges,
    sources: &FileSources<'_>,
) -> PushResult<CommitList> {
    let mut files = head.list.files.clone();
    for file in files.values_mut().filter(|file| file.is_stored() && !file.by_content) {
        file.directory = file.directory.take().or_else(|| head.commit.clone());
    }
    changes.apply(&mut files, sources::describe(changes, sources)?)?;
    let metadata = match changes.inline.get(CARD) {
        Some((_, text)) => parse_card(&String::from_utf8_lossy(text)),
        None if files.contains_key(CARD) => {
            ModelMetadata { last_modified: None, ..head.list.metadata.clone() }
        }
        None => ModelMetadata::default(),
    };
    Ok(CommitList {
        created: Some(push.client.bucket.now_seconds()),
        parent: head.commit.clone(),
        message: changes.message.clone(),
        metadata,
        ..CommitList::new(files)
    })
}

/// Adds all recipes of the files that are stored, which other sessions may have staged too.
fn note_recipes(staged: &StagedUploads<'_>, list: &CommitList, used: &mut FinishedWork) {
    for sha256 in list.files.values().filter_map(|file| file.sha256.as_ref()) {
        for recipe in staged.recipes(sha256) {
            used.add_recipe(recipe);
        }
    }
}

/// Keeps the chunks of the files that were staged, so that no client sends them again.
#[dyn_async]
async fn record_chunks(writer: &FileWriter<'_>, commit: &str, list: &CommitList) {
    let FileWriter { push, staged, sources, .. } = *writer;
    let mut recorded = BTreeSet::new();
    for (path, file) in &list.files {
        if file.size >= LISTED_BYTES_MIN
            && let Some(recipe) = sources.get(file.content_hash()).and_then(|it| it.recipe)
            && recorded.insert(recipe.id)
            && let Ok(chunks) = staged.read_chunks(recipe).await
        {
            let key = push.repository.file_key(commit, path, file);
            chunk_lists::record(push, &RepoObject::new(push, &key, &file.etag), &chunks).await;
        }
    }
}

/// Deletes what was staged for the commit, and the copies that failed attempts have left open.
#[dyn_async]
async fn release(push: &RepoPush, changes: &CommitChanges, used: &FinishedWork) {
    sessions::release(push, used).await;
    if changes.large.is_empty() {
        return;
    }
    let RepoPush { client, repository, .. } = push;
    let keys: BTreeSet<String> =
        changes.large.values().map(|(sha256, _)| repository.content_key(sha256)).collect();
    let mut copies = Vec::new();
    let uploads = client.bucket.uploads_below(&repository.files_prefix(FILES)).await;
    for upload in uploads.unwrap_or_default() {
        let key = String::from_utf8_lossy(&upload.key).into_owned();
        if keys.contains(&key) && !metadata(&upload.attributes.user, PUSH_HEADER).is_empty() {
            copies.push((key, upload.upload.to_string()));
        }
    }
    abort_all(&client.bucket, copies).await;
}

/// Deletes everything of a commit that was refused for good. What remains expires or is pruned.
#[dyn_async]
async fn discard(push: &RepoPush, changes: &CommitChanges, progress: CommitProgress) {
    let CommitProgress { mut used, offered, written, .. } = progress;
    if used.recipes.is_empty()
        && let Ok(staged) = StagedUploads::list(push, "").await
    {
        for (sha256, _) in changes.large.values() {
            if let Some(recipe) = staged.recipes(sha256).first() {
                used.add_recipe(recipe);
            }
        }
    }
    release(push, changes, &used).await;
    let repo = push.client.bucket.repository(&push.repository);
    let lists = delete_chunk_lists(repo, &Vec::from_iter(offered)).await;
    if let Err(error) = delete_unused(repo, written.into_keys().collect()).await.and(lists) {
        tracing::debug!(%error, "cannot delete the files of a refused push");
    }
}
