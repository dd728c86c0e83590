//! Checks of the NIC, the host names, and the connections to the other nodes.

use std::net::IpAddr;

use super::{
    Finding, check, idle,
    pcie::{self, READ_REQUEST},
    single, with_hardware_file_age,
};
use crate::{
    gather::{FullPackets, Interface, NetworkFacts, PciDevice, Peer},
    machine::PortStatus,
    report::{Check, CheckVerdict},
    text::{counted, word},
};

const NO_NODES: &str = "no nodes are specified; pass --volumes";

pub(super) fn all(network: &NetworkFacts, root_read_ago: Option<u64>) -> Vec<Check> {
    let card = with_hardware_file_age(card(network), root_read_ago);
    vec![card, names(network), data_network(network), ports(network), packets(network)]
}

fn card(network: &NetworkFacts) -> Check {
    let why =
        "a NIC in a slow slot, or with a small PCIe read request size, cannot reach its full speed";
    let Some(interface) = network.fastest() else {
        return idle("network-card", why, "no network interface reports its speed");
    };
    let Interface { name, megabits, cards, .. } = interface;
    let speed = megabits.unwrap_or_default() / 1_000;
    let fine = format!("{name}, {speed} Gbps, reads {READ_REQUEST} bytes at a time");
    check("network-card", why, fine, cards.iter().map(link_and_transfers).collect())
}

/// Checks a NIC's PCIe link and transfer sizes. An unknown link is not a problem, because virtual
/// machines do not report one.
fn link_and_transfers(pci: &PciDevice) -> Finding {
    let transfers = pcie::transfers(pci, "net");
    match pcie::link(&pci.address, pci, "the NIC or its riser") {
        Ok(link) if link.verdict != CheckVerdict::Pass => Finding::new(
            link.verdict.max(transfers.verdict),
            format!("{}\n{}", link.text, transfers.text),
            format!("{}\n{}", link.cure, transfers.cure),
        ),
        _ => transfers,
    }
}

fn shown(addresses: &[IpAddr]) -> String {
    addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ")
}

fn names(network: &NetworkFacts) -> Check {
    let why = "nodes find each other, and identify themselves, by the host names in the volumes";
    if network.peers.is_empty() {
        return idle("host-names", why, NO_NODES);
    }
    let first = &network.peers[0].host;
    let is_alone = network.peers.iter().all(|peer| peer.host == *first);
    let look = |peer: &Peer| {
        let host = &peer.host;
        let look_up = || format!("getent ahosts {}", word(host));
        match &peer.addresses {
            Err(reason) => {
                let cure =
                    format!("# add {host} to DNS or to /etc/hosts of every node\n{}", look_up());
                Finding::new(CheckVerdict::Fail, format!("{host} does not resolve: {reason}"), cure)
            }
            Ok(all) if all.iter().any(IpAddr::is_loopback) && !is_alone => {
                let text =
                    format!("{host} resolves to {}, which other machines cannot reach", shown(all));
                let cure = format!(
                    "sed -i '/^127\\.0\\.1\\.1[[:space:]]/d' /etc/hosts\n\
                     # add {host} with its address in the data network to DNS or to /etc/hosts\n{}",
                    look_up()
                );
                Finding::new(CheckVerdict::Fail, text, cure)
            }
            Ok(_) => Finding::pass(),
        }
    };
    let mut findings: Vec<Finding> = network.peers.iter().map(look).collect();
    if !network.peers.iter().any(|peer| peer.is_here) {
        let own = &network.host_name;
        let text = format!("none of the volumes' hosts is this machine, {own}");
        findings.push(Finding::new(CheckVerdict::Fail, text, "ip -brief address"));
    }
    let fine = format!("{}, one of them this machine", counted(network.peers.len(), "node"));
    check("host-names", why, fine, findings)
}

