//! The entry points for `testbed/fuzz`. Release builds do not have them.

use std::collections::BTreeMap;

use bytes::BytesMut;
use holdfast_hub_format::{HubTag, is_file_path, is_hex};
use holdfast_hub_xet::{chunk::CHUNK_BYTES_MAX, shard, xorb};
use http::{HeaderMap, Method};

use crate::{
    client, history, info,
    pull::tags,
    push::{
        changes::CommitChanges,
        forms::{MoveForm, NameForm, SettingsForm, SquashForm},
        gitignore::IgnoreRules,
        route::PushRoute,
    },
    range,
    route::RepoRoute,
    service,
};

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

/// Parses the path of a push, its commit and its `.gitignore`, and returns whether all are valid.
///
/// # Panics
/// If the route or a file leaves its repository.
pub fn parse_push(path: &str, commit: &[u8], gitignore: &str) -> bool {
    let route = [Method::POST, Method::PUT, Method::DELETE]
        .iter()
        .find_map(|it| PushRoute::parse(it, path));
    if let Some(PushRoute::Repository(repository, _)) = &route {
        let prefix = repository.prefix();
        assert!(prefix.matches('/').count() == 3 && !prefix.contains("/."), "{prefix}");
    }
    let mut files = BTreeMap::new();
    let applied = CommitChanges::parse(commit).and_then(|it| it.apply(&mut files, BTreeMap::new()));
    assert!(files.iter().all(|(path, file)| is_file_path(path) && file.has_valid_hashes()));
    let excluded = IgnoreRules::parse(gitignore).map(|rules| rules.excludes(path));
    route.is_some() && applied.is_ok() && excluded.is_ok()
}

/// Parses the body of a request about a whole repository in each form, and the query of a page of
/// commits. Returns whether the query and one of the forms are valid.
///
/// # Panics
/// If a name leaves its repository, or a page is empty.
pub fn parse_housekeeping(body: &[u8], query: &str) -> bool {
    let mut names = Vec::new();
    if let Ok(form) = serde_json::from_slice::<NameForm>(body) {
        names.extend(form.is_private().and_then(|_| form.repository(Some("caller"))));
    }
    if let Ok(Ok(both)) = serde_json::from_slice::<MoveForm>(body).map(|it| it.repositories()) {
        names.extend(<[_; 2]>::from(both));
    }
    for prefix in names.iter().map(holdfast_hub_format::Repository::prefix) {
        assert!(prefix.matches('/').count() == 3 && !prefix.contains("/."), "{prefix}");
    }
    let settings = serde_json::from_slice::<SettingsForm>(body).map(|it| it.is_private());
    let message = serde_json::from_slice::<SquashForm>(body).map(SquashForm::message);
    let page = history::parse_page(query).inspect(|page| assert!(page.limit > 0));
    let has_value = matches!(settings, Ok(Ok(Some(_)))) || matches!(message, Ok(Ok(Some(_))));
    page.is_ok() && (has_value || !names.is_empty())
}

/// Returns whether a xorb consists of valid chunks.
///
/// # Panics
/// If a chunk exceeds its limit.
pub fn parse_xorb(bytes: &[u8]) -> bool {
    let mut received = BytesMut::from(bytes);
    loop {
        match xorb::take_chunk(&mut received) {
            Ok(Some(chunk)) => assert!((1..=CHUNK_BYTES_MAX).contains(&chunk.len())),
            end => return end.is_ok() && received.is_empty(),
        }
    }
}

/// Returns whether a shard is valid for xorbs that have two chunks of 10 bytes.
///
/// # Panics
/// If a hash, which becomes part of a key, is not hexadecimal, or a term leaves its xorb.
pub fn parse_shard(bytes: &[u8]) -> bool {
    let Ok(shard::XetShard { files, .. }) = shard::parse(bytes) else { return false };
    assert!(files.iter().all(|file| is_hex(&file.sha256, 64)));
    files.iter().flat_map(|file| &file.terms).all(|term| {
        assert!(is_hex(&term.xorb, 64));
        term.locate(&[10, 20]).inspect(|range| assert!(range.end <= 20)).is_some()
    })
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
