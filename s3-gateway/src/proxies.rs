//! Whose requests they are that come through proxies.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

use holdfast_iam::IpNetwork;
use http::{HeaderMap, request::Parts};

use crate::activity::ClientAddress;

/// Each proxy adds here whom it has a request from.
const FORWARDED_FOR: &str = "x-forwarded-for";

/// Proxies that are believed about their clients. Nobody else is: whoever sends a request can write that header, too.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<IpNetwork>);

impl TrustedProxies {
    /// Reads addresses and networks with commas between them.
    ///
    /// # Errors
    /// The first that is neither.
    pub fn read(text: &str) -> Result<Self, &str> {
        let all = text.split(',').map(str::trim).filter(|one| !one.is_empty());
        all.map(|one| IpNetwork::read(one).ok_or(one)).collect::<Result<_, _>>().map(Self)
    }

    /// Makes the client the one behind the proxies that the request came through.
    pub(crate) fn look_behind(&self, parts: &mut Parts) {
        if let Some(ClientAddress(address)) = parts.extensions.get_mut() {
            *address = self.client_of(*address, &parts.headers);
        }
    }

    /// Goes back from the connection's other end for as long as that is a trusted proxy. A header that cannot be read on the way
    /// is none. What stands before a stranger's address he may have made up, so it is not read.
    fn client_of(&self, connection: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        let mut said = lines.flat_map(|line| line.to_str().unwrap_or_default().rsplit(','));
        let mut client = connection;
        while self.0.iter().any(|network| network.has(client)) {
            match said.next().map(address_of) {
                Some(Some(before)) => client = before,
                Some(None) => return connection,
                None => break,
            }
        }
        client
    }
}

impl fmt::Display for TrustedProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&all.join(","))
    }
}

/// Some proxies add the port.
fn address_of(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let with_port = || text.parse::<SocketAddr>().ok().map(|address| address.ip());
    text.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: nobody but a trusted proxy says who a client is. Method: headers as they come through one and two proxies, through none,
    /// and with what clients and broken proxies put there.
    #[test]
    fn trusted_proxies_say_who_it_is() {
        let proxies = TrustedProxies::read("10.0.0.0/8, 2001:db8::7").expect("networks");
        for (connection, lines, client) in [
            ("10.0.0.1", &["203.0.113.9"][..], "203.0.113.9"),
            ("10.0.0.1", &["203.0.113.9, 10.0.0.2"], "203.0.113.9"),
            ("10.0.0.1", &["192.0.2.1", "203.0.113.9:4711,10.0.0.2"], "203.0.113.9"),
            ("10.0.0.1", &["made up, 203.0.113.9"], "203.0.113.9"),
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
            let found = proxies.client_of(connection.parse().expect("an address"), &headers);
            assert_eq!(found.to_string(), client, "{connection} {lines:?}");
        }
        assert_eq!(proxies.to_string(), "10.0.0.0/8,2001:db8::7/128");
        assert_eq!(TrustedProxies::read("10.0.0.1, balancer"), Err("balancer"));
        assert_eq!(TrustedProxies::read(""), Ok(TrustedProxies::default()));
    }
}
