//! Checks a whole cluster: merges the checks of each machine, and compares the machines with each
//! other.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    Finding, check, data_disks, idle, judge,
    kernel::{OFFSET_MAX, OFFSET_USUAL, SET_CLOCK},
    single,
};
use crate::{
    nodes::{NodeFacts, NodeLink, median, percent_below, short_names},
    report::{Check, CheckVerdict, Report},
    text::{counted, decimal, word},
};

mod drives;
mod packets;

/// The check warns if a link is more than this much slower than the median, because such a link
/// slows every object that crosses it. Healthy links differ by a few percent.
const SLOWER_PERCENT_MAX: u64 = 50;

/// The latency within a data centre is a fraction of this. A link whose latency exceeds both this
/// and three times the median probably takes a detour.
const LATENCY_MICROS_MAX: u64 = 2_000;

/// Settings that may differ between nodes.
const OWN_SETTINGS: [&str; 2] = ["HOLDFAST_ADDRESS", "HOLDFAST_CERTS_DIR"];

/// How many differing items of a setting are shown. The rest are only counted.
const PARTS_NAMED: usize = 2;

/// The fix for settings that differ.
const COPY_SETTINGS: &str = "# copy /etc/default/holdfast from a correctly configured node, then \
                             run on one node at a time:\nsystemctl restart holdfast";

/// Why machines were not compared.
const NO_OTHER: &str = "nothing was compared because fewer than two nodes responded";

type NodeNames = BTreeMap<String, String>;

/// Checks the nodes of a cluster, and the links between them.
#[must_use]
pub fn judge_nodes(nodes: &[NodeFacts], links: &[NodeLink]) -> Report {
    let ends = links.iter().flat_map(|link| [&*link.from, &*link.to]);
    let urls = nodes.iter().map(|node| &*node.node).chain(ends);
    let names = short_names(urls);
    let nodes = &packets::learned(nodes, links)[..];
    let reports: Vec<(&str, Report)> =
        nodes.iter().map(|node| (&*names[&node.node], judge(&node.facts, &node.owner))).collect();
    let mut checks = between(nodes, links, &names);
    let drives: Vec<_> =
        nodes.iter().map(|node| (&*names[&node.node], data_disks(&node.facts))).collect();
    checks.extend(merge_reports(&reports, &drives::differences(&drives)));
    Report { checks }
}

/// Merges the reports of all machines, check by check. `drives` lists how their drives differ.
fn merge_reports(reports: &[(&str, Report)], drives: &[String]) -> Vec<Check> {
    // The longest report supplies the list of checks, because only machines that run firewalld have
    // the `firewalld` check.
    let longest = reports.iter().min_by_key(|(_, report)| std::cmp::Reverse(report.checks.len()));
    let Some((_, first)) = longest else { return Vec::new() };
    let of_name = |name: &str| {
        let find = |report: &Report| report.checks.iter().find(|one| one.name == name).cloned();
        reports.iter().filter_map(|(node, report)| Some((*node, find(report)?))).collect::<Vec<_>>()
    };
    let apart = |name: &str| if name == "drives-alike" { drives } else { &[] };
    first.checks.iter().map(|one| merged(one, &of_name(one.name), apart(one.name))).collect()
}

/// Merges one check from several machines. Machines with the same result share a line. `apart`
/// lists differences between machines, which cause a warning even if each machine passes.
fn merged(like: &Check, found: &[(&str, Check)], apart: &[String]) -> Check {
    let worst = found.iter().map(|(_, check)| check.verdict).max().unwrap_or(CheckVerdict::Unknown);
    let verdict = if apart.is_empty() { worst } else { worst.max(CheckVerdict::Warn) };
    let mut groups: Vec<(Vec<&str>, &Check)> = Vec::new();
    for (node, check) in found {
        match groups.iter_mut().find(|(_, known)| known == &check) {
            Some((nodes, _)) => nodes.push(node),
            None => groups.push((vec![node], check)),
        }
    }
    if let [(_, check)] = &groups[..] {
        return Check { cure: on("every node", &check.cure), ..(*check).clone() };
    }
    let (good, other): (Vec<_>, Vec<_>) =
        groups.into_iter().partition(|(_, check)| check.verdict == CheckVerdict::Pass);
    let good: usize = good.iter().map(|(nodes, _)| nodes.len()).sum();
    let mut lines: Vec<String> = other
        .iter()
        .map(|(nodes, check)| format!("{}: {}", nodes.join(", "), check.found))
        .collect();
    lines.extend_from_slice(apart);
    if good > 0 && apart.is_empty() {
        lines.push(format!("passed on {}", counted(good, "node")));
    }
    let cures = other.iter().filter(|(_, check)| !check.cure.is_empty());
    let cures: Vec<String> =
        cures.map(|(nodes, check)| on(&nodes.join(", "), &check.cure)).collect();
    Check { verdict, found: lines.join("\n"), cure: cures.join("\n"), ..like.clone() }
}

