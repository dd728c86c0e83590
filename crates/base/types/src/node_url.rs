//! The parts of a node's URL, such as `http://node1:9000`, which also serve as short names for it.

/// The suffix of the placeholder URL for a node that has not reported its new address yet. Such a
/// host never resolves (RFC 6761).
pub const UNKNOWN_HOST_SUFFIX: &str = ".address-unknown.invalid:9000";

/// The `host:port` of a node's URL, which identifies the node regardless of the scheme.
#[must_use]
pub fn authority_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, authority)| authority)
}

/// The host of a node's URL, without scheme and port.
#[must_use]
pub fn host_of(url: &str) -> &str {
    let authority = authority_of(url);
    authority.rsplit_once(':').map_or(authority, |(host, _)| host)
}

/// Whether `name` is the node's URL, its `host:port` or its host.
#[must_use]
pub fn is_named(url: &str, name: &str) -> bool {
    [url, authority_of(url), host_of(url)].contains(&name)
}
