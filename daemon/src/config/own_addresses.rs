//! Finds out whether an IP address belongs to this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Whether an address belongs to this machine. If it does, it is the source for itself. Binding to
/// the address would prove nothing if `net.ipv4.ip_nonlocal_bind` is set.
#[must_use]
pub fn is_own(address: IpAddr) -> bool {
    // If an interface has several addresses in one network, Linux uses the first as the source for
    // all of them, so check the routes too.
    source_for(address) == Some(address) || routes().is_ok_and(|routes| is_local(&routes, address))
}

/// This machine's address on the route to `address`. No packet is sent.
pub(crate) fn source_for(address: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // Any port will do.
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    source.as_ref().map(SocketAddr::ip).ok()
}

/// The kernel's IPv4 routing table.
fn routes() -> std::io::Result<String> {
    std::fs::read_to_string("/proc/net/fib_trie")
}

/// Whether `routes` has a local route for `address`. The table has one line with the address,
/// followed by one line for each route to it.
fn is_local(routes: &str, address: IpAddr) -> bool {
    let address = address.to_string();
    let mut is_named = false;
    routes.lines().map(str::trim).any(|line| match line.strip_prefix("|-- ") {
        Some(name) => {
            is_named = name == address;
            false
        }
        None => is_named && line == "/32 host LOCAL",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The loopback address is this machine's, and those reserved for documentation (RFC 5737, RFC
    /// 3849) are not. No packet is sent.
    #[test]
    fn own_addresses_are_known() {
        let own = |text: &str| is_own(text.parse().expect("an address"));
        assert!(own("127.0.0.1"));
        assert!(!own("192.0.2.1") && !own("2001:db8::1"));
    }

    /// If an interface has two addresses in one network, the routes show that both are local.
    #[test]
    fn second_addresses_are_known_by_their_routes() {
        let routes = "Local:\n  +-- 192.0.2.0/24 2 0 2\n     |-- 192.0.2.0\n        /24 link UNICAST\n     |-- 192.0.2.2\n        \
                      /32 host LOCAL\n     |-- 192.0.2.3\n        /32 host LOCAL\n     |-- 192.0.2.255\n        /32 link BROADCAST\n";
        let local = ["192.0.2.0", "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.255"]
            .map(|text| is_local(routes, text.parse().expect("an address")));
        assert_eq!(local, [false, false, true, true, false]);
    }
}
