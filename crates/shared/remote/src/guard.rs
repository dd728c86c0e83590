//! Decides which addresses are forbidden for targets, the outside servers that a node connects to.
//! Private and loopback networks are allowed by default, because most targets run there.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_iam::IpNetwork;

/// Link-local networks, cloud metadata services outside them, and multicast and reserved addresses.
const FORBIDDEN: &str = "169.254.0.0/16 fe80::/10 100.100.100.200 168.63.129.16 192.0.0.192 \
                         fd00:ec2::/32 fd20:ce::254 224.0.0.0/3 ff00::/8";

/// The well-known names of those metadata services.
const FORBIDDEN_NAMES: &str = "metadata metadata.goog metadata.google.internal \
                               metadata.tencentyun.com";

/// Decides which addresses a node may connect to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OutboundGuard {
    /// The allow list. Unless it is empty, an address must be in one of these networks.
    allowed: Vec<IpNetwork>,
}

impl OutboundGuard {
    /// Reads `HOLDFAST_OUTBOUND_ALLOW`: addresses and networks, separated by commas.
    ///
    /// # Errors
    /// The first item that is neither.
    pub fn read(text: &str) -> Result<Self, &str> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let allowed = items.map(|item| IpNetwork::read(item).ok_or(item));
        Ok(Self { allowed: allowed.collect::<Result<_, _>>()? })
    }

    /// Checks one address.
    ///
    /// # Errors
    /// Why it is refused.
    pub fn check(&self, address: IpAddr) -> Result<(), String> {
        let mut forbidden = FORBIDDEN.split(' ').filter_map(IpNetwork::read);
        if forbidden.any(|network| network.has(address) || network.has(embedded(address))) {
            return Err(format!(
                "{address} is a link-local, multicast or cloud metadata address, which a target \
                 must not have"
            ));
        }
        if self.allowed.is_empty() || self.allowed.iter().any(|network| network.has(address)) {
            return Ok(());
        }
        Err(format!("{address} is not in HOLDFAST_OUTBOUND_ALLOW"))
    }

    /// Checks a name that only a proxy can resolve. A proxy may accept spellings of an IP address
    /// that this machine does not, so the last label must start with a letter. No top-level domain
    /// starts with a digit.
    pub(crate) fn check_name(host: &str) -> Result<(), String> {
        let name = host.trim_end_matches('.');
        let last_label = name.rsplit('.').next().unwrap_or_default();
        let is_name = last_label.starts_with(char::is_alphabetic) && !name.contains([':', '%']);
        let is_metadata = name.split('.').next() == Some("instance-data")
            || FORBIDDEN_NAMES.split(' ').any(|forbidden| forbidden == name);
        if is_name && !is_metadata {
            return Ok(());
        }
        Err(format!("{host} is a malformed address or the name of a cloud metadata service"))
    }

    pub(crate) fn has_allow_list(&self) -> bool {
        !self.allowed.is_empty()
    }

    /// Returns the permitted addresses. Fails if there is none or, with `needs_all`, if any address
    /// is refused.
    pub(crate) fn permitted(
        &self,
        all: impl Iterator<Item = SocketAddr>,
        needs_all: bool,
    ) -> Result<Vec<SocketAddr>, String> {
        let mut refusal = "the host has no address".to_owned();
        let mut permitted = Vec::new();
        for address in all {
            match self.check(address.ip()) {
                Ok(()) => permitted.push(address),
                Err(why) if needs_all => return Err(why),
                Err(why) => refusal = why,
            }
        }
        if permitted.is_empty() { Err(refusal) } else { Ok(permitted) }
    }
}

/// The IPv4 address within a NAT64 or IPv4-compatible address; any other address as it is.
fn embedded(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(long) if matches!(long.segments(), [0x64, 0xff9b, ..] | [0, 0, 0, 0, ..]) => {
            Ipv4Addr::from_bits(long.to_bits() as u32).into()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(guard: &OutboundGuard, address: &str) -> bool {
        guard.check(address.parse().expect("an address")).is_ok()
    }

    /// Only pure functions are called: no connection is opened and no name is looked up.
    #[test]
    fn link_local_and_metadata_addresses_are_refused_in_every_spelling() {
        assert!(FORBIDDEN.split(' ').all(|network| IpNetwork::read(network).is_some()));
        let forbidden = "169.254.169.254 169.254.0.1 ::ffff:169.254.169.254 ::169.254.169.254 \
                         64:ff9b::a9fe:a9fe fe80::1 fd00:ec2::254 100.100.100.200 255.255.255.255";
        for guard in ["", "0.0.0.0/0, ::/0"].map(|text| OutboundGuard::read(text).expect("valid")) {
            assert!(forbidden.split(' ').all(|address| !allows(&guard, address)));
            let usual = ["127.0.0.1", "::1", "10.1.2.3", "172.17.0.2", "fd12::1", "203.0.113.9"];
            assert!(usual.iter().all(|address| allows(&guard, address)));
        }
    }

    #[test]
    fn the_allow_list_narrows_the_results_of_a_lookup() {
        let guard = OutboundGuard::read("10.0.0.0/8").expect("valid");
        let found = ["127.0.0.1:1", "10.0.0.1:1"].map(|text| text.parse().expect("an address"));
        assert_eq!(guard.permitted(found.into_iter(), false), Ok(vec![found[1]]));
        assert!(guard.permitted(found.into_iter(), true).is_err());
        assert!(guard.permitted(found.into_iter().take(1), false).is_err());
        assert_eq!(OutboundGuard::read("10.0.0.0/8,intranet"), Err("intranet"));
    }
}
