//! Finds the address and the scheme of a client behind proxies.
//!
//! Only a trusted proxy can replace the connection's address and scheme. Anything else that headers
//! say about them is a *claim*. A claim may be forged, but it may also come from a proxy that would
//! otherwise lend its own address to every client. So a request must be allowed both with and
//! without each claim (INV-GATE-6).

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

use holdfast_iam::{IpNetwork, UNKNOWN_ADDRESS};
use http::{HeaderMap, request::Parts};

use crate::activity::ClientAddress;

/// The header to which each proxy appends the address from which it received the request.
const FORWARDED_FOR: &str = "x-forwarded-for";

/// The scheme by which a proxy received the request.
const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// RFC 7239's header, with the parameters `for` and `proto`.
const FORWARDED: &str = "forwarded";

const REAL_IP: &str = "x-real-ip";

/// ingress-nginx moves the `X-Forwarded-For` that it receives to this header.
const ORIGINAL_FORWARDED_FOR: &str = "x-original-forwarded-for";

/// The most claimed addresses that policies are evaluated for. Any more count as unknown.
const CLAIMS_MAX: usize = 8;

/// The proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` are trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<IpNetwork>);

/// Where a request comes from.
#[derive(Debug, Clone, Default)]
pub struct ClientOrigin {
    /// The other end of the connection, or the client that trusted proxies report.
    pub(crate) address: Option<IpAddr>,
    /// Whether that client used TLS, and nothing claims otherwise.
    pub(crate) is_tls: bool,
    /// Other addresses that the client may have; `None` for an entry that is not an address.
    claimed: Vec<Option<IpAddr>>,
    /// Whether `is_tls` is false only because of a claim.
    is_plain_by_claim: bool,
}

/// One combination of an address and a scheme that may be the client's.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PossibleOrigin {
    /// `None` if it is unknown.
    address: Option<IpAddr>,
    pub(crate) is_tls: bool,
}

impl TrustedProxies {
    /// Parses a comma-separated list of addresses and networks.
    ///
    /// # Errors
    /// The first entry that is neither an address nor a network.
    pub fn read(text: &str) -> Result<Self, &str> {
        let all = text.split(',').map(str::trim).filter(|one| !one.is_empty());
        all.map(|one| IpNetwork::read(one).ok_or(one)).collect::<Result<_, _>>().map(Self)
    }

    /// Finds a request's origin, and replaces its [`ClientAddress`] with the address that the
    /// trusted proxies report. `is_tls` says whether the connection to this node uses TLS.
    pub fn resolve_client(&self, parts: &mut Parts, mut is_tls: bool) -> ClientOrigin {
        let headers = &parts.headers;
        let Some(ClientAddress(client)) = parts.extensions.get_mut() else {
            return ClientOrigin { is_tls, ..ClientOrigin::default() };
        };
        let is_trusted = self.trusts(*client);
        let mut chain = entries(headers, FORWARDED_FOR).map(address_of).peekable();
        let mut hops = 0;
        while let Some(Some(before)) = chain.next_if(|it| it.is_some() && self.trusts(*client)) {
            *client = before;
            hops += 1;
        }
        // Each trusted proxy appends or sets at most one entry of `X-Forwarded-Proto`.
        let mut schemes = entries(headers, FORWARDED_PROTO).take(hops.max(1)).peekable();
        if is_trusted && schemes.peek().is_some() {
            is_tls = schemes.all(is_https);
        }
        let mut schemes = entries(headers, FORWARDED_PROTO).chain(parameters(headers, "proto"));
        let is_plain_by_claim = is_tls && !schemes.all(is_https);
        let others = entries(headers, REAL_IP)
            .chain(entries(headers, ORIGINAL_FORWARDED_FOR))
            .chain(parameters(headers, "for"));
        let address = client.to_canonical();
        ClientOrigin {
            address: Some(address),
            is_tls: is_tls && !is_plain_by_claim,
            claimed: self.other_clients(address, chain.chain(others.map(address_of))),
            is_plain_by_claim,
        }
    }

    /// The distinct claims that name neither `client` nor a trusted proxy.
    fn other_clients(
        &self,
        client: IpAddr,
        claims: impl Iterator<Item = Option<IpAddr>>,
    ) -> Vec<Option<IpAddr>> {
        let mut found = Vec::new();
        for claim in claims {
            if claim.is_some_and(|it| it == client || self.trusts(it)) || found.contains(&claim) {
                continue;
            }
            if found.len() == CLAIMS_MAX {
                return vec![None];
            }
            found.push(claim);
        }
        found
    }