/// Prefixes commands with the nodes to run them on.
fn on(nodes: &str, cure: &str) -> String {
    if cure.is_empty() { String::new() } else { format!("# on {nodes}:\n{cure}") }
}

fn between(nodes: &[NodeFacts], links: &[NodeLink], names: &NodeNames) -> Vec<Check> {
    let known = |value: &Result<String, String>| value.clone().unwrap_or_else(|why| why);
    let system = |node: &NodeFacts| {
        let system = &node.facts.system;
        format!("{}, kernel {}", known(&system.os), known(&system.kernel))
    };
    let size = |node: &NodeFacts| {
        let (processors, memory) = (node.facts.system.processors, node.facts.system.memory_bytes);
        format!("{}, {} of memory", counted(processors, "processor"), decimal(memory >> 30 << 30))
    };
    let release = |node: &NodeFacts| node.release.clone();
    vec![
        alike(
            "same-release",
            "only consecutive releases can run together in a cluster",
            "# install the same package on all nodes, and restart them one at a time",
            nodes,
            names,
            release,
        ),
        alike(
            "same-system",
            "differences between operating systems make problems hard to diagnose",
            "# install the same operating system on all nodes, and update it",
            nodes,
            names,
            system,
        ),
        alike(
            "same-size",
            "the weakest node limits the speed of the whole cluster",
            "# upgrade the weaker nodes to match, or expect their speed",
            nodes,
            names,
            size,
        ),
        settings(nodes, names),
        clocks(links, names),
        addresses(nodes, names),
        reach(links, names),
        bandwidth(links, names),
        latency(links, names),
    ]
}

/// Checks that `of` returns the same value for all nodes.
fn alike(
    name: &'static str,
    why: &'static str,
    cure: &str,
    nodes: &[NodeFacts],
    names: &NodeNames,
    of: impl Fn(&NodeFacts) -> String,
) -> Check {
    if nodes.len() < 2 {
        return idle(name, why, NO_OTHER);
    }
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for node in nodes {
        groups.entry(of(node)).or_default().push(&names[&node.node]);
    }
    if groups.len() < 2 {
        let text = groups.into_keys().next().unwrap_or_default();
        return single(name, why, Finding::new(CheckVerdict::Pass, text, ""));
    }
    let lines = groups.iter().map(|(value, nodes)| format!("{}: {value}", nodes.join(", ")));
    let text = lines.collect::<Vec<_>>().join("\n");
    single(name, why, Finding::new(CheckVerdict::Warn, text, cure))
}

fn settings(nodes: &[NodeFacts], names: &NodeNames) -> Check {
    let why = "clients can connect to any node, so all nodes must behave the same";
    let all: BTreeSet<&String> = nodes.iter().flat_map(|node| node.settings.keys()).collect();
    let mut findings: Vec<Finding> = common_mismatches(nodes)
        .map(|text| Finding::new(CheckVerdict::Fail, text, COPY_SETTINGS))
        .collect();
    for name in all.into_iter().filter(|name| !OWN_SETTINGS.contains(&name.as_str())) {
        let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for node in nodes {
            let value = node.settings.get(name).map_or("not set", String::as_str);
            groups.entry(value).or_default().push(&names[&node.node]);
        }
        if groups.len() > 1 {
            findings.push(Finding::new(
                CheckVerdict::Warn,
                difference(name, &groups),
                COPY_SETTINGS,
            ));
        }
    }
    if findings.is_empty() {
        let is_compared = nodes.len() > 1;
        findings.push(if is_compared { Finding::pass() } else { Finding::unknown(NO_OTHER) });
    }
    check("same-settings", why, "identical on all nodes".to_owned(), findings)
}

