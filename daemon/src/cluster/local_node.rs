//! Determines which of the cluster's nodes this process is. The functions do no I/O: the caller
//! resolves the host names first.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr},
};

use holdfast_node::failure::FatalError;
use holdfast_placement::{
    PoolSpec,
    endpoint::{Scheme, authority_of},
};

use crate::config::Listen;

/// The results of the address lookups.
#[derive(Debug, Clone, Default)]
pub struct Addresses {
    /// The addresses that belong to this machine.
    pub own: Vec<IpAddr>,
    /// The addresses of each host name in the volumes; empty if the name does not resolve.
    pub of_host: HashMap<String, Vec<IpAddr>>,
}

/// Splits a node's URL into its host and port.
///
/// # Errors
/// [`FatalError`] when the URL lacks a scheme, host or port. That cannot happen for a URL from the
/// volumes, because those were already checked.
pub(crate) fn host_and_port(url: &str) -> Result<(String, u16), FatalError> {
    let split = Scheme::of_url(url).and_then(|_| authority_of(url).rsplit_once(':'));
    let parsed = split.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parsed.ok_or_else(|| {
        FatalError::new(
            format!("invalid node URL {url}: the host or port is missing"),
            "use the form http://host:port",
        )
    })?;
    Ok((host.trim_start_matches('[').trim_end_matches(']').to_owned(), port))
}

/// The drive directories of the node at `url`.
#[must_use]
pub(crate) fn my_paths(pools: &[PoolSpec], url: &str) -> Vec<String> {
    let all = pools.iter().flat_map(|pool| &pool.endpoints);
    let mine = all.filter(|endpoint| endpoint.node.as_deref().is_none_or(|node| node == url));
    mine.map(|endpoint| endpoint.path.clone()).collect()
}

/// Returns this process's index in `urls`. A URL matches if it has the listener's port, and its
/// host resolves to the listener's address. If the listener is bound to all addresses, any address
/// of this machine matches.
///
/// # Errors
/// [`FatalError`] unless exactly one URL matches.
pub(crate) fn find_me(
    urls: &[String],
    listen: Listen,
    known: &Addresses,
) -> Result<usize, FatalError> {
    let mut mine = Vec::new();
    for (place, url) in urls.iter().enumerate() {
        let (host, port) = host_and_port(url)?;
        if port == listen.port && is_mine(&host, listen, known) {
            mine.push(place);
        }
    }
    let port = listen.port;
    let failure = match mine[..] {
        [place] => return Ok(place),
        [] => FatalError::new(
            format!(
                "cannot find this node among {}: none of them is this machine at port {port}",
                some(urls)
            ),
            "check the hosts and ports of the volumes, that the names resolve here, and --address",
        ),
        [first, second, ..] => FatalError::new(
            format!(
                "cannot identify this node: both {} and {} refer to it",
                urls[first], urls[second]
            ),
            "list every node only once, or give each node its own address with --address IP:PORT",
        ),
    };
    Err(failure.in_setting("HOLDFAST_VOLUMES").in_setting("HOLDFAST_ADDRESS"))
}

/// The address that Debian and Ubuntu give to a machine's own name.
const DEBIAN_SELF: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

fn is_mine(host: &str, listen: Listen, known: &Addresses) -> bool {
    let literal = host.parse::<IpAddr>().ok();
    let named = || known.of_host.get(host).cloned().unwrap_or_default();
    let addresses = literal.map_or_else(named, |ip| vec![ip]);
    addresses.iter().any(|address| match listen.ip {
        // Debian's /etc/hosts maps a machine's own name to 127.0.1.1, while other machines resolve
        // that name to its real address.
        Some(ip) => ip == *address || (*address == DEBIAN_SELF && !is_loopback(ip)),
        None => known.own.contains(address) || is_loopback(*address),
    })
}

/// All of 127.0.0.0/8 belongs to this machine, although its interfaces list only one such address.
fn is_loopback(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.octets()[0] == Ipv4Addr::LOCALHOST.octets()[0],
        IpAddr::V6(v6) => v6.is_loopback(),
    }
}

/// Lists the URLs for a message. A long list is shortened to its first and last URL.
fn some(urls: &[String]) -> String {
    match urls {
        [first, _, _, _, .., last] => format!("{first} ... {last}"),
        few => few.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(list: &[&str]) -> Vec<String> {
        list.iter().map(|url| (*url).to_owned()).collect()
    }

    fn listen(ip: Option<&str>, port: u16) -> Listen {
        Listen { ip: ip.map(|ip| ip.parse().expect("an address")), port }
    }

    fn known() -> Addresses {
        let ip = |text: &str| text.parse().expect("an address");
        let of_host = [("n1", "10.0.0.1"), ("n2", "10.0.0.2"), ("n3", "10.0.0.3")];
        Addresses {
            own: vec![ip("127.0.0.1"), ip("10.0.0.2"), ip("fe80::2")],
            of_host: of_host.map(|(host, address)| (host.to_owned(), vec![ip(address)])).into(),
        }
    }

    /// A node finds itself by host name or address, and by port if all nodes are on one machine.
    #[test]
    fn a_node_is_found_by_address_and_port() {
        let hosts = urls(&["http://n1:9000", "http://n2:9000", "http://n3:9000"]);
        assert_eq!(find_me(&hosts, listen(None, 9000), &known()), Ok(1));
        assert_eq!(find_me(&hosts, listen(Some("10.0.0.3"), 9000), &known()), Ok(2));
        let ports = urls(&["http://127.0.0.1:1", "http://127.0.0.1:2", "http://127.0.0.9:3"]);
        assert_eq!(find_me(&ports, listen(Some("127.0.0.1"), 2), &known()), Ok(1));
        assert_eq!(find_me(&ports, listen(None, 3), &known()), Ok(2));
        let secure = urls(&["https://n1:9000", "https://n2:9000"]);
        assert_eq!(find_me(&secure, listen(None, 9000), &known()), Ok(1));
        let mut debian = known();
        debian.of_host.insert("n2".to_owned(), vec!["127.0.1.1".parse().expect("an address")]);
        assert_eq!(find_me(&hosts, listen(Some("10.0.0.2"), 9000), &debian), Ok(1));
        assert_eq!(find_me(&hosts, listen(None, 9000), &debian), Ok(1));
        let six = urls(&["http://[fe80::1]:9000", "http://[fe80::2]:9000"]);
        assert_eq!(find_me(&six, listen(None, 9000), &known()), Ok(1));
    }

    #[test]
    fn no_node_and_two_nodes_are_refused() {
        let hosts = urls(&["http://n1:9000", "http://n3:9000", "http://lost:9000"]);
        let failure = find_me(&hosts, listen(None, 9000), &known()).expect_err("not among them");
        assert!(failure.cause.contains("none of them is this machine at port 9000"), "{failure}");
        let twice = urls(&["http://n2:9000", "http://10.0.0.2:9000"]);
        let failure = find_me(&twice, listen(None, 9000), &known()).expect_err("twice");
        assert!(failure.cause.contains("both"), "{failure}");
        assert!(host_and_port("ftp://x").is_err());
    }
}
