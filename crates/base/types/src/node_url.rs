//! The URL of a node, `http://node1:9000`, and the shorter names that people call the node by.

/// `host:port` of a node's URL: what makes it that node, however it is spoken to.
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

/// Whether a node is called by its URL, by host and port, or by host.
#[must_use]
pub fn is_named(url: &str, name: &str) -> bool {
    [url, authority_of(url), host_of(url)].contains(&name)
}
