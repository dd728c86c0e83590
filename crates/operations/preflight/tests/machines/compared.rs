//! Comparisons of several machines, and checks of the links between them.

use holdfast_preflight::{Check, CheckVerdict, NodeFacts, NodeLink, judge_nodes};

use crate::{
    SOUND, on,
    unpacked::{OWNER, but, gathered, nodes},
};

/// Introduces a difference between nodes or their links.
type Fault = fn(&mut [NodeFacts; 3], &mut [NodeLink; 6]);

/// Each difference, and how it is reported.
const DIFFERENCES: [(Fault, &str, CheckVerdict, &str); 13] = [
    (|nodes, _| nodes[1].release.push('1'), "same-release", CheckVerdict::Warn, "node2: 1.0.01"),
    (
        |nodes, _| nodes[1].facts.system.kernel = Ok("6.1".to_owned()),
        "same-system",
        CheckVerdict::Warn,
        "storage-node2: ",
    ),
    (
        |nodes, _| nodes[1].facts.system.memory_bytes += 64 << 30,
        "same-size",
        CheckVerdict::Warn,
        "storage-node2: ",
    ),
    (
        |nodes, _| {
            nodes[2].facts.disks.iter_mut().for_each(|disk| disk.firmware = "new".to_owned());
        },
        "drives-alike",
        CheckVerdict::Warn,
        " on storage-node1, storage-node2; new on storage-node3\n",
    ),
    (
        |nodes, _| nodes[2].settings.clear(),
        "same-settings",
        CheckVerdict::Warn,
        "HOLDFAST_MEMORY is 1 on storage-node1, storage-node2; not set on storage-node3\n# copy /etc/default/holdfast from",
    ),
    (
        |nodes, _| set_volumes(nodes, ["/1 /2 /3 /4", "/1 /2 /3 /4", "/1"]),
        "same-settings",
        CheckVerdict::Warn,
        "HOLDFAST_VOLUMES also has /2 /3 and 1 more on storage-node1, storage-node2; not on storage-node3\n",
    ),
    (
        |nodes, _| set_volumes(nodes, ["/1 /2", "/2 /1", "/1 /2"]),
        "same-settings",
        CheckVerdict::Warn,
        "a different order on storage-node1, storage-node3 than on storage-node2\n",
    ),
    (
        // The first node has a different password, so it and the others reject each other.
        |nodes, _| {
            for (node, others) in [(0, &[2, 3][..]), (1, &[1]), (2, &[1])] {
                let text = |other| format!("storage-node{other} has another key than this node");
                nodes[node].unlike = others.iter().map(text).collect();
            }
        },
        "same-settings",
        CheckVerdict::Fail,
        "storage-node1 has another key than other nodes\n# copy",
    ),
    (
        |_, links| links[3].clock_ahead_micros = -11_000_000,
        "clocks",
        CheckVerdict::Fail,
        "storage-node3 and storage-node1 differ most, by 11000.0 ms",
    ),
    (
        |nodes, _| nodes[2].facts.network.peers[1].addresses = Ok(vec![[10, 9, 9, 9].into()]),
        "same-addresses",
        CheckVerdict::Fail,
        "10.9.9.9 on storage-node3",
    ),
    (
        |_, links| links[4].error = "refused".to_owned(),
        "fabric",
        CheckVerdict::Fail,
        "storage-node3 receives nothing from storage-node2: refused",
    ),
    (
        |_, links| links[0].bits_per_second /= 10,
        "bandwidth",
        CheckVerdict::Warn,
        "slowest from storage-node1 to storage-node2, 9.00 Gbit/s",
    ),
    (
        |_, links| links[5].latency_micros = 9_000,
        "latency",
        CheckVerdict::Warn,
        "highest from storage-node2 to storage-node3, 9.00 ms",
    ),
];

fn set_volumes(nodes: &mut [NodeFacts; 3], volumes: [&str; 3]) {
    for (node, volumes) in nodes.iter_mut().zip(volumes) {
        node.settings.insert("HOLDFAST_VOLUMES".to_owned(), volumes.to_owned());
    }
}

/// Each difference between three otherwise identical machines is reported by the right check, with
/// the node's name, on both architectures.
#[test]
fn nodes_are_compared() {
    SOUND.into_iter().for_each(compare);
}

