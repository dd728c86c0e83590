//! The entry points for `testbed/fuzz`. Release builds do not have them.

use std::time::Duration;

use holdfast_hub_format::Repository;
use holdfast_remote::{Connector, HttpClient};
use http::{HeaderMap, StatusCode};
use serde_json::Value;

use crate::{
    requests::{self, UpstreamError, UpstreamHub},
    revision,
};

/// Parses the headers and one entry of a listing. Returns true if the headers have a retry delay
/// and a link to the next page, and the entry is a valid file.
pub fn parse_listing(headers: &HeaderMap, entry: &Value) -> bool {
    let pause = requests::asked_pause(headers);
    let next = revision::next_query(headers);
    revision::parse_file(entry).is_some() && pause.is_some() && next.is_some()
}

/// Parses a document as a revision and as a list of refs, and returns whether it is both.
///
/// # Panics
/// If upstream's name or commit leads to keys outside one commit's directory.
pub fn parse_revision(requested: &str, document: &Value) -> bool {
    let repository = Repository::parse("o/m").expect("the name is valid");
    let found = sample_hub().parse_revision(&repository, requested, document).inspect(|found| {
        let path = format!("{}{}", found.id.prefix(), found.source.commit);
        assert!(path.matches('/').count() == 3 && !path.contains("/."), "{path}");
    });
    !revision::parse_refs(document).is_empty() && found.is_some()
}

/// Parses a response as a redirect and as a refusal, and returns whether it is both.
///
/// # Panics
/// If the redirect leaves HTTPS, or a CDN's error is taken as a refusal of the repository.
pub fn parse_refusal(status: StatusCode, headers: &HeaderMap) -> bool {
    let hub = sample_hub();
    let target = requests::redirect_target(&hub.base, headers)
        .inspect(|target| assert!(target.as_str().starts_with("https://")));
    let is_refused = |is_from_hub| {
        let error = hub.refusal(&hub.base, status, headers, is_from_hub);
        matches!(error, UpstreamError::Refused { .. })
    };
    assert_eq!(is_refused(false), status == StatusCode::TOO_MANY_REQUESTS);
    is_refused(true) && target.is_some()
}

/// The parsers read only its settings, so it never connects.
fn sample_hub() -> UpstreamHub {
    UpstreamHub {
        http: HttpClient::new(Connector::default()),
        base: "https://hub.test/a".parse().expect("the URL is valid"),
        token: None,
        url_setting: "URL",
        token_setting: "TOKEN",
        idle_max: Duration::ZERO,
        retries_max: 0,
        is_patient: false,
        note: |_| {},
    }
}
