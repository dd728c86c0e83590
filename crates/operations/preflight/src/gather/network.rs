//! Interfaces, routes, and the nodes that the volumes name.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    thread,
};

use serde::{Deserialize, Serialize};

use super::{NamedNode, pci::PciDevice};
use crate::machine::{Computer, Known, PortStatus};

const INTERFACES: &str = "/sys/class/net";

/// The number of nodes that are probed at the same time.
const ASKED_MAX: usize = 64;

/// The most layers of interfaces that are followed, which guards against cycles. A VLAN on a bond
/// has two layers above its NICs.
const LAYERS_MAX: usize = 4;

/// The size of the IP and ICMP headers of an echo request.
const HEADERS_V4: u64 = 28;
const HEADERS_V6: u64 = 48;

/// A network interface that is backed by at least one NIC.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// Its speed in megabits a second; `None` while it is down, or if its driver reports no speed,
    /// as on many virtual machines.
    pub megabits: Option<u64>,
    /// The NICs behind it. A bond has several.
    pub cards: Vec<PciDevice>,
}

/// Whether packets of the interface's full MTU reach a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FullPackets {
    /// They arrive.
    Arrive,
    /// Small packets arrive, but full-size packets do not.
    Vanish,
    /// The test was not possible, for this reason.
    Unknown(String),
}

/// A node that the volumes name.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Peer {
    /// Its host name.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// Its addresses.
    pub addresses: Known<Vec<IpAddr>>,
    /// Whether it is this machine.
    pub is_here: bool,
    /// The interface of the route to its first address.
    pub interface: Option<String>,
    /// The MTU of that interface.
    pub mtu: Option<u64>,
    /// The result of connecting to its port. `None` for this machine, or if it has no address.
    pub contact: Option<PortStatus>,
    /// Whether full-size packets reach it. `None` for this machine, or if it has no address.
    pub packets: Option<FullPackets>,
}

/// The port that the documentation and the Helm chart give the web console.
pub(crate) const CONSOLE_PORT: u16 = 9001;

/// How one zone of firewalld treats this node's port.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FirewallZone {
    /// The zone's name.
    pub name: String,
    /// This node's port.
    pub port: u16,
    /// Whether the running configuration accepts the port.
    pub is_open: bool,
    /// Whether the permanent configuration, which a reload or a reboot restores, accepts the port.
    pub stays_open: bool,
    /// Whether rich rules or IP sets, which are not evaluated here, may accept the port.
    pub has_other_rules: bool,
    /// Whether the running configuration does not list the web console's usual port.
    #[serde(default)]
    pub blocks_console: bool,
}

/// The network as this machine sees it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NetworkFacts {
    /// This machine's name.
    pub host_name: String,
    /// Its interfaces that are backed by NICs.
    pub interfaces: Vec<Interface>,
    /// The nodes, in the order of the volumes.
    pub peers: Vec<Peer>,
    /// How firewalld treats the node's port; `None` if firewalld is not running, or if this machine
    /// is not one of the nodes.
    #[serde(default)]
    pub firewalld: Option<Known<Vec<FirewallZone>>>,
}

impl NetworkFacts {
    pub(super) fn gather(machine: &Computer, nodes: &[NamedNode]) -> Self {
        let interfaces = interfaces(machine);
        let own = own_addresses(machine);
        let routes = IpRoutes::gather(machine);
        let look = |node: &NamedNode| peer(machine, node, &own, &routes);
        let mut peers = Vec::with_capacity(nodes.len());
        for some in nodes.chunks(ASKED_MAX) {
            thread::scope(|scope| {
                let asked: Vec<_> = some.iter().map(|node| scope.spawn(|| look(node))).collect();
                let joined = asked
                    .into_iter()
                    .map(|one| one.join().expect("a network probe does not panic"));
                peers.extend(joined);
            });
        }
        let host_name = machine.text("/proc/sys/kernel/hostname").unwrap_or_default();
        Self { host_name, interfaces, peers, firewalld: None }
    }

    /// The interface that data should use: the fastest, and among equals one that has a route to a
    /// node.
    #[must_use]
    pub fn fastest(&self) -> Option<&Interface> {
        let known = self.interfaces.iter().filter(|interface| interface.megabits.is_some());
        let leads =
            |name: &String| self.peers.iter().any(|peer| peer.interface.as_ref() == Some(name));
        known.max_by_key(|interface| (interface.megabits, leads(&interface.name)))
    }
}

