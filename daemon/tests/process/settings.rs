//! Settings that must be the same on all nodes.

use std::fs;

use crate::{
    client::Client,
    node::{Node, free_port},
    tls::wait_for_log,
};

const OTHER_PASSWORD: &str = "another good password";

/// If a node has a different password or domain, the logs and `adminctl status` name the node
/// and the settings. The password itself is not logged.
#[test]
fn a_node_with_other_settings_is_named() {
    let dir = tempfile::tempdir().expect("a folder");
    let ports = [free_port(), free_port()];
    let volumes = ports
        .map(|port| format!("http://127.0.0.1:{port}{}/n{port}/d{{1...2}}", dir.path().display()));
    let args = ["server", "--allow-root-disk", &volumes[0], &volumes[1]];
    let other = [("HOLDFAST_ROOT_PASSWORD", OTHER_PASSWORD), ("HOLDFAST_DOMAIN", "store.example")];
    let mut nodes = [
        Node::start_with_keys(dir.path(), ports[0], &args),
        Node::start_with_env(dir.path(), ports[1], &args, &other),
    ];
    nodes.iter_mut().for_each(|node| {
        node.wait_ready();
    });
    let reported = format!(
        "http://127.0.0.1:{} was started with a different HOLDFAST_DOMAIN and \
         HOLDFAST_ROOT_PASSWORD than this node",
        ports[1]
    );
    wait_for_log(dir.path(), ports[0], &reported);
    let (status, view) = Client::new(nodes[0].address).request("GET", "/_admin/v1/problems", b"");
    let view = String::from_utf8_lossy(&view).into_owned();
    assert!(status == 200 && view.contains(&reported), "{status} {view}");
    for port in ports {
        let log = fs::read_to_string(dir.path().join(format!("log-{port}"))).expect("a log");
        assert!(log.contains("was started with a different"), "both are told: {log}");
        assert!(!log.contains(OTHER_PASSWORD), "{log}");
    }
}