/// The mismatches of secrets and settings that at least half of the nodes report, or all mismatches
/// if none is that common. A node with a wrong secret reports every other node as different, while
/// all the others report only that node. Keeping the common reports therefore names the node that
/// is wrong.
fn common_mismatches(nodes: &[NodeFacts]) -> impl Iterator<Item = String> {
    let mut said: BTreeMap<&str, usize> = BTreeMap::new();
    nodes.iter().flat_map(|node| &node.unlike).for_each(|text| *said.entry(text).or_default() += 1);
    let is_common = |count: usize| 2 * count >= nodes.len();
    let has_common = said.values().any(|count| is_common(*count));
    let kept = said.into_iter().filter(move |(_, count)| !has_common || is_common(*count));
    kept.map(|(text, _)| text.replace("than this node", "than other nodes"))
}

/// Describes how a setting differs between nodes, which are grouped by its value. For a list such
/// as the volumes, only the items that some nodes lack are shown.
fn difference(name: &str, groups: &BTreeMap<&str, Vec<&str>>) -> String {
    let lists: Vec<Vec<&str>> = groups.keys().map(|value| value.split(' ').collect()).collect();
    let is_everywhere = |part: &&str| lists.iter().all(|list| list.contains(part));
    if lists.iter().flatten().all(&is_everywhere) {
        let nodes: Vec<String> = groups.values().map(|nodes| nodes.join(", ")).collect();
        return format!("{name} is in a different order on {}", nodes.join(" than on "));
    }
    let has_common = lists[0].iter().any(is_everywhere);
    let one = |(value, nodes): (&&str, &Vec<&str>)| {
        let rest: Vec<&str> = value.split(' ').filter(|part| !is_everywhere(part)).collect();
        let named = rest.iter().take(PARTS_NAMED).copied().collect::<Vec<_>>().join(" ");
        let nodes = nodes.join(", ");
        let text = match rest.len() {
            0 => format!("not on {nodes}"),
            count if count > PARTS_NAMED => {
                format!("{named} and {} more on {nodes}", count - PARTS_NAMED)
            }
            _ => format!("{named} on {nodes}"),
        };
        (rest.is_empty(), text)
    };
    let mut each: Vec<(bool, String)> = groups.iter().map(one).collect();
    // Nodes without additional items come last.
    each.sort();
    let each: Vec<String> = each.into_iter().map(|(_, text)| text).collect();
    format!("{name} {} {}", if has_common { "also has" } else { "is" }, each.join("; "))
}

/// The links that were measured, or a reason why there are none.
fn measured(links: &[NodeLink]) -> Result<Vec<&NodeLink>, Finding> {
    let good: Vec<&NodeLink> = links.iter().filter(|link| link.error.is_empty()).collect();
    if good.is_empty() {
        Err(Finding::unknown("no link between nodes was measured"))
    } else {
        Ok(good)
    }
}

fn clocks(links: &[NodeLink], names: &NodeNames) -> Check {
    let name = "clocks";
    let why = "nodes reject each other if their clocks differ by 10 s";
    let links = match measured(links) {
        Ok(links) => links,
        Err(finding) => return single(name, why, finding),
    };
    let worst = links.iter().max_by_key(|link| link.clock_ahead_micros.unsigned_abs());
    let worst = worst.expect("a link was measured");
    let seconds = worst.clock_ahead_micros.unsigned_abs() as f64 / 1e6;
    let (one, other) = (&names[&worst.from], &names[&worst.to]);
    let text = format!("{one} and {other} differ most, by {:.1} ms", seconds * 1e3);
    let verdict = match seconds {
        _ if seconds > OFFSET_MAX => CheckVerdict::Fail,
        _ if seconds > OFFSET_USUAL => CheckVerdict::Warn,
        _ => CheckVerdict::Pass,
    };
    let cure = format!("# on the node whose clock is wrong:\n{SET_CLOCK}");
    let cure = if verdict == CheckVerdict::Pass { String::new() } else { cure };
    single(name, why, Finding::new(verdict, text, cure))
}

