//! Whether this machine's firewalld accepts connections to the node.

use super::{Finding, check, idle};
use crate::{
    gather::{CONSOLE_PORT, FirewallZone, NetworkFacts},
    report::{Check, CheckVerdict},
    text::word,
};

const NAME: &str = "firewalld";

/// Checks that the node's port is open. Returns `None` if firewalld is not running, or if this
/// machine is not one of the nodes.
pub(super) fn open_port(network: &NetworkFacts) -> Option<Check> {
    let why = "firewalld rejects connections from nodes and clients unless the port is opened";
    let zones = match network.firewalld.as_ref()? {
        Ok(zones) => zones,
        Err(reason) => return Some(idle(NAME, why, reason)),
    };
    // A single node may serve only clients on the same machine.
    let is_single = network.peers.iter().all(|peer| peer.is_here);
    let closed = if is_single { CheckVerdict::Warn } else { CheckVerdict::Fail };
    let findings = zones.iter().map(|zone| judge_zone(zone, closed)).collect();
    // This is only a note, because operators may block the console on this network on purpose.
    let notes = zones.iter().filter(|zone| zone.blocks_console).map(|zone| {
        format!("; zone {} does not list the web console's usual port, {CONSOLE_PORT}", zone.name)
    });
    let fine = format!("the node's port is open{}", notes.collect::<String>());
    Some(check(NAME, why, fine, findings))
}

fn judge_zone(zone: &FirewallZone, closed: CheckVerdict) -> Finding {
    let FirewallZone { name, port, .. } = zone;
    let zone_flag = format!("--zone={}", word(name));
    let open = format!("firewall-cmd {zone_flag} --add-port={port}/tcp");
    let keep = format!("{open} --permanent");
    match (zone.is_open, zone.stays_open) {
        (true, true) => Finding::pass(),
        (true, false) => {
            let text = format!("zone {name} allows port {port} only until the next reboot");
            Finding::new(CheckVerdict::Warn, text, keep)
        }
        (false, _) if zone.has_other_rules => Finding::new(
            CheckVerdict::Unknown,
            format!("zone {name} does not list port {port}; a rich rule or an IP set may allow it"),
            format!("firewall-cmd {zone_flag} --list-all"),
        ),
        (false, _) => {
            let text = format!("zone {name} does not allow port {port}");
            Finding::new(closed, text, format!("{open}\n{keep}"))
        }
    }
}