/// All interfaces that are backed by NICs.
pub(super) fn interfaces(machine: &Computer) -> Vec<Interface> {
    let names = machine.names(INTERFACES);
    names.into_iter().filter_map(|name| interface(machine, name)).collect()
}

fn interface(machine: &Computer, name: String) -> Option<Interface> {
    let cards = cards(machine, &name, LAYERS_MAX);
    let number = |file: &str| machine.number(&format!("{INTERFACES}/{name}/{file}"));
    let is_up = machine.text(&format!("{INTERFACES}/{name}/operstate")).as_deref() == Ok("up");
    let megabits = number("speed").ok().filter(|speed| is_up && *speed > 0);
    (!cards.is_empty()).then_some(Interface { name, megabits, cards })
}

fn cards(machine: &Computer, name: &str, layers: usize) -> Vec<PciDevice> {
    let home = format!("{INTERFACES}/{name}");
    let Some(real) = machine.real(&home).filter(|_| layers > 0) else { return Vec::new() };
    if !real.contains("/virtual/") {
        return PciDevice::of_path(machine, &real).into_iter().collect();
    }
    let below = machine.names(&home);
    let below = below.iter().filter_map(|link| link.strip_prefix("lower_"));
    below.flat_map(|lower| cards(machine, lower, layers - 1)).collect()
}

fn peer(machine: &Computer, node: &NamedNode, own: &[IpAddr], routes: &IpRoutes) -> Peer {
    let addresses = match node.host.parse::<IpAddr>() {
        Ok(address) => Ok(vec![address]),
        Err(_) => machine.live().resolve(&node.host),
    };
    let first = addresses.as_ref().ok().and_then(|all| all.first().copied());
    let is_own = |address: &IpAddr| address.is_loopback() || own.contains(address);
    let is_here = addresses.as_ref().is_ok_and(|all| all.iter().any(is_own));
    let outward = first.filter(|address| !address.is_loopback());
    let interface = outward.and_then(|address| routes.interface_to(address));
    let other = first.filter(|_| !is_here);
    let contact = other.map(|address| machine.live().contact(SocketAddr::new(address, node.port)));
    let mtu = interface
        .as_ref()
        .and_then(|name| machine.number(&format!("{INTERFACES}/{name}/mtu")).ok());
    let packets = other.map(|address| match mtu {
        Some(mtu) => full_packets(machine, address, mtu),
        None => FullPackets::Unknown(format!("no interface has a known route to {address}")),
    });
    let (host, port) = (node.host.clone(), node.port);
    Peer { host, port, addresses, is_here, interface, mtu, contact, packets }
}

/// Sends one full-size ping that must not be fragmented. If it is lost, sends a small one to see
/// whether the node responds at all.
fn full_packets(machine: &Computer, address: IpAddr, mtu: u64) -> FullPackets {
    let headers = if address.is_ipv4() { HEADERS_V4 } else { HEADERS_V6 };
    let arrives = |size: u64| {
        let (size, address) = (size.to_string(), address.to_string());
        machine.live().run(&["ping", "-c", "1", "-W", "1", "-M", "do", "-s", &size, &address])
    };
    match arrives(mtu.saturating_sub(headers)) {
        Err(reason) => FullPackets::Unknown(reason),
        Ok(run) if run.is_success => FullPackets::Arrive,
        Ok(_) => match arrives(56) {
            Ok(run) if run.is_success => FullPackets::Vanish,
            _ => FullPackets::Unknown(format!("{address} does not respond to ping")),
        },
    }
}

/// This machine's own IPv4 and IPv6 addresses.
fn own_addresses(machine: &Computer) -> Vec<IpAddr> {
    let mut own = Vec::new();
    let mut last = None;
    for line in machine.text("/proc/net/fib_trie").unwrap_or_default().lines().map(str::trim) {
        match line.strip_prefix("|-- ") {
            Some(address) => last = address.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
            None if line == "/32 host LOCAL" => own.extend(last.filter(|one| !own.contains(one))),
            None => {}
        }
    }
    let six = machine.text("/proc/net/if_inet6").unwrap_or_default();
    own.extend(six.lines().filter_map(|line| parse_v6(line.split(' ').next()?)));
    own
}

/// Parses an IPv6 address from 32 hexadecimal digits.
fn parse_v6(digits: &str) -> Option<IpAddr> {
    let number = u128::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 32)?;
    Some(Ipv6Addr::from(number).into())
}