/// Checks that each host name resolves to the same addresses on all nodes. How a node resolves its
/// own name is ignored.
fn addresses(nodes: &[NodeFacts], names: &NodeNames) -> Check {
    let why = "if a name resolves differently on one node, that node sends data over the wrong \
               network or to the wrong machine";
    let mut of_host: BTreeMap<&str, BTreeMap<String, Vec<&str>>> = BTreeMap::new();
    for node in nodes {
        for peer in node.facts.network.peers.iter().filter(|peer| !peer.is_here) {
            let Ok(addresses) = &peer.addresses else { continue };
            let sorted: BTreeSet<&IpAddr> = addresses.iter().collect();
            let shown = sorted.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
            let seen = of_host.entry(&peer.host).or_default().entry(shown).or_default();
            if !seen.contains(&&*names[&node.node]) {
                seen.push(&names[&node.node]);
            }
        }
    }
    if of_host.is_empty() {
        return single("same-addresses", why, Finding::unknown("no other node is specified"));
    }
    let look = |(host, found): (&&str, &BTreeMap<String, Vec<&str>>)| {
        if found.len() < 2 {
            return Finding::pass();
        }
        let each = found.iter().map(|(shown, nodes)| format!("{shown} on {}", nodes.join(", ")));
        let text = format!("{host} resolves to {}", each.collect::<Vec<_>>().join("; "));
        let cure = format!(
            "# make {host} resolve to the same address on all nodes\ngetent ahosts {}",
            word(host)
        );
        Finding::new(CheckVerdict::Fail, text, cure)
    };
    let fine = format!("{} resolved identically on all nodes", counted(of_host.len(), "host name"));
    check("same-addresses", why, fine, of_host.iter().map(look).collect())
}

fn reach(links: &[NodeLink], names: &NodeNames) -> Check {
    let why = "a node that cannot reach another node treats it and its drives as offline";
    let look = |link: &NodeLink| match link.error.as_str() {
        "" => Finding::pass(),
        error => {
            let (from, to) = (&names[&link.from], &names[&link.to]);
            let cure = format!("# open the port of {from} for {to} in every firewall between them");
            Finding::new(
                CheckVerdict::Fail,
                format!("{to} receives nothing from {from}: {error}"),
                cure,
            )
        }
    };
    if links.is_empty() {
        return single("fabric", why, Finding::unknown("no link between nodes was measured"));
    }
    let fine = format!("{} between nodes, counting each direction", counted(links.len(), "link"));
    check("fabric", why, fine, links.iter().map(look).collect())
}

fn bandwidth(links: &[NodeLink], names: &NodeNames) -> Check {
    let (name, why) =
        ("bandwidth", "every object waits for the slowest link that its shards cross");
    let links = match measured(links) {
        Ok(links) => links,
        Err(finding) => return single(name, why, finding),
    };
    let usual = median(links.iter().map(|link| link.bits_per_second));
    let slowest =
        links.iter().min_by_key(|link| link.bits_per_second).expect("a link was measured");
    let below = percent_below(slowest.bits_per_second, usual);
    let (from, to) = (&names[&slowest.from], &names[&slowest.to]);
    let text = format!(
        "median {}; slowest from {from} to {to}, {}",
        gigabits(usual),
        gigabits(slowest.bits_per_second)
    );
    let finding = match below > SLOWER_PERCENT_MAX {
        true => {
            let cure = format!(
                "# check the cables, ports and interfaces of {from} and {to}\nip -statistics link"
            );
            Finding::new(CheckVerdict::Warn, text, cure)
        }
        false => Finding::new(CheckVerdict::Pass, text, ""),
    };
    single(name, why, finding)
}

fn latency(links: &[NodeLink], names: &NodeNames) -> Check {
    let (name, why) = ("latency", "a small request takes a few round trips, whatever its size");
    let links = match measured(links) {
        Ok(links) => links,
        Err(finding) => return single(name, why, finding),
    };
    let usual = median(links.iter().map(|link| link.latency_micros));
    let longest = links.iter().max_by_key(|link| link.latency_micros).expect("a link was measured");
    let (from, to) = (&names[&longest.from], &names[&longest.to]);
    let text = format!(
        "median {:.2} ms; highest from {to} to {from}, {:.2} ms",
        usual as f64 / 1e3,
        longest.latency_micros as f64 / 1e3
    );
    let is_detour =
        longest.latency_micros > LATENCY_MICROS_MAX && longest.latency_micros / 3 > usual;
    let finding = match is_detour {
        true => {
            let cure = format!("# check the route between them, on {to}:\ntracepath {from}");
            Finding::new(CheckVerdict::Warn, text, cure)
        }
        false => Finding::new(CheckVerdict::Pass, text, ""),
    };
    single(name, why, finding)
}

/// Formats a bandwidth, such as `9.41 Gbit/s`.
#[must_use]
pub fn gigabits(bits_per_second: u64) -> String {
    format!("{:.2} Gbit/s", bits_per_second as f64 / 1e9)
}
