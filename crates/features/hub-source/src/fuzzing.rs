//! The entry point for `testbed/fuzz`. Release builds do not have it.

use http::HeaderMap;
use serde_json::Value;

use crate::{requests, revision};

/// Parses the headers and one entry of a listing. Returns true if the headers have a retry delay
/// and a link to the next page, and the entry is a valid file.
pub fn parse_listing(headers: &HeaderMap, entry: &Value) -> bool {
    let pause = requests::asked_pause(headers);
    let next = revision::next_query(headers);
    revision::parse_file(entry).is_some() && pause.is_some() && next.is_some()
}
