//! The entry points for `testbed/fuzz`. Release builds do not have them.

use holdfast_hub_format::HubTag;
use http::{HeaderMap, Method};

use crate::{client, info, pull::tags, range, route::RepoRoute, service};

/// Parses the parts of a request, and returns whether all are valid.
///
/// # Panics
/// If the route leaves its repository, or the range leaves the file.
pub fn parse_request(path: &str, range: &str, file_size: u64, body: &str) -> bool {
    let route = RepoRoute::parse(&Method::HEAD, path).inspect(|route| {
        let prefix = route.repository.prefix();
        assert!(prefix.matches('/').count() == 3 && !prefix.contains("/."), "{prefix}");
    });
    let range = range::select(range, file_size).inspect(|range| assert!(range.end <= file_size));
    service::requested_paths(body).is_ok() && route.is_some() && range.is_some()
}

/// Parses a model card, and returns whether it names a library.
pub fn parse_model_card(text: &str) -> bool {
    info::parse_card(text).library_name.is_some()
}

/// Returns whether the `Authorization` header has a bearer token.
pub fn parse_authorization(headers: &HeaderMap) -> bool {
    client::bearer_token(headers).is_some()
}

/// Parses a tag and its history, and returns whether the history has the tag's commit.
///
/// # Panics
/// If a commit, which becomes part of a key, is not hexadecimal.
pub fn parse_tag(body: &[u8], history: &str) -> bool {
    let own = HubTag::parse(body).map(|tag| tag.commit);
    let commits: Vec<_> = tags::parse_history(history).into_iter().map(|entry| entry.0).collect();
    for commit in commits.iter().chain(&own) {
        assert!(commit.bytes().all(|byte| byte.is_ascii_hexdigit()), "{commit}");
    }
    own.is_some_and(|own| commits.contains(&own))
}
