//! The hub's Xet services, whose formats are in `holdfast_hub_xet`. The hub stores plain objects,
//! and checks files only by their SHA-256.

pub(crate) mod download;

use holdfast_hub_format::Repository;
use serde_json::json;

use crate::{
    client::{HubClient, bearer_token},
    response::{HubResult, json_response, set_header},
    route::api_path,
};

/// How long a download uses its token before it asks again.
pub(crate) const READ_SECONDS: u64 = 3_600;

/// Tells a client to use Xet below `route` of a repository's API, with the token that it has.
pub(crate) fn describe_access(
    client: &HubClient,
    repository: &Repository,
    route: &str,
    seconds: u64,
) -> HubResult {
    let url = client.url(&api_path(repository, route))?;
    let token = bearer_token(&client.request.headers).filter(|_| client.access_key().is_some());
    let token = token.unwrap_or("anonymous");
    let expires_at = client.bucket.now_seconds() + seconds;
    let json = json!({ "casUrl": url, "accessToken": token, "exp": expires_at });
    let mut response = json_response(json.to_string());
    // Earlier clients read only the headers.
    set_header(&mut response, "x-xet-cas-url", &url);
    set_header(&mut response, "x-xet-access-token", token);
    set_header(&mut response, "x-xet-token-expiration", &expires_at.to_string());
    Ok(response)
}
