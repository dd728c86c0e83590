//! Which commit a tag stands for, and the *stale* tags, which fail to follow upstream.
//!
//! Replication delivers writes in any order, so a tag can arrive before its files. A tag that is a
//! replica therefore stands for the newest commit in its history whose files are all here. The
//! *history* is the list of the tag's last commits, which is stored in the tag's metadata.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use holdfast_hub_format::{HISTORY_HEADER, HubTag, Repository, StaleTagView, TAG_RANGE, is_commit};
use http::Method;

use super::state::{HubNode, StaleTag};
use crate::{
    bucket::{ObjectResponse, etag_of, has_status, header_of, read_document},
    response::{HubError, HubResult},
};

pub(crate) struct StoredTag {
    pub(crate) target: HubTag,
    /// The commit that clients get.
    pub(crate) served: String,
    /// False if the tag is a replica, and no commit in its history has all its files here yet.
    pub(crate) has_arrived: bool,
    pub(super) etag: String,
}

/// `None` if there is no valid tag.
pub(super) async fn read_tag(
    hub: &Arc<HubNode>,
    repository: &Repository,
    name: &str,
) -> HubResult<Option<StoredTag>> {
    let key = repository.tag_key(name);
    match hub.bucket.send(Method::GET, &key, &[], &[("range", TAG_RANGE)], Bytes::new()).await {
        Err(error) if has_status(&error, 404) || has_status(&error, 416) => Ok(None),
        Err(error) => Err(HubError::unavailable(error)),
        Ok(response) => parse_tag(hub, repository, response).await,
    }
}

/// The tag in the response to a GET.
pub(crate) async fn parse_tag(
    hub: &Arc<HubNode>,
    repository: &Repository,
    response: ObjectResponse,
) -> HubResult<Option<StoredTag>> {
    let etag = etag_of(&response);
    let is_replica = header_of(&response, "x-amz-replication-status") == Some("REPLICA");
    let history = header_of(&response, HISTORY_HEADER).filter(|_| is_replica).map(str::to_owned);
    let Some(target) = HubTag::parse(&read_document(response).await?) else { return Ok(None) };
    let own = target.commit.clone();
    let complete = if is_replica {
        // A tag that an earlier release wrote has no history.
        let history = history.filter(|it| it.starts_with(&own));
        let history = history.unwrap_or_else(|| format!("{own}:0:0"));
        let key = format!("{} {history}", repository.prefix());
        let reader = hub.clone();
        let repository = repository.clone();
        let work = async move {
            let found = newest_complete(&reader, &repository, &history).await?;
            let is_own = found.as_ref() == Some(&own);
            Ok((found, is_own))
        };
        hub.replica_tags.run(key, Box::pin(work)).await?.0
    } else {
        Some(own)
    };
    let has_arrived = complete.is_some();
    let served = complete.unwrap_or_else(|| target.commit.clone());
    Ok(Some(StoredTag { target, served, has_arrived, etag }))
}

async fn newest_complete(
    hub: &HubNode,
    repository: &Repository,
    history: &str,
) -> HubResult<Option<String>> {
    let repo = hub.bucket.repository(repository);
    for (commit, files_min, bytes_min) in parse_history(history) {
        let Some(mut list) = repo.read_valid_list(&commit).await? else { continue };
        repo.locate(&commit, &mut list).await?;
        let (files, bytes) = list.stored_totals();
        let is_complete = if list.on_demand {
            // The totals in the history are minimums, because they lack what clients have fetched
            // since the tag was written.
            files >= files_min && bytes >= bytes_min && list.looks_loadable()
        } else {
            files == list.files.len() as u64
        };
        if is_complete {
            return Ok(Some(commit));
        }
    }
    Ok(None)
}

/// Each commit with its count of files and bytes, up to the first malformed entry.
pub(crate) fn parse_history(history: &str) -> Vec<(String, u64, u64)> {
    history.split(' ').map_while(parse_entry).collect()
}

fn parse_entry(entry: &str) -> Option<(String, u64, u64)> {
    let (commit, totals) = entry.split_once(':').filter(|(commit, _)| is_commit(commit))?;
    let (files, bytes) = totals.split_once(':')?;
    Some((commit.to_owned(), files.parse().ok()?, bytes.parse().ok()?))
}

/// Records why a tag cannot follow upstream. With `None`, the tag is no longer stale.
pub(super) fn note_tag(
    hub: &HubNode,
    repository: &Repository,
    name: &str,
    error: Option<&HubError>,
) {
    let key = repository.tag_key(name);
    let now = hub.now_micros();
    let mut tags = hub.stale_tags.lock();
    if let Some(error) = error {
        let tag = tags.entry(key).or_insert_with(|| StaleTag {
            repository: repository.clone(),
            name: name.to_owned(),
            error: HubError::default(),
            since_micros: now,
            requested_micros: now,
        });
        tag.error = error.clone();
    } else {
        tags.remove(&key);
    }
    drop(tags);
    count_stale_tags(hub);
}

/// Forgets the stale tags that were pinned or removed, or that nobody has requested for a day.
/// Returns the others.
pub(super) async fn drop_settled_tags(hub: &Arc<HubNode>) -> Vec<StaleTag> {
    let oldest = hub.now_micros().saturating_sub(hub.config.day.as_micros() as u64);
    let mut left = Vec::new();
    let tags: Vec<_> = hub.stale_tags.lock().values().cloned().collect();
    for tag in tags {
        let stored = read_tag(hub, &tag.repository, &tag.name).await;
        let is_settled = stored.is_ok_and(|it| it.is_none_or(|it| !it.target.follows_upstream));
        if is_settled || tag.requested_micros < oldest {
            note_tag(hub, &tag.repository, &tag.name, None);
        } else {
            left.push(tag);
        }
    }
    count_stale_tags(hub);
    left
}

fn count_stale_tags(hub: &HubNode) {
    let longest = stale_views(hub).iter().map(|tag| tag.seconds.max(1)).max();
    hub.config.counters.stale_seconds.store(longest.unwrap_or(0), Relaxed);
}

pub(super) fn stale_views(hub: &HubNode) -> Vec<StaleTagView> {
    let view = |tag: &StaleTag| StaleTagView {
        repository: tag.repository.url_path(),
        tag: tag.name.clone(),
        seconds: hub.now_micros().saturating_sub(tag.since_micros) / 1_000_000,
        error: tag.error.to_string(),
        is_refused: !tag.error.is_transient(),
    };
    hub.stale_tags.lock().values().map(view).collect()
}
