//! Parses and normalizes the address of one drive, which is a URL or a local path.

use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
};

pub use holdfast_types::node_url::authority_of;
pub(crate) use holdfast_types::node_url::host_of;

use crate::error::PlacementError;

/// The port of a node whose URL names none: the default of `--address`.
pub(crate) const DEFAULT_PORT: u16 = 9000;

/// The length limit of a path: Linux's `PATH_MAX`, minus space for the names of a drive's files.
pub(crate) const PATH_BYTES_MAX: usize = 3_072;

/// The address of a drive: its node and its directory there.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    /// `http://host:port`, or `https://host:port` with TLS. The host is in lower case, and the port
    /// is always present. `None` stands for this node, in a single-node cluster.
    pub node: Option<String>,
    /// The directory, without a trailing slash. It is absolute if there is a node URL.
    pub path: String,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.node.as_deref().unwrap_or_default())?;
        f.write_str(&self.path)
    }
}

impl Endpoint {
    /// Parses `http://host[:port]/path`, `https://host[:port]/path` or a path. Ranges must already
    /// have been expanded.
    ///
    /// # Errors
    /// [`PlacementError`], which names the invalid part.
    pub fn parse(argument: &str) -> Result<Self, PlacementError> {
        let Some((scheme, rest)) = argument.split_once("://") else {
            return Ok(Self { node: None, path: parse_path(argument, argument)? });
        };
        let Some(scheme) = Scheme::parse(scheme) else {
            let (argument, scheme) = (argument.to_owned(), scheme.to_owned());
            return Err(PlacementError::Scheme { argument, scheme });
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let node = parse_authority(scheme, authority).ok_or_else(|| PlacementError::Host {
            argument: argument.to_owned(),
            host: authority.to_owned(),
        })?;
        if path.contains(['?', '#']) {
            let cause = "the path is followed by a query or fragment";
            return Err(PlacementError::Path { argument: argument.to_owned(), cause });
        }
        Ok(Self { node: Some(node), path: parse_path(argument, path)? })
    }
}

/// The scheme of a node's URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Scheme {
    /// Without TLS.
    #[default]
    Http,
    /// Over TLS.
    Https,
}

impl Scheme {
    /// Its name in URLs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    /// The scheme of a node's URL.
    #[must_use]
    pub fn of_url(url: &str) -> Option<Self> {
        url.split_once("://").and_then(|(scheme, _)| Self::parse(scheme))
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Http, Self::Https].into_iter().find(|it| text.eq_ignore_ascii_case(it.name()))
    }
}

/// Turns `host[:port]` into a node's canonical URL. `None` if it is malformed.
pub(crate) fn parse_authority(scheme: Scheme, authority: &str) -> Option<String> {
    let (host, port) = match authority.rsplit_once(':') {
        // A colon inside brackets belongs to an IPv6 address.
        Some((host, port)) if !port.ends_with(']') => (host, parse_port(port)?),
        _ => (authority, DEFAULT_PORT),
    };
    let host = host.to_ascii_lowercase();
    is_host(&host).then(|| format!("{}://{host}:{port}", scheme.name()))
}

/// Parses a port from 1 to 65535, without a sign or leading zeros.
fn parse_port(text: &str) -> Option<u16> {
    let port: u16 = text.parse().ok()?;
    (port > 0 && text == port.to_string()).then_some(port)
}

/// Whether `host` is an RFC 1123 name, an IPv4 address, or an IPv6 address in brackets.
fn is_host(host: &str) -> bool {
    if let Some(inside) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return inside.parse::<Ipv6Addr>().is_ok();
    }
    let numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    if numeric {
        return host.parse::<Ipv4Addr>().is_ok();
    }
    host.len() <= 253 && host.split('.').all(is_label)
}

/// Whether `label` is valid in a host name. RFC 1123 does not allow underscores, but container
/// networks use them.
fn is_label(label: &str) -> bool {
    let letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let edges = !label.starts_with('-') && !label.ends_with('-');
    !label.is_empty() && label.len() <= 63 && edges && label.bytes().all(letter)
}

