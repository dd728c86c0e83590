//! Parses the address to listen on.

use std::{
    fmt,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
};

use holdfast_node::failure::FatalError;

use crate::config::own_addresses::is_own;

/// The address of the listener when none is given.
pub(super) const DEFAULT: &str = ":9000";

/// An address to listen on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listen {
    /// The IP address; `None` for all addresses.
    pub ip: Option<IpAddr>,
    /// The port.
    pub port: u16,
}

impl Listen {
    /// Whether only this machine can reach the address.
    pub(super) fn is_loopback(self) -> bool {
        self.ip.is_some_and(|ip| ip.to_canonical().is_loopback())
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            Some(ip) => write!(f, "{}", SocketAddr::new(ip, self.port)),
            None => write!(f, ":{}", self.port),
        }
    }
}

/// Parses `HOST:PORT`, where the host is an IP address, a name of this machine, or empty.
///
/// # Errors
/// [`FatalError`] for any other form, and for a name that does not resolve to this machine.
pub(super) fn parse(text: &str) -> Result<Listen, FatalError> {
    let wrong = |why: &str| {
        FatalError::new(
            format!("invalid address {text}: {why}"),
            "use an address or host name of this machine and a port, such as 10.0.0.1:9000 or \
             [::1]:9000, or :9000 for all addresses",
        )
        .in_setting("HOLDFAST_ADDRESS")
    };
    let form = || wrong("it is not HOST:PORT");
    let (host, port) = text.rsplit_once(':').ok_or_else(form)?;
    let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(form)?;
    // IPv4 may have brackets too, so that one template fits both families.
    let bracketed = || host.strip_prefix('[')?.strip_suffix(']')?.parse::<IpAddr>().ok();
    let ip = match text.parse::<SocketAddr>().map(|address| address.ip()).ok().or_else(bracketed) {
        Some(ip) => Some(ip).filter(|ip| !ip.is_unspecified()),
        None if host.is_empty() => None,
        None if host.contains(':') => return Err(form()),
        None => Some(address_of(host).map_err(|why| wrong(&why))?),
    };
    Ok(Listen { ip, port })
}

/// Resolves a name to an address of this machine. IPv4 is preferred, because `localhost` also
/// resolves to `::1` while local clients connect to 127.0.0.1.
fn address_of(host: &str) -> Result<IpAddr, String> {
    let found = (host, 0).to_socket_addrs();
    let found = found.map_err(|error| format!("{host} does not resolve: {error}"))?;
    let own = found.map(|address| address.ip()).filter(|ip| is_own(*ip));
    own.min_by_key(IpAddr::is_ipv6).ok_or_else(|| format!("{host} resolves to another machine"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Addresses are accepted in every form that MinIO accepts. Malformed and unresolvable
    /// addresses are refused.
    #[test]
    fn addresses_and_names() {
        let ip = |text: &str| Some(text.parse::<IpAddr>().expect("an address"));
        for (text, ip) in [
            (":9001", None),
            ("0.0.0.0:9001", None),
            ("[::]:9001", None),
            ("10.0.0.1:9001", ip("10.0.0.1")),
            ("[10.0.0.1]:9001", ip("10.0.0.1")),
            ("[fd00::1]:9001", ip("fd00::1")),
            ("localhost:9001", ip("127.0.0.1")),
        ] {
            assert_eq!(parse(text), Ok(Listen { ip, port: 9001 }), "{text}");
        }
        // A name that is too long fails without a DNS query.
        let nobody = format!("{}:9001", "a".repeat(64));
        for (text, why) in [
            ("9001", "not HOST:PORT"),
            ("localhost", "not HOST:PORT"),
            ("localhost:0", "not HOST:PORT"),
            ("fd00::1:9001", "not HOST:PORT"),
            (&nobody, "does not resolve"),
        ] {
            let failure = parse(text).expect_err(text);
            assert!(failure.cause.contains(why), "{failure}");
        }
    }
}
