//! Publishes a commit: its new files, then its list, and then its branch.
//!
//! The branch moves only if it still points to the parent. Otherwise the changes are applied again
//! to the new parent, and the files of the first attempt are shared.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::{FutureExt as _, stream};
use holdfast_hub_format::{CommitFile, CommitHold, CommitList, ModelMetadata};
use holdfast_macros::dyn_async;
use holdfast_remote::StreamFailure;
use http::Response;
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use serde_json::json;
use tokio::{sync::OwnedSemaphorePermit, time::timeout};

use super::{
    body::read_whole,
    changes::CommitChanges,
    files::FileSources,
    limits::DOCUMENT_BYTES_MAX,
    request::{BranchHead, PushError, PushResult, RepoPush, check_parent},
    staging::StagedUploads,
};
use crate::{
    info::{CARD, parse_card},
    response::{HubBody, HubError, json_response, set_header},
};

/// An attempt is lost only to a push that succeeds, so this many can run at once.
const ATTEMPTS_MAX: usize = 100;

/// The attempts after a fault, such as a staged file that an equal push has just released.
const RETRIES_MAX: usize = 2;

/// A slow commit sends a space every 30 seconds, because proxies end a silent response after 60.
const SPACES_PER_DAY: u32 = 2_880;

#[dyn_async]
pub(super) async fn serve(
    push: RepoPush,
    branch: String,
    body: &mut Incoming,
    memory: OwnedSemaphorePermit,
) -> PushResult {
    let changes = CommitChanges::parse(&read_whole(body, DOCUMENT_BYTES_MAX).await?)?;
    let pause = push.node.day() / SPACES_PER_DAY;
    let url = push.url();
    let name = format!("{}@{branch}", push.repository.url_path());
    // The commit continues if its client leaves, so that it releases its hold and its uploads.
    let task = tokio::spawn(async move {
        let _memory = memory;
        publish(&push, &branch, &changes).await.map_err(|error| error.0)
    });
    let mut outcome = Box::pin(task.map(move |joined| {
        let commit = joined.map_err(HubError::unavailable)??;
        let json = json!({ "commitOid": commit, "commitUrl": format!("{url}/commit/{commit}") });
        Ok::<_, HubError>(json.to_string())
    }));
    if let Ok(json) = timeout(pause, &mut outcome).await {
        return Ok(json_response(json?));
    }
    // Once the status is sent, only a broken response can tell the client of a failure.
    let frames = stream::unfold(Some((outcome, name)), move |state| async move {
        let (mut outcome, name) = state?;
        Some(match timeout(pause, &mut outcome).await {
            Err(_) => (Ok(Frame::data(Bytes::from_static(b" "))), Some((outcome, name))),
            Ok(Ok(json)) => (Ok(Frame::data(Bytes::from(json))), None),
            Ok(Err(error)) => {
                tracing::warn!(%error, revision = name, "a push to the hub has failed");
                (Err(StreamFailure::from(error)), None)
            }
        })
    });
    let mut response = Response::new(HubBody::new(StreamBody::new(frames)));
    set_header(&mut response, "content-type", "application/json");
    Ok(response)
}

/// Returns the commit's ID.
#[dyn_async]
async fn publish(push: &RepoPush, branch: &str, changes: &CommitChanges) -> PushResult<String> {
    let mut retries = 0;
    let mut used = BTreeSet::new();
    for _ in 0..ATTEMPTS_MAX {
        match attempt(push, branch, changes, &mut used).await {
            Ok(Some(commit)) => return Ok(commit),
            Ok(None) => {}
            Err(PushError(error)) if error.is_transient() && retries < RETRIES_MAX => retries += 1,
            Err(error) => return Err(error),
        }
    }
    Err(HubError::unavailable(format!("too many pushes are changing {branch}; try again")).into())
}

/// `None` if another push has moved the branch. `used` collects the keys of the recipes.
#[dyn_async]
async fn attempt(
    push: &RepoPush,
    branch: &str,
    changes: &CommitChanges,
    used: &mut BTreeSet<String>,
) -> PushResult<Option<String>> {
    // A push releases its staged files after it has published them. Listing them before the commits
    // are read therefore finds each file in one of the two.
    let staged = StagedUploads::list(push, "").await?;
    let head = push.head(branch).await?;
    let sources = FileSources::find(push, branch, &staged, changes).await?;
    let mut list = next_list(&head, changes, &sources)?;
    if used.is_empty() {
        used.extend(sources.recipe_keys());
        // Clients also send unchanged files, and then leave them out of the commit.
        let unchanged = list.files.values().filter(|file| file.is_stored());
        used.extend(unchanged.flat_map(|file| staged.recipe_keys(file.content_hash())).cloned());
    }
    let commit = list.fingerprint();
    // Without a change there is no new commit, so a client can repeat one whose response was lost.
    if let Some(current) = &head.commit
        && head.list.fingerprint() == commit
        && list.files.values().all(CommitFile::is_stored)
    {
        let only_deletes = changes.inline.is_empty() && changes.large.is_empty();
        if let Some(path) = changes.deleted.first().filter(|_| only_deletes) {
            return Err(HubError::no_entry(path).into());
        }
        staged.release(used).await;
        return Ok(Some(current.clone()));
    }
    changes.parent.iter().try_for_each(|parent| check_parent(head.commit.as_deref(), parent))?;
    list.created = Some(push.client.bucket.now_seconds());
    let hold = push.repo().hold_commit(&commit, &mut list).await?;
    let writing = async {
        write_commit(&hold, &commit, list, &sources).await?;
        Ok::<_, PushError>(hold.move_tag(branch, head.tag_etag.as_deref()).await?)
    };
    let has_moved = writing.await;
    hold.release().await;
    if !has_moved? {
        return Ok(None);
    }
    staged.release(used).await;
    Ok(Some(commit))
}

fn next_list(
    head: &BranchHead,
    changes: &CommitChanges,
    sources: &FileSources<'_>,
) -> PushResult<CommitList> {
    let mut files = head.list.files.clone();
    for file in files.values_mut().filter(|file| file.is_stored() && !file.by_content) {
        file.directory = file.directory.take().or_else(|| head.commit.clone());
    }
    changes.apply(&mut files, sources.large_files())?;
    let metadata = match changes.inline.get(CARD) {
        Some((_, text)) => parse_card(&String::from_utf8_lossy(text)),
        None if files.contains_key(CARD) => {
            ModelMetadata { last_modified: None, ..head.list.metadata.clone() }
        }
        None => ModelMetadata::default(),
    };
    Ok(CommitList { parent: head.commit.clone(), metadata, ..CommitList::new(files) })
}

async fn write_commit(
    hold: &CommitHold<'_>,
    commit: &str,
    mut list: CommitList,
    sources: &FileSources<'_>,
) -> PushResult<()> {
    sources.store_missing(commit, &mut list.files).await?;
    hold.publish(list).await?;
    Ok(())
}
