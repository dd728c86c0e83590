//! Finds the real client address and scheme of a request that came through trusted proxies.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

use holdfast_iam::IpNetwork;
use http::{HeaderMap, request::Parts};

use crate::activity::ClientAddress;

/// The header to which each proxy appends the address from which it received the request.
const FORWARDED_FOR: &str = "x-forwarded-for";

/// The scheme by which a proxy received the request.
const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// The proxies whose `X-Forwarded-*` headers are trusted. These headers are ignored from any other
/// peer, because a client can forge them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<IpNetwork>);

impl TrustedProxies {
    /// Parses a comma-separated list of addresses and networks.
    ///
    /// # Errors
    /// The first entry that is neither an address nor a network.
    pub fn read(text: &str) -> Result<Self, &str> {
        let all = text.split(',').map(str::trim).filter(|one| !one.is_empty());
        all.map(|one| IpNetwork::read(one).ok_or(one)).collect::<Result<_, _>>().map(Self)
    }

    /// Replaces the request's client address with the address that the trusted proxies report, and
    /// returns whether that client used TLS. `is_tls` says whether the connection to this node uses
    /// TLS.
    pub fn resolve_client(&self, parts: &mut Parts, is_tls: bool) -> bool {
        let Some(ClientAddress(address)) = parts.extensions.get_mut() else { return is_tls };
        if !self.trusts(*address) {
            return is_tls;
        }
        let (client, hops) = self.client_of(*address, &parts.headers);
        *address = client;
        // Each trusted proxy appends or sets at most one entry of `X-Forwarded-Proto`. Any entries
        // before those of the proxies came from the client, and are ignored.
        let mut schemes = entries(&parts.headers, FORWARDED_PROTO).take(hops.max(1)).peekable();
        match schemes.peek() {
            Some(_) => schemes.all(|scheme| scheme.trim().eq_ignore_ascii_case("https")),
            None => is_tls,
        }
    }

    /// Starts at the connection's peer, and follows `X-Forwarded-For` backwards while the address
    /// is a trusted proxy. Returns the client and the number of proxies. If an entry on the way
    /// cannot be parsed, the whole header is ignored. Entries before an untrusted address may be
    /// forged, so they are not read.
    fn client_of(&self, connection: IpAddr, headers: &HeaderMap) -> (IpAddr, usize) {
        let mut forwarded = entries(headers, FORWARDED_FOR);
        let mut client = connection;
        let mut hops = 0;
        while self.trusts(client) {
            match forwarded.next().map(address_of) {
                Some(Some(before)) => client = before,
                Some(None) => return (connection, 0),
                None => break,
            }
            hops += 1;
        }
        (client, hops)
    }

    fn trusts(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.has(address))
    }
}

/// The comma-separated entries of a header, the last one first.
fn entries<'h>(headers: &'h HeaderMap, name: &'static str) -> impl Iterator<Item = &'h str> {
    let lines = headers.get_all(name).iter().rev();
    // Decode each entry by itself, so that a client's bytes cannot hide what a proxy has appended.
    let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    entries.map(|entry| str::from_utf8(entry).unwrap_or_default())
}

impl fmt::Display for TrustedProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&all.join(","))
    }
}

/// Parses an address, with or without the port that some proxies add.
fn address_of(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip());
    text.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: only a trusted proxy can say that a client used TLS, or that it did not. Method:
    /// requests that came through zero, one or two proxies, some with entries that the client
    /// added.
    #[test]
    fn forwarded_proto_counts_only_from_trusted_proxies() {
        let proxies = TrustedProxies::read("10.0.0.0/8").expect("a network");
        for (peer, is_tls, forwarded_for, proto, expected) in [
            ("10.0.0.1", false, "203.0.113.9", "https", true),
            ("10.0.0.1", false, "", "HTTPS", true),
            ("10.0.0.1", true, "203.0.113.9", "http", false),
            ("10.0.0.1", true, "203.0.113.9", "", true),
            ("10.0.0.1", false, "203.0.113.9", "", false),
            ("10.0.0.1", false, "203.0.113.9", "https, http", false),
            ("10.0.0.1", false, "203.0.113.9", "http, https", true),
            ("10.0.0.1", false, "203.0.113.9, 10.0.0.2", "http, https", false),
            ("10.0.0.1", false, "203.0.113.9, 10.0.0.2", "https", true),
            ("192.0.2.1", false, "203.0.113.9", "https", false),
            ("192.0.2.1", true, "203.0.113.9", "http", true),
        ] {
            let address = ClientAddress(peer.parse().expect("an address"));
            let mut request = http::Request::get("/").extension(address);
            for (name, value) in [(FORWARDED_FOR, forwarded_for), (FORWARDED_PROTO, proto)] {
                if !value.is_empty() {
                    request = request.header(name, value);
                }
            }
            let (mut parts, ()) = request.body(()).expect("a request").into_parts();
            let found = proxies.resolve_client(&mut parts, is_tls);
            assert_eq!(found, expected, "{peer} {forwarded_for:?} {proto:?}");
        }
    }

    /// Goal: only a trusted proxy can set the client's address. Method: headers that came through
    /// zero, one or two proxies, and entries that clients forged or broken proxies wrote.
    #[test]
    fn trusted_proxies_say_who_it_is() {
        let proxies = TrustedProxies::read("10.0.0.0/8, 2001:db8::7").expect("networks");
        for (connection, lines, client) in [
            ("10.0.0.1", &["203.0.113.9"][..], "203.0.113.9"),
            ("10.0.0.1", &["203.0.113.9, 10.0.0.2"], "203.0.113.9"),
            ("10.0.0.1", &["192.0.2.1", "203.0.113.9:4711,10.0.0.2"], "203.0.113.9"),
            ("10.0.0.1", &["made up, 203.0.113.9"], "203.0.113.9"),
            ("10.0.0.1", &["é, 203.0.113.9"], "203.0.113.9"),
            ("::ffff:10.0.0.1", &["2001:db8::9"], "2001:db8::9"),
            ("2001:db8::7", &["[2001:db8::9]:80"], "2001:db8::9"),
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            ("10.0.0.1", &["unknown"], "10.0.0.1"),
            ("10.0.0.1", &["203.0.113.9, unknown, 10.0.0.2"], "10.0.0.1"),
            ("10.0.0.1", &[""], "10.0.0.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("192.0.2.1", &["203.0.113.9"], "192.0.2.1"),
            ("2001:db8::8", &["203.0.113.9"], "2001:db8::8"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append(FORWARDED_FOR, line.parse().expect("a value"));
            }
            let (found, _) = proxies.client_of(connection.parse().expect("an address"), &headers);
            assert_eq!(found.to_string(), client, "{connection} {lines:?}");
        }
        assert_eq!(proxies.to_string(), "10.0.0.0/8,2001:db8::7/128");
        assert_eq!(TrustedProxies::read("10.0.0.1, balancer"), Err("balancer"));
        assert_eq!(TrustedProxies::read(""), Ok(TrustedProxies::default()));
    }
}