/// The kernel's IPv4 and IPv6 routes: network, length of its prefix, metric, interface.
struct IpRoutes(Vec<(IpAddr, u32, u64, String)>);

impl IpRoutes {
    fn gather(machine: &Computer) -> Self {
        let four = machine.text("/proc/net/route").unwrap_or_default();
        let six = machine.text("/proc/net/ipv6_route").unwrap_or_default();
        let four = four.lines().skip(1).filter_map(route_v4);
        Self(four.chain(six.lines().filter_map(route_v6)).collect())
    }

    /// The longest prefix wins, then the lowest metric.
    fn interface_to(&self, address: IpAddr) -> Option<String> {
        let routes = self.0.iter();
        let fitting = routes.filter(|(network, bits, ..)| is_in_network(address, *network, *bits));
        let best = fitting.max_by_key(|(_, length, metric, _)| (*length, u64::MAX - metric));
        best.map(|(.., interface)| interface.clone())
    }
}

/// Whether the first `bits` of both addresses are equal.
pub(super) fn is_in_network(address: IpAddr, network: IpAddr, bits: u32) -> bool {
    match (network, address) {
        (IpAddr::V4(network), IpAddr::V4(address)) => {
            (network.to_bits() ^ address.to_bits()).leading_zeros() >= bits
        }
        (IpAddr::V6(network), IpAddr::V6(address)) => {
            (network.to_bits() ^ address.to_bits()).leading_zeros() >= bits
        }
        _ => false,
    }
}

/// Parses a line of `/proc/net/route`: `Iface Destination Gateway Flags RefCnt Use Metric Mask`.
/// Addresses are hexadecimal numbers in the machine's byte order.
fn route_v4(line: &str) -> Option<(IpAddr, u32, u64, String)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let address = |digits: &str| u32::from_str_radix(digits, 16).ok().map(u32::to_le_bytes);
    let network = Ipv4Addr::from(address(fields.get(1)?)?);
    let length = u32::from_be_bytes(address(fields.get(7)?)?).leading_ones();
    Some((network.into(), length, fields[6].parse().ok()?, fields[0].to_owned()))
}

/// Parses a line of `/proc/net/ipv6_route`: destination, its prefix length, source, its prefix
/// length, next hop, metric, two counters, flags and interface. Routes through `lo`, which lead to
/// this machine's own addresses, are skipped.
fn route_v6(line: &str) -> Option<(IpAddr, u32, u64, String)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let hex = |at: usize| u64::from_str_radix(fields.get(at)?, 16).ok();
    let length = u32::try_from(hex(1)?).ok().filter(|length| *length <= 128)?;
    let interface = fields.get(9).filter(|name| **name != "lo")?;
    Some((parse_v6(fields[0])?, length, hex(5)?, (*interface).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The route with the longest prefix selects the interface, for IPv4 and IPv6. Malformed lines
    /// are skipped.
    #[test]
    fn the_longest_prefix_leads() {
        let four = [
            "eno1 00000000 0100A8C0 0003 0 0 100 00000000 0 0 0",
            "ens1 0002000A 00000000 0001 0 0 0 00FFFFFF 0 0 0",
            "eno1 0000000A 00000000 0001 0 0 0 000000FF 0 0 0",
            "torn 0000",
            "odd xyz 0 0 0 0 0 0",
        ];
        let six = [
            "fd000000000000000000000000000000 40 00000000000000000000000000000000 00 0 00000100 0 0 1 ens1",
            "fd000000000000000000000000000001 80 00000000000000000000000000000000 00 0 00000000 0 0 1 lo",
            "00 ff",
        ];
        let found = four.iter().filter_map(|line| route_v4(line));
        let routes = IpRoutes(found.chain(six.iter().filter_map(|line| route_v6(line))).collect());
        assert_eq!(routes.0.len(), 4);
        let to = |address: &str| routes.interface_to(address.parse().expect("an address"));
        assert_eq!(to("10.0.2.7").as_deref(), Some("ens1"));
        assert_eq!(to("10.0.3.7").as_deref(), Some("eno1"));
        assert_eq!(to("192.0.2.1").as_deref(), Some("eno1"));
        assert_eq!(to("fd00::1").as_deref(), Some("ens1"));
        assert_eq!(to("2001:db8::1"), None);
    }
}