    fn trusts(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.has(address))
    }
}

impl fmt::Display for TrustedProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&all.join(","))
    }
}

impl ClientOrigin {
    /// The same scheme, for a client that certainly has this address.
    pub(crate) fn at(&self, address: IpAddr) -> Self {
        Self { address: Some(address), claimed: Vec::new(), ..*self }
    }

    /// Every possible origin, except the one that `address` and `is_tls` describe.
    pub(crate) fn alternatives(&self) -> impl Iterator<Item = PossibleOrigin> {
        let schemes = std::iter::once(self.is_tls).chain(self.is_plain_by_claim.then_some(true));
        let with_scheme = move |is_tls: bool| {
            self.addresses().map(move |address| PossibleOrigin { address, is_tls })
        };
        schemes.flat_map(with_scheme).skip(1)
    }

    /// Explains to a refused client how the claims have counted; `None` without claims.
    pub(crate) fn describe_claims(&self) -> Option<String> {
        let addresses = (!self.claimed.is_empty()).then(|| {
            let all: Vec<String> = self.addresses().map(source_ip).collect();
            format!(
                "the request was forwarded, so each of its addresses ({}) must be allowed, unless \
                 the proxies are in HOLDFAST_TRUSTED_PROXIES and send X-Forwarded-For",
                all.join(", ")
            )
        });
        let scheme = "a proxy received the request without TLS; use HTTPS to the proxy";
        let scheme = self.is_plain_by_claim.then(|| scheme.to_owned());
        addresses.into_iter().chain(scheme).reduce(|first, second| format!("{first}; {second}"))
    }

    fn addresses(&self) -> impl Iterator<Item = Option<IpAddr>> {
        std::iter::once(self.address).chain(self.claimed.iter().copied())
    }
}

impl PossibleOrigin {
    /// The value of `aws:SourceIp`.
    pub(crate) fn source_ip(self) -> String {
        source_ip(self.address)
    }
}

fn source_ip(address: Option<IpAddr>) -> String {
    address.map_or_else(|| UNKNOWN_ADDRESS.to_owned(), |address| address.to_string())
}

/// The entries of a header that are not empty, the last one first. Quotes do not protect a
/// separator, and each entry is decoded by itself, so that a client's bytes cannot hide what a
/// proxy has appended.
fn entries<'h>(headers: &'h HeaderMap, name: &'static str) -> impl Iterator<Item = &'h str> {
    let lines = headers.get_all(name).iter().rev();
    let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| matches!(byte, b',' | b';')));
    let entries = entries.map(|entry| str::from_utf8(entry).unwrap_or(UNKNOWN_ADDRESS).trim());
    entries.filter(|entry| !entry.is_empty())
}

/// The values of one parameter of `Forwarded`.
fn parameters<'h>(headers: &'h HeaderMap, name: &'static str) -> impl Iterator<Item = &'h str> {
    entries(headers, FORWARDED).filter_map(move |pair| {
        let (found, value) = pair.split_once('=')?;
        found.eq_ignore_ascii_case(name).then(|| value.trim_matches('"'))
    })
}

fn is_https(scheme: &str) -> bool {
    scheme.eq_ignore_ascii_case("https")
}