fn compare(text: &str) {
    let url = |number: u8| format!("https://storage-node{number}:9000");
    let facts = gathered(text, &nodes(2));
    let node = |number| NodeFacts {
        node: url(number),
        release: "1.0.0".to_owned(),
        owner: OWNER.to_owned(),
        settings: [("HOLDFAST_MEMORY".to_owned(), "1".to_owned())].into(),
        unlike: Vec::new(),
        facts: facts.clone(),
    };
    let link = |(from, to)| NodeLink {
        from: url(from),
        to: url(to),
        bits_per_second: 90_000_000_000,
        latency_micros: 80,
        ..NodeLink::default()
    };
    let sound = || {
        let links = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)].map(link);
        ([1, 2, 3].map(node), links)
    };
    let odd = |(nodes, links): ([NodeFacts; 3], [NodeLink; 6])| {
        let report = judge_nodes(&nodes, &links);
        let odd = report.checks.into_iter().filter(|check| check.verdict != CheckVerdict::Pass);
        let reported = |check: &Check| format!("{}\n{}", check.found, check.cure);
        odd.map(|check| (check.name, check.verdict, reported(&check))).collect::<Vec<_>>()
    };
    assert_eq!(odd(sound()), []);
    for (spoil, name, verdict, reported) in DIFFERENCES {
        let (mut nodes, mut links) = sound();
        spoil(&mut nodes, &mut links);
        let found = odd((nodes, links));
        assert!(matches!(&found[..], [one] if one.0 == name && one.1 == verdict), "{found:?}");
        assert!(found[0].2.contains(reported), "{found:?}");
    }
}

/// The links show whether full-size packets arrive even without `ping`, which needs privileges that
/// a node lacks.
#[test]
fn links_tell_of_full_packets() {
    for (at, addresses) in
        [["10.0.2.1", "10.0.2.2"], ["fd00::1", "fd00::2"]].into_iter().enumerate()
    {
        tell_of_packets(
            &but(SOUND[at], &on(at, "run ping -c 1 -W 1 -M do -s PING"), ""),
            addresses,
        );
    }
}

/// `one` describes the first node. The addresses are those of both nodes.
fn tell_of_packets(one: &str, [first, second]: [&str; 2]) {
    use CheckVerdict::{Fail, Pass, Unknown};
    let one = one.to_owned();
    let hosts = [("host storage-node1", second), ("host storage-node2", first)];
    let two = hosts.iter().fold(one.clone(), |text, (host, address)| but(&text, host, address));
    let url = |number: u8| format!("https://storage-node{number}:9000");
    let node = |(number, text): (u8, &String)| NodeFacts {
        node: url(number),
        release: "1.0.0".to_owned(),
        owner: OWNER.to_owned(),
        settings: Default::default(),
        unlike: Vec::new(),
        facts: gathered(text, &nodes(2)),
    };
    let nodes = [(1, &one), (2, &two)].map(node);
    let link = |from, to| NodeLink {
        from: url(from),
        to: url(to),
        bits_per_second: 90_000_000_000,
        latency_micros: 80,
        ..NodeLink::default()
    };
    let links = [link(1, 2), link(2, 1)];
    let mtu = |nodes: &[NodeFacts], links: &[NodeLink]| {
        let report = judge_nodes(nodes, links);
        let check = report.checks.into_iter().find(|check| check.name == "mtu");
        check.map(|check| (check.verdict, check.found)).expect("it is there")
    };
    let reached = "packets of 9000 bytes reach 1 other node".to_owned();
    assert_eq!(mtu(&nodes, &links), (Pass, reached));

    let mut smaller = nodes.clone();
    smaller[1].facts.network.peers[0].mtu = Some(1_500);
    let (verdict, found) = mtu(&smaller, &links);
    let lost = "storage-node1: storage-node2: packets of 9000 bytes do not arrive, small ones do";
    assert!(verdict == Fail && found.starts_with(lost), "{found}");

    let failed = |latency_micros| {
        let error = "1048576 bytes did not come within 10s".to_owned();
        [NodeLink { error, latency_micros, bits_per_second: 0, ..link(1, 2) }, link(2, 1)]
    };
    let (verdict, found) = mtu(&nodes, &failed(80));
    assert!(verdict == Fail && found.starts_with(lost), "{found}");
    for unmeasured in [&failed(0)[..], &[]] {
        assert_eq!(mtu(&nodes, unmeasured).0, Unknown);
    }
}
