//! The server that a URL names.

use std::fmt;

use http::Uri;

/// The scheme, host and port of a URL. Errors show only this, because a path may hold a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UrlOrigin {
    pub(crate) has_tls: bool,
    /// In lower case, and without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl UrlOrigin {
    /// `None` unless the URL is HTTP or HTTPS, with a host and a valid port.
    pub(crate) fn of(url: &Uri) -> Option<Self> {
        let (has_tls, default_port) = match url.scheme_str()? {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return None,
        };
        let host = url.host().filter(|host| !host.is_empty())?;
        // `Uri::port` does not tell an invalid port from a missing one.
        let port = match url.authority()?.as_str().rsplit('@').next()?.strip_prefix(host)? {
            "" | ":" => default_port,
            _ => url.port_u16()?,
        };
        Some(Self { has_tls, host: host.trim_matches(['[', ']']).to_ascii_lowercase(), port })
    }
}

impl fmt::Display for UrlOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}
