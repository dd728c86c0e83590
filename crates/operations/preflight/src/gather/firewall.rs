//! Whether firewalld lets connections reach this node's port.
//!
//! A connection is handled by the zone that lists its source address, otherwise by the zone of its
//! interface, otherwise by the default zone (firewalld.zones(5)).

use std::{collections::BTreeSet, net::IpAddr};

use super::network::{CONSOLE_PORT, FirewallZone, Peer, is_in_network};
use crate::machine::{Computer, Known};

/// The zones that handle the connections from other nodes, or the default zone on a single node.
/// `None` when firewalld is not running, or no node of the volumes is this machine.
pub(super) fn gather(machine: &Computer, peers: &[Peer]) -> Option<Known<Vec<FirewallZone>>> {
    let port = peers.iter().find(|peer| peer.is_here)?.port;
    let state = machine.live().run(&["firewall-cmd", "--state"]).ok()?;
    if state.complaint.contains("Authorization failed") {
        return Some(Err("only root can query firewalld; run this with sudo".to_owned()));
    }
    state.is_success.then(|| inspect_zones(machine, peers, port))
}

fn inspect_zones(machine: &Computer, peers: &[Peer], port: u16) -> Known<Vec<FirewallZone>> {
    let default = query(machine, &["--get-default-zone"])?;
    let running = query(machine, &["--list-all-zones"])?;
    let permanent = query(machine, &["--permanent", "--list-all-zones"])?;
    let running = sections(&running);
    let permanent = sections(&permanent);
    let others = peers.iter().filter(|peer| !peer.is_here);
    let mut names: BTreeSet<&str> =
        others.map(|peer| zone_of(&running, peer).unwrap_or(default.trim())).collect();
    if names.is_empty() {
        names.insert(default.trim());
    }
    let has_sets = running.iter().flat_map(|it| it.words("sources")).any(|it| it.contains("ipset"));
    let inspect = |name: &str| {
        let is_open = |zones: &[Section<'_>], port: u16| {
            zones.iter().any(|zone| zone.name == name && accepts(machine, zone, port))
        };
        let lines = running.iter().filter(|zone| zone.name == name).flat_map(|zone| &zone.lines);
        let mut rules = lines.filter(|line| line.starts_with("rule "));
        FirewallZone {
            name: name.to_owned(),
            port,
            is_open: is_open(&running, port),
            stays_open: is_open(&permanent, port),
            blocks_console: !is_open(&running, CONSOLE_PORT),
            has_other_rules: has_sets || rules.any(|rule| rule.contains(" accept")),
        }
    };
    Ok(names.into_iter().map(inspect).collect())
}

fn query(machine: &Computer, arguments: &[&str]) -> Known<String> {
    let run = machine.live().run(&[&["firewall-cmd"], arguments].concat())?;
    if run.is_success { Ok(run.output) } else { Err(format!("firewall-cmd: {}", run.complaint)) }
}

/// A zone or a service as `firewall-cmd` prints it: its name, then indented `key: words` lines.
struct Section<'a> {
    name: &'a str,
    lines: Vec<&'a str>,
}

impl<'a> Section<'a> {
    fn words(&self, key: &str) -> std::str::SplitWhitespace<'a> {
        let value = self.lines.iter().find_map(|&line| line.strip_prefix(key)?.strip_prefix(':'));
        value.unwrap_or_default().split_whitespace()
    }

    /// Whether it lists all of TCP, the port, or a range such as `9000-9001/tcp` that contains it.
    fn lists(&self, port: u16) -> bool {
        let contains = |entry: &str| {
            let range = entry.strip_suffix("/tcp")?;
            let (low, high) = range.split_once('-').unwrap_or((range, range));
            Some((low.parse::<u16>().ok()?..=high.parse().ok()?).contains(&port))
        };
        self.words("protocols").any(|protocol| protocol == "tcp")
            || self.words("ports").any(|entry| contains(entry) == Some(true))
    }
}

fn sections(text: &str) -> Vec<Section<'_>> {
    let mut all: Vec<Section<'_>> = Vec::new();
    for line in text.lines() {
        let Some(name) = line.split_whitespace().next() else { continue };
        match all.last_mut().filter(|_| line.starts_with([' ', '\t'])) {
            Some(section) => section.lines.push(line.trim()),
            None => all.push(Section { name, lines: Vec::new() }),
        }
    }
    all
}

fn zone_of<'a>(zones: &[Section<'a>], peer: &Peer) -> Option<&'a str> {
    let address = peer.addresses.iter().flatten().next();
    let covers = |source: &str| {
        let (network, length) = source.split_once('/').unwrap_or((source, ""));
        let network: IpAddr = network.parse().ok()?;
        let bits = if network.is_ipv4() { 32 } else { 128 };
        Some(is_in_network(*address?, network, length.parse().unwrap_or(bits).min(bits)))
    };
    let has_source = |zone: &&Section<'_>| zone.words("sources").any(|it| covers(it) == Some(true));
    let has_interface = |zone: &&Section<'_>| {
        zone.words("interfaces").any(|name| peer.interface.as_deref() == Some(name))
    };
    zones.iter().find(has_source).or(zones.iter().find(has_interface)).map(|zone| zone.name)
}

fn accepts(machine: &Computer, zone: &Section<'_>, port: u16) -> bool {
    let service_lists = |service: &str| {
        let text = query(machine, &[&format!("--info-service={service}")]).unwrap_or_default();
        sections(&text).iter().any(|service| service.lists(port))
    };
    zone.words("target").eq(["ACCEPT"])
        || zone.lists(port)
        || zone.words("services").any(service_lists)
}
