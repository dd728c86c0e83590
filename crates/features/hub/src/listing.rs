//! Lists the repositories that the caller may list.
//!
//! The hub finds the names itself, because a policy for `models/team/*` does not allow a listing of
//! `models/`. It shows a name only after the caller's own listing of that repository has succeeded.

use holdfast_hub_format::{
    HubListing, HubReader as _, RepoKind, RepoStore, RepositoryView, list_repository_names,
    view_repository,
};
use holdfast_macros::dyn_async;
use serde_json::{Value, json};

use crate::{
    client::HubClient,
    history::format_time,
    response::{HubError, HubResult, is_hidden, json_response},
    route::form_values,
};

/// The most repositories in a response, which has no further pages.
const LISTED_MAX: usize = 10_000;

/// Any other parameter selects or sorts by something that the hub does not know.
const PARAMETERS: [&str; 7] = ["author", "search", "limit", "full", "config", "cardData", "expand"];

#[dyn_async]
pub(crate) async fn list(client: &HubClient, kind: RepoKind) -> HubResult {
    let query = client.request.uri.query().unwrap_or_default();
    let mut names = query.split('&').filter_map(|pair| Some(pair.split_once('=')?.0));
    if let Some(name) = names.find(|name| !PARAMETERS.contains(name)) {
        let message = format!("this hub lists by author and search only, not by {name}");
        return Err(HubError::bad_request(message));
    }
    let value = |name| form_values(query, name).pop();
    let search = value("search").unwrap_or_default().to_ascii_lowercase();
    let limit = value("limit").map_or(Ok(usize::MAX), |it| it.parse());
    let limit = limit.map_err(|_| HubError::bad_request("limit must be a number"))?;
    let found = find(client, kind, value("author").as_deref(), &search, limit).await?;
    let describe = |view: &RepositoryView| {
        let id = view.repository.to_string();
        let author = id.split_once('/').map_or("_", |(owner, _)| owner);
        json!({ "id": id, "author": author, "private": view.private, "tags": [] })
    };
    Ok(json_response(found.iter().map(describe).collect::<Value>().to_string()))
}

/// The repositories of all kinds with their sizes, for `hf repos ls`.
#[dyn_async]
pub(crate) async fn list_with_sizes(client: &HubClient, owner: Option<&str>) -> HubResult {
    let mut listed = Vec::new();
    for kind in RepoKind::ALL {
        for view in find(client, kind, owner, "", usize::MAX).await? {
            let mut listing = HubListing::new(client, view.repository.prefix());
            let mut bytes = 0;
            let mut updated = format_time(0);
            while let Some(object) = listing.next_entry().await? {
                bytes += object.size;
                updated = updated.max(object.modified);
            }
            listed.push(json!({
                "id": view.repository.to_string(),
                "type": kind.plural().trim_end_matches('s'),
                "updatedAt": updated,
                "visibility": if view.private { "private" } else { "public" },
                "storage": bytes,
            }));
        }
    }
    Ok(json_response(json!(listed).to_string()))
}

/// Up to `limit` repositories whose names in lower case contain `search`.
#[dyn_async]
async fn find(
    client: &HubClient,
    kind: RepoKind,
    owner: Option<&str>,
    search: &str,
    limit: usize,
) -> HubResult<Vec<RepositoryView>> {
    let prefix =
        format!("{}/{}", kind.plural(), owner.map(|it| [it, "/"].concat()).unwrap_or_default());
    let query = [("list-type", "2"), ("max-keys", "0"), ("prefix", prefix.as_str())];
    let may_list_all = match client.get("", &query).await {
        Err(error) if error.has_code("NoSuchBucket") => return Ok(Vec::new()),
        Err(error) if is_hidden(&error) => false,
        listed => listed.map(|_| true)?,
    };
    if !may_list_all && client.access_key().is_none() {
        let message = "listing needs s3:ListBucket; set HF_TOKEN from `adminctl hub token`";
        return Err(HubError::forbidden(message.to_owned()));
    }
    let mut found = Vec::new();
    for repository in &list_repository_names(&*client.bucket, kind, owner).await? {
        if found.len() >= limit {
            break;
        }
        // Asking the policies first keeps a denial for every other model out of the audit log.
        if repository.to_string().to_ascii_lowercase().contains(search)
            && (may_list_all || client.may("s3:GetObject", &repository.tag_key("main")).await?)
        {
            match view_repository(RepoStore { store: client, repository }).await {
                Err(error) if is_hidden(&error) => {}
                view => found.extend(view?),
            }
        }
        if found.len() > LISTED_MAX {
            let message = format!("there are more than {LISTED_MAX}; name an author or a limit");
            return Err(HubError::bad_request(message));
        }
    }
    Ok(found)
}