/// Returns a directory's path without a trailing slash. Rejects empty, `.` and `..` components,
/// except for the `./` at the start of a relative path.
fn parse_path(argument: &str, path: &str) -> Result<String, PlacementError> {
    let refuse = |cause| Err(PlacementError::Path { argument: argument.to_owned(), cause });
    let is_url = argument.len() != path.len();
    let path = path.strip_suffix('/').unwrap_or(path);
    // A relative path may begin with a dot.
    let components = path.strip_prefix("./").filter(|_| !is_url).unwrap_or(path);
    let components = components.strip_prefix('/').unwrap_or(components);
    if components.is_empty() {
        return refuse("the path does not name a directory");
    }
    if path.len() > PATH_BYTES_MAX {
        return refuse("the path is too long");
    }
    if path.chars().any(char::is_control) {
        return refuse("the path has a control character");
    }
    if components.split('/').any(|part| part.is_empty() || part == "." || part == "..") {
        return refuse("the path has an empty, `.` or `..` component");
    }
    Ok(path.to_owned())
}

/// Whether `path` is an absolute path in the form that [`Endpoint::parse`] gives.
pub(crate) fn is_absolute_path(path: &str) -> bool {
    path.starts_with('/') && parse_path(path, path).is_ok_and(|parsed| parsed == path)
}

/// Whether `url` is a node's URL in the form that [`Endpoint::parse`] gives.
pub(crate) fn is_node_url(url: &str) -> bool {
    let parsed = Scheme::of_url(url).and_then(|it| parse_authority(it, authority_of(url)));
    parsed.is_some_and(|parsed| parsed == url)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Different spellings of a drive's address are normalised to one.
    #[test]
    fn endpoints_are_read_into_one_form() {
        let vectors = [
            ("http://a:9001/d", Some("http://a:9001"), "/d"),
            ("HTTP://Node-1.Example/mnt/d1/", Some("http://node-1.example:9000"), "/mnt/d1"),
            ("http://10.0.0.1:1/d", Some("http://10.0.0.1:1"), "/d"),
            ("http://[::1]/d", Some("http://[::1]:9000"), "/d"),
            ("http://[fe80::1]:9001/d", Some("http://[fe80::1]:9001"), "/d"),
            ("HTTPS://n1/d", Some("https://n1:9000"), "/d"),
            ("http://my_host/d d", Some("http://my_host:9000"), "/d d"),
            ("/mnt/d", None, "/mnt/d"),
            ("./data/d1", None, "./data/d1"),
            ("data", None, "data"),
        ];
        for (argument, node, path) in vectors {
            let endpoint = Endpoint::parse(argument).expect(argument);
            assert_eq!((endpoint.node.as_deref(), &endpoint.path[..]), (node, path));
            assert_eq!(Endpoint::parse(&endpoint.to_string()), Ok(endpoint));
        }
    }

    /// Each kind of invalid endpoint has its own error.
    #[test]
    fn what_names_no_drive_is_refused() {
        let vectors = [
            ("s3://a/d", "Scheme"),
            ("http:///d", "Host"),
            ("http://a:/d", "Host"),
            ("http://a:0/d", "Host"),
            ("http://a:65536/d", "Host"),
            ("http://a:09/d", "Host"),
            ("http://user@a/d", "Host"),
            ("http://-a/d", "Host"),
            ("http://a..b/d", "Host"),
            ("http://256.1.1.1/d", "Host"),
            ("http://[::g]/d", "Host"),
            ("http://::1/d", "Host"),
            ("http://a?x/d", "Host"),
            ("http://a", "Path"),
            ("http://a/", "Path"),
            ("http://a/d?x=1", "Path"),
            ("http://a/b//d", "Path"),
            ("http://a/../d", "Path"),
            ("http://a/./d", "Path"),
            ("/", "Path"),
            ("", "Path"),
            (".", "Path"),
            ("./", "Path"),
            ("../d", "Path"),
            ("/d\n", "Path"),
        ];
        for (argument, variant) in vectors {
            let error = Endpoint::parse(argument).expect_err(argument);
            assert!(format!("{error:?}").starts_with(variant), "{argument}: {error:?}");
        }
        let long = format!("/{}", "d".repeat(PATH_BYTES_MAX));
        assert!(matches!(Endpoint::parse(&long), Err(PlacementError::Path { .. })));
    }
}
