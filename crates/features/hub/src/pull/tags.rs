//! Which commit a tag stands for, and the tags that fail to follow upstream.
//!
//! Replication delivers writes in any order, so a tag can arrive before its files. A tag that is a
//! replica therefore stands for the newest of its versions whose files are all here.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use holdfast_engine_api::api::ListedVersion;
use holdfast_hub_format::{HubTag, Repository, STORED_HEADER, StaleTagView, TAG_RANGE};
use http::Method;

use super::state::{HubNode, StaleTag};
use crate::{
    bucket::{ObjectResponse, etag_of, has_status, header_of, metadata, read_document},
    response::{HubError, HubResult},
};

/// The most versions of a tag that a replica goes back.
const VERSIONS_MAX: usize = 16;

pub(crate) struct StoredTag {
    pub(crate) target: HubTag,
    /// The commit that clients get.
    pub(crate) served: String,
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
        Ok(response) => parse_tag(hub, repository, name, response).await,
    }
}

/// The tag in the response to a GET.
pub(crate) async fn parse_tag(
    hub: &Arc<HubNode>,
    repository: &Repository,
    name: &str,
    response: ObjectResponse,
) -> HubResult<Option<StoredTag>> {
    let etag = etag_of(&response);
    let is_replica = header_of(&response, "x-amz-replication-status") == Some("REPLICA");
    let version = header_of(&response, "x-amz-version-id").filter(|_| is_replica);
    let cache_key = version.map(|version| format!("{} {version}", repository.tag_key(name)));
    let Some(target) = HubTag::parse(&read_document(response).await?) else { return Ok(None) };
    let mut served = target.commit.clone();
    if let Some(cache_key) = cache_key {
        let reader = hub.clone();
        let repository = repository.clone();
        let key = repository.tag_key(name);
        let work = async move {
            let found = newest_complete(&reader, &repository, &key).await?;
            let is_own = found.as_ref() == Some(&served);
            Ok((found.unwrap_or(served), is_own))
        };
        served = hub.replica_tags.run(cache_key, Box::pin(work)).await?.0;
    }
    Ok(Some(StoredTag { target, served, etag }))
}

async fn newest_complete(
    hub: &HubNode,
    repository: &Repository,
    key: &str,
) -> HubResult<Option<String>> {
    let mut versions = Vec::new();
    let keep = |it: ListedVersion| versions.extend((it.object.key == key).then_some(it));
    hub.bucket.scan(key, keep).await?;
    versions.truncate(VERSIONS_MAX);
    let repo = hub.bucket.repository(repository);
    for version in versions {
        if version.is_delete_marker {
            break;
        }
        let query = [("versionId", &*version.object.version.to_string())];
        let range = [("range", TAG_RANGE)];
        let body = match hub.bucket.send(Method::GET, key, &query, &range, Bytes::new()).await {
            Err(error) if !error.is_transient() => continue,
            response => read_document(response?).await?,
        };
        let Some(HubTag { commit, .. }) = HubTag::parse(&body) else { continue };
        let Some(mut list) = repo.read_valid_list(&commit).await? else { continue };
        let listed = list.stored_totals();
        let user = version.object.attributes.unwrap_or_default().user;
        let parse = |(files, bytes): (&str, &str)| files.parse().ok().zip(bytes.parse().ok());
        let recorded = metadata(&user, STORED_HEADER).split_once(' ').and_then(parse);
        let (files_min, bytes_min) = recorded.unwrap_or(listed);
        repo.locate(&commit, &mut list).await?;
        let (files, bytes) = list.stored_totals();
        if files >= files_min && bytes >= bytes_min && (files > 0 || version.is_latest) {
            return Ok(Some(commit));
        }
    }
    Ok(None)
}

/// Records why a tag cannot follow upstream, or with `None` that it need not any more.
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