fn data_network(network: &NetworkFacts) -> Check {
    let why = "every object crosses the network, and a management network can be hundreds of times \
         slower";
    if network.peers.is_empty() {
        return idle("data-network", why, NO_NODES);
    }
    if network.peers.iter().all(|peer| peer.is_here) {
        return idle("data-network", why, "no other node is specified");
    }
    let Some(fastest) = network.fastest() else {
        return idle("data-network", why, "no network interface reports its speed");
    };
    let speed_of = |name: &String| {
        let known = network.interfaces.iter().find(|interface| interface.name == *name);
        known.and_then(|interface| interface.megabits)
    };
    let look = |peer: &Peer| {
        let host = &peer.host;
        let (Some(interface), Ok(addresses)) = (&peer.interface, &peer.addresses) else {
            return Finding::unknown(format!("{host}: no route is known"));
        };
        match speed_of(interface) {
            speed if speed >= fastest.megabits => Finding::pass(),
            None => Finding::unknown(format!(
                "{host} is reached over {interface}, whose speed is not known"
            )),
            Some(speed) => {
                let text = format!(
                    "{host} resolves to {} and is reached over {interface} at {speed} Mbps \
                     instead of {} at {}",
                    shown(addresses),
                    fastest.name,
                    fastest.megabits.unwrap_or_default()
                );
                let cure = format!(
                    "# make {host} resolve to its address on the network of {}, in DNS or \
                     /etc/hosts\nip -brief address show dev {}",
                    fastest.name,
                    word(&fastest.name)
                );
                Finding::new(CheckVerdict::Fail, text, cure)
            }
        }
    };
    let speed = fastest.megabits.unwrap_or_default() / 1_000;
    let fine = format!("all nodes over {} at {speed} Gbps", fastest.name);
    check("data-network", why, fine, network.peers.iter().map(look).collect())
}

fn ports(network: &NetworkFacts) -> Check {
    let why = "nodes connect to each other on the same port that clients use";
    let asked: Vec<(&Peer, &PortStatus)> =
        network.peers.iter().filter_map(|peer| Some((peer, peer.contact.as_ref()?))).collect();
    if asked.is_empty() {
        return idle("ports", why, "no other node is specified");
    }
    let look = |(peer, contact): &(&Peer, &PortStatus)| {
        let (host, port) = (&peer.host, peer.port);
        match contact {
            PortStatus::Answers | PortStatus::Refuses => Finding::pass(),
            PortStatus::Silent(reason) => {
                let address =
                    peer.addresses.iter().flatten().next().filter(|_| peer.interface.is_none());
                let cure = match address {
                    Some(address) => format!(
                        "# this machine has no route to {host}; give an interface an address on \
                         that network\nip route get {address}"
                    ),
                    None => format!(
                        "# check that {host} is up, and open port {port} in its firewall:\n\
                         # with ufw: ufw allow {port}/tcp\n\
                         # with firewalld: firewall-cmd --permanent --add-port={port}/tcp && \
                         firewall-cmd --reload"
                    ),
                };
                Finding::new(CheckVerdict::Fail, format!("{host}:{port}: {reason}"), cure)
            }
        }
    };
    let up = asked.iter().filter(|(_, contact)| **contact == PortStatus::Answers).count();
    let fine = format!("{} reached, a daemon listens on {up}", counted(asked.len(), "other node"));
    check("ports", why, fine, asked.iter().map(look).collect())
}

fn packets(network: &NetworkFacts) -> Check {
    let why =
        "a switch or node with a smaller MTU silently drops full-size packets, and transfers hang";
    let asked: Vec<(&Peer, &FullPackets)> =
        network.peers.iter().filter_map(|peer| Some((peer, peer.packets.as_ref()?))).collect();
    if asked.is_empty() {
        return single("mtu", why, Finding::unknown("no other node is specified"));
    }
    let look = |(peer, packets): &(&Peer, &FullPackets)| match packets {
        FullPackets::Arrive => Finding::pass(),
        FullPackets::Unknown(reason) => Finding::unknown(reason),
        FullPackets::Vanish => {
            let (host, mtu) = (&peer.host, peer.mtu.unwrap_or_default());
            let text = format!("{host}: packets of {mtu} bytes do not arrive, small ones do");
            let cure = format!(
                "# set one MTU on all nodes and switches, then compare on each node\nip -o link show dev {}",
                word(peer.interface.as_deref().unwrap_or_default())
            );
            Finding::new(CheckVerdict::Fail, text, cure)
        }
    };
    let fine = format!(
        "packets of {} bytes reach {}",
        asked[0].0.mtu.unwrap_or_default(),
        counted(asked.len(), "other node")
    );
    check("mtu", why, fine, asked.iter().map(look).collect())
}
