//! Four nodes with four drives each.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use crate::{
    client::Client,
    node::{Node, free_port},
};

const NODES: usize = 4;

fn identities(dir: &Path) -> Vec<Vec<u8>> {
    let drives = (0..NODES).flat_map(|n| (0..4).map(move |d| format!("n{n}/d{d}")));
    drives.map(|drive| fs::read(dir.join(drive).join("identity")).expect("formatted")).collect()
}

fn start(dir: &Path, ports: &[u16], n: usize, more: &[&str]) -> Node {
    let volumes = ports.iter().enumerate().flat_map(|(n, port)| {
        (0..4).map(move |d| format!("http://127.0.0.1:{port}{}/n{n}/d{d}", dir.display()))
    });
    let volumes: Vec<_> = volumes.collect();
    let mut args = vec!["server", "--allow-root-disk"];
    args.extend(more);
    args.extend(volumes.iter().map(String::as_str));
    Node::start_with_keys(dir, ports[n], &args)
}

/// A cluster is formatted once, serves from every node, and keeps serving while one node is killed
/// and restarted. A gateway without drives can join it.
#[test]
fn four_nodes_form_once_and_serve_without_one() {
    let dir = tempfile::tempdir().expect("a folder");
    let ports: Vec<u16> = (0..NODES).map(|_| free_port()).collect();
    let mut nodes: Vec<_> =
        (0..NODES).rev().map(|n| Some(start(dir.path(), &ports, n, &[]))).collect();
    nodes.reverse();
    nodes.iter_mut().flatten().for_each(|node| {
        node.wait_ready();
    });
    let formatted = identities(dir.path());
    let client = |n: usize| Client::new(nodes[n].as_ref().expect("it runs").address);
    let (status, answer) = client(0).request("PUT", "/first", b"");
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&answer));
    let small = vec![7; 10_240];
    let large = vec![8; 5 << 20];
    let (status, answer) = client(1).request("PUT", "/first/small", &small);
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&answer));
    let (status, answer) = client(2).request("PUT", "/first/large", &large);
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&answer));
    for n in 0..NODES {
        assert!(client(n).request("GET", "/first/small", b"") == (200, small.clone()), "node {n}");
        assert!(client(n).request("GET", "/first/large", b"") == (200, large.clone()), "node {n}");
    }

    let port = free_port();
    let seeds = format!("http://127.0.0.1:{} http://127.0.0.1:{}", ports[0], ports[3]);
    let mut gateway_args = vec!["gateway", "--nodes"];
    gateway_args.extend(seeds.split(' '));
    let mut gateway = Node::start_with_keys(dir.path(), port, &gateway_args);
    gateway.wait_ready();
    let at_gateway = Client::new(gateway.address);
    assert!(at_gateway.request("GET", "/first/large", b"") == (200, large.clone()));
    assert_eq!(at_gateway.request("PUT", "/first/through", &small).0, 200);

    nodes[2].take().expect("it runs").kill();
    let client = |n: usize| Client::new(nodes[n].as_ref().expect("it runs").address);
    assert!(client(0).request("GET", "/first/large", b"") == (200, large.clone()));
    assert!(client(1).request("GET", "/first/through", b"") == (200, small.clone()));
    // Just after a node's death, a write may get a 503. If that happens before its body was read,
    // the connection is reset (status 0 here). Standard clients retry both.
    let put = || client(3).request("PUT", "/first/without", &large);
    let (status, answer) =
        (0..4).map(|_| put()).find(|(status, _)| ![0, 503].contains(status)).unwrap_or_else(put);
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&answer));
    nodes[2] = Some(start(dir.path(), &ports, 2, &[]));
    nodes[2].as_mut().expect("started").wait_ready();
    let back = Client::new(nodes[2].as_ref().expect("started").address);
    assert!(back.request("GET", "/first/without", b"") == (200, large));
    assert_eq!(identities(dir.path()), formatted, "drives are formatted once");
    ready_means_seen_by_others(dir.path(), &ports, &mut nodes);
    readiness_follows_the_drives(dir.path(), &ports, &mut nodes, &at_gateway);
}

/// In a rolling restart, the operator continues as soon as a node is ready. By then, the other
/// nodes must know that its drives are back.
fn ready_means_seen_by_others(dir: &Path, ports: &[u16], nodes: &mut [Option<Node>]) {
    let other = Client::new(nodes[0].as_ref().expect("it runs").address);
    for _ in 0..4 {
        nodes[3].take().expect("it runs").terminate();
        // The other nodes have noticed that it is down, and probe it periodically.
        assert_eq!(other.request("GET", "/first/small", b"").0, 200);
        std::thread::sleep(Duration::from_secs(1));
        let again = nodes[3].insert(start(dir, ports, 3, &[]));
        again.wait_ready();
        let (_, drives) = other.request("GET", "/_admin/v1/drives", b"");
        let drives = String::from_utf8_lossy(&drives).into_owned();
        assert_eq!(drives.matches("\"state\":\"healthy\"").count(), 4 * NODES, "{drives}");
    }
}

/// A node or gateway is not ready while it cannot reach a write quorum.
fn readiness_follows_the_drives(
    dir: &Path,
    ports: &[u16],
    nodes: &mut [Option<Node>],
    at_gateway: &Client,
) {
    let survivor = Client::new(nodes[3].as_ref().expect("it runs").address);
    let becomes = |ready: u16| {
        let began = Instant::now();
        let of = |at: &Client| at.request("GET", "/_health/ready", b"").0;
        while [of(at_gateway), of(&survivor)] != [ready; 2] {
            assert!(began.elapsed() < Duration::from_secs(60), "readiness should be {ready}");
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    becomes(200);
    nodes[..3].iter_mut().for_each(|node| node.take().expect("it runs").kill());
    becomes(503);
    for (n, node) in nodes[..3].iter_mut().enumerate() {
        *node = Some(start(dir, ports, n, &[]));
    }
    nodes[..3].iter_mut().flatten().for_each(|node| {
        node.wait_ready();
    });
    becomes(200);
}

/// A node that is still waiting for its peers exits promptly on SIGTERM, like one that is ready.
#[test]
fn a_node_that_waits_for_its_peers_goes_when_told() {
    let dir = tempfile::tempdir().expect("a folder");
    let ports: Vec<u16> = (0..NODES).map(|_| free_port()).collect();
    let mut nodes: Vec<_> = (0..NODES).map(|n| start(dir.path(), &ports, n, &[])).collect();
    nodes.iter_mut().for_each(|node| {
        node.wait_ready();
    });
    nodes.into_iter().for_each(Node::kill);
    let log = dir.path().join(format!("log-{}", ports[0]));
    fs::write(&log, "").expect("emptied");
    let alone = start(dir.path(), &ports, 0, &[]);
    let began = Instant::now();
    while !fs::read_to_string(&log).expect("a log").contains("drives that writes need") {
        assert!(began.elapsed() < Duration::from_secs(60), "it should say whom it waits for");
        std::thread::sleep(Duration::from_millis(50));
    }
    let (status, took) = alone.terminate();
    assert!(status.success() && took < Duration::from_secs(10), "{status} after {took:?}");
}
