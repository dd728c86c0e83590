//! The firewalld check, with output in the format of `firewall-cmd` 1.3.

use holdfast_preflight::{Check, CheckVerdict};

use crate::unpacked::{ALTRA, judged, nodes};

const STOCK: &str = "public (active)\n  target: default\n  interfaces: eno1\n  sources: \n  \
                     services: ssh\n  ports: \n  source-ports: 9000/tcp\n  rich rules: \n";

/// The check for a node whose peer is 10.0.2.2 on enP1s0f0.
fn check(running: &str, permanent: &str, node_count: u8) -> Check {
    let machine = format!(
        "{ALTRA}\nrun firewall-cmd --state = running\nrun firewall-cmd --get-default-zone = public
run firewall-cmd --list-all-zones <<\n{STOCK}\n{running}\n>>
run firewall-cmd --permanent --list-all-zones <<\n{STOCK}\n{permanent}\n>>
run firewall-cmd --info-service=ssh <<\nssh\n  ports: 22/tcp\n>>
run firewall-cmd --info-service=s3 <<\ns3\n  ports: 9000/tcp\n>>"
    );
    let checks = judged(&machine, &nodes(node_count)).checks;
    checks.into_iter().find(|check| check.name == "firewalld").expect("firewalld is running")
}

#[test]
fn the_zone_that_peers_arrive_in_must_allow_the_port() {
    use CheckVerdict::{Fail, Pass, Unknown};
    for (lines, verdict) in [
        ("interfaces: enP1s0f0|ports: 9000/tcp", Pass),
        ("interfaces: enP1s0f0|ports: 80/tcp 8000-9100/tcp", Pass),
        ("interfaces: enP1s0f0|services: ssh s3", Pass),
        ("sources: 10.0.2.0/24|target: ACCEPT", Pass),
        ("sources: 10.0.2.2|protocols: tcp", Pass),
        ("sources: 10.0.3.0/24|target: ACCEPT", Fail),
        ("interfaces: eno2|ports: 9000/tcp", Fail),
        ("interfaces: enP1s0f0|ports: 9000/udp 9001/tcp", Fail),
        ("interfaces: enP1s0f0|rule family=\"ipv4\" source address=\"10.0.2.2\" accept", Unknown),
    ] {
        let zone = format!("data (active)\n  {}", lines.replace('|', "\n  "));
        assert_eq!(check(&zone, &zone, 2).verdict, verdict, "{lines}");
    }
}

#[test]
fn the_fix_opens_the_port_now_and_permanently() {
    let open = "firewall-cmd --zone=public --add-port=9000/tcp";
    assert_eq!(check("", "", 2).cure, format!("{open}\n{open} --permanent"));
    assert_eq!(check("", "", 1).verdict, CheckVerdict::Warn);
    let temporary = check("data\n  interfaces: enP1s0f0\n  ports: 9000/tcp", "data", 2);
    assert_eq!(temporary.verdict, CheckVerdict::Warn);
    assert_eq!(temporary.cure, "firewall-cmd --zone=data --add-port=9000/tcp --permanent");
}

#[test]
fn a_closed_console_port_is_mentioned_and_passes() {
    for (ports, is_mentioned) in [("9000/tcp", true), ("9000-9001/tcp", false)] {
        let zone = format!("data\n  interfaces: enP1s0f0\n  ports: {ports}");
        let checked = check(&zone, &zone, 2);
        assert_eq!(checked.verdict, CheckVerdict::Pass);
        assert_eq!(checked.found.contains("9001"), is_mentioned, "{}", checked.found);
    }
}
