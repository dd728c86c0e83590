//! The history of a revision, in pages.

use std::time::{Duration, UNIX_EPOCH};

use holdfast_hub_format::{HistoryEntry, RepoStore, is_commit, read_history};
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

/// The request for one page.
pub(crate) struct HistoryPage {
    /// From 0.
    number: usize,
    pub(crate) limit: usize,
    /// The page's first commit. Without it, the earlier pages are read to find that.
    from: Option<String>,
    /// A commit of an earlier page. The history has a cycle if it returns there, which the commits
    /// of earlier releases allow.
    shown: Option<String>,
}

/// A page costs its own length, if its client follows the links.
#[dyn_async]
pub(crate) async fn list(access: &RepoAccess<'_>, snapshot: &RepoSnapshot) -> HubResult {
    let RepoAccess { client, repository, .. } = *access;
    let HistoryPage { number, limit, from, shown } =
        parse_page(client.request.uri.query().unwrap_or_default())?;
    let commit = &snapshot.commit;
    let first = if from.is_some() { 0 } else { number.saturating_mul(limit) };
    let end = first.saturating_add(limit);
    // `countCommits` of huggingface.js asks for one commit, and reads only the total.
    let wanted = if from.is_none() && limit == 1 { usize::MAX } else { end.saturating_add(1) };
    let repo = RepoStore { store: client, repository };
    let mut entries = read_history(repo, from.as_ref().unwrap_or(commit), wanted).await?;
    if entries.is_empty() {
        if let Some(from) = from {
            return Err(HubError::no_revision(format!(
                "{from} was removed; list the commits again"
            )));
        }
        // A plain directory has no stored commit.
        entries.push(HistoryEntry { commit: commit.clone(), ..HistoryEntry::default() });
    }
    if let Some(at) = entries.iter().position(|it| Some(&it.commit) == shown.as_ref()) {
        entries.truncate(at);
    }
    let page: Vec<Value> = entries.iter().skip(first).take(limit).map(describe).collect();
    let mut response = json_response(json!(page).to_string());
    if from.is_none() && entries.len() < wanted {
        set_header(&mut response, "x-total-count", &entries.len().to_string());
    }
    if let Some(next) = entries.get(end) {
        // Renewing it ever more rarely finds a cycle of any length.
        let shown = shown.as_ref().filter(|_| !number.is_power_of_two());
        let shown = shown.unwrap_or(&entries[first].commit);
        let number = number.saturating_add(1);
        let from = &next.commit;
        // The link names the commit, because a branch can move between two pages.
        let route = format!("commits/{commit}?p={number}&limit={limit}&from={from}&shown={shown}");
        let url = client.url(&api_path(repository, &route))?;
        set_header(&mut response, "link", &format!("<{url}>; rel=\"next\""));
    }
    Ok(response)
}

pub(crate) fn parse_page(query: &str) -> HubResult<HistoryPage> {
    let number = |name: &str, default: usize| {
        let invalid = |_| HubError::bad_request(format!("{name} must be a number"));
        form_values(query, name).pop().map_or(Ok(default), |text| text.parse().map_err(invalid))
    };
    let commit = |name: &str| match form_values(query, name).pop() {
        Some(text) if !is_commit(&text) => {
            Err(HubError::bad_request(format!("{name} must be a commit's ID")))
        }
        text => Ok(text),
    };
    Ok(HistoryPage {
        number: number("p", 0)?,
        limit: number("limit", PAGE_COMMITS_MAX)?.clamp(1, PAGE_COMMITS_MAX),
        from: commit("from")?,
        shown: commit("shown")?,
    })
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
