//! Checks that no node is running before a wipe, because a running cluster would still need this
//! machine's drives.

use std::{
    io::ErrorKind,
    net::{TcpStream, ToSocketAddrs as _},
    thread,
    time::Duration,
};

use holdfast_preflight::NamedNode;

/// The time limit for connecting to a node.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The host that is assumed for volumes that are plain directories. This host is not probed,
/// because a running daemon is detected by the locks on its drives.
const HERE: &str = "127.0.0.1";

/// Checks that none of `nodes` is listening, skipping those at [`HERE`]. Returns the nodes whose
/// state is unknown.
///
/// # Errors
/// If a node is listening. The message names the first such node and the fix.
pub(super) fn check_stopped(nodes: &[NamedNode]) -> Result<Vec<String>, String> {
    let others = nodes.iter().filter(|node| node.host != HERE);
    thread::scope(|scope| {
        let probes: Vec<_> =
            others.map(|node| (node, scope.spawn(|| is_listening(node)))).collect();
        let mut unknown = Vec::new();
        for (NamedNode { host, port, .. }, probe) in probes {
            match probe.join().ok().flatten() {
                Some(true) => {
                    return Err(format!(
                        "{host} is still listening on port {port}; stop all nodes first with \
                         `systemctl stop holdfast`. To wipe only this machine, specify its \
                         directories without host names. Nothing was removed"
                    ));
                }
                Some(false) => {}
                None => unknown.push(format!("{host}:{port}")),
            }
        }
        Ok(unknown)
    })
}

/// Whether the node's port accepts connections; `None` if the node's machine neither accepts nor
/// refuses a connection.
fn is_listening(node: &NamedNode) -> Option<bool> {
    let mut state = None;
    for address in (node.host.as_str(), node.port).to_socket_addrs().ok()? {
        match TcpStream::connect_timeout(&address, TIMEOUT) {
            Ok(_) => return Some(true),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => state = Some(false),
            Err(_) => {}
        }
    }
    state
}
