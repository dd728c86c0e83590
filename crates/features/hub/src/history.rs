//! The history of a revision, in pages.

use std::time::{Duration, UNIX_EPOCH};

use holdfast_hub_format::{HistoryEntry, RepoStore, read_history};
use holdfast_macros::dyn_async;
use serde_json::{Value, json};

use crate::{
    response::{HubError, HubResult, json_response, set_header},
    revisions::{RepoAccess, RepoSnapshot},
    route::{api_path, form_values},
};

const PAGE_COMMITS_MAX: usize = 1_000;

/// RFC 3339 ends with the year 9999.
const SECONDS_MAX: u64 = 253_402_300_799;

/// Every page reads the whole history, because only that shows its length, and where a cycle among
/// the commits of earlier releases closes.
#[dyn_async]
pub(crate) async fn list(access: &RepoAccess<'_>, snapshot: &RepoSnapshot) -> HubResult {
    let RepoAccess { client, repository, .. } = *access;
    let (page, limit) = parse_page(client.request.uri.query().unwrap_or_default())?;
    let commit = &snapshot.commit;
    let mut entries =
        read_history(RepoStore { store: client, repository }, commit, usize::MAX).await?;
    // A plain directory has no stored commit.
    if entries.is_empty() {
        entries.push(HistoryEntry { commit: commit.clone(), ..HistoryEntry::default() });
    }
    let first = page.saturating_mul(limit);
    let shown: Vec<Value> = entries.iter().skip(first).take(limit).map(describe).collect();
    let mut response = json_response(json!(shown).to_string());
    set_header(&mut response, "x-total-count", &entries.len().to_string());
    if first.saturating_add(limit) < entries.len() {
        // The link names the commit, because a branch can move between two pages.
        let route = format!("commits/{commit}?p={}&limit={limit}", page + 1);
        let url = client.url(&api_path(repository, &route))?;
        set_header(&mut response, "link", &format!("<{url}>; rel=\"next\""));
    }
    Ok(response)
}

/// The number of the page, from 0, and its size.
pub(crate) fn parse_page(query: &str) -> HubResult<(usize, usize)> {
    let number = |name: &str, default: usize| {
        let invalid = |_| HubError::bad_request(format!("{name} must be a number"));
        form_values(query, name).pop().map_or(Ok(default), |text| text.parse().map_err(invalid))
    };
    Ok((number("p", 0)?, number("limit", PAGE_COMMITS_MAX)?.clamp(1, PAGE_COMMITS_MAX)))
}

/// A time in seconds since 1970, in the form that clients parse.
pub(crate) fn format_time(seconds: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_secs(seconds.min(SECONDS_MAX));
    humantime::format_rfc3339_millis(time).to_string()
}

/// Clients need every field, so an unknown time is the start of 1970.
fn describe(entry: &HistoryEntry) -> Value {
    let authors: Vec<Value> = entry.author.iter().map(|user| json!({ "user": user })).collect();
    json!({
        "id": entry.commit,
        "title": entry.title,
        "message": entry.description,
        "authors": authors,
        "date": format_time(entry.created.unwrap_or(0)),
    })
}
