//! The entry points for `testbed/fuzz`. Release builds do not have them.

use http::Method;

use crate::{info, range, route::RepoRoute, service};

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