/// Parses an address, with or without the brackets and the port that some proxies add.
fn address_of(text: &str) -> Option<IpAddr> {
    let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip());
    let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse::<IpAddr>().ok().or_else(with_port)?;
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUSTED: &str = "10.0.0.0/8, 2001:db8::7";

    fn resolve(peer: &str, is_tls: bool, headers: &[(&str, &str)]) -> ClientOrigin {
        let address = ClientAddress(peer.parse().expect("an address"));
        let mut request = http::Request::get("/").extension(address);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (mut parts, ()) = request.body(()).expect("a request").into_parts();
        TrustedProxies::read(TRUSTED).expect("networks").resolve_client(&mut parts, is_tls)
    }

    /// Goal: only a trusted proxy can say that a client used TLS, and anyone that it did not.
    /// Method: requests that came through zero, one or two proxies, some with entries that the
    /// client added.
    #[test]
    fn only_trusted_proxies_can_report_tls() {
        for (peer, is_tls, forwarded_for, proto, expected) in [
            ("10.0.0.1", false, "203.0.113.9", "https", true),
            ("10.0.0.1", false, "", "HTTPS", true),
            ("10.0.0.1", true, "203.0.113.9", "http", false),
            ("10.0.0.1", true, "203.0.113.9", "", true),
            ("10.0.0.1", false, "203.0.113.9", "", false),
            ("10.0.0.1", false, "203.0.113.9", "https, http", false),
            ("10.0.0.1", false, "203.0.113.9", "http, https", false),
            ("10.0.0.1", false, "203.0.113.9, 10.0.0.2", "http, https", false),
            ("10.0.0.1", false, "203.0.113.9, 10.0.0.2", "https", true),
            ("192.0.2.1", false, "203.0.113.9", "https", false),
            ("192.0.2.1", true, "203.0.113.9", "http", false),
            ("192.0.2.1", true, "203.0.113.9", "https", true),
        ] {
            let headers = [(FORWARDED_FOR, forwarded_for), (FORWARDED_PROTO, proto)];
            let found = resolve(peer, is_tls, &headers).is_tls;
            assert_eq!(found, expected, "{peer} {forwarded_for:?} {proto:?}");
        }
        let origin = resolve("192.0.2.1", true, &[(FORWARDED, "for=192.0.2.1;Proto=http")]);
        let others: Vec<bool> = origin.alternatives().map(|it| it.is_tls).collect();
        assert_eq!((origin.is_tls, others), (false, vec![true]));
    }

    #[test]
    fn requests_on_behalf_of_a_client_keep_its_forwarding_headers() {
        for name in [FORWARDED_FOR, FORWARDED_PROTO, FORWARDED, REAL_IP, ORIGINAL_FORWARDED_FOR] {
            assert!(crate::activity::FORWARDING_HEADERS.contains(&name), "{name}");
        }
    }

    /// Goal: every address that may be the client's is found. Method: each header, from trusted
    /// and other peers, with entries that are not addresses, and with too many.
    #[test]
    fn unverified_addresses_are_alternatives() {
        let many: Vec<String> = (0..=CLAIMS_MAX).map(|last| format!("198.51.100.{last}")).collect();
        let many = many.join(",");
        for (peer, name, value, expected) in [
            ("192.0.2.1", FORWARDED_FOR, "203.0.113.9", "203.0.113.9"),
            ("192.0.2.1", FORWARDED_FOR, "192.0.2.2, 203.0.113.9", "203.0.113.9 192.0.2.2"),
            ("192.0.2.1", FORWARDED_FOR, "::ffff:192.0.2.1, 10.0.0.2,", ""),
            ("192.0.2.1", FORWARDED_FOR, many.as_str(), "unknown"),
            ("192.0.2.1", ORIGINAL_FORWARDED_FOR, "203.0.113.9, 203.0.113.9", "203.0.113.9"),
            ("192.0.2.1", FORWARDED, r#"by=_a;For="[2001:db8::9]";proto=https"#, "2001:db8::9"),
            ("192.0.2.1", FORWARDED, r#"for=", for=203.0.113.9"#, "203.0.113.9 unknown"),
            ("10.0.0.1", FORWARDED_FOR, "203.0.113.9, 10.0.0.2", ""),
            ("10.0.0.1", FORWARDED_FOR, "203.0.113.9, 192.0.2.1", "203.0.113.9"),
            ("10.0.0.1", FORWARDED_FOR, "unix:", "unknown"),
            ("10.0.0.1", REAL_IP, "203.0.113.9", "203.0.113.9"),
        ] {
            let origin = resolve(peer, false, &[(name, value)]);
            let found: Vec<String> = origin.alternatives().map(PossibleOrigin::source_ip).collect();
            assert_eq!(found.join(" "), expected, "{peer} {name}: {value}");
        }
    }

    /// Goal: only a trusted proxy can set the client's address. Method: headers that came through
    /// zero, one or two proxies, and entries that clients forged or broken proxies wrote.
    #[test]
    fn trusted_proxies_say_who_it_is() {
        let proxies = TrustedProxies::read(TRUSTED).expect("networks");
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
            ("10.0.0.1", &["203.0.113.9, unknown, 10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &[""], "10.0.0.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("192.0.2.1", &["203.0.113.9"], "192.0.2.1"),
            ("2001:db8::8", &["203.0.113.9"], "2001:db8::8"),
        ] {
            let headers: Vec<_> = lines.iter().map(|line| (FORWARDED_FOR, *line)).collect();
            let found = resolve(connection, false, &headers).address.expect("an address");
            assert_eq!(found.to_string(), client, "{connection} {lines:?}");
        }
        assert_eq!(proxies.to_string(), "10.0.0.0/8,2001:db8::7/128");
        assert_eq!(TrustedProxies::read("10.0.0.1, balancer"), Err("balancer"));
        assert_eq!(TrustedProxies::read(""), Ok(TrustedProxies::default()));
    }
}
